//! Lines as rows of a part.

use std::borrow::Cow;
use std::sync::Arc;

use protocol::JobId;
use sqlx::sqlite::SqliteRow;
use sqlx::{AssertSqlSafe, Row as _, SqliteConnection};

use super::number;
use super::part::{key, time_of};
use crate::limits;
use crate::record::{CLUSTER, Level, Record};
use crate::store::input::{NewLine, StoredLine};
use crate::store::search_text::{GROUP_TAG, tags};

/// A row that is not written yet.
pub(super) struct NewRow<'a> {
    pub(super) first: &'a NewLine,
    /// Further lines that it stands for.
    pub(super) further: Vec<&'a NewLine>,
}

/// The columns that [`read`] needs, from the table `line`.
pub(super) fn columns() -> String {
    let time = time_of("line.at");
    format!(
        "line.at, line.n, (SELECT name FROM sources WHERE id = line.source) AS source, line.seq, {time} AS time_ms, \
         line.level, line.event, line.job, line.node, line.container, line.message"
    )
}

/// Inserts lines into one part, in the order of their keys.
pub(super) async fn insert(
    write: &mut SqliteConnection,
    part: u64,
    lines: &[NewRow<'_>],
) -> sqlx::Result<()> {
    let insert_lines = |rows| {
        let columns = "at, n, source, seq, level, container, job, event, node, message";
        insert_of(&format!("lines_{part} ({columns})"), "(?, ?, ?, ?, ?, ?, ?, ?, ?, ?)", rows)
    };
    let insert_words = |rows| insert_of(&format!("words_{part} (rowid, message, tags)"), "(?, ?, ?)", rows);
    let (full_lines, full_words) = (insert_lines(limits::STORE_ROWS), insert_words(limits::STORE_ROWS));
    for chunk in lines.chunks(limits::STORE_ROWS) {
        // Only the statements of full chunks are worth keeping.
        let is_full = chunk.len() == limits::STORE_ROWS;
        let sql = if is_full { full_lines.clone() } else { insert_lines(chunk.len()) };
        let mut query = sqlx::query(AssertSqlSafe(sql)).persistent(is_full);
        for NewRow { first: NewLine { n, source, container, line, .. }, .. } in chunk {
            query = query
                .bind(key(line.time_ms, *n))
                .bind(number(*n))
                .bind(*source)
                .bind(number(line.seq))
                .bind(line.kind.level as i64)
                .bind(container.map(i64::from))
                .bind(line.job.map(job_bytes))
                .bind(&*line.kind.event)
                .bind(Arc::clone(&line.kind.node))
                .bind(line.message());
        }
        query.execute(&mut *write).await?;
        let sql = if is_full { full_words.clone() } else { insert_words(chunk.len()) };
        let mut query = sqlx::query(AssertSqlSafe(sql)).persistent(is_full);
        for row in chunk {
            let (words, tags) = indexed(row);
            query = query.bind(key(row.first.line.time_ms, row.first.n)).bind(words).bind(tags);
        }
        query.execute(&mut *write).await?;
    }
    Ok(())
}

fn insert_of(table: &str, row: &str, rows: usize) -> String {
    format!("INSERT INTO {table} VALUES {}", vec![row; rows].join(", "))
}

/// The text and the tags that the index gets. The line's own job is found by its column, and ids would be most of the index.
fn indexed(NewRow { first, further }: &NewRow<'_>) -> (String, String) {
    let kind = &first.line.kind;
    let tags = tags(kind.level, &kind.node, &kind.event, first.is_fact);
    (kind.message(Some(" ")), if further.is_empty() { tags } else { format!("{tags} {GROUP_TAG}") })
}

/// A job as it is stored. The order of these bytes is that of the ids.
pub(super) fn job_bytes(job: JobId) -> Vec<u8> {
    job.0.to_be_bytes().to_vec()
}

/// Reads a line of a part.
pub(super) fn read(row: &SqliteRow) -> sqlx::Result<StoredLine> {
    let job: Option<Vec<u8>> = row.try_get("job")?;
    // An invalid id can only come from damage and is read as `None`.
    let job = job.and_then(|bytes| Some(JobId(u128::from_be_bytes(bytes.try_into().ok()?))));
    read_with(row, job)
}

/// Reads a line whose job is known.
pub(super) fn read_with(row: &SqliteRow, job: Option<JobId>) -> sqlx::Result<StoredLine> {
    let text = |name: &str| row.try_get::<String, _>(name);
    let record = Record {
        source: Arc::from(shown_source(&text("source")?)),
        seq: row.try_get("seq")?,
        time_ms: row.try_get("time_ms")?,
        level: Level::ALL[usize::from(row.try_get::<u8, _>("level")?.min(3))],
        event: Cow::Owned(text("event")?),
        job,
        node: Arc::from(text("node")?),
        message: text("message")?,
        is_redundant: false,
    };
    Ok(StoredLine { n: row.try_get("n")?, container: row.try_get("container")?, record })
}

/// The source of a line for readers. Facts of different ledgers are numbered apart, as `cluster#LEDGER`.
pub(super) fn shown_source(name: &str) -> &str {
    match name.split_once('#') {
        Some((CLUSTER, ledger)) if !ledger.contains('/') => CLUSTER,
        _ => name,
    }
}
