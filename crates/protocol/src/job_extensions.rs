//! Fields of a job that were added after the first version. Only here may a [`crate::JobSpec`] grow.
//!
//! Jobs are stored in the log, in snapshots and in the job history, and sent over the broker link, in postcard
//! encoding. An additional field would make all stored jobs unreadable. The last field used to be `Option<JobId>`,
//! which begins with a byte 0 or 1. So 2 introduces a list of extensions, and new ones are added at the end
//! ([ADR 11](../../../docs/adr/0011-a-job-spec-that-grows.md)). A job without extensions has the same bytes as in the
//! first version.
//!
//! ```text
//!   0                 no extension
//!   1 id              only `retry_of`
//!   2 n extension…    anything else; an older program refuses it, because it would not run the job as requested
//! ```
//! A new extension also needs a line in [`JobExtensions::newer_fields`] and a fixture. It is refused until the cluster's level
//! allows it ([`crate::level`]), because until then a node may run an older program.

#[cfg(test)]
mod tests;

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize, Serializer};

use crate::cache::CacheRule;
use crate::ids::JobId;
use crate::level::CORRECTION_LEVEL;
use crate::parents::{Parent, ParentsVerdict};
use crate::recodex::Evaluation;
use crate::start_time::StartTime;
use crate::states::{FailureReason, JobState};
use crate::submit::CLIENT_FIELDS_LEVEL;
use crate::webhook::Webhook;

/// Fields of a job that were added after the first version.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "JobExtensionsWire")]
pub struct JobExtensions {
    /// The job that a user repeated by submitting this one.
    pub retry_of: Option<JobId>,
    /// Longest time without output of the program. `None`: no limit.
    pub quiet_limit_ms: Option<u64>,
    /// Countable resources of a node that the job holds while it runs, in thousandths.
    pub resources: BTreeMap<String, u64>,
    /// Limits that the job shares with others.
    pub limits: Option<KeyLimits>,
    /// After which failures the job is tried again. `None`: the default ([`RetryRule::default_rule`]).
    pub retry: Option<RetryRule>,
    /// Whether the job never gets a second attempt, whatever happened to the first.
    pub at_most_once: bool,
    /// Files that are written to the job's folder before it starts.
    pub files: BTreeMap<String, Bytes>,
    /// Files in the job's folder that belong to its result.
    pub outputs: Vec<String>,
    /// The evaluation, if a ReCodEx front end submitted the job.
    pub recodex: Option<Box<Evaluation>>,
    /// Existing folder on the node that the job runs in. `None`: a new one, which is removed afterwards.
    pub workdir: Option<String>,
    /// Executable files among `files`, sorted. Files that begin with `#!` are executable in any case.
    pub executables: Vec<String>,
    /// The earliest time to start the job. `None`: at once.
    pub start: Option<StartTime>,
    /// The latest time to start the first attempt. After it, the job fails as `expired`. `None`: no limit.
    pub expires: Option<StartTime>,
    /// The jobs that must end before this one starts.
    pub after: Vec<Parent>,
    /// The batch that the job belongs to.
    pub batch: Option<JobId>,
    /// Which earlier results may answer the job. `None`: it runs.
    pub cache: Option<Box<CacheRule>>,
    /// Who is told how the job ended.
    pub webhooks: Vec<Arc<Webhook>>,
    /// Who submitted the job. Empty if nobody said.
    pub user: String,
    /// Variables that a program added from the environment of its user. [`crate::JobSpec::env`] wins.
    pub client_env: BTreeMap<String, String>,
    /// Whether the program gets the home folder of the node's user.
    pub node_home: bool,
    /// Whether the node keeps all that the program prints for a while, not only the beginning and the end.
    pub whole_output: bool,
    /// How far the latest calendar time so far was ahead of the time when the job was accepted: a wrong clock had been corrected. Set
    /// by the ledger.
    pub clock_lead_ms: u64,
    /// Any text.
    #[cfg(feature = "next-level")]
    pub note: Option<String>,
}

impl JobExtensions {
    /// The fields in use that need a level of the cluster above 0 ([`crate::level`]): the name in a submission, and the
    /// level.
    pub fn newer_fields(&self) -> impl Iterator<Item = (&'static str, u16)> + use<> {
        // Destructured, so that a new field cannot be forgotten here.
        let Self {
            retry_of: _,
            quiet_limit_ms: _,
            resources: _,
            limits: _,
            retry: _,
            at_most_once: _,
            files: _,
            outputs: _,
            recodex: _,
            workdir: _,
            executables: _,
            start,
            expires,
            after,
            batch,
            cache,
            webhooks,
            user,
            client_env,
            node_home,
            whole_output,
            clock_lead_ms,
            #[cfg(feature = "next-level")]
            note,
        } = self;
        let start_name = if let Some(StartTime::At(_)) = start { "run_at" } else { "delay" };
        let fields = [
            (start.is_some(), start_name, 1),
            (expires.is_some(), "expires", 1),
            (!after.is_empty(), "after", 1),
            (batch.is_some(), "batch", 1),
            (cache.is_some(), "cache", 1),
            (!webhooks.is_empty(), "webhook", 1),
            (!user.is_empty(), "user", CLIENT_FIELDS_LEVEL),
            (!client_env.is_empty(), "client_env", CLIENT_FIELDS_LEVEL),
            (*node_home, "home", CLIENT_FIELDS_LEVEL),
            (*whole_output, "whole_output", CLIENT_FIELDS_LEVEL),
            (*clock_lead_ms > 0, "clock_lead", CORRECTION_LEVEL),
            #[cfg(feature = "next-level")]
            (note.is_some(), "note", 3),
        ];
        fields.into_iter().filter(|(is_used, _, _)| *is_used).map(|(_, name, level)| (name, level))
    }

    /// The lowest level of a cluster that may have such a job.
    #[must_use]
    pub fn level(&self) -> u16 {
        self.newer_fields().map(|(_, level)| level).max().unwrap_or(0)
    }

    /// The time before which a job that was accepted at `accepted_ms` may not start, in milliseconds since 1970. `None` if
    /// it may start at once: a time in the past means now.
    #[must_use]
    pub fn start_wall_ms(&self, accepted_ms: u64) -> Option<u64> {
        self.start.map(|start| start.wall_ms(accepted_ms)).filter(|at_ms| *at_ms > accepted_ms)
    }

    /// The state of a job that was accepted at `accepted_ms`: `blocked` until its parents have ended, and `scheduled` until its
    /// time to start. Parents that have ended otherwise than wanted block the job too, until the ledger ends it.
    #[must_use]
    pub fn first_state(&self, accepted_ms: u64) -> JobState {
        if ParentsVerdict::of(self.after.iter().copied()) != ParentsVerdict::Fulfilled {
            JobState::Blocked
        } else if self.start_wall_ms(accepted_ms).is_some() {
            JobState::Scheduled
        } else {
            JobState::Queued
        }
    }

    /// Whether calendar time decides when the job may start.
    #[must_use]
    pub fn has_times(&self) -> bool {
        self.start.is_some() || self.expires.is_some()
    }

    /// Size in bytes of the fields without a small fixed size, including an overhead per item.
    pub(crate) fn weight_bytes(&self) -> usize {
        let files: usize = self.files.iter().map(|(name, bytes)| name.len() + bytes.len() + 64).sum();
        let outputs: usize = self.outputs.iter().map(|name| name.len() + 24).sum();
        let resources: usize = self.resources.keys().map(|name| name.len() + 32).sum();
        let key = self.limits.as_ref().map_or(0, |key_limits| key_limits.key.len() + 48);
        let rule = self.retry.as_ref().map_or(0, |rule| rule.on.len() + rule.not_exit_codes.len() * 4 + 48);
        let recodex = self.recodex.as_ref().map_or(0, |evaluation| evaluation.weight_bytes());
        let executables: usize = self.executables.iter().map(|name| name.len() + 24).sum();
        let workdir = self.workdir.as_ref().map_or(0, String::len);
        // With the ledger's index of awaited jobs.
        let after = self.after.len() * 400;
        let cache = self.cache.as_ref().map_or(0, |rule| rule.weight_bytes());
        let webhooks: usize = self.webhooks.iter().map(|webhook| webhook.weight_bytes()).sum();
        let given = files + outputs + resources + key + rule + recodex + executables + workdir;
        let client_env: usize =
            self.client_env.iter().map(|(name, value)| name.len() + value.len() + 48).sum();
        given + after + cache + webhooks + self.user.len() + client_env
    }
}

/// Limits shared by all jobs with the same key, in the whole cluster and for all submitters. Each job has its own
/// values: it starts only while fewer than `concurrency` jobs of its key are running, and while fewer than `rate` of
/// the jobs with the same period have started in the last period (a sliding window). So jobs with different values
/// for the same key each follow their own.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct KeyLimits {
    /// The common key.
    pub key: String,
    /// Maximum number of these jobs that run at once.
    pub concurrency: Option<u32>,
    /// Maximum number of started attempts, and the period in milliseconds: one of [`crate::limits::RATE_PERIODS_MS`].
    pub rate: Option<(u32, u64)>,
}

/// After which failures a job is tried again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetryRule {
    /// The failure reasons after which the job is tried again.
    pub on: Vec<FailureReason>,
    /// Exit codes after which the job is not tried again.
    pub not_exit_codes: Vec<i32>,
}

impl RetryRule {
    /// The reasons that a rule may contain. Lost workers are counted separately.
    pub const REASONS: [FailureReason; 5] = [
        FailureReason::Exit,
        FailureReason::Signal,
        FailureReason::Timeout,
        FailureReason::Quiet,
        FailureReason::Memory,
    ];

    /// The default rule.
    #[must_use]
    pub fn default_rule() -> Self {
        Self { on: vec![FailureReason::Exit, FailureReason::Timeout], not_exit_codes: Vec::new() }
    }

    /// Whether the job is tried again after such a failure.
    #[must_use]
    pub fn covers(&self, reason: FailureReason, exit_code: Option<i32>) -> bool {
        let excepted = exit_code.is_some_and(|code| self.not_exit_codes.contains(&code));
        self.on.contains(&reason) && !(reason == FailureReason::Exit && excepted)
    }
}

/// The encoding. The order of the variants must not change.
#[derive(Serialize, Deserialize)]
enum JobExtensionsWire {
    Nothing,
    RetryOf(JobId),
    Extensions(Vec<JobExtension>),
}

/// One extension; at most one of each kind. New variants must be added at the end.
#[derive(Serialize, Deserialize)]
enum JobExtension {
    RetryOf(JobId),
    QuietLimit(u64),
    Resources(BTreeMap<String, u64>),
    Limits(KeyLimits),
    Retry(RetryRule),
    AtMostOnce,
    Files(BTreeMap<String, Bytes>),
    Outputs(Vec<String>),
    Recodex(Box<Evaluation>),
    Workdir(String),
    Executables(Vec<String>),
    Start(StartTime),
    Expires(StartTime),
    After(Vec<Parent>),
    Batch(JobId),
    Cache(Box<CacheRule>),
    Webhooks(Vec<Arc<Webhook>>),
    User(String),
    ClientEnv(BTreeMap<String, String>),
    NodeHome,
    WholeOutput,
    ClockLead(u64),
    #[cfg(feature = "next-level")]
    Note(String),
}

impl Serialize for JobExtensions {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // Destructured, so that a new field cannot be forgotten here.
        let JobExtensions {
            retry_of,
            quiet_limit_ms,
            resources,
            limits,
            retry,
            at_most_once,
            files,
            outputs,
            recodex,
            workdir,
            executables,
            start,
            expires,
            after,
            batch,
            cache,
            webhooks,
            user,
            client_env,
            node_home,
            whole_output,
            clock_lead_ms,
            #[cfg(feature = "next-level")]
            note,
        } = self;
        let added = [
            quiet_limit_ms.map(JobExtension::QuietLimit),
            (!resources.is_empty()).then(|| JobExtension::Resources(resources.clone())),
            limits.clone().map(JobExtension::Limits),
            retry.clone().map(JobExtension::Retry),
            at_most_once.then_some(JobExtension::AtMostOnce),
            (!files.is_empty()).then(|| JobExtension::Files(files.clone())),
            (!outputs.is_empty()).then(|| JobExtension::Outputs(outputs.clone())),
            recodex.clone().map(JobExtension::Recodex),
            workdir.clone().map(JobExtension::Workdir),
            (!executables.is_empty()).then(|| JobExtension::Executables(executables.clone())),
            start.map(JobExtension::Start),
            expires.map(JobExtension::Expires),
            (!after.is_empty()).then(|| JobExtension::After(after.clone())),
            batch.map(JobExtension::Batch),
            cache.clone().map(JobExtension::Cache),
            (!webhooks.is_empty()).then(|| JobExtension::Webhooks(webhooks.clone())),
            (!user.is_empty()).then(|| JobExtension::User(user.clone())),
            (!client_env.is_empty()).then(|| JobExtension::ClientEnv(client_env.clone())),
            node_home.then_some(JobExtension::NodeHome),
            whole_output.then_some(JobExtension::WholeOutput),
            (*clock_lead_ms > 0).then_some(JobExtension::ClockLead(*clock_lead_ms)),
            #[cfg(feature = "next-level")]
            note.clone().map(JobExtension::Note),
        ];
        if added.iter().all(Option::is_none) {
            // Encoded as an option, not as the variant with the same bytes: the ledger's digest distinguishes them,
            // and must stay the same for entries in existing logs.
            return retry_of.serialize(serializer);
        }
        let extensions =
            retry_of.map(JobExtension::RetryOf).into_iter().chain(added.into_iter().flatten()).collect();
        JobExtensionsWire::Extensions(extensions).serialize(serializer)
    }
}

impl From<JobExtensionsWire> for JobExtensions {
    fn from(wire: JobExtensionsWire) -> Self {
        match wire {
            JobExtensionsWire::Nothing => Self::default(),
            JobExtensionsWire::RetryOf(id) => Self { retry_of: Some(id), ..Self::default() },
            JobExtensionsWire::Extensions(extensions) => {
                extensions.into_iter().fold(Self::default(), |result, extension| match extension {
                    JobExtension::RetryOf(id) => Self { retry_of: Some(id), ..result },
                    JobExtension::QuietLimit(ms) => Self { quiet_limit_ms: Some(ms), ..result },
                    JobExtension::Resources(resources) => Self { resources, ..result },
                    JobExtension::Limits(limits) => Self { limits: Some(limits), ..result },
                    JobExtension::Retry(rule) => Self { retry: Some(rule), ..result },
                    JobExtension::AtMostOnce => Self { at_most_once: true, ..result },
                    JobExtension::Files(files) => Self { files, ..result },
                    JobExtension::Outputs(outputs) => Self { outputs, ..result },
                    JobExtension::Recodex(evaluation) => Self { recodex: Some(evaluation), ..result },
                    JobExtension::Workdir(folder) => Self { workdir: Some(folder), ..result },
                    JobExtension::Executables(executables) => Self { executables, ..result },
                    JobExtension::Start(start) => Self { start: Some(start), ..result },
                    JobExtension::Expires(expires) => Self { expires: Some(expires), ..result },
                    JobExtension::After(after) => Self { after, ..result },
                    JobExtension::Batch(batch) => Self { batch: Some(batch), ..result },
                    JobExtension::Cache(rule) => Self { cache: Some(rule), ..result },
                    JobExtension::Webhooks(webhooks) => Self { webhooks, ..result },
                    JobExtension::User(user) => Self { user, ..result },
                    JobExtension::ClientEnv(client_env) => Self { client_env, ..result },
                    JobExtension::NodeHome => Self { node_home: true, ..result },
                    JobExtension::WholeOutput => Self { whole_output: true, ..result },
                    JobExtension::ClockLead(ms) => Self { clock_lead_ms: ms, ..result },
                    #[cfg(feature = "next-level")]
                    JobExtension::Note(note) => Self { note: Some(note), ..result },
                })
            }
        }
    }
}
