//! What running jobs use. Only the node that runs an attempt knows that, so it is asked when somebody looks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use api_types::Job;
use axum::extract::State;
use axum::response::Response;
use futures_util::future::join_all;
use node::{MEASURED_AFTER, NodeView, json};
use protocol::{AttemptRef, NodeId};
use system::clock::wall_ms;
use tokio::time::timeout;

use crate::context::ApiContext;
use crate::context::state::{NodeUsage, SharedAnswer, UsageAnswers};
use crate::http::response;

/// Path at which a node says what its programs use.
pub(crate) const PATH: &str = "/internal/v1/usage";
/// Longest wait for a node. After it, its jobs are shown without usage.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(250);
/// Time for which an answer is used again, and so is the lack of one.
const ANSWER_KEPT: Duration = Duration::from_secs(1);
/// Most nodes that are asked within that time. Jobs of further ones are shown without usage.
const ASKED_NODES: usize = 256;
/// Most attempts in an answer, and a size that holds them.
const ANSWER_ATTEMPTS: usize = 4_096;
const ANSWER_BYTES: usize = 256 * ANSWER_ATTEMPTS;

impl UsageAnswers {
    fn of(&mut self, node: NodeId) -> Option<SharedAnswer> {
        self.0.retain(|_, (asked, _)| asked.elapsed() < ANSWER_KEPT);
        if self.0.len() < ASKED_NODES {
            self.0.entry(node).or_insert_with(|| (Instant::now(), Arc::default()));
        }
        self.0.get(&node).map(|(_, answer)| Arc::clone(answer))
    }
}

fn key(attempt: AttemptRef) -> String {
    format!("{}.{}", attempt.job, attempt.attempt)
}

/// Gives those of the jobs that run their `usage`.
pub(crate) async fn add(context: &ApiContext, view: &NodeView, jobs: Vec<&mut Job>) {
    let running = jobs.into_iter().filter_map(|job| Some((measured_attempt(view, job)?, job)));
    let running: Vec<_> = running.collect();
    let nodes: BTreeSet<NodeId> = running.iter().map(|((node, _), _)| *node).collect();
    let answers = join_all(nodes.iter().map(|node| of_node(context, view, *node))).await;
    let answers: BTreeMap<NodeId, _> = nodes.into_iter().zip(answers).collect();
    for ((node, attempt), job) in running {
        job.usage = answers.get(&node).and_then(|answer| answer.as_ref()?.get(&key(attempt)).cloned());
    }
}

/// The running attempt of a job with its node, if it is old enough to have been measured. So short jobs cause no questions.
fn measured_attempt(view: &NodeView, shown: &Job) -> Option<(NodeId, AttemptRef)> {
    let id = (shown.state == "running").then(|| shown.id.parse().ok())??;
    let job = view.ledger.job(id)?;
    let current = job.current()?;
    // The start is a time of the leader's clock, which may be ahead.
    let age = Duration::from_millis(wall_ms().abs_diff(current.started_wall_ms));
    (age >= MEASURED_AFTER).then_some((current.node, AttemptRef { job: id, attempt: current.number }))
}

async fn of_node(context: &ApiContext, view: &NodeView, node: NodeId) -> Option<Arc<NodeUsage>> {
    if node == view.node {
        return Some(Arc::new(own(context)));
    }
    if view.roster.iter().any(|load| load.id == node && !load.alive) {
        return None;
    }
    let http = &view.member(node)?.http;
    let answer = context.state.usage.lock().of(node)?;
    let asked = async || {
        Arc::new(timeout(ANSWER_TIMEOUT, ask(context, http)).await.ok().flatten().unwrap_or_default())
    };
    Some(Arc::clone(answer.get_or_init(asked).await))
}

/// `None` also for a node before 0.4.0, which lacks the path.
async fn ask(context: &ApiContext, http: &str) -> Option<NodeUsage> {
    let answer =
        context.state.client.get(format!("{http}{PATH}")).send().await.ok()?.error_for_status().ok()?;
    serde_json::from_slice(&http_service::read_body(answer, ANSWER_BYTES).await.ok()??).ok()
}

fn own(context: &ApiContext) -> NodeUsage {
    let all = context.node.handle.outputs.usage().into_iter().take(ANSWER_ATTEMPTS);
    all.map(|(attempt, usage)| (key(attempt), json::usage(usage))).collect()
}

/// `GET /internal/v1/usage`.
pub(crate) async fn get(State(context): State<ApiContext>) -> Response {
    response::json(&own(&context))
}
