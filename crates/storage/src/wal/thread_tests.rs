//! Tests of the writer thread's methods, called without the thread.

use std::path::Path;
use std::time::Instant;

use consensus::{Entry, Kind, LogWrite};

use super::tests::new_cluster;
use super::*;

fn threadless(path: &Path) -> WalThread {
    let (data_dir, recovered) = new_cluster(path);
    let segments = SegmentFiles::new(data_dir.path(), data_dir.boot_record());
    WalThread {
        shared: Arc::default(),
        segments,
        encoder: recovered.encoder,
        buffer: Vec::new(),
        small_batches: 0,
        invalid_after: None,
        idle_work: IdleWork::Sleeps,
        next_prepare: Instant::now(),
        _alive: watch::channel(()).0,
    }
}

fn batch(thread: &mut WalThread, number: u64, bytes: usize) {
    let entries = vec![Entry { term: 1, index: number, kind: Kind::Normal, data: vec![7; bytes].into() }];
    let write = LogWrite { number, hard: None, entries, base: None };
    let file_writes = thread.encoder.batch_in(std::mem::take(&mut thread.buffer), &[write]);
    thread.segments.write(&file_writes).unwrap();
    thread.encoder.synced();
    thread.keep_buffer(file_writes);
}

#[test]
fn memory_of_large_batches_stays_for_the_next_one_and_goes_when_only_small_ones_come() {
    let dir = tempfile::tempdir().unwrap();
    let mut thread = threadless(dir.path());
    batch(&mut thread, 2, 2 << 20);
    let address = thread.buffer.as_ptr();
    // Also when a new segment begins.
    for number in 3..=20 {
        batch(&mut thread, number, 2 << 20);
        assert_eq!(thread.buffer.as_ptr(), address, "batch {number}");
    }
    for number in 21..21 + u64::from(SMALL_BATCHES) {
        assert!(thread.buffer.capacity() >= 2 << 20, "batch {number}");
        batch(&mut thread, number, 100);
    }
    assert!(thread.buffer.capacity() <= KEPT_BYTES);
    batch(&mut thread, 1_000, KEPT_MOST_BYTES);
    assert_eq!(thread.buffer.capacity(), 0, "one that large is the only one");
}

/// Does all idle work that follows a time without writes. Returns the number of steps.
fn quiet_moment(thread: &mut WalThread) -> usize {
    thread.idle_work = IdleWork::Waits;
    (0..1_000)
        .take_while(|_| {
            thread.idle_work = thread.do_idle_work().unwrap();
            thread.idle_work != IdleWork::Sleeps
        })
        .count()
}

#[test]
fn what_a_burst_lacked_is_there_for_the_next_one() {
    let dir = tempfile::tempdir().unwrap();
    let mut thread = threadless(dir.path());
    let pooled = || {
        let files = std::fs::read_dir(dir.path().join("log")).unwrap();
        files.filter(|file| file.as_ref().unwrap().path().extension().is_some_and(|end| end == "old")).count()
    };
    for number in 2..100 {
        batch(&mut thread, number, 100);
    }
    quiet_moment(&mut thread);
    assert_eq!(pooled(), 0, "small batches need one spare and no more");
    // This is enough for three segments. The first one was begun above.
    let mut number = 100;
    let mut burst = |thread: &mut WalThread, batches: usize| {
        for _ in 0..batches {
            batch(thread, number, 2 << 20);
            number += 1;
        }
    };
    burst(&mut thread, 20);
    assert!(thread.segments.pool().is_lacking());
    assert!(quiet_moment(&mut thread) > 16, "zeros are written step by step");
    let before = pooled();
    assert!(before > 0 && !thread.segments.pool().is_lacking());
    batch(&mut thread, 1_000, 20 << 20);
    assert_eq!(pooled(), before + 1, "what is too short for a batch is left to the next one");
    burst(&mut thread, 12);
    assert!(pooled() < before && !thread.segments.pool().is_lacking(), "it found written blocks");
}

#[test]
fn a_disk_is_looked_at_without_the_spares_that_may_have_filled_it() {
    let dir = tempfile::tempdir().unwrap();
    let (mut data_dir, _) = new_cluster(dir.path());
    let spares = ["spare", "zeros-1.old", "0000000001.old"].map(|name| dir.path().join("log").join(name));
    spares.iter().for_each(|path| std::fs::write(path, "room").unwrap());
    data_dir.probe().unwrap();
    assert!(spares.iter().all(|path| !path.exists()));
}
