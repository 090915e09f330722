//! How much of the cluster each submitter holds now. Its *share* is the largest of its parts of all slots, cores, memory and named
//! resources. An attempt counts as long as it uses a slot of a live node, with the amounts that its job reserves.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::JobQueue;
use crate::leader::Master;
use crate::leader::placement::Resource;
use crate::leader::reserved::ReservedResources;
use crate::leader::roster::RosterNode;
use protocol::{JobSpec, NodeId, NodeLoad};

/// The share of a submitter that holds everything.
const WHOLE: u128 = 1 << 32;

/// What the nodes offer together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Capacity {
    slots: u64,
    cpu_milli: u64,
    memory_bytes: u64,
    /// Thousandths of each named resource.
    resources: BTreeMap<String, u64>,
}

impl Capacity {
    fn of<'a>(nodes: impl Iterator<Item = &'a NodeLoad>) -> Self {
        let mut all = Self::default();
        for NodeLoad { offer, load, .. } in nodes {
            all.slots += u64::from(offer.slots) + u64::from(offer.attached_workers());
            if !offer.has_reservations() {
                continue;
            }
            all.cpu_milli += u64::from(load.cpu_total_milli);
            all.memory_bytes = all.memory_bytes.saturating_add(load.memory_total_bytes);
            for name in offer.resources.keys() {
                let milli = offer.resource_milli(name);
                match all.resources.get_mut(name) {
                    Some(sum) => *sum = sum.saturating_add(milli),
                    None => drop(all.resources.insert(name.clone(), milli)),
                }
            }
        }
        all
    }

    fn share_of(&self, held: &Holding) -> u64 {
        let part = |amount: u64, total: u64| match (amount, total) {
            (0, _) | (_, 0) => 0,
            _ => u64::try_from(u128::from(amount) * WHOLE / u128::from(total)).unwrap_or(u64::MAX),
        };
        let named = self.resources.iter().map(|(name, total)| (Resource::Named(name), *total));
        [(Resource::Cpu, self.cpu_milli), (Resource::Memory, self.memory_bytes)]
            .into_iter()
            .chain(named)
            .map(|(resource, total)| part(held.reserved.of(resource), total))
            .fold(part(held.slots, self.slots), u64::max)
    }
}

/// Sums over the attempts of one submitter.
#[derive(Clone, Debug, Default)]
struct Holding {
    slots: u64,
    reserved: ReservedResources,
}

/// What the submitters hold, over all priorities.
#[derive(Clone, Debug, Default)]
pub(super) struct Shares {
    capacity: Capacity,
    /// Only submitters that use a slot.
    held: BTreeMap<String, Holding>,
}

impl Shares {
    pub(super) fn of(&self, submitter: &str) -> u64 {
        self.held.get(submitter).map_or(0, |held| self.capacity.share_of(held))
    }

    /// Counts an attempt. Returns the new share of its submitter.
    fn add(&mut self, spec: &JobSpec) -> u64 {
        let held = match self.held.get_mut(spec.turn()) {
            Some(held) => held,
            None => self.held.entry(spec.turn().into()).or_default(),
        };
        held.slots += 1;
        held.reserved.add(Some(spec));
        self.capacity.share_of(held)
    }

    /// Stops counting an attempt. Returns the new share of its submitter.
    fn remove(&mut self, spec: &JobSpec) -> u64 {
        let Some(held) = self.held.get_mut(spec.turn()).filter(|held| held.slots > 1) else {
            self.held.remove(spec.turn());
            return 0;
        };
        held.slots -= 1;
        held.reserved.remove(Some(spec));
        self.capacity.share_of(held)
    }
}

impl JobQueue {
    /// Number of slots that a submitter uses.
    pub(crate) fn slots_of(&self, submitter: &str) -> u64 {
        self.shares.held.get(submitter).map_or(0, |held| held.slots)
    }

    /// Sets whether scans leave out all jobs of a submitter.
    pub(crate) fn set_at_limit(&mut self, submitter: &str, is_at_limit: bool) {
        self.levels.iter_mut().for_each(|level| level.set_at_limit(submitter, is_at_limit));
        if is_at_limit {
            self.at_limit.insert(submitter.into());
        } else {
            self.at_limit.remove(submitter);
        }
    }

    /// The submitters that are left out, if anything has changed since the last scan began.
    pub(crate) fn submitters_to_recheck(&self) -> impl Iterator<Item = &Arc<str>> {
        self.at_limit.iter().take_while(|_| self.changed)
    }

    /// Brings the shares in line with the slots of one node. Those of a lost node stay in use until it returns, but their jobs
    /// start elsewhere and must not count twice.
    fn count_slots(&mut self, peer: &mut RosterNode, counts: bool) {
        let was_counted = core::mem::replace(&mut peer.slot_changes.is_counted, counts);
        if !was_counted {
            peer.slot_changes.taken.clear();
            peer.slot_changes.freed.clear();
        }
        if counts != was_counted {
            let all: Vec<_> = peer.slots().values().filter_map(|slot| slot.spec.clone()).collect();
            if counts { &mut peer.slot_changes.taken } else { &mut peer.slot_changes.freed }.extend(all);
        }
        let changes = &mut peer.slot_changes;
        for spec in changes.taken.drain(..) {
            let share = self.shares.add(&spec);
            self.levels.iter_mut().for_each(|level| level.set_share(spec.turn(), share));
        }
        for spec in changes.freed.drain(..) {
            let share = self.shares.remove(&spec);
            self.levels.iter_mut().for_each(|level| level.set_share(spec.turn(), share));
        }
    }

    fn set_capacity(&mut self, capacity: Capacity) {
        if capacity == self.shares.capacity {
            return;
        }
        self.shares.capacity = capacity;
        for (submitter, held) in &self.shares.held {
            let share = self.shares.capacity.share_of(held);
            self.levels.iter_mut().for_each(|level| level.set_share(submitter, share));
        }
    }
}

impl Master {
    /// Tells the queue what its order depends on: the capacity, and the slots in use. Called before each part of a scan.
    pub(crate) fn update_queue_order(&mut self) {
        let available = self.peers.values().filter(|peer| peer.is_available());
        self.queue.set_capacity(Capacity::of(available.map(|peer| &peer.status)));
        for peer in self.peers.values_mut() {
            self.queue.count_slots(peer, peer.status.alive);
        }
    }

    /// Counts a slot that was taken during a scan.
    pub(crate) fn update_shares(&mut self, node: NodeId) {
        if let Some(peer) = self.peers.get_mut(&node) {
            self.queue.count_slots(peer, peer.status.alive);
        }
    }

    /// Stops counting the slots of a node that leaves the cluster.
    pub(crate) fn remove_shares(&mut self, node: NodeId) {
        if let Some(peer) = self.peers.get_mut(&node) {
            self.queue.count_slots(peer, false);
        }
    }
}
