//! The states of jobs and attempts, and the reasons for failures. [`crate::job`] shows how a job passes through them.

use serde::{Deserialize, Serialize};

/// State of a job. The last three are final.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum JobState {
    /// Waits until `not_before`: the job's start time, or the end of the pause before its next attempt.
    Scheduled,
    /// Waits for other jobs, which it names in `after` or `input_from`.
    Blocked,
    /// Waits for a worker. No attempt is active.
    Queued,
    /// An attempt is assigned to a worker.
    Running,
    /// Ended successfully, with exactly one result.
    Succeeded,
    /// Ended by a failure. `reason` and `result.error` say why.
    Failed,
    /// Ended by a user's request.
    Cancelled,
}

impl JobState {
    /// Every state, in the order for display.
    pub const ALL: [Self; 7] = [
        Self::Scheduled,
        Self::Blocked,
        Self::Queued,
        Self::Running,
        Self::Succeeded,
        Self::Failed,
        Self::Cancelled,
    ];

    /// The states of a job that has yet to start an attempt.
    pub const WAITING: [Self; 3] = [Self::Scheduled, Self::Blocked, Self::Queued];
    /// The states of a job that has not ended.
    pub const OPEN: [Self; 4] = [Self::Scheduled, Self::Blocked, Self::Queued, Self::Running];
    /// The states of a job that has ended without success, and so can be retried.
    pub const UNSUCCESSFUL: [Self; 2] = [Self::Failed, Self::Cancelled];

    /// Whether the state is final: no command changes the job any more.
    #[must_use]
    pub fn is_terminal(self) -> bool {
        matches!(self, Self::Succeeded | Self::Failed | Self::Cancelled)
    }

    /// The name in the public interfaces.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Scheduled => "scheduled",
            Self::Blocked => "blocked",
            Self::Queued => "queued",
            Self::Running => "running",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Cancelled => "cancelled",
        }
    }
}

/// Why a job or an attempt failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FailureReason {
    /// The program ended with a code other than 0, could not be started, or left out a file of `outputs`.
    Exit,
    /// The program was ended by a signal that Understudy did not send.
    Signal,
    /// The program ran longer than `timeout`.
    Timeout,
    /// The program printed nothing for longer than `quiet_limit`.
    Quiet,
    /// The program was killed because it used more than `memory`.
    Memory,
    /// `max_lost` attempts were lost, as when their nodes fail.
    Lost,
    /// The job did not start by the time of `expires`.
    Expired,
    /// A job that it depends on did not end as required.
    Dependency,
    /// No connected node could run the job, and `if_unsatisfiable` is `fail`.
    Unsatisfiable,
    /// The results of other jobs that it needs are missing, deleted, in conflict or too many, or one of its
    /// secrets was removed.
    Input,
}

impl FailureReason {
    /// All reasons.
    pub const ALL: [Self; 10] = [
        Self::Exit,
        Self::Signal,
        Self::Timeout,
        Self::Quiet,
        Self::Memory,
        Self::Lost,
        Self::Expired,
        Self::Dependency,
        Self::Unsatisfiable,
        Self::Input,
    ];

    /// The name in the public interfaces.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Exit => "exit",
            Self::Signal => "signal",
            Self::Timeout => "timeout",
            Self::Quiet => "quiet",
            Self::Memory => "memory",
            Self::Lost => "lost",
            Self::Expired => "expired",
            Self::Dependency => "dependency",
            Self::Unsatisfiable => "unsatisfiable",
            Self::Input => "input",
        }
    }
}

/// State of an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AttemptState {
    /// Assigned to a worker, without a result so far.
    Running,
    /// Succeeded, and gave the job its result.
    Succeeded,
    /// Failed. `reason` says why.
    Failed,
    /// Its worker was silent for too long or restarted.
    Lost,
    /// Another attempt ended the job first.
    Superseded,
    /// The job was cancelled.
    Cancelled,
}

impl AttemptState {
    /// The name in the public interfaces.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Lost => "lost",
            Self::Superseded => "superseded",
            Self::Cancelled => "cancelled",
        }
    }
}

/// The end of an attempt, as reported by its worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AttemptEnd {
    /// Exit code 0.
    Success,
    /// Any other end.
    Failure(FailureReason),
}

/// Numbers of the items of a batch by the state of their newest job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchCounts {
    /// Not ended.
    pub open: u32,
    /// Ended successfully.
    pub succeeded: u32,
    /// Failed.
    pub failed: u32,
    /// Cancelled.
    pub cancelled: u32,
}

impl BatchCounts {
    /// The number of items whose newest job is in this state. All open states have one number.
    pub fn of(&mut self, state: JobState) -> &mut u32 {
        match state {
            JobState::Scheduled | JobState::Blocked | JobState::Queued | JobState::Running => &mut self.open,
            JobState::Succeeded => &mut self.succeeded,
            JobState::Failed => &mut self.failed,
            JobState::Cancelled => &mut self.cancelled,
        }
    }

    /// The number of all items.
    #[must_use]
    pub fn items(self) -> u32 {
        self.open + self.succeeded + self.failed + self.cancelled
    }

    /// How the items ended together: as failed if one failed, else as cancelled if one was cancelled. `None`: some are open.
    #[must_use]
    pub fn end(self) -> Option<JobState> {
        match self {
            Self { open: 1.., .. } => None,
            Self { failed: 1.., .. } => Some(JobState::Failed),
            Self { cancelled: 1.., .. } => Some(JobState::Cancelled),
            _ => Some(JobState::Succeeded),
        }
    }
}

/// Why an attempt counts as lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LossCause {
    /// Its worker was silent for [`crate::limits::LIVENESS_MS`].
    Silent,
    /// Its worker restarted, which ended the attempt.
    Restarted,
    /// The attached worker did not answer in time. A later answer still counts.
    Late,
    /// The attached worker that had the attempt disconnected or was removed.
    WorkerGone,
    /// Its worker returned it before it started, because another one could start it at once.
    NotStarted,
    /// Its worker had to exit and ended it when the time limit was over.
    Abandoned,
    /// The kernel killed its program because the node had no memory left.
    OutOfMemory,
    /// The supervisor process of its program was killed.
    Unsupervised,
    /// A user has requeued its job.
    Requested,
}
