//! The supervisor's part in [ending the containers of a job](crate::supervisor::docker).

use std::time::Duration;

use super::watch::WatchedProgram;
use crate::plan::control::MemoryKill;
use crate::supervisor::docker::job::JobFile;
use crate::supervisor::docker::records::{self, END_TIMEOUT, ProgramEnd};

/// How long it tries if its node may be gone. A node that is there ends the supervisor earlier, and goes on itself.
const ABANDONED_TIMEOUT: Duration = Duration::from_secs(120);

/// Ends the containers of a program whose processes are gone, and notes if one has reached the memory limit. Returns true if some
/// may be left. `has_ended` is false if the program was abandoned, and `had_others` true if it left processes running.
pub(super) fn end(
    file: &JobFile,
    program: &mut WatchedProgram<'_>,
    has_ended: bool,
    had_others: bool,
) -> bool {
    let Some(job) = file.current() else { return false };
    let was_stopped = !has_ended || program.term_sent || program.memory.is_some();
    let exit_code = program.status.and_then(|status| status.code());
    let end = ProgramEnd {
        began: records::before_any_attempt(),
        has_failed: !was_stopped && exit_code != Some(0),
        was_interrupted: was_stopped || had_others || exit_code.is_none(),
    };
    let ended = records::end_all(job, end, if has_ended { END_TIMEOUT } else { ABANDONED_TIMEOUT });
    if ended.has_reached_limit {
        program.memory = Some(MemoryKill::Limit { bytes: job.memory_bytes() });
    }
    ended.are_left
}
