//! Tests numbering, duplicates, parts, restarts, the move from format 1 and searches with a real SQLite file.

use std::collections::BTreeSet;

use protocol::JobId;

use super::*;
use crate::record::{Level, Record};
use crate::store::input::{IncomingRecord, StoreInput, StoredLine};
use crate::store::search_text::LineMatch;

const JOB: &str = "01ARZ3NDEKTSV4RRFFQ69G5FAV";

fn line(source: &str, seq: u64, message: &str) -> IncomingRecord {
    let record = Record::new(source, seq, 1_000 + seq, Level::Info, "test", None, "n", message);
    IncomingRecord { record, number: Some(1) }
}

fn inputs(lines: Vec<IncomingRecord>) -> Vec<StoreInput> {
    lines.into_iter().map(StoreInput::from).collect()
}

fn texts(lines: &[StoredLine]) -> Vec<String> {
    lines.iter().map(StoredLine::text).collect()
}

fn numbers(lines: &[StoredLine]) -> Vec<u64> {
    lines.iter().map(|line| line.n).collect()
}

struct Store {
    folder: tempfile::TempDir,
    tables: LogTables,
    appender: LogAppender,
}

impl Store {
    async fn new(sizes: PartSizes) -> Self {
        Self::at(tempfile::tempdir().unwrap(), sizes).await
    }

    async fn at(folder: tempfile::TempDir, sizes: PartSizes) -> Self {
        let (tables, appender) = open(&folder.path().join("deep/logs.sqlite"), sizes).await.unwrap();
        Self { folder, tables, appender }
    }

    async fn reopen(self, sizes: PartSizes) -> Self {
        self.tables.close().await;
        self.appender.close().await;
        Self::at(self.folder, sizes).await
    }

    async fn append(&mut self, lines: Vec<IncomingRecord>) -> Vec<StoredLine> {
        let before = self.appender.last();
        let appended = self.appender.append(&inputs(lines)).await.unwrap();
        self.tables.by_number(Some(before), appended.lines.len()).await.unwrap()
    }

    async fn all(&self) -> Vec<StoredLine> {
        self.tables.by_number(Some(0), 100_000).await.unwrap()
    }

    async fn find(&self, text: &str, place: Place, limit: usize) -> Vec<u64> {
        let filter =
            LineFilter { matches: LineMatch::parse(text).unwrap(), place, limit, ..LineFilter::default() };
        numbers(&self.tables.find(&filter).await.unwrap().lines)
    }
}

#[tokio::test]
async fn a_restart_keeps_lines_and_goes_on_with_their_numbers() {
    let mut store = Store::new(PartSizes::default()).await;
    assert_eq!(store.tables.bounds().await.unwrap(), (0, 0));
    store.append(vec![line("a/1", 1, "one"), IncomingRecord::read(b"plain").unwrap()]).await;
    let id = store.tables.id().to_string();
    let mut store = store.reopen(PartSizes::default()).await;
    assert_eq!(store.tables.id(), id);
    store
        .append(vec![line("a/1", 1, "one"), line("a/1", 2, "two"), IncomingRecord::read(b"plain").unwrap()])
        .await;
    assert_eq!(
        texts(&store.all().await),
        [
            "<Log 1, Container 1: one>",
            "<Log 2, Container -: plain>",
            "<Log 3, Container 1: two>",
            "<Log 4, Container -: plain>",
        ]
    );
}

#[tokio::test]
async fn a_repeated_record_is_kept_once_and_what_is_missing_is_known_over_a_restart() {
    let mut store = Store::new(PartSizes::default()).await;
    store.append(vec![line("a/1", 1, "x"), line("a/1", 4, "z")]).await;
    let gaps = |gaps: Vec<LostRange>| gaps.iter().map(|gap| (gap.first, gap.last)).collect::<Vec<_>>();
    assert_eq!(gaps(store.tables.open_gaps("a/").await.unwrap()), [(2, 3)]);
    let mut store = store.reopen(PartSizes::default()).await;
    let again = vec![line("a/1", 1, "x"), line("a/1", 2, "y"), line("a/1", 2, "y"), line("b/1", 1, "b")];
    assert_eq!(texts(&store.append(again).await), ["<Log 3, Container 1: b>", "<Log 4, Container 1: y>"]);
    let lost = LostRange { source: Arc::from("a/1"), first: 3, last: 3, time_ms: 7 };
    let input = StoreInput { lost: vec![lost], ..StoreInput::default() };
    store.appender.append(&[input]).await.unwrap();
    assert!(store.tables.open_gaps("a/").await.unwrap().is_empty());
    let missing = store.tables.missing(0, 2_000).await.unwrap();
    assert_eq!((missing.len(), missing[0].first, missing[0].is_lost), (1, 3, true));
    let many: Vec<IncomingRecord> = (1..=3_000).map(|seq| line("a/1", seq, "m")).collect();
    assert_eq!(store.append(many.clone()).await.len(), 2_997, "also what was thought to be lost");
    assert!(store.append(many).await.is_empty());
    assert_eq!(store.tables.bounds().await.unwrap(), (1, 3_001));
}

#[tokio::test]
async fn a_full_disk_keeps_no_line_out_once_there_is_room() {
    let mut store = Store::new(PartSizes::default()).await;
    store.append(vec![line("a/1", 1, "x")]).await;
    store.appender.fill_disk().await.unwrap();
    let long = inputs(vec![line("a/1", 2, &"word ".repeat(1_600))]);
    let many = inputs((2..=200).map(|seq| line("a/1", seq, &format!("{seq:y>8000}"))).collect());
    let error = store.appender.append(&many).await.unwrap_err();
    assert!(error.to_string().contains("full"), "{error}");
    // The connection is a new one, which has no limit.
    assert_eq!(store.appender.append(&long).await.unwrap().lines.len(), 1);
    assert_eq!(store.tables.bounds().await.unwrap(), (1, 2));
}

#[tokio::test]
async fn the_oldest_parts_go_as_a_whole_with_their_gaps() {
    let sizes = PartSizes { lines: 10, full_parts: 2 };
    let mut store = Store::new(sizes).await;
    store.append(vec![line("a/1", 3, "m")]).await;
    for seq in 4..=37 {
        store.append(vec![line("a/1", seq, "m")]).await;
    }
    assert_eq!(store.tables.bounds().await.unwrap(), (11, 35));
    assert!(store.tables.missing(0, u64::MAX).await.unwrap().is_empty());
    assert_eq!(store.find("m", Place::Newest, 100).await, (11..=35).rev().collect::<Vec<_>>());
    assert_eq!(store.find("", Place::Before(5), 100).await, [0; 0], "that line is gone");
    assert_eq!(store.find("", Place::After(0), 3).await, [13, 12, 11]);
    let mut store = store.reopen(sizes).await;
    assert_eq!(store.append(vec![line("a/1", 38, "m")]).await[0].n, 36);
}

#[tokio::test]
async fn lines_are_found_by_words_job_node_level_and_kind() {
    let mut store = Store::new(PartSizes { lines: 4, full_parts: 10 }).await;
    let job: JobId = JOB.parse().unwrap();
    let mut lines = vec![
        line("a/1", 1, "Connection refused by orders-db"),
        line("a/1", 2, &format!("Created payload: {job}")),
        line("a/1", 3, "connection closed"),
        line("a/1", 4, "nobody refuses"),
        line("a/1", 5, &format!("Lost attempt 1 of {job}: Grüße")),
        line("a/1", 6, "refused the connection"),
    ];
    lines[1].record.job = Some(job);
    lines[4].record.job = Some(job);
    lines[4].record.level = Level::Warn;
    lines[4].record.event = "lost".into();
    lines[5].record.level = Level::Debug;
    lines[5].record.node = Arc::from("w 2");
    store.append(lines).await;
    for (text, found) in [
        ("", &[6, 5, 4, 3, 2, 1][..]),
        ("refused CONNECTION", &[6, 1]),
        ("\"connection refused\"", &[1]),
        ("orders-db", &[1]),
        ("refus*", &[6, 4, 1]),
        ("refus* -connection", &[4]),
        ("-refused -payload", &[5, 4, 3]),
        ("closed or nobody", &[4, 3]),
        ("grusse or gruße", &[5]),
        (JOB, &[5, 2]),
        (&format!("job:{JOB} lost"), &[5]),
        (&format!("job:{JOB} -lost"), &[2]),
        ("level:warn", &[5]),
        ("level:info refused", &[1]),
        ("level:info", &[5, 4, 3, 2, 1]),
        ("event:lost", &[5]),
        ("node:n refused", &[1]),
        ("nd6e", &[]),
        ("source:cluster", &[]),
    ] {
        assert_eq!(store.find(text, Place::Newest, 100).await, found, "{text}");
        let mut by_arrival = store.find(text, Place::After(0), 100).await;
        by_arrival.sort_by_key(|n| std::cmp::Reverse(*n));
        assert_eq!(by_arrival, found, "{text}, by arrival");
    }
    let mut other_node = LineMatch::default();
    other_node.of_node("w 2");
    let filter = LineFilter { matches: other_node, limit: 9, ..LineFilter::default() };
    assert_eq!(numbers(&store.tables.find(&filter).await.unwrap().lines), [6]);
    let found = store.tables.find(&LineFilter { limit: 9, ..LineFilter::default() }).await.unwrap().lines;
    assert_eq!(
        (found[1].record.job, found[1].record.level, &*found[1].record.event),
        (Some(job), Level::Warn, "lost")
    );
}

#[tokio::test]
async fn pages_are_in_the_order_of_time_whenever_lines_arrive() {
    let mut store = Store::new(PartSizes { lines: 7, full_parts: 100 }).await;
    // Two containers, of which the second is heard later.
    store.append((1..=40).map(|seq| line("a/1", 2 * seq, "even")).collect()).await;
    store.append((1..=40).map(|seq| line("b/1", 2 * seq - 1, "odd")).collect()).await;
    let time_of = |n: u64| if n <= 40 { 2 * n } else { 2 * (n - 40) - 1 };
    for text in ["", "even or odd", "node:n"] {
        let (mut page, mut times) = (store.find(text, Place::Newest, 9).await, Vec::new());
        while let Some(oldest) = page.last().copied() {
            times.extend(page.iter().map(|n| time_of(*n)));
            page = store.find(text, Place::Before(oldest), 9).await;
        }
        assert_eq!(times, (1..=80).rev().collect::<Vec<_>>(), "{text}");
    }
    // Line 10 has the time 20.
    let around: Vec<u64> = store.find("", Place::Around(10), 5).await.iter().map(|n| time_of(*n)).collect();
    assert_eq!(around, [22, 21, 20, 19, 18]);
    assert_eq!(store.find("odd", Place::After(41), 2).await, [43, 42]);
    let range = LineFilter { from_ms: Some(1_010), to_ms: Some(1_013), limit: 9, ..LineFilter::default() };
    let found = store.tables.find(&range).await.unwrap();
    assert_eq!(found.lines.iter().map(|line| line.record.time_ms).collect::<Vec<_>>(), [1_012, 1_011, 1_010]);
    assert_eq!(found.last, 80);
}

#[tokio::test]
async fn bars_count_each_matching_line_once() {
    let mut store = Store::new(PartSizes { lines: 30, full_parts: 10 }).await;
    store
        .append(
            (0..100)
                .map(|seq| line("a/1", seq + 1, if u64::is_multiple_of(seq, 4) { "fourth" } else { "other" }))
                .collect(),
        )
        .await;
    let bars = async |text: &str, from_ms, to_ms| -> Vec<u64> {
        let matches = LineMatch::parse(text).unwrap();
        let filter = LineFilter { matches, from_ms, to_ms, ..LineFilter::default() };
        store.tables.bars(&filter, 4).await.unwrap().iter().map(|bar| bar.lines).collect()
    };
    assert_eq!(bars("", None, None).await, [25; 4]);
    assert_eq!(bars("fourth", Some(1_001), Some(1_041)).await, [3, 2, 3, 2]);
    assert_eq!(bars("fourth level:info -other", None, None).await.iter().sum::<u64>(), 25);
    assert_eq!(bars("", Some(1_001), Some(1_003)).await, [1, 1]);
}

#[tokio::test]
async fn lines_of_format_1_move_into_parts_while_new_ones_come() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("deep/logs.sqlite");
    std::fs::create_dir(folder.path().join("deep")).unwrap();
    let lines = limits::EARLIER_LINES + 5_000;
    write_format_1(&path, lines).await;
    let mut store = Store::at(folder, PartSizes { lines: 6_000, full_parts: 2 }).await;
    assert_eq!(store.tables.earlier(), 5_000);
    assert_eq!(store.find("", Place::Newest, 2).await, [lines, lines - 1], "the newest are there at once");
    assert_eq!(store.all().await.len() as u64, lines, "by number all of them");
    // A gap of the old table can still be filled, and what it has is not taken again.
    let again = vec![line("a/1", 1, "again"), line("a/1", 100, "was missing"), line("a/1", lines + 2, "new")];
    assert_eq!(
        store.append(again).await.iter().map(|line| line.n).collect::<Vec<_>>(),
        [lines + 1, lines + 2]
    );
    while store.appender.move_earlier().await.unwrap() {}
    assert_eq!(store.tables.earlier(), 0);
    let all = store.all().await;
    assert_eq!((all[0].n, all.last().unwrap().n), (1, lines + 2));
    let seqs: BTreeSet<u64> = all.iter().map(|line| line.record.seq).collect();
    assert_eq!(seqs.len() as u64, lines + 2, "each line once");
    assert_eq!(store.find(&format!("old {JOB}"), Place::Newest, 9).await, [1]);
    let store = store.reopen(PartSizes::default()).await;
    assert!(!earlier::exists(&mut store.tables.pool.acquire().await.unwrap()).await.unwrap());
}

/// Writes a database as the released version did. Line 100 of the source is missing.
async fn write_format_1(path: &Path, lines: u64) {
    let options = SqliteConnectOptions::new().filename(path).create_if_missing(true);
    let mut connection = options.connect().await.unwrap();
    let first =
        Migration::new(1, Cow::Borrowed("lines"), MigrationType::Simple, VERSIONS[0].1.into_sql_str(), false);
    Migrator::with_migrations(vec![first]).run(&mut connection).await.unwrap();
    sqlx::query(
        "INSERT INTO lines (n, source, seq, time_ms, level, event, job, node, container, message) \
         WITH RECURSIVE count (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM count WHERE n < ?) \
         SELECT n, 'a/1', n + (n > 99), 1000 + n, 1, 'test', CASE n WHEN 1 THEN ? END, 'n', 1, 'old ' || n FROM count",
    )
    .bind(number(lines))
    .bind(JOB)
    .execute(&mut connection)
    .await
    .unwrap();
    sqlx::Connection::close(connection).await.unwrap();
}

#[tokio::test]
async fn the_deadline_of_a_search_ends_with_it() {
    let store = Store::new(PartSizes::default()).await;
    let long = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 50000) SELECT max(i) FROM n";
    let mut readers = Vec::new();
    for _ in 0..limits::STORE_READERS {
        let mut reader = store.tables.reader_for(Duration::ZERO).await.unwrap();
        assert!(sqlx::query(long).fetch_one(&mut *reader).await.is_err(), "it is interrupted");
        readers.push(reader);
    }
    drop(readers);
    let last: i64 = sqlx::query_scalar(long).fetch_one(&store.tables.pool).await.unwrap();
    assert_eq!(last, 50_000);
}

type Condition = fn(&Record) -> bool;

/// Lines of a few kinds from two sources, some of them late, with a rare kind among them.
fn crowd() -> Vec<IncomingRecord> {
    let line = |k: u64| {
        let mixed = k.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40;
        let job = JobId(u128::from(k / 7 % 90));
        let (level, job, text) = match mixed % 40 {
            0 => (Level::Warn, Some(job), format!("Lost attempt {k} of {job}")),
            1..10 => (Level::Info, None, "QUEUEING Worker".to_string()),
            10..18 => (Level::Debug, Some(job), "TO Client".to_string()),
            kind => (Level::Info, Some(job), format!("Sent {job} to port {}", kind % 2)),
        };
        let (source, time_ms) = (["a/1", "b/1"][k as usize % 2], 9_000 + k / 2 - mixed % 3 * 100);
        let record = Record::new(source, k / 2 + 1, time_ms, level, "test", job, &source[..1], &text);
        IncomingRecord { record, number: Some(k as u32 % 2) }
    };
    (0..2_400).map(line).collect()
}

#[tokio::test]
async fn lines_that_share_rows_are_found_as_if_each_had_its_own() {
    let mut store = Store::new(PartSizes { lines: 1_000, full_parts: 9 }).await;
    let mut all = Vec::new();
    for lines in crowd().chunks(700) {
        let appended = store.appender.append(&inputs(lines.to_vec())).await.unwrap();
        let source = |container| Arc::from(if container == Some(0) { "a/1" } else { "b/1" });
        all.extend(appended.lines.into_iter().map(|new| StoredLine {
            n: new.n,
            container: new.container,
            record: new.line.record(&source(new.container)),
        }));
    }
    let store = store.reopen(PartSizes { lines: 1_000, full_parts: 9 }).await;
    assert_eq!((store.all().await, store.appender.last()), (all.clone(), 2_400));
    let rows: i64 =
        sqlx::query_scalar("SELECT count(*) FROM lines_1").fetch_one(&store.tables.pool).await.unwrap();
    assert!(rows < 250, "{rows} rows for 1,000 lines");
    let of_job = JobId(17).to_string();
    let searches: [(String, Condition); 7] = [
        (String::new(), |_| true),
        ("\"port 1\"".into(), |line| line.message.ends_with("port 1")),
        ("-sent level:info".into(), |line| !line.message.starts_with("Sent") && line.level >= Level::Info),
        ("node:b worker or lost".into(), |line| &*line.node == "b" && line.message.starts_with(['Q', 'L'])),
        ("level:warn".into(), |line| line.level == Level::Warn),
        (of_job.clone(), |line| line.job == Some(JobId(17))),
        (format!("{of_job} client"), |line| line.job == Some(JobId(17)) && line.message == "TO Client"),
    ];
    let key = |line: &StoredLine| (line.record.time_ms, line.n);
    for (text, is_met) in &searches {
        for (from_ms, to_ms) in [(8_000, 11_000), (9_301, 9_777)] {
            let is_wanted =
                |line: &&StoredLine| is_met(&line.record) && (from_ms..to_ms).contains(&line.record.time_ms);
            let matching: Vec<&StoredLine> = all.iter().filter(is_wanted).collect();
            let (matches, range) = (LineMatch::parse(text).unwrap(), (Some(from_ms), Some(to_ms)));
            let filter = LineFilter { matches, from_ms: range.0, to_ms: range.1, ..LineFilter::default() };
            let bars = store.tables.bars(&filter, 7).await.unwrap();
            assert_eq!(bars.iter().map(|bar| bar.lines).sum::<u64>(), matching.len() as u64, "{text}");
            let mut by_time = matching.clone();
            by_time.sort_by_key(|line| std::cmp::Reverse(key(line)));
            for (n, limit) in [(5, 2), (999, 30), (1_717, 3_000)] {
                let at = key(&all[n as usize - 1]);
                let older = |skips: bool| {
                    by_time.iter().copied().filter(move |line| key(line) < at || !skips && line.n == n)
                };
                let newer = by_time.iter().copied().rev().filter(|line| key(line) > at).take(limit / 2);
                let after = matching.iter().copied().filter(|line| line.n > n).take(limit);
                let reversed = |lines: Vec<_>| lines.into_iter().rev();
                let places: [(Place, Vec<&StoredLine>); 4] = [
                    (Place::Newest, by_time.clone()),
                    (Place::Before(n), older(true).collect()),
                    (Place::After(n), reversed(after.collect()).collect()),
                    (Place::Around(n), reversed(newer.collect()).chain(older(false)).collect()),
                ];
                for (place, wanted) in places {
                    let found =
                        store.tables.find(&LineFilter { place, limit, ..filter.clone() }).await.unwrap();
                    assert!(
                        found.lines.iter().eq(wanted.into_iter().take(limit)),
                        "{text:?} {place:?} from {from_ms}"
                    );
                }
            }
        }
    }
}
