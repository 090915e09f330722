//! Enforces the limits that jobs share by key. The ledger counts committed starts ([`crate::ledger::key_usage`]). This module
//! adds assignments in flight, and attempts that workers still hold although their jobs have ended in the ledger.
//!
//! So a limit holds in two ways: for the jobs that run according to the ledger, and for those that present workers report.
//! Jobs that are held back wait outside the queue's scan. They return when a job of their key ends or their time has come.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use crate::leader::Master;
use crate::leader::slot_usage::decrement;
use crate::ledger::Ledger;
use crate::ledger::key_usage::LimitReached;
use protocol::{JobId, JobSpec, KeyLimits, Mutant, Quotas};

/// `Assign` commands in flight of jobs with key limits, and the times at which held back jobs are checked again.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeyLimiter {
    by_job: BTreeMap<JobId, KeyLimits>,
    /// Number of such commands for each key.
    running: BTreeMap<String, u32>,
    /// Number of such commands for each key and period.
    starts: BTreeMap<(String, u64), u32>,
    due: BTreeSet<(u64, KeyLimits)>,
    /// The same commands for submitters with a [limit](super::quotas) of running jobs, and their number for each.
    submitters: BTreeMap<JobId, String>,
    by_submitter: BTreeMap<String, u32>,
}

impl KeyLimiter {
    /// Counts a job whose `Assign` command is proposed.
    pub(crate) fn add(&mut self, job: JobId, spec: &JobSpec, quotas: &Quotas) {
        self.remove(job);
        if quotas.of(spec.turn()).running.is_some() {
            self.submitters.insert(job, spec.turn().into());
            *self.by_submitter.entry(spec.turn().into()).or_default() += 1;
        }
        let Some(limits) = &spec.extensions.limits else { return };
        *self.running.entry(limits.key.clone()).or_default() += 1;
        if let Some((_, period_ms)) = limits.rate {
            *self.starts.entry((limits.key.clone(), period_ms)).or_default() += 1;
        }
        self.by_job.insert(job, limits.clone());
    }

    /// Removes a job whose `Assign` command is applied or obsolete. Returns its limits, if it was counted.
    pub(crate) fn remove(&mut self, job: JobId) -> Option<KeyLimits> {
        if let Some(submitter) = self.submitters.remove(&job) {
            decrement(&mut self.by_submitter, &submitter);
        }
        let limits = self.by_job.remove(&job)?;
        if let Some((_, period_ms)) = limits.rate {
            decrement(&mut self.starts, &(limits.key.clone(), period_ms));
        }
        decrement(&mut self.running, &limits.key);
        Some(limits)
    }

    pub(crate) fn of_submitter(&self, submitter: &str) -> u64 {
        self.by_submitter.get(submitter).copied().map_or(0, u64::from)
    }

    fn running(&self, key: &String) -> u64 {
        self.running.get(key).copied().map_or(0, u64::from)
    }

    fn starts(&self, limits: &KeyLimits) -> u64 {
        let Some((_, period_ms)) = limits.rate.filter(|_| !self.starts.is_empty()) else { return 0 };
        self.starts.get(&(limits.key.clone(), period_ms)).copied().map_or(0, u64::from)
    }
}

impl Master {
    /// The limit that keeps jobs with these limits from starting now, or `None`.
    fn limit_reached(&self, ledger: &Ledger, limits: &KeyLimits) -> Option<LimitReached> {
        if self.breaks(Mutant::IgnoresShares) {
            return None;
        }
        let committed =
            u64::from(ledger.key_usage.running(&limits.key)) + self.key_limiter.running(&limits.key);
        let present = self.peers.values().filter(|peer| peer.status.alive);
        let held: u64 = present.map(|peer| u64::from(peer.usage().held_of_key(&limits.key))).sum();
        let starts = self.key_limiter.starts(limits);
        ledger.key_usage.limit_reached(limits, self.now_ms, (committed.max(held), starts))
    }

    /// Returns true if a job with these limits must wait. Schedules the next check if the limit ends with time.
    pub(crate) fn must_wait(&mut self, ledger: &Ledger, spec: &JobSpec) -> bool {
        let Some(limits) = &spec.extensions.limits else { return false };
        let Some(reached) = self.limit_reached(ledger, limits) else { return false };
        if let LimitReached::Started { until_ms, .. } | LimitReached::Keys { until_ms } = reached {
            self.key_limiter.due.insert((until_ms, limits.clone()));
        }
        true
    }

    /// Releases jobs that wait for this key, if its limits allow it now.
    pub(crate) fn recheck_key(&mut self, ledger: &Ledger, limits: Option<&KeyLimits>) {
        let Some(limits) = limits else { return };
        let waiting: Vec<KeyLimits> = self.queue.limits_holding_back(&limits.key).cloned().collect();
        for limits in waiting {
            match self.limit_reached(ledger, &limits) {
                None => self.queue.release(&limits),
                Some(LimitReached::Started { until_ms, .. } | LimitReached::Keys { until_ms }) => {
                    self.key_limiter.due.insert((until_ms, limits));
                }
                Some(LimitReached::Running(_)) => {}
            }
        }
    }

    /// Releases the jobs whose time of waiting is over.
    pub(crate) fn release_held_back(&mut self) {
        while self.key_limiter.due.first().is_some_and(|(at_ms, _)| *at_ms <= self.now_ms)
            && let Some((_, limits)) = self.key_limiter.due.pop_first()
        {
            self.queue.release(&limits);
        }
    }
}
