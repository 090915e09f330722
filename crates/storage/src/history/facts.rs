//! Stores facts in the tables. Facts are grouped into blocks by their numbers, because one indexed row for each fact costs too
//! much while jobs are being accepted.
//!
//! To find the facts of one job, the blocks at three wall times are read: when the job was accepted, first assigned and ended.
//! Facts about a job at other times have a mark, a row that names the job and the fact.
//!
//! The time of a block only rises. After a clock that was ahead has been corrected, it is that of the latest fact until the clocks have
//! caught up, and the facts in between, which are earlier, get marks. So do all further facts of a wall time at which many blocks began.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use protocol::{Fact, FactKind, Job, JobId, codec};
use sqlx::sqlite::{SqlitePool, SqliteRow};
use sqlx::{FromRow, QueryBuilder, Sqlite, SqliteConnection};

use super::limits::{BLOCK_FACTS, BLOCKS_AT_ONCE, INSERT_ROWS, MOMENT_BLOCKS, SCAN_BLOCKS};
use crate::history::tables::{key, signed};

/// Facts by their numbers.
pub(super) type NumberedFacts = BTreeMap<u64, Fact>;

/// Writes facts, in order, that are not in the tables yet.
pub(super) async fn put(connection: &mut SqliteConnection, facts: &[&Arc<Fact>]) -> Result<(), sqlx::Error> {
    let mut marks = Vec::new();
    for run in facts.chunk_by(|before, after| before.number + 1 == after.number) {
        let mut begun_ms = begun_before(connection, run).await?;
        let mut latest_ms = latest_before(connection, run).await?;
        for block in run.chunks(BLOCK_FACTS) {
            let [first, ..] = block else { continue };
            let from_ms = first.wall_ms.max(latest_ms);
            let crowded_ms = begun_ms.get(MOMENT_BLOCKS - 1).copied();
            let marked = block.iter().filter(|fact| {
                !is_at_a_moment_of_its_job(&fact.kind)
                    || fact.wall_ms < from_ms
                    || crowded_ms == Some(fact.wall_ms)
            });
            marks.extend(marked.filter_map(|fact| Some((fact.kind.job()?, fact.number))));
            sqlx::query("INSERT INTO fact_blocks (last, first, from_ms, facts) VALUES (?, ?, ?, ?)")
                .bind(signed(first.number + block.len() as u64 - 1))
                .bind(signed(first.number))
                .bind(signed(from_ms))
                .bind(codec::encode(&block))
                .execute(&mut *connection)
                .await?;
            begun_ms.truncate(MOMENT_BLOCKS - 1);
            begun_ms.push_front(from_ms);
            latest_ms = block.iter().map(|fact| fact.wall_ms).fold(from_ms, u64::max);
        }
    }
    for marks in marks.chunks(INSERT_ROWS) {
        let mut query = QueryBuilder::<Sqlite>::new("INSERT OR IGNORE INTO fact_marks (job, number) ");
        query.push_values(marks, |mut values, (job, number)| {
            values.push_bind(key(*job)).push_bind(signed(*number));
        });
        query.build().persistent(false).execute(&mut *connection).await?;
    }
    Ok(())
}

/// Wall times at which the blocks before this run of facts began, newest first.
async fn begun_before(
    connection: &mut SqliteConnection,
    run: &[&Arc<Fact>],
) -> Result<VecDeque<u64>, sqlx::Error> {
    let first = run.first().map_or(0, |fact| fact.number);
    let sql = "SELECT from_ms FROM fact_blocks WHERE last < ? ORDER BY last DESC LIMIT ?";
    let begun = sqlx::query_scalar(sql).bind(signed(first)).bind(signed(MOMENT_BLOCKS as u64));
    Ok(begun.fetch_all(connection).await?.into())
}

/// The latest wall time in the last block before this run of facts.
async fn latest_before(connection: &mut SqliteConnection, run: &[&Arc<Fact>]) -> Result<u64, sqlx::Error> {
    let first = run.first().map_or(0, |fact| fact.number);
    let sql = "SELECT last, first, from_ms, facts FROM fact_blocks WHERE last < ? ORDER BY last DESC LIMIT 1";
    let row = sqlx::query(sql).bind(signed(first)).fetch_optional(connection).await?;
    // A damaged block is reported to whoever reads it.
    let block = row.and_then(|row| FactBlock::read(&row).ok());
    Ok(block.map_or(0, |block| block.facts.iter().map(|fact| fact.wall_ms).fold(block.from_ms, u64::max)))
}

/// Whether facts of this kind occur at one of the job's [`moments`].
fn is_at_a_moment_of_its_job(what: &FactKind) -> bool {
    match what {
        FactKind::Accepted { .. }
        | FactKind::Finished { .. }
        | FactKind::Cancelled { .. }
        | FactKind::Expired { .. }
        | FactKind::Answered { .. } => true,
        FactKind::Assigned { attempt, .. } => attempt.attempt == 1,
        _ => false,
    }
}

/// The wall times at which a job was accepted, first assigned and ended, as recorded in its facts.
fn moments(job: &Job) -> impl Iterator<Item = u64> {
    let mut moments = vec![job.submitted_wall_ms];
    moments.extend(job.started_wall_ms.into_iter().chain(job.finished_wall_ms));
    moments.dedup();
    moments.into_iter()
}

/// Facts from number `start` on, in order. Reads at least `limit` rows and `limit` facts in blocks if there are that many.
pub(super) async fn from(pool: &SqlitePool, start: u64, limit: usize) -> Result<NumberedFacts, sqlx::Error> {
    let sql = "SELECT number, fact FROM facts WHERE number >= ? ORDER BY number LIMIT ?";
    let rows = sqlx::query(sql).bind(signed(start)).bind(signed(limit as u64)).fetch_all(pool).await?;
    let mut found = rows.iter().map(of_row).collect::<Result<NumberedFacts, _>>()?;
    let (mut pages, mut in_blocks) = (BlockPages::at(start), 0);
    while in_blocks < limit
        && let Some(blocks) = pages.next(pool).await?
    {
        let facts = blocks.into_iter().flat_map(|block| block.facts).filter(|fact| fact.number >= start);
        found.extend(facts.inspect(|_| in_blocks += 1).map(|fact| (fact.number, fact)));
    }
    Ok(found)
}

/// Number of the oldest stored fact. Its block may also hold facts past their retention.
pub(super) async fn first(pool: &SqlitePool) -> Result<Option<u64>, sqlx::Error> {
    let row: Option<u64> = sqlx::query_scalar("SELECT min(number) FROM facts").fetch_one(pool).await?;
    let sql = "SELECT first FROM fact_blocks ORDER BY last LIMIT 1";
    let block: Option<u64> = sqlx::query_scalar(sql).fetch_optional(pool).await?;
    Ok(row.into_iter().chain(block).min())
}

/// The newest facts about a job, at most `limit`. If `job` is `None`, only facts with marks or rows of their own are found.
pub(super) async fn of_job(
    connection: &mut SqliteConnection,
    id: JobId,
    job: Option<&Job>,
    limit: usize,
) -> Result<NumberedFacts, sqlx::Error> {
    let most = signed(limit as u64);
    let sql = "SELECT number, fact FROM facts WHERE job = ? ORDER BY number DESC LIMIT ?";
    let rows = sqlx::query(sql).bind(key(id)).bind(most).fetch_all(&mut *connection).await?;
    let mut found = rows.iter().map(of_row).collect::<Result<NumberedFacts, _>>()?;
    let mut take = |block: FactBlock| {
        let about = block.facts.into_iter().filter(|fact| fact.kind.job() == Some(id));
        found.extend(about.map(|fact| (fact.number, fact)));
    };
    for moment_ms in job.into_iter().flat_map(moments) {
        // The last block that began before this wall time may also hold facts of it.
        let sql = "SELECT last FROM fact_blocks WHERE from_ms < ? ORDER BY from_ms DESC, last DESC LIMIT 1";
        let before: Option<u64> =
            sqlx::query_scalar(sql).bind(signed(moment_ms)).fetch_optional(&mut *connection).await?;
        let (mut pages, mut scanned) = (BlockPages::at(before.unwrap_or(0)), 0);
        while scanned < SCAN_BLOCKS
            && let Some(blocks) = pages.next(&mut *connection).await?
        {
            scanned += blocks.len();
            let is_past = blocks.last().is_some_and(|block| block.from_ms > moment_ms);
            blocks.into_iter().for_each(&mut take);
            if is_past {
                break;
            }
        }
    }
    let sql = "SELECT number FROM fact_marks WHERE job = ? ORDER BY number DESC LIMIT ?";
    let marks: Vec<i64> =
        sqlx::query_scalar(sql).bind(key(id)).bind(most).fetch_all(&mut *connection).await?;
    let mut read_from = i64::MAX;
    for number in marks {
        // The marks are in descending order, so only the block read last can already contain this fact.
        if number >= read_from {
            continue;
        }
        let sql = "SELECT last, first, from_ms, facts FROM fact_blocks WHERE last >= ? ORDER BY last LIMIT 1";
        if let Some(row) = sqlx::query(sql).bind(number).fetch_optional(&mut *connection).await? {
            let block = FactBlock::read(&row)?;
            read_from = signed(block.first);
            take(block);
        }
    }
    while found.len() > limit {
        found.pop_first();
    }
    Ok(found)
}

/// Deletes facts up to a number. A block that also holds later facts stays complete.
pub(super) async fn forget(connection: &mut SqliteConnection, upto: u64) -> Result<(), sqlx::Error> {
    for sql in ["DELETE FROM facts WHERE number <= ?", "DELETE FROM fact_blocks WHERE last <= ?"] {
        sqlx::query(sql).bind(signed(upto)).execute(&mut *connection).await?;
    }
    Ok(())
}

fn of_row(row: &SqliteRow) -> Result<(u64, Fact), sqlx::Error> {
    let (number, fact): (u64, &[u8]) = FromRow::from_row(row)?;
    codec::decode(fact).map(|fact: Fact| (fact.number, fact)).map_err(|_| damaged(number))
}

/// Reads blocks in order, several at a time. Begins with few, because most readers need one or two.
struct BlockPages {
    from: u64,
    most: u64,
}

impl BlockPages {
    fn at(number: u64) -> Self {
        Self { from: number, most: BLOCKS_AT_ONCE / 16 }
    }

    /// Returns the next blocks, or `None` if there are no more.
    async fn next<'e>(
        &mut self,
        executor: impl sqlx::SqliteExecutor<'e>,
    ) -> Result<Option<Vec<FactBlock>>, sqlx::Error> {
        let sql = "SELECT last, first, from_ms, facts FROM fact_blocks WHERE last >= ? ORDER BY last LIMIT ?";
        let rows =
            sqlx::query(sql).bind(signed(self.from)).bind(signed(self.most)).fetch_all(executor).await?;
        let blocks = rows.iter().map(FactBlock::read).collect::<Result<Vec<_>, _>>()?;
        let Some(last) = blocks.last() else { return Ok(None) };
        (self.from, self.most) = (last.last + 1, BLOCKS_AT_ONCE.min(self.most * 2));
        Ok(Some(blocks))
    }
}

/// A block of facts from the database.
struct FactBlock {
    first: u64,
    last: u64,
    from_ms: u64,
    facts: Vec<Fact>,
}

impl FactBlock {
    fn read(row: &SqliteRow) -> Result<Self, sqlx::Error> {
        let (last, first, from_ms, facts): (u64, u64, u64, &[u8]) = FromRow::from_row(row)?;
        Ok(Self { first, last, from_ms, facts: codec::decode(facts).map_err(|_| damaged(last))? })
    }
}

fn damaged(number: u64) -> sqlx::Error {
    sqlx::Error::Decode(format!("facts up to number {number} are damaged").into())
}
