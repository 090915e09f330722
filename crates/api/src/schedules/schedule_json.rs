//! JSON of schedules.

use api_types as api;
use calendar::{Cron, Zone};
use node::NodeView;
use protocol::submit::fields_of;
use protocol::{JobId, RecentSlot, Schedule, SlotOutcome, text_of_time};
use system::clock::wall_ms;

use crate::context::ApiContext;

/// Number of future slots that are shown.
const NEXT_SLOTS: usize = 5;

/// A schedule with everything.
pub(super) async fn whole(context: &ApiContext, view: &NodeView, schedule: &Schedule) -> api::Schedule {
    let zone = zone_of(schedule);
    let recent = schedule.recent.iter().rev().map(|slot| recent_slot(slot, &zone)).collect();
    let job = Some(fields_of(&schedule.spec.job));
    api::Schedule { recent: Some(recent), job, ..listed(context, view, schedule).await }
}

/// A schedule as in a list.
pub(super) async fn listed(context: &ApiContext, view: &NodeView, schedule: &Schedule) -> api::Schedule {
    let spec = &schedule.spec;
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
        next: next_slots(schedule, wall_ms()),
        last_job,
        missed: schedule.missed,
        recent: None,
        job: None,
        paused_until: schedule.paused_until_ms.map(text_of_time),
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
fn zone_of(schedule: &Schedule) -> Zone {
    schedule.spec.timezone.parse().unwrap_or_else(|_| Zone::utc())
}

fn next_slots(schedule: &Schedule, now_ms: u64) -> Vec<api::NextSlot> {
    let Ok(cron) = schedule.spec.cron.parse::<Cron>() else { return Vec::new() };
    let settled_ms = if schedule.paused { schedule.settled_by_pause_ms() } else { Some(schedule.settled_ms) };
    let Some(settled_ms) = settled_ms else { return Vec::new() };
    let zone = zone_of(schedule);
    let slots = cron.slots(&zone, now_ms.max(settled_ms)).take(NEXT_SLOTS);
    let shown = slots.map(|slot| api::NextSlot {
        time: text_of_time(slot.at_ms),
        local: zone.format(slot.at_ms),
        note: slot.note.map(|note| note.to_string()),
    });
    shown.collect()
}

fn recent_slot(slot: &RecentSlot, zone: &Zone) -> api::RecentSlot {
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
    }
}
