//! Chooses the state from which a list is read.

use http_service::Problem;
use node::NodeView;

use super::call::{Call, prefer_stale_list};
use crate::context::ApiContext;
use crate::limits::CONFIRM_PATIENCE;

/// A node that has had no leader for longer does not let each list wait for one.
const ELECTION_MS: u64 = 3_000;

/// The state with all that was acknowledged before the first page, or else this node's own with its age. Clients look up names and
/// `latest` in lists, and a follower behind a slow link would give them an earlier batch.
pub(crate) async fn list_view(context: &ApiContext, call: &Call) -> Result<NodeView, Problem> {
    let own = context.view().await?;
    let leads = own.leaderless_ms == 0 && own.leader == Some(own.node);
    let is_cut_off =
        own.leaderless_ms > ELECTION_MS && !context.node.handle.transfers.is_within(CONFIRM_PATIENCE);
    if leads || is_cut_off || call.get("after").is_some() || prefer_stale_list(call.headers()) {
        return Ok(own);
    }
    // A view that is kept makes the ledger copy what it changes.
    drop(own);
    if let Some(confirmed) = context.confirmed_view(CONFIRM_PATIENCE).await {
        return Ok(confirmed);
    }
    let mut own = context.view().await?;
    own.leaderless_ms = own.leaderless_ms.max(CONFIRM_PATIENCE.as_millis() as u64);
    Ok(own)
}
