//! Parts: a part has the lines with `PartSizes::lines` consecutive numbers in a table and a full-text index of its own. The oldest
//! part is dropped as a whole, which costs much less than deleting its lines.
//!
//! The key of a line is its time, then its number, so that an index is read in the order in which lines are shown.

use sqlx::{AssertSqlSafe, SqliteConnection};

use super::{groups, number, scalar};
use crate::limits;

/// Bits of a key that hold the end of a line's number. A part has fewer lines, so no two of them have the same key.
const NUMBER_BITS: u32 = 20;
/// The latest time in a key, in the year 2248. Later ones, which only a wrong clock has, are kept as this.
const LAST_MS: u64 = (1 << (63 - NUMBER_BITS)) - 1;

/// How many lines a part has, and how many full parts are kept beside the one that is written.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PartSizes {
    pub(crate) lines: u64,
    pub(crate) full_parts: u64,
}

impl Default for PartSizes {
    fn default() -> Self {
        Self { lines: limits::PART_LINES, full_parts: limits::STORE_LINES / limits::PART_LINES }
    }
}

impl PartSizes {
    /// Returns the number of the part that has line `n`.
    pub(super) fn part_of(self, n: u64) -> u64 {
        n.saturating_sub(1) / self.lines
    }

    /// Returns the number of the oldest part that is kept when `last` is the newest line.
    pub(super) fn oldest_part(self, last: u64) -> u64 {
        self.part_of(last).saturating_sub(self.full_parts)
    }
}

/// The key of a line: lines with higher keys are newer.
pub(super) fn key(time_ms: u64, n: u64) -> i64 {
    let low = n & ((1 << NUMBER_BITS) - 1);
    number((time_ms.min(LAST_MS) << NUMBER_BITS) | low)
}

/// The first key of a time.
pub(super) fn first_key(time_ms: u64) -> i64 {
    key(time_ms, 0)
}

/// The time in a key, in milliseconds since 1970.
pub(super) fn time_ms(key: i64) -> u64 {
    key.unsigned_abs() >> NUMBER_BITS
}

/// An SQL expression for the time of a key, in milliseconds since 1970.
pub(super) fn time_of(key: &str) -> String {
    format!("({key} >> {NUMBER_BITS})")
}

/// A part and the range of its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Part {
    pub(super) number: u64,
    pub(super) oldest: i64,
    pub(super) newest: i64,
}

impl Part {
    /// Reads the list of parts, oldest number first.
    pub(super) async fn all(connection: &mut SqliteConnection) -> sqlx::Result<Vec<Self>> {
        let rows = sqlx::query_as("SELECT number, oldest, newest FROM parts ORDER BY number");
        let rows = rows.fetch_all(connection).await?;
        Ok(rows.into_iter().map(|(number, oldest, newest)| Self { number, oldest, newest }).collect())
    }

    /// Number of the oldest line in the order of arrival.
    pub(super) async fn first_number(&self, connection: &mut SqliteConnection) -> sqlx::Result<Option<u64>> {
        scalar(connection, format!("SELECT min(n) FROM lines_{}", self.number)).await
    }

    /// Creates the tables of a part if they do not exist, and extends its range by these keys.
    pub(super) async fn extend(
        connection: &mut SqliteConnection,
        Self { number: part, oldest, newest }: Self,
    ) -> sqlx::Result<()> {
        let range = "UPDATE parts SET oldest = min(oldest, ?), newest = max(newest, ?) WHERE number = ?";
        let range = sqlx::query(range).bind(oldest).bind(newest).bind(number(part));
        if range.execute(&mut *connection).await?.rows_affected() > 0 {
            return Ok(());
        }
        for sql in tables_sql(part) {
            sqlx::query(AssertSqlSafe(sql)).persistent(false).execute(&mut *connection).await?;
        }
        groups::create_table(connection, part).await?;
        let insert = sqlx::query("INSERT INTO parts (number, oldest, newest) VALUES (?, ?, ?)");
        insert.bind(number(part)).bind(oldest).bind(newest).execute(connection).await.map(drop)
    }

    /// Drops the parts before `first`.
    pub(super) async fn drop_before(connection: &mut SqliteConnection, first: u64) -> sqlx::Result<bool> {
        let old: Vec<i64> = sqlx::query_scalar("SELECT number FROM parts WHERE number < ?")
            .bind(number(first))
            .fetch_all(&mut *connection)
            .await?;
        for part in &old {
            for table in ["words", "groups", "lines"] {
                let sql = AssertSqlSafe(format!("DROP TABLE {table}_{part}"));
                sqlx::query(sql).persistent(false).execute(&mut *connection).await?;
            }
            sqlx::query("DELETE FROM parts WHERE number = ?").bind(part).execute(&mut *connection).await?;
        }
        Ok(!old.is_empty())
    }
}

fn tables_sql(part: u64) -> [String; 4] {
    [
        format!(
            "CREATE TABLE lines_{part} (at INTEGER PRIMARY KEY, n INTEGER NOT NULL, source INTEGER NOT NULL, \
             seq INTEGER NOT NULL, level INTEGER NOT NULL, container INTEGER, job BLOB, event TEXT NOT NULL, \
             node TEXT NOT NULL, message TEXT NOT NULL) STRICT"
        ),
        format!("CREATE UNIQUE INDEX lines_{part}_n ON lines_{part} (n)"),
        format!("CREATE INDEX lines_{part}_job ON lines_{part} (job) WHERE job IS NOT NULL"),
        // The index holds no text of its own: lines are read from their table.
        format!(
            "CREATE VIRTUAL TABLE words_{part} USING fts5 (message, tags, content='', columnsize=0, \
             tokenize='unicode61 remove_diacritics 2')"
        ),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_in_the_order_of_time_and_then_of_arrival() {
        let keys = [key(0, 1), key(5, 9), key(5, 10), key(6, 1), key(u64::MAX, 1)];
        assert!(keys.is_sorted() && keys[0] > 0, "{keys:?}");
        assert!(first_key(5) < keys[1] && first_key(6) > keys[2]);
        const { assert!(limits::PART_LINES < 1 << NUMBER_BITS) };
    }

    #[test]
    fn a_part_has_as_many_lines_and_the_newest_are_kept() {
        let sizes = PartSizes { lines: 10, full_parts: 2 };
        assert_eq!([1, 10, 11, 21].map(|n| sizes.part_of(n)), [0, 0, 1, 2]);
        assert_eq!([1, 30, 31, 41].map(|n| sizes.oldest_part(n)), [0, 0, 1, 2]);
        let whole = PartSizes::default();
        assert_eq!(whole.lines * whole.full_parts, limits::STORE_LINES);
    }
}
