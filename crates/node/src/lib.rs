//! One node: its sockets, disk, clocks, child processes and HTTP interface.
//!
//! ```text
//!   HTTP ─requests─▶ ┌────────────────────┐ ──log writes─▶ disk thread (write, sync)
//!   links ─────────▶ │ event loop, drives │ ──messages───▶ links to other nodes (9991, 9990)
//!   executor ──────▶ │ the node core      │ ──attempts───▶ executor (supervisors, child processes)
//!   disk ──────────▶ └────────────────────┘ ──facts──────▶ log lines, events, pub/sub (9997)
//! ```
//!
//! **Decides:** nothing about jobs; when to tick, how to execute the outputs of the core, what `/stop` closes.
//! **May not touch:** the inside of a state machine. Only the event loop holds the node core.
//! **Driven by:** [`run`], which serves until the process is told to exit.

mod account_login;
pub mod bulk;
mod disk_recovery;
mod driver;
mod error;
mod event_loop;
pub mod handle;
mod home;
mod host_names;
mod inbox;
pub mod json;
pub mod lifecycle;
mod lifetime;
mod link_notes;
pub mod log_lines;
pub mod membership;
pub mod memory_advice;
mod metrics;
mod observer;
pub mod own_address;
mod requests;
mod routing;
mod run;
pub mod settings;
mod signals;
pub mod silence;
mod slots;
mod snapshots;
mod stop_warning;
mod stored_files;
pub mod unresolved;
pub mod webhooks;

pub use broker::DropReason;
pub use error::NodeError;
pub use executor::starter::{Member, NoMember};
pub use executor::supervisor::lower_thread_priority;
pub use executor::{
    AccountsUsage, CapturedOutput, ChannelKey, ChannelSocket, DISK_SPACE, EnterableAttempt, EntryError,
    FolderMatch, MEASURED_AFTER, OUTPUT_END_BYTES, OutputEnds, OutputFollower, SecretsKey, closed_folder,
    has_program, is_folder, on_own_thread,
};
pub use handle::{NodeContext, NodeHandle};
pub use link_notes::LinkNotes;
pub use metrics::WorkMetrics;
pub use pubsub;
pub use recodex::callbacks;
pub use requests::{
    JobSnapshot, LedgerDigest, NodeEvent, NodeRequest, NodeView, RequestOutcome, RequestReply,
};
pub use routing::{LedgerGuard, Route, Routing};
pub use run::{RunError, run};
pub use snapshots::limits::DUE_BYTES as SNAPSHOT_BYTES;
pub use stop_warning::STOP_WARNING;
pub use stored_files::{CurrentFiles, kept_files};
pub use transport::RefusalLog;

#[cfg(test)]
mod released_tests;
