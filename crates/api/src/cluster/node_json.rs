//! JSON of nodes.

use api_types::Node;

use master::ResourceUse;
use node::NodeView;
use node::json::amounts;
use protocol::{
    CERTIFICATE_HEADER, CHAOS_HEADER, LACKS_HEADER, Load, Member, NodeId, NodeLoad, RESERVED_FOR_HEADER,
    shared_settings,
};
use text::text_of_time;

use crate::cluster::contacts::{self, MemberState};
use crate::context::ApiContext;

/// Converts a member to JSON.
pub(crate) fn node(context: &ApiContext, member: &Member, view: &NodeView) -> Node {
    let entry: Option<&NodeLoad> = view.roster.iter().find(|entry| entry.id == member.id);
    let load = entry.map(|entry| entry.load).unwrap_or_default();
    let offer = entry.map(|entry| entry.offer.clone()).unwrap_or_default();
    let resource_use = ResourceUse::of(&offer);
    let is_self = member.id == view.node;
    let MemberState { alive, stopped, disk_error, silent_since_ms } =
        contacts::state(context, view, member.id);
    Node {
        id: member.id.to_string(),
        name: member.name.clone(),
        number: Some(member.number),
        starts: Some(member.boot.0),
        url: context.state.client.url_of(&member.http),
        host: offer.host().cloned(),
        machine: offer.machine().cloned(),
        role: role(alive && view.leader == Some(member.id)),
        voter: view.voters.contains(&member.id),
        replica: Some(view.replicas.as_ref().is_none_or(|replicas| replicas.contains(&member.id))),
        ephemeral: view.ledger.is_ephemeral(member.id),
        alive,
        silent_since: silent_since_ms.map(text_of_time),
        stopped,
        draining: offer.draining || view.ledger.is_draining(member.id),
        // A node that is stopped may not have reported to a new leader.
        chaos: stopped || offer.headers.contains_key(CHAOS_HEADER),
        lacks: offer.missing_resource().map(str::to_owned),
        cpu_total_milli: load.cpu_total_milli,
        cpu_percent: cpu_percent(load),
        memory_used_bytes: load.memory_used_bytes,
        memory_total_bytes: load.memory_total_bytes,
        disk_free_bytes: load.disk_free_bytes,
        disk_total_bytes: load.disk_total_bytes,
        disk_nearly_full: context.node.settings.disk.thresholds().is_nearly_full(&load),
        disk_error,
        certificate_expires_at: offer
            .headers
            .get(CERTIFICATE_HEADER)
            .and_then(|times| times.first().cloned()),
        slots: offer.slots,
        running: entry.map_or(0, |entry| entry.running),
        classes: offer.served_classes().map(String::from).collect(),
        isolates: offer.isolates(),
        accounts: offer.accounts_group().cloned(),
        accounts_lack: offer.members_lack().cloned(),
        images: offer.images().cloned().collect(),
        headers: offer
            .headers
            .into_iter()
            .filter(|(name, _)| is_shown(name))
            // The folders are those that jobs have asked for.
            .filter(|(name, _)| {
                name != protocol::LACKS_FOLDER_HEADER || !context.node.settings.security.has_private_jobs()
            })
            .collect(),
        resources: amounts(&offer.resources),
        resources_free: amounts(&resource_use.free),
        resources_reserved: amounts(&resource_use.reserved),
        version: is_self.then_some(env!("CARGO_PKG_VERSION").into()),
        recent_cpu_percent: None,
        recent_memory_percent: None,
        unconfirmed: alive && view.has_quorum() && !contacts::has_answered(view, member.id),
        drained: Some(is_drained(view, member.id)),
        other_settings: other_settings(view, member.id),
        reported: Some(entry.is_some_and(|entry| entry.is_complete(view.ledger.level()))),
    }
}

/// Returns false for the headers that only carry data between the nodes.
fn is_shown(name: &str) -> bool {
    ![LACKS_HEADER, CHAOS_HEADER, CERTIFICATE_HEADER, RESERVED_FOR_HEADER].contains(&name)
        && !protocol::protection::HEADERS.contains(&name)
        && !protocol::node_names::HEADERS.contains(&name)
        && !protocol::placement_hints::HEADERS.contains(&name)
        && !protocol::leader_headers::HEADERS.contains(&name)
        && !shared_settings::HEADERS.contains(&name)
        && !protocol::accounts::is_header(name)
        && name != protocol::quota::HEADER
        && name != ResourceUse::HEADER
        && name != protocol::hung_folders::HEADER
        && name != protocol::workdir_id::HEADER
        && name != protocol::closed_folders::HEADER
        && name != node::settings::LOG_STORE_HEADER
}

/// Returns true if a user drains the node, and neither the ledger nor the leader knows of a job there. The leader also counts programs
/// that are still being stopped.
fn is_drained(view: &NodeView, id: NodeId) -> bool {
    if !view.ledger.is_draining(id) || view.ledger.attempts_on(id).next().is_some() {
        return false;
    }
    let Some(entry) = view.roster.iter().find(|entry| entry.id == id) else { return false };
    if !entry.alive {
        return view.has_quorum() && view.roster_is_new;
    }
    // A roster from before the drain may lack the last job.
    contacts::has_answered(view, id) && entry.offer.draining && entry.running == 0
}

/// The settings that would change if the node became the leader.
fn other_settings(view: &NodeView, id: NodeId) -> Option<Vec<String>> {
    let level = view.ledger.level();
    let reported = |id: NodeId| view.roster.iter().find(|entry| entry.id == id && entry.is_complete(level));
    let mut keys = reported(id)?.offer.settings_unlike(&reported(view.leader?)?.offer)?;
    keys.retain(|key| *key != shared_settings::EXPECT_KEY || !view.ledger.is_open());
    Some(keys.into_iter().map(String::from).collect())
}

pub(crate) fn cpu_percent(load: Load) -> u32 {
    (u64::from(load.cpu_used_milli) * 100 / u64::from(load.cpu_total_milli.max(1))) as u32
}

pub(crate) fn memory_percent(load: Load) -> u32 {
    (load.memory_used_bytes.saturating_mul(100) / load.memory_total_bytes.max(1)).min(100) as u32
}

pub(crate) fn role(is_leader: bool) -> String {
    if is_leader { "leader" } else { "worker" }.into()
}
