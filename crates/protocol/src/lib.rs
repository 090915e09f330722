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

pub mod adjustment;
pub mod attempt_details;
pub mod batch;
pub mod cache;
mod cache_rule;
pub mod codec;
pub mod command;
mod evaluation;
pub mod fact;
pub mod file_metadata;
pub mod ids;
pub mod job;
pub mod job_extensions;
pub mod lasting_failure;
pub mod level;
pub mod limits;
pub mod member;
pub mod message;
mod mutant;
mod outcome;
pub mod parents;
mod plain_text;
pub mod prefer;
pub mod recodex;
pub mod replica;
pub mod request;
pub mod requires;
pub mod schedule;
pub mod start_time;
mod states;
pub mod stored_file;
pub mod submit;
pub mod text_file;
pub mod text_values;
pub mod webhook;

pub use adjustment::Adjustment;
pub use attempt_details::{AttemptDetails, PlacementReason, ResultRejection};
pub use batch::{Batch, BatchRecord, BatchRound, FinalJob, RoundStart};
pub use cache_rule::{CacheKey, CacheRule, EarlierResult};
pub use command::{ClusterChange, Command, CommandBatch, Fire, ForwardId, LossCause};
pub use fact::{Fact, FactKind};
pub use file_metadata::FileMetadata;
pub use ids::{AttemptRef, Boot, ClusterId, JobId, NodeId, Revision};
pub use job::{Attempt, EndRecord, IfUnsatisfiable, Job, JobSpec};
pub use job_extensions::{JobExtensions, KeyLimits, RetryRule};
pub use level::LEVEL;
pub use member::{
    CERTIFICATE_HEADER, CHAOS_HEADER, FileLack, LAB_HEADER, LACKS_FOLDER_HEADER, LACKS_HEADER, LeaderTerm,
    Load, Member, NodeLoad, Offer, Progress, RESERVES_HEADER, closed_classes, outdated_nodes,
};
pub use message::{
    Dispatch, Envelope, ExpectedAttempts, Forward, LedgerCheckpoint, ResultVerdict, ToMaster, ToNode,
    WorkerReport,
};
pub use mutant::Mutant;
pub use outcome::{Outcome, StderrRun};
pub use parents::{Parent, ParentsVerdict, WantedEnd};
pub use plain_text::plain_text;
pub use replica::{ClusterSummary, LedgerStatus, WorkerSummary};
pub use request::{Answer, Refusal, Request};
pub use schedule::{
    CatchUp, Overlap, RecentSlot, Schedule, ScheduleChange, ScheduleOrder, ScheduleSpec, SlotOutcome,
};
pub use start_time::{StartTime, parse_time, text_of_time};
pub use states::{AttemptEnd, AttemptState, BatchCounts, FailureReason, JobState};
pub use stored_file::{FileKind, FileSum, StoredFile};
pub use text_values::{parse_milli, parse_ms, parse_seconds_or_duration_ms, text_of_bytes, text_of_milli};
pub use webhook::{BatchEnd, CallLoss, CallSubject, OwedCall, Webhook};
