//! Requests between nodes that have no link yet: read the cluster's members and leader, and join the cluster.
//!
//! The client side and the JSON types are in [`membership`](node::membership).

use std::time::Instant;

use axum::body::Body;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::{IntoResponse as _, Response};
use http_service::{Problem, ProblemKind};
use node::NodeView;
use node::membership::{ClusterInfo, JoinRequest, MemberInfo, MovedMembers, NEW_NODE, PROOF, SOURCE};
use protocol::level::{EPHEMERAL_LEVEL, EPHEMERAL_TOO_EARLY};
use protocol::{Member, Request};
use serde::Serialize;

use crate::context::ApiContext;
use crate::http::{body, response};
use crate::limits::SMALL_BODY_BYTES;

/// Path for joining the cluster.
pub(crate) const JOIN_PATH: &str = "/internal/v1/join";
/// Path for reading the cluster's id, members and leader.
pub(crate) const CLUSTER_PATH: &str = "/internal/v1/cluster";
/// Longest name and longest address of a node.
const NAME_BYTES: usize = 200;

/// The answer to both requests: the cluster, and the node that answers.
#[derive(Debug, Serialize)]
struct ClusterReply {
    #[serde(flatten)]
    info: ClusterInfo,
    /// Id of the node that answers, in hexadecimal.
    node: String,
    /// Name of the node that answers.
    name: String,
    /// `HOST:PORT` of the leader's HTTP interface, if a leader is known.
    leader_http: Option<String>,
}

fn cluster_reply(context: &ApiContext, view: &NodeView) -> Response {
    let leader = view.leader.and_then(|id| view.member(id));
    let key = context.node.settings.cluster_key.as_ref();
    response::json(&ClusterReply {
        info: ClusterInfo {
            cluster: view.cluster.to_string(),
            founder: view.founder.to_string(),
            members: view.members().map(MemberInfo::from).collect(),
            former: view
                .summary
                .as_ref()
                .map_or(view.ledger.former_clusters(), |summary| &summary.cluster.former_clusters)
                .iter()
                .map(ToString::to_string)
                .collect(),
            moved: MovedMembers::new(&context.node.handle.links.moved(), view.cluster, key),
        },
        node: view.node.to_string(),
        name: context.node.settings.name.clone(),
        leader_http: leader.map(|member| member.http.clone()),
    })
}

/// Checks the description of a node that wants to join. The error names the invalid field.
fn parse_member(info: &MemberInfo) -> Result<Member, Problem> {
    let wrong = |field: &str, detail: &str| {
        Problem::field(ProblemKind::Invalid, field, detail, Some(NAME_BYTES as u64))
    };
    let is_plain = |text: &str| {
        !text.is_empty()
            && text.len() <= NAME_BYTES
            && !text.chars().any(|c| c.is_control() || c.is_whitespace())
    };
    if !is_plain(&info.name) || info.name == "self" || info.name.contains('/') {
        return Err(wrong(
            "name",
            "must be 1 to 200 bytes without spaces, control characters and slashes, and not self",
        ));
    }
    for (field, address) in [("http", &info.http), ("link", &info.link), ("broker", &info.broker)] {
        let port = address.rsplit_once(':').filter(|(host, _)| !host.is_empty()).map(|(_, port)| port);
        if !is_plain(address) || port.is_none_or(|port| port.parse::<u16>().is_err()) {
            return Err(wrong(field, "must be HOST:PORT"));
        }
    }
    info.member().ok_or_else(|| wrong("id", "must be a hexadecimal number other than 0"))
}

pub(crate) async fn cluster(State(context): State<ApiContext>) -> Result<Response, Problem> {
    let view = match (context.view().await, context.node.handle.search.node()) {
        (Err(problem), Some(id)) => return Ok(([(NEW_NODE, id.to_string())], problem).into_response()),
        (view, _) => view?,
    };
    Ok(cluster_reply(&context, &view))
}

/// Checks that a joining node has this cluster's key, or none if the cluster has none. Without this check the node would become a
/// member although all its links are refused.
fn check_key(context: &ApiContext, headers: &HeaderMap, bytes: &[u8]) -> Result<(), Problem> {
    let proof = headers.get(PROOF).and_then(|proof| proof.to_str().ok());
    let why = match (&context.node.settings.cluster_key, proof) {
        (None, None) => return Ok(()),
        (Some(key), Some(proof)) if key.verify(bytes, proof) => return Ok(()),
        (Some(_), Some(_)) => "its cluster key is another one",
        (Some(_), None) => {
            "it has no cluster key, and this cluster has one; give it with --cluster-key-file \
             (`up` keeps it in cluster.key)"
        }
        (None, Some(_)) => "it has a cluster key, and this cluster has none",
    };
    let name = serde_json::from_slice::<MemberInfo>(bytes).map(|member| member.name).unwrap_or_default();
    let name: String = name.chars().take(NAME_BYTES).collect();
    let message = format!("refused to let node {name:?} join: {why}");
    let mut refusals = context.state.refusals.lock();
    if refusals.should_log(&message, Instant::now()) {
        tracing::warn!(name: "join-refused", "{message}");
    }
    Err(Problem::new(ProblemKind::Forbidden, format!("node {name:?} cannot join: {why}")))
}

pub(crate) async fn join(
    State(context): State<ApiContext>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    admit(context, headers, body, false).await
}

pub(crate) async fn join_ephemeral(
    State(context): State<ApiContext>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    admit(context, headers, body, true).await
}

/// Below the level of ephemeral nodes, the leader may run a program that cannot read their request.
async fn check_ephemeral_level(context: &ApiContext) -> Result<(), Problem> {
    let view = context.view().await?;
    let level = view.summary.as_ref().map_or(view.ledger.level(), |summary| summary.cluster.level);
    if level >= EPHEMERAL_LEVEL {
        Ok(())
    } else if view.has_quorum() && view.member(view.node).is_some() {
        Err(Problem::new(ProblemKind::Invalid, EPHEMERAL_TOO_EARLY))
    } else {
        Err(Problem::new(ProblemKind::Starting, "this node does not know yet whether all nodes are updated")
            .not_accepted())
    }
}

/// Has the address of a member tried that is silent, although it can announce itself.
async fn check_address(context: &ApiContext, headers: &HeaderMap, member: &Member) {
    let Ok(view) = context.view().await else { return };
    let is_silent = view.roster.iter().any(|node| node.id == member.id && !node.alive);
    let keeps_address = view.member(member.id).is_some_and(|known| known.link == member.link);
    if is_silent && keeps_address {
        let source = headers.get(SOURCE).and_then(|source| source.to_str().ok()?.parse().ok());
        context.node.handle.links.check_announced(member.clone(), source);
    }
}

async fn admit(
    context: ApiContext,
    headers: HeaderMap,
    body: Body,
    is_ephemeral: bool,
) -> Result<Response, Problem> {
    let bytes = body::read(&headers, body, "body", SMALL_BODY_BYTES).await?;
    check_key(&context, &headers, &bytes)?;
    let JoinRequest { member: info, level } =
        serde_json::from_value(body::json(&bytes)?).map_err(|error| {
            Problem::field(ProblemKind::Invalid, "body", format!("is not a valid member: {error}"), None)
        })?;
    let member = parse_member(&info)?;
    let id = member.id;
    if is_ephemeral {
        check_ephemeral_level(&context).await?;
    }
    check_address(&context, &headers, &member).await;
    context.request(Request::join(member, level, is_ephemeral)).await?;
    let mut view = context.view().await?;
    if view.ledger.member(id).is_none() && !context.node.handle.routing.forwards() {
        // The leader may be ahead of this node. A confirmed state contains the new member.
        view = context.confirmed_view(crate::limits::APPLY_PATIENCE).await.unwrap_or(view);
    }
    Ok(cluster_reply(&context, &view))
}
