//! When a refusal to join is final. A node that was killed still counts as alive for a moment, and so still has its name and its id.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// How long an address must have refused.
const FINAL_AFTER: Duration = Duration::from_secs(5);
/// How often it must have refused meanwhile. A leader that was paused may give one more answer from what it knew before.
const FINAL_COUNT: u32 = 3;

struct Series {
    since: Instant,
    count: u32,
}

/// The refusals that each address has given in a row. Another address may know no leader, and so give none.
#[derive(Default)]
pub(crate) struct Refusals(BTreeMap<String, Series>);

impl Refusals {
    /// Counts a refusal. Returns true if it is final.
    pub(crate) fn is_final(&mut self, address: &str, now: Instant) -> bool {
        let series = self.0.entry(address.to_owned()).or_insert(Series { since: now, count: 0 });
        series.count += 1;
        series.count >= FINAL_COUNT && now.duration_since(series.since) >= FINAL_AFTER
    }

    /// The address has given another answer.
    pub(crate) fn forget(&mut self, address: &str) {
        self.0.remove(address);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_final_after_one_address_has_repeated_it_for_some_time() {
        let (mut refusals, start) = (Refusals::default(), Instant::now());
        let later = start + FINAL_AFTER;
        assert!(!refusals.is_final("a", start) && !refusals.is_final("a", later));
        refusals.forget("b");
        assert!(refusals.is_final("a", later));
        refusals.forget("a");
        assert!(!(0..10).any(|_| refusals.is_final("a", later)));
    }
}
