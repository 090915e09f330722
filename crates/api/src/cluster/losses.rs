//! `GET /losses`: what it would mean now if a node failed, for the majority, the slots and the open jobs.

use std::collections::BTreeMap;

use api_types::{Losses, NodeLoss};
use http_service::{Problem, ProblemKind};
use master::{ClusterView, Policy, RunsJobs};
use node::{NodeView, json};
use node_services::admission::feasibility;
use protocol::{JobSpec, NodeId, NodeLoad};

use crate::cluster::contacts;
use crate::context::ApiContext;
use crate::http::response;
use crate::http::response::Reply;

/// Most waiting jobs that are looked at.
const WAITING_JOBS: usize = 10_000;
/// Most kinds of jobs, by what they need, that are compared with the nodes.
const KINDS: usize = 200;

pub(crate) async fn list(context: ApiContext) -> Reply {
    let view = context.view().await?;
    let answers =
        |id: &NodeId| contacts::state(&context, &view, *id).alive && contacts::has_answered(&view, *id);
    let answering: Vec<NodeId> = view.ledger.members().map(|member| member.id).filter(answers).collect();
    let rules = (context.node.settings.runs_jobs, context.node.settings.policy);
    let losses = tokio::task::spawn_blocking(move || losses(&view, &answering, rules)).await;
    Ok(response::json(&losses.map_err(|error| Problem::new(ProblemKind::Internal, error.to_string()))?))
}

/// The nodes that take jobs now.
struct PresentNodes<'a> {
    view: &'a NodeView,
    nodes: Vec<NodeLoad>,
    rules: (RunsJobs, Policy),
}

impl PresentNodes<'_> {
    /// Why none of these nodes could ever run the job.
    fn obstacle(&self, spec: &JobSpec, roster: &[NodeLoad]) -> Option<String> {
        let name = |id| json::node_name(&self.view.ledger, id);
        let (runs_jobs, policy) = self.rules;
        let cluster = ClusterView { roster, leader: self.view.leader, runs_jobs, policy, name: &name };
        master::placement_warning(spec, &cluster).map(|reason| reason.text)
    }

    /// Up to two nodes that could run the job: whether there are more makes no difference to the loss of one.
    fn able(&self, spec: &JobSpec) -> Vec<NodeId> {
        let able = self.nodes.iter().filter(|node| self.obstacle(spec, std::slice::from_ref(node)).is_none());
        able.take(2).map(|node| node.id).collect()
    }

    /// Counts a job that no node could run without this one.
    fn add_stranded(&self, loss: &mut NodeLoss, lost: NodeId, spec: &JobSpec) {
        loss.stranded += 1;
        if loss.stranded == 1 {
            let others: Vec<NodeLoad> = self.nodes.iter().filter(|node| node.id != lost).cloned().collect();
            let obstacle = self.obstacle(spec, &others);
            loss.why = obstacle.and_then(|text| Some(text.split_once(": ")?.1.to_string()));
        }
    }
}

pub(crate) fn losses(view: &NodeView, answering: &[NodeId], rules: (RunsJobs, Policy)) -> Losses {
    let ledger = &view.ledger;
    let nodes = view.roster.iter().filter(|node| answering.contains(&node.id) && !node.offer.draining);
    let present = PresentNodes { view, nodes: nodes.cloned().collect(), rules };
    let mut by_node: BTreeMap<NodeId, NodeLoss> =
        answering.iter().map(|id| (*id, votes_and_slots(&present, answering, *id))).collect();
    let running =
        answering.iter().flat_map(|id| ledger.attempts_on(*id).map(|(attempt, _)| (attempt.job, Some(*id))));
    let mut waiting = ledger.queued().chain(ledger.scheduled()).chain(ledger.blocked());
    let (mut able_by_kind, mut partial) = (BTreeMap::new(), false);
    for (job, runs_on) in running.chain(waiting.by_ref().take(WAITING_JOBS).map(|job| (job, None))) {
        let Some(spec) = ledger.spec(job) else { continue };
        let kind = feasibility::kind(spec);
        let is_compared = able_by_kind.len() < KINDS || able_by_kind.contains_key(&kind);
        partial |= !is_compared;
        let able =
            is_compared.then(|| able_by_kind.entry(kind).or_insert_with(|| present.able(spec)).as_slice());
        if let Some((node, loss)) = runs_on.and_then(|node| Some((node, by_node.get_mut(&node)?))) {
            loss.running += 1;
            if spec.extensions.at_most_once {
                loss.failing += 1;
            } else if able.is_some_and(|able| able.iter().all(|other| *other == node)) {
                present.add_stranded(loss, node, spec);
            } else {
                loss.moving += 1;
            }
        } else if let Some([only]) = able
            && let Some(loss) = by_node.get_mut(only)
        {
            present.add_stranded(loss, *only, spec);
        }
    }
    let mut members: Vec<_> = ledger.members().collect();
    members.sort_by_key(|member| member.number);
    Losses {
        items: members.into_iter().filter_map(|member| by_node.remove(&member.id)).collect(),
        partial: partial || waiting.next().is_some(),
        rev: ledger.rev().to_string(),
    }
}

fn votes_and_slots(present: &PresentNodes<'_>, answering: &[NodeId], lost: NodeId) -> NodeLoss {
    let view = present.view;
    let voters_left = view.voters.iter().filter(|voter| **voter != lost && answering.contains(voter)).count();
    NodeLoss {
        node: json::node_name(&view.ledger, lost),
        election: view.leader == Some(lost),
        keeps_majority: voters_left > view.voters.len() / 2,
        slots_left: present
            .nodes
            .iter()
            .filter(|node| node.id != lost)
            .map(|node| u64::from(node.offer.slots))
            .sum(),
        ..NodeLoss::default()
    }
}
