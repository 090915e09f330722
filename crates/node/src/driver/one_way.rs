//! Finds links that work in one direction only. Otherwise their nodes only look silent.

use broker::LeaderEndpoint;
use node_core::NodeCore;
use protocol::NodeId;
use protocol::copies::Reach;

use super::Driver;
use crate::link_notes::{Direction, SEEN_FOR, is_open, unreachable_text};

impl Driver {
    /// Called once a second.
    pub(super) fn check_directions(&self, core: &NodeCore) {
        let links = self.link.peers();
        let has_leader = core.leaderless_ms() == 0;
        self.link_notes.clear(|peer, direction| match (direction, links.get(&peer)) {
            (Direction::Outgoing, Some(link)) => matches!(link.reach, Reach::Answers(_)),
            (Direction::Outgoing, None) => core.roster().iter().any(|node| node.id == peer && node.alive),
            (Direction::Incoming, link) => has_leader || link.is_some_and(|link| link.caller.is_some()),
            (Direction::Broker, _) => has_leader,
        });
        let voters = core.status().voters;
        for (peer, link) in &links {
            let name = || self.name_of(*peer);
            if link.is_unreachable && link.caller.is_some() {
                let text = unreachable_text(&name(), &link.address, link.caller);
                self.link_notes.note(*peer, Direction::Outgoing, text, SEEN_FOR);
            }
            // Only voters are sure to dial each other.
            let must_call =
                [*peer, self.me.id].iter().all(|node| voters.iter().any(|voter| voter.0 == node.0));
            if !has_leader && must_call && link.caller.is_none() && matches!(link.reach, Reach::Answers(_)) {
                let text = format!(
                    "this node reaches {}, but is not reached by it at {}: open that port in the firewall of this machine, or \
                     correct node.advertise",
                    name(),
                    self.me.link
                );
                self.link_notes.note(*peer, Direction::Incoming, text, SEEN_FOR);
            }
        }
        if let Some(leader) = &self.broker_leader
            && !has_leader
            && links.get(&leader.node).is_some_and(|link| matches!(link.reach, Reach::Answers(_)))
        {
            self.check_broker_port(leader.clone());
        }
    }

    /// Tries the broker port of a leader that this node hears, and that does not answer its reports.
    fn check_broker_port(&self, leader: LeaderEndpoint) {
        let name = self.name_of(leader.node);
        let notes = self.link_notes.clone();
        self.handle.spawn(async move {
            if !is_open(&leader.address).await {
                let address = leader.address;
                let text =
                    format!("the leader {name} reaches this node, but cannot be reached at {address}: open that port in its firewall");
                notes.note(leader.node, Direction::Broker, text, SEEN_FOR);
            }
        });
    }

    fn name_of(&self, node: NodeId) -> String {
        let member = self.observer.members().iter().find(|member| member.id == node);
        member.map_or_else(|| format!("node {node}"), |member| member.name.clone())
    }
}
