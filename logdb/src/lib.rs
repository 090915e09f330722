//! Log lines: recording, files, shipping, the log store and `GET /logging`.
//!
//! ```text
//!   tracing, facts ────▶ Log (ring buffer, numbered) ──▶ GET /logging: text, JSON lines, a live page
//!                        │ bounded, never waits
//!                        ├──▶ LogWriter thread ──▶ rotating files, console (`i,message`)
//!                        ├──▶ LogFile ──▶ a rotating file that the operator has named
//!                        └──▶ Shipper ══PUSH══▶ LogStore: SQLite, GET /logging: <Log N, Container I: …>
//!   GET /logging ◀──what is missing── Fetcher ──┘  │
//!   GET /api/v1/logs ──▶ LogStoreClient ──HTTP──▶  └──▶ GET /api/v1/logs: search
//! ```
//!
//! - Jobs never wait for log lines. Whoever writes them reads them from memory, and counts those that have left it before.
//! - The texts of a node's lines are made in `node` (`log_lines.rs`).
//! - An [`EmbeddedStore`] runs in a node and only fetches. Without any store, a [`MergedSearch`] reads `/logging` of all nodes.
//! - Entry points: [`Log::record`], [`logging_router`], [`Shipper::start`] and [`store::run`].

mod block;
mod client;
pub mod diagnostics;
pub mod limits;
mod line;
pub mod log;
mod log_file;
pub mod logging;
mod order;
mod peers;
mod rate_limiter;
pub mod record;
mod rotating_file;
mod ship;
pub mod store;
mod writer;

pub use client::LogStoreClient;
pub use line::{LAB_EVENT, Line, LineKind};
pub use log::{EarlierRun, LOG_FOLDER, Log, LogFollower, OpenError};
pub use log_file::{LogFile, LogFileSettings};
pub use logging::{ClusterFactPage, ClusterFacts, FactWording, LogHead, logging_router};
pub use order::in_order;
pub use peers::{Peer, PeerSource};
pub use rate_limiter::RateLimiter;
pub use record::{CLUSTER, Level, Record};
pub use ship::{OtherLogger, Shipper};
pub use store::{
    EmbeddedStore, LogStore, LogStoreSettings, MergedLines, MergedSearch, NodeAddress, SkippedLines,
};
pub use writer::{Console, shorten_console, stdout_console};
