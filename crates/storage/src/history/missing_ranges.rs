//! Ranges of job ends and facts that this node's history lacks although its ledger is past them. They arise when a node is
//! restored from a snapshot and so never applies the entries itself. Ends and facts are numbered without gaps, so the missing
//! ones are known exactly.

use sqlx::SqliteConnection;

use crate::history::tables::signed;

/// The two numbered sequences.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SequenceKind {
    /// Ends of jobs.
    Ends,
    /// Facts.
    Facts,
}

/// A range of missing numbers, including both bounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MissingRange {
    pub(crate) kind: SequenceKind,
    /// The first missing number.
    pub first: u64,
    /// The last missing number.
    pub last: u64,
}

/// All missing ranges, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct MissingRanges(Vec<MissingRange>);

impl MissingRanges {
    pub(super) async fn read(connection: &mut SqliteConnection) -> Result<Self, sqlx::Error> {
        let sql = "SELECT kind, first, last FROM missing ORDER BY kind, first";
        let rows: Vec<(i64, u64, u64)> = sqlx::query_as(sql).fetch_all(connection).await?;
        let kind = |number| if number == 0 { SequenceKind::Ends } else { SequenceKind::Facts };
        Ok(Self(
            rows.into_iter()
                .map(|(number, first, last)| MissingRange { kind: kind(number), first, last })
                .collect(),
        ))
    }

    pub(super) async fn write(&self, connection: &mut SqliteConnection) -> Result<(), sqlx::Error> {
        sqlx::query("DELETE FROM missing").execute(&mut *connection).await?;
        for MissingRange { kind, first, last } in &self.0 {
            sqlx::query("INSERT INTO missing (kind, first, last) VALUES (?, ?, ?)")
                .bind(if *kind == SequenceKind::Ends { 0 } else { 1 })
                .bind(signed(*first))
                .bind(signed(*last))
                .execute(&mut *connection)
                .await?;
        }
        Ok(())
    }

    pub(super) fn all(&self) -> &[MissingRange] {
        &self.0
    }

    /// Whether this number is missing.
    pub(super) fn is_missing(&self, kind: SequenceKind, number: u64) -> bool {
        self.0.iter().any(|range| range.kind == kind && (range.first..=range.last).contains(&number))
    }

    /// Records that the ledger advanced from number `before` to `after`, and that the numbers `arrived` came, in rising order
    /// without repetition. The other new numbers are missing.
    pub(super) fn advance(
        &mut self,
        kind: SequenceKind,
        before: u64,
        after: u64,
        arrived: impl IntoIterator<Item = u64>,
    ) {
        if after > before {
            self.0.push(MissingRange { kind, first: before + 1, last: after });
        }
        let mut runs = arrived.into_iter().peekable();
        while let Some(first) = runs.next() {
            let mut last = first;
            while runs.next_if_eq(&(last + 1)).is_some() {
                last += 1;
            }
            self.fill(kind, first, last);
        }
    }

    /// Removes everything up to this number, because it is past its retention.
    pub(super) fn forget(&mut self, kind: SequenceKind, upto: u64) {
        self.fill(kind, 0, upto);
    }

    fn fill(&mut self, kind: SequenceKind, first: u64, last: u64) {
        let mut remaining = Vec::with_capacity(self.0.len() + 1);
        for range in self.0.drain(..) {
            if range.kind != kind || range.last < first || range.first > last {
                remaining.push(range);
                continue;
            }
            if range.first < first {
                remaining.push(MissingRange { last: first - 1, ..range });
            }
            if range.last > last {
                remaining.push(MissingRange { first: last + 1, ..range });
            }
        }
        remaining.sort_unstable();
        self.0 = remaining;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ranges(missing: &MissingRanges, kind: SequenceKind) -> Vec<(u64, u64)> {
        missing.all().iter().filter(|h| h.kind == kind).map(|h| (h.first, h.last)).collect()
    }

    #[test]
    fn what_the_ledger_jumped_over_is_missing_until_it_comes() {
        let mut missing = MissingRanges::default();
        missing.advance(SequenceKind::Ends, 0, 3, [1, 2, 3]);
        assert_eq!(missing.all(), []);
        missing.advance(SequenceKind::Ends, 3, 20, [15, 16, 19, 20]);
        missing.advance(SequenceKind::Facts, 0, 2, []);
        assert_eq!(ranges(&missing, SequenceKind::Ends), [(4, 14), (17, 18)]);
        missing.advance(SequenceKind::Ends, 20, 20, [5, 6, 14]);
        assert_eq!(ranges(&missing, SequenceKind::Ends), [(4, 4), (7, 13), (17, 18)]);
        missing.forget(SequenceKind::Ends, 9);
        assert_eq!(ranges(&missing, SequenceKind::Ends), [(10, 13), (17, 18)]);
        assert_eq!(ranges(&missing, SequenceKind::Facts), [(1, 2)]);
        missing.advance(SequenceKind::Ends, 20, 20, 10..=18);
        assert_eq!(ranges(&missing, SequenceKind::Ends), []);
    }
}
