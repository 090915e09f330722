//! The cluster and its nodes: shows their state; stops, resumes, drains and removes nodes.

use std::collections::BTreeMap;

use axum::extract::{Path, Request, State};
use axum::http::Uri;
use axum::response::Response;
use http_service::{Problem, ProblemKind};
use master::{PlacementReport, Shortage};
use node::{NodeView, json};
use protocol::{Job, LeaderTerm, Member, text_of_time};
use serde::Serialize;
use serde_json::{Value, json};

use super::node_json::{self, NodeJson};
use super::params::QueryParams;
use super::{contacts, intake, peers, response};
use crate::context::{ApiContext, with_age};

#[derive(Serialize)]
struct StatusJson {
    cluster: String,
    node: String,
    role: &'static str,
    leader: Option<String>,
    term: u64,
    commit_index: u64,
    applied_index: u64,
    quorum: bool,
    open: bool,
    /// Number of voters that must have been in sync once before the first job is accepted. Absent after that.
    #[serde(skip_serializing_if = "Option::is_none")]
    expected_voters: Option<usize>,
    /// Why new jobs are refused although there is a leader. Absent if they are not.
    #[serde(skip_serializing_if = "Option::is_none")]
    refuses_jobs: Option<String>,
    voters: usize,
    /// The setting `cluster.voters` of this node.
    intended_voters: usize,
    losses_survived: usize,
    /// What may be used ([`protocol::level`]). Rises when all nodes are updated.
    level: u16,
    /// Names of the nodes that keep the level from rising although others are updated. Absent if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    outdated: Vec<String>,
    stopped: bool,
    rev: String,
    /// The last leaders, newest first.
    leaders: Vec<LeaderJson>,
    nodes: Vec<NodeJson>,
    jobs: BTreeMap<&'static str, u64>,
}

/// One leader of the cluster.
#[derive(Serialize)]
struct LeaderJson {
    name: String,
    term: u64,
    since: String,
    /// Time without a leader before. Null if that is not known.
    silent_ms: Option<u64>,
}

impl LeaderJson {
    fn of(leader: &LeaderTerm) -> Self {
        let LeaderTerm { name, term, since_ms, silent_ms, .. } = leader;
        Self { name: name.clone(), term: *term, since: text_of_time(*since_ms), silent_ms: *silent_ms }
    }
}

fn leaders(view: &NodeView) -> Vec<LeaderJson> {
    view.ledger.leaders().iter().rev().map(LeaderJson::of).collect()
}

pub(super) async fn status(State(context): State<ApiContext>, uri: Uri) -> Result<Response, Problem> {
    QueryParams::read(&uri, &[])?;
    let view = context.view().await?;
    let outdated = protocol::outdated_nodes(view.roster.iter(), view.ledger.level());
    let response = response::json(&StatusJson {
        cluster: view.cluster.to_string(),
        node: context.node.settings.name.clone(),
        role: node_json::role(view.leader == Some(view.node)),
        leader: view.leader.map(|id| json::node_name(&view.ledger, id)),
        term: view.term,
        commit_index: view.commit,
        applied_index: view.applied,
        quorum: view.has_quorum(),
        open: view.ledger.is_open(),
        expected_voters: (!view.ledger.is_open()).then_some(context.node.settings.expect),
        refuses_jobs: intake::shortage(&context, &view)
            .map(|(Shortage::Disks(why) | Shortage::Memory(why))| why),
        voters: view.voters.len(),
        intended_voters: context.node.settings.voters,
        losses_survived: view.voters.len().saturating_sub(1) / 2,
        level: view.ledger.level(),
        outdated: outdated.into_iter().map(|id| json::node_name(&view.ledger, id)).collect(),
        stopped: context.is_stopped(),
        rev: view.ledger.rev().to_string(),
        leaders: leaders(&view),
        nodes: all(&context, &view).await,
        jobs: counts(&view),
    });
    Ok(if view.leaderless_ms > 0 { with_age(response, view.leaderless_ms) } else { response })
}

/// Number of jobs by state.
pub(super) fn counts(view: &NodeView) -> BTreeMap<&'static str, u64> {
    view.ledger.counts().into_iter().map(|(state, count)| (state.name(), count)).collect()
}

/// Returns all members in order of joining.
pub(super) async fn all(context: &ApiContext, view: &NodeView) -> Vec<NodeJson> {
    contacts::refresh(context, view).await;
    let mut members: Vec<&Member> = view.ledger.members().collect();
    members.sort_by_key(|member| member.number);
    members.into_iter().map(|member| node_json::node(context, member, view)).collect()
}

pub(super) async fn list(State(context): State<ApiContext>, uri: Uri) -> Result<Response, Problem> {
    QueryParams::read(&uri, &[])?;
    let view = context.view().await?;
    let mut nodes = all(&context, &view).await;
    let recent = context.recent();
    for node in &mut nodes {
        node.recent_cpu_percent = Some(recent.loads_of(&node.id));
    }
    let rev = view.ledger.rev().to_string();
    Ok(response::json(&json!({"items": json_values(&nodes), "leaders": leaders(&view), "rev": rev})))
}

fn json_values(nodes: &[NodeJson]) -> Vec<Value> {
    nodes.iter().filter_map(|node| serde_json::to_value(node).ok()).collect()
}

pub(super) async fn one(
    State(context): State<ApiContext>,
    Path(name): Path<String>,
    uri: Uri,
) -> Result<Response, Problem> {
    QueryParams::read(&uri, &[])?;
    let view = context.view().await?;
    let id = if is_self(&context, &name) { view.node } else { member_named(&view, &name)?.id };
    let wanted = id.to_string();
    let nodes = all(&context, &view).await;
    let node = nodes.iter().find(|node| node.id == wanted).ok_or_else(|| unknown(&name))?;
    Ok(response::json(node))
}

pub(super) fn is_self(context: &ApiContext, name: &str) -> bool {
    name == "self" || name == context.node.settings.name
}

pub(super) fn member_named(view: &NodeView, name: &str) -> Result<Member, Problem> {
    view.ledger.member_named(name).cloned().ok_or_else(|| unknown(name))
}

fn unknown(name: &str) -> Problem {
    let name: String = name.chars().take(100).collect();
    Problem::new(ProblemKind::NotFound, format!("no node is named {name:?}"))
}

/// Explains the placement of a job, or why it waits, from this node's view of the cluster.
pub(super) fn why(context: &ApiContext, job: &Job, view: &NodeView) -> PlacementReport {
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
pub(super) async fn forget(
    State(context): State<ApiContext>,
    Path(name): Path<String>,
    uri: Uri,
) -> Result<Response, Problem> {
    QueryParams::read(&uri, &[])?;
    let node = if is_self(&context, &name) {
        context.view().await?.node
    } else {
        member_named(&context.view().await?, &name)?.id
    };
    context.request(protocol::Request::Forget { node }).await?;
    Ok(response::json(&json!({"node": name, "forgotten": true})))
}

/// `POST /nodes/{name}/drain`: the node gets no new attempts; running ones continue.
pub(super) async fn drain(
    context: State<ApiContext>,
    name: Path<String>,
    uri: Uri,
) -> Result<Response, Problem> {
    set_draining(context, name, uri, true).await
}

/// `POST /nodes/{name}/undrain`: the node gets new attempts again.
pub(super) async fn undrain(
    context: State<ApiContext>,
    name: Path<String>,
    uri: Uri,
) -> Result<Response, Problem> {
    set_draining(context, name, uri, false).await
}

/// The setting is stored in the ledger, so it survives a change of leader and restarts of the node.
async fn set_draining(
    State(context): State<ApiContext>,
    Path(name): Path<String>,
    uri: Uri,
    draining: bool,
) -> Result<Response, Problem> {
    QueryParams::read(&uri, &[])?;
    let view = context.view().await?;
    let (node, name) = if is_self(&context, &name) {
        (view.node, context.node.settings.name.clone())
    } else {
        let member = member_named(&view, &name)?;
        (member.id, member.name)
    };
    context.request(protocol::Request::Drain { node, draining }).await?;
    Ok(response::json(&json!({"node": name, "draining": draining})))
}

pub(super) async fn stop(
    context: State<ApiContext>,
    name: Path<String>,
    request: Request,
) -> Result<Response, Problem> {
    stop_or_resume(context, name, request, true).await
}

pub(super) async fn resume(
    context: State<ApiContext>,
    name: Path<String>,
    request: Request,
) -> Result<Response, Problem> {
    stop_or_resume(context, name, request, false).await
}

async fn stop_or_resume(
    State(context): State<ApiContext>,
    Path(name): Path<String>,
    request: Request,
    stopped: bool,
) -> Result<Response, Problem> {
    if is_self(&context, &name) {
        context.access_rules.set_stopped(stopped).await?;
        return Ok(response::json(&json!({"node": context.node.settings.name, "stopped": stopped})));
    }
    peers::refuse_loop(request.headers())?;
    let member = member_named(&context.view().await?, &name)?;
    peers::forward(&context, &member.http, request).await
}
