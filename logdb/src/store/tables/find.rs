//! Finds lines by words, job, node, level and time, and counts them.

use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use sqlx::pool::PoolConnection;
use sqlx::{AssertSqlSafe, Connection as _, QueryBuilder, Row as _, Sqlite, SqliteConnection};

use super::groups::GroupSearch;
use super::part::{self, Part, key, time_of};
use super::{LogTables, StoreError, bounds, earlier, number, rows};
use crate::limits;
use crate::store::input::StoredLine;
use crate::store::search_text::LineMatch;

/// SQLite's instructions between two checks whether a search takes too long.
const CHECK_INSTRUCTIONS: i32 = 10_000;

/// Where a page of lines begins. Numbers are those of lines in the order of arrival.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Place {
    /// The newest lines in time.
    #[default]
    Newest,
    /// Lines older than this one.
    Before(u64),
    /// Lines that have arrived after this one, the first of them.
    After(u64),
    /// This line, and those before and after it in time.
    Around(u64),
}

/// Selects lines.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LineFilter {
    pub(crate) matches: LineMatch,
    /// From this time on.
    pub(crate) from_ms: Option<u64>,
    /// Before this time.
    pub(crate) to_ms: Option<u64>,
    pub(crate) place: Place,
    pub(crate) limit: usize,
}

/// Found lines, newest first in time. Those after a line are newest first by arrival.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FoundLines {
    pub(crate) lines: Vec<StoredLine>,
    /// Number up to which all lines were searched.
    pub(crate) last: u64,
}

/// Number of lines in one part of a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Bar {
    pub(crate) from_ms: u64,
    pub(crate) lines: u64,
}

/// A range of keys, both ends included.
#[derive(Clone, Copy, Debug)]
pub(super) struct KeyRange {
    pub(super) first: i64,
    pub(super) last: i64,
}

impl KeyRange {
    fn of(filter: &LineFilter) -> Self {
        let first = filter.from_ms.map_or(0, part::first_key);
        Self { first, last: filter.to_ms.map_or(i64::MAX, |to_ms| part::first_key(to_ms) - 1) }
    }

    pub(super) fn has(self, key: i64) -> bool {
        (self.first..=self.last).contains(&key)
    }

    fn has_any_of(self, part: &Part) -> bool {
        part.newest >= self.first && part.oldest <= self.last
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Order {
    NewestFirst,
    OldestFirst,
    /// First arrived first.
    Arrival,
}

impl Order {
    /// A line with a higher rank is shown later.
    pub(super) fn rank(self, time_ms: u64, n: u64) -> i64 {
        match self {
            Self::NewestFirst => -key(time_ms, n),
            Self::OldestFirst => key(time_ms, n),
            Self::Arrival => number(n),
        }
    }
}

impl LogTables {
    /// Returns the numbers of the oldest and the newest line, or 0 if there is none.
    pub(crate) async fn bounds(&self) -> Result<(u64, u64), StoreError> {
        Ok(bounds(&mut *self.reader().await?).await?)
    }

    /// Returns lines in the order of arrival: the first `limit` after this number, or the last ones.
    pub(crate) async fn by_number(
        &self,
        after: Option<u64>,
        limit: usize,
    ) -> Result<Vec<StoredLine>, StoreError> {
        let mut reader = self.reader().await?;
        let mut read = reader.begin().await?;
        let after = match after {
            Some(after) => after,
            None => bounds(&mut read).await?.1.saturating_sub(limit as u64),
        };
        // While the lines of format 1 move, they are the oldest.
        let mut lines = earlier::after(&mut read, after, limit).await?;
        let from = lines.last().map_or(after, |line| line.n);
        let left = limit - lines.len();
        lines.extend(self.arrived_after(&mut read, &LineFilter::default(), from, left).await?);
        Ok(lines)
    }

    /// Searches lines.
    pub(crate) async fn find(&self, filter: &LineFilter) -> Result<FoundLines, StoreError> {
        in_time(self.find_with(&mut *self.reader().await?, filter).await)
    }

    async fn find_with(
        &self,
        reader: &mut SqliteConnection,
        filter: &LineFilter,
    ) -> sqlx::Result<FoundLines> {
        let mut read = reader.begin().await?;
        let last = bounds(&mut read).await?.1;
        let (range, limit) = (KeyRange::of(filter), filter.limit);
        let lines = match filter.place {
            Place::Newest => by_time(&mut read, &filter.matches, range, Order::NewestFirst, limit).await?,
            Place::After(n) => {
                let mut lines = self.arrived_after(&mut read, filter, n, limit).await?;
                lines.reverse();
                lines
            }
            Place::Before(n) => match self.key_of(&mut read, n).await? {
                Some(place) => {
                    let range = KeyRange { last: range.last.min(place - 1), ..range };
                    by_time(&mut read, &filter.matches, range, Order::NewestFirst, limit).await?
                }
                None if n > last => {
                    by_time(&mut read, &filter.matches, range, Order::NewestFirst, limit).await?
                }
                // The line is deleted, and so are those before it.
                None => Vec::new(),
            },
            Place::Around(n) => match self.key_of(&mut read, n).await? {
                Some(place) => {
                    let newer = KeyRange { first: range.first.max(place + 1), ..range };
                    let older = KeyRange { last: range.last.min(place), ..range };
                    let mut lines =
                        by_time(&mut read, &filter.matches, newer, Order::OldestFirst, limit / 2).await?;
                    lines.reverse();
                    let left = limit - lines.len();
                    lines.extend(by_time(&mut read, &filter.matches, older, Order::NewestFirst, left).await?);
                    lines
                }
                None => Vec::new(),
            },
        };
        // A full page after a line may leave out some that are here already.
        let is_full = lines.len() == limit && matches!(filter.place, Place::After(_));
        let last = lines.first().filter(|_| is_full).map_or(last, |line| line.n);
        Ok(FoundLines { lines, last })
    }

    /// Returns the key of a line.
    async fn key_of(&self, read: &mut SqliteConnection, n: u64) -> sqlx::Result<Option<i64>> {
        let next = self.arrived_after(read, &LineFilter::default(), n.saturating_sub(1), 1).await?;
        Ok(next.first().filter(|line| line.n == n).map(|line| key(line.record.time_ms, n)))
    }

    /// Returns matching lines with numbers above `after`, in the order of arrival.
    async fn arrived_after(
        &self,
        read: &mut SqliteConnection,
        filter: &LineFilter,
        after: u64,
        limit: usize,
    ) -> sqlx::Result<Vec<StoredLine>> {
        let mut lines = Vec::new();
        let first_part = self.sizes.part_of(after.saturating_add(1));
        for part in Part::all(read).await?.iter().filter(|part| part.number >= first_part) {
            if lines.len() >= limit {
                break;
            }
            let range = KeyRange::of(filter);
            if range.has_any_of(part) {
                let left = limit - lines.len();
                let found = of_part(read, part, &filter.matches, range, Order::Arrival, left, after).await?;
                lines.extend(found);
            }
        }
        Ok(lines)
    }

    /// Counts matching lines in `bars` equal parts of the time from the filter's beginning to its end.
    pub(crate) async fn bars(&self, filter: &LineFilter, bars: u64) -> Result<Vec<Bar>, StoreError> {
        in_time(count(&mut *self.reader().await?, filter, bars).await)
    }

    /// Returns a connection whose statements end after `limits::SEARCH_MS`.
    async fn reader(&self) -> Result<PoolConnection<Sqlite>, StoreError> {
        self.reader_for(Duration::from_millis(limits::SEARCH_MS)).await
    }

    pub(super) async fn reader_for(&self, limit: Duration) -> Result<PoolConnection<Sqlite>, StoreError> {
        let mut reader = self.pool.acquire().await?;
        let deadline = Instant::now() + limit;
        reader
            .lock_handle()
            .await?
            .set_progress_handler(CHECK_INSTRUCTIONS, move || Instant::now() < deadline);
        Ok(reader)
    }
}

/// Names the reason when a statement was ended because it took too long.
fn in_time<T>(found: sqlx::Result<T>) -> Result<T, StoreError> {
    let is_interrupted = |error: &sqlx::Error| {
        // SQLITE_INTERRUPT
        error.as_database_error().and_then(|error| error.code()).is_some_and(|code| code == "9")
    };
    found.map_err(|error| if is_interrupted(&error) { StoreError::Slow } else { StoreError::Use(error) })
}

/// Returns the first `limit` matching lines in the order of time. Parts may reach into each other's time.
async fn by_time(
    read: &mut SqliteConnection,
    matches: &LineMatch,
    range: KeyRange,
    order: Order,
    limit: usize,
) -> sqlx::Result<Vec<StoredLine>> {
    let mut parts = Part::all(read).await?;
    parts.retain(|part| range.has_any_of(part));
    let is_newest_first = order == Order::NewestFirst;
    // A higher rank is shown later.
    let rank = |key: i64| if is_newest_first { -key } else { key };
    parts.sort_by_key(|part| rank(if is_newest_first { part.newest } else { part.oldest }));
    let mut found: Vec<(i64, StoredLine)> = Vec::new();
    for part in &parts {
        let next = rank(if is_newest_first { part.newest } else { part.oldest });
        if limit == 0 || found.len() == limit && found.last().is_some_and(|(last, _)| *last <= next) {
            break;
        }
        let lines = of_part(read, part, matches, range, order, limit, 0).await?;
        found.extend(lines.into_iter().map(|line| (rank(key(line.record.time_ms, line.n)), line)));
        found.sort_by_key(|(rank, _)| *rank);
        found.truncate(limit);
    }
    Ok(found.into_iter().map(|(_, line)| line).collect())
}

/// Returns the first `limit` matching lines of a part with numbers above `after`.
async fn of_part(
    read: &mut SqliteConnection,
    part: &Part,
    matches: &LineMatch,
    range: KeyRange,
    order: Order,
    limit: usize,
    after: u64,
) -> sqlx::Result<Vec<StoredLine>> {
    let mut lines = of_rows(read, part, matches, range, order, limit, after).await?;
    lines.extend(GroupSearch { part: part.number, matches, range, order, after }.find(read, limit).await?);
    lines.sort_by_key(|line| order.rank(line.record.time_ms, line.n));
    lines.truncate(limit);
    Ok(lines)
}

/// The same for lines that have a row of their own.
async fn of_rows(
    read: &mut SqliteConnection,
    part: &Part,
    matches: &LineMatch,
    mut range: KeyRange,
    order: Order,
    limit: usize,
    after: u64,
) -> sqlx::Result<Vec<StoredLine>> {
    if order == Order::Arrival && matches.with.is_some() && part.first_number(read).await? <= Some(after) {
        // The index knows no numbers, so it is read from the oldest new line on.
        let sql = format!("SELECT min(at) FROM lines_{0} INDEXED BY lines_{0}_n WHERE n > ?", part.number);
        let oldest = sqlx::query_scalar(AssertSqlSafe(sql)).bind(number(after)).persistent(false);
        let oldest: Option<i64> = oldest.fetch_one(&mut *read).await?;
        let Some(oldest) = oldest else { return Ok(Vec::new()) };
        range.first = range.first.max(oldest);
    }
    let mut query = QueryBuilder::<Sqlite>::new(format!("SELECT {} ", rows::columns()));
    let at = push_source(&mut query, part, matches, range, Some(order));
    if order == Order::Arrival {
        query.push(" AND line.n > ").push_bind(number(after));
    }
    query.push(match order {
        Order::NewestFirst => format!(" ORDER BY {at} DESC LIMIT "),
        Order::OldestFirst => format!(" ORDER BY {at} LIMIT "),
        Order::Arrival => " ORDER BY line.n LIMIT ".to_string(),
    });
    query.push_bind(number(limit as u64));
    query.build().persistent(false).fetch_all(read).await?.iter().map(rows::read).collect()
}

/// Adds `FROM … WHERE …` and returns the name of the key. Words lead to their lines; only the few lines of a job are compared with
/// the words one by one. Without an `order`, the columns of the table `line` are not needed.
fn push_source(
    query: &mut QueryBuilder<Sqlite>,
    part: &Part,
    matches: &LineMatch,
    range: KeyRange,
    order: Option<Order>,
) -> String {
    let part = part.number;
    let words = format!("words_{part}");
    let mut left_out = matches.without.as_ref();
    let at = match &matches.with {
        Some(with) if matches.job.is_none() => {
            query.push(format!("FROM {words} "));
            if order.is_some() || matches.level.is_some() {
                query.push(format!("CROSS JOIN lines_{part} AS line ON line.at = {words}.rowid "));
            }
            let expression = match left_out.take() {
                Some(without) => format!("({with}) NOT ({without})"),
                None => with.clone(),
            };
            query.push(format!("WHERE {words} MATCH ")).push_bind(expression).push(" AND ");
            format!("{words}.rowid")
        }
        with => {
            let is_by_number = order == Some(Order::Arrival);
            let index = match matches.job {
                Some(_) => format!(" INDEXED BY lines_{part}_job"),
                None if is_by_number => format!(" INDEXED BY lines_{part}_n"),
                None => String::new(),
            };
            query.push(format!("FROM lines_{part} AS line{index} WHERE "));
            if let Some(job) = matches.job {
                query.push("line.job = ").push_bind(rows::job_bytes(job)).push(" AND ");
            }
            if let Some(with) = with {
                push_exists(query, "", &words, with);
            }
            // The sign keeps SQLite from reading by time what is wanted by number.
            if is_by_number { "+line.at".to_string() } else { "line.at".to_string() }
        }
    };
    if let Some(without) = left_out {
        push_exists(query, "NOT ", &words, without);
    }
    if let Some(level) = matches.level {
        query.push("line.level >= ").push_bind(level as i64).push(" AND ");
    }
    query.push(format!("{at} BETWEEN ")).push_bind(range.first).push(" AND ").push_bind(range.last);
    at
}

fn push_exists(query: &mut QueryBuilder<Sqlite>, not: &str, words: &str, expression: &str) {
    query
        .push(format!("{not}EXISTS (SELECT 1 FROM {words} WHERE {words} MATCH "))
        .push_bind(expression.to_string());
    query.push(format!(" AND {words}.rowid = line.at) AND "));
}

async fn count(reader: &mut SqliteConnection, filter: &LineFilter, bars: u64) -> sqlx::Result<Vec<Bar>> {
    let mut read = reader.begin().await?;
    let parts = Part::all(&mut read).await?;
    let oldest = parts.iter().map(|part| part::time_ms(part.oldest)).min();
    let newest = parts.iter().map(|part| part::time_ms(part.newest)).max();
    let (Some(oldest), Some(newest)) = (oldest, newest) else { return Ok(Vec::new()) };
    let (from_ms, to_ms) = (filter.from_ms.unwrap_or(oldest), filter.to_ms.unwrap_or(newest + 1));
    let width_ms = to_ms.saturating_sub(from_ms).div_ceil(bars.max(1)).max(1);
    let mut all: Vec<Bar> = (0..bars)
        .map(|bar| Bar { from_ms: from_ms + bar * width_ms, lines: 0 })
        .take_while(|bar| bar.from_ms < to_ms)
        .collect();
    let range =
        KeyRange::of(&LineFilter { from_ms: Some(from_ms), to_ms: Some(to_ms), ..LineFilter::default() });
    for part in parts.iter().filter(|part| range.has_any_of(part)) {
        let is_with_words = filter.matches.with.is_some() && filter.matches.job.is_none();
        let at = if is_with_words { format!("words_{}.rowid", part.number) } else { "line.at".to_string() };
        let bar = format!("({} - {from_ms}) / {width_ms}", time_of(&at));
        let mut query = QueryBuilder::<Sqlite>::new(format!("SELECT {bar} AS bar, count(*) AS lines "));
        push_source(&mut query, part, &filter.matches, range, None);
        query.push(" GROUP BY bar");
        for row in query.build().persistent(false).fetch_all(&mut *read).await? {
            let bar = usize::try_from(row.try_get::<i64, _>("bar")?).ok().and_then(|bar| all.get_mut(bar));
            if let Some(bar) = bar {
                bar.lines += row.try_get::<i64, _>("lines")?.unsigned_abs();
            }
        }
        let (part, matches) = (part.number, &filter.matches);
        let further = GroupSearch { part, matches, range, order: Order::OldestFirst, after: 0 };
        let counted = further.for_each(&mut read, |_, lines| {
            for line in lines {
                let bar = usize::try_from(line.time_ms.saturating_sub(from_ms) / width_ms).ok();
                bar.and_then(|bar| all.get_mut(bar)).into_iter().for_each(|bar| bar.lines += 1);
            }
            ControlFlow::Continue(())
        });
        counted.await?;
    }
    Ok(all)
}
