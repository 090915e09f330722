//! `GET /status`: the cluster as this node sees it.

use std::time::Duration;

use api_types::Status;
use master::Shortage;
use node::{NodeView, json};

use super::nodes::{all, counts, leaderless_ms, leaders};
use super::{intake, node_json};
use crate::context::ApiContext;
use crate::http::call::Call;
use crate::http::response::{self, Reply, with_age};
use crate::people::unusable_secrets;
use crate::schedules::problems;

/// Most schedules that a status names for each kind of problem.
const NAMED_SCHEDULES: usize = 5;

pub(crate) async fn get(context: ApiContext, call: Call) -> Reply {
    // Whoever watches an election must not wait for the last leader. It is shown as unconfirmed.
    let view = context.view_with_reports(Duration::ZERO).await?;
    let mut status = read(&context, &view, call.caller().scope(), NAMED_SCHEDULES).await;
    if let Some(asked) = call.asked_node() {
        status.node = asked.into();
        status.role = node_json::role(false);
    }
    Ok(with_age(response::json(&status), Some(view.leaderless_ms).filter(|age_ms| *age_ms > 0)))
}

/// The status, with the warnings about the secrets of `owner` or of all.
pub(crate) async fn read(
    context: &ApiContext,
    view: &NodeView,
    owner: Option<&str>,
    named_schedules: usize,
) -> Status {
    let outdated = protocol::outdated_nodes(view.roster.iter(), view.ledger.level());
    let of_schedules = problems::all(context, view, named_schedules).await;
    let unusable = unusable_secrets::find(context, &view.ledger, owner).await;
    let address = context.node.handle.address_warning.now().filter(|_| !view.has_quorum()).map(Into::into);
    Status {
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
        refuses_jobs: intake::shortage(context, view)
            .map(|(Shortage::Disks(why) | Shortage::Memory(why))| why),
        voters: view.voters.len(),
        intended_voters: context.node.settings.voters,
        intended_replicas: Some(context.node.settings.replicas),
        losses_survived: view.voters.len().saturating_sub(1) / 2,
        level: view.ledger.level(),
        outdated: outdated.into_iter().map(|id| json::node_name(&view.ledger, id)).collect(),
        stopped: context.is_stopped(),
        rev: view.ledger.rev().to_string(),
        leaders: leaders(view),
        nodes: all(context, view).await,
        jobs: counts(view),
        leaderless_ms: leaderless_ms(view),
        other_limits: with_other_limits(view),
        failing_receivers: context.state.failing_receivers.lock().clone(),
        warnings: of_schedules
            .into_iter()
            .chain(unusable.warnings)
            .chain(address)
            .chain(super::digest::warning(view))
            .chain(context.node.handle.links.warnings().into_iter().map(Into::into))
            .collect(),
    }
}

/// The nodes that would change the limits of submitters if they became the leader.
fn with_other_limits(view: &NodeView) -> Vec<String> {
    let in_force = view.ledger.quotas().checksum();
    let has_reported = view.roster.iter().filter(|node| node.alive && node.is_complete(view.ledger.level()));
    has_reported
        .filter(|node| Some(node.id) != view.leader && !view.ledger.is_ephemeral(node.id))
        .filter(|node| {
            node.offer.headers.get(protocol::quota::HEADER).and_then(|sums| sums.first()) != in_force.as_ref()
        })
        .map(|node| json::node_name(&view.ledger, node.id))
        .collect()
}
