//! Raises the level of the cluster once all nodes are updated ([`protocol::level`]).
//!
//! Every member counts, silent ones too: a node that comes back with an older program could not go on. A member that will
//! not come back no longer counts after it is removed.

use alloc::format;
use alloc::vec::Vec;

use protocol::{ClusterChange, Command, Member, Mutant, NodeId, NodeLoad, Refusal};

use crate::leader::{Action, Master};
use crate::ledger::Ledger;

/// The leader's state about the level.
#[derive(Clone, Debug, Default)]
pub(crate) struct LevelState {
    /// The level of the last `Level` command.
    pub(crate) proposed: u16,
    /// The last reported members that keep the level from rising.
    outdated: Vec<NodeId>,
}

impl Master {
    /// A new cluster begins with the level of its founder. Who joins later must know it.
    pub(crate) fn found_level(&mut self, ledger: &Ledger) {
        if ledger.members().next().is_none() {
            self.propose_level(ledger, self.settings.level);
        }
    }

    /// Proposes the highest level that all members know, as reported to this leader, if it is above the ledger's. Otherwise reports
    /// who keeps it from rising, once per change.
    pub(crate) fn raise_level(&mut self, ledger: &Ledger) {
        // A node that is about to join was checked against the current level only.
        if !self.joins.is_empty() {
            return;
        }
        let members = self.peers.values().map(|peer| &peer.status);
        let members = members.filter(|node| ledger.member(node.id).is_some());
        let known = |node: &NodeLoad| node.level.filter(|_| node.alive).unwrap_or(0);
        let lowest = members.clone().map(known).min().unwrap_or(0);
        let lowest = if self.breaks(Mutant::LevelTooEarly) { self.settings.level } else { lowest };
        let outdated = protocol::outdated_nodes(members, ledger.level());
        self.propose_level(ledger, lowest);
        if outdated != self.level.outdated {
            self.level.outdated.clone_from(&outdated);
            if !outdated.is_empty() {
                self.outputs.push(Action::Outdated { nodes: outdated });
            }
        }
    }

    fn propose_level(&mut self, ledger: &Ledger, level: u16) {
        if level > ledger.level().max(self.level.proposed) {
            self.level.proposed = level;
            self.push(Command::Configure(ClusterChange::Level(level)));
        }
    }

    /// Why a node whose program knows levels up to `known` cannot join.
    pub(crate) fn too_old(&self, ledger: &Ledger, member: &Member, known: u16) -> Option<Refusal> {
        let needed = ledger.level().max(self.level.proposed);
        let error = protocol::level::check(needed, known).err()?;
        Some(Refusal::Impossible(format!("{} cannot join: {error}", member.name)))
    }
}
