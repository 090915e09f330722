//! Which lines of each source the store has: the highest number, and the gaps below it. So each line is kept once, and the store
//! knows what it lacks.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use sqlx::{QueryBuilder, Sqlite, SqliteConnection};

use super::number;
use crate::limits;
use crate::store::input::TEXT;

/// All sources. Changes are collected in a [`SourceChanges`] and count only when they are written.
#[derive(Debug, Default)]
pub(super) struct SourceBook {
    sources: HashMap<Arc<str>, Source>,
    last_id: i64,
}

/// What is known of a source.
#[derive(Clone, Debug, Default)]
pub(super) struct Source {
    pub(super) id: i64,
    /// The highest number.
    upto: u64,
    /// Number of its newest line in the order of arrival.
    last_n: u64,
    /// Missing numbers below `upto`, by the first one.
    gaps: BTreeMap<u64, Gap>,
    are_gaps_changed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Gap {
    last: u64,
    /// Time of the line after the gap.
    time_ms: u64,
    /// Whether the source has these lines no more.
    is_lost: bool,
}

/// Numbers of a source that are gone for good.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LostRange {
    pub(crate) source: Arc<str>,
    pub(crate) first: u64,
    pub(crate) last: u64,
    /// Where the gap is shown.
    pub(crate) time_ms: u64,
}

/// Changes to the book that are not written yet.
pub(super) struct SourceChanges<'a> {
    book: &'a SourceBook,
    changed: HashMap<Arc<str>, Source>,
    last_id: i64,
}

impl SourceBook {
    pub(super) async fn read(connection: &mut SqliteConnection) -> sqlx::Result<Self> {
        let mut book = Self::default();
        let mut names = HashMap::new();
        let sources =
            sqlx::query_as::<_, (i64, Arc<str>, _, _)>("SELECT id, name, upto, last_n FROM sources");
        for (id, name, upto, last_n) in sources.fetch_all(&mut *connection).await? {
            book.last_id = book.last_id.max(id);
            names.insert(id, Arc::clone(&name));
            book.sources.insert(name, Source { id, upto, last_n, ..Source::default() });
        }
        let gaps = sqlx::query_as("SELECT source, first, last, time_ms, is_lost FROM gaps");
        for (id, first, last, time_ms, is_lost) in gaps.fetch_all(connection).await? {
            if let Some(source) = names.get::<i64>(&id).and_then(|name| book.sources.get_mut(name)) {
                source.gaps.insert(first, Gap { last, time_ms, is_lost });
            }
        }
        Ok(book)
    }

    pub(super) fn changes(&self) -> SourceChanges<'_> {
        SourceChanges { book: self, changed: HashMap::new(), last_id: self.last_id }
    }

    /// Takes the changed sources over, after they are committed.
    pub(super) fn accept(&mut self, changed: Self) {
        self.last_id = changed.last_id;
        self.sources.extend(changed.sources);
    }
}

impl SourceChanges<'_> {
    /// Returns the source with this name. `None` if it is new and there are too many.
    pub(super) fn source(&mut self, name: &Arc<str>) -> Option<&mut Source> {
        if !self.changed.contains_key(name) {
            let known = self.book.sources.get(name);
            let is_full = self.book.sources.len() + self.changed.len() >= limits::SOURCES;
            // Text lines are kept in any case.
            if known.is_none() && is_full && **name != *TEXT {
                return None;
            }
            let source = known.cloned().unwrap_or_else(|| {
                self.last_id += 1;
                Source { id: self.last_id, ..Source::default() }
            });
            self.changed.insert(Arc::clone(name), Source { are_gaps_changed: false, ..source });
        }
        self.changed.get_mut(name)
    }

    /// Notes the number in the store of the newest line of each source, which is given by its id.
    pub(super) fn set_last(&mut self, last: &HashMap<i64, u64>) {
        for source in self.changed.values_mut() {
            source.last_n = last.get(&source.id).copied().unwrap_or(source.last_n);
        }
    }

    /// Begins a new source after line `upto`, without a gap before it.
    pub(super) fn begin(&mut self, name: &Arc<str>, upto: u64) {
        if let Some(source) = self.source(name).filter(|source| source.upto == 0) {
            source.upto = upto;
        }
    }

    /// Notes that lines are gone for good. Those that are here stay.
    pub(super) fn lose(&mut self, range: &LostRange) {
        if let Some(source) = self.source(&range.source) {
            source.lose(range);
        }
    }

    /// Writes all changes, and returns the changed sources.
    pub(super) async fn write(self, write: &mut SqliteConnection) -> sqlx::Result<SourceBook> {
        for (name, source) in &self.changed {
            let sql = "INSERT INTO sources (id, name, upto, last_n) VALUES (?, ?, ?, ?) \
                       ON CONFLICT (id) DO UPDATE SET upto = excluded.upto, last_n = excluded.last_n";
            let row = sqlx::query(sql).bind(source.id).bind(Arc::clone(name));
            row.bind(number(source.upto)).bind(number(source.last_n)).execute(&mut *write).await?;
            if source.are_gaps_changed {
                source.write_gaps(write).await?;
            }
        }
        Ok(SourceBook { sources: self.changed, last_id: self.last_id })
    }
}

impl Source {
    /// Takes line `seq`. Returns false if it is here already.
    pub(super) fn take(&mut self, seq: u64, time_ms: u64) -> bool {
        if seq <= self.upto {
            return self.fill(seq);
        }
        self.advance(seq, time_ms);
        true
    }

    /// Takes a line above all others. The numbers between are a gap.
    fn advance(&mut self, seq: u64, time_ms: u64) {
        if seq > self.upto + 1 {
            self.add_gap(self.upto + 1, Gap { last: seq - 1, time_ms, is_lost: false });
        }
        self.upto = seq;
    }

    /// Adds a gap. If there are too many, one is forgotten: a lost one if there is any, and the oldest of them.
    fn add_gap(&mut self, first: u64, gap: Gap) {
        if self.gaps.len() >= limits::GAPS {
            let lost = self.gaps.iter().find(|(_, gap)| gap.is_lost).map(|(first, _)| *first);
            let oldest = lost.or_else(|| self.gaps.keys().next().copied());
            oldest.map(|first| self.gaps.remove(&first));
        }
        self.gaps.insert(first, gap);
        self.are_gaps_changed = true;
    }

    /// Takes a line that a gap has room for.
    fn fill(&mut self, seq: u64) -> bool {
        let Some((&first, &gap)) = self.gaps.range(..=seq).next_back().filter(|(_, gap)| gap.last >= seq)
        else {
            return false;
        };
        self.gaps.remove(&first);
        self.are_gaps_changed = true;
        if first < seq {
            self.add_gap(first, Gap { last: seq - 1, ..gap });
        }
        if seq < gap.last {
            self.add_gap(seq + 1, gap);
        }
        true
    }

    fn lose(&mut self, range: &LostRange) {
        let open = |(first, gap): (&u64, &Gap)| {
            let is_inside = !gap.is_lost && *first <= range.last && gap.last >= range.first;
            is_inside.then_some((*first, *gap))
        };
        let found: Vec<(u64, Gap)> = self.gaps.iter().filter_map(open).collect();
        for (first, gap) in found {
            self.gaps.remove(&first);
            let (lost_first, lost_last) = (first.max(range.first), gap.last.min(range.last));
            if first < lost_first {
                self.add_gap(first, Gap { last: lost_first - 1, ..gap });
            }
            self.add_gap(lost_first, Gap { last: lost_last, is_lost: true, ..gap });
            if lost_last < gap.last {
                self.add_gap(lost_last + 1, gap);
            }
        }
        if range.first <= self.upto + 1 && range.last > self.upto {
            let gap = Gap { last: range.last, time_ms: range.time_ms, is_lost: true };
            self.add_gap(self.upto + 1, gap);
            self.upto = range.last;
        }
    }

    async fn write_gaps(&self, write: &mut SqliteConnection) -> sqlx::Result<()> {
        sqlx::query("DELETE FROM gaps WHERE source = ?").bind(self.id).execute(&mut *write).await?;
        let gaps: Vec<(&u64, &Gap)> = self.gaps.iter().collect();
        for gaps in gaps.chunks(limits::STORE_ROWS) {
            let mut query =
                QueryBuilder::<Sqlite>::new("INSERT INTO gaps (source, first, last, time_ms, is_lost) ");
            query.push_values(gaps, |mut row, (first, gap)| {
                row.push_bind(self.id).push_bind(number(**first)).push_bind(number(gap.last));
                row.push_bind(number(gap.time_ms)).push_bind(gap.is_lost);
            });
            query.build().persistent(false).execute(&mut *write).await?;
        }
        Ok(())
    }
}

/// Deletes gaps before `oldest_ms`, and sources without lines since `first_n` if there are many.
pub(super) async fn forget(write: &mut SqliteConnection, oldest_ms: u64, first_n: u64) -> sqlx::Result<()> {
    sqlx::query("DELETE FROM gaps WHERE time_ms < ?").bind(number(oldest_ms)).execute(&mut *write).await?;
    let sql = "DELETE FROM sources WHERE last_n < ? AND (SELECT count(*) FROM sources) > ?";
    let most = number(limits::SOURCES as u64 / 2);
    sqlx::query(sql).bind(number(first_n)).bind(most).execute(&mut *write).await?;
    sqlx::query("DELETE FROM gaps WHERE source NOT IN (SELECT id FROM sources)")
        .execute(write)
        .await
        .map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gaps(source: &Source) -> Vec<(u64, u64, bool)> {
        source.gaps.iter().map(|(first, gap)| (*first, gap.last, gap.is_lost)).collect()
    }

    fn lost(first: u64, last: u64) -> LostRange {
        LostRange { source: Arc::from("a/1"), first, last, time_ms: 9 }
    }

    #[test]
    fn each_number_is_taken_once_and_what_is_missing_is_known() {
        let mut source = Source::default();
        source.advance(1, 0);
        source.advance(10, 5);
        assert_eq!(gaps(&source), [(2, 9, false)]);
        assert!(source.fill(5) && !source.fill(5) && !source.fill(10) && !source.fill(1));
        assert_eq!(gaps(&source), [(2, 4, false), (6, 9, false)]);
        assert!([2, 4, 3, 6, 7, 8, 9].into_iter().all(|seq| source.fill(seq)));
        assert!(source.gaps.is_empty() && source.upto == 10);
    }

    #[test]
    fn what_is_gone_is_marked_and_still_taken_if_it_comes() {
        let mut source = Source::default();
        source.advance(10, 5);
        source.lose(&lost(3, 4));
        assert_eq!(gaps(&source), [(1, 2, false), (3, 4, true), (5, 9, false)]);
        source.lose(&lost(1, 12));
        assert_eq!(gaps(&source), [(1, 2, true), (3, 4, true), (5, 9, true), (11, 12, true)]);
        assert!(source.fill(3) && source.upto == 12);
        assert_eq!(gaps(&source)[1], (4, 4, true));
        source.lose(&lost(20, 30));
        assert_eq!(source.upto, 12, "numbers between are not known to be gone");
    }

    #[test]
    fn too_many_gaps_push_out_a_lost_one_and_then_the_oldest() {
        let mut source = Source::default();
        (1..=limits::GAPS as u64).for_each(|n| source.advance(2 * n, 0));
        source.lose(&lost(5, 5));
        (limits::GAPS as u64 + 1..=limits::GAPS as u64 + 2).for_each(|n| source.advance(2 * n, 0));
        assert_eq!(source.gaps.len(), limits::GAPS);
        assert_eq!(gaps(&source)[..2], [(3, 3, false), (7, 7, false)]);
    }
}
