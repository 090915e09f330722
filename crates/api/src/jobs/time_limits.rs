//! Finds out whether running attempts have their changed time limits. A node may be cut off, or may just have ended the attempt.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api_types::Warning;
use axum::extract::State;
use axum::response::Response;
use futures_util::future::join_all;
use node::NodeView;
use protocol::placement_hints::Lifetime;
use protocol::{AttemptRef, AttemptState, FailureReason, Job, JobId, NodeId, WarningCode};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout_at};

use crate::context::ApiContext;
use crate::http::response;

/// Path at which a node says which changed limits hold for its attempts.
pub(crate) const PATH: &str = "/internal/v1/time-limits";
/// Longest wait for the nodes.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest wait for one answer, so that a silent node does not keep the others from being asked again.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause between two questions. A node hears of a limit with the answer to its next report.
const ASK_PAUSE: Duration = Duration::from_millis(50);
/// Longest answer. It holds 40,000 attempts.
const ANSWER_BYTES: usize = 4 << 20;
const TIMED_OUT: &str = "the attempt ran out of time before its node had confirmed the new limit";
const LOST: &str =
    "the attempt was lost before its node had confirmed the new limit; any later attempt has it";

/// The limit of an attempt. `None`: it has none.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct AttemptLimit {
    job: String,
    attempt: u32,
    timeout_ms: Option<u64>,
}

/// A job whose time limit a call has set.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LimitedJob {
    pub(crate) id: JobId,
    /// How many of its attempts had ended before the call.
    ended_before: usize,
}

/// What the ledger says of such a job.
pub(crate) enum Standing {
    /// No attempt has an older limit.
    Settled,
    /// An attempt has ended without the new limit, for this reason.
    Missed(&'static str),
    /// The node must confirm this limit.
    Running(NodeId, AttemptLimit),
}

impl AttemptLimit {
    fn new(AttemptRef { job, attempt }: AttemptRef, timeout_ms: Option<u64>) -> Self {
        Self { job: job.to_string(), attempt, timeout_ms }
    }
}

impl LimitedJob {
    /// `job` is as it was before the call.
    pub(crate) fn of(job: &Job) -> Self {
        Self { id: job.id, ended_before: job.attempts.len() - usize::from(job.current().is_some()) }
    }

    pub(crate) fn standing(self, view: &NodeView) -> Standing {
        let Some(job) = view.ledger.changed_job(self.id).filter(|job| job.spec.extensions.updated) else {
            return Standing::Settled;
        };
        for attempt in job.attempts.iter().skip(self.ended_before) {
            if attempt.details.is_requeued {
                continue;
            }
            if attempt.reason == Some(FailureReason::Timeout) {
                return Standing::Missed(TIMED_OUT);
            }
            if attempt.state == AttemptState::Lost {
                return Standing::Missed(LOST);
            }
        }
        // Scripts requeue themselves, and then set the limit of their next attempt.
        let Some(current) = job.current().filter(|attempt| !attempt.details.is_requeued) else {
            return Standing::Settled;
        };
        let attempt = AttemptRef { job: self.id, attempt: current.number };
        Standing::Running(current.node, AttemptLimit::new(attempt, job.spec.timeout_ms))
    }

    /// The warning that the job's ephemeral node will not last until the limit.
    pub(crate) fn node_ends_first(self, view: &NodeView) -> Option<Warning> {
        let job = view.ledger.changed_job(self.id)?;
        let attempt = job.current()?;
        let node = view.roster.iter().find(|node| node.id == attempt.node)?;
        let Lifetime::Left(left_ms) = node.offer.lifetime() else { return None };
        let ran_ms = system::clock::wall_ms().saturating_sub(attempt.started_wall_ms);
        if job.spec.timeout_ms.is_some_and(|limit_ms| limit_ms.saturating_sub(ran_ms) <= left_ms) {
            return None;
        }
        let (name, left) = (view.ledger.name_of(node.id), text::exact_duration(left_ms));
        let text = format!(
            "the job's node {name} ends in about {left}, which stops the attempt before its time limit"
        );
        Some(WarningCode::NodeEndsFirst.with(text).into())
    }
}

/// Waits until the running ones of these jobs have their limits. Returns a warning for each that may keep its old one, or has met it.
/// `view` must have the update.
pub(crate) async fn confirm(
    context: &ApiContext,
    mut view: NodeView,
    mut jobs: Vec<LimitedJob>,
) -> Vec<Warning> {
    let deadline = Instant::now() + CONFIRM_TIMEOUT;
    let mut warnings: Vec<Warning> = jobs.iter().filter_map(|job| job.node_ends_first(&view)).collect();
    loop {
        let mut running = Vec::new();
        for job in jobs.drain(..) {
            match job.standing(&view) {
                Standing::Settled => {}
                Standing::Missed(why) => warnings.push(WarningCode::LimitNotConfirmed.with(why).into()),
                Standing::Running(node, limit) => running.push((job, node, limit)),
            }
        }
        let nodes = running.iter().map(|(_, node, _)| *node).collect();
        let answers = of_nodes(context, &view, nodes, deadline).await;
        running.retain(|(_, node, limit)| answers.get(node).is_none_or(|limits| !limits.contains(limit)));
        if running.is_empty() || Instant::now() + ASK_PAUSE >= deadline {
            warnings.extend(running.iter().map(|(_, node, _)| unconfirmed(&view.ledger.name_of(*node))));
            return warnings;
        }
        jobs.extend(running.iter().map(|(job, ..)| *job));
        sleep(ASK_PAUSE).await;
        view = context.view().await.unwrap_or(view);
    }
}

fn unconfirmed(node: &str) -> Warning {
    let text = format!(
        "{node} has not confirmed the new time limit, so the running attempt may end at the old one. The node may be cut off, \
         or the attempt is being stopped, has outlasted the limit of its class or began before version 0.8. Later attempts have the new limit"
    );
    WarningCode::LimitNotConfirmed.with(text).into()
}

/// The limits of those nodes that answer in time.
async fn of_nodes(
    context: &ApiContext,
    view: &NodeView,
    nodes: BTreeSet<NodeId>,
    deadline: Instant,
) -> BTreeMap<NodeId, BTreeSet<AttemptLimit>> {
    let deadline = deadline.min(Instant::now() + ANSWER_TIMEOUT);
    let ask = async |node| Some((node, timeout_at(deadline, of_node(context, view, node)).await.ok()??));
    join_all(nodes.into_iter().map(ask)).await.into_iter().flatten().collect()
}

async fn of_node(context: &ApiContext, view: &NodeView, node: NodeId) -> Option<BTreeSet<AttemptLimit>> {
    if node == view.node {
        return Some(own(context).await);
    }
    let request = context.state.client.get(format!("{}{PATH}", view.member(node)?.http));
    let answer = request.send().await.ok()?.error_for_status().ok()?;
    serde_json::from_slice(&http_service::read_body(answer, ANSWER_BYTES).await.ok()??).ok()
}

async fn own(context: &ApiContext) -> BTreeSet<AttemptLimit> {
    let limits = context.time_limits().await.into_iter();
    limits.map(|(attempt, limit)| AttemptLimit::new(attempt, limit.timeout_ms)).collect()
}

/// `GET /internal/v1/time-limits`.
pub(crate) async fn get(State(context): State<ApiContext>) -> Response {
    response::json(&own(&context).await)
}
