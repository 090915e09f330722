//! What running jobs use, and have printed last. Only the node that runs an attempt knows that, so it is asked when somebody looks.

mod newest;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use api_types::{BatchStep, Cell, Job, chunk};
use axum::extract::{RawQuery, State};
use axum::response::Response;
use futures_util::future::join_all;
use node::{MEASURED_AFTER, NodeView, json};
use protocol::{AttemptRef, NodeId};
use system::clock::wall_ms;
use tokio::time::timeout;

use crate::context::ApiContext;
use crate::context::state::{LiveAttempt, NodeUsage, OutputDetail, SharedAnswer, UsageAnswers};
use crate::http::response;

/// Path at which a node says what its programs use.
pub(crate) const PATH: &str = "/internal/v1/usage";
/// Longest wait for a node. After it, its jobs are shown without usage.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(250);
/// Time for which an answer is used again, and so is the lack of one.
const ANSWER_KEPT: Duration = Duration::from_secs(1);
/// Most nodes that are asked within that time. Jobs of further ones are shown without usage.
const ASKED_NODES: usize = 256;
/// Most attempts in an answer, the first of them that have their output in it, and a size that holds them.
const ANSWER_ATTEMPTS: usize = 4_096;
const PRINTING_ATTEMPTS: usize = 1_024;
const ANSWER_BYTES: usize = 256 * ANSWER_ATTEMPTS + newest::JSON_BYTES * PRINTING_ATTEMPTS;

impl OutputDetail {
    /// Nodes before 0.8.0 ask without a query, and could not read a larger answer.
    fn query(self) -> &'static str {
        match self {
            Self::Lines => "output=lines",
            Self::Values => "output=values",
        }
    }
}

impl UsageAnswers {
    fn of(&mut self, node: NodeId, detail: OutputDetail) -> Option<SharedAnswer> {
        self.0.retain(|_, (asked, _)| asked.elapsed() < ANSWER_KEPT);
        if self.0.len() < ASKED_NODES {
            self.0.entry((node, detail)).or_insert_with(|| (Instant::now(), Arc::default()));
        }
        self.0.get(&(node, detail)).map(|(_, answer)| Arc::clone(answer))
    }
}

fn key(attempt: AttemptRef) -> String {
    format!("{}.{}", attempt.job, attempt.attempt)
}

/// Gives those of the jobs that run their `usage` and `newest_line`.
pub(crate) async fn add(context: &ApiContext, view: &NodeView, jobs: Vec<&mut Job>) {
    add_with(context, view, jobs, OutputDetail::Lines).await;
}

/// Returns the newest values by the id of their job, if `detail` asks for them.
async fn add_with(
    context: &ApiContext,
    view: &NodeView,
    jobs: Vec<&mut Job>,
    detail: OutputDetail,
) -> BTreeMap<String, Vec<Cell>> {
    let running = jobs.into_iter().filter_map(|job| Some((measured_attempt(view, job)?, job)));
    let running: Vec<_> = running.collect();
    let nodes: BTreeSet<NodeId> = running.iter().map(|((node, _), _)| *node).collect();
    let wanted: BTreeSet<AttemptRef> = running.iter().map(|((_, attempt), _)| *attempt).collect();
    let answers = join_all(nodes.iter().map(|node| of_node(context, view, *node, detail, &wanted))).await;
    let answers: BTreeMap<NodeId, _> = nodes.into_iter().zip(answers).collect();
    let mut values = BTreeMap::new();
    for ((node, attempt), job) in running {
        let Some(live) = answers.get(&node).and_then(|answer| answer.as_ref()?.get(&key(attempt))) else {
            continue;
        };
        job.usage = Some(live.usage.clone());
        // A chunk prints the records of its ended items, and all its items have its id.
        if view.ledger.spec(attempt.job).is_some_and(|spec| spec.labels.contains_key(chunk::LABEL)) {
            continue;
        }
        job.newest_line.clone_from(&live.line);
        values.insert(job.id.clone(), live.values.clone());
    }
    values
}

/// Like [`add`] for the steps of a batch, which also get their `newest_values`, and for further jobs.
pub(crate) async fn add_to_steps(
    context: &ApiContext,
    view: &NodeView,
    mut steps: Vec<&mut BatchStep>,
    further: &mut [Job],
) {
    let jobs = steps.iter_mut().map(|step| &mut step.job).chain(further);
    let mut values = add_with(context, view, jobs.collect(), OutputDetail::Values).await;
    for step in steps {
        step.newest_values = values.remove(&step.job.id).unwrap_or_default();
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

/// Another node tells of all its attempts, because its answer is used again. This one reads only the output of the `wanted` ones.
async fn of_node(
    context: &ApiContext,
    view: &NodeView,
    node: NodeId,
    detail: OutputDetail,
    wanted: &BTreeSet<AttemptRef>,
) -> Option<Arc<NodeUsage>> {
    if node == view.node {
        return Some(Arc::new(own(context, |attempt| wanted.contains(&attempt).then_some(detail))));
    }
    if view.roster.iter().any(|load| load.id == node && !load.alive) {
        return None;
    }
    let http = &view.member(node)?.http;
    let answer = context.state.usage.lock().of(node, detail)?;
    let asked = async || {
        Arc::new(timeout(ANSWER_TIMEOUT, ask(context, http, detail)).await.ok().flatten().unwrap_or_default())
    };
    Some(Arc::clone(answer.get_or_init(asked).await))
}

/// `None` also for a node before 0.4.0, which lacks the path.
async fn ask(context: &ApiContext, http: &str, detail: OutputDetail) -> Option<NodeUsage> {
    let request = context.state.client.get(format!("{http}{PATH}?{}", detail.query()));
    let answer = request.send().await.ok()?.error_for_status().ok()?;
    serde_json::from_slice(&http_service::read_body(answer, ANSWER_BYTES).await.ok()??).ok()
}

fn own(context: &ApiContext, detail_of: impl Fn(AttemptRef) -> Option<OutputDetail>) -> NodeUsage {
    let outputs = &context.node.handle.outputs;
    let (mut all, mut printing) = (NodeUsage::new(), 0);
    for (attempt, usage) in outputs.usage().into_iter().take(ANSWER_ATTEMPTS) {
        let mut live = LiveAttempt { usage: json::usage(usage), ..LiveAttempt::default() };
        if printing < PRINTING_ATTEMPTS
            && let Some(detail) = detail_of(attempt)
            && let Some(ends) = outputs.ends(attempt)
        {
            printing += 1;
            live.line = newest::line(&ends);
            if detail == OutputDetail::Values {
                live.values = newest::values(&ends);
            }
        }
        all.insert(key(attempt), live);
    }
    all
}

/// `GET /internal/v1/usage`.
pub(crate) async fn get(State(context): State<ApiContext>, RawQuery(query): RawQuery) -> Response {
    let mut details = [OutputDetail::Lines, OutputDetail::Values].into_iter();
    let detail = details.find(|detail| query.as_deref() == Some(detail.query()));
    response::json(&own(&context, |_| detail))
}
