//! `GET /batches/{id}/summary`: all jobs of a batch at a glance.

use std::collections::BTreeMap;
use std::sync::Arc;

use api_types::{BATCH_PARTS, BatchNode, BatchPart, BatchStep, BatchSummary, DiscardedFiles, ItemOutput};
use http_service::Problem;
use node::{NodeView, json};
use node_services::batch_items::{Item, Items};
use protocol::{BatchRecord, JobState, NodeId};
use system::clock::wall_ms;
use tokio::time::Instant;

use super::items::reader::{ItemQuery, ItemReader};
use super::{batch_json, failing_nodes, find_or_stale};
use crate::context::ApiContext;
use crate::files::pictures;
use crate::http::call::Call;
use crate::http::response::{self, Reply, with_age};
use crate::jobs::usage;
use crate::limits::{RATE_ENDS, RATE_WINDOW_MS, SUMMARY_RUNNING, SUMMARY_STEPS};

/// Most pictures of a listed job.
const STEP_PICTURES: usize = 6;
/// Most items that are searched for discarded files.
const SAMPLED_ITEMS: usize = 20;
/// A part has the first of these states that one of its jobs has.
const WORST_FIRST: [JobState; 7] = {
    use JobState::*;
    [Failed, Running, Queued, Scheduled, Blocked, Cancelled, Succeeded]
};

pub(crate) async fn summary(context: ApiContext, call: Call) -> Reply {
    let most_parts = call.number("parts")?.unwrap_or(BATCH_PARTS) as usize;
    let skip = call.number("skip")?.unwrap_or(0) as usize;
    let (view, record) = find_or_stale(&context, &call).await?;
    let items = Items::read(&context, &view, &record).await?;
    let all = &items.all;
    let count = |state: JobState| all.iter().filter(|item| item.state == state).count() as u32;
    let jobs_per_part = all.len().div_ceil(most_parts).max(1);
    let has_results = call.flag("results")?;
    let listed = if has_results || items.has_parents {
        listed(&items, &record, call.get("step"))?
    } else {
        Vec::new()
    };
    let steps_end = skip.saturating_add(SUMMARY_STEPS);
    let batch = batch_json::of_all(view.clone(), vec![Arc::clone(&record)]).await.pop().unwrap_or_default();
    // The final job has a limit of its own.
    let final_id = batch.final_job.as_ref().and_then(|last| last.id.parse().ok());
    let alike = || all.iter().filter(|item| Some(item.id) != final_id);
    let mut body = BatchSummary {
        batch,
        rev: view.ledger.rev().to_string(),
        as_of: view.ledger.last_end().to_string(),
        counts: JobState::ALL.into_iter().map(|state| (state.name().to_string(), count(state))).collect(),
        not_started: all.iter().filter(|item| item.has_not_started).count() as u32,
        remaining_ms: remaining_ms(all, record.started_wall_ms, wall_ms()),
        jobs_per_part: jobs_per_part as u32,
        parts: all.chunks(jobs_per_part).filter_map(part).collect(),
        nodes: nodes(all, &view),
        running: running(all, &view),
        steps: steps(&context, &view, &items, listed.get(skip..).unwrap_or_default(), has_results).await?,
        next_steps: (steps_end < listed.len()).then_some(steps_end as u32),
        memory_peak_bytes: alike().filter_map(|item| item.memory_peak_bytes).max(),
        suggested_memory_bytes: alike().filter_map(|item| item.suggested_memory_bytes).max(),
        warnings: warnings(all, &record, &view),
        left_behind: Box::pin(left_behind(&context, &view, &record, all)).await.unwrap_or_default(),
    };
    if has_results {
        usage::add_to_steps(&context, &view, body.steps.iter_mut().collect(), &mut body.running).await;
    } else {
        let shown = body.running.iter_mut().chain(body.steps.iter_mut().map(|step| &mut step.job));
        usage::add(&context, &view, shown.collect()).await;
    }
    Ok(with_age(response::json(&body), Some(view.leaderless_ms).filter(|age_ms| *age_ms > 0)))
}

/// All items, or those of one step, with their places among all.
pub(super) fn listed<'a>(
    items: &'a Items,
    record: &BatchRecord,
    step: Option<&str>,
) -> Result<Vec<(&'a Item, u32)>, Problem> {
    let position = |name| {
        let position = record.steps.iter().position(|step| step.name == name);
        position.ok_or_else(|| Problem::invalid("step", "is not a step of this batch"))
    };
    let wanted = step.map(position).transpose()?;
    Ok(items.all.iter().zip(0..).filter(|(item, _)| wanted.is_none() || item.step == wanted).collect())
}

/// Those of the newest jobs, one about failing nodes, and one if a job was retried after the success of the final job.
fn warnings(items: &[Item], record: &BatchRecord, view: &NodeView) -> Vec<api_types::Warning> {
    let mut counts = api_types::WarningCounts::default();
    for item in items {
        counts.add(item.warnings.iter().cloned());
    }
    counts.add(failing_nodes::warning(items, record, view));
    let last = record.final_job.filter(|last| last.end == Some(JobState::Succeeded));
    if let Some(last) = last
        && items
            .iter()
            .any(|item| item.id > last.job && item.state == JobState::Succeeded && item.step.is_none())
    {
        counts.add([node_services::admission::warnings::stale_final(record)]);
    }
    counts.finish()
}

/// Only whole jobs name such files, so a few stand for all.
async fn left_behind(
    context: &ApiContext,
    view: &NodeView,
    record: &BatchRecord,
    items: &[Item],
) -> Result<Vec<String>, Problem> {
    let succeeded = items.iter().filter(|item| item.state == JobState::Succeeded && item.step.is_none());
    let jobs: Vec<Item> = succeeded.take(SAMPLED_ITEMS).cloned().collect();
    // The items of a chunk name their files in any case, and their output may be on another node.
    let output =
        if jobs.iter().any(|job| job.chunk.is_some()) { ItemOutput::None } else { ItemOutput::Whole };
    let query = ItemQuery { is_stale: true, ..ItemQuery::download(output) };
    let mut reader = ItemReader::of_jobs(context.clone(), view.clone(), record, jobs, query).await?;
    let mut discarded = DiscardedFiles::default();
    for _ in 0..SAMPLED_ITEMS {
        let Some(item) = reader.next().await? else { break };
        discarded.add(&item);
        if discarded.is_decided() {
            break;
        }
    }
    Ok(discarded.names())
}

fn part(items: &[Item]) -> Option<BatchPart> {
    let worst = WORST_FIRST.into_iter().find_map(|state| items.iter().find(|item| item.state == state))?;
    Some(BatchPart { state: worst.state.name().into(), job: worst.id.to_string() })
}

/// The open jobs over the rate at which jobs have ended after an attempt. `started_ms` is the start of the round.
fn remaining_ms(items: &[Item], started_ms: u64, now_ms: u64) -> Option<u64> {
    let attempts_ms = items.iter().filter_map(|item| item.attempt).map(|(_, began_ms)| began_ms);
    // The time for which the whole batch was waiting says nothing about its rate.
    let first_ms = attempts_ms.filter(|began_ms| *began_ms >= started_ms).min()?;
    let from_ms = first_ms.max(now_ms.saturating_sub(RATE_WINDOW_MS));
    let has_run = |item: &&Item| item.attempt.is_some() && item.state != JobState::Cancelled;
    let ends = items.iter().filter(has_run).filter(|item| item.finished_ms >= Some(from_ms)).count() as u64;
    let open = items.iter().filter(|item| !item.state.is_terminal()).count() as u64;
    let goes_on = items.iter().any(|item| matches!(item.state, JobState::Running | JobState::Queued));
    (goes_on && ends >= RATE_ENDS).then(|| open * now_ms.saturating_sub(from_ms) / ends)
}

fn nodes(items: &[Item], view: &NodeView) -> Vec<BatchNode> {
    let mut by_node: BTreeMap<NodeId, (Vec<u64>, u32)> = BTreeMap::new();
    for item in items {
        let Some(((node, began_ms), finished_ms)) = item.attempt.zip(item.finished_ms) else { continue };
        match item.state {
            JobState::Succeeded => {
                by_node.entry(node).or_default().0.push(finished_ms.saturating_sub(began_ms))
            }
            JobState::Failed => by_node.entry(node).or_default().1 += 1,
            _ => {}
        }
    }
    let node = |(id, (mut durations_ms, failed)): (NodeId, (Vec<u64>, u32))| {
        durations_ms.sort_unstable();
        BatchNode {
            name: json::node_name(&view.ledger, id),
            succeeded: durations_ms.len() as u32,
            failed,
            median_ms: durations_ms.get(durations_ms.len().saturating_sub(1) / 2).copied(),
        }
    };
    let mut nodes: Vec<BatchNode> = by_node.into_iter().map(node).collect();
    nodes.sort_by(|a, b| a.name.cmp(&b.name));
    nodes
}

fn running(items: &[Item], view: &NodeView) -> Vec<api_types::Job> {
    let mut running: Vec<&Item> = items.iter().filter(|item| item.state == JobState::Running).collect();
    running.sort_by_key(|item| item.attempt.map(|(_, began_ms)| began_ms));
    let jobs = running.into_iter().take(SUMMARY_RUNNING).filter_map(|item| view.ledger.job(item.id));
    jobs.map(|job| json::listed_job(&job.into(), view)).collect()
}

async fn steps(
    context: &ApiContext,
    view: &NodeView,
    items: &Items,
    listed: &[(&Item, u32)],
    has_results: bool,
) -> Result<Vec<BatchStep>, Problem> {
    let deadline = has_results.then(|| Instant::now() + pictures::SEARCH_TIME);
    let mut steps = Vec::new();
    for &(_, position) in listed.iter().take(SUMMARY_STEPS) {
        steps.extend(step(context, view, items, position, deadline).await?);
    }
    Ok(steps)
}

/// The job at this place. With a deadline, also its last line and the pictures that are found by then.
pub(super) async fn step(
    context: &ApiContext,
    view: &NodeView,
    items: &Items,
    position: u32,
    deadline: Option<Instant>,
) -> Result<Option<BatchStep>, Problem> {
    let item = &items.all[position as usize];
    let Some(job) = context.job(view, item.id).await? else { return Ok(None) };
    let mut after = job.spec.extensions.after.clone();
    // A job that is retried by itself waits for no other one, but keeps its place among them.
    if after.is_empty()
        && job.spec.extensions.retry_of.is_some()
        && let Some(first) = context.job(view, item.first).await?
    {
        after.clone_from(&first.spec.extensions.after);
    }
    let after = after.iter().filter_map(|parent| items.position(parent.job)).collect();
    let shown = json::listed_job(&Arc::clone(&job).into(), view);
    let mut step = BatchStep { position, job: shown, after, ..BatchStep::default() };
    if let (Some(deadline), Some(result)) = (deadline, &job.result) {
        let is_long = step.job.result.as_ref().is_some_and(|listed| listed.output.is_none());
        step.last_line = is_long.then(|| api_types::last_line(&result.output));
        step.pictures = pictures::of_job(context, view, &job, STEP_PICTURES, deadline).await;
    }
    Ok(Some(step))
}

#[cfg(test)]
pub(super) mod tests {
    use protocol::JobId;

    use super::*;

    pub(crate) fn item(state: JobState, times_ms: Option<(u64, u64)>) -> Item {
        Item {
            warnings: Vec::new(),
            step: None,
            id: JobId(1),
            first: JobId(1),
            runs: vec![JobId(1)],
            chunk: None,
            state,
            has_not_started: false,
            finished_ms: times_ms.map(|(_, finished_ms)| finished_ms),
            attempt: times_ms.map(|(began_ms, _)| (NodeId(1), began_ms)),
            failures: Vec::new(),
            memory_peak_bytes: None,
            suggested_memory_bytes: None,
        }
    }

    #[test]
    fn the_time_left_follows_the_rate_of_the_last_minutes() {
        let ended = |jobs, at_ms| vec![item(JobState::Succeeded, Some((at_ms - 1_000, at_ms))); jobs];
        let queued = vec![item(JobState::Queued, None); 30];
        let left = |groups: &[&[Item]], now_ms| remaining_ms(&groups.concat(), 0, now_ms);
        assert_eq!(left(&[&ended(9, 61_000), &queued], 70_000), None);
        assert_eq!(left(&[&ended(10, 61_000), &queued], 70_000), Some(30_000), "the wait does not count");
        let now_ms = 10 * RATE_WINDOW_MS;
        assert_eq!(
            left(&[&ended(500, 5_000), &ended(15, now_ms), &queued], now_ms),
            Some(2 * RATE_WINDOW_MS)
        );
        assert_eq!(left(&[&ended(10, 61_000), &[item(JobState::Scheduled, None)]], 70_000), None);
    }

    #[test]
    fn a_part_has_the_worst_state_of_its_jobs() {
        use JobState::*;
        for (states, worst) in [([Succeeded, Queued], "queued"), ([Running, Failed], "failed")] {
            assert_eq!(part(&states.map(|state| item(state, None))).unwrap().state, worst);
        }
    }
}
