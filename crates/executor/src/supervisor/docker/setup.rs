//! Makes the link, and gives it to jobs.

use std::fs;
use std::io::{Error, Result};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

use nix::unistd::{AccessFlags, access};
use protocol::{AttemptRef, ClusterId};
use serde::{Deserialize, Serialize};
use system::processes::PROC;

use super::leftovers::{RECORDS_FOLDER, RetryThread};
use super::{DOCKER, LINK_ARGUMENT, LINK_FOLDER, NODE_DOCKER, without_links};
use crate::os::search::{find_program_in, search_path};
use crate::plan::docker::DockerJob;

/// Settings of a node that has Docker.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DockerSettings {
    /// The real `docker`.
    pub(crate) program: PathBuf,
    /// For a label of containers.
    pub(crate) cluster: ClusterId,
}

impl DockerSettings {
    /// Returns `None` if the node's `PATH` has no `docker`.
    #[must_use]
    pub fn find(cluster: ClusterId) -> Option<Self> {
        let program = find_program_in(&without_links(&search_path()), DOCKER)?;
        Some(Self { program: std::path::absolute(program).ok()?, cluster })
    }
}

/// The link of a node.
#[derive(Debug)]
pub(crate) struct DockerLink {
    settings: DockerSettings,
    records: PathBuf,
    _retries: RetryThread,
}

impl DockerLink {
    /// Returns `None` without Docker. Jobs also run if the link cannot be made.
    pub(crate) fn open(settings: Option<&DockerSettings>, scratch: &Path) -> Option<Self> {
        let Some(settings) = settings else {
            let _ = system::folders::remove(&scratch.join(LINK_FOLDER));
            return None;
        };
        let opened = Self::create(settings, scratch);
        opened
            .inspect_err(
                |error| tracing::warn!(%error, "containers will outlive their jobs: no link for docker"),
            )
            .ok()
    }

    fn create(settings: &DockerSettings, scratch: &Path) -> Result<Self> {
        let scratch = scratch.canonicalize()?;
        let folder = scratch.join(LINK_FOLDER);
        if folder.to_str().is_none_or(|name| name.contains(':')) {
            return Err(Error::other(format!("{} cannot be a part of PATH", folder.display())));
        }
        fs::create_dir_all(&folder)?;
        write_link(&folder.join(DOCKER))?;
        write_link(&folder.join(NODE_DOCKER))?;
        let records = scratch.join(RECORDS_FOLDER);
        let retries = RetryThread::start(&records)?;
        Ok(Self { settings: settings.clone(), records, _retries: retries })
    }

    /// What the link must know of an attempt.
    pub(crate) fn job(&self, attempt: AttemptRef, memory_bytes: u64) -> DockerJob {
        let DockerSettings { program, cluster } = self.settings.clone();
        DockerJob { cluster, attempt, memory_bytes, program, records: self.records.clone() }
    }
}

/// Replaces a link in one step, because jobs use it during a restart.
fn write_link(link: &Path) -> Result<()> {
    // This leads to the running program even after its file is replaced, and to the next one after a restart.
    let program = format!("{PROC}/{}/exe", std::process::id());
    // A script stays `docker` for a caller that resolves symbolic links. A shell as its interpreter would drop some variables.
    let draft = link.with_extension("new");
    let _ = fs::remove_file(&draft);
    fs::write(&draft, format!("#!{program} {LINK_ARGUMENT}\n"))?;
    fs::set_permissions(&draft, fs::Permissions::from_mode(0o755))?;
    if access(&draft, AccessFlags::X_OK).is_err() {
        // The disk is mounted with `noexec`.
        fs::remove_file(&draft)?;
        symlink(program, &draft)?;
    }
    fs::rename(draft, link)
}
