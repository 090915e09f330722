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

/// Name of Docker's program, and of the link.
const DOCKER: &str = "docker";
/// Name of the folder with the link, in the scratch folder.
const LINK_FOLDER: &str = "docker-link";
/// Name of a second link in that folder. It starts the node's `docker`, whatever the job's `PATH` has.
const NODE_DOCKER: &str = "docker-of-node";
/// The first argument with which a link starts this program. The second is the link's path.
const LINK_ARGUMENT: &str = "docker-link";

/// Whether this folder of a `PATH` has the link of any node. A job that was submitted from within another may bring that one's `PATH`.
fn is_link_folder(folder: impl AsRef<std::path::Path>) -> bool {
    folder.as_ref().ends_with(LINK_FOLDER)
}

/// Whether this is the path of any node's link.
fn is_link(path: impl AsRef<std::path::Path>) -> bool {
    path.as_ref().ends_with(DOCKER) && path.as_ref().parent().is_some_and(is_link_folder)
}

fn without_links(search_path: &str) -> String {
    let folders: Vec<&str> = search_path.split(':').filter(|folder| !is_link_folder(folder)).collect();
    folders.join(":")
}
