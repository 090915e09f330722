mod shares;

use super::scene::*;
use crate::leader::queue::{JobQueue, QueueEntry, QueueScan};
use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec::Vec;
use protocol::{JobExtensions, JobId, JobSpec, KeyLimits};

const STEPS: usize = 1_000;

fn enqueue(book: &mut Book, queue: &mut JobQueue, job: u128, spec: JobSpec) {
    book.submit(job, spec);
    queue.insert(&book.ledger, JobId(job));
}

fn with_priority(class: &str, priority: u8) -> JobSpec {
    JobSpec { priority, ..spec(class) }
}

fn submitted_by(submitter: &str, class: &str) -> JobSpec {
    JobSpec { submitter: submitter.to_string(), ..spec(class) }
}

fn keyed(key: &str) -> JobSpec {
    let limits = KeyLimits { key: key.to_string(), concurrency: Some(1), rate: None };
    JobSpec { extensions: JobExtensions { limits: Some(limits), ..JobExtensions::default() }, ..spec("a") }
}

fn first(queue: &mut JobQueue) -> Option<QueueEntry> {
    queue.wake();
    let mut scan = queue.begin_scan(STEPS)?;
    queue.next(&mut scan)
}

fn job_at(book: &Book, queue: &JobQueue, entry: &QueueEntry) -> u128 {
    queue.job_at(&book.ledger, entry).unwrap().0
}

fn start_order(book: &Book, queue: &mut JobQueue) -> Vec<u128> {
    let mut order = Vec::new();
    while let Some(entry) = first(queue) {
        order.push(job_at(book, queue, &entry));
        queue.start_job(&entry);
    }
    order
}

#[test]
fn priority_comes_first_then_age_and_waiting_raises_by_one_level_in_30_s() {
    let (mut book, mut queue) = (Book::new(), JobQueue::default());
    for (job, class, priority, at_ms) in [
        (1, "a", 4, 0),
        (3, "a", 4, 0),
        (6, "a", 0, 0),
        (2, "b", 9, 1_000),
        (4, "b", 5, 29_000),
        (5, "b", 5, 31_000),
        (7, "a", 9, 271_000),
    ] {
        book.clock_ms = at_ms;
        enqueue(&mut book, &mut queue, job, with_priority(class, priority));
    }
    assert_eq!(start_order(&book, &mut queue), [2, 4, 1, 3, 5, 6, 7]);
    queue.wake();
    assert!(queue.begin_scan(STEPS).is_none(), "nothing is left to look at");
}

#[test]
fn an_old_priority_passes_once_in_30_s_for_each_level() {
    let (mut book, mut queue) = (Book::new(), JobQueue::default());
    (1..=3).for_each(|job| enqueue(&mut book, &mut queue, job, with_priority("a", 7)));
    book.clock_ms = 1_000_000;
    (11..=17).for_each(|job| enqueue(&mut book, &mut queue, job, with_priority("a", 9)));
    let start = |number: u64| {
        queue.set_time(book.clock_ms + number * 25_000);
        let entry = first(&mut queue).unwrap();
        queue.start_job(&entry);
        job_at(&book, &queue, &entry)
    };
    assert_eq!((0..10).map(start).collect::<Vec<_>>(), [1, 11, 12, 13, 2, 14, 15, 16, 3, 17]);
}

#[test]
fn without_a_submitter_users_take_turns() {
    let (mut book, mut queue) = (Book::new(), JobQueue::default());
    let of_user = |submitter: &str, user: &str| {
        let extensions = JobExtensions { user: user.to_string(), ..JobExtensions::default() };
        JobSpec { extensions, ..submitted_by(submitter, "a") }
    };
    for (job, submitter, user) in
        [(1, "", "anna"), (2, "", "anna"), (3, "", "anna"), (11, "", "bert"), (4, "anna", "bert")]
    {
        enqueue(&mut book, &mut queue, job, of_user(submitter, user));
    }
    assert_eq!(start_order(&book, &mut queue), [1, 11, 2, 3, 4]);
}

#[test]
fn submitters_take_turns_whatever_their_jobs_ask_for() {
    let (mut book, mut queue) = (Book::new(), JobQueue::default());
    for job in 1..=6 {
        enqueue(&mut book, &mut queue, job, submitted_by("anna", if job % 2 == 0 { "a" } else { "b" }));
    }
    book.clock_ms = 100_000;
    for (job, submitter) in [(11, "bert"), (12, "bert"), (21, ""), (13, "bert")] {
        enqueue(&mut book, &mut queue, job, submitted_by(submitter, "c"));
    }
    assert_eq!(start_order(&book, &mut queue), [1, 11, 21, 2, 12, 3, 13, 4, 5, 6]);
}

#[test]
fn who_comes_anew_goes_in_the_next_round_and_who_asks_one_by_one_gets_no_more_than_others() {
    let (mut book, mut queue) = (Book::new(), JobQueue::default());
    for job in 1..=4 {
        enqueue(&mut book, &mut queue, job, submitted_by("anna", "a"));
    }
    let mut order = Vec::new();
    let mut waiting = false;
    for round in 0..8 {
        if round > 0 && !waiting {
            enqueue(&mut book, &mut queue, 10 + round, submitted_by("bert", "a"));
            waiting = true;
        }
        let entry = first(&mut queue).unwrap();
        order.push(job_at(&book, &queue, &entry));
        waiting = order.last().is_some_and(|job| *job < 10) && waiting;
        queue.start_job(&entry);
    }
    assert_eq!(order, [1, 2, 11, 3, 13, 4, 15, 17]);
}

#[test]
fn a_look_sees_one_job_of_each_shape_and_passes_the_others_by() {
    let (mut book, mut queue) = (Book::new(), JobQueue::default());
    for n in 0..100 {
        let class = if n % 2 == 0 { "even" } else { "odd" };
        enqueue(&mut book, &mut queue, n, submitted_by(["anna", "bert", "carl"][n as usize % 3], class));
    }
    let mut scan = queue.begin_scan(STEPS).unwrap();
    // The submitter's round counts before the age of the job.
    for expected in [0, 3] {
        let entry = queue.next(&mut scan).unwrap();
        assert_eq!(job_at(&book, &queue, &entry), expected);
        scan.rule_out(&entry);
    }
    assert_eq!(queue.next(&mut scan), None);
    assert!(
        scan.spend_steps(STEPS - 20),
        "one step for each submitter and head, however many jobs there are"
    );
}

#[test]
fn a_paused_look_goes_on_where_it_stopped_and_then_begins_anew_if_something_came() {
    let (mut book, mut queue) = (Book::new(), JobQueue::default());
    enqueue(&mut book, &mut queue, 1, with_priority("a", 4));
    enqueue(&mut book, &mut queue, 2, with_priority("c", 4));
    let mut scan = queue.begin_scan(STEPS).unwrap();
    let entry = queue.next(&mut scan).unwrap();
    scan.rule_out(&entry);
    queue.pause(scan);
    enqueue(&mut book, &mut queue, 3, with_priority("b", 3));
    let mut scan = queue.begin_scan(STEPS).unwrap();
    assert_eq!(queue.next(&mut scan).map(|entry| job_at(&book, &queue, &entry)), Some(2));
    let mut scan = queue.begin_scan(STEPS).unwrap();
    assert_eq!(queue.next(&mut scan).map(|entry| job_at(&book, &queue, &entry)), Some(1));
    assert!(queue.begin_scan(STEPS).is_none());
}

#[test]
fn a_look_without_steps_finds_nothing_and_takes_no_more() {
    let (mut book, mut queue) = (Book::new(), JobQueue::default());
    enqueue(&mut book, &mut queue, 1, with_priority("a", 4));
    let mut scan: QueueScan = queue.begin_scan(0).unwrap();
    assert_eq!(queue.next(&mut scan), None);
    assert!(!scan.spend_steps(1));
}

#[test]
fn a_job_that_arrives_gets_its_place_among_those_of_the_ledger_once_it_is_there() {
    let (mut book, mut queue) = (Book::new(), JobQueue::default());
    let arriving = Arc::new(with_priority("a", 4));
    queue.add_arriving(JobId(2), &arriving, 0);
    enqueue(&mut book, &mut queue, 1, with_priority("a", 4));
    assert!(queue.arriving(JobId(2)).is_some() && queue.contains(&book.ledger, JobId(1)));
    assert_eq!(first(&mut queue).map(|entry| job_at(&book, &queue, &entry)), Some(1));
    enqueue(&mut book, &mut queue, 2, with_priority("a", 4));
    assert!(queue.arriving(JobId(2)).is_none() && queue.contains(&book.ledger, JobId(2)));
    assert_eq!(start_order(&book, &mut queue), [1, 2]);
}

#[test]
fn who_arrives_keeps_its_round_when_it_has_arrived() {
    let (mut book, mut queue) = (Book::new(), JobQueue::default());
    for job in 1..=3 {
        enqueue(&mut book, &mut queue, job, submitted_by("anna", "a"));
    }
    queue.add_arriving(JobId(11), &Arc::new(submitted_by("bert", "a")), 0);
    let entry = first(&mut queue).unwrap();
    queue.start_job(&entry);
    queue.end_arrival(JobId(11));
    enqueue(&mut book, &mut queue, 11, submitted_by("bert", "a"));
    assert_eq!(start_order(&book, &mut queue), [11, 2, 3], "it is in the round that goes on");
}

#[test]
fn a_job_is_taken_out_wherever_it_stands() {
    let (mut book, mut queue) = (Book::new(), JobQueue::default());
    let arriving = Arc::new(with_priority("a", 4));
    queue.add_arriving(JobId(9), &arriving, 0);
    queue.remove(&book.ledger, JobId(9));
    assert!(first(&mut queue).is_none() && queue.arriving(JobId(9)).is_some(), "it still arrives");
    queue.add_arriving(JobId(8), &arriving, 0);
    queue.end_arrival(JobId(8));
    for job in 1..=3 {
        enqueue(&mut book, &mut queue, job, with_priority("a", 4));
    }
    book.cancel(1);
    queue.remove(&book.ledger, JobId(1));
    queue.remove(&book.ledger, JobId(77));
    assert_eq!(start_order(&book, &mut queue), [2, 3]);
}

#[test]
fn what_its_key_holds_back_is_not_looked_at_until_it_is_released() {
    let (mut book, mut queue) = (Book::new(), JobQueue::default());
    for (job, spec) in [(1, keyed("x")), (2, keyed("x")), (3, keyed("y")), (4, spec("a"))] {
        enqueue(&mut book, &mut queue, job, spec);
    }
    let entry = first(&mut queue).unwrap();
    queue.hold_back(&entry);
    assert_eq!((job_at(&book, &queue, &entry), queue.limits_holding_back("x").count()), (1, 1));
    enqueue(&mut book, &mut queue, 5, keyed("x"));
    queue.remove(&book.ledger, JobId(1));
    assert_eq!(start_order(&book, &mut queue), [3, 4]);
    let limits: Vec<KeyLimits> = queue.limits_holding_back("x").cloned().collect();
    limits.iter().for_each(|held| queue.release(held));
    assert_eq!(start_order(&book, &mut queue), [2, 5]);
    enqueue(&mut book, &mut queue, 6, keyed("z"));
    let entry = first(&mut queue).unwrap();
    queue.hold_back(&entry);
    queue.remove(&book.ledger, JobId(6));
    assert_eq!(queue.limits_holding_back("z").count(), 0, "nothing is remembered of who is gone");
}
