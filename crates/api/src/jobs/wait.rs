//! `POST /jobs/wait`: one request for many jobs. It answers with those that have ended as soon as there is one, and the client asks again
//! for the others. An end is final, so it needs no majority to confirm it; that a job is unknown does.

use std::collections::BTreeSet;
use std::time::Duration;

use api_types::{EndedJobs, WAITED_JOBS};
use axum::body::Body;
use futures_util::{StreamExt as _, stream};
use http_service::{Problem, ProblemKind};
use node::json::{self, JobDetail};
use node::{NodeEvent, NodeView};
use node_services::problem;
use node_services::retry::add_runs;
use protocol::{Job, JobId, limits};
use tokio::sync::broadcast::{Receiver, error::RecvError};
use tokio::time::{Instant, timeout_at};

use crate::context::ApiContext;
use crate::http::body;
use crate::http::call::Call;
use crate::http::response::{self, Reply};
use crate::limits::{APPLY_PATIENCE, BATCH_READS, ENDED_BYTES, ENDED_JOB_BYTES};

pub(crate) async fn wait(context: ApiContext, call: Call, body: Body) -> Reply {
    let deadline = Instant::now() + call.wait()?.unwrap_or(Duration::ZERO);
    let ids = read(&call, body).await?;
    // Subscribes before reading the state, so that no end is missed in between.
    let mut events = context.events();
    let mut found = ended(&context, &context.view().await?, &ids).await?;
    if found.items.is_empty() {
        let detail = "the states of the jobs are unknown, because no majority can be reached";
        let view = context.majority_view(APPLY_PATIENCE, detail).await.map_err(Problem::not_accepted)?;
        found = ended(&context, &view, &ids).await?;
    } else {
        found.unknown.clear();
    }
    while found == EndedJobs::default()
        && !ids.is_empty()
        && next_end(&context, &mut events, &ids, deadline).await?
    {
        found = ended(&context, &context.view().await?, &ids).await?;
    }
    Ok(response::json(&found))
}

async fn read(call: &Call, body: Body) -> Result<BTreeSet<JobId>, Problem> {
    let value = body::json(&body::read(call.headers(), body, "body", limits::JSON_BODY_BYTES).await?)?;
    let listed =
        value.as_object().filter(|fields| fields.len() == 1).and_then(|fields| fields.get("ids")?.as_array());
    let listed = listed
        .ok_or_else(|| Problem::invalid("body", "must have a list of ids alone: {\"ids\": [\"01M…\"]}"))?;
    if listed.len() > WAITED_JOBS {
        let detail = format!("has {} ids, the limit is {WAITED_JOBS}", listed.len());
        return Err(Problem::field(ProblemKind::Invalid, "ids", detail, Some(WAITED_JOBS as u64)));
    }
    let parse = |(at, id): (usize, &serde_json::Value)| {
        id.as_str()
            .and_then(|id| id.parse().ok())
            .ok_or_else(|| Problem::invalid(&format!("ids[{at}]"), "is not a job id"))
    };
    listed.iter().enumerate().map(parse).collect()
}

/// The jobs that are not open in this state, up to the size of an answer.
async fn ended(context: &ApiContext, view: &NodeView, ids: &BTreeSet<JobId>) -> Result<EndedJobs, Problem> {
    let not_open: Vec<JobId> = ids
        .iter()
        .copied()
        .filter(|id| {
            view.ledger.state(*id).is_none_or(|state| state.is_terminal())
                || !context.sees_id(&view.ledger, *id)
        })
        .collect();
    let mut jobs = stream::iter(not_open)
        .map(|id| async move { (id, context.job(view, id).await) })
        .buffered(BATCH_READS);
    let (mut found, mut bytes) = (EndedJobs::default(), 0);
    while bytes < ENDED_BYTES
        && let Some((id, job)) = jobs.next().await
    {
        match job? {
            Some(job) => {
                bytes += ENDED_JOB_BYTES
                    + job.result.as_ref().map_or(0, |result| result.output.len() + result.stderr.len());
                let mut shown = json::job(&job, &view.ledger, JobDetail::Whole);
                if let Some(result) = &mut shown.result {
                    result.stderr = whole_stderr(&job);
                }
                found.items.push(shown);
            }
            None => found.unknown.push(id.to_string()),
        }
    }
    add_runs(context, view, found.items.iter_mut().collect()).await;
    Ok(found)
}

/// The Python client shows what its calls have written, and would otherwise need a request for each.
fn whole_stderr(job: &Job) -> Option<String> {
    let stderr = &job.result.as_ref()?.stderr;
    let is_wanted = job.spec.class == "python" && (1..limits::STDERR_TAIL_BYTES).contains(&stderr.len());
    is_wanted.then(|| String::from_utf8_lossy(stderr).into_owned())
}

/// Waits until one of the jobs may have ended. Returns false when the time is over.
async fn next_end(
    context: &ApiContext,
    events: &mut Receiver<NodeEvent>,
    ids: &BTreeSet<JobId>,
    deadline: Instant,
) -> Result<bool, Problem> {
    loop {
        let event = tokio::select! {
            () = context.until_stopped() => return Err(problem::stopped().not_accepted()),
            event = timeout_at(deadline, events.recv()) => event,
        };
        match event {
            // Without a majority no end comes here. The client's next request finds that out, and goes to another node.
            Err(_) | Ok(Ok(NodeEvent::Quorum { quorum: false })) => return Ok(false),
            Ok(Ok(NodeEvent::Job { job, .. })) if job.state.is_terminal() && ids.contains(&job.id) => {
                return Ok(true);
            }
            Ok(Ok(NodeEvent::Restored) | Err(RecvError::Lagged(_))) => return Ok(Instant::now() < deadline),
            Ok(Err(RecvError::Closed)) => return Err(problem::stopped().not_accepted()),
            Ok(Ok(_)) => {}
        }
    }
}
