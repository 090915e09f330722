//! JSON of schedules.

use std::sync::Arc;

use api_types as api;
use calendar::{Cron, Slot, Zone};
use http_service::Caller;
use node::{NodeView, json};
use protocol::submit::{fields_of, pipeline_fields};
use protocol::why::WhyCode;
use protocol::{Job, JobId, JobState, RecentSlot, Schedule, SlotOutcome};
use serde_json::Value;
use system::clock::wall_ms;
use text::text_of_time;

use super::{problems, runnable, runs};
use crate::context::ApiContext;
use crate::http::owners;

/// Number of future slots that are shown.
const NEXT_SLOTS: usize = 5;

/// A schedule with everything that the caller may see.
pub(super) async fn whole(
    context: &ApiContext,
    caller: &Caller,
    view: &NodeView,
    schedule: &Schedule,
) -> api::Schedule {
    let pipeline = schedule.spec.pipeline();
    let lacking = node_services::admission::secrets::missing(&view.ledger, schedule.spec.jobs());
    let unsatisfiable = |text: String| api::Warning::unsatisfiable(WhyCode::Unsatisfiable, text);
    let cannot_run = match &pipeline {
        _ if lacking.is_some() => lacking.map(unsatisfiable),
        Some(pipeline) => node_services::admission::feasibility::of_batch(context, &pipeline.steps).await,
        None => runnable::warning(context, view, &schedule.spec.job).await,
    };
    let lack_of_room = || view.ledger.lack_of_room(schedule.spec.jobs());
    let cannot_run = cannot_run
        .or_else(|| lack_of_room().map(|why| unsatisfiable(format!("it can make no job now: {why}"))));
    let warning = cannot_run.as_ref().map(|warning| warning.text.clone());
    let mut shown = api::Schedule { warning, ..with_runs(context, view, schedule).await };
    shown.warnings.splice(..0, warnings(view, schedule, cannot_run));
    add_definition(&mut shown, caller, schedule);
    shown
}

/// Adds the job or the pipeline, as far as the caller may see it.
pub(super) fn add_definition(shown: &mut api::Schedule, caller: &Caller, schedule: &Schedule) {
    let pipeline = schedule.spec.pipeline();
    let mut job = pipeline.is_none().then(|| fields_of(&schedule.spec.job));
    let mut pipeline = pipeline.as_ref().map(pipeline_fields);
    let steps = pipeline.as_mut().and_then(|fields| fields.get_mut("steps")?.as_array_mut());
    for fields in steps.into_iter().flatten().filter_map(Value::as_object_mut).chain(&mut job) {
        owners::hide_from(caller, fields);
    }
    shown.job = job;
    shown.pipeline = pipeline;
}

/// Empty until all nodes know the field, because an older one refuses a schedule that is sent back with it.
fn warnings(view: &NodeView, schedule: &Schedule, cannot_run: Option<api::Warning>) -> Vec<api::Warning> {
    let mut counts = api::WarningCounts::default();
    if view.ledger.level() >= protocol::warning::LEVEL {
        for job in schedule.spec.jobs() {
            counts.add(job.extensions.warnings.iter().cloned());
        }
        counts.add(cannot_run);
    }
    counts.finish()
}

/// A schedule with its last times, and what became of their jobs.
pub(super) async fn with_runs(context: &ApiContext, view: &NodeView, schedule: &Schedule) -> api::Schedule {
    let zone = zone_of(schedule);
    let ids = schedule.recent.iter().filter_map(|slot| slot.outcome.job()).collect();
    // A history that cannot be read leaves the states out; the schedule itself is in the ledger.
    let jobs = runs::jobs(context, view, ids).await.unwrap_or_default();
    let shown = |slot: &RecentSlot| {
        recent_slot(
            view,
            slot,
            &zone,
            slot.outcome.job().map(|id| SlotRun::of(view, id, jobs.get(&id))).unwrap_or_default(),
        )
    };
    let recent = schedule.recent.iter().rev().map(shown).collect();
    api::Schedule { recent: Some(recent), ..listed(context, view, schedule).await }
}

/// A schedule as in a list.
pub(super) async fn listed(context: &ApiContext, view: &NodeView, schedule: &Schedule) -> api::Schedule {
    let spec = &schedule.spec;
    let cron = spec.cron.parse::<Cron>().ok();
    let last_job = match schedule.last_job {
        Some(job) => Some(last_job(context, view, job).await),
        None => None,
    };
    let mut warnings = Vec::new();
    // Older nodes refuse a schedule that is sent back with warnings.
    if view.ledger.level() >= protocol::warning::LEVEL {
        warnings = problems::of_one(context, view, schedule).await;
    }
    api::Schedule {
        name: spec.name.clone(),
        cron: spec.cron.clone(),
        timezone: spec.timezone.clone(),
        overlap: spec.overlap.name().into(),
        catch_up: spec.catch_up.name().into(),
        paused: schedule.paused,
        next: cron.as_ref().map(|cron| next_slots(schedule, cron, wall_ms())).unwrap_or_default(),
        last_job,
        missed: schedule.missed,
        recent: None,
        job: None,
        pipeline: None,
        paused_until: schedule.paused_until_ms.map(text_of_time),
        description: cron.and_then(|cron| cron.words()),
        submitter: spec.job.submitter.clone(),
        submitter_lacks_token: lacks_token(context, view, &spec.job.submitter),
        // Older nodes refuse a schedule that is sent back with the mark.
        submitter_is_isolated: view.ledger.level() >= protocol::people::OWN_LEVEL
            && context.node.settings.security.has_role_own(&spec.job.submitter),
        warning: None,
        warnings,
    }
}

/// Whether tokens have names in this cluster, and none has this one. Older nodes refuse a schedule that is sent back with the mark.
fn lacks_token(context: &ApiContext, view: &NodeView, submitter: &str) -> bool {
    let Some(tokens) = &context.node.settings.security.tokens else { return false };
    let (tokens, people) = (tokens.now(), view.ledger.people());
    view.ledger.level() >= protocol::people::LEVEL
        // Members need none.
        && context.node.settings.accounts_group.is_none()
        && !submitter.is_empty()
        && (people.version > 0 || tokens.names().next().is_some())
        && !people.persons.contains_key(submitter)
        && tokens.names().all(|name| name != submitter)
}

async fn last_job(context: &ApiContext, view: &NodeView, id: JobId) -> api::LastJob {
    let job = context.job(view, id).await.ok().flatten();
    let run = SlotRun::of(view, id, job.as_ref());
    api::LastJob {
        id: id.to_string(),
        batch: run.batch.map(|batch| batch.to_string()),
        state: run.state.map(|state| state.name().into()),
        finished_at: run.finished_ms.map(text_of_time),
    }
}

/// What has become of the job of a slot, or of the run that began with it.
#[derive(Default)]
pub(super) struct SlotRun {
    batch: Option<JobId>,
    pub(super) state: Option<JobState>,
    started_ms: Option<u64>,
    pub(super) finished_ms: Option<u64>,
}

impl SlotRun {
    pub(super) fn of(view: &NodeView, id: JobId, job: Option<&Arc<Job>>) -> Self {
        // One step says nothing about a run that is forgotten.
        match (view.ledger.run_of(id), job.filter(|job| job.spec.extensions.step.is_none())) {
            (Some(run), _) => Self {
                batch: Some(run.id),
                state: run.end().or(Some(JobState::Running)),
                started_ms: Some(run.started_wall_ms),
                finished_ms: run.finished_wall_ms,
            },
            (None, Some(job)) => Self {
                batch: None,
                state: Some(job.state),
                started_ms: job.started_wall_ms,
                finished_ms: job.finished_wall_ms,
            },
            (None, None) => Self::default(),
        }
    }
}

/// The zone of a schedule. It was checked when the schedule was made.
pub(super) fn zone_of(schedule: &Schedule) -> Zone {
    schedule.spec.timezone.parse().unwrap_or_else(|_| Zone::utc())
}

/// The moment after which the times of a schedule get jobs. `None` during a pause without an end.
pub(super) fn due_after_ms(schedule: &Schedule, now_ms: u64) -> Option<u64> {
    let settled_ms = if schedule.paused { schedule.settled_by_pause_ms()? } else { schedule.settled_ms };
    Some(now_ms.max(settled_ms))
}

fn next_slots(schedule: &Schedule, cron: &Cron, now_ms: u64) -> Vec<api::NextSlot> {
    let Some(after_ms) = due_after_ms(schedule, now_ms) else { return Vec::new() };
    let zone = zone_of(schedule);
    cron.slots(&zone, after_ms).take(NEXT_SLOTS).map(|slot| next_slot(slot, &zone)).collect()
}

pub(super) fn next_slot(slot: Slot, zone: &Zone) -> api::NextSlot {
    api::NextSlot {
        time: text_of_time(slot.at_ms),
        local: zone.format(slot.at_ms),
        note: slot.note.map(|note| note.to_string()),
    }
}

fn recent_slot(view: &NodeView, slot: &RecentSlot, zone: &Zone, run: SlotRun) -> api::RecentSlot {
    let named =
        |job: JobId| view.ledger.run_of(job).map_or(job.to_string(), |run| format!("batch {}", run.id));
    let (reason, text) = match slot.outcome {
        SlotOutcome::Job(_) => (None, None),
        SlotOutcome::ByHand(_) => (Some("by-hand"), Some("started by hand".to_string())),
        SlotOutcome::Waits(job) => {
            (Some("waits"), Some(format!("its job waits for the end of {}", named(job))))
        }
        SlotOutcome::Overlapped(job) => (Some("overlap"), Some(format!("{} was still open", named(job)))),
        SlotOutcome::Dropped => {
            (Some("dropped"), Some("waited until it was replaced, paused or changed".to_string()))
        }
        SlotOutcome::Missed(1) => (Some("missed"), Some("no job could be made in time".to_string())),
        SlotOutcome::Missed(slots) => {
            (Some("missed"), Some(format!("{slots} times passed before, when no job could be made")))
        }
    };
    api::RecentSlot {
        time: text_of_time(slot.at_ms),
        local: zone.format(slot.at_ms),
        job: slot.outcome.job().map(|job| job.to_string()),
        reason: reason.map(String::from),
        text,
        batch: run.batch.map(|batch| batch.to_string()),
        state: run.state.map(|state| state.name().into()),
        started_at: run.started_ms.map(json::time),
        finished_at: run.finished_ms.map(json::time),
    }
}
