//! The members of the cluster, in the order of joining.

use alloc::collections::{BTreeMap, BTreeSet};

use protocol::limits::MEMBERS;
use protocol::{Member, NodeId};

/// The members. The founder has number 1, and no number is used twice.
#[derive(Clone, Debug, Default)]
pub(crate) struct Members {
    by_id: BTreeMap<NodeId, Member>,
    by_number: BTreeMap<u32, NodeId>,
    last_number: u32,
    /// Members that get no new attempts.
    draining: BTreeSet<NodeId>,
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
    /// one, another member has the name, everything is known already, or there are [`MEMBERS`] members.
    pub(crate) fn join(&mut self, new: &Member) -> bool {
        if self.named(&new.name).is_some_and(|holder| holder.id != new.id) {
            return false;
        }
        let number = match self.by_id.get(&new.id) {
            Some(known) if new.boot < known.boot => return false,
            Some(known) => known.number,
            None if self.by_id.len() >= MEMBERS => return false,
            None => self.last_number + 1,
        };
        let member = Member { number, ..new.clone() };
        if self.by_id.get(&new.id) == Some(&member) {
            return false;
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
        true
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
