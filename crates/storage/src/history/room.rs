//! Room in the job history: which jobs have ended before a time, how large they are, and how the file gives their pages back.

use sqlx::{AssertSqlSafe, SqliteConnection};
use system::free_space;
use tokio::sync::oneshot;

use super::limits::{MEASURED_ROWS, REWRITE_FREE_BYTES, SHRINK_PAGES};
use super::rows::JobRow;
use super::tables::signed;
use super::{History, locked};
use crate::error::HistoryError;

/// The value of `PRAGMA auto_vacuum` for a file that can give single pages back.
const INCREMENTAL: u64 = 2;

impl History {
    /// The number of the last end before a wall time, of those above `after` and up to `upto`. `after` if there is none.
    ///
    /// # Errors
    /// The database cannot be read at the moment.
    pub async fn last_end_before(&self, before_ms: u64, after: u64, upto: u64) -> Result<u64, HistoryError> {
        let (mut low, mut high) = (after, upto);
        while low < high {
            let middle = low + (high - low).div_ceil(2);
            let sql =
                "SELECT ord, ended, head FROM jobs WHERE ended >= ? AND ended <= ? ORDER BY ended LIMIT 1";
            let row = sqlx::query_as(sql).bind(signed(middle)).bind(signed(high));
            let row: Option<(u64, u64, Vec<u8>)> = row.fetch_optional(&self.0.pool).await?;
            let Some((order, ended, head)) = row else {
                high = middle - 1;
                continue;
            };
            let job = JobRow::read(&head, None).ok_or(HistoryError::Damaged { order })?;
            match job.finished_wall_ms.is_some_and(|finished_ms| finished_ms < before_ms) {
                true => low = ended,
                false => high = middle - 1,
            }
        }
        Ok(low)
    }

    /// The size of the jobs with ends above `after` and up to `upto`. Of very many, it is estimated from the first ones.
    ///
    /// # Errors
    /// The database cannot be read at the moment.
    pub async fn bytes_of_ends(&self, after: u64, upto: u64) -> Result<u64, HistoryError> {
        let (all, measured) = (upto - after, (upto - after).min(MEASURED_ROWS));
        let sql = "SELECT coalesce(sum(length(head) + length(search) + coalesce(length(body), 0)), 0) \
                   FROM jobs LEFT JOIN bodies ON bodies.ord = jobs.ord WHERE ended > ? AND ended <= ?";
        let bytes = sqlx::query_scalar(sql).bind(signed(after)).bind(signed(after + measured));
        let bytes: u64 = bytes.fetch_one(&self.0.pool).await?;
        Ok(bytes.saturating_mul(all) / measured.max(1))
    }

    /// Gives some unused pages of the file back to the disk, and makes all that is written durable. Returns true if more are left.
    /// One caller at a time.
    ///
    /// # Errors
    /// The file cannot be written, or the history is closed.
    pub async fn shrink_step(&self) -> Result<bool, HistoryError> {
        let (reply, answer) = oneshot::channel();
        *locked(&self.0.shrink_request) = Some(reply);
        self.0.wake.notify_one();
        self.0.urgent.notify_one();
        let mut closed = self.0.closed.subscribe();
        tokio::select! {
            Ok(shrunk) = answer => shrunk,
            _ = closed.wait_for(|closed| *closed) => Err(sqlx::Error::PoolClosed.into()),
        }
    }
}

/// Gives some unused pages back. Returns true if more are left.
pub(super) async fn shrink(
    connection: &mut SqliteConnection,
    file: &std::path::Path,
) -> Result<bool, HistoryError> {
    let sql = "SELECT auto_vacuum, freelist_count, page_count, page_size \
               FROM pragma_auto_vacuum, pragma_freelist_count, pragma_page_count, pragma_page_size";
    let (mode, free, pages, page_bytes): (u64, u64, u64, u64) =
        sqlx::query_as(sql).fetch_one(&mut *connection).await?;
    if mode == INCREMENTAL {
        let step = AssertSqlSafe(format!("PRAGMA incremental_vacuum({SHRINK_PAGES})"));
        sqlx::query(step).execute(connection).await?;
        return Ok(free > SHRINK_PAGES);
    }
    // A file of an earlier version must be rewritten once: into a temporary file, and from there through its write-ahead log.
    if free * page_bytes >= REWRITE_FREE_BYTES {
        let needed_bytes = 2 * (pages - free) * page_bytes;
        if free_space(file).is_some_and(|space| space.free_bytes < needed_bytes) {
            return Err(HistoryError::NoRoomToShrink { needed_bytes });
        }
        sqlx::query("PRAGMA auto_vacuum = INCREMENTAL").execute(&mut *connection).await?;
        sqlx::query("VACUUM").execute(connection).await?;
    }
    Ok(false)
}
