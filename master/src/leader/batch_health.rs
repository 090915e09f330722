//! Pauses a node for a batch whose jobs keep failing there, while they do not on another node. A node that fails fast always has a
//! free slot, and would get nearly all of them.
//!
//! While the other nodes are busy with one batch, they show nothing about the next. So a node that is paused for a batch is also
//! paused for others that it keeps failing, as long as some node has not failed those.
//!
//! After the pause the node gets one job as a trial. A success ends the pause, and so does an attempt that runs much longer than the
//! failed ones did. After a failure the next pause is longer.
//!
//! The items of a chunk count like jobs.
//!
//! The records live in the leader's memory, until the batch ends. The next leader starts without them.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use protocol::chunk_rounds::ItemCounts;
use protocol::leader_headers::BatchPause;
use protocol::{
    AttemptEnd, AttemptRef, AttemptState, JobId, JobSpec, Mutant, NodeId, NodeLoad, Outcome, failed_nodes,
};

use crate::leader::Master;
use crate::leader::placement::FailingNodes;
use crate::leader::requests::attempt_of;
use crate::leader::roster::RosterNode;
use crate::ledger::Ledger;
use crate::limits::{
    BATCH_PAUSE_FACTOR, BATCH_PAUSE_MOST_MS, BATCH_PAUSE_MS, FAILURES_AFTER_SUCCESS, FAILURES_BEFORE_SUCCESS,
    HEALTH_RECORDS, OUTLAST_MARGIN_MS, PAUSES_SHOWN, REVIEWED_BATCHES,
};

/// Names both possible causes of a node's pause, and says how to end it.
#[must_use]
pub fn pause_advice(node: &str) -> String {
    format!(
        "the inputs or the node may be at fault; a pause ends when a job succeeds there, \
         and `understudy drain {node} && understudy undrain {node}` tries the next one now"
    )
}

/// How the latest attempts of one batch have ended on one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FailureStreak {
    /// Any attempt has succeeded.
    pub has_success: bool,
    /// Failed attempts since the last success.
    pub failures: u32,
}

impl FailureStreak {
    /// Counts the attempt that has ended next.
    pub fn add(&mut self, is_success: bool) {
        self.has_success |= is_success;
        self.failures = if is_success { 0 } else { self.failures.saturating_add(1) };
    }

    /// Whether the node keeps failing.
    #[must_use]
    pub fn is_failing(self) -> bool {
        self.failures >= if self.has_success { FAILURES_AFTER_SUCCESS } else { FAILURES_BEFORE_SUCCESS }
    }

    /// Whether the node shows that the batch's jobs can succeed.
    #[must_use]
    pub fn is_succeeding(self) -> bool {
        self.has_success && self.failures < FAILURES_BEFORE_SUCCESS
    }
}

/// One batch on one node. Times are cluster time.
#[derive(Clone, Copy, Debug, Default)]
struct NodeRecord {
    streak: FailureStreak,
    /// When the first attempt of the streak failed.
    failing_since_ms: u64,
    /// How long the longest attempt of the streak ran.
    longest_ms: u64,
    failed_trials: u32,
    paused_until_ms: u64,
    /// The node has restarted or was drained since the pause began.
    may_be_repaired: bool,
}

impl NodeRecord {
    /// Counts the failures of one attempt. `is_paused` tells whether the node is paused for the batch.
    fn add_failures(&mut self, failures: u32, started_ms: u64, now_ms: u64, is_paused: bool) {
        if self.streak.failures == 0 {
            self.failing_since_ms = now_ms;
        }
        self.streak.failures = self.streak.failures.saturating_add(failures);
        self.longest_ms = self.longest_ms.max(now_ms.saturating_sub(started_ms));
        if !self.streak.is_failing() || now_ms < self.paused_until_ms {
            return;
        }
        if is_paused && started_ms >= self.paused_until_ms {
            self.failed_trials = self.failed_trials.saturating_add(1);
        }
        let pause_ms = BATCH_PAUSE_MS.saturating_mul(BATCH_PAUSE_FACTOR.saturating_pow(self.failed_trials));
        self.may_be_repaired = false;
        self.paused_until_ms = now_ms + pause_ms.min(BATCH_PAUSE_MOST_MS);
    }

    /// Returns true if an attempt that began within the streak has run twice as long as any failed one, and `margin_ms` more.
    fn is_outlasted(&self, mut starts_ms: impl Iterator<Item = u64>, now_ms: u64, margin_ms: u64) -> bool {
        let least_ms = 2 * self.longest_ms + margin_ms;
        starts_ms
            .any(|start_ms| start_ms >= self.failing_since_ms && now_ms.saturating_sub(start_ms) >= least_ms)
    }

    fn pause(&self, mut starts_ms: impl Iterator<Item = u64>, now_ms: u64) -> BatchPause {
        let has_trial = starts_ms.any(|start_ms| start_ms >= self.paused_until_ms);
        if now_ms < self.paused_until_ms || has_trial {
            BatchPause::Paused
        } else if now_ms < self.paused_until_ms + BATCH_PAUSE_MOST_MS && !self.may_be_repaired {
            BatchPause::TrialDue
        } else {
            BatchPause::TrialOverdue
        }
    }
}

/// When the attempts of a batch began that a node holds. None if the node is lost.
fn starts_ms(peer: Option<&RosterNode>, batch: JobId) -> impl Iterator<Item = u64> {
    let slots = peer.filter(|peer| peer.is_available()).into_iter().flat_map(|peer| peer.slots().values());
    slots.filter_map(move |slot| {
        (slot.spec.as_ref()?.extensions.batch == Some(batch)).then_some(slot.since_ms)
    })
}

/// How the open batches fare on each node.
#[derive(Clone, Debug, Default)]
pub(crate) struct BatchHealth {
    /// By batch and node. At most [`HEALTH_RECORDS`]; those of the oldest batch are dropped.
    records: BTreeMap<(JobId, NodeId), NodeRecord>,
    /// The batches with a failing streak, and what follows from their records.
    watched: BTreeMap<JobId, FailingNodes>,
    /// The paused nodes, each with a watched batch in which another node does better.
    outdone: BTreeSet<(NodeId, JobId)>,
    /// The batch with which the next review begins, if the last one has not reached the end.
    review_from: Option<JobId>,
}

impl BatchHealth {
    /// The nodes that keep failing the jobs of this job's batch.
    pub(crate) fn failing(&self, spec: &JobSpec) -> &FailingNodes {
        const NONE: &FailingNodes = &BTreeMap::new();
        spec.extensions.batch.and_then(|batch| self.watched.get(&batch)).unwrap_or(NONE)
    }

    pub(crate) fn forget_batch(&mut self, batch: JobId) {
        let nodes: Vec<NodeId> = self.records_of(batch).map(|(node, _)| node).collect();
        for node in nodes {
            self.records.remove(&(batch, node));
        }
        self.unwatch(batch);
    }

    fn unwatch(&mut self, batch: JobId) -> Option<FailingNodes> {
        let failing = self.watched.remove(&batch)?;
        for node in failing.keys() {
            self.outdone.remove(&(*node, batch));
        }
        Some(failing)
    }

    fn is_outdone(&self, node: NodeId) -> bool {
        self.outdone.range((node, JobId(0))..=(node, JobId(u128::MAX))).next().is_some()
    }

    fn record(&self, batch: JobId, node: NodeId) -> NodeRecord {
        self.records.get(&(batch, node)).copied().unwrap_or_default()
    }

    /// Adds the pauses to the nodes of a roster.
    pub(crate) fn add_pauses(&self, roster: &mut [NodeLoad]) {
        let with_pauses = self.watched.iter().filter(|(_, failing)| failing.values().any(Option::is_some));
        for (batch, failing) in with_pauses.take(PAUSES_SHOWN) {
            for line in roster.iter_mut() {
                if let Some(Some(pause)) = failing.get(&line.id) {
                    line.offer.add_pause(*batch, *pause);
                }
            }
        }
    }

    fn records_of(&self, batch: JobId) -> impl Iterator<Item = (NodeId, &NodeRecord)> {
        let all = self.records.range((batch, NodeId(0))..=(batch, NodeId(u64::MAX)));
        all.map(|((_, node), record)| (*node, record))
    }
}

impl Master {
    /// Counts a result when it arrives, so that the assignments in the same log entry know of it.
    pub(crate) fn count_result(&mut self, ledger: &Ledger, attempt: AttemptRef, outcome: &Outcome) {
        let Some(spec) = ledger.spec(attempt.job) else { return };
        let Some(batch) = spec.extensions.batch else { return };
        let Some(known) = attempt_of(ledger, attempt) else { return };
        // An attempt that was cancelled or requeued fails because it is stopped.
        let is_own_end = known.state == AttemptState::Running && !known.details.is_requeued;
        if !is_own_end || ledger.level() < failed_nodes::LEVEL || !spec.avoids_failed_nodes() {
            return;
        }
        let health = &mut self.batch_health;
        if health.records.len() >= HEALTH_RECORDS
            && let Some(((oldest, _), _)) = health.records.first_key_value()
        {
            health.forget_batch(*oldest);
        }
        let failing = health.watched.get(&batch);
        let is_paused = failing.is_some_and(|failing| matches!(failing.get(&known.node), Some(Some(_))));
        let record = health.records.entry((batch, known.node)).or_default();
        let before = *record;
        let counts = match outcome.round {
            _ if outcome.end == AttemptEnd::Success => ItemCounts { succeeded: 1, failed_in_a_row: 0 },
            Some(round) => round.counts,
            None => ItemCounts::ONE_FAILURE,
        };
        let is_success = counts.succeeded > 0;
        if is_success {
            *record = NodeRecord::default();
            record.streak.add(true);
        }
        if counts.failed_in_a_row > 0 {
            let started_ms = known.details.started_clock_ms.unwrap_or(self.now_ms);
            record.add_failures(counts.failed_in_a_row, started_ms, self.now_ms, is_paused && !is_success);
        }
        // A review looks at all nodes, so it is left out where one more success or failure changes nothing.
        let is_same = match is_success {
            true => record.streak == before.streak && !record.streak.is_failing(),
            false => before.streak.is_failing() && record.paused_until_ms == before.paused_until_ms,
        };
        if !is_same && (failing.is_some() || record.streak.is_failing()) {
            self.review_batch(batch);
        }
    }

    /// An assignment can be a trial, or the first job of the batch on a better node.
    pub(crate) fn count_assignment(&mut self, spec: &JobSpec, node: NodeId) {
        let failing = self.batch_health.failing(spec);
        let is_trial = matches!(failing.get(&node), Some(Some(_)));
        let may_begin_pauses = !failing.contains_key(&node) && failing.values().any(Option::is_none);
        if let Some(batch) = spec.extensions.batch.filter(|_| is_trial || may_begin_pauses) {
            self.review_batch(batch);
        }
    }

    /// Follows the time and the nodes. Called each second.
    pub(crate) fn review_batches(&mut self) {
        let health = &mut self.batch_health;
        let next = health.watched.range(health.review_from.unwrap_or(JobId(0))..);
        let mut batches: Vec<JobId> = next.map(|(batch, _)| *batch).take(REVIEWED_BATCHES + 1).collect();
        health.review_from = if batches.len() > REVIEWED_BATCHES { batches.pop() } else { None };
        for batch in batches {
            self.review_batch(batch);
        }
    }

    /// Makes the trials of a node due, because it may have been repaired: it has restarted, or its drain has ended.
    pub(crate) fn shorten_pauses(&mut self, node: NodeId) {
        for batch in self.batch_health.watched.keys() {
            if let Some(record) = self.batch_health.records.get_mut(&(*batch, node)) {
                record.paused_until_ms = record.paused_until_ms.min(self.now_ms);
                record.failed_trials = 0;
                record.may_be_repaired = true;
            }
        }
    }

    fn review_batch(&mut self, batch: JobId) {
        let before = self.batch_health.unwatch(batch);
        let (health, now_ms) = (&self.batch_health, self.now_ms);
        let has_better = self.peers.values().any(|peer| self.does_better(peer, batch));
        let is_untried = |peer: &RosterNode| {
            peer.is_available() && health.record(batch, peer.status.id).streak.failures == 0
        };
        let has_untried = self.peers.values().any(is_untried);
        let mut failing = FailingNodes::new();
        let mut has_streak = false;
        for (node, record) in health.records_of(batch).filter(|(_, record)| record.streak.is_failing()) {
            has_streak = true;
            let peer = self.peers.get(&node);
            if record.is_outlasted(starts_ms(peer, batch), now_ms, OUTLAST_MARGIN_MS) {
                continue;
            }
            let is_paused = has_better || (has_untried && health.is_outdone(node));
            let is_paused = is_paused && !self.breaks(Mutant::NeverPauses);
            failing.insert(node, is_paused.then(|| record.pause(starts_ms(peer, batch), now_ms)));
        }
        if before.as_ref() != Some(&failing) {
            self.queue.wake();
        }
        if has_better {
            self.batch_health.outdone.extend(failing.keys().map(|node| (*node, batch)));
        }
        if has_streak {
            self.batch_health.watched.insert(batch, failing);
        }
    }

    /// Returns true if the node succeeds in the batch, or runs a job of it that has outlasted its failures.
    fn does_better(&self, peer: &RosterNode, batch: JobId) -> bool {
        let record = self.batch_health.record(batch, peer.status.id);
        let margin_ms = if record.streak.failures < FAILURES_BEFORE_SUCCESS { 0 } else { OUTLAST_MARGIN_MS };
        record.streak.is_succeeding()
            || record.is_outlasted(starts_ms(Some(peer), batch), self.now_ms, margin_ms)
    }
}
