//! The waiting jobs of one priority. Their submitters are served by share, and in rounds if shares are equal.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Bound;

use super::positions::PositionSet;
use super::shares::Shares;
use super::{QueuePosition, QueueScan};
use crate::limits::{IDLE_SUBMITTERS, REQUIREMENTS_TRIED};

/// The jobs of one priority.
#[derive(Clone, Debug, Default)]
pub(super) struct PriorityLevel {
    /// The round in which the last job was started.
    round: u64,
    queues: BTreeMap<Arc<str>, SubmitterQueue>,
    /// Submitters with a job that can be scanned. The lowest rank is next.
    ranks: BTreeSet<SubmitterRank>,
    /// Rounds of submitters whose last job left the queue without starting. The job may return at once: a new job is
    /// removed and added again when its `Submit` command is applied.
    idle_rounds: BTreeMap<Arc<str>, u64>,
}

/// Rank of a submitter: by its share, then by its round, then by the position of its oldest job.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct SubmitterRank {
    share: u64,
    round: u64,
    oldest: QueuePosition,
    submitter: Arc<str>,
}

/// Progress of a scan in one priority. Everything before it has been skipped.
#[derive(Clone, Debug, Default)]
pub(super) struct ScanProgress {
    rank: Option<SubmitterRank>,
    heads: BTreeMap<Arc<str>, (QueuePosition, u64)>,
}

impl ScanProgress {
    /// Returns to the first submitter. Jobs that were skipped stay skipped.
    pub(super) fn rewind(&mut self) {
        self.rank = None;
    }
}

/// The jobs of one submitter.
#[derive(Clone, Debug)]
struct SubmitterQueue {
    submitter: Arc<str>,
    /// A copy of [`Shares::of`].
    share: u64,
    /// The round in which its next job starts.
    round: u64,
    /// It runs as many jobs as it may.
    is_at_limit: bool,
    groups: BTreeMap<u64, GroupQueue>,
    /// The first job of each group that is not held back, with the number of its requirements.
    heads: BTreeSet<(QueuePosition, u64)>,
}

/// Jobs of one submitter with equal requirements. Never empty.
#[derive(Clone, Debug, Default)]
struct GroupQueue {
    jobs: PositionSet,
    held_back: bool,
}

impl SubmitterQueue {
    /// The submitter's share, round and oldest job that can be scanned. Returns `None` if there is no such job.
    fn rank(&self) -> Option<(u64, u64, QueuePosition)> {
        self.heads.first().filter(|_| !self.is_at_limit).map(|(oldest, _)| (self.share, self.round, *oldest))
    }

    /// Changes one group and updates its entry in `heads`. Removes an empty group.
    fn change(&mut self, requirements_id: u64, change: impl FnOnce(&mut GroupQueue)) {
        let group = self.groups.entry(requirements_id).or_default();
        let head = |group: &GroupQueue| group.jobs.first().filter(|_| !group.held_back);
        let before = head(group);
        change(group);
        let (after, empty) = (head(group), group.jobs.is_empty());
        if before != after {
            before.map(|position| self.heads.remove(&(position, requirements_id)));
            self.heads.extend(after.map(|position| (position, requirements_id)));
        }
        if empty {
            self.groups.remove(&requirements_id);
        }
    }
}

impl PriorityLevel {
    /// Adds a job. Returns the shared name of its submitter, and whether the job is the first of its group.
    pub(super) fn insert(
        &mut self,
        submitter: &str,
        requirements_id: u64,
        position: QueuePosition,
        shares: &Shares,
    ) -> (Arc<str>, bool) {
        let mut first = false;
        let insert = |queue: &mut SubmitterQueue| {
            queue.change(requirements_id, |group| {
                first = group.jobs.is_empty();
                group.jobs.insert(position);
            });
            Arc::clone(&queue.submitter)
        };
        let name = match self.queues.get_mut(submitter) {
            Some(queue) => Self::update_rank(&mut self.ranks, queue, insert),
            None => {
                let known = self.idle_rounds.remove_entry(submitter);
                let (name, round) = known.unwrap_or_else(|| (Arc::from(submitter), self.round + 1));
                let (round, submitter) = (round.max(self.round), Arc::clone(&name));
                let queue = SubmitterQueue {
                    share: shares.of(&name),
                    submitter,
                    round,
                    is_at_limit: false,
                    groups: BTreeMap::new(),
                    heads: BTreeSet::new(),
                };
                Self::update_rank(&mut self.ranks, self.queues.entry(name).or_insert(queue), insert)
            }
        };
        (name, first)
    }

    /// Moves a job to another position in its group. Returns false if it was not there.
    pub(super) fn reorder(
        &mut self,
        submitter: &str,
        requirements_id: u64,
        before: QueuePosition,
        after: QueuePosition,
    ) -> bool {
        let mut found = false;
        self.change(submitter, |queue| {
            queue.change(requirements_id, |group| found = group.jobs.replace(before, after));
        });
        found
    }

    /// Removes a job. `starts` tells whether the job starts, which ends its submitter's turn. Returns true if it was
    /// the last of its group.
    pub(super) fn remove(
        &mut self,
        submitter: &str,
        requirements_id: u64,
        position: QueuePosition,
        starts: bool,
    ) -> bool {
        let (mut found, mut last) = (false, false);
        let round = self.change(submitter, |queue| {
            queue.change(requirements_id, |group| {
                found = group.jobs.remove(position);
                last = found && group.jobs.is_empty();
            });
            queue.round
        });
        if !found {
            return false;
        }
        if starts {
            self.end_turn(submitter, round.unwrap_or(0));
        } else if let Some(round) = round.filter(|_| !self.queues.contains_key(submitter)) {
            if self.idle_rounds.len() >= IDLE_SUBMITTERS {
                self.idle_rounds.pop_first();
            }
            self.idle_rounds.insert(Arc::from(submitter), round);
        }
        if self.queues.is_empty() {
            self.idle_rounds.clear();
        }
        last
    }

    /// Moves a submitter whose job starts to the next round. A submitter that could not start jobs for some rounds
    /// starts one as soon as possible, but does not make up for the missed rounds.
    fn end_turn(&mut self, submitter: &str, round: u64) {
        if round > self.round {
            self.round = round;
            self.idle_rounds.retain(|_, idle| *idle >= round);
        }
        let next = self.round + 1;
        self.change(submitter, |queue| queue.round = next);
    }

    pub(super) fn set_share(&mut self, submitter: &str, share: u64) {
        self.change(submitter, |queue| queue.share = share);
    }

    pub(super) fn set_at_limit(&mut self, submitter: &str, is_at_limit: bool) {
        self.change(submitter, |queue| queue.is_at_limit = is_at_limit);
    }

    pub(super) fn contains(&self, submitter: &str, requirements_id: u64, position: QueuePosition) -> bool {
        let group = self.queues.get(submitter).and_then(|queue| queue.groups.get(&requirements_id));
        group.is_some_and(|group| group.jobs.contains(position))
    }

    /// Sets whether a group is held back.
    pub(super) fn hold_back(&mut self, submitter: &str, requirements_id: u64, held_back: bool) {
        if self.queues.get(submitter).is_some_and(|queue| queue.groups.contains_key(&requirements_id)) {
            self.change(submitter, |queue| {
                queue.change(requirements_id, |group| group.held_back = held_back)
            });
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.ranks.is_empty()
    }

    /// The first job that the scan has not skipped. Returns `None` if there is none or no steps are left.
    pub(super) fn first(
        &self,
        progress: &mut ScanProgress,
        scan: &mut QueueScan,
    ) -> Option<(QueuePosition, u64, Arc<str>)> {
        let from = progress.rank.take().map_or(Bound::Unbounded, Bound::Included);
        for rank in self.ranks.range((from, Bound::Unbounded)) {
            progress.rank = Some(rank.clone());
            let queue = self.queues.get(&rank.submitter).filter(|_| scan.spend_steps(1))?;
            let from = progress.heads.get(&rank.submitter).copied();
            let mut last = None;
            for head in queue.heads.range((from.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded))
            {
                if !scan.is_ruled_out(head.1) || !scan.spend_steps(1) {
                    break;
                }
                last = Some(*head);
            }
            if let Some(last) = last {
                progress.heads.insert(Arc::clone(&rank.submitter), last);
            }
            let from = last.or(from).map_or(Bound::Unbounded, Bound::Excluded);
            if let Some((position, requirements_id)) = queue.heads.range((from, Bound::Unbounded)).next() {
                return Some((*position, *requirements_id, Arc::clone(&rank.submitter)));
            }
        }
        None
    }

    /// The first `most` jobs with these requirements: the oldest of each submitter by rank, then the second oldest, and so on.
    pub(super) fn first_with(&self, requirements_id: u64, most: usize) -> Vec<(Arc<str>, QueuePosition)> {
        let mut found = Vec::new();
        for rank in self.ranks.iter().take(REQUIREMENTS_TRIED) {
            let group = self.queues.get(&rank.submitter).and_then(|queue| queue.groups.get(&requirements_id));
            let Some(group) = group.filter(|group| !group.held_back) else { continue };
            for (round, position) in group.jobs.iter().take(most).enumerate() {
                found.push((round, &rank.submitter, position));
            }
        }
        found.sort_by_key(|(round, ..)| *round);
        found.truncate(most);
        found.into_iter().map(|(_, submitter, position)| (Arc::clone(submitter), position)).collect()
    }

    /// Changes a submitter's jobs and updates its rank. Removes a submitter without jobs.
    fn change<T>(&mut self, submitter: &str, change: impl FnOnce(&mut SubmitterQueue) -> T) -> Option<T> {
        let queue = self.queues.get_mut(submitter)?;
        let changed = Self::update_rank(&mut self.ranks, queue, change);
        if queue.groups.is_empty() {
            self.queues.remove(submitter);
        }
        Some(changed)
    }

    /// Changes a submitter's jobs and updates its rank.
    fn update_rank<T>(
        ranks: &mut BTreeSet<SubmitterRank>,
        queue: &mut SubmitterQueue,
        change: impl FnOnce(&mut SubmitterQueue) -> T,
    ) -> T {
        let before = queue.rank();
        let changed = change(queue);
        let after = queue.rank();
        if before != after {
            let rank = |(share, round, oldest)| SubmitterRank {
                share,
                round,
                oldest,
                submitter: Arc::clone(&queue.submitter),
            };
            before.map(|key| ranks.remove(&rank(key)));
            ranks.extend(after.map(rank));
        }
        changed
    }
}
