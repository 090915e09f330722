//! Warns of schedules that fail, or whose run does not start.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api_types::Warning;
use calendar::Cron;
use http_service::Caller;
use master::{Ledger, PlacementReport};
use node::NodeView;
use protocol::limits::SLOT_LATE_MS;
use protocol::{Job, JobId, JobState, Overlap, Schedule, ScheduleSpec, SlotOutcome, WarningCode};
use system::clock::wall_ms;
use text::{quoted, text_of_time};
use tokio::time::timeout;

use super::{outcomes, schedule_json};
use crate::cluster::{nodes, skipped};
use crate::context::ApiContext;

/// A run that waits for so long is late, also if the next time is far away.
const LATE_AFTER_MS: u64 = 15 * 60 * 1_000;
/// Longest wait for the history, because the status must come even if that hangs. The next call reads on.
const HISTORY_TIMEOUT: Duration = Duration::from_secs(1);

/// The warnings of all schedules that the caller sees. Of each code, `named` are listed, and one counts all.
pub(crate) async fn all(context: &ApiContext, view: &NodeView, named: usize) -> Vec<Warning> {
    let mut schedules = view.ledger.schedules();
    schedules.retain(|schedule| !schedule.paused && context.sees_schedule(schedule));
    context.state.schedule_outcomes.lock().retain(|name, _| view.ledger.schedule(name).is_some());
    let refresh = async {
        for schedule in &schedules {
            outcomes::refresh(context, view, schedule).await;
        }
    };
    let _ = timeout(HISTORY_TIMEOUT, refresh).await;

    let mut warnings = Vec::new();
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for schedule in schedules {
        let is_named = counts.get(WarningCode::ScheduleWaits.name()).is_none_or(|count| *count < named);
        let mut found = stalled(context, view, schedule, is_named);
        if let Some(Err(text)) = outcomes::known(context, &schedule.spec.name).result {
            found.push(about(schedule, WarningCode::ScheduleFailed.with(text)));
        }
        for warning in found {
            let count = counts.entry(warning.code.clone()).or_default();
            *count += 1;
            if *count <= named {
                warnings.push(warning);
            }
        }
    }
    for (code, count) in counts {
        if count > named {
            let text = format!(
                "{count} schedules in all have this problem; `understudy schedule list` shows their last jobs"
            );
            warnings.push(Warning { code, text, ..Warning::default() });
        }
    }
    warnings
}

/// Why this schedule makes no progress. A failure shows in its last job.
pub(super) async fn of_one(context: &ApiContext, view: &NodeView, schedule: &Schedule) -> Vec<Warning> {
    if schedule.paused {
        return Vec::new();
    }
    if schedule.spec.overlap == Overlap::Replace {
        outcomes::refresh(context, view, schedule).await;
    }
    stalled(context, view, schedule, true)
}

/// Says that a change does not apply to the run that waits already.
pub(super) fn after_edit(context: &ApiContext, view: &NodeView, schedule: &Schedule) -> Option<Warning> {
    let run = WaitingRun::of(&view.ledger, schedule)?;
    let text = format!(
        "job {} holds up the schedule, and keeps the old definition ({}); end it with `{}`",
        run.job.id,
        cause_in(&nodes::why(context, &run.job, view)),
        run.cancel
    );
    Some(about(schedule, WarningCode::ScheduleWaits.with(text)))
}

/// Says that an admin's changed job runs as somebody else.
pub(super) fn of_other_owner(caller: &Caller, old: &ScheduleSpec, new: &ScheduleSpec) -> Option<Warning> {
    let (name, owner) = (&old.name, old.job.submitter.as_str());
    let stays_with_other = !owner.is_empty() && new.job.submitter == owner && caller.name() != Some(owner);
    if !stays_with_other || old.jobs() == new.jobs() {
        return None;
    }
    let text = format!(
        "the schedule {name} belongs to {owner}, so what you have stored runs with their rights and secrets"
    );
    Some(WarningCode::OtherUsers.with(text).into())
}

/// The cause takes a look at every node, so a warning that is only counted goes without it.
fn stalled(context: &ApiContext, view: &NodeView, schedule: &Schedule, with_cause: bool) -> Vec<Warning> {
    let mut awaited_nodes = Vec::new();
    let waits = match WaitingRun::of(&view.ledger, schedule) {
        Some(run) if run.is_late(context, &view.ledger, schedule) => {
            let mut cause = String::new();
            if with_cause {
                let report = nodes::why(context, &run.job, view);
                cause = cause_in(&report).into();
                awaited_nodes = report.awaited;
            }
            Some(format!(
                "schedule {} is late; its run of {} is still waiting ({cause}). It starts when it can, unless you run `{}`",
                schedule.spec.name,
                text_of_time(run.job.submitted_wall_ms / 1_000 * 1_000),
                run.cancel
            ))
        }
        Some(_) => None,
        None => over_limit(&view.ledger, schedule),
    };
    let mut warnings = Vec::new();
    if let Some(text) = waits {
        warnings.push(Warning { awaited_nodes, ..about(schedule, WarningCode::ScheduleWaits.with(text)) });
    }
    warnings.extend(skipped::warning(&view.ledger, schedule).map(|warning| about(schedule, warning)));
    warnings
}

fn cause_in(report: &PlacementReport) -> &str {
    report.text.trim_start_matches("waits: ")
}

fn about(schedule: &Schedule, warning: protocol::Warning) -> Warning {
    Warning { schedule: Some(schedule.spec.name.clone()), ..warning.into() }
}

/// Says that a time has come and got no job, because the submitter has too many.
fn over_limit(ledger: &Ledger, schedule: &Schedule) -> Option<String> {
    let why = ledger.lack_of_room(schedule.spec.jobs())?;
    let cron: Cron = schedule.spec.cron.parse().ok()?;
    let due = cron.next(&schedule_json::zone_of(schedule), schedule.settled_ms)?;
    if wall_ms() < due.at_ms + SLOT_LATE_MS {
        return None;
    }
    let name = &schedule.spec.name;
    Some(format!(
        "schedule {name} is late; it can make no job ({why}). See `understudy schedule show {}`",
        quoted(name)
    ))
}

/// The open run of a schedule, while none of its jobs runs.
struct WaitingRun {
    /// The job by which the schedule knows the run.
    first: JobId,
    /// A job of the run that is queued or held.
    job: Arc<Job>,
    /// The command that ends the run.
    cancel: String,
}

impl WaitingRun {
    fn of(ledger: &Ledger, schedule: &Schedule) -> Option<Self> {
        let first = ledger.open_job_of(schedule)?;
        let jobs = ledger.jobs_of_slot(first);
        if jobs.iter().any(|id| ledger.state(*id) == Some(JobState::Running)) {
            return None;
        }
        let waits = |id: &JobId| match ledger.state(*id) {
            Some(JobState::Queued) => true,
            Some(state) => !state.is_terminal() && ledger.spec(*id).is_some_and(|job| job.extensions.held),
            None => false,
        };
        let job = ledger.job(jobs.into_iter().find(waits)?)?;
        let cancel = match ledger.run_of(first) {
            Some(run) => format!("understudy batch cancel {}", run.id),
            None => format!("understudy cancel {first}"),
        };
        Some(Self { first, job, cancel })
    }

    fn is_late(&self, context: &ApiContext, ledger: &Ledger, schedule: &Schedule) -> bool {
        let held_up = [SlotOutcome::Overlapped(self.first), SlotOutcome::Waits(self.first)];
        if schedule.recent.iter().any(|slot| held_up.contains(&slot.outcome)) {
            return true;
        }
        // With `replace`, each time makes a new job, so none of them gets old.
        if schedule.spec.overlap == Overlap::Replace
            && outcomes::known(context, &schedule.spec.name).was_cancelled
        {
            return true;
        }
        // The time of earlier steps was no wait.
        let mut since_ms = self.job.submitted_wall_ms;
        for job in ledger.jobs_of_slot(self.first).into_iter().filter_map(|id| ledger.job(id)) {
            since_ms = since_ms.max(job.finished_wall_ms.unwrap_or_default());
        }
        wall_ms() >= since_ms + LATE_AFTER_MS
    }
}
