//! Updates of an open job. They change when and where it runs, never what it runs.
//!
//! A value replaces the old one, and members of maps are set singly. So a repeated update adds nothing, and two updates of different
//! members do not undo each other.

pub mod sbatch;

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::job::JobSpec;
use crate::job_extensions::KeyLimits;
use crate::limits::{HEADERS_BYTES, JOB_LIST, LABELS, RESOURCES};

/// The level of the cluster from which jobs can be updated.
pub const LEVEL: u16 = 7;

/// The fields that an update can change.
pub const FIELDS: [&str; 10] = [
    "timeout",
    "limits",
    "priority",
    "cpu",
    "memory",
    "resources",
    "nodes",
    "exclude_nodes",
    "requires",
    "labels",
];
/// Those of them that can change while the job runs.
pub const RUNNING_FIELDS: [&str; 2] = ["timeout", "limits"];
/// The labels that the cluster sets, and reads again.
pub const FIXED_LABELS: [&str; 3] = [crate::schedule::LABEL, crate::pipeline::LABEL, crate::item::LABEL];
/// The beginning of further such labels.
pub const FIXED_LABEL_PREFIX: &str = "understudy.";

/// A new value for a job. It is stored in the log, so new variants are added at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobSetting {
    /// The time limit of an attempt in milliseconds. `None`: no limit.
    Timeout(Option<u64>),
    /// The key of the shared limits.
    LimitKey(String),
    /// [`KeyLimits::concurrency`].
    LimitConcurrency(Option<u32>),
    /// [`KeyLimits::rate`].
    LimitRate(Option<(u32, u64)>),
    /// From 0 to 9.
    Priority(u8),
    /// Thousandths of a core.
    Cpu(u32),
    /// Bytes.
    Memory(u64),
    /// Thousandths of a resource. `None` removes it.
    Resource(String, Option<u64>),
    /// The nodes on which the job may run, sorted.
    Nodes(Vec<String>),
    /// The nodes on which it must not run, sorted.
    ExcludeNodes(Vec<String>),
    /// A member of `requires`. `None` removes it.
    Requirement(String, Option<String>),
    /// A label. `None` removes it.
    Label(String, Option<String>),
}

/// The time limits of a running attempt, in milliseconds of its running time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeLimit {
    /// [`JobSpec::timeout_ms`].
    pub timeout_ms: Option<u64>,
    /// [`crate::JobExtensions::kill_after_ms`].
    pub kill_after_ms: Option<u64>,
}

/// Why settings do not fit a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UpdateError {
    /// A limit needs a key.
    #[error("the job has no shared limits yet, so limits.key is required")]
    NoKey,
    /// A key needs a limit.
    #[error("the job has no shared limits yet, so limits needs concurrency or rate")]
    NoLimit,
    /// A field would pass the limit of a submission.
    #[error("the job would have more than {limit} {what}")]
    TooLarge {
        /// What is counted.
        what: &'static str,
        /// The most that a job may have.
        limit: usize,
    },
}

impl JobSetting {
    /// Approximate size in memory and in the log.
    #[must_use]
    pub fn weight_bytes(&self) -> usize {
        let texts = match self {
            Self::LimitKey(name) | Self::Resource(name, _) => name.len(),
            Self::Nodes(names) | Self::ExcludeNodes(names) => names.iter().map(|name| name.len() + 24).sum(),
            Self::Requirement(name, value) | Self::Label(name, value) => {
                name.len() + value.as_ref().map_or(0, String::len)
            }
            _ => 0,
        };
        texts + size_of::<Self>()
    }
}

/// Approximate size of these settings in memory and in the log.
#[must_use]
pub fn weight_bytes(settings: &[JobSetting]) -> usize {
    settings.iter().map(JobSetting::weight_bytes).sum()
}

impl TimeLimit {
    /// The limits of a job.
    #[must_use]
    pub fn of(job: &JobSpec) -> Self {
        Self { timeout_ms: job.timeout_ms, kill_after_ms: job.extensions.kill_after_ms }
    }

    /// Gives them to the copy of a job that a node has.
    pub fn apply_to(self, job: &mut JobSpec) {
        job.timeout_ms = self.timeout_ms;
        job.extensions.kill_after_ms = self.kill_after_ms;
        job.extensions.updated = true;
    }
}

impl JobSpec {
    /// Returns the job with these settings.
    ///
    /// # Errors
    /// [`UpdateError`].
    pub fn with_settings(&self, settings: &[JobSetting]) -> Result<Self, UpdateError> {
        let mut job = self.clone();
        let no_limits = || KeyLimits { key: String::new(), concurrency: None, rate: None };
        let mut limits = job.extensions.limits.take().unwrap_or_else(no_limits);
        for setting in settings {
            match setting {
                JobSetting::Timeout(timeout_ms) => job.timeout_ms = *timeout_ms,
                JobSetting::LimitKey(key) => limits.key.clone_from(key),
                JobSetting::LimitConcurrency(most) => limits.concurrency = *most,
                JobSetting::LimitRate(rate) => limits.rate = *rate,
                JobSetting::Priority(priority) => job.priority = *priority,
                JobSetting::Cpu(milli) => job.cpu_milli = *milli,
                JobSetting::Memory(bytes) => job.memory_bytes = *bytes,
                JobSetting::Resource(name, milli) => set(&mut job.extensions.resources, name, *milli),
                JobSetting::Nodes(names) => job.extensions.nodes.clone_from(names),
                JobSetting::ExcludeNodes(names) => job.extensions.exclude_nodes.clone_from(names),
                JobSetting::Requirement(name, value) => set(&mut job.requires, name, value.clone()),
                JobSetting::Label(name, value) => set(&mut job.labels, name, value.clone()),
            }
        }
        let has_limit = limits.concurrency.is_some() || limits.rate.is_some();
        match (has_limit, !limits.key.is_empty()) {
            (true, true) => job.extensions.limits = Some(limits),
            (true, false) => return Err(UpdateError::NoKey),
            (false, true) if self.extensions.limits.is_none() => return Err(UpdateError::NoLimit),
            (false, _) => {}
        }
        job.check_growth(self)?;
        if job.requires != self.requires || job.extensions.nodes != self.extensions.nodes {
            job.update_cache_key();
        }
        Ok(job)
    }

    /// Those of the [`FIELDS`] in which two jobs differ.
    #[must_use]
    pub fn updated_fields(&self, other: &Self) -> Vec<&'static str> {
        let (ours, theirs) = (&self.extensions, &other.extensions);
        let differences: [bool; FIELDS.len()] = [
            self.timeout_ms != other.timeout_ms,
            ours.limits != theirs.limits,
            self.priority != other.priority,
            self.cpu_milli != other.cpu_milli,
            self.memory_bytes != other.memory_bytes,
            ours.resources != theirs.resources,
            ours.nodes != theirs.nodes,
            ours.exclude_nodes != theirs.exclude_nodes,
            self.requires != other.requires,
            self.labels != other.labels,
        ];
        FIELDS.into_iter().zip(differences).filter_map(|(name, differs)| differs.then_some(name)).collect()
    }

    /// Size of the texts that share the limit [`HEADERS_BYTES`].
    fn headers_bytes(&self) -> usize {
        let pairs = self.env.iter().chain(&self.requires).chain(&self.labels);
        let of_pairs: usize = pairs.map(|(name, value)| name.len() + value.len()).sum();
        of_pairs + self.args.iter().map(String::len).sum::<usize>()
    }

    /// The cluster's own labels may have taken a job past a limit already, so only growth is refused.
    fn check_growth(&self, old: &Self) -> Result<(), UpdateError> {
        let resources = |job: &Self| job.extensions.resources.len();
        let headers = "bytes in env, args, requires and labels";
        for (what, before, after, limit) in [
            ("labels", old.labels.len(), self.labels.len(), LABELS),
            ("members in requires", old.requires.len(), self.requires.len(), JOB_LIST),
            ("resources", resources(old), resources(self), RESOURCES),
            (headers, old.headers_bytes(), self.headers_bytes(), HEADERS_BYTES),
        ] {
            if after > before.max(limit) {
                return Err(UpdateError::TooLarge { what, limit });
            }
        }
        Ok(())
    }
}

fn set<T>(map: &mut BTreeMap<String, T>, name: &str, value: Option<T>) {
    match value {
        Some(value) => map.insert(name.into(), value),
        None => map.remove(name),
    };
}
