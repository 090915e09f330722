//! The keys of the cache that open [forced](protocol::forced) retries have withdrawn. The history knows those of ended ones.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;

use protocol::{CacheKey, JobSpec};

use super::Ledger;

impl Ledger {
    /// Whether a job runs again because the result with this key was wrong.
    #[must_use]
    pub fn is_withdrawn(&self, key: &CacheKey) -> bool {
        self.withdrawn_keys.contains_key(key)
    }

    /// Counts the key of an open job, or stops that.
    pub(super) fn count_withdrawn(&mut self, job: &JobSpec, added: bool) {
        let Some(key) = job.extensions.withdrawn_key() else { return };
        let keys = Arc::make_mut(&mut self.withdrawn_keys);
        let count = keys.entry(key).or_default();
        *count = if added { *count + 1 } else { *count - 1 };
        if *count == 0 {
            keys.remove(&key);
        }
    }

    pub(super) fn check_withdrawn(&self) {
        let mut keys = BTreeMap::new();
        for (_, stored) in self.jobs.iter().filter(|(_, stored)| !stored.state().is_terminal()) {
            if let Some(key) = stored.spec().extensions.withdrawn_key() {
                *keys.entry(key).or_default() += 1;
            }
        }
        assert!(keys == *self.withdrawn_keys, "withdrawn keys match the open jobs");
    }
}
