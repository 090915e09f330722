//! Ends the containers that a job starts with `docker run`, and gives them its memory limit. They are children of Docker's daemon, so
//! no signal or limit of the supervisor reaches them.
//!
//! ```text
//! node ── puts the link `docker` first in PATH ──▶ job ── docker run … ──▶ link ── adds labels and the limit ──▶ real docker
//!                                                                           │ writes
//!   supervisor: at the end of the job, also after a kill of the node ──▶ record: the label, and how to reach the daemon
//!   node: if the supervisor fails, and at its next start ───────────────────┘
//! ```
//! Without a record, nobody calls Docker.

mod arguments;
mod client;
pub(crate) mod job;
pub(crate) mod leftovers;
pub(crate) mod link;
pub(crate) mod records;
pub(crate) mod setup;

use crate::plan::docker::{LINK_FOLDER, NODE_DOCKER, is_link_folder, without_links};

/// Name of Docker's program, and of the link.
const DOCKER: &str = "docker";
/// The first argument with which a link starts this program. The second is the link's path.
const LINK_ARGUMENT: &str = "docker-link";

/// Whether this is the path of any node's link.
fn is_link(path: impl AsRef<std::path::Path>) -> bool {
    path.as_ref().ends_with(DOCKER) && path.as_ref().parent().is_some_and(is_link_folder)
}
