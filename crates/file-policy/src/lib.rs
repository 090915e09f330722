//! Where stored files lie, and when a node may delete one. No log entry says that: nodes ask each other.
//!
//! ```text
//!   upload, submission, result, comparison ──▶ Placement ──Have, Fetch──▶ the file nodes, in the order of their rank
//!                                                  ▲                              │
//!                                                  └────────── CopyState ◀── Holdings (a yes is a promise)
//! ```
//!
//! **Decides:** which nodes get a file, when there are enough copies, when a copy may go, and how much room files may take.
//! **May not touch:** clocks, files, sockets, random sources (`no_std` enforces this).
//! **Driven by:** `file-store` in a node, and the simulator.
#![no_std]

extern crate alloc;

mod holdings;
mod message;
mod placement;
mod room;

pub use holdings::{Evidence, Holdings, Times};
pub use message::{CopyState, FileNode, FileNodes, FileOwner, Question, Reply};
pub use placement::{Holders, LARGE_FILE_BYTES, Placement, PlacementQuestion, PlacementStep};
pub use room::{DiskState, Purpose, Room};
