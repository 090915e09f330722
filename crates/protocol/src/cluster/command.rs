//! Commands that a leader writes to the log. Each command names the state that it expects. If that is no longer true,
//! applying the command changes nothing: *apply decides, propose only asks.*
//!
//! Compatibility: commands stay in the log forever, in postcard encoding. New variants may be added at the end, and
//! new fields only in new variants. Never reorder, rename or remove any. A new one needs a new [`crate::level`].

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::absence::Silence;
use crate::adjustment::Adjustment;
use crate::attempt_details::PlacementReason;
use crate::batch::{Batch, BatchRound};
use crate::cluster::cluster_change::ClusterChange;
use crate::codec::{self, DecodeError};
use crate::ids::{Boot, ClusterId, JobId, NodeId};
use crate::inputs::Resolution;
use crate::job::JobSpec;
use crate::job::outcome::Outcome;
use crate::job::states::{FailureReason, LossCause};
use crate::limits::ENTRY_COMMANDS;
use crate::people::PeopleChange;
use crate::recodex::RecodexCommand;
use crate::schedule::ScheduleOrder;
use crate::update::JobSetting;
use crate::webhook::CallLoss;

/// One entry of the log: all commands that waited when the leader wrote it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommandBatch {
    /// Cluster time in milliseconds. Only ticks of leaders advance it, and it never runs backwards.
    pub clock_ms: u64,
    /// Calendar time in milliseconds since 1970: the median of the voters' clocks. May run backwards.
    pub wall_ms: u64,
    /// The term of the leader that wrote it.
    pub term: u64,
    /// The commands, in order.
    pub commands: Vec<Command>,
}

impl CommandBatch {
    /// Decodes an entry like [`codec::decode`], but payloads of at least `long_bytes` share the memory of `data`
    /// instead of being copied.
    ///
    /// # Errors
    /// As [`codec::decode`].
    pub fn read(data: &Bytes, long_bytes: usize) -> Result<Self, DecodeError> {
        codec::check_size(data)?;
        let ((clock_ms, wall_ms, term, count), mut rest) =
            codec::decode_first::<(u64, u64, u64, usize)>(data)?;
        let payload = |bytes: &[u8]| match bytes.len() >= long_bytes {
            true => data.slice_ref(bytes),
            false => Bytes::copy_from_slice(bytes),
        };
        let mut commands = Vec::with_capacity(count.min(ENTRY_COMMANDS));
        for _ in 0..count {
            let (command, remaining) = Command::read(rest, payload)?;
            commands.push(command);
            rest = remaining;
        }
        if rest.is_empty() { Ok(Self { clock_ms, wall_ms, term, commands }) } else { Err(codec::LEFT_OVER) }
    }
}

/// A change of the ledger, proposed by a leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Accepts a job. If its idempotency key or the gateway's request number is known, nothing changes and the
    /// recorded answer is given again.
    Submit {
        /// The id, chosen by the gateway.
        job: JobId,
        /// The specification.
        spec: Arc<JobSpec>,
        /// The user's idempotency key.
        key: Option<String>,
        /// SHA-256 of the request. Distinguishes a repeated request from another one with the same key.
        fingerprint: [u8; 32],
        /// The forwarded request, so that a repetition is recognised.
        origin: ForwardId,
    },
    /// [`Command::AssignWithReason`] of earlier versions, without the reason for the placement.
    Assign {
        /// The job.
        job: JobId,
        /// Number of the new attempt.
        attempt: u32,
        /// The node that is to run it.
        node: NodeId,
        /// The boot number of that node.
        boot: Boot,
    },
    /// [`Command::FinishByRule`] of earlier versions. Under their rules a job is tried again after any failure, and
    /// the doubled pause has no random part.
    Finish {
        /// The job.
        job: JobId,
        /// Number of the attempt.
        attempt: u32,
        /// The node that ran it.
        node: NodeId,
        /// The result.
        outcome: Arc<Outcome>,
    },
    /// Takes an attempt back from a lost worker. Expects it to be the running one.
    Requeue {
        /// The job.
        job: JobId,
        /// Number of the attempt.
        attempt: u32,
        /// Why the attempt counts as lost.
        cause: LossCause,
    },
    /// Cancels an open job.
    Cancel {
        /// The job.
        job: JobId,
    },
    /// Ends a job that will never run, or not again. Expects it to be open and not running. For `expired`, also expects that the
    /// latest time to start has passed before any attempt.
    Expire {
        /// The job.
        job: JobId,
        /// `expired`, `unsatisfiable`, or the reason of the last failure.
        reason: FailureReason,
    },
    /// Returns a job to the queue when the pause after a failure is over. Expects the state `scheduled`.
    Release {
        /// The job.
        job: JobId,
    },
    /// Changes the cluster itself.
    Configure(ClusterChange),
    /// Removes the jobs that ended first from the job history, together with their keys. Expects that the last
    /// removal ended at `after`, that `upto` is higher by at most [`crate::limits::FORGET_JOBS`], and that this many
    /// jobs have ended.
    Forget {
        /// Number of the last end that was removed before.
        after: u64,
        /// Number of the last end to remove.
        upto: u64,
    },
    /// Accepts all jobs of a batch or none. Repetitions are recognised and answered as for `Submit`.
    SubmitAll {
        /// The jobs and their common key.
        batch: Arc<Batch>,
        /// The forwarded request.
        origin: ForwardId,
    },
    /// Continues the cluster from one node's disk after the loss of a majority of its voters. Expects `epoch - 1`
    /// earlier recoveries. Written only by `understudy recover`, never proposed by a leader.
    Recover {
        /// The new epoch.
        epoch: u32,
        /// The node whose disk is used.
        node: NodeId,
        /// The previous id of the cluster. Nodes that still use it are refused.
        previous: ClusterId,
    },
    /// Assigns attempt `attempt` to a node. Expects the job to be `queued` and not held, with `attempt - 1` attempts. A job
    /// with `at_most_once` must not have had any.
    AssignWithReason {
        /// The job.
        job: JobId,
        /// Number of the new attempt.
        attempt: u32,
        /// The node that is to run it.
        node: NodeId,
        /// The boot number of that node.
        boot: Boot,
        /// The reason for the placement.
        reason: PlacementReason,
    },
    /// Records the end of an attempt. Expects the attempt to exist on that node. The first success of an open job
    /// wins; a failure counts only for the current attempt. The job's own rule decides whether it is tried again
    /// after a failure ([`crate::RetryRule`]).
    FinishByRule {
        /// The job.
        job: JobId,
        /// Number of the attempt.
        attempt: u32,
        /// The node that ran it.
        node: NodeId,
        /// The result.
        outcome: Arc<Outcome>,
    },
    /// A ReCodEx command that is not a job. Repetitions are recognised and answered as for `Submit`.
    Recodex {
        /// The command.
        command: RecodexCommand,
        /// The forwarded request.
        origin: ForwardId,
    },
    /// Queues a job that has waited since its acceptance. Expects the state `scheduled` or `blocked` without attempts,
    /// and that everything it waits for has come. If one of its parents ended otherwise than wanted, the job ends as failed.
    Ready {
        /// The job.
        job: JobId,
    },
    /// Makes, changes or removes a schedule, or makes a job of it. Repetitions are recognised and answered as for `Submit`.
    Schedule {
        /// The change.
        order: ScheduleOrder,
        /// The forwarded request.
        origin: ForwardId,
    },
    /// Settles a span of time for a schedule. Expects that the schedule has not changed since `change`, is not paused and is
    /// settled up to `after_ms`, and that the span has passed. If the queue has no room for a job, it does nothing.
    /// A span without slots up to [`crate::Schedule::settled_by_pause_ms`] ends a pause whose time is over.
    Fire(Fire),
    /// Accepts all jobs that begin a round of a batch, or none. For a retry, expects that the round before has ended and is the
    /// last one. Repetitions are recognised and answered as for `Submit`.
    SubmitBatch {
        /// The jobs, and what begins with them.
        round: Arc<BatchRound>,
        /// The forwarded request.
        origin: ForwardId,
    },
    /// Cancels all open jobs of a batch. Repetitions are recognised and answered as for `Submit`.
    CancelBatch {
        /// The batch.
        batch: JobId,
        /// The forwarded request.
        origin: ForwardId,
    },
    /// Settles calls to webhooks ([`crate::webhook`]). Expects that they are owed; others are ignored.
    SettleCalls {
        /// Numbers of the calls that the receiver has settled: it took them, or their address is gone.
        delivered: Vec<u64>,
        /// Numbers of the calls that are given up.
        lost: Vec<(u64, CallLoss)>,
    },
    /// Like [`Command::FinishByRule`], but a failure is final, whatever the job's rule allows: another attempt would fail in the
    /// same way ([`crate::lasting_failure`]).
    FinishFinal {
        /// The job.
        job: JobId,
        /// Number of the attempt.
        attempt: u32,
        /// The node that ran it.
        node: NodeId,
        /// The result.
        outcome: Arc<Outcome>,
    },
    /// Takes the calendar time of the ledger back: it is far ahead of the clocks of a majority of the voters.
    CorrectTime {
        /// The latest of those clocks, in milliseconds since 1970.
        wall_ms: u64,
    },
    /// Changes a job that waits, or requeues one that runs. Repetitions are recognised and answered as for
    /// `Submit`, so a late one does not undo a later change.
    Adjust {
        /// The job.
        job: JobId,
        /// The change.
        adjustment: Adjustment,
        /// The forwarded request.
        origin: ForwardId,
    },
    /// Ends the retention of the stored files of the jobs that ended first ([`crate::stored_file`]). Expects that `upto` is higher than
    /// before, and that this many jobs have ended.
    ForgetFiles {
        /// Number of the last end whose job no longer keeps its files.
        upto: u64,
    },
    /// Records that the gateway is about to restart: its attempts are waited for ([`crate::absence::RESTART_WAIT_MS`]). Expects that
    /// the gateway's run is the member's, else the answer is `NotFound`.
    Restart {
        /// The forwarded request.
        origin: ForwardId,
    },
    /// Moves the running attempts of earlier runs of the gateway to its current one. Expects the same as `Restart`.
    Adopt {
        /// The first of these runs.
        since: Boot,
        /// The forwarded request.
        origin: ForwardId,
    },
    /// Records the silence of a member whose attempts are waited for.
    Silent {
        /// The member.
        node: NodeId,
        /// `None` ends the silence.
        silence: Option<Silence>,
    },
    /// Changes nothing, but its entry brings the cluster time to the ledger.
    KeepTime,
    /// Changes people or invitations. Repetitions are recognised and answered as for `Submit`.
    People {
        /// The change.
        change: PeopleChange,
        /// The forwarded request.
        origin: ForwardId,
    },
    /// [Resolves](crate::inputs) jobs. Expects of each that it is blocked and waits for nothing else; others are ignored.
    Resolve {
        /// The jobs.
        jobs: Arc<Vec<(JobId, Resolution)>>,
        /// The forwarded request.
        origin: ForwardId,
    },
    /// Sets or removes a secret. Repetitions are recognised and answered as for `Submit`.
    Secret {
        /// The change.
        change: crate::secret::SecretChange,
        /// The forwarded request.
        origin: ForwardId,
    },
    /// Changes fields of an open job, all or none. Repetitions are recognised and answered as for `Submit`.
    Update {
        /// The job.
        job: JobId,
        /// The new values.
        settings: Arc<Vec<JobSetting>>,
        /// Whether they may exceed the limits of the job's submitter.
        is_admin: bool,
        /// The forwarded request.
        origin: ForwardId,
    },
    /// Changes nothing.
    #[cfg(feature = "next-level")]
    Note {
        /// Any text.
        text: String,
    },
}

/// A span of time of a schedule, and what becomes of its slots. An empty span, without slots, gives the first waiting slot its
/// job, and expects that the previous job has ended. Times are in milliseconds since 1970.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fire {
    /// The schedule.
    pub name: String,
    /// [`crate::Schedule::change`], as the leader knew it.
    pub change: u64,
    /// End of the previous span.
    pub after_ms: u64,
    /// End of this span.
    pub upto_ms: u64,
    /// Slots in the span that get a job, oldest first.
    pub slots: Vec<u64>,
    /// Number of other slots in the span.
    pub missed: u64,
}

/// The fields of a [`Command::Submit`], with a payload that borrows from the input.
type Submit<'a> = (JobId, JobSpec<&'a [u8]>, Option<String>, [u8; 32], ForwardId);

impl Command {
    /// The job that this command changes. `None` if it concerns no single job.
    #[must_use]
    pub fn job(&self) -> Option<JobId> {
        match self {
            Self::Submit { job, .. }
            | Self::Assign { job, .. }
            | Self::AssignWithReason { job, .. }
            | Self::Finish { job, .. }
            | Self::FinishByRule { job, .. }
            | Self::FinishFinal { job, .. }
            | Self::Requeue { job, .. }
            | Self::Cancel { job }
            | Self::Expire { job, .. }
            | Self::Release { job }
            | Self::Adjust { job, .. }
            | Self::Update { job, .. }
            | Self::Ready { job } => Some(*job),
            Self::SubmitAll { batch, .. } => Some(batch.first),
            Self::SubmitBatch { round, .. } => Some(round.jobs.first),
            Self::Schedule { order, .. } => order.job(),
            Self::Configure(_)
            | Self::Forget { .. }
            | Self::Recover { .. }
            | Self::Recodex { .. }
            | Self::CancelBatch { .. }
            | Self::Fire(_)
            | Self::SettleCalls { .. }
            | Self::ForgetFiles { .. }
            | Self::Restart { .. }
            | Self::Adopt { .. }
            | Self::Silent { .. }
            | Self::KeepTime
            | Self::People { .. }
            | Self::Secret { .. }
            | Self::Resolve { .. }
            | Self::CorrectTime { .. } => None,
            #[cfg(feature = "next-level")]
            Self::Note { .. } => None,
        }
    }

    /// The jobs that this command submits together.
    #[must_use]
    pub fn batch(&self) -> Option<&Batch> {
        match self {
            Self::SubmitAll { batch, .. } => Some(batch),
            Self::SubmitBatch { round, .. } => Some(&round.jobs),
            _ => None,
        }
    }

    /// The level that the cluster gets by this command. `None`: it keeps its own.
    #[must_use]
    pub fn raised_level(&self) -> Option<u16> {
        match self {
            Self::Configure(ClusterChange::Level(level)) => Some(*level),
            _ => None,
        }
    }

    /// The lowest level of a cluster at which this command may be written ([`crate::level`]).
    #[must_use]
    pub fn level(&self) -> u16 {
        match self {
            Self::Submit { spec, .. } => spec.extensions.level(),
            Self::SubmitAll { batch, .. } => level_of(batch),
            Self::SubmitBatch { round, .. } => level_of(&round.jobs).max(1),
            Self::Configure(change) => change.level(),
            Self::Finish { outcome, .. } | Self::FinishByRule { outcome, .. } => outcome.level(),
            Self::Requeue { cause: LossCause::Requested, .. } => crate::adjustment::REQUEUE_LEVEL,
            Self::Assign { .. }
            | Self::Requeue { .. }
            | Self::Cancel { .. }
            | Self::Expire { .. }
            | Self::Release { .. }
            | Self::Forget { .. }
            | Self::Recover { .. }
            | Self::Recodex { .. } => 0,
            Self::AssignWithReason { reason, .. } => reason.level(),
            Self::Schedule { order: ScheduleOrder::Put { schedule, .. }, .. } => {
                schedule.job.extensions.level().max(1)
            }
            Self::Schedule { order: ScheduleOrder::PauseUntil { .. }, .. } => {
                crate::schedule::PAUSE_END_LEVEL
            }
            Self::Schedule { order: ScheduleOrder::RunBy { .. }, .. } => crate::schedule::STARTED_BY_LEVEL,
            Self::Ready { .. }
            | Self::Schedule { .. }
            | Self::Fire(_)
            | Self::CancelBatch { .. }
            | Self::SettleCalls { .. } => 1,
            Self::FinishFinal { .. } => crate::lasting_failure::LEVEL,
            Self::CorrectTime { .. } => crate::level::CORRECTION_LEVEL,
            Self::Adjust { adjustment: Adjustment::Requeue(_), .. } => crate::adjustment::REQUEUE_LEVEL,
            Self::Adjust { .. } => crate::adjustment::LEVEL,
            Self::ForgetFiles { .. } => crate::stored_file::LEVEL,
            Self::Restart { .. } | Self::Adopt { .. } => crate::level::RESTART_LEVEL,
            Self::Silent { .. } | Self::KeepTime => crate::absence::LEVEL,
            Self::People { .. } => crate::people::LEVEL,
            Self::Secret { .. } => crate::secret::LEVEL,
            Self::Resolve { .. } => crate::inputs::LEVEL,
            Self::Update { .. } => crate::update::LEVEL,
            #[cfg(feature = "next-level")]
            Self::Note { .. } => crate::LEVEL,
        }
    }

    /// Decodes the first command in these bytes. `payload` converts the payload of a `Submit`. Also returns the remaining bytes.
    fn read(bytes: &[u8], payload: impl Fn(&[u8]) -> Bytes) -> Result<(Self, &[u8]), DecodeError> {
        // An encoded command begins with the number of its variant.
        let (0_u32, rest) = codec::decode_first(bytes)? else { return codec::decode_first(bytes) };
        let ((job, spec, key, fingerprint, origin), rest) = codec::decode_first::<Submit<'_>>(rest)?;
        let payload = payload(spec.payload);
        let spec = Arc::new(spec.with_payload(payload));
        Ok((Self::Submit { job, spec, key, fingerprint, origin }, rest))
    }
}

/// The lowest level of a cluster that may have all these jobs.
fn level_of(batch: &Batch) -> u16 {
    batch.specs.iter().map(|spec| spec.extensions.level()).max().unwrap_or(0)
}

/// Identifies the forwarded request that a command came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ForwardId {
    /// The node that received the request.
    pub gateway: NodeId,
    /// The boot number of that node.
    pub boot: Boot,
    /// Number of the request at that node.
    pub number: u64,
    /// The lowest number that is still open at that node. Answers for lower ones are dropped.
    pub floor: u64,
}
