//! Lines of format 1, which had one table. They move into parts while the store works, newest first.

use std::sync::Arc;

use protocol::JobId;
use sqlx::sqlite::SqliteRow;
use sqlx::{Connection as _, Row as _, SqliteConnection};

use super::part::PartSizes;
use super::{append, number, rows};
use crate::limits;
use crate::line::Line;
use crate::store::input::{NewLine, StoredLine};

const COLUMNS: &str =
    "SELECT n, source, seq, time_ms, level, event, job, node, container, message FROM earlier_lines";

pub(super) async fn exists(connection: &mut SqliteConnection) -> sqlx::Result<bool> {
    let sql = "SELECT count(*) FROM sqlite_master WHERE name = 'earlier_lines'";
    Ok(sqlx::query_scalar::<_, i64>(sql).fetch_one(connection).await? > 0)
}

/// Returns the numbers of the oldest and the newest of these lines.
pub(super) async fn bounds(connection: &mut SqliteConnection) -> sqlx::Result<(Option<u64>, Option<u64>)> {
    if !exists(connection).await? {
        return Ok((None, None));
    }
    let sql =
        "SELECT (SELECT min(n) FROM earlier_lines) AS first, (SELECT max(n) FROM earlier_lines) AS last";
    sqlx::query_as(sql).fetch_one(connection).await
}

/// Returns the lines above number `after`, oldest first.
pub(super) async fn after(
    connection: &mut SqliteConnection,
    after: u64,
    limit: usize,
) -> sqlx::Result<Vec<StoredLine>> {
    if !exists(connection).await? {
        return Ok(Vec::new());
    }
    let sql = format!("{COLUMNS} WHERE n > ? ORDER BY n LIMIT ?");
    let rows = sqlx::query(sqlx::AssertSqlSafe(sql)).bind(number(after)).bind(number(limit as u64));
    rows.fetch_all(connection).await?.iter().map(read).collect()
}

/// Moves the newest lines into their parts, and drops the table when it is empty or has only lines of parts before `oldest_part`.
pub(super) async fn move_some(
    connection: &mut SqliteConnection,
    sizes: PartSizes,
    oldest_part: u64,
) -> sqlx::Result<()> {
    let mut write = connection.begin_with("BEGIN IMMEDIATE").await?;
    let sql = format!("{COLUMNS} ORDER BY n DESC LIMIT ?");
    let rows = sqlx::query(sqlx::AssertSqlSafe(sql)).bind(number(limits::EARLIER_LINES));
    let mut lines: Vec<StoredLine> =
        rows.fetch_all(&mut *write).await?.iter().map(read).collect::<Result<_, _>>()?;
    lines.reverse();
    lines.retain(|line| sizes.part_of(line.n) >= oldest_part);
    if let Some(first) = lines.first().map(|line| line.n) {
        let sql = "SELECT id FROM sources WHERE name = ?";
        let mut sourced = Vec::with_capacity(lines.len());
        let mut known: Option<(Arc<str>, i64)> = None;
        for StoredLine { n, container, record } in lines {
            // The lines of a source often follow each other.
            let source = match known.filter(|(name, _)| *name == record.source) {
                Some((_, source)) => source,
                None => sqlx::query_scalar(sql).bind(&*record.source).fetch_one(&mut *write).await?,
            };
            known = Some((Arc::clone(&record.source), source));
            sourced.push(NewLine { n, source, is_fact: false, container, line: Line::of_stored(record) });
        }
        append::insert(&mut write, sizes, &sourced).await?;
        sqlx::query("DELETE FROM earlier_lines WHERE n >= ?")
            .bind(number(first))
            .execute(&mut *write)
            .await?;
    } else {
        sqlx::query("DROP TABLE earlier_lines").execute(&mut *write).await?;
    }
    write.commit().await
}

fn read(row: &SqliteRow) -> sqlx::Result<StoredLine> {
    let job: Option<String> = row.try_get("job")?;
    rows::read_with(row, job.and_then(|job| job.parse::<JobId>().ok()))
}
