//! A running program in a [handover](crate::ExecutorHandover).

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use protocol::Dispatch;
use serde::{Deserialize, Serialize};
use tokio::net::unix::pipe::Receiver;

use super::{ExpectedFiles, Held, PreparedFolder, ProgramTimes, Runner, RunningAttempt, StartedProgram};
use crate::os::descriptors::Descriptor;
use crate::runner::pool::{OutputPipes, Supervisor, SupervisorState};

/// All of a [`StartedProgram`] but its output.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct HandedProgram {
    socket: Descriptor,
    supervisor: SupervisorState,
    stdout: Descriptor,
    stderr: Descriptor,
    times: ProgramTimes,
    files: ExpectedFiles,
    /// The executor fills in the thousandths that it has of each unit of each resource.
    pub(crate) units: BTreeMap<String, BTreeMap<usize, u64>>,
    /// The supervisor may not have taken the inputs out of it yet.
    prepared: Option<PathBuf>,
}

impl StartedProgram {
    pub(super) fn hand_over(self) -> io::Result<HandedProgram> {
        let (socket, supervisor) = self.supervisor.hand_over()?;
        Ok(HandedProgram {
            socket,
            supervisor,
            stdout: Descriptor::new(self.pipes.stdout.into_nonblocking_fd()?),
            stderr: Descriptor::new(self.pipes.stderr.into_nonblocking_fd()?),
            times: self.times,
            files: ExpectedFiles { store: None, ..self.files },
            units: BTreeMap::new(),
            prepared: self.held.prepared.map(PreparedFolder::keep),
        })
    }
}

impl HandedProgram {
    /// Whether it has been told to end.
    pub(crate) fn is_terminated(&self) -> bool {
        self.times.terminated.is_some()
    }

    /// The folders that the program uses.
    pub(crate) fn folders(&self) -> impl Iterator<Item = &Path> {
        std::iter::once(self.supervisor.folder.as_path()).chain(self.prepared.as_deref())
    }
}

impl Runner {
    /// Asks these attempts to hand themselves over. Returns false, and changes nothing, while one of them stores its results.
    pub(crate) fn begin_handover(&self, attempts: &[&Arc<RunningAttempt>]) -> bool {
        let _all = self.storing.lock();
        if attempts.iter().any(|running| running.is_storing()) {
            return false;
        }
        // The environments of the programs will look unused.
        self.environments.close();
        attempts.iter().for_each(|running| running.request_handover());
        true
    }

    /// Lets an attempt whose program has ended store its results. Returns false if a handover has begun.
    pub(super) fn begin_storing(&self, running: &RunningAttempt) -> bool {
        let _all = self.storing.lock();
        running.set_storing(!running.is_handed_over());
        running.is_storing()
    }

    /// Takes a program over. After an error its supervisor reads end of file, and kills it.
    pub(crate) fn adopt(&self, handed: HandedProgram, job: &Dispatch) -> io::Result<Box<StartedProgram>> {
        let receiver = |pipe: Descriptor| Receiver::from_owned_fd(pipe.take()?);
        let is_chunk = self.kind_of(&job.spec).has_items();
        let packages = job.spec.extensions.packages.iter();
        let capture = self.outputs.capture(job.attempt);
        Ok(Box::new(StartedProgram {
            supervisor: Supervisor::new(handed.socket.take()?, handed.supervisor, None)?,
            pipes: OutputPipes { stdout: receiver(handed.stdout)?, stderr: receiver(handed.stderr)? },
            times: handed.times,
            files: ExpectedFiles { store: self.own_store(), is_chunk, ..handed.files },
            held: Held {
                environments: packages.flat_map(|packages| self.environments.find_all(packages)).collect(),
                prepared: handed.prepared.map(PreparedFolder),
                capture: capture.ok_or_else(|| io::Error::other("its output is missing"))?,
            },
        }))
    }
}
