//! Finds the results that can answer later, identical jobs ([`protocol::cache`]).
//!
//! The table `answers` has the newest such result for each key. Rows are written with their jobs, whether those come from the log or from
//! a peer, so every node can answer. The row of a key that a forced retry has withdrawn names that retry, even if it answers nobody.

use std::collections::BTreeMap;
use std::sync::Arc;

use protocol::{CacheKey, Job};
use sqlx::{QueryBuilder, Sqlite, SqliteConnection};

use super::limits::INSERT_ROWS;
use super::{History, locked};
use crate::error::HistoryError;
use crate::history::search::whole_job;
use crate::history::tables::signed;

/// The newest job for each key.
type JobsByKey = BTreeMap<CacheKey, Arc<Job>>;

/// Adds a job unless there is a newer one with its key.
fn add_newest(found: &mut JobsByKey, key: CacheKey, job: Arc<Job>) {
    let is_newest = found.get(&key).is_none_or(|known| ended(known) <= ended(&job));
    if is_newest {
        found.insert(key, job);
    }
}

fn ended(job: &Job) -> u64 {
    job.ending.map_or(0, |ending| ending.number)
}

impl History {
    /// Returns the newest jobs whose results answer jobs with these keys. Of those that are written to disk, reads as many as have at
    /// most `limit_bytes` together, in the order of `keys`.
    ///
    /// # Errors
    /// The database cannot be read at the moment.
    pub async fn answers(&self, keys: &[CacheKey], limit_bytes: u64) -> Result<JobsByKey, HistoryError> {
        let mut found = JobsByKey::new();
        let backlog = locked(&self.0.backlog).all();
        for batch in &backlog {
            for (key, job) in keys.iter().filter_map(|key| batch.answers.get_key_value(key)) {
                add_newest(&mut found, *key, Arc::clone(job));
            }
        }
        let mut rows = BTreeMap::new();
        for keys in keys.chunks(INSERT_ROWS) {
            rows.extend(self.answer_rows(keys).await?);
        }
        let mut left_bytes = limit_bytes;
        for key in keys {
            let Some((order, number, bytes)) = rows.remove(key) else { continue };
            let is_newer = found.get(key).is_none_or(|known| ended(known) < number);
            if !is_newer || bytes > left_bytes {
                continue;
            }
            left_bytes -= bytes;
            if let Some(job) = self.job_of_order(order).await? {
                add_newest(&mut found, *key, job);
            }
        }
        found.retain(|key, job| job.answers_key() == Some(*key));
        Ok(found)
    }

    /// For each key with a row: the acceptance number of its job, the number of its end, and its size.
    async fn answer_rows(&self, keys: &[CacheKey]) -> Result<Vec<(CacheKey, (u64, u64, u64))>, HistoryError> {
        let sql = "SELECT key, answers.ord, answers.ended, length(head) + ifnull(length(body), 0) AS bytes FROM answers \
                   JOIN jobs ON jobs.ord = answers.ord LEFT JOIN bodies ON bodies.ord = answers.ord WHERE key IN (";
        let mut query = QueryBuilder::<Sqlite>::new(sql);
        let mut list = query.separated(", ");
        for key in keys {
            list.push_bind(key.to_vec());
        }
        query.push(")");
        let rows: Vec<(Vec<u8>, u64, u64, u64)> =
            query.build_query_as().persistent(false).fetch_all(&self.0.pool).await?;
        let rows = rows
            .into_iter()
            .filter_map(|(key, order, ended, bytes)| Some((key.try_into().ok()?, (order, ended, bytes))));
        Ok(rows.collect())
    }

    /// Returns the job with this acceptance number. `None` if it was deleted meanwhile.
    async fn job_of_order(&self, order: u64) -> Result<Option<Arc<Job>>, HistoryError> {
        let sql = "SELECT jobs.ord, head, body FROM jobs LEFT JOIN bodies ON bodies.ord = jobs.ord WHERE jobs.ord = ?";
        let row = sqlx::query_as(sql).bind(signed(order)).fetch_optional(&self.0.pool).await?;
        row.map(whole_job).transpose()
    }
}

/// Adds the jobs that can answer others.
pub(super) async fn put(
    connection: &mut SqliteConnection,
    jobs: &BTreeMap<u64, &Arc<Job>>,
) -> Result<(), sqlx::Error> {
    let mut newest = JobsByKey::new();
    for job in jobs.values() {
        for key in job.replaced_keys() {
            add_newest(&mut newest, key, Arc::clone(job));
        }
    }
    let newest: Vec<(CacheKey, Arc<Job>)> = newest.into_iter().collect();
    for newest in newest.chunks(INSERT_ROWS) {
        let mut query = QueryBuilder::<Sqlite>::new("INSERT INTO answers (key, ended, ord) ");
        query.push_values(newest, |mut values, (key, job)| {
            values.push_bind(key.to_vec()).push_bind(signed(ended(job))).push_bind(signed(job.order));
        });
        // Jobs from a peer can be older than those that are here.
        query.push(
            " ON CONFLICT (key) DO UPDATE SET ended = excluded.ended, ord = excluded.ord \
             WHERE excluded.ended >= answers.ended",
        );
        query.build().persistent(false).execute(&mut *connection).await?;
    }
    Ok(())
}

/// Deletes the results of jobs with end numbers up to `upto`.
pub(super) async fn forget(connection: &mut SqliteConnection, upto: u64) -> Result<(), sqlx::Error> {
    sqlx::query("DELETE FROM answers WHERE ended <= ?").bind(signed(upto)).execute(connection).await.map(drop)
}
