//! A job for which a node is sought, with what the leader has found out about it beforehand.

use alloc::sync::Arc;

use protocol::placement_hints::Lifetime;
use protocol::{JobId, JobSpec, NodeLoad, placement_hints};

use crate::leader::Master;
use crate::leader::placement::{ClusterFacts, JobFacts, NodeFilter, Preferences, large_inputs};
use crate::leader::queue::{Subgroup, timeout_class};
use crate::ledger::Ledger;
use crate::ledger::stored_job::StoredJob;
use crate::limits::{REPEAT_MS, RETRY_WAIT_MS};

#[derive(Clone, Debug)]
pub(crate) struct WaitingJob {
    pub(crate) job: JobId,
    pub(crate) spec: Arc<JobSpec>,
    pub(crate) filter: NodeFilter,
    pub(crate) preferences: Preferences,
    /// Whether all nodes can read a reason with figures.
    pub(crate) records_figures: bool,
    /// Cluster time at which it entered the queue.
    pub(crate) since_ms: u64,
    /// Its rank among the priorities, with ageing. The lowest goes first.
    pub(crate) rank_ms: u64,
}

impl WaitingJob {
    /// Returns false if the job passes over the node, however idle that is.
    pub(crate) fn accepts(&self, node: &NodeLoad) -> bool {
        self.filter.accepts(node)
    }

    /// The same job, if it waited for no better node.
    pub(crate) fn without_avoidance(&self) -> Self {
        let filter = NodeFilter { excluded: self.filter.excluded.clone(), ..NodeFilter::default() };
        Self { filter, spec: Arc::clone(&self.spec), ..*self }
    }
}

impl Master {
    pub(crate) fn waiting_job(
        &self,
        ledger: &Ledger,
        job: JobId,
        spec: Arc<JobSpec>,
        since_ms: u64,
        rank_ms: u64,
    ) -> WaitingJob {
        let facts = JobFacts {
            spec: &spec,
            tried: ledger.changed_job(job).map(|job| &**job),
            used_ms: 0,
            may_wait: self.now_ms < self.retry_wait_end_ms(job),
            failing: self.batch_health.failing(&spec),
        };
        // A new member is not waited for before its first report.
        let members = self.peers.values().filter(|peer| peer.member_boot.is_some() && peer.counts_as_alive());
        let cluster = ClusterFacts {
            ledger,
            nodes: members.map(|peer| &peer.status),
            leader: Some(self.settings.me),
            runs_jobs: self.settings.runs_jobs,
            policy: self.settings.policy,
        };
        let filter = NodeFilter::of(facts, &cluster);
        let mut preferences = Preferences::default();
        // Older programs could not read the reasons of these choices.
        if ledger.level() >= placement_hints::LEVEL {
            preferences.fullest = spec.cpu_milli > 0 && self.reservations.asks_for_packing(self.now_ms);
            preferences.inputs = large_inputs(&spec).next().is_some();
            preferences.most_time = !filter.needed.is_unknown() && !filter.needs_lasting;
        }
        let records_figures = ledger.level() >= protocol::figures::LEVEL;
        WaitingJob { job, spec, filter, preferences, records_figures, since_ms, rank_ms }
    }

    /// Begins the wait of a queued job for a node on which it has not failed, unless that has begun.
    pub(crate) fn begin_retry_wait(&mut self, stored: Option<&StoredJob>, job: JobId) {
        let Some(stored) = stored else { return };
        let has_failed = stored.changed().is_some_and(|job| job.failures > 0);
        if has_failed || !stored.spec().extensions.failed_on.is_empty() {
            self.retry_waits.insert(job, self.retry_wait_end_ms(job));
        }
    }

    /// Cluster time at which a retry stops waiting for another node. Whole seconds, so that retries form few subgroups.
    pub(crate) fn retry_wait_end_ms(&self, job: JobId) -> u64 {
        let from_now_ms = (self.now_ms + RETRY_WAIT_MS) / REPEAT_MS * REPEAT_MS;
        self.retry_waits.get(&job).copied().unwrap_or(from_now_ms)
    }

    /// The subgroup of the jobs that wait for a better node for the same reasons as this one.
    pub(crate) fn avoidance_of(&self, waiting: &WaitingJob) -> Subgroup {
        let (spec, filter) = (&waiting.spec, &waiting.filter);
        let mut subgroup = Subgroup::default();
        let splits_class = |lifetime: Lifetime| match lifetime {
            Lifetime::Left(left_ms) => timeout_class(Some(left_ms)) == timeout_class(spec.timeout_ms),
            Lifetime::Unknown | Lifetime::Lasting => false,
        };
        if filter.needs_lasting && self.peers.values().any(|peer| splits_class(peer.status.offer.lifetime()))
        {
            subgroup.timeout_ms = spec.timeout_ms;
        }
        if filter.needs_untried || !filter.paused.is_empty() {
            subgroup.batch = spec.extensions.batch.filter(|_| !self.batch_health.failing(spec).is_empty());
            subgroup.failed.clone_from(&filter.failed);
            subgroup.is_last_attempt = filter.is_last_attempt;
            subgroup.waits_until_ms = filter.needs_untried.then(|| self.retry_wait_end_ms(waiting.job));
        }
        subgroup
    }
}
