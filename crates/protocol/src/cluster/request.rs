//! Requests of a gateway to the leader, and their answers.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

use crate::adjustment::Adjustment;
use crate::batch::{Batch, BatchRound};
use crate::ids::{Boot, JobId, NodeId};
use crate::inputs::Resolution;
use crate::job::JobSpec;
use crate::member::Member;
use crate::people::PeopleChange;
use crate::recodex::RecodexCommand;
use crate::schedule::ScheduleOrder;
use crate::update::JobSetting;

/// A request that only the leader can handle.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Accept a job.
    Submit {
        /// The id, chosen by the gateway.
        job: JobId,
        /// The checked specification, with defaults.
        spec: Arc<JobSpec>,
        /// The user's idempotency key.
        key: Option<String>,
        /// SHA-256 of the parsed request, before defaults.
        fingerprint: [u8; 32],
    },
    /// Cancel an open job.
    Cancel {
        /// The job.
        job: JobId,
    },
    /// Add a node to the members, or update its boot number and addresses.
    Join {
        /// The node.
        member: Member,
        /// The newest level that its program knows ([`crate::level`]).
        level: u16,
    },
    /// Transfer leadership.
    Transfer {
        /// The new leader. `None`: any suitable voter.
        to: Option<NodeId>,
    },
    /// Accept several jobs, all or none.
    SubmitAll(Batch),
    /// Start or end the draining of a node. It gets no new attempts meanwhile.
    Drain {
        /// The node.
        node: NodeId,
        /// Whether it is to be draining.
        draining: bool,
    },
    /// A ReCodEx request that is not a job.
    Recodex(RecodexCommand),
    /// Remove a node that left from the members. An ephemeral node names itself when it leaves.
    Forget {
        /// The node.
        node: NodeId,
    },
    /// Make, change or remove a schedule, or make a job of it. Needs level 1 of the cluster.
    Schedule(ScheduleOrder),
    /// Accept the jobs that begin a round of a batch, all or none. Needs level 1 of the cluster.
    SubmitBatch(BatchRound),
    /// Cancel all open jobs of a batch. Needs level 1 of the cluster.
    CancelBatch {
        /// The batch.
        batch: JobId,
    },
    /// Hold or release a waiting job, or change its priority. Needs level 2 of the cluster.
    Adjust {
        /// The job.
        job: JobId,
        /// The change.
        adjustment: Adjustment,
    },
    /// Propose a [`crate::Command::Forget`], whatever the retention is. The answer does not wait for its effect. Needs level 2 of
    /// the cluster.
    ForgetJobs {
        /// The last end that is forgotten already.
        after: u64,
        /// The last end to forget. Equal to `after`, it makes a log entry without effect.
        upto: u64,
    },
    /// Propose a [`crate::Command::ForgetFiles`], whatever the retention is. The answer does not wait for its effect. Needs level 2
    /// of the cluster.
    ForgetFiles {
        /// The last end whose job no longer keeps its files.
        upto: u64,
    },
    /// Propose a [`crate::Command::Restart`] for the gateway. Needs level 3 of the cluster.
    Restart,
    /// Propose a [`crate::Command::Adopt`] for the gateway. Needs level 3 of the cluster.
    Adopt {
        /// The first run whose attempts the gateway has taken over.
        since: Boot,
    },
    /// Like [`Request::Join`], for an ephemeral node. Needs level 3 of the cluster.
    JoinEphemeral {
        /// The node.
        member: Member,
        /// The newest level that its program knows.
        level: u16,
    },
    /// Change people or invitations. Needs level 3 of the cluster.
    People(PeopleChange),
    /// Propose a [`crate::Command::Resolve`]. Needs level 3 of the cluster.
    Resolve(Arc<Vec<(JobId, Resolution)>>),
    /// Set or remove a secret. Needs level 3 of the cluster.
    Secret(crate::secret::SecretChange),
    /// Propose a [`crate::Command::Update`]. Needs level 7 of the cluster.
    Update {
        /// The job.
        job: JobId,
        /// The new values.
        settings: Arc<Vec<JobSetting>>,
        /// Whether they may exceed the limits of the job's submitter.
        is_admin: bool,
    },
}

impl Request {
    /// The request of a node to join, whose program knows levels up to `level`.
    #[must_use]
    pub fn join(member: Member, level: u16, is_ephemeral: bool) -> Self {
        if is_ephemeral { Self::JoinEphemeral { member, level } } else { Self::Join { member, level } }
    }

    /// Whether this can be the answer to the request. Only a key or the id of an evaluation can lead to another job than its own.
    #[must_use]
    pub fn fits(&self, answer: &Answer) -> bool {
        let (own, may_replay) = match self {
            Self::Submit { job, spec, key, .. } => {
                (Some(job), key.is_some() || spec.extensions.recodex.is_some())
            }
            Self::SubmitAll(jobs) | Self::SubmitBatch(BatchRound { jobs, .. }) => {
                (Some(&jobs.first), jobs.key.is_some())
            }
            Self::Schedule(ScheduleOrder::Run { job, key, .. } | ScheduleOrder::RunBy { job, key, .. }) => {
                (Some(job), key.is_some())
            }
            _ => (None, false),
        };
        match answer {
            Answer::Accepted { job, replayed } | Answer::AllAccepted { first: job, replayed, .. } => {
                own == Some(job) || (*replayed && may_replay)
            }
            Answer::Done => own.is_none(),
            Answer::Refused(_) => true,
        }
    }

    /// The jobs that the request submits, or that its schedule is to make.
    #[must_use]
    pub fn jobs(&self) -> &[Arc<JobSpec>] {
        match self {
            Self::Submit { spec, .. } => core::slice::from_ref(spec),
            Self::SubmitAll(jobs) | Self::SubmitBatch(BatchRound { jobs, .. }) => &jobs.specs,
            Self::Schedule(ScheduleOrder::Put { schedule, .. }) => schedule.jobs(),
            _ => &[],
        }
    }

    /// The same jobs, to change them.
    pub fn jobs_mut(&mut self) -> &mut [Arc<JobSpec>] {
        match self {
            Self::Submit { spec, .. } => core::slice::from_mut(spec),
            Self::SubmitAll(jobs) | Self::SubmitBatch(BatchRound { jobs, .. }) => &mut jobs.specs,
            Self::Schedule(ScheduleOrder::Put { schedule, .. }) => Arc::make_mut(schedule).jobs_mut(),
            _ => &mut [],
        }
    }
}

/// The answer to a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// The job is accepted: it is on the disks of a majority.
    Accepted {
        /// The id of the job. If the key was known, that of the earlier one.
        job: JobId,
        /// Whether an earlier request with this key created the job.
        replayed: bool,
    },
    /// The request was carried out, or its result already existed.
    Done,
    /// The request was refused and has no effect.
    Refused(Refusal),
    /// All jobs of a batch are accepted.
    AllAccepted {
        /// The id of the first job. The others follow it.
        first: JobId,
        /// The number of jobs.
        jobs: u32,
        /// Whether an earlier request with this key created the jobs.
        replayed: bool,
    },
}

/// Why a request was refused. It has no effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// This node is not the leader.
    NotLeader,
    /// The number of voters required by `--expect` has never been in sync.
    Starting,
    /// The queue has reached its limit.
    Full,
    /// The idempotency key was used for another request.
    KeyReused {
        /// The job that the earlier request created.
        job: JobId,
    },
    /// The request comes from an earlier run of its gateway.
    Stale,
    /// A live node or a schedule already has this name.
    NameTaken {
        /// The name.
        name: String,
    },
    /// The job does not exist.
    NotFound,
    /// The job had already ended.
    Ended {
        /// The job.
        job: JobId,
    },
    /// The request is impossible, with the reason.
    Impossible(String),
    /// Voters lack a resource, or the submitter has too many open jobs, as described: jobs are refused until that ends.
    Short(String),
    /// The request is impossible at the moment, with the reason.
    NotNow(String),
    /// No connected worker could ever run this evaluation.
    NoWorker,
    /// The acceptance of evaluations is stopped.
    Frozen,
    /// The gateway has withdrawn the request.
    Withdrawn,
    /// A job in `after` is not in the ledger, and the gateway does not say how it ended. It has to look again.
    Unsettled {
        /// The job.
        parent: JobId,
    },
    /// The batch cannot be retried: it has open jobs, or another retry came first.
    BatchOpen {
        /// The batch.
        batch: JobId,
    },
    /// The job does not wait: a node has its attempt.
    Running {
        /// The job.
        job: JobId,
    },
}
