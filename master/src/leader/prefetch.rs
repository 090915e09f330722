//! Some attempts are prefetched: committed to a node before a slot is free, so that the node does not idle until the next
//! commit. If such an attempt has to wait long, it is recalled as soon as another node could start it.

use alloc::sync::Arc;
use alloc::vec::Vec;

use protocol::{Job, JobSpec, NodeId, ToNode, WorkerReport};

use crate::leader::Master;
use crate::leader::placement::Policy;
use crate::leader::queue::starts_at_once;
use crate::leader::roster::{PrefetchLimit, RosterNode};
use crate::ledger::Ledger;
use crate::limits::{PREFETCH_COMMITS, PREFETCH_MOST_MS, PREFETCH_MS, RECALL_AFTER_MS};

impl Master {
    /// Records how long one of this leader's entries took from its proposal until it was applied.
    pub fn on_commit_time(&mut self, took_ms: u64) {
        self.commit_ms = (3 * self.commit_ms + took_ms.min(PREFETCH_MOST_MS)) / 4;
    }

    /// For how long a node gets attempts in advance.
    pub(crate) fn prefetch_ms(&self, ledger: &Ledger) -> u64 {
        let commits_ms = PREFETCH_COMMITS * self.commit_ms;
        if self.has_workers(ledger) { commits_ms.clamp(PREFETCH_MS, PREFETCH_MOST_MS) } else { PREFETCH_MS }
    }

    /// Returns true if the job may wait on a worker for a slot. An at-most-once job may not: if the worker gave it back
    /// before its start, its only attempt would be used up. A job with a rate limit may not, because the worker would
    /// decide when it starts, and neither may a job that expires. With [`Policy::Multi`], all jobs wait on workers and are never
    /// recalled.
    pub(crate) fn may_prefetch(&self, spec: &JobSpec) -> bool {
        let is_rate_limited = spec.extensions.limits.as_ref().is_some_and(|limits| limits.rate.is_some());
        self.settings.policy == Policy::Multi || !(starts_at_once(spec) || is_rate_limited)
    }

    /// Recalls attempts that have waited long on a node, at most as many as other nodes can start now. The node gives
    /// back those that it has not started ([`protocol::LossCause::NotStarted`]) and keeps the rest.
    pub(crate) fn recall_prefetched(&mut self, ledger: &Ledger, from: NodeId, report: &WorkerReport) {
        let Some(peer) = self.peers.get(&from) else { return };
        // With one queue for each worker, waiting attempts are never recalled.
        if report.waiting.is_empty() || self.settings.policy == Policy::Multi {
            return;
        }
        let others = |peer: &&RosterNode| peer.status.id != from && peer.has_free_slot();
        let free: Vec<NodeId> = self.peers.values().filter(others).map(|peer| peer.status.id).collect();
        let free_slots: u32 =
            free.iter().filter_map(|id| self.peers.get(id)).map(RosterNode::free_slots).sum();
        let mut recalled = Vec::new();
        // The attempt that arrived last would start last.
        for attempt in report.waiting.iter().rev() {
            if recalled.len() >= free_slots as usize {
                break;
            }
            let slot = peer.slots().get(attempt).filter(|slot| !slot.planned);
            let is_late =
                slot.is_some_and(|slot| self.now_ms.saturating_sub(slot.since_ms) >= RECALL_AFTER_MS);
            let current = ledger.changed_job(attempt.job).filter(|job| {
                job.current().is_some_and(|current| current.number == attempt.attempt && current.node == from)
            });
            // An at-most-once job would not get another one.
            let current = current.filter(|job| !job.spec.extensions.at_most_once);
            let has_free_node = |job: &Arc<Job>| {
                let waiting = self.waiting_job(ledger, job.id, Arc::clone(&job.spec), self.now_ms, u64::MAX);
                self.choose_node(&waiting, &free, PrefetchLimit::None).is_some()
            };
            if is_late && current.is_some_and(has_free_node) {
                recalled.push(*attempt);
            }
        }
        if !recalled.is_empty() {
            self.send(from, ToNode::Recall { attempts: recalled });
        }
    }
}
