//! Jobs with equal requirements can still avoid different nodes: by their batch, their failures, their paths, their account or their exact time limit. Were these
//! part of all requirements, each scan would look at thousands of batches. So a job moves to a subgroup only when a scan finds that
//! it waits for such a reason, and would hold up those behind it. It keeps its position.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

use protocol::{JobId, NodeId};

use super::{JobQueue, QueueEntry, Requirements};

/// What sets jobs apart from others with their requirements. The default is that of all other jobs.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Subgroup {
    pub(crate) timeout_ms: Option<u64>,
    pub(crate) batch: Option<JobId>,
    /// The nodes on which they have failed.
    pub(crate) failed: Vec<NodeId>,
    /// The folders that they use, of those that hang on some node.
    pub(crate) hung_folders: BTreeSet<String>,
    /// Their account, if nodes lack something for single accounts.
    pub(crate) account: Option<String>,
    pub(crate) is_last_attempt: bool,
    /// Cluster time until which they wait for another node than those.
    pub(crate) waits_until_ms: Option<u64>,
}

impl JobQueue {
    /// Moves a job to a subgroup. Returns false if it is there already, or has nothing that sets it apart.
    pub(crate) fn move_to_subgroup(&mut self, entry: &QueueEntry, subgroup: Subgroup) -> bool {
        let QueueEntry { group, position } = entry;
        let Some(known) = self.requirements.get(&group.requirements_id) else { return false };
        if subgroup == Subgroup::default() || subgroup == known.requirements.subgroup {
            return false;
        }
        let mut requirements = Requirements::clone(&known.requirements);
        requirements.subgroup = subgroup;
        let requirements_id = self.register(requirements);
        // Added first, so that its submitter keeps its place in the round.
        let moved = self.add_to(group.level, &group.submitter, requirements_id, *position);
        if self.levels[group.level].remove(&group.submitter, group.requirements_id, *position, false) {
            self.forget_group(group);
        }
        let arriving = self.arriving_by_order.get(&position.order);
        match arriving.and_then(|job| self.arriving.get_mut(job)) {
            Some(arrival) => arrival.entry = Some(moved),
            None => drop(self.in_subgroups.insert(position.order, requirements_id)),
        }
        true
    }

    /// Forgets the subgroup of a job that is about to be removed. After a change of its priority, it may be elsewhere than `entry`.
    pub(super) fn leave_subgroup(&mut self, QueueEntry { group, position }: &QueueEntry) {
        if self.in_subgroups.contains_key(&position.order)
            && self.levels[group.level].contains(&group.submitter, group.requirements_id, *position)
        {
            self.in_subgroups.remove(&position.order);
        }
    }
}
