//! The limits of each submitter. They are settings, which the leader writes to the log so that the ledger can decide by them.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::sync::Arc;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use text::{exact_duration, exact_size};

use crate::codec;
use crate::job::JobSpec;
use crate::limits::DEFAULT_PRIORITY;

/// The level of the cluster from which on submitters have limits, and their usage is counted.
pub const LEVEL: u16 = 3;

/// From this level on, the `kill_grace` of a job ends at most [`GRACE_PAST_LIMIT_MS`] after its submitter's time limit.
pub const GRACE_LEVEL: u16 = 4;

/// How long a program may use its `kill_grace` beyond its submitter's time limit.
pub const GRACE_PAST_LIMIT_MS: u64 = 30_000;

/// Header with the [checksum](Quotas::checksum) of the limits in a node's settings.
pub const HEADER: &str = "submitter-limits";

/// The limits of one submitter. `None`: no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quota {
    /// Most jobs that run at once.
    pub running: Option<u64>,
    /// Most jobs that have not ended.
    pub open: Option<u64>,
    /// Longest time limit of a job, and that of a job without one.
    pub timeout_ms: Option<u64>,
    /// Most memory of a job, and that of a job that names none.
    pub memory_bytes: Option<u64>,
    /// Highest priority.
    pub priority: Option<u8>,
}

/// The limits of all submitters, by [`JobSpec::turn`]. The limit of a settings file bounds their size.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quotas {
    /// For each submitter that is not named.
    pub default: Quota,
    /// Complete: they include what they take from the default.
    pub named: BTreeMap<String, Quota>,
}

impl Quotas {
    /// Whether nothing is set.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.named.is_empty() && self.default == Quota::default()
    }

    /// The limits of a submitter.
    #[must_use]
    pub fn of(&self, submitter: &str) -> &Quota {
        self.named.get(submitter).unwrap_or(&self.default)
    }

    /// A short text by which nodes compare their limits. `None` if there are none.
    #[must_use]
    pub fn checksum(&self) -> Option<String> {
        (!self.is_empty()).then(|| hex::encode(&Sha256::digest(codec::encode(self))[..8]))
    }

    /// Says what a job asks for beyond the limits. The default priority cannot be told from none, so [`Self::fit`] lowers it.
    #[must_use]
    pub fn excess(&self, job: &JobSpec) -> Option<String> {
        let (name, quota) = (job.turn(), self.of(job.turn()));
        excess(name, "timeout", job.timeout_ms.unwrap_or(0), quota.timeout_ms, exact_duration)
            .or_else(|| excess(name, "memory", job.memory_bytes, quota.memory_bytes, exact_size))
            .or_else(|| {
                (job.priority != DEFAULT_PRIORITY).then(|| self.priority_excess(name, job.priority))?
            })
    }

    /// Says that a priority is too high for a submitter.
    #[must_use]
    pub fn priority_excess(&self, submitter: &str, priority: u8) -> Option<String> {
        let most = self.of(submitter).priority.map(u64::from);
        excess(submitter, "priority", priority.into(), most, |number| number.to_string())
    }

    /// Says what an update raises beyond the limits. What an admin has allowed may stay, or be lowered.
    #[must_use]
    pub fn update_excess(&self, old: &JobSpec, new: &JobSpec) -> Option<String> {
        let (name, quota) = (new.turn(), self.of(new.turn()));
        let amount = |asked: Option<u64>| asked.unwrap_or(u64::MAX);
        let memory = |job: &JobSpec| amount(Some(job.memory_bytes).filter(|bytes| *bytes > 0));
        let raised = |field, before: u64, after: u64, most: Option<u64>, text: fn(u64) -> String| {
            let most = most.filter(|most| after > before.max(*most))?;
            let asked = if after == u64::MAX { "none".to_string() } else { text(after) };
            Some(format!("{field} is {asked}, and the limit for {} is {}", shown(name), text(most)))
        };
        raised("timeout", amount(old.timeout_ms), amount(new.timeout_ms), quota.timeout_ms, exact_duration)
            .or_else(|| raised("memory", memory(old), memory(new), quota.memory_bytes, exact_size))
            .or_else(|| self.priority_excess(name, new.priority).filter(|_| new.priority > old.priority))
    }

    /// The running time at which the program of a [fitted](Self::fit) or updated job is killed. `None` if its `kill_grace` ends before.
    #[must_use]
    pub fn kill_after_ms(&self, job: &JobSpec) -> Option<u64> {
        // Only an admin can give a job more than its submitter's limit.
        let allowed_ms = self.of(job.turn()).timeout_ms?.max(job.timeout_ms?);
        let latest_ms = allowed_ms.saturating_add(GRACE_PAST_LIMIT_MS);
        let asked_ms = job.timeout_ms?.saturating_add(job.extensions.kill_grace_ms?);
        (asked_ms > latest_ms).then_some(latest_ms)
    }

    /// Gives a job the limits where it names no value, or a higher one: its schedule may be older than they are.
    pub fn fit(&self, job: &mut Arc<JobSpec>) {
        let quota = self.of(job.turn());
        if quota.timeout_ms.is_some_and(|most| job.timeout_ms.is_none_or(|own| own > most)) {
            Arc::make_mut(job).timeout_ms = quota.timeout_ms;
        }
        // An evaluation does not use the memory of a node.
        let memory_bytes = quota.memory_bytes.filter(|_| job.extensions.recodex.is_none());
        if let Some(most) = memory_bytes.filter(|most| !(1..=*most).contains(&job.memory_bytes)) {
            Arc::make_mut(job).memory_bytes = most;
        }
        if let Some(most) = quota.priority.filter(|most| job.priority > *most) {
            Arc::make_mut(job).priority = most;
        }
    }
}

/// A submitter in a sentence.
#[must_use]
pub fn shown(submitter: &str) -> &str {
    if submitter.is_empty() { "the unnamed submitter" } else { submitter }
}

fn excess(
    submitter: &str,
    field: &str,
    asked: u64,
    most: Option<u64>,
    text: fn(u64) -> String,
) -> Option<String> {
    let most = most.filter(|most| asked > *most)?;
    Some(format!("{field} is {}, and the limit for {} is {}", text(asked), shown(submitter), text(most)))
}
