//! The members of the cluster, in the order of joining.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::sync::Arc;

use protocol::limits::MEMBERS;
use protocol::{Member, NodeId};
use serde::{Deserialize, Serialize};

use crate::limits::DEPARTED_NAMES;

/// Present and former ephemeral members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EphemeralNodes {
    members: BTreeSet<NodeId>,
    /// The names of those that were removed last, oldest first. Jobs outlive the nodes that ran them.
    departed: Arc<VecDeque<(NodeId, String)>>,
}

/// The members. The founder has number 1, and no number is used twice.
#[derive(Clone, Debug, Default)]
pub(crate) struct Members {
    by_id: BTreeMap<NodeId, Member>,
    by_number: BTreeMap<u32, NodeId>,
    last_number: u32,
    /// Members that get no new attempts.
    draining: BTreeSet<NodeId>,
    ephemeral: EphemeralNodes,
}

impl Members {
    pub(crate) fn get(&self, id: NodeId) -> Option<&Member> {
        self.by_id.get(&id)
    }

    pub(crate) fn named(&self, name: &str) -> Option<&Member> {
        self.iter().find(|member| member.name == name)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Member> + '_ {
        self.by_number.values().filter_map(|id| self.by_id.get(id))
    }

    /// Adds a member, or updates its run or address. Returns false if nothing changes: the run is older than the known
    /// one, another member has the name, everything is known already, or there are [`MEMBERS`] members. An ordinary member
    /// may be a replica, so it cannot become ephemeral.
    pub(crate) fn join(&mut self, new: &Member, is_ephemeral: bool) -> bool {
        if self.named(&new.name).is_some_and(|holder| holder.id != new.id) {
            return false;
        }
        let number = match self.by_id.get(&new.id) {
            Some(known) if new.boot < known.boot => return false,
            Some(_) if is_ephemeral && !self.is_ephemeral(new.id) => return false,
            Some(known) => known.number,
            None if self.by_id.len() >= MEMBERS => return false,
            None => self.last_number + 1,
        };
        let member = Member { number, ..new.clone() };
        if self.by_id.get(&new.id) == Some(&member) && is_ephemeral == self.is_ephemeral(new.id) {
            return false;
        }
        if is_ephemeral {
            self.ephemeral.members.insert(new.id);
        } else {
            self.ephemeral.members.remove(&new.id);
        }
        self.last_number = self.last_number.max(number);
        self.by_number.insert(number, member.id);
        self.by_id.insert(member.id, member);
        true
    }

    /// The highest number assigned so far.
    pub(crate) fn last_number(&self) -> u32 {
        self.last_number
    }

    /// Restores all members from a snapshot. Returns false if a number occurs twice or was never assigned.
    pub(crate) fn restore(&mut self, last_number: u32, members: alloc::vec::Vec<Member>) -> bool {
        self.last_number = last_number;
        members.into_iter().all(|member| {
            let new =
                self.by_number.insert(member.number, member.id).is_none() && member.number <= last_number;
            self.by_id.insert(member.id, member).is_none() && new
        })
    }

    /// Returns true if the member gets no new attempts. This survives restarts and ends when a user ends it or the node leaves.
    pub(crate) fn is_draining(&self, id: NodeId) -> bool {
        self.draining.contains(&id)
    }

    /// Members that get no new attempts, by id.
    pub(crate) fn draining(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.draining.iter().copied()
    }

    /// Starts or ends the drain of a member. Returns false if nothing changes.
    pub(crate) fn drain(&mut self, id: NodeId, draining: bool) -> bool {
        if !self.by_id.contains_key(&id) {
            return false;
        }
        if draining { self.draining.insert(id) } else { self.draining.remove(&id) }
    }

    /// Removes a member. Returns false if the node is none.
    pub(crate) fn leave(&mut self, id: NodeId) -> bool {
        let Some(member) = self.by_id.remove(&id) else { return false };
        self.draining.remove(&id);
        self.by_number.remove(&member.number);
        if self.ephemeral.members.remove(&id) {
            let departed = Arc::make_mut(&mut self.ephemeral.departed);
            departed.retain(|(other, _)| *other != id);
            if departed.len() >= DEPARTED_NAMES {
                departed.pop_front();
            }
            departed.push_back((id, member.name));
        }
        true
    }

    pub(crate) fn is_ephemeral(&self, id: NodeId) -> bool {
        self.ephemeral.members.contains(&id)
    }

    pub(crate) fn was_ephemeral(&self, id: NodeId) -> bool {
        self.is_ephemeral(id) || self.ephemeral.departed.iter().any(|(other, _)| *other == id)
    }

    pub(crate) fn has_ephemeral(&self) -> bool {
        !self.ephemeral.members.is_empty()
    }

    /// The name of a member, or of one of the ephemeral members that were removed last.
    pub(crate) fn name_of(&self, id: NodeId) -> Option<&String> {
        let departed = || self.ephemeral.departed.iter().rfind(|(other, _)| *other == id);
        self.get(id).map(|member| &member.name).or_else(|| Some(&departed()?.1))
    }

    /// What a snapshot keeps of ephemeral members. `None` if there never was one.
    pub(crate) fn ephemeral(&self) -> Option<&EphemeralNodes> {
        Some(&self.ephemeral).filter(|nodes| **nodes != EphemeralNodes::default())
    }

    /// Restores that part of a snapshot. Returns false if it occurs twice or names a node that is not a member.
    pub(crate) fn restore_ephemeral(&mut self, nodes: EphemeralNodes) -> bool {
        let fits = self.ephemeral().is_none() && nodes.members.iter().all(|id| self.by_id.contains_key(id));
        self.ephemeral = nodes;
        fits
    }

    pub(crate) fn check(&self) {
        assert!(self.by_id.len() == self.by_number.len(), "members are indexed by number");
        let mut names: alloc::vec::Vec<&str> = self.iter().map(|m| m.name.as_str()).collect();
        names.sort_unstable();
        names.dedup();
        assert!(names.len() == self.by_id.len(), "no two members bear one name");
        assert!(self.draining.iter().all(|id| self.by_id.contains_key(id)), "only members are drained");
    }
}
