//! Facts: events that the ledger records. Log lines, events and metrics about jobs are made only from facts.

use alloc::string::String;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

use crate::adjustment::Adjustment;
use crate::ids::{AttemptRef, JobId, NodeId, Revision};
use crate::job::states::{BatchCounts, FailureReason, JobState, LossCause};
use crate::member::LeaderTerm;
use crate::schedule::{RecentSlot, ScheduleChange};
use crate::webhook::{CallLoss, CallSubject};

/// A recorded event. It has the same content and number on every node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fact {
    /// Number of the fact from 1, without gaps.
    pub number: u64,
    /// Revision of the ledger at that point.
    pub rev: Revision,
    /// The leader's wall time, milliseconds since 1970.
    pub wall_ms: u64,
    /// The event.
    pub kind: FactKind,
}

/// The kinds of events.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FactKind {
    /// A job was accepted.
    Accepted {
        /// The job.
        job: JobId,
        /// The node that received the request. 0 if a schedule made the job.
        gateway: NodeId,
    },
    /// An attempt was assigned. It may be sent to the worker only now.
    Assigned {
        /// The attempt.
        attempt: AttemptRef,
        /// The node that it was assigned to.
        node: NodeId,
    },
    /// An attempt ended, and with it the job.
    Finished {
        /// The attempt.
        attempt: AttemptRef,
        /// The node that ran it.
        node: NodeId,
        /// `succeeded` or `failed`.
        state: JobState,
        /// The reason, if it failed.
        reason: Option<FailureReason>,
    },
    /// An attempt failed, and the job will be tried again.
    Failed {
        /// The attempt.
        attempt: AttemptRef,
        /// The node that ran it.
        node: NodeId,
        /// The reason.
        reason: FailureReason,
        /// Cluster time before which the job is not assigned again.
        not_before_ms: u64,
    },
    /// A worker was lost. The job waits for another one, or has failed after too many losses (`state`).
    Requeued {
        /// The lost attempt.
        attempt: AttemptRef,
        /// The node that had it.
        node: NodeId,
        /// Why the attempt counts as lost.
        cause: LossCause,
        /// `queued`, `scheduled`, or `failed` after too many losses.
        state: JobState,
    },
    /// A result of an attempt that no longer counts was recorded with the attempt.
    Superseded {
        /// The attempt.
        attempt: AttemptRef,
        /// The node that sent the result.
        node: NodeId,
    },
    /// A job was cancelled.
    Cancelled {
        /// The job.
        job: JobId,
    },
    /// A job ended because it will never run.
    Expired {
        /// The job.
        job: JobId,
        /// The reason.
        reason: FailureReason,
    },
    /// The job's time to start has come, or its pause after a failure is over.
    Released {
        /// The job.
        job: JobId,
    },
    /// A node joined, or has a new boot number or address.
    Joined {
        /// The node.
        node: NodeId,
        /// Its name.
        name: String,
    },
    /// The required number of voters was in sync, so jobs are accepted.
    Opened,
    /// A node is no longer a member.
    Left {
        /// The node.
        node: NodeId,
    },
    /// The job history was removed up to here.
    Forgotten {
        /// Number of the last end that was removed.
        upto: u64,
    },
    /// The cluster was recovered manually from one node's disk.
    Recovered {
        /// The new epoch.
        epoch: u32,
        /// The node whose disk was used.
        node: NodeId,
        /// The name of that node, or its id if it was no longer a member.
        name: String,
    },
    /// The draining of a node started or ended. It gets no new attempts meanwhile.
    Drained {
        /// The node.
        node: NodeId,
        /// Whether it is draining.
        draining: bool,
    },
    /// The worker that runs an attempt connected to another node, or to a new run of the same node.
    Adopted {
        /// The attempt.
        attempt: AttemptRef,
        /// The node that the worker is connected to now.
        node: NodeId,
        /// State of the job: `running`, or unchanged if another attempt is running.
        state: JobState,
    },
    /// The acceptance of ReCodEx evaluations was stopped or resumed.
    Frozen {
        /// Whether it is stopped.
        frozen: bool,
    },
    /// Too many calls to a ReCodEx front end were pending, so the oldest was given up.
    CallDropped {
        /// Number of the call ([`crate::recodex::FrontEndCall::number`]).
        call: u64,
    },
    /// All nodes are updated: the level of the cluster has risen ([`crate::level`]).
    Upgraded {
        /// The new level.
        level: u16,
    },
    /// A user changed a schedule.
    ScheduleChanged {
        /// The schedule.
        name: String,
        /// The change.
        change: ScheduleChange,
    },
    /// A slot of a schedule got its job, or has none. The job has a fact of its own, which comes first.
    Slot {
        /// The schedule.
        schedule: String,
        /// The slot.
        slot: RecentSlot,
    },
    /// A node leads the cluster from here on.
    Led(LeaderTerm),
    /// All jobs of a batch have ended. This happens once in each round.
    BatchEnded {
        /// The batch.
        batch: JobId,
        /// The round that ended.
        round: u32,
        /// How it ended.
        state: JobState,
        /// The items.
        counts: BatchCounts,
    },
    /// The result of an earlier, identical job ended this one. It never ran.
    Answered {
        /// The job.
        job: JobId,
        /// The earlier job.
        by: JobId,
    },
    /// A call to a webhook was given up.
    CallLost {
        /// Number of the call ([`crate::OwedCall::number`]).
        call: u64,
        /// What had ended.
        about: CallSubject,
        /// Host of the webhook.
        host: String,
        /// Why the call was given up.
        cause: CallLoss,
    },
    /// Calendar time went back, because it had followed a clock that was ahead. No other fact is earlier than the one before it.
    TimeCorrected {
        /// How far.
        back_ms: u64,
    },
    /// A user held or released a waiting job, or changed its priority.
    Adjusted {
        /// The job.
        job: JobId,
        /// The change.
        adjustment: Adjustment,
        /// The priority that the job had until then.
        priority_before: u8,
    },
    /// A node has restarted, and its new run has taken over a running attempt.
    Continued {
        /// The attempt.
        attempt: AttemptRef,
        /// The node.
        node: NodeId,
    },
    /// A user [updated](crate::update) a job. The values are in the job, because they can be large.
    Updated {
        /// The job.
        job: JobId,
        /// The names of the fields that have changed.
        fields: Vec<String>,
        /// The time limit that the job has now.
        timeout_ms: Option<u64>,
    },
}

impl FactKind {
    /// The job that the fact is about. `None` if it is about no single job.
    #[must_use]
    pub fn job(&self) -> Option<JobId> {
        match self {
            Self::Accepted { job, .. }
            | Self::Cancelled { job }
            | Self::Expired { job, .. }
            | Self::Released { job }
            | Self::Adjusted { job, .. }
            | Self::Updated { job, .. }
            | Self::Answered { job, .. } => Some(*job),
            Self::Assigned { attempt, .. }
            | Self::Finished { attempt, .. }
            | Self::Failed { attempt, .. }
            | Self::Requeued { attempt, .. }
            | Self::Superseded { attempt, .. }
            | Self::Continued { attempt, .. }
            | Self::Adopted { attempt, .. } => Some(attempt.job),
            Self::Joined { .. }
            | Self::Opened
            | Self::Left { .. }
            | Self::Forgotten { .. }
            | Self::Recovered { .. }
            | Self::Drained { .. }
            | Self::Frozen { .. }
            | Self::CallDropped { .. }
            | Self::Upgraded { .. }
            | Self::ScheduleChanged { .. }
            | Self::Slot { .. }
            | Self::Led(_)
            | Self::BatchEnded { .. }
            | Self::CallLost { .. }
            | Self::TimeCorrected { .. } => None,
        }
    }
}
