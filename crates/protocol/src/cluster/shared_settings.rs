//! Settings that must be equal on all nodes, because the leader's value applies to the whole cluster. A node that can become the leader
//! reports its own in two headers.
//!
//! The roster is sent several times a second, so a header has only the values, separated by spaces, in the order of its keys. Further
//! keys go last.

use alloc::string::String;
use alloc::vec::Vec;

use crate::Offer;

/// The level from which on nodes report these headers.
pub const LEVEL: u16 = 4;
const RETENTION: &str = "understudy.retention";
const OTHERS: &str = "understudy.settings";
/// The names of the headers.
pub const HEADERS: [&str; 2] = [RETENTION, OTHERS];

/// The settings of [`Offer::set_retention`]. Times are in milliseconds.
pub const RETENTION_KEYS: [&str; 4] =
    ["retention.days", "retention.count", "retention.bytes", "retention.files_days"];
/// A setting that matters only until the cluster accepts its first job.
pub const EXPECT_KEY: &str = "cluster.expect";
/// The settings of [`Offer::set_shared_settings`]. Those of `limits` are in [`crate::quota::HEADER`].
pub const OTHER_KEYS: [&str; 15] = [
    EXPECT_KEY,
    "cluster.voters",
    "cluster.replicas",
    "cluster.replace_after",
    "disk.low",
    "disk.low_percent",
    "master.runs_jobs",
    "queue.policy",
    "queue.lost_after",
    "lab.max_offers",
    "webhooks.allow",
    "webhooks.secret_file",
    "webhooks.pages",
    "worker.accounts",
    "worker.accounts_role",
];
/// How many of them are reported below [`crate::accounts::LEVEL`].
const KEYS_BEFORE_ACCOUNTS: usize = 13;

impl Offer {
    /// Sets the values of [`RETENTION_KEYS`].
    pub fn set_retention(&mut self, values: [u64; RETENTION_KEYS.len()]) {
        let words = values.map(|value| alloc::format!("{value}"));
        self.headers.insert(RETENTION.into(), [words.join(" ")].into());
    }

    /// The values of [`RETENTION_KEYS`], if the node has reported them.
    #[must_use]
    pub fn retention(&self) -> Option<[u64; RETENTION_KEYS.len()]> {
        let mut words = self.words_of(RETENTION)?;
        let mut values = [0; RETENTION_KEYS.len()];
        for value in &mut values {
            *value = words.next()?.parse().ok()?;
        }
        Some(values)
    }

    /// Sets the values of [`OTHER_KEYS`], each one word.
    pub fn set_shared_settings(&mut self, words: &[String; OTHER_KEYS.len()]) {
        self.headers.insert(OTHERS.into(), [words.join(" ")].into());
    }

    /// Leaves out the values of the settings of accounts.
    pub(crate) fn remove_account_settings(&mut self) {
        let Some(words) = self.words_of(OTHERS) else { return };
        let earlier: Vec<&str> = words.take(KEYS_BEFORE_ACCOUNTS).collect();
        let value = earlier.join(" ");
        self.headers.insert(OTHERS.into(), [value].into());
    }

    /// Removes both headers.
    pub fn remove_shared_settings(&mut self) {
        self.headers.retain(|name, _| !HEADERS.contains(&name.as_str()));
    }

    /// The keys of the settings in which two nodes differ. `None` unless both have reported theirs.
    #[must_use]
    pub fn settings_unlike(&self, other: &Self) -> Option<Vec<&'static str>> {
        let mut differing = Vec::new();
        for (header, keys) in [(RETENTION, RETENTION_KEYS.as_slice()), (OTHERS, OTHER_KEYS.as_slice())] {
            let pairs = self.words_of(header)?.zip(other.words_of(header)?);
            for (key, (own, others)) in keys.iter().zip(pairs) {
                if own != others {
                    differing.push(*key);
                }
            }
        }
        Some(differing)
    }

    fn words_of(&self, header: &str) -> Option<impl Iterator<Item = &str>> {
        Some(self.headers.get(header)?.first()?.split(' '))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offer(retention: &str, others: &str) -> Offer {
        let header = |name: &str, value: &str| (name.into(), [value.into()].into());
        let headers = [header("understudy.retention", retention), header("understudy.settings", others)];
        Offer { headers: headers.into(), ..Offer::default() }
    }

    #[test]
    fn the_headers_of_level_4_are_read_also_with_further_values() {
        let own = offer("1 2 3 4", "1 3 5 10000 512 10 auto single - 3 - - -");
        let newer = offer("1 9 3 4 5", "1 3 5 10000 512 10 auto multi - 3 - - 0a1b2c more");
        assert_eq!(newer.retention(), Some([1, 9, 3, 4]));
        assert_eq!(
            own.settings_unlike(&newer).unwrap(),
            ["retention.count", "queue.policy", "webhooks.pages"]
        );
        assert_eq!(own.settings_unlike(&own), Some(Vec::new()));
        assert_eq!(own.settings_unlike(&Offer::default()), None);
        assert_eq!(offer("1 2 3", "").retention(), None);
    }
}
