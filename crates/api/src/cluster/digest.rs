//! Digest of a node's ledger at one log index. It is equal on all nodes; `understudy status --verify` compares them.

use api_types::Digest;
use http_service::{Problem, ProblemKind};
use node::{NodeView, json};
use protocol::WarningCode;
use tokio::time::{Instant, sleep};

use super::nodes;
use crate::context::ApiContext;
use crate::http::call::Call;
use crate::http::response::Reply;
use crate::http::{peers, response};
use crate::limits::{DIGEST_PATIENCE, DIGEST_PAUSE};

/// Names the nodes whose ledger the leader has found to differ from its own.
pub(crate) fn warning(view: &NodeView) -> Option<api_types::Warning> {
    let diverged = view.roster.iter().filter(|node| node.offer.has_diverged());
    let names: Vec<String> = diverged.map(|node| json::node_name(&view.ledger, node.id)).collect();
    if names.is_empty() {
        return None;
    }
    let names = names.join(", ");
    let text = format!(
        "the data of {names} differs from the leader's, as after a return to a snapshot, so each side may have jobs that the other \
         lacks. To keep the leader's jobs, run `understudy repair --data DIR --yes` on {names}, but only while the \
         other nodes have a majority. To keep the other jobs: `understudy recover --help`"
    );
    Some(WarningCode::DataDiffers.with(text).into())
}

/// `GET /nodes/{name}/digest?index=N`: waits until the node has applied this index. Without `index`, uses the last applied one.
pub(crate) async fn digest(context: ApiContext, call: Call) -> Reply {
    let index = call.number("index")?;
    if !nodes::is_self(&context, call.name()) {
        peers::refuse_loop(call.headers())?;
        let member = nodes::member_named(&context.view().await?, call.name())?;
        return peers::forward(&context, &member.http, &call).await;
    }
    if context.view().await?.is_outside {
        return Err(Problem::new(ProblemKind::NotFound, "this node is a worker, and keeps no ledger"));
    }
    let deadline = Instant::now() + DIGEST_PATIENCE;
    // Only a node that a majority has confirmed knows that it is not merely behind.
    let mut is_confirmed = false;
    loop {
        let current = context.digest(index).await?;
        let wanted = index.unwrap_or(current.applied);
        match current.digest {
            Some(digest) => {
                let digest = format!("{digest:016x}");
                let node = context.node.settings.name.clone();
                return Ok(response::json(&Digest { digest, index: wanted, node }));
            }
            None if current.applied >= wanted => {
                let detail = format!("index {wanted} is too long ago, this node is at {}", current.applied);
                return Err(Problem::new(ProblemKind::NotFound, detail));
            }
            None if Instant::now() >= deadline => {
                let detail = format!("this node has applied {} and not yet {wanted}", current.applied);
                let kind = if is_confirmed { ProblemKind::NotFound } else { ProblemKind::NoQuorum };
                return Err(Problem::new(kind, detail));
            }
            None if !is_confirmed => is_confirmed = context.confirmed_view(DIGEST_PATIENCE).await.is_some(),
            None => sleep(DIGEST_PAUSE).await,
        }
    }
}
