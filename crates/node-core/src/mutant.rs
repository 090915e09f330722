//! Rules that are broken on purpose. For each, the simulator must report the invariant meant for it (`docs/verification.md`).

use worker::{Gateway, Worker};

use crate::core::LeaderSession;

/// Without the feature `mutants` no rule can be broken.
#[cfg(not(feature = "mutants"))]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mutant {}

/// A broken rule.
#[cfg(feature = "mutants")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mutant {
    /// A leader answers `accepted` when it proposes a job, before a majority has it.
    AckBeforeMajority,
    /// Votes and confirmations are sent before they are on disk.
    MessagesBeforeSync,
    /// A voter votes for every candidate of a term.
    VotesTwice,
    /// A leader acts before the first entry of its own term is applied.
    LeadBeforeOwnEntry,
    /// The next run accepts a torn last write as valid.
    TornTailTaken,
    /// After a failed sync, the process goes on as if the data were on disk.
    FailedSyncTrusted,
    /// A read accesses the ledger before a majority has confirmed the leader.
    ReadWithoutIndex,
    /// A node applies entries with its own wall time.
    OwnWallTime,
    /// A node accepts a leader's messages for an earlier session.
    EarlierSessionHeard,
    /// A later success overwrites an ended job's result.
    SecondResult,
    /// An ended job can be cancelled.
    CancelsEnded,
    /// A failure of a lost attempt counts as a failure of the running one.
    LateFailureCounts,
    /// The attempt after a lost one gets the same number.
    SameAttemptNumber,
    /// Only the gateway that first received an idempotency key knows it.
    KeyPerGateway,
    /// Some facts are not reported.
    SkipsFacts,
    /// A job limited to one attempt gets another one after the first was lost.
    OnceMore,
    /// A late result makes the cluster report a job's end to the front end again.
    TellsTwice,
    /// A job starts before the jobs that it waits for have ended.
    StartsBlocked,
    /// How a job ended is forgotten when it leaves the ledger, although others wait for it.
    ForgetsAwaited,
    /// A leader gives a running attempt to another worker after one missed report.
    RedispatchWhileHeld,
    /// A leader counts a slot as free as soon as its job has ended.
    SlotFreedByJobsEnd,
    /// A leader forgets the attempts that it sent to a worker since the worker's last report.
    OverCapacity,
    /// A leader does not take attempts from a worker that restarted.
    ForgetsRestarts,
    /// A leader ignores the limits that jobs of one key share.
    IgnoresShares,
    /// A leader follows its own clock instead of the median of the voters' clocks.
    OwnClock,
    /// A new leader does not look for jobs that wait for their time to start.
    ForgetsDelayed,
    /// A span of a schedule's time is settled again.
    FiresAgain,
    /// The retry of a job counts for its batch as one more item.
    CountsRetries,
    /// A leader raises the level of the cluster before all nodes are updated.
    LevelTooEarly,
    /// A leader records a call to a webhook as delivered before it is made.
    DeliveredUnsent,
    /// A worker ends its attempts when the leader changes.
    EndsWithLead,
    /// A worker reports a result for the wrong attempt.
    SwapsResults,
    /// A gateway reports an open request number as closed.
    FloorTooHigh,
}

#[cfg(feature = "mutants")]
impl Mutant {
    /// All mutants.
    pub const ALL: [Self; 33] = [
        Self::AckBeforeMajority,
        Self::MessagesBeforeSync,
        Self::VotesTwice,
        Self::LeadBeforeOwnEntry,
        Self::TornTailTaken,
        Self::FailedSyncTrusted,
        Self::ReadWithoutIndex,
        Self::OwnWallTime,
        Self::EarlierSessionHeard,
        Self::SecondResult,
        Self::CancelsEnded,
        Self::LateFailureCounts,
        Self::SameAttemptNumber,
        Self::KeyPerGateway,
        Self::SkipsFacts,
        Self::OnceMore,
        Self::TellsTwice,
        Self::StartsBlocked,
        Self::ForgetsAwaited,
        Self::RedispatchWhileHeld,
        Self::SlotFreedByJobsEnd,
        Self::OverCapacity,
        Self::ForgetsRestarts,
        Self::IgnoresShares,
        Self::OwnClock,
        Self::ForgetsDelayed,
        Self::FiresAgain,
        Self::CountsRetries,
        Self::LevelTooEarly,
        Self::DeliveredUnsent,
        Self::EndsWithLead,
        Self::SwapsResults,
        Self::FloorTooHigh,
    ];

    pub(crate) fn acks_early(this: Option<Self>) -> bool {
        this == Some(Self::AckBeforeMajority)
    }

    pub(crate) fn reads_at_once(this: Option<Self>) -> bool {
        this == Some(Self::ReadWithoutIndex)
    }

    pub(crate) fn accepts(this: Option<Self>, ours: LeaderSession, received: LeaderSession) -> bool {
        let ignored = this == Some(Self::EarlierSessionHeard);
        ours == if ignored { LeaderSession { session: ours.session, ..received } } else { received }
    }

    pub(crate) fn entry(
        this: Option<Self>,
        entry: protocol::CommandBatch,
        wall_ms: u64,
    ) -> protocol::CommandBatch {
        if this == Some(Self::OwnWallTime) { protocol::CommandBatch { wall_ms, ..entry } } else { entry }
    }

    pub(crate) fn of_consensus(this: Option<Self>) -> Option<consensus::Mutant> {
        match this? {
            Self::MessagesBeforeSync => Some(consensus::Mutant::MessagesBeforeSync),
            Self::VotesTwice => Some(consensus::Mutant::VotesTwice),
            Self::LeadBeforeOwnEntry => Some(consensus::Mutant::LeadBeforeOwnEntry),
            _ => None,
        }
    }

    pub(crate) fn of_master(this: Option<Self>) -> Option<master::Mutant> {
        match this? {
            Self::RedispatchWhileHeld => Some(master::Mutant::RedispatchWhileHeld),
            Self::SlotFreedByJobsEnd => Some(master::Mutant::SlotFreedByJobsEnd),
            Self::OverCapacity => Some(master::Mutant::OverCapacity),
            Self::ForgetsRestarts => Some(master::Mutant::ForgetsRestarts),
            Self::IgnoresShares => Some(master::Mutant::IgnoresShares),
            Self::OwnClock => Some(master::Mutant::OwnClock),
            Self::ForgetsDelayed => Some(master::Mutant::ForgetsDelayed),
            Self::LevelTooEarly => Some(master::Mutant::LevelTooEarly),
            Self::DeliveredUnsent => Some(master::Mutant::DeliveredUnsent),
            _ => None,
        }
    }

    pub(crate) fn ledger(this: Option<Self>) -> master::Ledger {
        let rule = match this {
            Some(Self::SecondResult) => master::LedgerMutant::SecondResult,
            Some(Self::CancelsEnded) => master::LedgerMutant::CancelsEnded,
            Some(Self::LateFailureCounts) => master::LedgerMutant::LateFailureCounts,
            Some(Self::SameAttemptNumber) => master::LedgerMutant::SameAttemptNumber,
            Some(Self::KeyPerGateway) => master::LedgerMutant::KeyPerGateway,
            Some(Self::SkipsFacts) => master::LedgerMutant::SkipsFacts,
            Some(Self::OnceMore) => master::LedgerMutant::OnceMore,
            Some(Self::TellsTwice) => master::LedgerMutant::TellsTwice,
            Some(Self::StartsBlocked) => master::LedgerMutant::StartsBlocked,
            Some(Self::ForgetsAwaited) => master::LedgerMutant::ForgetsAwaited,
            Some(Self::FiresAgain) => master::LedgerMutant::FiresAgain,
            Some(Self::CountsRetries) => master::LedgerMutant::CountsRetries,
            _ => return master::Ledger::new(),
        };
        master::Ledger::with_mutant(rule)
    }

    pub(crate) fn worker(this: Option<Self>, worker: Worker) -> Worker {
        worker.with_mutant(match this {
            Some(Self::EndsWithLead) => Some(worker::Mutant::EndsWithLead),
            Some(Self::SwapsResults) => Some(worker::Mutant::SwapsResults),
            _ => None,
        })
    }

    pub(crate) fn gateway(this: Option<Self>) -> Gateway {
        Gateway::new().with_floor_too_high(this == Some(Self::FloorTooHigh))
    }
}

#[cfg(not(feature = "mutants"))]
impl Mutant {
    pub(crate) fn acks_early(_: Option<Self>) -> bool {
        false
    }

    pub(crate) fn reads_at_once(_: Option<Self>) -> bool {
        false
    }

    pub(crate) fn accepts(_: Option<Self>, ours: LeaderSession, received: LeaderSession) -> bool {
        ours == received
    }

    pub(crate) fn entry(_: Option<Self>, entry: protocol::CommandBatch, _: u64) -> protocol::CommandBatch {
        entry
    }

    pub(crate) fn of_consensus(_: Option<Self>) -> Option<consensus::Mutant> {
        None
    }

    pub(crate) fn ledger(_: Option<Self>) -> master::Ledger {
        master::Ledger::new()
    }

    pub(crate) fn worker(_: Option<Self>, worker: Worker) -> Worker {
        worker
    }

    pub(crate) fn gateway(_: Option<Self>) -> Gateway {
        Gateway::new()
    }
}
