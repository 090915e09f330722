//! `/batches`: jobs that were submitted together, read, cancelled and retried as one.

pub(super) mod batch_json;
mod failing_nodes;
pub(super) mod items;
pub(super) mod results;
pub(super) mod retry;
pub(super) mod summary;
pub(super) mod table;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api_types::BatchPage;
use http_service::{Problem, ProblemKind};
use node::{NodeEvent, NodeView};
use node_services::problem;
use protocol::{BatchRecord, JobId, JobState, Refusal, Request, limits};
use tokio::sync::broadcast::{self, error::RecvError};
use tokio::time::{Instant, timeout_at};

use super::jobs::{cursor, read_cursor};
use super::limits::{APPLY_PATIENCE, CONFIRM_PATIENCE, PAGE_JOBS_DEFAULT};
use crate::context::ApiContext;
use crate::http::call::Call;
use crate::http::lists::list_view;
use crate::http::response;
use crate::http::response::{Reply, with_age};

/// The states of batches.
const STATES: [JobState; 4] = [JobState::Running, JobState::Succeeded, JobState::Failed, JobState::Cancelled];

/// `GET /batches`: in pages, newest first.
pub(super) async fn list(context: ApiContext, call: Call) -> Reply {
    let limit = call.number("limit")?.map_or(PAGE_JOBS_DEFAULT, |limit| limit as usize);
    let below = call.get("after").map(read_cursor).transpose()?;
    let state = |word| {
        let state = STATES.into_iter().find(|state| state.name() == word);
        state.ok_or_else(|| Problem::invalid("state", "must be running, succeeded, failed or cancelled"))
    };
    let wanted = call.get("state").map(state).transpose()?;
    let view = list_view(&context, &call).await?;
    let ledger = view.ledger.clone();
    let scan = move || {
        let (mut page, mut counts) = (Vec::new(), BTreeMap::from(STATES.map(|state| (state, 0))));
        for record in ledger.newest_batches(None).filter(|record| context.sees_batch(record)) {
            let state = record.end().unwrap_or(JobState::Running);
            *counts.entry(state).or_default() += 1;
            let fits = wanted.is_none_or(|wanted| wanted == state);
            if fits && page.len() <= limit && below.is_none_or(|below| record.order < below) {
                page.push(Arc::clone(record));
            }
        }
        (page, counts)
    };
    let (mut page, counts) = tokio::task::spawn_blocking(scan).await.unwrap_or_default();
    let counts = counts.into_iter().map(|(state, batches)| (state.name().to_string(), batches)).collect();
    let next = if page.len() > limit { page.pop().and(page.last()) } else { None };
    let next = next.map(|record| cursor(record.order));
    let (rev, age_ms) = (view.ledger.rev().to_string(), view.leaderless_ms);
    let items = batch_json::of_all(view, page).await;
    let response = response::sorted_json(&BatchPage { items, next, rev, counts });
    Ok(with_age(response, Some(age_ms).filter(|age_ms| *age_ms > 0)))
}

/// `GET /batches/{id}`. With `?wait=` the answer comes when the batch has ended, or when the time is over.
pub(super) async fn get(context: ApiContext, call: Call) -> Reply {
    let id = call.id()?;
    let wait = call.wait()?;
    // Subscribes before reading the state, so that no end is missed in between.
    let mut events = context.events();
    let (mut view, mut record) = find(&context, id).await?;
    if let Some(deadline) = wait.map(|wait| Instant::now() + wait) {
        while record.end().is_none() && next_end(&context, &mut events, id, deadline).await? {
            (view, record) = known(&context, context.view().await?, id).await?;
        }
        if record.end().is_none() {
            (view, record) = known(&context, context.view().await?, id).await?;
        }
    }
    shown(view, record).await
}

/// Waits until the batch may have ended. Returns false when the time is over.
async fn next_end(
    context: &ApiContext,
    events: &mut broadcast::Receiver<NodeEvent>,
    id: JobId,
    deadline: Instant,
) -> Result<bool, Problem> {
    loop {
        let event = tokio::select! {
            () = context.until_stopped() => return Err(problem::stopped()),
            event = timeout_at(deadline, events.recv()) => event,
        };
        match event {
            // Without a majority no end comes here, and the client may ask another node.
            Err(_) | Ok(Ok(NodeEvent::Quorum { quorum: false })) => return Ok(false),
            Ok(Ok(NodeEvent::BatchEnded { batch })) if batch == id => return Ok(true),
            Ok(Ok(NodeEvent::Restored) | Err(RecvError::Lagged(_))) => return Ok(true),
            Ok(Err(RecvError::Closed)) => return Err(problem::stopped()),
            Ok(Ok(_)) => {}
        }
    }
}

/// `POST /batches/{id}/cancel`. Succeeds also if the batch was cancelled before.
pub(super) async fn cancel(context: ApiContext, call: Call) -> Reply {
    let id = call.id()?;
    call.key()?;
    check_level(&context).await?;
    match context.request(Request::CancelBatch { batch: id }).await {
        Ok(_) => {
            let view = context.confirmed_view(APPLY_PATIENCE).await;
            let view = view.ok_or_else(|| problem::outcome_unknown(Some(id)))?;
            let (view, record) = known(&context, view, id).await?;
            shown(view, record).await
        }
        Err(problem) if problem.kind == ProblemKind::NotFound => {
            Err(unknown(&context, &context.view().await?, id).await)
        }
        Err(problem) if problem.kind == ProblemKind::Ended => {
            Err(Problem::new(ProblemKind::Ended, "the batch has ended already").about(Some(id)))
        }
        Err(problem) => Err(problem),
    }
}

/// Refuses changes of batches while some node may run a program that does not know them.
async fn check_level(context: &ApiContext) -> Result<(), Problem> {
    if context.allows(protocol::level::BATCH_LEVEL).await {
        return Ok(());
    }
    Err(problem::refused(Refusal::NotNow("batches work only after all nodes are updated".to_string()), None))
}

async fn shown(view: NodeView, record: Arc<BatchRecord>) -> Reply {
    let age_ms = view.leaderless_ms;
    let body = batch_json::of_all(view, vec![record]).await;
    let response = response::json(&body.first());
    Ok(with_age(response, Some(age_ms).filter(|age_ms| *age_ms > 0)))
}

/// Finds a batch in the state that a majority confirms. If none can be asked, the batch is shown with its age, as far as this node
/// knows it.
pub(super) async fn find(context: &ApiContext, id: JobId) -> Result<(NodeView, Arc<BatchRecord>), Problem> {
    if let Some(view) = context.confirmed_view(CONFIRM_PATIENCE).await {
        return known(context, view, id).await;
    }
    let view = context.view().await?;
    if view.ledger.batch(id).is_some() {
        return known(context, view, id).await;
    }
    let patience = Duration::from_millis(limits::WRITE_TIMEOUT_MS).saturating_sub(CONFIRM_PATIENCE);
    let view = context
        .majority_view(patience, "this node does not know the batch, and cannot reach a majority")
        .await?;
    known(context, view, id).await
}

/// Finds the batch in the path of a request. With `stale`, no majority is asked about one that this node knows.
async fn find_or_stale(context: &ApiContext, call: &Call) -> Result<(NodeView, Arc<BatchRecord>), Problem> {
    let id = call.id()?;
    if call.flag("stale")? {
        let view = context.view().await?;
        if let Some(record) = context.batch(&view.ledger, id).cloned() {
            return Ok((view, record));
        }
    }
    find(context, id).await
}

async fn known(
    context: &ApiContext,
    view: NodeView,
    id: JobId,
) -> Result<(NodeView, Arc<BatchRecord>), Problem> {
    match context.batch(&view.ledger, id).cloned() {
        Some(record) => Ok((view, record)),
        None => Err(unknown(context, &view, id).await),
    }
}

/// Says why there is no such batch. Its jobs may outlive its record.
async fn unknown(context: &ApiContext, view: &NodeView, id: JobId) -> Problem {
    let first = context.job(view, JobId(id.0.wrapping_add(1))).await;
    if view.ledger.batch(id).is_none()
        && first.is_ok_and(|job| job.is_some_and(|job| job.spec.extensions.batch == Some(id)))
    {
        let kept = limits::ENDED_BATCHES;
        let detail = format!(
            "only the last {kept} ended batches are kept; GET /jobs?batch={id} still lists the jobs of this one"
        );
        return Problem::new(ProblemKind::Forgotten, detail);
    }
    if problem::may_be_forgotten(&view.ledger, id) {
        return problem::unknown_job(&view.ledger, id);
    }
    Problem::new(ProblemKind::NotFound, "there is no such batch")
}
