//! Finds schedules that make no jobs because their previous job does not end.

use master::Ledger;
use protocol::{JobId, JobState, RecentSlot, Schedule, SlotOutcome, Warning, WarningCode};
use system::clock::wall_ms;
use text::text_of_time;

/// A job that is open for a shorter time is only slower than its schedule, and `overlap` says what happens then.
const STUCK_AFTER_MS: u64 = 6 * 60 * 60 * 1_000;

/// What keeps a schedule from making jobs.
struct OpenRun {
    /// Such as `job 01M…`.
    name: String,
    /// The command that ends it.
    cancel: String,
    since_ms: u64,
}

/// The warning of a schedule that has passed a time because of a job that has been open for hours.
pub(crate) fn warning(ledger: &Ledger, schedule: &Schedule) -> Option<Warning> {
    warning_at(ledger, schedule, wall_ms())
}

/// The same at `now_ms`.
pub(crate) fn warning_at(ledger: &Ledger, schedule: &Schedule, now_ms: u64) -> Option<Warning> {
    let job = schedule.last_job?;
    let is_passed = |slot: &&RecentSlot| match slot.outcome {
        SlotOutcome::Overlapped(open) | SlotOutcome::Waits(open) => open == job,
        _ => false,
    };
    let passed = schedule.recent.iter().filter(is_passed).count();
    if schedule.paused || passed == 0 {
        return None;
    }
    let OpenRun { name, cancel, since_ms } = open_run(ledger, job)?;
    if now_ms.saturating_sub(since_ms) < STUCK_AFTER_MS {
        return None;
    }
    let times = match passed {
        1 => "its last time".to_string(),
        // The ledger has forgotten the earlier ones.
        protocol::limits::RECENT_SLOTS => format!("its last {passed} times or more"),
        _ => format!("its last {passed} times"),
    };
    Some(WarningCode::ScheduleSkipped.with(format!(
        "schedule {} made no job at {times}, because {name} has been open since {}; \
         end it with `{cancel}`, and give the schedule's job a --timeout",
        schedule.spec.name,
        text_of_time(since_ms),
    )))
}

/// The job, or the pipeline that began with it. `None` if it has ended, or if its timeout will end it.
fn open_run(ledger: &Ledger, id: JobId) -> Option<OpenRun> {
    if let Some(run) = ledger.run_of(id) {
        if run.end().is_some() {
            return None;
        }
        let cancel = format!("understudy batch cancel {}", run.id);
        return Some(OpenRun { name: format!("batch {}", run.id), cancel, since_ms: run.started_wall_ms });
    }
    let job = ledger.job(id)?;
    let has_deadline = job.state == JobState::Running && job.spec.timeout_ms.is_some();
    if job.state.is_terminal() || has_deadline {
        return None;
    }
    let cancel = format!("understudy cancel {id}");
    // A job that has started late is not stuck for that reason.
    let since_ms = job.started_wall_ms.unwrap_or(job.submitted_wall_ms);
    Some(OpenRun { name: format!("job {id}"), cancel, since_ms })
}

/// The number of schedules with this warning.
pub(crate) fn count(ledger: &Ledger) -> usize {
    ledger.schedules().into_iter().filter(|schedule| warning(ledger, schedule).is_some()).count()
}
