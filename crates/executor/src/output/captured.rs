//! What an attempt has printed, and the outputs of the last attempts that ended without success. A job's result has the output of
//! only one attempt.

use std::collections::VecDeque;

use bytes::Bytes;
use protocol::{AttemptRef, Outcome, StderrRun};
use serde::{Deserialize, Serialize};

/// Most outputs of unsuccessful attempts that a node keeps, and their greatest size together.
const KEPT_OUTPUTS: usize = 2_000;
const KEPT_BYTES: usize = 16 << 20;

/// The kept part of both streams of an attempt. The fields are those of an [`Outcome`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CapturedOutput {
    /// The first and the last part of standard output.
    pub output: Bytes,
    /// Size of the whole standard output.
    pub output_bytes: u64,
    /// Whether its middle is missing.
    pub truncated: bool,
    /// The end of standard error.
    pub stderr: Bytes,
    /// The order of the two streams.
    pub stderr_runs: Vec<StderrRun>,
}

impl CapturedOutput {
    fn weight_bytes(&self) -> usize {
        self.output.len() + self.stderr.len() + size_of_val(self.stderr_runs.as_slice())
    }
}

impl From<&Outcome> for CapturedOutput {
    fn from(outcome: &Outcome) -> Self {
        Self {
            output: outcome.output.clone(),
            output_bytes: outcome.output_bytes,
            truncated: outcome.truncated,
            stderr: outcome.stderr.clone(),
            stderr_runs: outcome.stderr_runs.clone(),
        }
    }
}

/// The outputs of the last attempts that ended here without success, oldest first. They are only in memory.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct UnsuccessfulOutputs {
    outputs: VecDeque<(AttemptRef, CapturedOutput)>,
    bytes: usize,
}

impl UnsuccessfulOutputs {
    pub(crate) fn add(&mut self, attempt: AttemptRef, output: CapturedOutput) {
        self.bytes += output.weight_bytes();
        self.outputs.push_back((attempt, output));
        while (self.outputs.len() > KEPT_OUTPUTS || self.bytes > KEPT_BYTES)
            && let Some((_, oldest)) = self.outputs.pop_front()
        {
            self.bytes -= oldest.weight_bytes();
        }
    }

    pub(crate) fn get(&self, attempt: AttemptRef) -> Option<CapturedOutput> {
        self.outputs.iter().rev().find(|(kept, _)| *kept == attempt).map(|(_, output)| output.clone())
    }
}

#[cfg(test)]
mod tests {
    use protocol::JobId;

    use super::*;

    #[test]
    fn the_oldest_outputs_make_room_by_number_and_by_size() {
        for (bytes, kept) in [(1, KEPT_OUTPUTS), (1 << 20, KEPT_BYTES >> 20)] {
            let attempt = |job: usize| AttemptRef { job: JobId(job as u128), attempt: 1 };
            let output = CapturedOutput { output: vec![0; bytes].into(), ..CapturedOutput::default() };
            let mut outputs = UnsuccessfulOutputs::default();
            (0..=kept).for_each(|job| outputs.add(attempt(job), output.clone()));
            assert_eq!([0, 1, kept].map(|job| outputs.get(attempt(job)).is_some()), [false, true, true]);
        }
    }
}
