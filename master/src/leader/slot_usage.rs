//! Usage and speed of a node's slots. Placement needs them often, so they are kept as sums.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::borrow::Borrow;

use crate::leader::reserved::ReservedResources;
use crate::leader::roster::BusySlot;
use crate::limits::{PREFETCH_MS, PREFETCHED};
use protocol::limits::REPORT_MS;
use protocol::{JobSpec, Offer};

/// Sums over the slots in use on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SlotUsage {
    /// Number of attempts by class. Attempts of an unknown class have an empty one.
    by_class: BTreeMap<String, u32>,
    /// Number of attempts of jobs with key limits, by key.
    by_key: BTreeMap<String, u32>,
    /// Attempts that use one of the node's own slots, or wait for one.
    pub(crate) own: u32,
    /// Free attached workers of all classes.
    pub(crate) attached_free: u32,
    /// Attempts that no report has listed yet.
    pub(crate) unreported: u32,
    /// Resources reserved by all attempts.
    pub(crate) reserved: ReservedResources,
}

impl SlotUsage {
    /// Computes the sums again after the node's offer has changed.
    pub(crate) fn of<'a>(offer: &Offer, slots: impl Iterator<Item = &'a BusySlot>) -> Self {
        let attached_free = offer.attached_workers();
        let mut usage = Self { attached_free, ..Self::default() };
        slots.for_each(|slot| usage.add(offer, slot));
        usage
    }

    /// Adds a slot.
    pub(crate) fn add(&mut self, offer: &Offer, slot: &BusySlot) {
        if let Some(limits) = slot.key_limits() {
            *self.by_key.entry(limits.key.clone()).or_default() += 1;
        }
        let class = slot.class();
        let held = self.held(class) + 1;
        match self.by_class.get_mut(class) {
            Some(count) => *count = held,
            None => drop(self.by_class.insert(class.into(), held)),
        }
        let attached = offer.workers_for(class);
        self.attached_free -= u32::from(held <= attached);
        self.own += u32::from(held > attached && offer.takes_own_slot(class));
        self.unreported += u32::from(!slot.reported);
        self.reserved.add(slot.spec.as_deref());
    }

    /// Removes a slot.
    pub(crate) fn remove(&mut self, offer: &Offer, slot: &BusySlot) {
        if let Some(limits) = slot.key_limits() {
            decrement(&mut self.by_key, &limits.key);
        }
        let class = slot.class();
        let held = self.held(class);
        decrement(&mut self.by_class, class);
        let attached = offer.workers_for(class);
        self.attached_free += u32::from(held <= attached);
        self.own -= u32::from(held > attached && offer.takes_own_slot(class));
        self.unreported -= u32::from(!slot.reported);
        self.reserved.remove(slot.spec.as_deref());
    }

    /// Number of attempts that may be running, without those that wait for a slot.
    pub(crate) fn running(&self, offer: &Offer) -> u32 {
        self.own.min(offer.slots) + (offer.attached_workers() - self.attached_free)
    }

    /// Number of attempts of a key's jobs.
    pub(crate) fn held_of_key(&self, key: &str) -> u32 {
        self.by_key.get(key).copied().unwrap_or(0)
    }

    /// Number of attempts of a class.
    pub(crate) fn held(&self, class: &str) -> u32 {
        self.by_class.get(class).copied().unwrap_or(0)
    }
}

/// The jobs whose slots on one node were taken or freed since the queue last counted them. It does so before each
/// assignment, so the lists are no longer than the node has slots in use.
#[derive(Clone, Debug, Default)]
pub(crate) struct SlotChanges {
    pub(crate) taken: Vec<Arc<JobSpec>>,
    pub(crate) freed: Vec<Arc<JobSpec>>,
    /// The node's slots are part of the shares.
    pub(crate) is_counted: bool,
}

impl SlotChanges {
    /// Records the jobs that had an attempt's slot before and after a change.
    pub(crate) fn record(&mut self, before: Option<&Arc<JobSpec>>, after: Option<&Arc<JobSpec>>) {
        if before.map(Arc::as_ptr) != after.map(Arc::as_ptr) {
            self.freed.extend(before.cloned());
            self.taken.extend(after.cloned());
        }
    }
}

/// Lowers a count by one, and removes it at 0.
pub(super) fn decrement<K: Ord + Borrow<Q>, Q: Ord + ?Sized>(counts: &mut BTreeMap<K, u32>, key: &Q) {
    match counts.get_mut(key) {
        Some(count) if *count > 1 => *count -= 1,
        _ => drop(counts.remove(key)),
    }
}

/// Number of recently completed attempts on a node, by class.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClassThroughput {
    by_class: BTreeMap<String, EndCounts>,
    began_ms: u64,
    /// For how long the node gets attempts in advance, if that is more than [`PREFETCH_MS`].
    pub(crate) prefetch_ms: u64,
}

/// Completed attempts in the current period and in the previous one.
#[derive(Clone, Copy, Debug, Default)]
struct EndCounts {
    current: u32,
    previous: u32,
}

impl ClassThroughput {
    /// Counts a completed attempt.
    pub(crate) fn count_ended(&mut self, class: &str) {
        match self.by_class.get_mut(class) {
            Some(ended) => ended.current = ended.current.saturating_add(1),
            None => drop(self.by_class.insert(class.into(), EndCounts { current: 1, previous: 0 })),
        }
    }

    /// Starts a new period if [`REPORT_MS`] have passed.
    pub(crate) fn advance(&mut self, now_ms: u64) {
        let elapsed_ms = now_ms.saturating_sub(self.began_ms);
        if elapsed_ms < REPORT_MS {
            return;
        }
        self.began_ms = now_ms;
        self.by_class.retain(|_, ended| {
            let previous = if elapsed_ms < 2 * REPORT_MS { ended.current } else { 0 };
            *ended = EndCounts { current: 0, previous };
            previous > 0
        });
    }

    /// Number of attempts of this class that may be prefetched: as many as the node completes in that time.
    pub(crate) fn prefetchable(&self, class: &str) -> u32 {
        let ended = self.by_class.get(class).map_or(0, |ended| ended.current.max(ended.previous));
        let count = u64::from(ended) * self.prefetch_ms.max(PREFETCH_MS) / REPORT_MS;
        u32::try_from(count).unwrap_or(PREFETCHED).min(PREFETCHED)
    }

    /// Returns true if attempts of any class may be prefetched.
    pub(crate) fn can_prefetch(&self) -> bool {
        self.by_class.keys().any(|class| self.prefetchable(class) > 0)
    }
}
