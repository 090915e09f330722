//! Connects to the peers and the leader that the core names, at the newest addresses that are known.

use std::collections::BTreeMap;

use broker::LeaderEndpoint;
use node_core::{LeaderAddress, NodeCore};
use protocol::{Boot, Member, NodeId};

use super::Driver;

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
    pub(super) fn add_announced(&mut self, peer: NodeId, announced: Announced) {
        if self.announced.len() >= ANNOUNCED {
            let members = self.observer.members();
            self.announced.retain(|node, _| members.iter().any(|member| member.id == *node));
        }
        self.announced.insert(peer, announced);
    }

    pub(super) fn dial_peers(&mut self, core: &NodeCore) {
        let is_admitted = core.own_member().is_some_and(|member| member.boot == self.me.boot);
        // A new node's ledger names only the founder, but another node may lead. So all addresses it learned of are kept.
        let mut peers = if is_admitted || core.has_workers() { BTreeMap::new() } else { self.first_peers() };
        for (node, address) in core.peers() {
            let known_boot = core.ledger().member(node).map(|member| member.boot);
            let announced = self.announced.get(&node).filter(|announced| known_boot <= Some(announced.boot));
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
    }

    /// The nodes to dial before this one is admitted. In a large cluster it waits for the leader to dial.
    pub(super) fn first_peers(&self) -> BTreeMap<NodeId, String> {
        let all = self.announced.iter().filter(|_| self.announced.len() <= self.settings.replicas);
        all.map(|(node, announced)| (*node, announced.link.clone())).collect()
    }

    pub(super) fn follow(&self, leader: Option<LeaderAddress>) {
        let leader = leader.and_then(|LeaderAddress { node, address, session }| {
            let address = address.or_else(|| Some(self.announced.get(&node)?.broker.clone()))?;
            Some(LeaderEndpoint { node, address, session })
        });
        self.link.open_session(leader.as_ref().map(|leader| (leader.node, leader.session)));
        self.broker.follow(leader);
    }
}
