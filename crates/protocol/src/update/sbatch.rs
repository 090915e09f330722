//! What a node tells the runner of `sbatch` about a job that may differ from its payload. The runner may be of a later release.

use alloc::collections::BTreeMap;
use alloc::string::String;

use serde::{Deserialize, Serialize};

use crate::job::JobSpec;

/// The variable with the [`ChangedFields`], as JSON.
pub const FIELDS_VARIABLE: &str = "UNDERSTUDY_SLURM_FIELDS";
/// The file in the attempt's own folder that has its time limit in milliseconds, once that has changed. Empty for no limit.
pub const TIME_LIMIT_FILE: &str = ".time_limit";
/// The name of the header, the requirement and the label with a partition.
pub const PARTITION: &str = "partition";

/// The fields of a job that Slurm's variables and signals depend on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ChangedFields {
    /// The time limit.
    pub timeout_ms: Option<u64>,
    /// Whole cores, at least one.
    pub cpus: u32,
    /// 0: no limit.
    pub memory_bytes: u64,
    /// Whole GPUs.
    pub gpus: u64,
    /// As `--partition` has it.
    pub partition: Option<String>,
}

/// The partitions of a job, as `--partition` has them. One that every node is in has only a label.
#[must_use]
pub fn partition(requires: &BTreeMap<String, String>, labels: &BTreeMap<String, String>) -> Option<String> {
    match requires.get(PARTITION) {
        Some(names) if names != "*" => Some(names.replace('|', ",")),
        _ => labels.get(PARTITION).cloned(),
    }
}

impl ChangedFields {
    /// `None` for a job that is as it was submitted.
    #[must_use]
    pub fn of(job: &JobSpec) -> Option<Self> {
        let extensions = &job.extensions;
        if !extensions.updated && extensions.original_number.is_none() {
            return None;
        }
        Some(Self {
            timeout_ms: job.timeout_ms,
            cpus: job.cpu_milli.div_ceil(1_000).max(1),
            memory_bytes: job.memory_bytes,
            gpus: extensions.resources.get("gpu").map_or(0, |milli| milli.div_ceil(1_000)),
            partition: partition(&job.requires, &job.labels),
        })
    }

    /// The value of [`FIELDS_VARIABLE`].
    #[must_use]
    pub fn text(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }
}
