//! What a node tells the leader so that jobs go where they can finish, and where their inputs are: two headers that no setting can give.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use crate::{FileLack, FileSum, Offer};

/// The level from which on nodes report these headers, and the leader prefers nodes for other reasons than their load.
pub const LEVEL: u16 = 4;
/// Whole seconds, or `unknown`. Only an ephemeral node has it.
const TIME_LEFT: &str = "understudy.time-left";
/// The beginnings of sums.
const FILES: &str = "understudy.files";
/// The names of the headers.
pub const HEADERS: [&str; 2] = [TIME_LEFT, FILES];

/// The size from which on a stored file counts for placement. A smaller one arrives in a fraction of a second.
pub const LARGE_FILE_BYTES: u64 = 16 << 20;
/// Most large files that a node reports.
pub const REPORTED_FILES: usize = 64;

/// How long a node stays. Longer is greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lifetime {
    /// An ephemeral node that ends in so many milliseconds.
    Left(u64),
    /// An ephemeral node that does not know when it ends.
    Unknown,
    /// An ordinary node.
    #[default]
    Lasting,
}

/// What the headers say.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlacementHints {
    /// How long the node stays.
    pub lifetime: Lifetime,
    /// Large files that it has or is receiving.
    pub files: Vec<FileSum>,
}

impl PlacementHints {
    /// Adds the headers to an offer.
    pub fn add_to(&self, offer: &mut Offer) {
        let time_left: Option<String> = match self.lifetime {
            Lifetime::Left(ms) => Some(format!("{}", rounded_seconds(ms))),
            Lifetime::Unknown => Some("unknown".to_string()),
            Lifetime::Lasting => None,
        };
        if let Some(time_left) = time_left {
            offer.headers.insert(TIME_LEFT.into(), [time_left].into());
        }
        if !self.files.is_empty() {
            let sums = self.files.iter().take(REPORTED_FILES).map(|sum| FileLack::value(*sum));
            offer.headers.insert(FILES.into(), sums.collect());
        }
    }
}

/// Rounds down, because each change of an offer makes the leader look at its queue again.
fn rounded_seconds(ms: u64) -> u64 {
    let seconds = ms / 1_000;
    let step = if seconds >= 120 { 60 } else { 5 };
    seconds - seconds % step
}

impl Offer {
    /// How long the node stays, by its last report.
    #[must_use]
    pub fn lifetime(&self) -> Lifetime {
        let Some(value) = self.headers.get(TIME_LEFT).and_then(|values| values.first()) else {
            return Lifetime::Lasting;
        };
        match value.parse::<u64>() {
            Ok(seconds) => Lifetime::Left(seconds.saturating_mul(1_000)),
            Err(_) => Lifetime::Unknown,
        }
    }

    /// Whether the node has reported this large file.
    #[must_use]
    pub fn has_file(&self, sum: FileSum) -> bool {
        self.headers.get(FILES).is_some_and(|sums| sums.contains(&FileLack::value(sum)))
    }

    /// Removes both headers.
    pub fn remove_hints(&mut self) {
        self.headers.retain(|name, _| !HEADERS.contains(&name.as_str()));
    }

    /// Removes the list of files, which only the leader needs.
    pub fn remove_files(&mut self) {
        self.headers.remove(FILES);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_headers_of_level_4_stay_as_they_are() {
        let mut offer = Offer::default();
        let hints = PlacementHints { lifetime: Lifetime::Left(299_999), files: [FileSum([0xab; 32])].into() };
        hints.add_to(&mut offer);
        let header = |name: &str, value: &str| (name.into(), [value.into()].into());
        let expected =
            [header("understudy.time-left", "240"), header("understudy.files", "abababababababab")];
        assert_eq!(offer.headers, expected.into());
        assert_eq!(offer.lifetime(), Lifetime::Left(240_000));
        assert_eq!([0xab, 0xac].map(|byte| offer.has_file(FileSum([byte; 32]))), [true, false]);
        for lifetime in [Lifetime::Left(5_000), Lifetime::Unknown, Lifetime::Lasting] {
            let mut offer = Offer::default();
            PlacementHints { lifetime, files: Vec::new() }.add_to(&mut offer);
            assert_eq!(offer.lifetime(), lifetime);
        }
    }
}
