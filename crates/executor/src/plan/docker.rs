//! Leads a program's calls of `docker` to the link, through which its containers are limited and ended.

use std::path::{Path, PathBuf};

use protocol::{AttemptRef, ClusterId};
use serde::{Deserialize, Serialize};

use super::{CommandLine, Variables};

/// Name of the folder with the link, in the scratch folder.
pub(crate) const LINK_FOLDER: &str = "docker-link";
/// Name of a second link in that folder. It starts the node's `docker`, whatever the job's `PATH` has.
pub(crate) const NODE_DOCKER: &str = "docker-of-node";

/// A job that has the link. After a restart, the link of a later release reads this from a supervisor of an earlier one.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct DockerJob {
    pub(crate) cluster: ClusterId,
    pub(crate) attempt: AttemptRef,
    /// 0 means no limit.
    pub(crate) memory_bytes: u64,
    /// The node's `docker`, for a job whose `PATH` has none.
    pub(crate) program: PathBuf,
    /// Has a folder of records for each supervisor.
    pub(crate) records: PathBuf,
}

impl DockerJob {
    pub(crate) fn records_of(&self, supervisor: i32) -> PathBuf {
        self.records.join(supervisor.to_string())
    }

    /// Puts the link first in `PATH`.
    pub(super) fn add_to(&self, env: &mut Variables) {
        if let Some(path) = env.get_mut("PATH") {
            *path = format!("{}:{}", self.records.with_file_name(LINK_FOLDER).display(), without_links(path));
        }
    }

    /// Puts the link in the place of the node's `docker` in a typed command.
    pub(super) fn redirect(&self, mut line: CommandLine) -> CommandLine {
        if let Some(typed) = line.args.first_mut().filter(|typed| line.is_exec && self.program == **typed) {
            *typed = self.records.with_file_name(LINK_FOLDER).join(NODE_DOCKER).to_string_lossy().into();
        }
        line
    }
}

/// Whether this folder of a `PATH` has the link of any node. A job that was submitted from within another may bring that one's `PATH`.
pub(crate) fn is_link_folder(folder: impl AsRef<Path>) -> bool {
    folder.as_ref().ends_with(LINK_FOLDER)
}

pub(crate) fn without_links(search_path: &str) -> String {
    let folders: Vec<&str> = search_path.split(':').filter(|folder| !is_link_folder(folder)).collect();
    folders.join(":")
}
