//! A log whose beginning is in a snapshot: segments are removed only when that is safe, and missing data is reported.

use std::collections::BTreeMap;

use consensus::{
    Config, Consensus, Entry, FileWrite, HardState, InitialState, Kind, LogEncoder, LogOwner, LogWrite,
    PeerId, ReadyAction, Recovered, SnapshotMeta, recover, recover_after,
};

const OWNER: LogOwner = LogOwner { cluster: 0x1234_5678_9abc_def0_1122_3344_5566_7788, node: 7 };
const SEGMENT: u64 = 1024;

type Files = BTreeMap<u64, Vec<u8>>;

fn put(files: &mut Files, file_write: &FileWrite) {
    if let Some(size) = file_write.create {
        files.insert(file_write.segment, vec![0; size as usize]);
    }
    let at = file_write.offset as usize;
    files.get_mut(&file_write.segment).expect("it exists")[at..at + file_write.bytes.len()]
        .copy_from_slice(&file_write.bytes);
}

fn entry(index: u64) -> Entry {
    Entry { term: 4, index, kind: Kind::Normal, data: vec![index as u8 | 1; 60].into() }
}

fn write(index: u64) -> LogWrite {
    let hard = HardState { term: 4, vote: Some(PeerId(3)), commit: index - 1 };
    LogWrite { number: index, hard: Some(hard), entries: vec![entry(index)], base: None }
}

fn append(files: &mut Files, encoder: &mut LogEncoder, writes: &[LogWrite]) -> Vec<FileWrite> {
    let file_writes = encoder.batch(writes);
    file_writes.iter().for_each(|file_write| put(files, file_write));
    encoder.synced();
    file_writes
}

/// Returns a log of the entries 2 to `last`.
fn log(last: u64) -> (Files, LogEncoder) {
    let (mut files, mut encoder) = (Files::new(), LogEncoder::new(OWNER, SEGMENT));
    for index in 2..=last {
        append(&mut files, &mut encoder, &[write(index)]);
    }
    (files, encoder)
}

/// Position of a snapshot of everything up to `index`, created as on a node.
fn base(index: u64) -> SnapshotMeta {
    base_of(index, entry)
}

fn base_of(index: u64, entry: fn(u64) -> Entry) -> SnapshotMeta {
    let config = Config { id: PeerId(7), seed: 1, heartbeat_ticks: 2, election_ticks: 10, mutant: None };
    let initial = InitialState {
        base: SnapshotMeta::initial(PeerId(3)),
        hard: Some(HardState { term: entry(index).term, vote: None, commit: index }),
        entries: (2..=index).map(entry).collect(),
    };
    let mut consensus = Consensus::open(config, initial).expect("it opens");
    let applied =
        consensus.ready().actions.iter().filter(|step| matches!(step, ReadyAction::Apply(_))).count();
    assert_eq!(applied as u64, index - 1);
    consensus.begin_snapshot()
}

fn read(files: &Files, base: &SnapshotMeta) -> Result<Recovered, consensus::LogDamage> {
    let files: Vec<_> = files.iter().map(|(number, bytes)| (*number, bytes.clone())).collect();
    recover_after(Some(OWNER), base, &files)
}

fn forget(files: &mut Files, encoder: &mut LogEncoder, upto: u64) -> Vec<u64> {
    let freed: Vec<u64> = encoder.forget(upto).iter().map(|freed| freed.segment).collect();
    freed.iter().for_each(|segment| assert!(files.remove(segment).is_some()));
    freed
}

#[test]
fn segments_wholly_in_the_snapshot_go_and_the_rest_comes_back_with_the_vote() {
    let (mut files, mut encoder) = log(60);
    let total = files.len();
    let freed = forget(&mut files, &mut encoder, 40);
    assert!(freed.len() >= 3 && freed == (1..=freed.len() as u64).collect::<Vec<_>>(), "{freed:?}");
    assert!(total - freed.len() >= 2);
    let recovered = read(&files, &base(40)).expect("it goes on from the snapshot");
    let first = recovered.entries.first().expect("entries").index;
    assert!(first <= 41, "{first}");
    assert_eq!(recovered.entries, (first..=60).map(entry).collect::<Vec<_>>());
    assert_eq!(recovered.hard, Some(HardState { term: 4, vote: Some(PeerId(3)), commit: 59 }));
    // After a restart the log still knows which segments can be removed, and continues.
    let mut encoder = recovered.encoder;
    encoder.set_segment_bytes(SEGMENT);
    append(&mut files, &mut encoder, &[write(61)]);
    let more = forget(&mut files, &mut encoder, 55);
    assert_eq!(more.first().copied(), Some(freed.len() as u64 + 1));
    assert_eq!(read(&files, &base(55)).unwrap().entries.last(), Some(&entry(61)));
}

/// Regression test. A leader that was cut off had filled segments with entries that the next leader replaced,
/// starting before the first entry that was kept. Its log must not count as damaged.
#[test]
fn a_log_whose_first_kept_entries_were_replaced_from_before_them_is_whole() {
    fn agreed(index: u64) -> Entry {
        Entry { term: if index < 30 { 4 } else { 5 }, ..entry(index) }
    }
    let (mut files, mut encoder) = log(20);
    let hard = |term, commit| Some(HardState { term, vote: Some(PeerId(3)), commit });
    for index in 21..=60 {
        let write = LogWrite { number: index, hard: hard(4, 20), entries: vec![entry(index)], base: None };
        append(&mut files, &mut encoder, &[write]);
    }
    for index in 30..=90 {
        let commit = index - 1;
        let write =
            LogWrite { number: 100 + index, hard: hard(5, commit), entries: vec![agreed(index)], base: None };
        append(&mut files, &mut encoder, &[write]);
    }
    let mut replaced_from_before = 0;
    for upto in 21..=89 {
        let (mut files, mut encoder) = (files.clone(), encoder.clone());
        let freed = forget(&mut files, &mut encoder, upto);
        let recovered = read(&files, &base_of(upto, agreed)).expect("it is whole");
        let first = recovered.entries.first().expect("entries").index;
        assert!(first <= upto + 1, "{first} behind {upto}");
        assert_eq!(recovered.entries, (first..=90).map(agreed).collect::<Vec<_>>());
        replaced_from_before += u32::from(!freed.is_empty() && first == 30);
    }
    assert!(replaced_from_before > 0, "none of these logs was such a one");
}

#[test]
fn nothing_goes_that_is_not_in_the_snapshot_or_holds_the_vote_or_is_not_synced() {
    let (_, mut encoder) = log(60);
    assert_eq!(encoder.forget(1), []);
    let unsynced = encoder.batch(&[write(61)]);
    assert_eq!((encoder.forget(60).len(), unsynced.len()), (0, 1));
    encoder.synced();
    let all = encoder.forget(u64::MAX);
    // The segment that is being written always stays.
    assert_eq!(all.last().map(|freed| freed.segment), Some(unsynced[0].segment - 1));
}

#[test]
fn a_missing_segment_is_noticed_wherever_it_was() {
    let (mut files, mut encoder) = log(60);
    forget(&mut files, &mut encoder, 30);
    let base = base(30);
    assert!(read(&files, &base).is_ok());
    let numbers: Vec<u64> = files.keys().copied().collect();
    for missing in &numbers[..numbers.len() - 1] {
        let mut files = files.clone();
        files.remove(missing);
        let damage = read(&files, &base).expect_err("a hole must be refused");
        assert!(damage.to_string().contains("missing"), "{missing}: {damage}");
    }
    // Without a snapshot the whole log is required.
    let damage = read(&files, &SnapshotMeta::initial(PeerId(3))).expect_err("its beginning is gone");
    assert_eq!((damage.segment, damage.offset), (1, 0));
}

#[test]
fn a_damaged_header_of_the_first_segment_kept_is_refused_where_it_is() {
    let (mut files, mut encoder) = log(60);
    forget(&mut files, &mut encoder, 30);
    let first = *files.keys().next().unwrap();
    for offset in 0..80 {
        let mut files = files.clone();
        files.get_mut(&first).unwrap()[offset] ^= 4;
        let damage = read(&files, &base(30)).expect_err("damage must be refused");
        assert_eq!((damage.segment, damage.offset), (first, 0), "{damage}");
    }
}

/// The zeros of a recycled file never reached the disk. Its old content belongs to another segment and must not count.
#[test]
fn what_a_recycled_file_held_before_never_comes_back() {
    let (mut files, mut encoder) = log(60);
    let old: Vec<Vec<u8>> = files.values().take(3).cloned().collect();
    forget(&mut files, &mut encoder, 40);
    let mut recycled = 0;
    for index in 61..=90 {
        for file_write in encoder.batch(&[write(index)]) {
            put(&mut files, &file_write);
            if file_write.create.is_some() {
                // The old bytes remain after the new ones.
                let file = files.get_mut(&file_write.segment).unwrap();
                let mut stale = old[recycled % old.len()].clone();
                stale[..file_write.bytes.len()].copy_from_slice(&file_write.bytes);
                *file = stale;
                recycled += 1;
            }
        }
        encoder.synced();
        let recovered = read(&files, &base(40)).expect("stale bytes are harmless");
        assert_eq!((recovered.entries.last(), recovered.torn_tail), (Some(&entry(index)), None));
    }
    assert!(recycled >= 2);
    // A torn batch on top of old bytes is left out as it is on zeros, for every length.
    let mut torn = encoder.clone();
    let file_write = torn.batch(&[write(91)]).remove(0);
    // Padding and the zeros after it carry no information.
    for length in 0..file_write.bytes.len() - 48 {
        let mut files = files.clone();
        put(&mut files, &FileWrite { bytes: file_write.bytes[..length].to_vec(), ..file_write.clone() });
        let recovered = read(&files, &base(40)).expect("a torn tail is cut");
        assert_eq!(recovered.entries.last(), Some(&entry(90)), "torn at {length}");
    }
}

/// A submitted job could contain bytes that look like a batch which relies on missing data, if only its position were known.
#[test]
fn old_bytes_may_stay_unless_something_in_them_looks_like_a_batch() {
    let (mut files, mut encoder) = log(20);
    let data = [b"a job that says ".as_slice(), b"UBAT", &[0; 36]].concat();
    let ambiguous = LogWrite { entries: vec![Entry { data: data.into(), ..entry(21) }], ..write(21) };
    let ambiguous = append(&mut files, &mut encoder, &[ambiguous]).remove(0).segment;
    for index in 22..=60 {
        append(&mut files, &mut encoder, &[write(index)]);
    }
    let mut reopened = read(&files, &SnapshotMeta::initial(PeerId(3))).expect("it is whole").encoder;
    let freed = encoder.forget(50);
    assert!(freed.len() > 5);
    for freed in freed {
        assert_eq!(freed.may_stay, freed.segment != ambiguous, "{freed:?}");
    }
    let freed = reopened.forget(50);
    assert!(freed.len() > 5 && freed.iter().all(|freed| !freed.may_stay), "a start does not look: {freed:?}");
}

#[test]
fn a_snapshot_in_place_of_the_log_counts_from_its_record_on() {
    let (mut files, mut encoder) = log(10);
    let snapshot = base(50);
    let hard = Some(HardState { term: 4, vote: None, commit: 50 });
    let reset = LogWrite { number: 1, base: Some(snapshot.clone()), hard, entries: vec![] };
    append(&mut files, &mut encoder, &[reset]);
    append(
        &mut files,
        &mut encoder,
        &[LogWrite { number: 2, entries: vec![entry(51)], ..LogWrite::default() }],
    );
    let recovered = read(&files, &snapshot).expect("it goes on from the snapshot");
    assert_eq!(recovered.entries, [entry(51)]);
    // Only that snapshot is accepted.
    let damage = read(&files, &base(30)).expect_err("entries 31 to 50 are nowhere");
    assert!(damage.to_string().contains("missing"), "{damage}");
}

/// The node stopped after the fetched snapshot was durable and before the log recorded it.
#[test]
fn a_snapshot_that_the_log_does_not_know_of_yet_takes_its_place_at_the_next_start() {
    let (mut files, _) = log(10);
    let snapshot = base(50);
    for _ in 0..2 {
        let recovered = read(&files, &snapshot).expect("the snapshot is ahead of the log");
        assert_eq!((recovered.entries.len(), recovered.hard.map(|hard| hard.commit)), (0, Some(9)));
    }
    let mut encoder = read(&files, &snapshot).unwrap().encoder;
    encoder.set_segment_bytes(SEGMENT);
    // A failed write is repeated, including the position of the snapshot.
    let failed = LogWrite { number: 1, entries: vec![entry(51)], ..LogWrite::default() };
    encoder.batch(std::slice::from_ref(&failed));
    encoder.renew();
    append(&mut files, &mut encoder, &[failed]);
    append(
        &mut files,
        &mut encoder,
        &[LogWrite { number: 2, entries: vec![entry(52)], ..LogWrite::default() }],
    );
    let recovered = read(&files, &snapshot).expect("it goes on from the snapshot");
    assert_eq!(recovered.entries, [entry(51), entry(52)]);
}

#[test]
fn another_entry_at_the_place_of_the_snapshot_gives_way_unless_it_is_committed() {
    let (mut files, mut encoder) = log(10);
    let own = |index| Entry { term: 5, ..entry(index) };
    let hard = |commit| Some(HardState { term: 5, vote: None, commit });
    let stray = LogWrite { number: 1, hard: hard(10), entries: vec![own(11), own(12)], base: None };
    append(&mut files, &mut encoder, &[stray]);
    let snapshot = base(12);
    assert_eq!(read(&files, &snapshot).unwrap().entries, []);
    append(&mut files, &mut encoder, &[LogWrite { number: 2, hard: hard(12), ..LogWrite::default() }]);
    assert!(read(&files, &snapshot).unwrap_err().to_string().contains("committed"));
}

/// Files written by a program with format 1.
#[test]
fn a_log_of_format_1_is_read_and_goes_on_in_the_present_format() {
    let folder = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/log-1");
    let mut files = Files::new();
    for number in 1..=3 {
        files.insert(number, std::fs::read(folder.join(format!("{number:010}.seg"))).expect("a fixture"));
    }
    let segments: Vec<_> = files.clone().into_iter().collect();
    let mut recovered = recover(Some(OWNER), &segments).expect("format 1 is read");
    assert_eq!(
        recovered.entries.iter().map(|entry| entry.index).collect::<Vec<_>>(),
        (2..=25).collect::<Vec<_>>()
    );
    assert_eq!(recovered.entries[5].kind, Kind::Members);
    assert!(recovered.entries.iter().all(|entry| entry.term == 1 + (entry.index - 2) / 8));
    assert_eq!(recovered.hard, Some(HardState { term: 3, vote: Some(PeerId(3)), commit: 24 }));
    recovered.encoder.set_segment_bytes(SEGMENT);
    // Its last segment is not changed. It is needed for the vote until another segment holds that.
    assert!(recovered.encoder.forget(25).iter().all(|freed| freed.segment < 3));
    let file_writes = append(
        &mut files,
        &mut recovered.encoder,
        &[LogWrite { entries: vec![entry(26)], ..LogWrite::default() }],
    );
    assert_eq!(file_writes[0].create, Some(SEGMENT));
    assert_eq!(file_writes[0].bytes[8], 2, "the present format");
    let again: Vec<_> = files.into_iter().collect();
    let again = recover(Some(OWNER), &again).expect("both formats side by side");
    assert_eq!((again.entries.len(), again.hard), (25, recovered.hard));
}
