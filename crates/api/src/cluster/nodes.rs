//! The cluster and its nodes: shows their state; stops, resumes, drains and removes nodes.

use std::collections::BTreeMap;

use api_types::{Leader, Node, NodeChange, Nodes};
use http_service::progress::{BODY_PROGRESS, REPORTED_FOR};
use http_service::{Problem, ProblemKind};
use master::PlacementReport;
use node::{NodeView, json};
use node_services::limits::UNHEARD_TIMEOUT;
use protocol::{Job, LeaderTerm, Member, NodeId};
use text::text_of_time;

use super::{contacts, node_json};
use crate::context::ApiContext;
use crate::http::call::Call;
use crate::http::response::Reply;
use crate::http::{peers, response};
use crate::schedules::runnable;

pub(crate) fn leaders(view: &NodeView) -> Vec<Leader> {
    let shown = |LeaderTerm { name, term, since_ms, silent_ms, .. }: &LeaderTerm| Leader {
        name: name.clone(),
        term: *term,
        since: text_of_time(*since_ms),
        silent_ms: *silent_ms,
    };
    view.ledger.leaders().iter().rev().map(shown).collect()
}

/// Number of jobs by state.
pub(crate) fn counts(view: &NodeView) -> BTreeMap<String, u64> {
    let counts =
        view.summary.as_ref().map_or_else(|| view.ledger.counts(), |summary| summary.cluster.jobs.clone());
    counts.into_iter().map(|(state, count)| (state.name().into(), count)).collect()
}

/// Returns all members in order of joining.
pub(crate) async fn all(context: &ApiContext, view: &NodeView) -> Vec<Node> {
    contacts::refresh(context, view).await;
    let mut members: Vec<&Member> = view.ledger.members().collect();
    members.sort_by_key(|member| member.number);
    members.into_iter().map(|member| node_json::node(context, member, view)).collect()
}

pub(crate) async fn list(context: ApiContext) -> Reply {
    let view = context.view_with_reports(UNHEARD_TIMEOUT).await?;
    let mut nodes = all(&context, &view).await;
    let recent = context.state.recent.lock();
    for node in &mut nodes {
        let (cpu, memory) = recent.loads_of(&node.id);
        (node.recent_cpu_percent, node.recent_memory_percent) = (Some(cpu), Some(memory));
    }
    let rev = view.ledger.rev().to_string();
    Ok(response::sorted_json(&Nodes { items: nodes, leaders: leaders(&view), rev }))
}

pub(crate) async fn one(context: ApiContext, call: Call) -> Reply {
    let view = context.view().await?;
    let wanted = id_of(&context, &view, call.node(call.name()))?.to_string();
    let nodes = all(&context, &view).await;
    let node = nodes.iter().find(|node| node.id == wanted).ok_or_else(|| unknown(call.name()))?;
    Ok(response::json(node))
}

pub(crate) fn is_self(context: &ApiContext, name: &str) -> bool {
    name == "self" || name == context.node.settings.name
}

/// The id of the node with this name, or of this one for `self`.
pub(crate) fn id_of(context: &ApiContext, view: &NodeView, name: &str) -> Result<NodeId, Problem> {
    Ok(if is_self(context, name) { view.node } else { member_named(view, name)?.id })
}

pub(crate) fn member_named(view: &NodeView, name: &str) -> Result<Member, Problem> {
    view.ledger.member_named(name).cloned().ok_or_else(|| unknown(name))
}

fn unknown(name: &str) -> Problem {
    let name: String = name.chars().take(100).collect();
    Problem::new(ProblemKind::NotFound, format!("no node is named {name:?}"))
}

/// Explains the placement of a job, or why it waits, from this node's view of the cluster.
pub(crate) fn why(context: &ApiContext, job: &Job, view: &NodeView) -> PlacementReport {
    let settings = &context.node.settings;
    let cluster = master::ClusterView {
        roster: &view.roster,
        leader: view.leader,
        runs_jobs: settings.runs_jobs,
        policy: settings.policy,
        name: &|id| json::node_name(&view.ledger, id),
    };
    master::explain(job, &view.ledger, &cluster, system::clock::wall_ms())
}

/// `DELETE /nodes/{name}`: removes a node that has left from the members.
pub(crate) async fn forget(context: ApiContext, call: Call) -> Reply {
    let view = context.view().await?;
    let node = id_of(&context, &view, call.node(call.name()))?;
    context.request(protocol::Request::Forget { node }).await?;
    Ok(response::json(&NodeChange {
        node: call.name().into(),
        forgotten: Some(true),
        warnings: runnable::stranded_without(&view.ledger, node),
        ..NodeChange::default()
    }))
}

/// `POST /nodes/{name}/drain` and `/undrain`: whether the node gets new attempts; running ones continue. The setting is stored in the
/// ledger, so it survives a change of leader and restarts of the node.
pub(crate) async fn set_draining(context: ApiContext, call: Call) -> Reply {
    let draining = call.operation() == api_types::Operation::DrainNode;
    let node = id_of(&context, &context.view().await?, call.node(call.name()))?;
    context.request(protocol::Request::Drain { node, draining }).await?;
    let name = call.node(call.name());
    let node = if is_self(&context, name) { &context.node.settings.name } else { name }.into();
    Ok(response::json(&NodeChange { node, draining: Some(draining), ..NodeChange::default() }))
}

pub(crate) async fn set_stopped(context: ApiContext, call: Call) -> Reply {
    let stopped = call.operation() == api_types::Operation::StopNode;
    if is_self(&context, call.name()) {
        context.state.access_rules.set_stopped(stopped).await?;
        let node = context.node.settings.name.clone();
        return Ok(response::json(&NodeChange { node, stopped: Some(stopped), ..NodeChange::default() }));
    }
    peers::refuse_loop(call.headers())?;
    let member = member_named(&context.view().await?, call.name())?;
    peers::forward(&context, &member.http, &call).await
}

/// `GET /progress`.
pub(crate) async fn progress(context: ApiContext) -> Reply {
    let transferring =
        context.node.handle.transfers.is_within(REPORTED_FOR) || BODY_PROGRESS.is_within(REPORTED_FOR);
    Ok(response::json(&api_types::TransferProgress { transferring }))
}

/// At least 1 without a leader. The node counts only from its next tick, and 0 would read as a lost majority instead of an election.
pub(crate) fn leaderless_ms(view: &NodeView) -> u64 {
    view.leaderless_ms.max(u64::from(!view.has_quorum()))
}
