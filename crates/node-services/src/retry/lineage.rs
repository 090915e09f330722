//! The runs of some jobs, in order.

use std::collections::{BTreeMap, BTreeSet};

use protocol::JobId;

/// Which jobs repeat which. A job that it does not know is its own only run.
///
/// A job can be retried more than once, so runs form a tree. All of them have the same first and the same newest run.
#[derive(Clone, Debug, Default)]
pub struct Lineage {
    /// The job that each retry repeats.
    repeated: BTreeMap<JobId, Link>,
    /// The first run of each retry.
    first: BTreeMap<JobId, JobId>,
    /// All runs, oldest first, by the first one.
    runs: BTreeMap<JobId, Vec<JobId>>,
    /// When the oldest job was accepted that was read for it.
    pub(super) oldest_wall_ms: Option<u64>,
}

/// What a retry repeats, and its place in the order of acceptance.
#[derive(Clone, Copy, Debug)]
pub(super) struct Link {
    pub(super) old: JobId,
    pub(super) order: u64,
}

impl Lineage {
    /// From pairs of an old job and its retry, in any order. Of two retries of one job, that with the higher id is the newer.
    pub fn of(pairs: impl IntoIterator<Item = (JobId, JobId)>) -> Self {
        Self::of_links(pairs.into_iter().map(|(old, new)| (new, Link { old, order: 0 })).collect())
    }

    pub(super) fn of_links(repeated: BTreeMap<JobId, Link>) -> Self {
        let mut retries: BTreeMap<JobId, Vec<(u64, JobId)>> = BTreeMap::new();
        for (new, link) in &repeated {
            retries.entry(link.old).or_default().push((link.order, *new));
        }
        let mut lineage = Self::default();
        for first in retries.keys().filter(|old| !repeated.contains_key(old)) {
            // Ids come from the clocks of several nodes, so sorting alone could put a retry before its old job.
            let mut next = BTreeSet::from([(0, *first)]);
            let mut runs = Vec::new();
            while let Some((_, run)) = next.pop_first() {
                next.extend(retries.get(&run).into_iter().flatten());
                lineage.first.insert(run, *first);
                runs.push(run);
            }
            lineage.runs.insert(*first, runs);
        }
        Self { repeated, ..lineage }
    }

    /// The oldest known run of this job.
    #[must_use]
    pub fn first(&self, id: JobId) -> JobId {
        self.first.get(&id).copied().unwrap_or(id)
    }

    /// The newest run of this job.
    #[must_use]
    pub fn newest(&self, id: JobId) -> JobId {
        self.runs.get(&self.first(id)).and_then(|runs| runs.last()).copied().unwrap_or(id)
    }

    /// The newest run that goes back to this very run.
    #[must_use]
    pub fn newest_from(&self, mut id: JobId) -> JobId {
        while let Some(retry) = self.retries(id).first() {
            id = *retry;
        }
        id
    }

    /// All runs of this job, oldest first.
    #[must_use]
    pub fn runs(&self, id: JobId) -> Vec<JobId> {
        self.runs.get(&self.first(id)).cloned().unwrap_or_else(|| vec![id])
    }

    /// The jobs that repeat this very run, newest first.
    #[must_use]
    pub fn retries(&self, id: JobId) -> Vec<JobId> {
        let mut runs = self.runs(id);
        runs.retain(|run| self.repeated.get(run).is_some_and(|link| link.old == id));
        runs.reverse();
        runs
    }

    /// When the oldest job was accepted that [`Self::read`] has found.
    #[must_use]
    pub fn oldest_wall_ms(&self) -> Option<u64> {
        self.oldest_wall_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_runs_of_a_job_agree_on_their_order_also_if_a_clock_was_behind() {
        let pairs = [(7, 3), (5, 7), (5, 6), (20, 21)];
        let lineage = Lineage::of(pairs.map(|(old, new)| (JobId(old), JobId(new))));
        for run in [3, 5, 6, 7].map(JobId) {
            assert_eq!(lineage.runs(run), [5, 6, 7, 3].map(JobId));
            assert_eq!((lineage.first(run), lineage.newest(run)), (JobId(5), JobId(3)));
        }
        assert_eq!(lineage.retries(JobId(5)), [7, 6].map(JobId));
        let alone = JobId(9);
        assert_eq!(
            (lineage.first(alone), lineage.newest(alone), lineage.runs(alone)),
            (alone, alone, vec![alone])
        );
    }
}
