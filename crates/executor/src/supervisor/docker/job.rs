//! What the link must know of the job that calls it.
//!
//! The supervisor keeps that in a file in memory, and the link looks for it among its ancestors. Variables would not do: programs
//! often start `docker` with an environment that has little more than `PATH`.

use std::fs::{self, File};
use std::io::{Error, Result};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use nix::unistd::{getppid, getsid};
use serde::Serialize;
use system::processes::{PROC, stat};

use crate::plan::docker::DockerJob;

/// Name of the file in memory.
const FILE_NAME: &str = "understudy-docker-job";
/// Most ancestors that the link looks at.
const MAX_ANCESTORS: usize = 4_096;

/// A job, and the supervisor that runs it.
#[derive(Debug, Serialize)]
pub(crate) struct SupervisedJob {
    pub(crate) job: DockerJob,
    supervisor: i32,
}

impl SupervisedJob {
    /// The job to which this process belongs, however deep below its supervisor it is.
    pub(super) fn around_this_process() -> Option<Self> {
        let mut pid = getppid().as_raw();
        for _ in 0..MAX_ANCESTORS {
            let process = stat(Path::new(PROC), pid)?;
            if process.session == pid
                && let Some(job) = Self::of_supervisor(pid)
            {
                return Some(job);
            }
            pid = process.parent;
        }
        None
    }

    /// The job whose program this process is.
    pub(crate) fn of_this_program() -> Option<Self> {
        Self::of_supervisor(getsid(None).ok()?.as_raw())
    }

    fn of_supervisor(supervisor: i32) -> Option<Self> {
        let wanted = PathBuf::from(format!("/memfd:{FILE_NAME} (deleted)"));
        for entry in fs::read_dir(format!("{PROC}/{supervisor}/fd")).ok()?.flatten() {
            if fs::read_link(entry.path()).is_ok_and(|target| target == wanted) {
                let job = postcard::from_bytes(&fs::read(entry.path()).ok()?).ok()?;
                return Some(Self { job, supervisor });
            }
        }
        None
    }

    /// The folder of the job's records. It exists only once the job has started a container.
    pub(crate) fn records(&self) -> PathBuf {
        self.job.records_of(self.supervisor)
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        self.job.memory_bytes
    }
}

/// The file of a supervisor.
#[derive(Default)]
pub(crate) struct JobFile {
    file: Option<File>,
    current: Option<SupervisedJob>,
}

impl JobFile {
    /// Names the job that starts next. `None` if that has no link.
    pub(crate) fn set(&mut self, job: Option<DockerJob>) -> Result<()> {
        self.current = None;
        let Some(job) = job else {
            self.file = None;
            return Ok(());
        };
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(system::memory_file(FILE_NAME)?),
        };
        // The end of a longer text may remain, and is not read.
        file.write_all_at(&postcard::to_allocvec(&job).map_err(Error::other)?, 0)?;
        self.current = Some(SupervisedJob { job, supervisor: std::process::id().cast_signed() });
        Ok(())
    }

    pub(crate) fn current(&self) -> Option<&SupervisedJob> {
        self.current.as_ref()
    }
}
