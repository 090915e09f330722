//! A forced retry repeats a job that has succeeded. It takes that job's place in its batch, and ends its use in the cache.

use serde::{Deserialize, Serialize};

use crate::job::cache_rule::CacheKey;

/// The level of the cluster from which a retry can be forced.
pub const LEVEL: u16 = 7;

/// What a forced retry knows of the job that it repeats. That one may have left the ledger.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forced {
    /// The key of its result in the cache. No earlier result answers jobs with this key any more.
    pub cache_key: Option<CacheKey>,
    /// Whether it had its result from the cache.
    pub was_cached: bool,
}
