//! JSON of schedules.

use api_types as api;
use calendar::{Cron, Slot, Zone};
use node::{NodeView, json};
use protocol::submit::fields_of;
use protocol::{Job, JobId, RecentSlot, Schedule, SlotOutcome};
use system::clock::wall_ms;
use text::text_of_time;

use super::{runnable, runs};
use crate::context::ApiContext;

/// Number of future slots that are shown.
const NEXT_SLOTS: usize = 5;

/// A schedule with everything.
pub(super) async fn whole(context: &ApiContext, view: &NodeView, schedule: &Schedule) -> api::Schedule {
    let warning = runnable::warning(context, view, &schedule.spec.job).await;
    api::Schedule {
        job: Some(fields_of(&schedule.spec.job)),
        warning,
        ..with_runs(context, view, schedule).await
    }
}

/// A schedule with its last times, and what became of their jobs.
pub(super) async fn with_runs(context: &ApiContext, view: &NodeView, schedule: &Schedule) -> api::Schedule {
    let zone = zone_of(schedule);
    let ids = schedule.recent.iter().filter_map(|slot| slot.outcome.job()).collect();
    // A history that cannot be read leaves the states out; the schedule itself is in the ledger.
    let jobs = runs::jobs(context, view, ids).await.unwrap_or_default();
    let shown = |slot: &RecentSlot| {
        recent_slot(slot, &zone, slot.outcome.job().and_then(|id| jobs.get(&id)).map(|job| &**job))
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
        paused_until: schedule.paused_until_ms.map(text_of_time),
        description: cron.and_then(|cron| cron.words()),
        submitter: spec.job.submitter.clone(),
        warning: None,
    }
}

async fn last_job(context: &ApiContext, view: &NodeView, id: JobId) -> api::LastJob {
    let job = context.job(view, id).await.ok().flatten();
    let finished_ms = job.as_ref().and_then(|job| job.finished_wall_ms);
    api::LastJob {
        id: id.to_string(),
        state: job.map(|job| job.state.name().into()),
        finished_at: finished_ms.map(text_of_time),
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

fn recent_slot(slot: &RecentSlot, zone: &Zone, job: Option<&Job>) -> api::RecentSlot {
    let (reason, text) = match slot.outcome {
        SlotOutcome::Job(_) => (None, None),
        SlotOutcome::ByHand(_) => (Some("by-hand"), Some("started by hand".to_string())),
        SlotOutcome::Waits(job) => (Some("waits"), Some(format!("its job waits for the end of {job}"))),
        SlotOutcome::Overlapped(job) => (Some("overlap"), Some(format!("{job} was still open"))),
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
        state: job.map(|job| job.state.name().into()),
        started_at: job.and_then(|job| job.started_wall_ms).map(json::time),
        finished_at: job.and_then(|job| job.finished_wall_ms).map(json::time),
    }
}
