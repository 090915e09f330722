//! When a job will fit on a busy node, and whether another job would delay that. An attempt is expected to last until its time limit.

use alloc::vec::Vec;

use protocol::JobSpec;
use protocol::limits::DEFAULT_KILL_GRACE_MS;

use crate::leader::placement::{Resource, reservations};
use crate::leader::roster::{BusySlot, PrefetchLimit, RosterNode};

/// The end of an attempt without a time limit.
const NEVER: u64 = u64::MAX;

/// How soon a job will fit on a node. Lower is better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Outlook {
    /// Cluster time at which the job fits at the latest, or [`NEVER`].
    start_ms: u64,
    /// How many attempts must end at least. Waiting for one large attempt takes less time than for many small ones, and idles nothing.
    ends: usize,
}

impl Outlook {
    pub(super) fn of(spec: &JobSpec, peer: &RosterNode, now_ms: u64) -> Self {
        let mut outlook = Self { start_ms: now_ms, ends: 0 };
        for (resource, wanted, total) in reservations(spec, &peer.status) {
            if wanted <= total.saturating_sub(peer.usage().reserved.of(resource)) {
                continue;
            }
            let held = |slot: &BusySlot| (end_ms(slot), held_by(slot, resource, total));
            let mut held: Vec<(u64, u64)> = peer.slots().values().map(held).collect();
            // The attempts that may stay are those that leave room for the job.
            let staying = |held: &[(u64, u64)]| {
                let mut sum = wanted;
                let fits = |(_, amount): &&(u64, u64)| {
                    sum = sum.saturating_add(*amount);
                    sum <= total
                };
                held.iter().take_while(fits).count()
            };
            held.sort_unstable_by(|one, other| other.cmp(one));
            let start_ms = held.get(staying(&held)).map_or(NEVER, |(end_ms, _)| *end_ms);
            held.sort_unstable_by_key(|(_, amount)| *amount);
            let ends = held.len() - staying(&held);
            outlook = Self { start_ms: outlook.start_ms.max(start_ms), ends: outlook.ends.max(ends) };
        }
        outlook
    }

    /// Cluster time at which the job fits at the latest. `None` if it waits for an attempt without a time limit.
    pub(super) fn start_ms(self) -> Option<u64> {
        (self.start_ms != NEVER).then_some(self.start_ms)
    }
}

/// Returns true if giving the job `spec` to this node now could delay the job `earlier` there. It cannot if it ends before the earlier
/// one fits, or if both fit then. `limit` tells whether the job would wait on the node for a slot.
pub(super) fn delays(
    spec: &JobSpec,
    limit: PrefetchLimit,
    earlier: &JobSpec,
    peer: &RosterNode,
    now_ms: u64,
) -> bool {
    let is_prefetched = limit != PrefetchLimit::None;
    let wanted = || reservations(earlier, &peer.status).filter(|(_, wanted, _)| *wanted > 0);
    let shared = || wanted().filter(|(resource, ..)| resource.reserved_by(spec) > 0);
    // A prefetched attempt would take the next free slot, which is all that the earlier job lacks.
    if is_prefetched
        && [spec, earlier].iter().all(|job| peer.status.offer.runs_itself(&job.class))
        && wanted().all(|(resource, wanted, total)| {
            wanted <= total.saturating_sub(peer.usage().reserved.of(resource))
        })
    {
        return true;
    }
    if shared().next().is_none() {
        return false;
    }
    let start_ms = Outlook::of(earlier, peer, now_ms).start_ms();
    if !is_prefetched && start_ms.is_some_and(|start_ms| latest_end_ms(spec, now_ms) <= start_ms) {
        return false;
    }
    shared().any(|(resource, wanted, total)| {
        let stays = |slot: &&BusySlot| start_ms.is_none_or(|start_ms| end_ms(slot) > start_ms);
        let held = sum_held(peer.slots().values().filter(stays), resource, total);
        wanted.saturating_add(resource.reserved_by(spec)) > total.saturating_sub(held)
    })
}

/// Returns true if the node's endless attempts leave room for the job.
pub(super) fn fits_beside_endless(spec: &JobSpec, peer: &RosterNode) -> bool {
    let Some(until_ms) = peer.endless_until_ms else { return true };
    reservations(spec, &peer.status).all(|(resource, wanted, total)| {
        let endless = peer.slots().values().filter(|slot| slot.since_ms <= until_ms);
        wanted <= total.saturating_sub(sum_held(endless, resource, total))
    })
}

fn sum_held<'a>(slots: impl Iterator<Item = &'a BusySlot>, resource: Resource<'_>, total: u64) -> u64 {
    slots.map(|slot| held_by(slot, resource, total)).fold(0, u64::saturating_add)
}

/// An attempt whose job is no longer known may hold everything.
fn held_by(slot: &BusySlot, resource: Resource<'_>, total: u64) -> u64 {
    slot.spec.as_ref().map_or(total, |spec| resource.reserved_by(spec))
}

fn end_ms(slot: &BusySlot) -> u64 {
    slot.spec.as_ref().map_or(NEVER, |spec| latest_end_ms(spec, slot.since_ms))
}

fn latest_end_ms(spec: &JobSpec, start_ms: u64) -> u64 {
    let grace_ms = spec.extensions.kill_grace_ms.unwrap_or(DEFAULT_KILL_GRACE_MS);
    let Some(timeout_ms) = spec.timeout_ms else { return NEVER };
    start_ms.saturating_add(spec.extensions.kill_after_ms.unwrap_or(timeout_ms.saturating_add(grace_ms)))
}
