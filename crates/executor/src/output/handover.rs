//! The outputs of attempts in a [handover](crate::ExecutorHandover).

use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use protocol::AttemptRef;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::{AttemptOutputs, OutputCapture, Stream, remove_when_unused};
use crate::os::moment::Moment;
use crate::os::usage::UsageMeter;
use crate::output::captured::UnsuccessfulOutputs;
use crate::output::head_and_tail::HeadAndTail;
use crate::output::progress::ReportedProgress;
use crate::output::stream_order::StreamOrder;
use crate::output::whole_stream::{HandedFile, StreamFile};

/// All of [`AttemptOutputs`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct HandedOutputs {
    open: Vec<(AttemptRef, HandedCapture)>,
    ended: Vec<(AttemptRef, HandedCapture)>,
    unsuccessful: UnsuccessfulOutputs,
}

#[derive(Debug, Serialize, Deserialize)]
struct HandedCapture {
    /// Standard output and standard error.
    streams: [(HeadAndTail, Option<HandedFile>); 2],
    order: StreamOrder,
    /// They have the values of secrets. A handover is a file in memory only.
    masks: [super::SecretMask; 2],
    last_output: Moment,
    progress: Option<ReportedProgress>,
    meter: Option<UsageMeter>,
}

impl AttemptOutputs {
    /// Copies the outputs of the `running` attempts, to which nothing may be added any more, and those that are kept of ended ones.
    pub(crate) fn hand_over(&self, running: impl Iterator<Item = AttemptRef>) -> HandedOutputs {
        let ended = self.ended.lock().clone();
        HandedOutputs {
            open: running.filter_map(|attempt| Some((attempt, self.capture(attempt)?.hand_over()))).collect(),
            ended: ended.iter().map(|(attempt, capture)| (*attempt, capture.hand_over())).collect(),
            unsuccessful: self.unsuccessful.lock().clone(),
        }
    }

    /// Takes outputs over. Long ones that are kept as a whole get their files in `folder`.
    pub(crate) fn adopt(&self, handed: HandedOutputs, folder: &Path) {
        for (attempt, capture) in handed.open {
            self.open.lock().insert(attempt, capture.adopt(folder, false));
        }
        for (attempt, capture) in handed.ended {
            self.ended.lock().insert(attempt, capture.adopt(folder, true));
            tokio::spawn(remove_when_unused(Arc::clone(&self.ended), attempt));
        }
        *self.unsuccessful.lock() = handed.unsuccessful;
        self.started.send_modify(|begun| *begun += 1);
    }

    pub(crate) fn capture(&self, attempt: AttemptRef) -> Option<Arc<OutputCapture>> {
        self.open.lock().get(&attempt).cloned()
    }
}

impl OutputCapture {
    fn hand_over(&self) -> HandedCapture {
        let streams = [&self.stdout, &self.stderr]
            .map(|stream| (stream.memory.lock().clone(), stream.file.as_deref().map(StreamFile::hand_over)));
        let (order, progress) = (self.order.lock().clone(), self.progress.lock().clone());
        let masks = self.masks.lock().clone();
        HandedCapture {
            streams,
            order,
            masks,
            last_output: self.last_output(),
            progress,
            meter: *self.meter.lock(),
        }
    }
}

impl HandedCapture {
    fn adopt(self, folder: &Path, has_ended: bool) -> Arc<OutputCapture> {
        let [stdout, stderr] = self.streams.map(|(memory, file)| Stream {
            memory: Mutex::new(memory),
            file: file.map(|file| Arc::new(StreamFile::adopt(file, folder.to_path_buf()))),
        });
        Arc::new(OutputCapture {
            stdout,
            stderr,
            order: Mutex::new(self.order),
            masks: Mutex::new(self.masks),
            last_output: Mutex::new(self.last_output),
            progress: Mutex::new(self.progress),
            meter: Mutex::new(self.meter),
            reported_usage: Mutex::new(None),
            forward: None,
            updates: watch::Sender::new(has_ended),
        })
    }
}
