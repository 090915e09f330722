//! What a node does about jobs beside its event loop, with history and stored files at hand.
//!
//! ```text
//!   api ──▶ admission ──┐
//!                       ├──▶ NodeClient ──▶ event loop ──▶ leader
//!           resolver ───┘
//! ```
//!
//! **Decides:** what a new job must pass before the leader gets it, which results of other jobs it gets as inputs, and which
//! run of a retried job is the newest.
//! **No access to:** HTTP requests, the node core. Errors are [`http_service::Problem`]s, which handlers pass on.

pub mod admission;
pub mod batch_items;
pub mod limits;
mod node_client;
pub mod problem;
pub mod resolver;
pub mod retry;
pub mod stored_files;
#[cfg(any(test, feature = "fake-node"))]
pub mod tests;

pub use node_client::NodeClient;
pub use node_client::cached_view::CachedView;
