//! Log segments: synced data is returned or reported as damaged, torn writes are left out, and nothing is invented.

use consensus::{
    Entry, FileWrite, HardState, Kind, LogEncoder, LogOwner, LogWrite, PeerId, Recovered, SnapshotMeta,
    TornTail, recover, recover_until,
};

const OWNER: LogOwner = LogOwner { cluster: 0x1234_5678_9abc_def0_1122_3344_5566_7788, node: 7 };
const SEGMENT: u64 = 1024;

/// Files as on a disk: created with zeros, then written in parts.
#[derive(Clone, Default)]
struct Disk {
    files: Vec<(u64, Vec<u8>)>,
}

impl Disk {
    fn put(&mut self, file_write: &FileWrite) {
        if let Some(size) = file_write.create {
            self.files.retain(|(number, _)| *number != file_write.segment);
            self.files.push((file_write.segment, vec![0; size as usize]));
        }
        let offset = file_write.offset as usize;
        self.file(file_write.segment)[offset..offset + file_write.bytes.len()]
            .copy_from_slice(&file_write.bytes);
    }

    fn file(&mut self, number: u64) -> &mut Vec<u8> {
        &mut self.files.iter_mut().find(|(n, _)| *n == number).expect("the file exists").1
    }

    fn recover(&self) -> Recovered {
        recover(Some(OWNER), &self.files).expect("the log is whole")
    }
}

fn initial_meta() -> SnapshotMeta {
    SnapshotMeta::initial(PeerId(3))
}

fn entry(index: u64, term: u64, size: usize) -> Entry {
    let data = vec![index as u8 | 1; size].into();
    Entry { term, index, kind: Kind::Normal, data }
}

fn write(number: u64, index: u64, term: u64, size: usize) -> LogWrite {
    let hard = HardState { term, vote: Some(PeerId(3)), commit: index - 1 };
    LogWrite { number, hard: Some(hard), entries: vec![entry(index, term, size)], base: None }
}

/// Returns a log of `count` synced batches of one entry each (indices from 2), and the write of each batch.
fn log(count: u64, size: usize) -> (Disk, LogEncoder, Vec<FileWrite>) {
    let mut encoder = LogEncoder::new(OWNER, SEGMENT);
    let (mut disk, mut all) = (Disk::default(), Vec::new());
    for number in 0..count {
        let file_writes = encoder.batch(&[write(number + 1, number + 2, 4, size)]);
        assert_eq!(file_writes.len(), 1);
        file_writes.iter().for_each(|file_write| disk.put(file_write));
        encoder.synced();
        all.extend(file_writes);
    }
    (disk, encoder, all)
}

/// Offset of the batch in a write: after the segment header if the write creates a segment.
fn batch_at(file_write: &FileWrite) -> usize {
    if file_write.create.is_some() { 88 } else { 0 }
}

#[test]
fn a_log_over_several_segments_comes_back_whole() {
    let (disk, _, _) = log(40, 100);
    assert!(disk.files.len() > 4, "several segments were needed");
    let recovered = disk.recover();
    assert_eq!(recovered.entries, (2..42).map(|index| entry(index, 4, 100)).collect::<Vec<_>>());
    assert_eq!(recovered.hard, Some(HardState { term: 4, vote: Some(PeerId(3)), commit: 40 }));
    assert_eq!((recovered.torn_tail, recovered.owner), (None, OWNER));
}

#[test]
fn writes_that_wait_together_are_one_batch() {
    let mut encoder = LogEncoder::new(OWNER, SEGMENT);
    let file_writes = encoder.batch(&[write(1, 2, 1, 10), write(2, 3, 1, 10), write(5, 4, 2, 10)]);
    let [file_write] = file_writes.as_slice() else {
        panic!("one write to the disk, not {}", file_writes.len())
    };
    let mut disk = Disk::default();
    disk.put(file_write);
    assert_eq!(disk.recover().entries.len(), 3);
    assert!(encoder.batch(&[]).is_empty());
}

#[test]
fn a_batch_is_the_same_in_memory_that_was_used_before_and_stays_in_it() {
    let (mut fresh, mut again) = (LogEncoder::new(OWNER, SEGMENT), LogEncoder::new(OWNER, SEGMENT));
    let mut buffer = vec![0xAA; 4_000];
    for number in 0..40 {
        let write = write(number + 1, number + 2, 4, 100 + number as usize * 7);
        let address = buffer.as_ptr();
        let file_write = again.batch_in(buffer, std::slice::from_ref(&write)).remove(0);
        assert_eq!(file_write, fresh.batch(&[write]).remove(0));
        assert_eq!(file_write.bytes.as_ptr(), address, "batch {number}");
        buffer = file_write.bytes;
        again.synced();
        fresh.synced();
    }
}

#[test]
fn a_write_larger_than_a_segment_gets_its_own() {
    let (mut disk, mut encoder, _) = log(2, 50);
    let big = encoder.batch(&[write(3, 4, 4, 5000)]);
    assert!(big[0].create.unwrap() > 5000);
    disk.put(&big[0]);
    encoder.synced();
    disk.put(&encoder.batch(&[write(4, 5, 4, 50)])[0]);
    assert_eq!(disk.recover().entries.len(), 4);
}

#[test]
fn a_later_entry_replaces_all_from_its_index_on() {
    let (mut disk, mut encoder, _) = log(6, 20);
    let other = LogWrite { number: 9, entries: vec![entry(7, 5, 30)], ..LogWrite::default() };
    disk.put(&encoder.batch(&[other])[0]);
    let recovered = disk.recover();
    assert_eq!(recovered.entries.last(), Some(&entry(7, 5, 30)));
    assert_eq!(recovered.entries.len(), 6);
}

#[test]
fn the_last_batch_may_be_torn_at_every_length() {
    let (disk, encoder, _) = log(9, 60);
    let last = &encoder.clone().batch(&[write(10, 11, 4, 60)])[0];
    assert!(last.create.is_none(), "the last batch is in the middle of a segment here");
    for length in 0..last.bytes.len() {
        let mut torn = disk.clone();
        torn.put(&FileWrite { bytes: last.bytes[..length].to_vec(), ..last.clone() });
        let recovered = torn.recover();
        let whole = last.bytes[length..].iter().all(|byte| *byte == 0);
        assert_eq!(recovered.entries.len(), if whole { 10 } else { 9 }, "torn at {length}");
        if !whole {
            let begun = last.bytes[..length].iter().rposition(|byte| *byte != 0).map(|at| at as u64 + 1);
            // A complete header says how long the batch was to be. The batch is followed by zeros in place of the
            // next header.
            let bytes = if length >= 40 { Some(last.bytes.len() as u64 - 40) } else { begun };
            let cut = bytes.map(|bytes| TornTail { segment: last.segment, offset: last.offset, bytes });
            assert_eq!(recovered.torn_tail, cut, "torn at {length}");
        }
    }
}

#[test]
fn a_torn_first_batch_of_a_new_segment_is_cut_at_every_length() {
    let (disk, encoder, _) = log(8, 60);
    let last = &encoder.clone().batch(&[write(9, 10, 4, 900)])[0];
    assert!(last.create.is_some());
    for length in 0..last.bytes.len() - 8 {
        let mut torn = disk.clone();
        torn.put(&FileWrite { bytes: last.bytes[..length].to_vec(), ..last.clone() });
        let mut recovered = torn.recover();
        assert_eq!(recovered.entries.len(), 8, "torn at {length}");
        recovered.encoder.set_segment_bytes(SEGMENT);
        // The log can be continued after that.
        for file_write in recovered.encoder.batch(&[write(1, 10, 6, 40)]) {
            torn.put(&file_write);
        }
        assert_eq!(torn.recover().entries.last(), Some(&entry(10, 6, 40)), "torn at {length}");
    }
}

#[test]
fn a_flipped_byte_in_any_earlier_synced_batch_is_refused_where_it_is() {
    let (disk, _, file_writes) = log(20, 60);
    assert!(disk.files.len() > 2);
    for file_write in &file_writes[..file_writes.len() - 1] {
        let used =
            file_write.bytes.len() - file_write.bytes.iter().rev().take_while(|byte| **byte == 0).count();
        let header_end = batch_at(file_write);
        for position in header_end..used {
            let mut bad = disk.clone();
            bad.file(file_write.segment)[file_write.offset as usize + position] ^= 0x10;
            let damage = recover(Some(OWNER), &bad.files).expect_err("damage must be refused");
            let expected = (file_write.segment, file_write.offset + header_end as u64);
            assert_eq!((damage.segment, damage.offset), expected, "{damage}");
        }
    }
}

#[test]
fn a_damaged_segment_header_is_refused_when_batches_count_on_it() {
    let (disk, _, file_writes) = log(20, 60);
    let last = disk.files.len() as u64;
    assert!(file_writes.iter().filter(|file_write| file_write.segment == last).count() > 1);
    for segment in 1..=last {
        for position in 0..80 {
            let mut bad = disk.clone();
            bad.file(segment)[position] ^= 0x04;
            let damage = recover(Some(OWNER), &bad.files).expect_err("damage must be refused");
            assert_eq!((damage.segment, damage.offset), (segment, 0), "{damage}");
        }
    }
}

#[test]
fn a_wiped_batch_before_a_synced_one_is_refused() {
    let (disk, _, file_writes) = log(6, 60);
    let mut bad = disk.clone();
    let (from, length) = (file_writes[3].offset as usize, file_writes[3].bytes.len());
    bad.file(file_writes[3].segment)[from..from + length].fill(0);
    let damage = recover(Some(OWNER), &bad.files).expect_err("a hole must be refused");
    assert_eq!((damage.segment, damage.offset), (file_writes[3].segment, file_writes[3].offset));
}

#[test]
fn a_missing_or_shortened_file_is_refused() {
    let (disk, _, _) = log(30, 60);
    let middle = disk.files.len() as u64 / 2;
    let mut missing = disk.clone();
    missing.files.retain(|(number, _)| *number != middle);
    let damage = recover(Some(OWNER), &missing.files).expect_err("a hole must be refused");
    assert_eq!((damage.segment, damage.offset), (middle, 0));

    for number in 1..=disk.files.len() as u64 {
        let mut short = disk.clone();
        short.file(number).truncate(600);
        let damage = recover(Some(OWNER), &short.files).expect_err("a short file must be refused");
        assert_eq!((damage.segment, damage.offset), (number, 600));
    }
}

#[test]
fn another_cluster_or_node_is_refused() {
    let (disk, _, _) = log(3, 60);
    for owner in [LogOwner { cluster: 1, ..OWNER }, LogOwner { node: 8, ..OWNER }] {
        let damage = recover(Some(owner), &disk.files).expect_err("it is not ours");
        assert_eq!((damage.segment, damage.offset), (1, 0));
        assert!(damage.to_string().contains("another cluster or node"), "{damage}");
    }
    assert_eq!(recover(None, &disk.files).unwrap().owner, OWNER);
    assert!(recover(None, &[]).is_err());
}

#[test]
fn no_file_and_spare_files_are_a_fresh_log() {
    let recovered = recover(Some(OWNER), &[]).unwrap();
    assert_eq!((recovered.entries.len(), recovered.hard, recovered.torn_tail), (0, None, None));
    let spare = recover(Some(OWNER), &[(1, vec![0; 1024]), (2, vec![])]).unwrap();
    assert_eq!((spare.entries.len(), spare.torn_tail), (0, None));
}

/// Two batches were pending when the node stopped, and only the second reached the disk. After the recovery no
/// part of it may return, whatever is written in its place.
#[test]
fn what_was_cut_never_comes_back() {
    let (mut disk, mut encoder, _) = log(5, 60);
    let lost = encoder.batch(&[write(6, 7, 4, 60)]).remove(0);
    let leftover = encoder.batch(&[write(7, 8, 4, 60)]).remove(0);
    disk.put(&leftover);
    let mut recovered = disk.recover();
    assert_eq!(recovered.entries.len(), 5);
    assert!(recovered.torn_tail.is_some());
    // The new batch ends exactly where the remains of the old one begin.
    let again = recovered.encoder.batch(&[write(1, 7, 4, 60)]).remove(0);
    assert_eq!((again.offset, again.bytes.len()), (lost.offset, lost.bytes.len()));
    disk.put(&again);
    let last = disk.recover();
    assert_eq!((last.entries.len(), last.torn_tail), (6, None), "the leftover is of an older generation");
    assert_eq!(last.entries[5], entry(7, 4, 60));
}

/// After a failed sync the segment is abandoned, and a new one continues from the last synced end.
#[test]
fn a_segment_given_up_is_passed_over() {
    for reached_the_disk in [true, false] {
        for rolled_over in [true, false] {
            let (mut disk, mut encoder, _) = log(5, 60);
            let failed = vec![write(6, 7, 4, if rolled_over { 900 } else { 60 })];
            let file_write = encoder.batch(&failed).remove(0);
            assert_eq!(file_write.create.is_some(), rolled_over);
            if reached_the_disk || rolled_over {
                disk.put(&FileWrite {
                    bytes: file_write.bytes[..if reached_the_disk { file_write.bytes.len() } else { 3 }]
                        .to_vec(),
                    ..file_write
                });
            }
            encoder.renew();
            let fresh = encoder.batch(&failed).remove(0);
            assert!(fresh.create.is_some());
            disk.put(&fresh);
            encoder.synced();
            disk.put(&encoder.batch(&[write(7, 8, 4, 60)])[0]);
            let recovered = disk.recover();
            assert_eq!(recovered.entries.len(), 7);
        }
    }
}

/// The same process reads the log again after a failed sync. Unsynced data is left out, even if it looks valid.
#[test]
fn what_a_process_had_not_synced_is_left_out_when_it_reads_again() {
    for rolled_over in [true, false] {
        let (mut disk, mut encoder, _) = log(5, 60);
        let end = encoder.durable_end();
        let failed = encoder.batch(&[write(6, 7, 4, if rolled_over { 900 } else { 60 })]).remove(0);
        assert_eq!(failed.create.is_some(), rolled_over);
        disk.put(&failed);
        assert_eq!(disk.recover().entries.len(), 6, "the cache shows it");
        for round in 0..3 {
            let mut recovered =
                recover_until(Some(OWNER), &initial_meta(), &disk.files, end).expect("the log is whole");
            assert_eq!(recovered.entries.len(), 5, "round {round}");
            recovered.encoder.set_segment_bytes(SEGMENT);
            let fresh = recovered.encoder.batch(&[write(1, 7, 5 + round, 60)]).remove(0);
            assert!(fresh.create.is_some(), "the segment that failed is never used again");
            assert!(round > 0 || rolled_over || fresh.segment > failed.segment);
            disk.put(&fresh);
        }
        let after = disk.recover();
        assert_eq!(after.entries.len(), 6);
        assert_eq!(after.entries[5], entry(7, 7, 60), "the newest start's");
    }
}

#[test]
fn a_log_shorter_than_what_the_process_had_synced_is_refused() {
    let (mut disk, encoder, file_writes) = log(5, 60);
    let at = file_writes[4].offset as usize;
    disk.file(file_writes[4].segment)[at..].fill(0);
    assert_eq!(disk.recover().entries.len(), 4, "a start cannot know better");
    let damage = recover_until(Some(OWNER), &initial_meta(), &disk.files, encoder.durable_end());
    let damage = damage.expect_err("this process knows better");
    assert_eq!((damage.segment, damage.offset), (file_writes[4].segment, file_writes[4].offset), "{damage}");
}

#[test]
fn a_log_that_contradicts_itself_is_refused() {
    let (mut disk, mut encoder, _) = log(3, 60);
    let hard = Some(HardState { term: 4, vote: None, commit: 99 });
    disk.put(&encoder.batch(&[LogWrite { number: 1, hard, ..LogWrite::default() }])[0]);
    let damage = recover(Some(OWNER), &disk.files).expect_err("the end is missing");
    assert!(damage.to_string().contains("committed"), "{damage}");

    let (mut disk, mut encoder, _) = log(3, 60);
    disk.put(&encoder.batch(&[write(1, 9, 4, 10)])[0]);
    assert!(recover(Some(OWNER), &disk.files).is_err(), "a hole between entries");

    let (mut disk, mut encoder, _) = log(5, 60);
    disk.put(
        &encoder.batch(&[LogWrite { number: 1, entries: vec![entry(3, 9, 1)], ..LogWrite::default() }])[0],
    );
    assert!(recover(Some(OWNER), &disk.files).is_err(), "a committed entry replaced");
}

#[test]
fn recovering_again_and_again_changes_nothing() {
    let (mut disk, _, _) = log(4, 60);
    for round in 0..5_u64 {
        let mut recovered = disk.recover();
        assert_eq!(recovered.entries.len() as u64, 4 + round);
        recovered.encoder.set_segment_bytes(SEGMENT);
        for file_write in recovered.encoder.batch(&[write(1, 6 + round, 4, 200)]) {
            disk.put(&file_write);
        }
    }
}
