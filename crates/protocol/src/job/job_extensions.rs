//! Fields of a job that were added after the first version. Only here may a [`crate::JobSpec`] grow.
//!
//! Jobs are stored in the log, in snapshots and in the job history, and sent over the broker link, in postcard
//! encoding. An additional field would make all stored jobs unreadable. The last field used to be `Option<JobId>`,
//! which begins with a byte 0 or 1. So 2 introduces a list of extensions, and new ones are added at the end
//! ([ADR 11](../../../../docs/adr/0011-a-job-spec-that-grows.md)). A job without extensions has the same bytes as in the
//! first version.
//!
//! ```text
//!   0                 no extension
//!   1 id              only `retry_of`
//!   2 n extension…    anything else; an older program refuses it, because it would not run the job as requested
//! ```
//! A new extension is a row below, and needs a test of its bytes. It is refused until the cluster's level
//! allows it ([`crate::level`]), because until then a node may run an older program.

pub mod chunk_rounds;
#[macro_use]
mod encoding;
pub mod failed_nodes;
pub mod forced;
pub(crate) mod private_env;

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize, Serializer};

use crate::absence::{self, LostAfter};
use crate::client_shell::{self, ClientShell};
use crate::file_metadata::{self, FileMetadata};
use crate::ids::{JobId, NodeId};
use crate::inputs::{self, InputSource, Section};
use crate::job::JobSpec;
use crate::job::cache_rule::CacheRule;
use crate::job::evaluation::Evaluation;
use crate::job::outcome::Outcome;
use crate::job::states::{FailureReason, JobState};
use crate::level::{CLIENT_FIELDS_LEVEL, CORRECTION_LEVEL};
use crate::packages::{self, Packages};
use crate::parents::{Parent, ParentsVerdict, WantedEnd};
use crate::start_time::StartTime;
use crate::step::{ListedItem, Step};
use crate::stored_file::{FileKind, StoredFile};
use crate::warning::{self, Warning};
use crate::webhook::Webhook;
use crate::workdir_id::{self, WorkdirId};
use encoding::{Stored, Wire};
use forced::Forced;
use private_env::PrivateEnv;

// A row: the variant in the encoding, the field, its type, the level of the cluster that it needs ([`crate::level`]), whether jobs that
// differ in it have different results ([`crate::cache`]), and its name in a submission if that is another one. New rows go last,
// but before that of `next-level`.
extensions! {
    /// The job that a user repeated by submitting this one.
    RetryOf retry_of: Option<JobId>, level 0, cached false;
    /// Longest time without output of the program. `None`: no limit.
    QuietLimit quiet_limit_ms: Option<u64>, level 0, cached false;
    /// Countable resources of a node that the job holds while it runs, in thousandths.
    Resources resources: BTreeMap<String, u64>, level 0, cached false;
    /// Limits that the job shares with others.
    Limits limits: Option<KeyLimits>, level 0, cached false;
    /// After which failures the job is tried again. `None`: the default ([`RetryRule::default_rule`]).
    Retry retry: Option<RetryRule>, level 0, cached false;
    /// Whether the job never gets a second attempt, whatever happened to the first.
    AtMostOnce at_most_once: bool, level 0, cached false;
    /// Files that are written to the job's folder before it starts.
    Files files: BTreeMap<String, Bytes>, level 0, cached true;
    /// Files in the job's folder that belong to its result.
    Outputs outputs: Vec<String>, level 0, cached true;
    /// The evaluation, if a ReCodEx front end submitted the job.
    Recodex recodex: Option<Box<Evaluation>>, level 0, cached false;
    /// Existing folder on the node that the job runs in. `None`: a new one, which is removed afterwards.
    Workdir workdir: Option<String>, level 0, cached true;
    /// Executable files among `files`, sorted. Files that begin with `#!` are executable in any case.
    Executables executables: Vec<String>, level 0, cached true;
    /// The earliest time to start the job. `None`: at once.
    Start start: Option<StartTime>, level 1, cached false, as "delay";
    /// The latest time to start the first attempt. After it, the job fails as `expired`. `None`: no limit.
    Expires expires: Option<StartTime>, level 1, cached false;
    /// The jobs that must end before this one starts.
    After after: Vec<Parent>, level 1, cached false;
    /// The batch that the job belongs to.
    Batch batch: Option<JobId>, level 1, cached false;
    /// Which earlier results may answer the job. `None`: it runs.
    Cache cache: Option<Box<CacheRule>>, level 1, cached false;
    /// Who is told how the job ended.
    Webhooks webhooks: Vec<Arc<Webhook>>, level 1, cached false, as "webhook";
    /// Who submitted the job. Empty if nobody said.
    User user: String, level CLIENT_FIELDS_LEVEL, cached false;
    /// Variables that a program added from the environment of its user. [`crate::JobSpec::env`] wins.
    ClientEnv client_env: BTreeMap<String, String>, level CLIENT_FIELDS_LEVEL, cached false;
    /// Whether the program gets the home folder of the node's user.
    NodeHome node_home: bool, level CLIENT_FIELDS_LEVEL, cached false, as "home";
    /// Whether the node keeps all that the program prints for a while, not only the beginning and the end.
    WholeOutput whole_output: bool, level CLIENT_FIELDS_LEVEL, cached false;
    /// How far the latest calendar time so far was ahead of the time when the job was accepted: a wrong clock had been corrected. Set
    /// by the ledger.
    ClockLead clock_lead_ms: u64, level CORRECTION_LEVEL, cached false, as "clock_lead";
    /// How much lower than usual the priority of the program is, in the steps of `nice`.
    Nice nice: u8, level 2, cached false;
    /// Whether the job gets no attempt until it is released ([`crate::adjustment`]). Set only while the job waits.
    Held held: bool, level crate::adjustment::LEVEL, cached false;
    /// Files, folders and standard input whose content is in the file store, sorted by name.
    StoredFiles stored_files: Vec<StoredFile>, level crate::stored_file::LEVEL, cached true, as "files";
    /// Modes and times of the files and folders that come with the job, by name.
    FileMetadata file_metadata: BTreeMap<String, FileMetadata>, level file_metadata::LEVEL, cached false;
    /// Time between SIGTERM and SIGKILL. `None`: [`crate::limits::DEFAULT_KILL_GRACE_MS`].
    KillGrace kill_grace_ms: Option<u64>, level 3, cached false, as "kill_grace";
    /// After which silence of its node an attempt counts as lost. `None`: as the leader's settings say.
    LostAfter lost_after: Option<LostAfter>, level absence::LEVEL, cached false;
    /// The parents whose result files the job gets. They are the first ones in `after`.
    InputFrom input_from: Vec<InputSource>, level inputs::LEVEL, cached false;
    /// The step of a pipeline that the job belongs to.
    Step step: Option<Box<Step>>, level inputs::LEVEL, cached false;
    /// The job's parts of the manifest in `stored_files`. Set by the ledger.
    Sections sections: Vec<Section>, level inputs::LEVEL, cached false;
    /// Why the job has failed before its first attempt, if `after` does not tell. Set by the ledger.
    StartError start_error: Option<String>, level inputs::LEVEL, cached false;
    /// Only in a schedule: the steps of a pipeline that runs instead of this job ([`crate::ScheduleSpec::pipeline`]).
    Steps steps: Vec<Arc<JobSpec>>, level inputs::LEVEL, cached false;
    /// Whether the program runs only where it is isolated from the node and from other jobs.
    Isolated isolated: bool, level 3, cached true;
    /// The name of the image that the program runs in.
    Image image: Option<String>, level 3, cached true;
    /// The submitter's secrets that the program gets as variables, sorted.
    Secrets secrets: Vec<String>, level 3, cached false;
    /// Only in a dispatch: the encrypted values of those of `secrets` that exist.
    Ciphertexts ciphertexts: BTreeMap<String, Bytes>, level 3, cached false;
    /// Variables that no answer shows. All other variables of the job win.
    PrivateEnv private_env: Option<PrivateEnv>, level 3, cached true;
    /// Whether an attempt gets a token for its own job.
    Credential credential: bool, level 3, cached false;
    /// Whether the payload is that of the batch ([`crate::sharing`]).
    SharesPayload shares_payload: bool, level 3, cached false, as "common";
    /// The same for `private_env`.
    SharesPrivateEnv shares_private_env: bool, level 3, cached false, as "common";
    /// In a retry or copy: the number of the job that was submitted first.
    OriginalNumber original_number: Option<u64>, level crate::numbering::LEVEL, cached false;
    /// Inputs that retries have laid over a folder of the job, the newest last.
    Overlays overlays: Vec<String>, level 3, cached false, as "files";
    /// What admission has noticed about the result that the job will have.
    Warnings warnings: Vec<Warning>, level warning::LEVEL, cached false;
    /// The names of the nodes on which the job may run, sorted. Empty: any.
    Nodes nodes: Vec<String>, level crate::node_names::LEVEL, cached true;
    /// The names of the nodes on which the job must not run, sorted.
    ExcludeNodes exclude_nodes: Vec<String>, level crate::node_names::LEVEL, cached false;
    /// The items of a step that lists them, until it has a job for each.
    Items items: Vec<ListedItem>, level crate::step::LISTED_LEVEL, cached false, as "each";
    /// Whether the folders above `outputs` exist when the program starts.
    CreateFolders create_folders: bool, level crate::step::LISTED_LEVEL, cached false;
    /// The running time at which the program is killed, whatever is left of its `kill_grace`. Set by the ledger.
    KillAfter kill_after_ms: Option<u64>, level crate::quota::GRACE_LEVEL, cached false, as "kill_after";
    /// In a retry: the nodes on which the jobs that it repeats have failed.
    FailedOn failed_on: Vec<NodeId>, level crate::failed_nodes::LEVEL, cached false;
    /// The patterns by which the client has left files out of the folders among the inputs.
    Exclude exclude: Vec<String>, level crate::level::EXCLUDE_LEVEL, cached false;
    /// In an open chunk: the outcome of its last round. Set by the ledger.
    Carried carried: Option<Arc<Outcome>>, level chunk_rounds::LEVEL, cached false;
    /// Which of the folders with the path `workdir` the job means. `None`: any.
    WorkdirId workdir_id: Option<Arc<WorkdirId>>, level workdir_id::LEVEL, cached false;
    /// The Python packages that the node installs for the program.
    Packages packages: Option<Arc<Packages>>, level packages::LEVEL, cached true;
    /// Whether other jobs of the batch are likely to have the same ([`crate::sharing`]).
    SharesPackages shares_packages: bool, level packages::LEVEL, cached false, as "packages";
    /// The umask and the stack of the shell in which the job was typed.
    ClientShell client_shell: Option<ClientShell>, level client_shell::LEVEL, cached false;
    /// Whether the program starts only when a client has come, and has that client's terminal or streams.
    Interactive interactive: bool, level crate::level::CHANNEL_LEVEL, cached false;
    /// Whether the job was [updated](crate::update), so that its node may have an older time limit. Set by the ledger.
    Updated updated: bool, level crate::update::LEVEL, cached false;
    /// Set if the job in `retry_of` has succeeded.
    Forced forced: Option<Box<Forced>>, level forced::LEVEL, cached false, as "force";
    /// Any text.
    [feature "next-level"]
    Note note: Option<String>, level crate::LEVEL, cached false;
}

impl JobExtensions {
    /// The fields in use that need a level of the cluster above 0: the name in a submission, and the level.
    pub fn newer_fields(&self) -> impl Iterator<Item = (&'static str, u16)> + use<> {
        let is_at = matches!(self.start, Some(StartTime::At(_)));
        let is_newer = self.after.iter().any(|parent| parent.on == WantedEnd::Unsuccessful);
        let mut newer = self.levels();
        newer.dedup();
        newer.extend(is_newer.then_some(("after", 3)));
        for step in &self.steps {
            newer.extend(step.extensions.levels().into_iter().filter(|(_, level)| *level > inputs::LEVEL));
        }
        newer
            .into_iter()
            .map(move |(name, level)| (if is_at && name == "delay" { "run_at" } else { name }, level))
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
        if self.needs_resolution()
            || ParentsVerdict::of(self.after.iter().copied()) != ParentsVerdict::Fulfilled
        {
            JobState::Blocked
        } else if self.start_wall_ms(accepted_ms).is_some() {
            JobState::Scheduled
        } else {
            JobState::Queued
        }
    }

    /// Whether the job is blocked until it is [resolved](crate::inputs).
    #[must_use]
    pub fn needs_resolution(&self) -> bool {
        self.step.is_some() || !self.input_from.is_empty()
    }

    /// The jobs and batches of `input_from`, each with its pattern.
    pub fn sources(&self) -> impl Iterator<Item = (JobId, Option<&str>)> {
        self.input_from
            .iter()
            .filter_map(|source| Some((self.after.get(source.position)?.job, source.pattern.as_deref())))
    }

    /// The parents whose result files the job gets.
    #[must_use]
    pub fn source_parents(&self) -> &[Parent] {
        let count = self.input_from.iter().map(|source| source.position + 1).max().unwrap_or(0);
        self.after.get(..count).unwrap_or_default()
    }

    /// Removes what its resolution has added to a job, for a retry.
    pub fn clear_resolution(&mut self) {
        (self.sections, self.start_error) = (Vec::new(), None);
        self.stored_files.retain(|file| file.kind != FileKind::Manifest);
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
        let executables: usize =
            self.executables.iter().chain(&self.overlays).map(|name| name.len() + 24).sum();
        let workdir = self.workdir.as_ref().map_or(0, String::len);
        // With the ledger's index of awaited jobs.
        let after = self.after.len() * 400;
        let cache = self.cache.as_ref().map_or(0, |rule| rule.weight_bytes());
        let webhooks: usize = self.webhooks.iter().map(|webhook| webhook.weight_bytes()).sum();
        let given = files + outputs + resources + key + rule + recodex + executables + workdir;
        let client_env: usize =
            self.client_env.iter().map(|(name, value)| name.len() + value.len() + 48).sum();
        let stored: usize = self.stored_files.iter().map(StoredFile::weight_bytes).sum();
        given
            + after
            + cache
            + webhooks
            + self.user.len()
            + client_env
            + self.private_env.as_ref().map_or(0, PrivateEnv::bytes)
            + stored
            + warning::weight_bytes(&self.warnings)
            + file_metadata::weight_bytes(&self.file_metadata)
            + self.pipeline_bytes()
            + self.failed_on.len() * 8
            + self.exclude.iter().map(|pattern| pattern.len() + 24).sum::<usize>()
            + self.carried_bytes()
            + self.workdir_id.as_ref().map_or(0, |id| id.weight_bytes())
            + self.packages.as_ref().map_or(0, |packages| packages.weight_bytes())
            + self.nodes.iter().chain(&self.exclude_nodes).map(|name| name.len() + 24).sum::<usize>()
            + self.image.iter().chain(&self.secrets).map(|name| name.len() + 24).sum::<usize>()
    }

    /// The part of the job's size that is [`Self::carried`].
    #[must_use]
    pub fn carried_bytes(&self) -> usize {
        self.carried.as_ref().map_or(0, |outcome| outcome.weight_bytes())
    }

    fn pipeline_bytes(&self) -> usize {
        let text = |text: &Option<String>| text.as_ref().map_or(0, String::len);
        let of_step = self.step.iter().flat_map(|step| step.each.iter().chain(&step.needs));
        let sources: usize =
            self.input_from.iter().chain(of_step).map(|source| 32 + text(&source.pattern)).sum();
        let step = self
            .step
            .as_ref()
            .map_or(0, |step| 160 + step.name.len() + text(&step.item) + 8 * step.after.len());
        let steps: u64 = self.steps.iter().map(|job| job.weight_bytes()).sum();
        let items: usize = self.items.iter().map(|item| item.name.len() + 32).sum();
        sources + step + items + 24 * self.sections.len() + text(&self.start_error) + steps as usize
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

#[cfg(test)]
mod tests;
