//! Writes lines: each once, numbered in the order in which they happened, in one transaction with the state of their sources.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use sqlx::sqlite::SqliteConnectOptions;
use sqlx::{ConnectOptions as _, Connection as _, SqliteConnection};

use super::part::{self, Part, PartSizes};
use super::sources::{self, SourceBook, SourceChanges};
use super::{StoreError, bounds, earlier, groups, rows};
use crate::order::{self, LinePlace};
use crate::record::CLUSTER;
use crate::store::input::{NewLine, StoreInput, TEXT};

/// What a transaction has written.
#[derive(Debug, Default)]
pub(crate) struct Appended {
    /// The new lines, in the order of their numbers.
    pub(crate) lines: Vec<NewLine>,
    /// How many lines were there already.
    pub(crate) repeated: u64,
}

/// The only writer of the database.
#[derive(Debug)]
pub(crate) struct LogAppender {
    connection: SqliteConnection,
    options: SqliteConnectOptions,
    sizes: PartSizes,
    book: SourceBook,
    /// Number of the newest line.
    last: u64,
    /// Number of lines of format 1 that are not in parts yet. Readers see it too.
    earlier: Arc<AtomicU64>,
    /// Whether the table of format 1 exists.
    has_earlier: bool,
}

impl LogAppender {
    /// Moves the newest lines of format 1 into parts at once, so that the first page is whole. [`LogAppender::move_earlier`] moves
    /// the others.
    pub(super) async fn open(
        connection: SqliteConnection,
        options: SqliteConnectOptions,
        sizes: PartSizes,
        earlier: Arc<AtomicU64>,
    ) -> Result<Self, StoreError> {
        let book = SourceBook::default();
        let mut appender = Self { connection, options, sizes, book, last: 0, earlier, has_earlier: false };
        appender.read_state().await?;
        appender.move_earlier().await?;
        Ok(appender)
    }

    /// Number of the newest line, or 0 if there is none.
    pub(crate) fn last(&self) -> u64 {
        self.last
    }

    async fn read_state(&mut self) -> sqlx::Result<()> {
        let connection = &mut self.connection;
        self.book = SourceBook::read(connection).await?;
        self.last = bounds(connection).await?.1;
        self.read_earlier().await
    }

    async fn read_earlier(&mut self) -> sqlx::Result<()> {
        let (first, last) = earlier::bounds(&mut self.connection).await?;
        let left = first.zip(last).map_or(0, |(first, last)| last - first + 1);
        self.earlier.store(left, Ordering::Relaxed);
        self.has_earlier = earlier::exists(&mut self.connection).await?;
        Ok(())
    }

    /// Writes the lines that are not stored yet, and returns them in order.
    pub(crate) async fn append(&mut self, inputs: &[StoreInput]) -> Result<Appended, StoreError> {
        let stored = self.write(inputs).await;
        self.recover_from(stored).await
    }

    /// Moves some lines of format 1 into parts, newest first. Returns true if more are left.
    pub(crate) async fn move_earlier(&mut self) -> Result<bool, StoreError> {
        if !self.has_earlier {
            return Ok(false);
        }
        let oldest_part = self.sizes.oldest_part(self.last);
        let left = earlier::move_some(&mut self.connection, self.sizes, oldest_part).await;
        self.recover_from(left).await?;
        self.read_earlier().await?;
        Ok(self.has_earlier)
    }

    /// After an error the connection is replaced: when the disk is full, SQLite ends the transaction without the connection
    /// noticing, and it could begin no other one. What is known of the database is read again.
    async fn recover_from<T>(&mut self, outcome: sqlx::Result<T>) -> Result<T, StoreError> {
        if outcome.is_err()
            && let Ok(connection) = self.options.connect().await
        {
            self.connection = connection;
            self.read_state().await?;
        }
        Ok(outcome?)
    }

    async fn write(&mut self, inputs: &[StoreInput]) -> sqlx::Result<Appended> {
        let mut write = self.connection.begin_with("BEGIN IMMEDIATE").await?;
        let mut changes = self.book.changes();
        let mut stored = Appended::default();
        for input in inputs {
            if let Some(begin) = input.begin {
                changes.begin(&input.key, begin);
            }
            take(&mut changes, input, &mut stored);
            input.lost.iter().for_each(|range| changes.lose(range));
        }
        stored.lines = numbered(&mut changes, stored.lines, self.last);
        let last = self.last + stored.lines.len() as u64;
        insert(&mut write, self.sizes, &stored.lines).await?;
        let written = changes.write(&mut write).await?;
        let first_part = self.sizes.oldest_part(last);
        let is_shorter = first_part > 0 && Part::drop_before(&mut write, first_part).await?;
        if is_shorter {
            let parts = Part::all(&mut write).await?;
            let oldest_ms = parts.iter().map(|part| part::time_ms(part.oldest)).min().unwrap_or(0);
            sources::forget(&mut write, oldest_ms, first_part * self.sizes.lines).await?;
        }
        write.commit().await?;
        self.last = last;
        self.book.accept(written);
        if is_shorter {
            self.book = SourceBook::read(&mut self.connection).await?;
        }
        Ok(stored)
    }

    /// Lets the database grow no more until the connection is replaced.
    #[cfg(test)]
    pub(super) async fn fill_disk(&mut self) -> sqlx::Result<()> {
        let pages: i64 = sqlx::query_scalar("PRAGMA page_count").fetch_one(&mut self.connection).await?;
        let full = sqlx::AssertSqlSafe(format!("PRAGMA max_page_count = {pages}"));
        sqlx::query(full).execute(&mut self.connection).await.map(drop)
    }

    /// Closes the database. SQLite then merges its write-ahead log into the database file.
    pub(crate) async fn close(self) {
        // What is written stays written, whatever happens now.
        let _ = self.connection.close().await;
    }
}

/// Adds the lines that are not stored yet. They have no number yet, but 1 in its place if their source has not numbered them either.
fn take(changes: &mut SourceChanges<'_>, input: &StoreInput, stored: &mut Appended) {
    let is_numbered = input.is_numbered() && changes.source(&input.key).is_some();
    if !is_numbered && input.is_fetched {
        // Without their numbers, the lines would be fetched again and again.
        return;
    }
    // Lines of too many sources are kept as plain text: nobody could say which of them are missing.
    let key = if is_numbered { Arc::clone(&input.key) } else { Arc::from(TEXT) };
    let Some(source) = changes.source(&key) else { return };
    let is_fact = rows::shown_source(&key) == CLUSTER;
    for line in &input.lines {
        if is_numbered && !source.take(line.seq, line.time_ms) {
            stored.repeated += 1;
        } else if !(input.has_facts && line.kind.is_redundant) {
            let container = line.kind.container.or(input.number);
            let n = u64::from(!is_numbered);
            stored.lines.push(NewLine { n, source: source.id, is_fact, container, line: line.clone() });
        }
    }
}

/// Sorts lines and gives them the numbers after `last`.
fn numbered(changes: &mut SourceChanges<'_>, lines: Vec<NewLine>, last: u64) -> Vec<NewLine> {
    let mut lines = order::sorted(lines, |NewLine { source, is_fact, line, .. }| LinePlace {
        time_ms: line.time_ms,
        source: order::source_place(*source, *is_fact),
        seq: line.seq,
        job: line.job,
        step: order::step_of(&line.kind.event, *is_fact),
    });
    let mut newest = HashMap::new();
    for (n, new) in (last + 1..).zip(&mut lines) {
        if new.n > 0 {
            new.line.seq = n;
        }
        new.n = n;
        newest.insert(new.source, n);
    }
    changes.set_last(&newest);
    lines
}

/// Inserts lines, which are sorted by their numbers, into their parts.
pub(super) async fn insert(
    write: &mut SqliteConnection,
    sizes: PartSizes,
    lines: &[NewLine],
) -> sqlx::Result<()> {
    for lines in lines.chunk_by(|a, b| sizes.part_of(a.n) == sizes.part_of(b.n)) {
        let key = |new: &NewLine| part::key(new.line.time_ms, new.n);
        let (Some(oldest), Some(newest)) = (lines.iter().map(key).min(), lines.iter().map(key).max()) else {
            continue;
        };
        let part = Part { number: sizes.part_of(lines[0].n), oldest, newest };
        Part::extend(write, part).await?;
        let mut rows = groups::rows_of(lines);
        // Both the table and the index are faster to write in the order of their keys.
        rows.sort_unstable_by_key(|row| key(row.first));
        rows::insert(write, part.number, &rows).await?;
        groups::insert(write, part.number, &rows).await?;
    }
    Ok(())
}
