//! Connects to the peers and the leader that the core names, at the newest addresses that are known.

use std::collections::BTreeMap;
use std::sync::Arc;

use broker::LeaderEndpoint;
use node_core::{Input, LeaderAddress, NodeCore};
use protocol::copies::{Reach, is_newer_address};
use protocol::{Boot, Member, NodeId};
use transport::LinkEvent;

use super::Driver;
use crate::membership;

/// Addresses that a peer has announced itself, or that this node was told when it joined.
pub(super) struct Announced {
    pub(super) boot: Boot,
    pub(super) link: String,
    pub(super) broker: String,
}

impl From<Member> for Announced {
    fn from(Member { boot, link, broker, .. }: Member) -> Self {
        Self { boot, link, broker }
    }
}

/// With so many announced addresses, those of nodes that are not members are dropped.
const ANNOUNCED: usize = 2 * protocol::limits::MEMBERS;

impl Driver {
    pub(crate) fn on_link_event(&mut self, event: LinkEvent, inputs: &mut Vec<Input>) {
        match event {
            LinkEvent::Message { message, .. } => inputs.push(Input::Peer(message)),
            LinkEvent::Arriving { from } => inputs.push(Input::PeerArriving(from)),
            LinkEvent::Up { .. } | LinkEvent::Silent { .. } => self.observer.peers_changed(),
            LinkEvent::Closed { peer, refused } => {
                self.observer.peers_changed();
                inputs.push(Input::LinkClosed { peer, process_ended: refused })
            }
            LinkEvent::Address { peer, boot, link, broker, pubsub, .. } => {
                self.pubsub.on_address(peer, boot, pubsub);
                // A copy may have called with a higher boot number before.
                self.add_announced(peer, Announced { boot, link, broker });
                self.observer.peers_changed();
            }
            LinkEvent::Refused { peer, text } => {
                tracing::warn!(name: "link-refused", "no consensus link with node {peer} {text}");
                self.check_recovered(peer);
            }
            LinkEvent::ConnectionRefused { text } => {
                tracing::warn!(name: "link-refused", "refused on the consensus link: {text}");
            }
        }
    }

    /// Asks a peer that refused the link whether the cluster was recovered without this node. If so, this node ends.
    fn check_recovered(&self, peer: NodeId) {
        let member = self.observer.members().iter().find(|member| member.id == peer);
        let Some(address) = member.map(|member| member.http.clone()) else { return };
        let (identity, settings) = (self.identity, Arc::clone(&self.settings));
        let results = self.senders.joined.clone();
        drop(self.handle.spawn(async move {
            if let Some(recovered) = membership::recovered_at(identity, &settings, &address).await {
                // An error means that the event loop has ended.
                let _ = results.send(Err(recovered)).await;
            }
        }));
    }

    pub(super) fn add_announced(&mut self, peer: NodeId, announced: Announced) {
        if self.announced.len() >= ANNOUNCED {
            let members = self.observer.members();
            self.announced.retain(|node, _| members.iter().any(|member| member.id == *node));
        }
        self.announced.insert(peer, announced);
    }

    pub(super) fn dial_peers(&mut self, core: &mut NodeCore) {
        let is_admitted = core.own_member().is_some_and(|member| member.boot == self.me.boot);
        // A new node's ledger names only the founder, but another node may lead. So all addresses it learned of are kept.
        let mut peers = if is_admitted || core.has_workers() { BTreeMap::new() } else { self.first_peers() };
        for (node, address) in core.peers() {
            let known = core.ledger().member(node);
            let announced =
                self.announced.get(&node).filter(|announced| is_newer_address(announced.boot, known));
            if let Some(address) = announced.map(|announced| announced.link.clone()).or(address) {
                peers.insert(node, address);
            }
        }
        // Other nodes than replicas have an old history at best.
        let status = core.status();
        let mut with_history: Vec<NodeId> = peers.keys().copied().collect();
        with_history
            .sort_by_key(|node| !status.voters.iter().chain(&status.learners).any(|peer| peer.0 == node.0));
        self.history_feed.set_peers(with_history);
        self.link.dial(peers.into_iter().collect());
        let reaches = self.link.peers().into_iter().map(|(node, link)| (node, link.reach)).collect();
        self.link_notes.set_moved(self.moved_members(core, &reaches));
        core.set_reaches(reaches);
    }

    /// The members that answer at another address than the ledger has, with the addresses of their links.
    fn moved_members(&self, core: &NodeCore, reaches: &BTreeMap<NodeId, Reach>) -> Vec<Member> {
        let mut moved = Vec::new();
        if core.own_member().is_some_and(|known| known.link != self.me.link) {
            moved.push(self.me.clone());
        }
        for (node, Announced { boot, link, broker }) in &self.announced {
            let Some(known) = core.ledger().member(*node) else { continue };
            if known.link != *link && matches!(reaches.get(node), Some(Reach::Answers(_))) {
                moved.push(Member {
                    boot: *boot,
                    link: link.clone(),
                    broker: broker.clone(),
                    ..known.clone()
                });
            }
        }
        moved
    }

    /// The nodes to dial before this one is admitted. In a large cluster it waits for the leader to dial.
    pub(super) fn first_peers(&self) -> BTreeMap<NodeId, String> {
        let all = self.announced.iter().filter(|_| self.announced.len() <= self.settings.replicas);
        all.map(|(node, announced)| (*node, announced.link.clone())).collect()
    }

    pub(super) fn follow(&mut self, leader: Option<LeaderAddress>) {
        let leader = leader.and_then(|LeaderAddress { node, address, session }| {
            let address = address.or_else(|| Some(self.announced.get(&node)?.broker.clone()))?;
            Some(LeaderEndpoint { node, address, session })
        });
        self.link.open_session(leader.as_ref().map(|leader| (leader.node, leader.session)));
        self.broker_leader.clone_from(&leader);
        self.broker.follow(leader);
    }
}
