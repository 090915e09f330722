//! What a job stores about the [result cache](crate::cache).

use alloc::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::ids::JobId;
use crate::job::outcome::Outcome;

/// Identifies jobs that do the same. See [`crate::JobSpec::cache_key`].
pub type CacheKey = [u8; 32];

/// Which earlier results may answer a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CacheRule {
    /// The job must have the same key.
    pub key: CacheKey,
    /// Greatest age of the result. With 0, the job runs in any case.
    pub max_age_ms: u64,
    /// The earlier result that was found. In the ledger, only jobs that it answered still have it.
    pub answer: Option<EarlierResult>,
}

/// The result of an earlier job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EarlierResult {
    /// The job that ran.
    pub job: JobId,
    /// When that job ended, in milliseconds since 1970.
    pub finished_wall_ms: u64,
    /// Its result. `None` once it is also that of the job that it answered.
    pub outcome: Option<Arc<Outcome>>,
}

impl CacheRule {
    /// The earlier result that came with the job, unless it is too old at this time.
    #[must_use]
    pub fn answer_at(&self, wall_ms: u64) -> Option<&EarlierResult> {
        self.answer.as_ref().filter(|answer| self.accepts_age(answer.finished_wall_ms, wall_ms))
    }

    /// Whether a result from `finished_wall_ms` is young enough at `wall_ms`.
    #[must_use]
    pub fn accepts_age(&self, finished_wall_ms: u64, wall_ms: u64) -> bool {
        self.max_age_ms > 0 && wall_ms.saturating_sub(finished_wall_ms) <= self.max_age_ms
    }

    /// Approximate size in memory and in the log.
    pub(crate) fn weight_bytes(&self) -> usize {
        let outcome = self.answer.as_ref().and_then(|answer| answer.outcome.as_ref());
        100 + outcome.map_or(0, |outcome| outcome.weight_bytes())
    }
}
