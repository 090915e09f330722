//! The containers of one item. None of them runs when the next item starts.

use std::time::SystemTime;

use super::process::ItemExit;
use crate::plan::control::{MemoryKill, memory_text};
use crate::supervisor::docker::job::SupervisedJob;
use crate::supervisor::docker::records::{self, END_TIMEOUT, ProgramEnd};

/// Returns the item's error if it has failed, and one of them has reached the memory limit. What cannot be ended in time is left to the
/// supervisor.
pub(super) fn end(job: &SupervisedJob, exit: &ItemExit, began: SystemTime) -> Option<String> {
    let was_interrupted = exit.killed.is_some() || exit.status.code().is_none();
    let end = ProgramEnd { began, has_failed: !exit.status.success(), was_interrupted };
    let ended = records::end_all(job, end, END_TIMEOUT);
    ended.has_reached_limit.then(|| memory_text(MemoryKill::Limit { bytes: job.memory_bytes() }))
}
