//! Which stored files the ended jobs name. Rows are written with their jobs, whether those come from the log or from a peer.

use std::collections::BTreeMap;
use std::sync::Arc;

use protocol::{FileSum, Job};
use sqlx::{QueryBuilder, Sqlite, SqliteConnection};

use super::History;
use super::limits::INSERT_ROWS;
use super::rows;
use super::tables::signed;
use crate::error::HistoryError;

/// A stored file that ended jobs keep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeptFile {
    /// Its size.
    pub bytes: u64,
    /// The end number of the last job that keeps it.
    pub ended: u64,
    /// The acceptance number of that job.
    pub order: u64,
    /// Whether a job keeps it as long as it is kept itself.
    pub is_lasting: bool,
}

impl History {
    /// Those of these files that are lasting, or that jobs with an end above `floor` name. Only what is written counts.
    ///
    /// # Errors
    /// The database cannot be read at the moment.
    pub async fn named_files(&self, sums: &[FileSum], floor: u64) -> Result<Vec<FileSum>, HistoryError> {
        let mut named = Vec::new();
        for sums in sums.chunks(INSERT_ROWS) {
            let mut query =
                QueryBuilder::<Sqlite>::new("SELECT DISTINCT sum FROM files WHERE (is_lasting OR +ended > ");
            query.push_bind(signed(floor)).push(") AND sum IN (");
            let mut list = query.separated(", ");
            for sum in sums {
                list.push_bind(sum.0.to_vec());
            }
            let rows: Vec<Vec<u8>> =
                query.push(")").build_query_scalar().persistent(false).fetch_all(&self.0.pool).await?;
            named.extend(rows.into_iter().filter_map(|sum| sum.try_into().ok().map(FileSum)));
        }
        Ok(named)
    }

    /// All files that are lasting, or that jobs with an end above `floor` name.
    ///
    /// # Errors
    /// The database cannot be read at the moment.
    pub async fn kept_files(&self, floor: u64) -> Result<BTreeMap<FileSum, KeptFile>, HistoryError> {
        let (mut files, mut after) = (BTreeMap::new(), Vec::new());
        loop {
            // In pages, because a long read keeps SQLite from making checkpoints. It takes `ord` from the row with the highest end.
            let sql = "SELECT sum, bytes, max(ended), ord, sum(is_lasting) > 0 FROM files \
                 WHERE sum > ? AND (is_lasting OR +ended > ?) GROUP BY sum ORDER BY sum LIMIT 5000";
            let page = sqlx::query_as(sql).bind(after).bind(signed(floor));
            let page: Vec<(Vec<u8>, u64, u64, u64, bool)> = page.fetch_all(&self.0.pool).await?;
            let Some((last, ..)) = page.last() else { return Ok(files) };
            after = last.clone();
            files.extend(page.into_iter().filter_map(|(sum, bytes, ended, order, is_lasting)| {
                Some((FileSum(sum.try_into().ok()?), KeptFile { bytes, ended, order, is_lasting }))
            }));
        }
    }

    /// The job with this acceptance number, without its long data. `None` if it was deleted.
    ///
    /// # Errors
    /// The database cannot be read at the moment.
    pub async fn listed_job(&self, order: u64) -> Result<Option<Arc<Job>>, HistoryError> {
        let head = sqlx::query_scalar("SELECT head FROM jobs WHERE ord = ?").bind(signed(order));
        let head: Option<Vec<u8>> = head.fetch_optional(&self.0.pool).await?;
        Ok(head.and_then(|head| rows::listed(&head)).map(|listed| listed.job))
    }
}

pub(super) async fn put(
    connection: &mut SqliteConnection,
    jobs: &BTreeMap<u64, &Arc<Job>>,
) -> Result<(), sqlx::Error> {
    let mut rows = Vec::new();
    for job in jobs.values() {
        let ended = job.ending.map_or(0, |ending| ending.number);
        // The first row of a job for some content counts.
        rows.extend(job.lasting_files().map(|file| (file, ended, job.order, true)));
        rows.extend(job.stored_files().map(|file| (file, ended, job.order, false)));
    }
    for rows in rows.chunks(INSERT_ROWS) {
        let mut query =
            QueryBuilder::<Sqlite>::new("INSERT OR IGNORE INTO files (sum, ended, ord, bytes, is_lasting) ");
        query.push_values(rows, |mut values, (file, ended, order, is_lasting)| {
            values
                .push_bind(file.sum.0.to_vec())
                .push_bind(signed(*ended))
                .push_bind(signed(*order))
                .push_bind(signed(file.bytes))
                .push_bind(*is_lasting);
        });
        query.build().persistent(false).execute(&mut *connection).await?;
    }
    Ok(())
}

/// Deletes the rows of jobs with end numbers up to `upto`.
pub(super) async fn forget(connection: &mut SqliteConnection, upto: u64) -> Result<(), sqlx::Error> {
    sqlx::query("DELETE FROM files WHERE ended <= ?").bind(signed(upto)).execute(connection).await.map(drop)
}
