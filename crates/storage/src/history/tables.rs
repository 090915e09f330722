//! The database tables: opening them, one connection that writes, several that read.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, LazyLock};

use protocol::{ClusterId, Fact, FactKind, Job, JobId};
use sqlx::migrate::{Migration, MigrationType, Migrator};
use sqlx::sqlite::{
    SqliteAutoVacuum, SqliteConnectOptions, SqliteJournalMode, SqlitePool, SqlitePoolOptions,
    SqliteSynchronous,
};
use sqlx::{
    AssertSqlSafe, ConnectOptions as _, Connection as _, QueryBuilder, Row as _, SqlSafeStr as _, Sqlite,
    SqliteConnection,
};

use super::backlog::HistoryBatch;
use super::filter::{CORRECTED_LABEL, batch_label, search_text, state_number, user_label};
use super::limits::{BUSY_TIMEOUT, INSERT_ROWS, READERS};
use super::{answers, facts, room, stored_files};
use crate::error::HistoryError;
use crate::history::missing_ranges::{MissingRange, MissingRanges, SequenceKind};
use crate::history::rows::JobRow;

/// Migrations of the tables. A released one never changes. Programs without the newest ones may still write to the tables, because
/// each node can go back to its earlier program: a new column needs a default, and nothing that exists may change.
const VERSIONS: [(&str, &str); 5] = [
    ("history", include_str!("001_history.sql")),
    ("fact blocks", include_str!("002_fact_blocks.sql")),
    ("answers", include_str!("003_answers.sql")),
    ("files", include_str!("004_files.sql")),
    ("lasting files", include_str!("005_lasting_files.sql")),
];

/// The writer's connection, and a copy of the tables' state.
pub(super) struct HistoryTables {
    connection: SqliteConnection,
    connect_options: SqliteConnectOptions,
    state: TableState,
    missing: MissingRanges,
    /// Data that could not be decoded, to be logged.
    damage: Option<String>,
}

/// Progress of the tables.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct TableState {
    /// Everything up to this log entry is in the tables, except for missing ranges.
    pub(super) applied: u64,
    pub(super) last_end: u64,
    pub(super) last_fact: u64,
    pub(super) forgotten: u64,
    pub(super) forgotten_facts: u64,
}

impl TableState {
    async fn read(connection: &mut SqliteConnection) -> Result<Self, sqlx::Error> {
        let sql = "SELECT applied, last_end, last_fact, forgotten, forgotten_facts FROM about";
        let (applied, last_end, last_fact, forgotten, forgotten_facts) =
            sqlx::query_as(sql).fetch_one(connection).await?;
        Ok(Self { applied, last_end, last_fact, forgotten, forgotten_facts })
    }
}

/// Opens or creates the database at `path`. Returns the writer's tables and the connections for readers.
pub(super) async fn open(
    path: &Path,
    cluster: ClusterId,
) -> Result<(HistoryTables, SqlitePool), HistoryError> {
    let own = || path.to_path_buf();
    if let Some(folder) = path.parent() {
        let made = std::fs::create_dir_all(folder);
        made.map_err(|cause| HistoryError::Folder { path: folder.to_path_buf(), cause })?;
    }
    let options = SqliteConnectOptions::new()
        .filename(path)
        .create_if_missing(true)
        .journal_mode(SqliteJournalMode::Wal)
        .synchronous(SqliteSynchronous::Normal)
        .busy_timeout(BUSY_TIMEOUT);
    // The writer starts the checkpoints itself, because only a checkpoint makes data durable.
    let connect_options = options.clone().pragma("wal_autocheckpoint", "0");
    // Only a new file takes this setting, with which it can give pages back. For any other it would be a write.
    let first_options = match path.exists() {
        true => connect_options.clone(),
        false => connect_options.clone().auto_vacuum(SqliteAutoVacuum::Incremental),
    };
    let mut connection =
        first_options.connect().await.map_err(|cause| HistoryError::Open { path: own(), cause })?;
    let version = |(number, (name, sql)): (i64, (&'static str, &'static str))| {
        Migration::new(number, Cow::Borrowed(name), MigrationType::Simple, sql.into_sql_str(), false)
    };
    let mut migrator = Migrator::with_migrations((1..).zip(VERSIONS).map(version).collect());
    // Migrations of newer programs are no error.
    migrator.set_ignore_missing(true);
    migrator.run(&mut connection).await.map_err(|cause| HistoryError::Tables { path: own(), cause })?;
    sync_folder(path)?;
    let cluster_bytes = cluster.0.to_be_bytes().to_vec();
    sqlx::query("INSERT INTO about (cluster) SELECT ? WHERE NOT EXISTS (SELECT 1 FROM about)")
        .bind(cluster_bytes.clone())
        .execute(&mut connection)
        .await?;
    let owner: Vec<u8> = sqlx::query_scalar("SELECT cluster FROM about").fetch_one(&mut connection).await?;
    if owner != cluster_bytes {
        return Err(HistoryError::OtherCluster { path: own() });
    }
    let state = TableState::read(&mut connection).await?;
    let missing = MissingRanges::read(&mut connection).await?;
    let reader_options = options.pragma("query_only", "ON");
    let pool = SqlitePoolOptions::new().max_connections(READERS).connect_with(reader_options).await;
    let pool = pool.map_err(|cause| HistoryError::Open { path: own(), cause })?;
    Ok((HistoryTables { connection, connect_options, state, missing, damage: None }, pool))
}

/// Makes the creation of the database file durable.
fn sync_folder(path: &Path) -> Result<(), HistoryError> {
    let Some(folder) = path.parent() else { return Ok(()) };
    let synced = std::fs::File::open(folder).and_then(|folder| folder.sync_all());
    synced.map_err(|cause| HistoryError::Folder { path: folder.to_path_buf(), cause })
}

impl HistoryTables {
    pub(super) fn state(&self) -> TableState {
        self.state
    }

    pub(super) fn missing(&self) -> &[MissingRange] {
        self.missing.all()
    }

    /// Returns damage found since the last call.
    pub(super) fn damage(&mut self) -> Option<String> {
        self.damage.take()
    }

    /// Writes batches and the new progress in one transaction. Writing the same batches again changes nothing.
    pub(super) async fn write(
        &mut self,
        batches: &[Arc<HistoryBatch>],
        applied: u64,
    ) -> Result<(), sqlx::Error> {
        let written = self.write_all(batches, applied).await;
        // On a full disk, SQLite ends the transaction, but the connection does not notice and cannot begin another one.
        if written.is_err()
            && let Ok(connection) = self.connect_options.connect().await
        {
            self.connection = connection;
        }
        written
    }

    async fn write_all(&mut self, batches: &[Arc<HistoryBatch>], applied: u64) -> Result<(), sqlx::Error> {
        let mut transaction = self.connection.begin_with("BEGIN IMMEDIATE").await?;
        let before = TableState::read(&mut transaction).await?;
        if before != self.state {
            // A write of an earlier run, which had been hanging, completed meanwhile.
            self.missing = MissingRanges::read(&mut transaction).await?;
        }
        let (mut state, mut missing) = (before, self.missing.clone());
        let mut jobs: BTreeMap<u64, &Arc<Job>> = BTreeMap::new();
        let mut facts: Vec<&Arc<Fact>> = Vec::new();
        let (mut forget, mut forget_facts) = (state.forgotten, state.forgotten_facts);
        for batch in batches {
            // A replay of the log begins with entries that are written already.
            let is_new = |index: u64| batch.is_whole || index > state.applied;
            forget = forget.max(batch.forgotten);
            forget_facts = forget_facts.max(batch.forgotten_facts);
            jobs.extend(batch.jobs.iter().filter(|j| is_new(j.rev.index)).map(|job| (job.order, job)));
            facts.extend(batch.facts.iter().filter(|fact| is_new(fact.rev.index)));
            for fact in &batch.facts {
                if let FactKind::Forgotten { upto } = fact.kind {
                    forget = forget.max(upto);
                }
            }
        }
        // Facts from a peer or a restored ledger may be here already, and each fact must be in one block only.
        facts.retain(|fact| {
            fact.number > before.last_fact || self.missing.is_missing(SequenceKind::Facts, fact.number)
        });
        // Usually the facts are sorted and unique already.
        facts.sort_by_key(|fact| fact.number);
        facts.dedup_by_key(|fact| fact.number);
        state.applied = state.applied.max(applied);
        state.last_end = batches.iter().map(|batch| batch.last_end).fold(state.last_end, u64::max);
        state.last_fact = batches.iter().map(|batch| batch.last_fact).fold(state.last_fact, u64::max);
        let ends: BTreeSet<u64> = jobs.values().filter_map(|job| Some(job.ending?.number)).collect();
        missing.advance(SequenceKind::Ends, before.last_end, state.last_end, ends);
        missing.advance(
            SequenceKind::Facts,
            before.last_fact,
            state.last_fact,
            facts.iter().map(|fact| fact.number),
        );
        put_jobs(&mut transaction, &jobs).await?;
        facts::put(&mut transaction, &facts).await?;
        if forget > state.forgotten {
            let last_fact = match last_fact_of_end(&mut transaction, forget).await {
                // Facts are then kept longer. Nothing else depends on their removal.
                Err(sqlx::Error::Decode(error)) => {
                    self.damage = Some(error.to_string());
                    0
                }
                found => found?,
            };
            forget_until(&mut transaction, forget).await?;
            facts::forget(&mut transaction, last_fact).await?;
            state.forgotten = forget;
            forget_facts = forget_facts.max(last_fact);
            missing.forget(SequenceKind::Ends, forget);
        }
        state.forgotten_facts = forget_facts;
        missing.forget(SequenceKind::Facts, forget_facts);
        if missing != self.missing {
            missing.write(&mut transaction).await?;
        }
        put_state(&mut transaction, state).await?;
        transaction.commit().await?;
        (self.state, self.missing) = (state, missing);
        Ok(())
    }

    /// Assigns the database to this cluster.
    pub(super) async fn assign_to(&mut self, cluster: ClusterId) -> Result<(), sqlx::Error> {
        let cluster_bytes = cluster.0.to_be_bytes().to_vec();
        sqlx::query("UPDATE about SET cluster = ?")
            .bind(cluster_bytes)
            .execute(&mut self.connection)
            .await
            .map(drop)
    }

    /// Gives some unused pages back, which leave the file at the next checkpoint. Returns true if more are left.
    pub(super) async fn shrink(&mut self) -> Result<bool, HistoryError> {
        room::shrink(&mut self.connection, self.connect_options.get_filename()).await
    }

    /// Makes everything written so far durable. Returns false if a reader prevented it.
    pub(super) async fn checkpoint(&mut self) -> Result<bool, sqlx::Error> {
        let row = sqlx::query("PRAGMA wal_checkpoint(TRUNCATE)").fetch_one(&mut self.connection).await?;
        Ok(row.try_get::<i64, _>(0)? == 0)
    }

    pub(super) async fn close(self) {
        // An error while closing does no harm: the data is written.
        let _ = self.connection.close().await;
    }
}

/// Writes the progress. No value ever decreases, because a hanging write of an earlier run may have completed meanwhile.
async fn put_state(connection: &mut SqliteConnection, state: TableState) -> Result<(), sqlx::Error> {
    sqlx::query("UPDATE about SET applied = max(applied, ?), last_end = max(last_end, ?), last_fact = max(last_fact, ?), \
         forgotten = max(forgotten, ?), forgotten_facts = max(forgotten_facts, ?)")
        .bind(signed(state.applied))
        .bind(signed(state.last_end))
        .bind(signed(state.last_fact))
        .bind(signed(state.forgotten))
    .bind(signed(state.forgotten_facts))
        .execute(connection)
        .await
        .map(drop)
}

/// Statement that inserts this many jobs. The one for full chunks is prepared only once, not for each chunk of a burst.
fn insert_of(jobs: usize) -> String {
    let row = "(?, ?, ?, ?, ?, ?, ?, ?)";
    let columns = "ord, ended, id, state, class, submitter, search, head";
    format!("INSERT OR REPLACE INTO jobs ({columns}) VALUES {}", vec![row; jobs].join(", "))
}

async fn put_jobs(
    connection: &mut SqliteConnection,
    jobs: &BTreeMap<u64, &Arc<Job>>,
) -> Result<(), sqlx::Error> {
    static FULL_CHUNK: LazyLock<String> = LazyLock::new(|| insert_of(INSERT_ROWS));
    let mut bodies = Vec::new();
    for chunk in jobs.values().collect::<Vec<_>>().chunks(INSERT_ROWS) {
        let mut query = match chunk.len() {
            INSERT_ROWS => sqlx::query(FULL_CHUNK.as_str()),
            fewer => sqlx::query(AssertSqlSafe(insert_of(fewer))).persistent(false),
        };
        for job in chunk {
            let JobRow { head, body } = JobRow::of(job);
            bodies.extend(body.map(|body| (job.order, body)));
            query = query
                .bind(signed(job.order))
                .bind(signed(job.ending.map_or(0, |ending| ending.number)))
                .bind(key(job.id))
                .bind(state_number(job.state))
                .bind(job.spec.class.clone())
                .bind(job.spec.submitter.clone())
                .bind(search_text(job))
                .bind(head);
        }
        query.execute(&mut *connection).await?;
    }
    for bodies in bodies.chunks(INSERT_ROWS) {
        let mut query = QueryBuilder::<Sqlite>::new("INSERT OR REPLACE INTO bodies (ord, body) ");
        query.push_values(bodies, |mut values, (order, body)| {
            values.push_bind(signed(*order)).push_bind((*body).clone());
        });
        query.build().persistent(false).execute(&mut *connection).await?;
    }
    let labels: Vec<(u64, Cow<'_, str>, Cow<'_, str>)> = jobs
        .values()
        .flat_map(|job| {
            let own = job.spec.labels.iter().map(|(name, value)| (job.order, name.into(), value.into()));
            let batch = job.spec.extensions.batch.map(batch_label);
            let user = user_label(&job.spec.extensions.user);
            let is_corrected = job.spec.extensions.clock_lead_ms > 0;
            let corrected =
                is_corrected.then_some((job.order, CORRECTED_LABEL.0.into(), CORRECTED_LABEL.1.into()));
            let more = batch.into_iter().chain(user);
            own.chain(more.map(|(name, value)| (job.order, name.into(), value.into()))).chain(corrected)
        })
        .collect();
    for labels in labels.chunks(INSERT_ROWS) {
        let mut query = QueryBuilder::<Sqlite>::new("INSERT OR IGNORE INTO labels (name, value, ord) ");
        query.push_values(labels, |mut values, (order, name, value)| {
            values.push_bind(name.to_string()).push_bind(value.to_string()).push_bind(signed(*order));
        });
        query.build().persistent(false).execute(&mut *connection).await?;
    }
    stored_files::put(connection, jobs).await?;
    answers::put(connection, jobs).await
}

/// Number of the last fact about the newest job that ended at or before end number `upto`. 0 if there is none.
async fn last_fact_of_end(connection: &mut SqliteConnection, upto: u64) -> Result<u64, sqlx::Error> {
    let sql = "SELECT ord, head FROM jobs WHERE ended <= ? ORDER BY ended DESC LIMIT 1";
    let Some(row) = sqlx::query(sql).bind(signed(upto)).fetch_optional(&mut *connection).await? else {
        return Ok(0);
    };
    let (order, head): (i64, Vec<u8>) = (row.try_get("ord")?, row.try_get("head")?);
    let damaged = || sqlx::Error::Decode(format!("job {order} is damaged").into());
    let job = JobRow::read(&head, None).ok_or_else(damaged)?;
    let facts = facts::of_job(connection, job.id, Some(&job), usize::MAX).await?;
    Ok(facts.into_keys().last().unwrap_or(0))
}

/// Deletes jobs with end numbers up to `upto`, with their labels, long data and marks. Some may have come from a peer after
/// their retention was over.
async fn forget_until(connection: &mut SqliteConnection, upto: u64) -> Result<(), sqlx::Error> {
    sqlx::query("DELETE FROM fact_marks WHERE job IN (SELECT id FROM jobs WHERE ended <= ?)")
        .bind(signed(upto))
        .execute(&mut *connection)
        .await?;
    answers::forget(connection, upto).await?;
    stored_files::forget(connection, upto).await?;
    for table in ["labels", "bodies"] {
        // With both bounds SQLite takes the index of ends.
        let of_jobs = format!(
            "DELETE FROM {table} WHERE ord IN (SELECT ord FROM jobs WHERE ended >= 0 AND ended <= ?)"
        );
        sqlx::query(AssertSqlSafe(of_jobs)).bind(signed(upto)).execute(&mut *connection).await?;
        // Version 0.2.0 left rows without a job.
        let left = format!("DELETE FROM {table} WHERE ord < (SELECT min(ord) FROM jobs)");
        sqlx::query(AssertSqlSafe(left)).execute(&mut *connection).await?;
    }
    sqlx::query("DELETE FROM jobs WHERE ended <= ?").bind(signed(upto)).execute(connection).await.map(drop)
}

/// SQLite's integers are signed. The numbers used here stay far below their limit.
pub(super) fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// A job id as stored in the database.
pub(super) fn key(id: JobId) -> Vec<u8> {
    id.0.to_be_bytes().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_full_disk_keeps_nobody_from_writing_once_there_is_room() {
        let folder = tempfile::tempdir().unwrap();
        let (mut tables, _) = open(&folder.path().join("history.db"), ClusterId(1)).await.unwrap();
        let pages: i64 =
            sqlx::query_scalar("PRAGMA page_count").fetch_one(&mut tables.connection).await.unwrap();
        let full = format!("PRAGMA max_page_count = {pages}");
        sqlx::query(AssertSqlSafe(full)).execute(&mut tables.connection).await.unwrap();
        let fact = |number| {
            let kind = FactKind::Joined { node: protocol::NodeId(1), name: "n".repeat(10_000) };
            let rev = protocol::Revision { epoch: 0, index: number, n: 0 };
            Arc::new(Fact { number, rev, wall_ms: 1, kind })
        };
        let batch = HistoryBatch {
            facts: vec![fact(1), fact(2)],
            applied: 2,
            last_fact: 2,
            ..HistoryBatch::default()
        };
        let batches = [Arc::new(batch)];
        let error = tables.write(&batches, 2).await.unwrap_err();
        assert!(error.to_string().contains("full"), "{error}");
        tables.write(&batches, 2).await.unwrap();
        assert_eq!((tables.state().applied, tables.state().last_fact), (2, 2));
    }

    #[tokio::test]
    async fn a_database_that_a_newer_program_has_migrated_is_still_written() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("history.db");
        let (mut tables, _) = open(&path, ClusterId(1)).await.unwrap();
        let migration = "ALTER TABLE about ADD COLUMN newer INTEGER NOT NULL DEFAULT 0; \
             INSERT INTO _sqlx_migrations (version, description, success, checksum, execution_time) VALUES (99, 'newer', 1, x'00', 0)";
        sqlx::raw_sql(migration).execute(&mut tables.connection).await.unwrap();
        tables.close().await;
        let (mut tables, _) = open(&path, ClusterId(1)).await.unwrap();
        tables.write(&[Arc::new(HistoryBatch { applied: 5, ..HistoryBatch::default() })], 5).await.unwrap();
        assert_eq!(tables.state().applied, 5);
    }
}
