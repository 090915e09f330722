//! Digest of a node's ledger at one log index. It is equal on all nodes; `understudy status --verify` compares them.

use api_types::Digest;
use http_service::{Problem, ProblemKind};
use tokio::time::{Instant, sleep};

use super::nodes;
use crate::context::ApiContext;
use crate::http::call::Call;
use crate::http::response::Reply;
use crate::http::{peers, response};
use crate::limits::{DIGEST_PATIENCE, DIGEST_PAUSE};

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
