//! Retention of job history: what the leader proposes to forget. Ages are measured in cluster time, so a wrong clock deletes nothing.
//!
//! The longest retention of all members applies, so that a change of the leader deletes nothing that the former one kept.

use alloc::collections::BTreeMap;

use protocol::limits::{FORGET_JOBS, KEEP_BYTES, KEEP_FILES_MS, KEEP_JOBS, KEEP_MS};
use protocol::{Command, NodeId, NodeLoad, Offer, shared_settings};

use crate::leader::Master;
use crate::ledger::Ledger;
use crate::ledger::ended_jobs::EndMark;
use crate::limits::UNKNOWN_RETENTION_MS;

/// Limits of the history. Whatever exceeds one of them is forgotten, oldest end first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// Longest time since a job's end, in cluster time.
    pub keep_ms: u64,
    /// Most ended jobs.
    pub keep_jobs: u64,
    /// Most bytes of ended jobs, approximately.
    pub keep_bytes: u64,
    /// Longest time since a job's end for which it keeps its stored files.
    pub keep_files_ms: u64,
}

impl Default for Retention {
    fn default() -> Self {
        Self { keep_ms: KEEP_MS, keep_jobs: KEEP_JOBS, keep_bytes: KEEP_BYTES, keep_files_ms: KEEP_FILES_MS }
    }
}

impl Retention {
    /// Adds this retention to the offer that a node reports.
    pub fn add_to(&self, offer: &mut Offer) {
        offer.set_retention([self.keep_ms, self.keep_jobs, self.keep_bytes, self.keep_files_ms]);
    }

    fn of(offer: &Offer) -> Option<Self> {
        let [keep_ms, keep_jobs, keep_bytes, keep_files_ms] = offer.retention()?;
        Some(Self { keep_ms, keep_jobs, keep_bytes, keep_files_ms })
    }

    /// A retention that keeps whatever one of the two keeps.
    fn longest(self, other: Self) -> Self {
        Self {
            keep_ms: self.keep_ms.max(other.keep_ms),
            keep_jobs: self.keep_jobs.max(other.keep_jobs),
            keep_bytes: self.keep_bytes.max(other.keep_bytes),
            keep_files_ms: self.keep_files_ms.max(other.keep_files_ms),
        }
    }
}

/// The last reported retention of each member. Every replica keeps it, because a leader that has failed does not report to the next.
#[derive(Clone, Debug, Default)]
pub struct MemberRetentions(BTreeMap<NodeId, Retention>);

impl MemberRetentions {
    /// Takes the values in a roster. A member without one keeps its last.
    pub fn update(&mut self, roster: &[NodeLoad]) {
        let mut known = BTreeMap::new();
        for node in roster {
            let earlier = self.0.get(&node.id).copied();
            if let Some(retention) = Retention::of(&node.offer).or(earlier) {
                known.insert(node.id, retention);
            }
        }
        self.0 = known;
    }
}

/// The leader's state about the retention of other members.
#[derive(Clone, Debug)]
pub(crate) struct RetentionState {
    members: MemberRetentions,
    /// Until this cluster time, nothing is forgotten while the retention of a member is not known.
    waits_until_ms: u64,
}

impl RetentionState {
    pub(crate) fn new(now_ms: u64) -> Self {
        Self {
            members: MemberRetentions::default(),
            waits_until_ms: now_ms.saturating_add(UNKNOWN_RETENTION_MS),
        }
    }
}

impl Ledger {
    /// The last end that is past this retention at the given cluster time, or `None` if there is nothing new to forget.
    #[must_use]
    pub fn past_retention(&self, retention: &Retention, now_ms: u64) -> Option<u64> {
        let bytes = self.totals.ended_bytes;
        let is_past = |mark: &EndMark| {
            mark.clock_ms.saturating_add(retention.keep_ms) <= now_ms
                || bytes - mark.bytes >= retention.keep_bytes
        };
        let by_mark = self.end_times.newest(is_past).map_or(0, |mark| mark.number);
        let upto = by_mark.max(self.last_end().saturating_sub(retention.keep_jobs)).min(self.unneeded_ends());
        (upto > self.retention_floor.upto).then_some(upto)
    }
}

impl Master {
    /// Sets what this node knows of the retention of the members.
    pub fn set_member_retentions(&mut self, members: &MemberRetentions) {
        self.retention.members.clone_from(members);
    }

    /// The longest retention of the members that can become the leader. `None` while this leader waits for that of one.
    fn retention_in_force(&self, ledger: &Ledger) -> Option<Retention> {
        let mut longest = self.settings.retention;
        if ledger.level() < shared_settings::LEVEL {
            return Some(longest);
        }
        for member in ledger.members() {
            if member.id == self.settings.me || ledger.is_ephemeral(member.id) {
                continue;
            }
            match self.retention.members.0.get(&member.id) {
                Some(retention) => longest = longest.longest(*retention),
                None if self.now_ms < self.retention.waits_until_ms => return None,
                None => {}
            }
        }
        Some(longest)
    }

    /// Proposes to end the retention of stored files.
    pub(crate) fn propose_forget_files(&mut self, ledger: &Ledger) {
        let Some(retention) = self.retention_in_force(ledger) else { return };
        let is_past = |mark: &EndMark| mark.clock_ms.saturating_add(retention.keep_files_ms) <= self.now_ms;
        let upto = ledger.end_times.newest(is_past).map_or(0, |mark| mark.number).min(ledger.unneeded_ends());
        if upto > ledger.files_floor().max(self.forgetting_files)
            && ledger.level() >= protocol::stored_file::LEVEL
        {
            self.forgetting_files = upto;
            self.push(Command::ForgetFiles { upto });
        }
    }

    /// Proposes to forget history that is past its retention, a limited number of jobs at a time.
    pub(crate) fn propose_forget(&mut self, ledger: &Ledger) {
        let after = ledger.retention_floor().upto;
        if self.forgetting == Some(after) {
            return;
        }
        let Some(retention) = self.retention_in_force(ledger) else { return };
        let past = ledger.past_retention(&retention, self.now_ms);
        self.forgetting = past.map(|_| after);
        if let Some(upto) = past {
            self.push(Command::Forget { after, upto: upto.min(after + FORGET_JOBS) });
        }
    }
}
