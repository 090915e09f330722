//! Leadership transfer: any node forwards the request to the leader, and answers when the leader has changed.

use api_types::NewLeader;
use axum::body::Body;
use http_service::{Problem, ProblemKind};
use node::{NodeEvent, NodeView, json};
use protocol::{NodeId, Request};
use serde_json::Value;
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;
use tokio::time::timeout;

use super::nodes;
use crate::context::ApiContext;
use crate::http::call::Call;
use crate::http::response::Reply;
use crate::http::{body, response};
use crate::limits::{CONFIRM_PATIENCE, SMALL_BODY_BYTES, TRANSFER_PATIENCE};

/// `POST /leader/transfer` with `{to?}`. Without `to`, the fittest voter becomes leader.
pub(crate) async fn transfer(context: ApiContext, call: Call, body: Body) -> Reply {
    let bytes = body::read(call.headers(), body, "body", SMALL_BODY_BYTES).await?;
    let target = parse_target(&bytes)?;
    // A confirmed state shows the current leader, not an earlier one.
    let before = context.newest_view(CONFIRM_PATIENCE).await?;
    let to = target.map(|name| nodes::id_of(&context, &before, call.node(&name))).transpose()?;
    let mut events = context.events();
    context.request(Request::Transfer { to }).await?;
    let has_moved = |view: &NodeView| match to {
        Some(to) => view.leader == Some(to),
        None => view.leader.is_some() && view.leader != before.leader,
    };
    // Whether the time limit was reached does not matter: the state is read again next.
    let _ = timeout(TRANSFER_PATIENCE, wait_until(&context, &mut events, &has_moved)).await;
    let after = context.view().await?;
    let name = |id: NodeId| json::node_name(&after.ledger, id);
    let leader = after.leader.map(name);
    if has_moved(&after) {
        return Ok(response::json(&NewLeader { leader, term: after.term }));
    }
    let leads =
        leader.map_or_else(|| "there is no leader now".to_string(), |name| format!("the leader is {name}"));
    let detail = format!("leadership was not transferred within {} s: {leads}", TRANSFER_PATIENCE.as_secs());
    Err(Problem::new(ProblemKind::OutcomeUnknown, detail))
}

/// Waits until `has_moved` is true for this node's state.
async fn wait_until(
    context: &ApiContext,
    events: &mut Receiver<NodeEvent>,
    has_moved: &impl Fn(&NodeView) -> bool,
) {
    while !context.view().await.is_ok_and(|view| has_moved(&view)) {
        loop {
            match events.recv().await {
                Ok(NodeEvent::Leader { .. }) | Err(RecvError::Lagged(_)) => break,
                Ok(_) => {}
                Err(RecvError::Closed) => return,
            }
        }
    }
}

fn parse_target(bytes: &[u8]) -> Result<Option<String>, Problem> {
    if bytes.iter().all(u8::is_ascii_whitespace) {
        return Ok(None);
    }
    let wrong = || Problem::invalid("body", "must be {} or {\"to\": \"NODE\"}");
    let value = body::json(bytes)?;
    let fields = value.as_object().ok_or_else(wrong)?;
    if let Some(name) = fields.keys().find(|name| *name != "to") {
        let name: String = name.chars().take(100).collect();
        return Err(Problem::field(
            ProblemKind::Invalid,
            &name,
            "is not a field of a transfer; did you mean to?",
            None,
        ));
    }
    match fields.get("to") {
        None | Some(Value::Null) => Ok(None),
        Some(Value::String(name)) => Ok(Some(name.clone())),
        Some(_) => Err(Problem::invalid("to", "must be the name of a node")),
    }
}
