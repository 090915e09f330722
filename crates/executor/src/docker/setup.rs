//! Makes the link, and gives it to jobs.

use std::fs;
use std::io::{Error, Result};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use protocol::{AttemptRef, ClusterId};
use system::processes::PROC;

use super::job::DockerJob;
use super::leftovers::{RECORDS_FOLDER, RetryThread};
use super::{DOCKER, LINK_FOLDER, is_link_folder};
use crate::attempt::command::ProgramSpec;
use crate::process::search::{find_program_in, search_path};

/// Settings of a node that has Docker.
#[derive(Clone, Debug)]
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
    folder: String,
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
        let Some(name) = folder.to_str().filter(|name| !name.contains(':')) else {
            return Err(Error::other(format!("{} cannot be a part of PATH", folder.display())));
        };
        // This leads to the running program even after its file is replaced, and to the next one after a restart.
        let program = PathBuf::from(format!("{PROC}/{}/exe", std::process::id()));
        let link = folder.join(DOCKER);
        // Jobs use it during a restart.
        if fs::read_link(&link).ok().as_ref() != Some(&program) {
            system::folders::remove(&folder)?;
            fs::create_dir(&folder)?;
            symlink(program, link)?;
        }
        let records = scratch.join(RECORDS_FOLDER);
        let retries = RetryThread::start(&records)?;
        Ok(Self { settings: settings.clone(), folder: name.to_owned(), records, _retries: retries })
    }

    /// Puts the link first in the program's `PATH`. A sandbox hides both the link and the daemon's socket.
    pub(crate) fn give_to(&self, program: &mut ProgramSpec, attempt: AttemptRef) {
        if program.options.sandbox.is_some() {
            return;
        }
        if let Some(path) = program.request.env.get_mut("PATH") {
            *path = format!("{}:{}", self.folder, without_links(path));
        }
        program.options.docker = Some(DockerJob {
            cluster: self.settings.cluster,
            attempt,
            memory_bytes: program.request.memory_bytes,
            program: self.settings.program.clone(),
            records: self.records.clone(),
        });
    }
}

fn without_links(search_path: &str) -> String {
    let folders: Vec<&str> = search_path.split(':').filter(|folder| !is_link_folder(folder)).collect();
    folders.join(":")
}
