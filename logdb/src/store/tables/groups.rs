//! Groups: under load most lines differ only in number, time and job, and a row with its index entries for each would cost more than
//! the job itself. So the first line of a kind gets a row, and the others of that moment are packed into one row of `groups_N` beside it.
//!
//! Words, node and level of a group are those of its first line. A search finds that line as it finds any other, and the further lines
//! here.

use std::collections::HashMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use futures_util::TryStreamExt as _;
use protocol::JobId;
use sqlx::{AssertSqlSafe, QueryBuilder, Row as _, Sqlite, SqliteConnection};

use super::find::{KeyRange, Order};
use super::number;
use super::part::{self, key};
use super::rows::{self, NewRow, job_bytes};
use crate::limits::{GROUP_LINES, GROUP_LINES_MOST, GROUP_MS};
use crate::line::Line;
use crate::store::input::{NewLine, StoredLine};
use crate::store::search_text::{GROUP_TAG, LineMatch};

/// A further line as it is stored: what its number in the store, its number at its source and its time are above those of the first
/// line, and its job.
type PackedLine = (u64, i64, i64, Option<[u8; 16]>);

/// Creates the table for the groups of a part, unless it exists. `at` and `n` are those of a group's first line.
pub(super) async fn create_table(connection: &mut SqliteConnection, part: u64) -> sqlx::Result<()> {
    let table = format!("groups_{part}");
    for sql in [
        format!(
            "CREATE TABLE IF NOT EXISTS {table} (at INTEGER PRIMARY KEY, n INTEGER NOT NULL, last_n INTEGER NOT NULL, \
             lowest_job BLOB, highest_job BLOB, further BLOB NOT NULL) STRICT"
        ),
        format!("CREATE INDEX IF NOT EXISTS {table}_n ON {table} (n, last_n)"),
        format!("CREATE INDEX IF NOT EXISTS {table}_job ON {table} (highest_job, lowest_job)"),
    ] {
        sqlx::query(AssertSqlSafe(sql)).persistent(false).execute(&mut *connection).await?;
    }
    Ok(())
}

/// Distributes lines, which are sorted by their numbers, to rows.
pub(super) fn rows_of(lines: &[NewLine]) -> Vec<NewRow<'_>> {
    let mut kinds: HashMap<_, Vec<&NewLine>> = HashMap::new();
    for new in lines {
        let line = &new.line;
        let same = (new.source, new.container, line.time_ms / GROUP_MS, line.job.is_some(), &line.kind);
        kinds.entry(same).or_default().push(new);
    }
    let mut rows = Vec::new();
    for lines in kinds.values().flat_map(|lines| lines.chunks(GROUP_LINES_MOST)) {
        match lines {
            [first, further @ ..] if lines.len() >= GROUP_LINES => {
                rows.push(NewRow { first, further: further.to_vec() })
            }
            _ => rows.extend(lines.iter().map(|first| NewRow { first, further: Vec::new() })),
        }
    }
    rows
}

/// Inserts the further lines of these rows.
pub(super) async fn insert(write: &mut SqliteConnection, part: u64, rows: &[NewRow<'_>]) -> sqlx::Result<()> {
    let sql = format!(
        "INSERT INTO groups_{part} (at, n, last_n, lowest_job, highest_job, further) VALUES (?, ?, ?, ?, ?, ?)"
    );
    for NewRow { first, further } in rows {
        let Some(last) = further.last() else { continue };
        let pack = |NewLine { n, line, .. }: &&NewLine| -> PackedLine {
            let seq = line.seq.wrapping_sub(first.line.seq).cast_signed();
            let time_ms = line.time_ms.wrapping_sub(first.line.time_ms).cast_signed();
            (n - first.n, seq, time_ms, line.job.map(|job| job.0.to_be_bytes()))
        };
        let packed = postcard::to_allocvec(&further.iter().map(pack).collect::<Vec<_>>());
        let jobs = || further.iter().filter_map(|new| new.line.job);
        sqlx::query(AssertSqlSafe(sql.clone()))
            .bind(key(first.line.time_ms, first.n))
            .bind(number(first.n))
            .bind(number(last.n))
            .bind(jobs().min().map(job_bytes))
            .bind(jobs().max().map(job_bytes))
            .bind(packed.map_err(|error| sqlx::Error::Protocol(error.to_string()))?)
            .execute(&mut *write)
            .await?;
    }
    Ok(())
}

/// Which further lines of a part are wanted, and in which order their groups are read.
#[derive(Clone, Copy)]
pub(super) struct GroupSearch<'a> {
    pub(super) part: u64,
    pub(super) matches: &'a LineMatch,
    pub(super) range: KeyRange,
    pub(super) order: Order,
    /// Only lines with higher numbers.
    pub(super) after: u64,
}

/// A further line that was found, not formatted yet.
pub(super) struct FurtherLine {
    n: u64,
    seq: u64,
    pub(super) time_ms: u64,
    job: Option<JobId>,
}

/// The first line of a group, which the others are made of.
struct FirstLine {
    stored: StoredLine,
    line: Line,
}

impl GroupSearch<'_> {
    /// Returns the first `limit` further lines that match.
    pub(super) async fn find(
        self,
        read: &mut SqliteConnection,
        limit: usize,
    ) -> sqlx::Result<Vec<StoredLine>> {
        let rank = |line: &FurtherLine| self.order.rank(line.time_ms, line.n);
        let mut found: Vec<(FurtherLine, Arc<FirstLine>)> = Vec::new();
        // The rank of the last of `limit` lines.
        let mut worst = None;
        self.for_each(read, |stored, lines| {
            if limit == 0 || worst.is_some_and(|worst| self.best_rank(&stored) > worst) {
                return ControlFlow::Break(());
            }
            let first = Arc::new(FirstLine { line: Line::of_stored(stored.record.clone()), stored });
            let better = lines.into_iter().filter(|line| worst.is_none_or(|worst| rank(line) < worst));
            found.extend(better.map(|line| (line, Arc::clone(&first))));
            if found.len() >= limit {
                worst = Some(rank(&found.select_nth_unstable_by_key(limit - 1, |(line, _)| rank(line)).1.0));
                found.truncate(limit);
            }
            ControlFlow::Continue(())
        })
        .await?;
        let formatted = |(FurtherLine { n, seq, time_ms, job }, first): (FurtherLine, Arc<FirstLine>)| {
            let line = Line { seq, time_ms, job, kind: Arc::clone(&first.line.kind) };
            StoredLine {
                n,
                container: first.stored.container,
                record: line.record(&first.stored.record.source),
            }
        };
        Ok(found.into_iter().map(formatted).collect())
    }

    /// The lowest rank that a line can have in the group with this first line, and in those that are read after it.
    fn best_rank(&self, first: &StoredLine) -> i64 {
        let begin_ms = first.record.time_ms / GROUP_MS * GROUP_MS;
        match self.order {
            Order::NewestFirst => self.order.rank(begin_ms + GROUP_MS, 0),
            Order::OldestFirst => self.order.rank(begin_ms, 0),
            Order::Arrival => self.order.rank(0, first.n),
        }
    }

    /// Calls `visit` for each group that may have matching lines, with its first line and those further ones that match.
    pub(super) async fn for_each(
        self,
        read: &mut SqliteConnection,
        mut visit: impl FnMut(StoredLine, Vec<FurtherLine>) -> ControlFlow<()>,
    ) -> sqlx::Result<()> {
        let mut query = self.query();
        let mut groups = query.build().persistent(false).fetch(read);
        while let Some(row) = groups.try_next().await? {
            let first = rows::read(&row)?;
            let packed: Vec<PackedLine> = postcard::from_bytes(row.try_get("further")?)
                .map_err(|error| sqlx::Error::Protocol(format!("a group of lines is damaged: {error}")))?;
            let lines = packed.into_iter().map(|(n, seq, time_ms, job)| FurtherLine {
                n: first.n.saturating_add(n),
                seq: first.record.seq.wrapping_add_signed(seq),
                time_ms: first.record.time_ms.wrapping_add_signed(time_ms),
                job: job.map(|job| JobId(u128::from_be_bytes(job))),
            });
            let is_wanted = |line: &FurtherLine| {
                let is_of_job = self.matches.job.is_none_or(|job| line.job == Some(job));
                is_of_job && line.n > self.after && self.range.has(key(line.time_ms, line.n))
            };
            let lines = lines.filter(is_wanted).collect();
            if visit(first, lines).is_break() {
                break;
            }
        }
        Ok(())
    }

    fn query(&self) -> QueryBuilder<Sqlite> {
        let Self { part, matches, range, order, after } = *self;
        let index = match (matches.job, order) {
            (Some(_), _) => format!("INDEXED BY groups_{part}_job"),
            (None, Order::Arrival) => format!("INDEXED BY groups_{part}_n"),
            (None, _) => "NOT INDEXED".to_string(),
        };
        let mut query = QueryBuilder::<Sqlite>::new(format!(
            "SELECT {}, further FROM groups_{part} AS packed {index} \
             CROSS JOIN lines_{part} AS line ON line.at = packed.at WHERE last_n > ",
            rows::columns()
        ));
        query.push_bind(number(after));
        // The first line of a group can be anywhere in its period.
        let first = part::first_key(part::time_ms(range.first).saturating_sub(GROUP_MS));
        let last = range.last.saturating_add(part::first_key(GROUP_MS));
        query.push(" AND packed.at BETWEEN ").push_bind(first).push(" AND ").push_bind(last);
        if let Some(job) = matches.job {
            query.push(" AND highest_job >= ").push_bind(job_bytes(job));
            query.push(" AND lowest_job <= ").push_bind(job_bytes(job));
        }
        for (not, words) in [("", &matches.with), ("NOT ", &matches.without)] {
            let Some(words) = words else { continue };
            // The sign keeps SQLite from reading groups in the order of this list.
            query.push(format!(
                " AND +packed.at {not}IN (SELECT rowid FROM words_{part} WHERE words_{part} MATCH "
            ));
            query.push_bind(format!("({words}) AND tags : \"{GROUP_TAG}\"")).push(")");
        }
        if let Some(level) = matches.level {
            query.push(" AND line.level >= ").push_bind(level as i64);
        }
        query.push(match order {
            Order::NewestFirst => " ORDER BY packed.at DESC",
            Order::OldestFirst => " ORDER BY packed.at",
            Order::Arrival => " ORDER BY packed.n",
        });
        query
    }
}
