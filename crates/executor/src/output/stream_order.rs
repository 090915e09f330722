//! The order in which the two streams of a program were read. Only standard error is noted, so standard output costs nothing.

use std::collections::VecDeque;

use protocol::StderrRun;
use protocol::limits::STDERR_RUNS;
use serde::{Deserialize, Serialize};

/// The last runs of standard error.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct StreamOrder {
    /// For each run: the length of standard output at its start, and its own length.
    runs: VecDeque<(u64, u64)>,
    stderr_bytes: u64,
}

impl StreamOrder {
    /// Notes the lengths of both streams after standard error has grown.
    pub(crate) fn note(&mut self, output_bytes: u64, stderr_bytes: u64) {
        let added = stderr_bytes - std::mem::replace(&mut self.stderr_bytes, stderr_bytes);
        match self.runs.back_mut() {
            _ if added == 0 => {}
            Some((at, bytes)) if *at == output_bytes => *bytes += added,
            _ => {
                if self.runs.len() == STDERR_RUNS {
                    self.runs.pop_front();
                }
                self.runs.push_back((output_bytes, added));
            }
        }
    }

    /// Whether standard error was written last, if standard output has this length.
    pub(crate) fn is_stderr_newer(&self, output_bytes: u64) -> bool {
        self.runs.back().is_some_and(|(at, _)| *at == output_bytes)
    }

    /// The runs that have a part of the last `kept_bytes` of standard error.
    pub(crate) fn runs(&self, kept_bytes: u64) -> Vec<StderrRun> {
        let mut later_bytes = 0;
        let is_kept = |(_, bytes): &&(u64, u64)| {
            later_bytes += bytes;
            later_bytes - bytes < kept_bytes
        };
        let kept = self.runs.iter().rev().take_while(is_kept).count();
        let mut before = 0;
        let run = |&(at, bytes): &(u64, u64)| StderrRun {
            after_output_bytes: at - std::mem::replace(&mut before, at),
            bytes,
        };
        self.runs.range(self.runs.len() - kept..).map(run).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(order: &StreamOrder, kept_bytes: u64) -> Vec<(u64, u64)> {
        order.runs(kept_bytes).iter().map(|run| (run.after_output_bytes, run.bytes)).collect()
    }

    #[test]
    fn pieces_without_output_between_them_are_one_run_and_runs_that_are_not_kept_are_left_out() {
        let mut order = StreamOrder::default();
        for (output_bytes, stderr_bytes) in [(0, 2), (5, 3), (5, 7), (6, 7), (9, 8)] {
            order.note(output_bytes, stderr_bytes);
        }
        assert_eq!(pairs(&order, 8), [(0, 2), (5, 5), (4, 1)]);
        assert_eq!(pairs(&order, 2), [(5, 5), (4, 1)]);
        assert_eq!(pairs(&order, 1), [(9, 1)]);
    }

    #[test]
    fn the_last_runs_are_kept() {
        let mut order = StreamOrder::default();
        (1..=2_000).for_each(|line| order.note(10 * line, line));
        let runs = pairs(&order, 2_000);
        assert_eq!((runs.len(), runs.iter().map(|run| run.0).sum::<u64>()), (STDERR_RUNS, 20_000));
    }
}
