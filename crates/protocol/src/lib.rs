//! Types of jobs and of the cluster, the messages between nodes, and the limits of both.
//!
//! ```text
//!   a user's JSON ──submit──▶ JobSpec ──Request──▶ leader ──CommandBatch(…)──▶ every ledger ──▶ Fact
//!                                                   │  ▲
//!                                       ToNode ─────┘  └───── ToMaster        (the broker link)
//! ```
//!
//! **Decides:** what a job, an attempt, a command and a fact are, how they are encoded, and how large each may be.
//! **May not touch:** clocks, files, sockets, random sources (`no_std` enforces this). It holds no state.
//! **Driven by:** plain function calls and serde.
//! **Leaves out:** what a command does to the ledger (`master`), how a job runs (`worker`, `executor`), the JSON shown to
//! users (`node`).
//!
//! Read [`job`] first.
#![no_std]

extern crate alloc;

pub mod accounts;
pub mod client_shell;
pub mod closed_folders;
mod cluster;
pub mod codec;
pub mod copies;
pub mod founding;
pub mod ids;
pub mod job;
pub mod limits;
mod mutant;
pub mod packages;
pub mod prefer;
pub mod runs;
pub mod submit;
pub mod update;
pub mod warning;
pub mod why;
pub mod workdir_id;

pub use absence::{LostAfter, Silence};
pub use adjustment::Adjustment;
pub use attempt_details::figures::{self, Advantage, Comparison, NodeFigures};
pub use attempt_details::{AttemptDetails, PlacementReason, ResultRejection};
pub use batch::{Batch, BatchRecord, BatchRound, FinalJob, RoundStart};
pub use cluster::cluster_change::ClusterChange;
pub use cluster::protection::{self, Unprotected};
pub use cluster::{
    absence, command, fact, flow, hung_folders, leader_headers, level, member, message, node_names,
    numbering, people, placement_hints, quota, replica, request, secret, shared_settings,
};
pub use command::{Command, CommandBatch, Fire, ForwardId};
pub use fact::{Fact, FactKind};
pub use file_metadata::FileMetadata;
pub use ids::{AttemptRef, Boot, ClusterId, JobId, NodeId, Revision};
pub use inputs::Resolution;
pub use job::cache_rule::{CacheKey, CacheRule, EarlierResult};
pub use job::outcome::cause::{Cause, CauseKey};
pub use job::outcome::{Outcome, StderrRun};
pub use job::states::{AttemptEnd, AttemptState, BatchCounts, FailureReason, JobState, LossCause};
pub use job::{Attempt, BUILT_IN_CLASSES, EXEC_SCRIPT, EndRecord, IfUnsatisfiable, Job, JobSpec};
pub use job::{
    adjustment, attempt_details, batch, cache, file_metadata, job_extensions, lasting_failure, parents,
    pipeline, recodex, requires, schedule, sharing, start_time, stored_file, webhook,
};
pub use job_extensions::private_env::PrivateEnv;
pub use job_extensions::{JobExtensions, KeyLimits, RetryRule, chunk_rounds, failed_nodes, forced};
pub use level::LEVEL;
pub use member::{
    CERTIFICATE_HEADER, CHAOS_HEADER, FileLack, LAB_HEADER, LACKS_FOLDER_HEADER, LACKS_HEADER, LeaderTerm,
    Load, Member, NodeLoad, Offer, Progress, RESERVED_FOR_HEADER, RESERVES_HEADER, closed_classes,
    outdated_nodes,
};
pub use message::{
    Dispatch, Envelope, ExpectedAttempts, Forward, LedgerCheckpoint, ResultVerdict, ToMaster, ToNode,
    WorkerReport,
};
pub use mutant::Mutant;
pub use numbering::JobNumbering;
pub use packages::Packages;
pub use parents::{Parent, ParentsVerdict, WantedEnd};
pub use pipeline::{Pipeline, inputs, item, step};
pub use quota::{Quota, Quotas};
pub use replica::{ClusterSummary, LedgerStatus, WorkerSummary};
pub use request::{Answer, Refusal, Request};
pub use schedule::{
    CatchUp, Overlap, RecentSlot, Schedule, ScheduleChange, ScheduleOrder, ScheduleSpec, SlotOutcome,
};
pub use start_time::StartTime;
pub use stored_file::{FileKind, FileSum, StoredFile};
pub use update::{JobSetting, TimeLimit, sbatch};
pub use warning::{Warning, WarningCode};
pub use webhook::{BatchEnd, CallLoss, CallSubject, OwedCall, Webhook};
