//! `GET /schedule-runs`: schedules with their last runs and the times of the next day, and how many have failed or are paused.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api_types::{PAGE_SCHEDULES, ScheduleCounts, ScheduleRuns, ScheduleRunsPage};
use calendar::Cron;
use http_service::{Problem, ProblemKind};
use node::NodeView;
use node_services::problem;
use protocol::{Job, JobId, JobState, Schedule};
use system::clock::wall_ms;
use text::text_of_time;

use super::schedule_json::{self, SlotRun, zone_of};
use crate::context::ApiContext;
use crate::http::call::Call;
use crate::http::response;
use crate::http::response::Reply;

/// Jobs that are looked up at once.
const LOOKUP_JOBS: usize = 200;
const DAY_MS: u64 = 24 * 3_600_000;
/// Of the times within such a part of the next day, only the first is named.
const DAY_PART_MS: u64 = 30 * 60_000;

pub(crate) async fn list(context: ApiContext, call: Call) -> Reply {
    let limit = call.number("limit")?.unwrap_or(PAGE_SCHEDULES) as usize;
    let only = call.get("only").unwrap_or_default();
    if !["", "failed", "paused"].contains(&only) {
        return Err(Problem::invalid("only", "must be failed or paused"));
    }
    let view = context.view().await?;
    let all: Vec<Arc<Schedule>> =
        view.ledger.schedules().into_iter().filter(|one| context.sees_schedule(one)).cloned().collect();
    let failed = failed_jobs(&context, &view, &all).await?;
    let has_failed = |schedule: &Schedule| schedule.last_job.is_some_and(|job| failed.contains(&job));
    let counts = ScheduleCounts {
        all: all.len(),
        failed: all.iter().filter(|schedule| has_failed(schedule)).count(),
        paused: all.iter().filter(|schedule| schedule.paused).count(),
    };
    let after = call.get("after").unwrap_or_default();
    let rest = all.into_iter().filter(|schedule| schedule.spec.name.as_str() > after);
    let rest = rest.filter(|schedule| match only {
        "failed" => has_failed(schedule),
        "paused" => schedule.paused,
        _ => true,
    });
    let mut page: Vec<Arc<Schedule>> = rest.take(limit + 1).collect();
    let next = if page.len() > limit { page.pop().and(page.last()) } else { None };
    let next = next.map(|schedule| schedule.spec.name.clone());
    let mut shown = Vec::with_capacity(page.len());
    for schedule in &page {
        shown.push(schedule_json::with_runs(&context, &view, schedule).await);
    }
    // Thousands of searches in the calendar would keep other requests waiting.
    let with_times = move || {
        let both = page.iter().zip(shown);
        both.map(|(stored, schedule)| ScheduleRuns { next_day: next_day(stored, wall_ms()), schedule })
            .collect()
    };
    let items = tokio::task::spawn_blocking(with_times).await;
    let items = items.map_err(|error| Problem::new(ProblemKind::Internal, error.to_string()))?;
    Ok(response::json(&ScheduleRunsPage { items, next, counts, rev: view.ledger.rev().to_string() }))
}

/// The last jobs of these schedules that have failed.
async fn failed_jobs(
    context: &ApiContext,
    view: &NodeView,
    all: &[Arc<Schedule>],
) -> Result<BTreeSet<JobId>, Problem> {
    let mut failed = BTreeSet::new();
    for schedules in all.chunks(LOOKUP_JOBS) {
        let ids = || schedules.iter().filter_map(|schedule| schedule.last_job);
        let found = jobs(context, view, ids().collect()).await?;
        failed
            .extend(ids().filter(|id| SlotRun::of(view, *id, found.get(id)).state == Some(JobState::Failed)));
    }
    Ok(failed)
}

/// Finds jobs in ledger and history. Their long data may be cut, and those that are not known any more are left out.
pub(super) async fn jobs(
    context: &ApiContext,
    view: &NodeView,
    mut ids: Vec<JobId>,
) -> Result<BTreeMap<JobId, Arc<Job>>, Problem> {
    let mut found: BTreeMap<_, _> = ids.iter().filter_map(|id| Some((*id, view.ledger.job(*id)?))).collect();
    ids.retain(|id| !found.contains_key(id));
    if let Some(history) = context.node.handle.history.now().filter(|_| !ids.is_empty()) {
        let ended = history.listed_jobs(&ids).await.map_err(|error| problem::history(&error))?;
        found.extend(ended.into_iter().map(|job| (job.id, job)));
    }
    found.retain(|_, job| !view.ledger.has_forgotten(job));
    Ok(found)
}

fn next_day(schedule: &Schedule, now_ms: u64) -> Vec<String> {
    let (Ok(cron), Some(after_ms)) =
        (schedule.spec.cron.parse::<Cron>(), schedule_json::due_after_ms(schedule, now_ms))
    else {
        return Vec::new();
    };
    let zone = zone_of(schedule);
    let next_ms = |after_ms: u64| cron.next(&zone, after_ms).map(|slot| slot.at_ms);
    let times = std::iter::successors(next_ms(after_ms), |at_ms| {
        next_ms((at_ms / DAY_PART_MS + 1) * DAY_PART_MS - 1)
    });
    times.take_while(|at_ms| *at_ms <= now_ms + DAY_MS).map(text_of_time).collect()
}
