//! A running program in a [handover](crate::ExecutorHandover).

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use file_store::FileStore;
use serde::{Deserialize, Serialize};
use tokio::net::unix::pipe::Receiver;

use super::{Held, ProgramTimes, StartedProgram};
use crate::executor::resource_units::{ResourceUnits, Shares};
use crate::os::descriptors::Descriptor;
use crate::output::OutputCapture;
use crate::runner::input_files::PreparedFolder;
use crate::runner::output_files::ExpectedFiles;
use crate::runner::pool::{HandedSupervisor, OutputPipes};

/// All of a [`StartedProgram`] but its output.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct HandedProgram {
    supervisor: HandedSupervisor,
    stdout: Descriptor,
    stderr: Descriptor,
    times: ProgramTimes,
    files: ExpectedFiles,
    units: BTreeMap<String, Shares>,
    /// The supervisor may not have taken the inputs out of it yet.
    prepared: Option<PathBuf>,
}

impl StartedProgram {
    pub(super) fn hand_over(self) -> io::Result<HandedProgram> {
        Ok(HandedProgram {
            supervisor: self.supervisor.hand_over()?,
            stdout: Descriptor::new(self.pipes.stdout.into_nonblocking_fd()?),
            stderr: Descriptor::new(self.pipes.stderr.into_nonblocking_fd()?),
            times: self.times,
            files: ExpectedFiles { store: None, ..self.files },
            units: self.held.units.hand_over(),
            prepared: self.held.prepared.map(PreparedFolder::keep),
        })
    }
}

impl HandedProgram {
    /// The folders that the program uses.
    pub(crate) fn folders(&self) -> impl Iterator<Item = &Path> {
        std::iter::once(self.supervisor.folder.as_path()).chain(self.prepared.as_deref())
    }

    /// Takes the program over. After an error its supervisor reads end of file, and kills it.
    pub(crate) fn adopt(
        self,
        capture: Option<Arc<OutputCapture>>,
        units: &Arc<ResourceUnits>,
        store: Option<FileStore>,
        is_chunk: bool,
    ) -> io::Result<StartedProgram> {
        let receiver = |pipe: Descriptor| Receiver::from_owned_fd(pipe.take()?);
        Ok(StartedProgram {
            supervisor: self.supervisor.adopt()?,
            pipes: OutputPipes { stdout: receiver(self.stdout)?, stderr: receiver(self.stderr)? },
            times: self.times,
            files: ExpectedFiles { store, is_chunk, ..self.files },
            held: Held {
                units: units.adopt(self.units),
                prepared: self.prepared.map(PreparedFolder),
                capture: capture.ok_or_else(|| io::Error::other("its output is missing"))?,
            },
        })
    }
}
