//! The demo, in a terminal and on its page: jobs run, the leader is stopped, and the replicated record shows what became of them.

use std::collections::BTreeSet;

use serde::Serialize;

use crate::LogLine;

/// Payload of the job with which `understudy up` tries its cluster.
pub const UP_PAYLOAD: &str = "Hello from Understudy";
/// Jobs of the demo.
pub const DEMO_JOBS: usize = 40;
/// How many of them have ended when the leader is stopped.
pub const DEMO_DONE_BEFORE_STOP: usize = 12;

/// What the ledger's facts say about jobs that were acknowledged.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub struct Receipt {
    pub accepted: usize,
    /// Jobs with exactly one acceptance and one end.
    pub done: usize,
    /// Jobs without acceptance or end.
    pub lost: Vec<String>,
    /// Jobs with a second acceptance or end.
    pub recorded_twice: Vec<String>,
    /// Attempts that were taken from a lost node and made again elsewhere.
    pub run_again: usize,
    /// Time without a leader.
    pub silent_ms: Option<u64>,
}

impl Receipt {
    /// Looks up these jobs in the facts among `lines`.
    #[must_use]
    pub fn of(jobs: &[String], lines: &[LogLine], silent_ms: Option<u64>) -> Self {
        let mut receipt = Self { accepted: jobs.len(), silent_ms, ..Self::default() };
        for job in jobs {
            let facts =
                lines.iter().filter(|line| line.source == "cluster" && line.job.as_ref() == Some(job));
            let count = |event: &str| {
                // The same fact can come from the log store and from the node.
                let numbers = facts.clone().filter(|line| line.event == event).map(|line| line.seq);
                numbers.collect::<BTreeSet<u64>>().len()
            };
            match (count("accepted"), count("finished")) {
                (0, _) | (_, 0) => receipt.lost.push(job.clone()),
                (1, 1) => receipt.done += 1,
                _ => receipt.recorded_twice.push(job.clone()),
            }
            receipt.run_again += count("requeued");
        }
        receipt
    }
}
