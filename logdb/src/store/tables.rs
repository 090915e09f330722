//! The SQLite database of the log store: [`LogAppender`] writes, and any number of [`LogTables`] read.
//!
//! Each line is a row of a *part*, found by time, by number in the order of arrival, by job, and by words. Many lines of one kind share a row
//! ([`groups`]).

mod append;
mod earlier;
mod find;
mod groups;
mod part;
mod rows;
mod sources;

use std::borrow::Cow;
use std::fmt::Display;
use std::fs::OpenOptions;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use sqlx::migrate::{Migration, MigrationType, Migrator};
use sqlx::sqlite::{
    SqliteConnectOptions, SqliteJournalMode, SqlitePool, SqlitePoolOptions, SqliteSynchronous,
};
use sqlx::{AssertSqlSafe, ConnectOptions as _, SqlSafeStr as _, SqliteConnection};
use system::StepError;

use crate::limits;
use crate::record::now_ms;

pub(crate) use append::{Appended, LogAppender};
pub(crate) use find::{FoundLines, LineFilter, Place};
pub(crate) use part::PartSizes;
pub(crate) use sources::LostRange;

/// Migrations of the tables. A released one never changes. Each is a format of the store: older programs refuse newer ones.
const VERSIONS: [(&str, &str); 3] = [
    ("lines", include_str!("001_lines.sql")),
    ("parts", include_str!("002_parts.sql")),
    ("groups", include_str!("003_groups.sql")),
];

/// Errors of the database.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StoreError {
    /// The database cannot be opened, or its tables are from a later version.
    #[error(transparent)]
    Open(#[from] StepError),
    /// A read or write failed.
    #[error("using the log store: {0}")]
    Use(#[from] sqlx::Error),
    /// A search did not end in time.
    #[error("the search takes more than {} s: name a shorter time or rarer words", limits::SEARCH_MS / 1_000)]
    Slow,
}

/// Reads the database; clones share the connections.
#[derive(Clone, Debug)]
pub(crate) struct LogTables {
    pool: SqlitePool,
    id: Arc<str>,
    sizes: PartSizes,
    /// Number of lines of format 1 that are not in parts yet.
    earlier: Arc<AtomicU64>,
}

/// Missing lines of one source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MissingLines {
    pub(crate) source: String,
    pub(crate) first: u64,
    pub(crate) last: u64,
    pub(crate) time_ms: u64,
    pub(crate) is_lost: bool,
}

/// Opens the database at `path` and creates it if it does not exist.
pub(crate) async fn open(path: &Path, sizes: PartSizes) -> Result<(LogTables, LogAppender), StoreError> {
    let failed = |step: &str, cause: &dyn Display| {
        StepError::new(format!("{step} the log store {}", path.display()), cause)
    };
    if let Some(folder) = path.parent().filter(|folder| !folder.as_os_str().is_empty()) {
        std::fs::create_dir_all(folder).map_err(|cause| failed("making the folder of", &cause))?;
    }
    // Creates the file here, because SQLite would make it readable for all users. SQLite gives its other files the same mode.
    let created = OpenOptions::new().create(true).append(true).mode(0o600).open(path);
    created.map_err(|cause| failed("opening", &cause))?;
    let options = SqliteConnectOptions::new()
        .filename(path)
        .create_if_missing(true)
        .journal_mode(SqliteJournalMode::Wal)
        .synchronous(SqliteSynchronous::Normal)
        .busy_timeout(Duration::from_millis(limits::STORE_BUSY_MS));
    let open_error = |cause: sqlx::Error| failed("opening", &cause);
    let mut connection = options.connect().await.map_err(open_error)?;
    let version = |(number, (name, sql)): (i64, (&'static str, &'static str))| {
        Migration::new(number, Cow::Borrowed(name), MigrationType::Simple, sql.into_sql_str(), false)
    };
    let migrator = Migrator::with_migrations((1..).zip(VERSIONS).map(version).collect());
    // With `run`, the compiler cannot prove that this future is `Send`.
    let migrated = migrator.run_direct(None, &mut connection, false).await;
    migrated.map_err(|cause| failed("preparing the tables of", &cause))?;
    sqlx::query("INSERT INTO about (id) SELECT ? WHERE NOT EXISTS (SELECT 1 FROM about)")
        .bind(format!("store-{:x}", now_ms()))
        .execute(&mut connection)
        .await?;
    for part in part::Part::all(&mut connection).await? {
        groups::create_table(&mut connection, part.number).await?;
    }
    let id: String = sqlx::query_scalar("SELECT id FROM about").fetch_one(&mut connection).await?;
    let earlier = Arc::new(AtomicU64::new(0));
    let readers = SqlitePoolOptions::new()
        .max_connections(limits::STORE_READERS)
        .acquire_timeout(Duration::from_millis(limits::SEARCH_MS))
        // The deadline of a search would interrupt whoever gets its connection next.
        .after_release(|connection, _| {
            Box::pin(async move {
                connection.lock_handle().await?.remove_progress_handler();
                Ok(true)
            })
        })
        .connect_with(options.clone().pragma("query_only", "ON"));
    let tables = LogTables {
        pool: readers.await.map_err(open_error)?,
        id: Arc::from(id),
        sizes,
        earlier: Arc::clone(&earlier),
    };
    let appender = LogAppender::open(connection, options, sizes, earlier).await?;
    Ok((tables, appender))
}

impl LogTables {
    /// Identifies this store, which numbers the lines.
    pub(crate) fn id(&self) -> &str {
        &self.id
    }

    /// Number of lines of an earlier format that searches do not find yet.
    pub(crate) fn earlier(&self) -> u64 {
        self.earlier.load(Ordering::Relaxed)
    }

    /// Returns the highest number of each source whose name begins with `prefix`.
    pub(crate) async fn sources(&self, prefix: &str) -> Result<Vec<(String, u64)>, StoreError> {
        let sql = "SELECT name, upto FROM sources WHERE substr(name, 1, length(?1)) = ?1";
        Ok(sqlx::query_as(sql).bind(prefix).fetch_all(&self.pool).await?)
    }

    /// Returns highest number and newest time of the source that has sent last, among those whose names begin with `prefix`.
    pub(crate) async fn newest_of(&self, prefix: &str) -> Result<Option<(u64, u64)>, StoreError> {
        let sql = "SELECT upto, last_n FROM sources WHERE substr(name, 1, length(?1)) = ?1 ORDER BY last_n DESC LIMIT 1";
        let newest: Option<(u64, u64)> = sqlx::query_as(sql).bind(prefix).fetch_optional(&self.pool).await?;
        let Some((upto, last_n)) = newest else { return Ok(None) };
        let line = self.by_number(Some(last_n.saturating_sub(1)), 1).await?;
        Ok(Some((upto, line.first().map_or(0, |line| line.record.time_ms))))
    }

    /// Returns the gaps that may still be filled, of each source whose name begins with `prefix`.
    pub(crate) async fn open_gaps(&self, prefix: &str) -> Result<Vec<LostRange>, StoreError> {
        let sql = "SELECT name, first, last, time_ms FROM gaps JOIN sources ON id = source \
                   WHERE is_lost = 0 AND substr(name, 1, length(?1)) = ?1 ORDER BY name, first";
        let rows = sqlx::query_as(sql).bind(prefix).fetch_all(&self.pool).await?;
        Ok(rows
            .into_iter()
            .map(|(source, first, last, time_ms)| LostRange { source, first, last, time_ms })
            .collect())
    }

    /// Returns the gaps from `from_ms` to before `to_ms`, oldest first, at most `limits::GAPS`.
    pub(crate) async fn missing(&self, from_ms: u64, to_ms: u64) -> Result<Vec<MissingLines>, StoreError> {
        let sql = "SELECT name, first, last, time_ms, is_lost FROM gaps JOIN sources ON id = source \
                   WHERE time_ms >= ? AND time_ms < ? ORDER BY time_ms, source, first LIMIT ?";
        let rows = sqlx::query_as(sql).bind(number(from_ms)).bind(number(to_ms)).bind(limits::GAPS as i64);
        let read = |(name, first, last, time_ms, is_lost): (String, _, _, _, _)| MissingLines {
            source: rows::shown_source(&name).to_string(),
            first,
            last,
            time_ms,
            is_lost,
        };
        Ok(rows.fetch_all(&self.pool).await?.into_iter().map(read).collect())
    }

    /// Closes the connections.
    pub(crate) async fn close(&self) {
        self.pool.close().await;
    }
}

/// SQLite's integers are signed. Real values stay far below their maximum.
fn number(n: u64) -> i64 {
    i64::try_from(n).unwrap_or(i64::MAX)
}

/// Returns the one number that a query about a part yields. Parts come and go, so the statement is not kept.
async fn scalar(connection: &mut SqliteConnection, sql: String) -> sqlx::Result<Option<u64>> {
    sqlx::query_scalar(AssertSqlSafe(sql)).persistent(false).fetch_one(connection).await
}

/// Returns the numbers of the oldest and the newest line, or 0 if there is none.
async fn bounds(connection: &mut SqliteConnection) -> sqlx::Result<(u64, u64)> {
    let (mut first, mut last) = earlier::bounds(connection).await?;
    let parts = part::Part::all(connection).await?;
    if let (Some(oldest), Some(newest)) = (parts.first(), parts.last()) {
        first = first.or(oldest.first_number(connection).await?);
        for highest in ["max(n) FROM lines", "max(last_n) FROM groups"] {
            last = last.max(scalar(connection, format!("SELECT {highest}_{}", newest.number)).await?);
        }
    }
    Ok((first.unwrap_or(0), last.unwrap_or(0)))
}

#[cfg(test)]
mod tests;
