//! The file store of a node: one folder with content under its SHA-256, and the transfers to and from other nodes.
//!
//! ```text
//!   upload ──▶ Part ──sum is right, synced──▶ FileFolder ◀──Have, Read── other nodes
//!   result ──────────moved──────────────────▶     │
//!                                                 ├─▶ place: until enough nodes have it
//!                                                 └─▶ comparison: hourly; copies and deletes
//! ```
//!
//! **Decides:** how content is written, checked and read, in pieces. [`archive`] says how a folder becomes one file.
//! **May not touch:** which nodes get a file and when it may go (`file-policy`), what names a file ([`Cluster`]).

pub mod archive;
mod comparison;
mod content;
pub mod exclude;
mod fetch;
mod folder;
mod limits;
pub mod listing;
pub mod manifest;
pub mod metadata;
mod pacing;
mod part;
pub mod pattern;
mod pieces;
mod place;
mod read;
mod result;
pub mod search;
mod source;
mod store;
mod tree;
mod upload;

pub use content::{CancelFlag, Hasher, sum_of};
pub use pacing::{PacedWriter, on_log_synced};
pub use place::PlaceError;
pub use read::FoundFile;
pub use result::ResultFile;
pub use store::{Cluster, FileStore, StoreSettings, StoreUsage};
pub use tree::Tree;
pub use upload::{Upload, UploadError};

/// The folder of the store in a data folder, unless a setting names another one.
pub const FOLDER: &str = "files";
