//! Compares the order of the queue with a simple model, and measures its cost.

use super::scene::*;
use crate::leader::queue::JobQueue;
use crate::limits::{AGEING_MS, SCAN_STEPS};
use alloc::collections::BTreeMap;
use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec::Vec;
use proptest::prelude::*;
use protocol::{JobId, JobSpec};

/// The rules of the queue without any index.
#[derive(Default)]
struct Model {
    jobs: Vec<WaitingJob>,
    rounds: BTreeMap<(u8, usize), u64>,
    round: BTreeMap<u8, u64>,
    /// The due time of a job of each priority that is accepted at its last start.
    least_due_ms: [u64; 10],
}

#[derive(Clone, Debug)]
struct WaitingJob {
    job: u128,
    priority: u8,
    submitter: usize,
    class: usize,
    due_ms: u64,
}

impl Model {
    fn add(&mut self, waiting: WaitingJob) {
        let key = (waiting.priority, waiting.submitter);
        if !self.jobs.iter().any(|job| (job.priority, job.submitter) == key) {
            let next = self.round.get(&waiting.priority).copied().unwrap_or(0) + 1;
            self.rounds.insert(key, next);
        }
        self.jobs.push(waiting);
    }

    /// The next job that can start while jobs of these classes fit nowhere. Skips one class after another.
    fn next_startable(&self, blocked: &[usize]) -> Option<WaitingJob> {
        let mut passed = Vec::new();
        loop {
            let next = self.next(&passed)?;
            if !blocked.contains(&next.class) {
                return Some(next);
            }
            passed.push(next.class);
        }
    }

    /// The next job if jobs of these classes are skipped.
    fn next(&self, blocked: &[usize]) -> Option<WaitingJob> {
        let next_at = |priority: u8| {
            let same_priority: Vec<&WaitingJob> =
                self.jobs.iter().filter(|job| job.priority == priority).collect();
            let could_go: Vec<&&WaitingJob> =
                same_priority.iter().filter(|job| !blocked.contains(&job.class)).collect();
            let oldest = |submitter: usize| {
                same_priority.iter().filter(|job| job.submitter == submitter).map(|j| j.job).min()
            };
            let submitter = could_go
                .iter()
                .map(|job| job.submitter)
                .min_by_key(|candidate| (self.rounds[&(priority, *candidate)], oldest(*candidate)))?;
            could_go
                .iter()
                .filter(|job| job.submitter == submitter)
                .min_by_key(|job| job.job)
                .map(|job| (**job).clone())
        };
        (0..10)
            .filter_map(next_at)
            .min_by_key(|job| (job.due_ms.max(self.least_due_ms[usize::from(job.priority)]), job.job))
    }

    fn start(&mut self, job: &WaitingJob, now_ms: u64) {
        self.least_due_ms[usize::from(job.priority)] = now_ms + u64::from(9 - job.priority) * AGEING_MS;
        let round = self.round.entry(job.priority).or_default();
        let own_round = self.rounds.get_mut(&(job.priority, job.submitter)).unwrap();
        *round = (*round).max(*own_round);
        *own_round = *round + 1;
        self.jobs.retain(|other| other.job != job.job);
    }
}

#[derive(Clone, Debug)]
enum Step {
    Submit { priority: u8, submitter: usize, class: usize, after_ms: u64 },
    Take { blocked: Vec<usize> },
    Cancel { which: usize },
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let submit = (0_u8..10, 0_usize..4, 0_usize..3, 0_u64..40_000).prop_map(
        |(priority, submitter, class, after_ms)| Step::Submit { priority, submitter, class, after_ms },
    );
    let take = prop::collection::vec(0_usize..3, 0..2).prop_map(|blocked| Step::Take { blocked });
    let cancel = (0_usize..50).prop_map(|which| Step::Cancel { which });
    prop::collection::vec(prop_oneof![6 => submit, 4 => take, 1 => cancel], 1..120)
}

fn spec_of(priority: u8, submitter: usize, class: usize) -> JobSpec {
    let submitter = ["", "anna", "bert", "carl"][submitter].to_string();
    JobSpec { priority, submitter, ..spec(["a", "b", "c"][class]) }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 150, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn the_queue_gives_what_the_rule_says(steps in steps()) {
        let (mut book, mut queue, mut model) = (Book::new(), JobQueue::default(), Model::default());
        let mut last = 0;
        for step in steps {
            match step {
                Step::Submit { priority, submitter, class, after_ms } => {
                    last += 1;
                    book.clock_ms += after_ms;
                    book.submit(last, spec_of(priority, submitter, class));
                    queue.insert(&book.ledger, JobId(last));
                    let due_ms = book.clock_ms + u64::from(9 - priority) * AGEING_MS;
                    model.add(WaitingJob { job: last, priority, submitter, class, due_ms });
                }
                Step::Take { blocked } => {
                    queue.set_time(book.clock_ms);
                    queue.wake();
                    let mut scan = queue.begin_scan(SCAN_STEPS).unwrap_or_default();
                    let found = loop {
                        let Some(entry) = queue.next(&mut scan) else { break None };
                        let job = queue.job_at(&book.ledger, &entry).unwrap();
                        let class = book.ledger.spec(job).unwrap().class.clone();
                        if !blocked.iter().any(|class_number| ["a", "b", "c"][*class_number] == class) {
                            break Some((entry, job));
                        }
                        scan.rule_out(&entry);
                    };
                    let expected = model.next_startable(&blocked);
                    prop_assert_eq!(found.as_ref().map(|(_, job)| job.0), expected.as_ref().map(|waiting| waiting.job));
                    if let (Some((entry, _)), Some(waiting)) = (found, expected) {
                        queue.start_job(&entry);
                        model.start(&waiting, book.clock_ms);
                    }
                }
                Step::Cancel { which } => {
                    let others = |waiting: &WaitingJob| {
                        model
                            .jobs
                            .iter()
                            .filter(|job| (job.priority, job.submitter) == (waiting.priority, waiting.submitter))
                            .count()
                    };
                    let Some(waiting) = model.jobs.get(which).filter(|waiting| others(waiting) > 1).cloned() else { continue };
                    queue.remove(&book.ledger, JobId(waiting.job));
                    model.jobs.retain(|job| job.job != waiting.job);
                }
            }
        }
    }

    /// New jobs of all priorities and submitters keep arriving, three for each that starts. Still every job starts,
    /// within its rounds.
    #[test]
    fn nobody_starves(seed in prop::collection::vec((0_u8..10, 0_usize..4), 40)) {
        let mut queue = JobQueue::default();
        let (mut now_ms, mut last) = (0, 0_u128);
        let mut arrive = |queue: &mut JobQueue, spec: JobSpec, now_ms: u64| {
            last += 1;
            queue.add_arriving(JobId(last), &Arc::new(spec), now_ms);
            last
        };
        // Five jobs of one submitter with the lowest priority. The last one has four older ones before it.
        let ours: Vec<u128> = (0..5).map(|_| arrive(&mut queue, spec_of(0, 1, 0), 0)).collect();
        let book = Book::new();
        let mut started_ms: BTreeMap<u128, u64> = BTreeMap::new();
        let mut started = 0;
        while !ours.iter().all(|job| started_ms.contains_key(job)) {
            for (priority, submitter) in seed.iter().copied().cycle().skip(started % seed.len()).take(3) {
                arrive(&mut queue, spec_of(priority, submitter, 0), now_ms);
            }
            queue.set_time(now_ms);
            let mut scan = queue.begin_scan(SCAN_STEPS).unwrap();
            let entry = queue.next(&mut scan).unwrap();
            let job = queue.job_at(&book.ledger, &entry).unwrap().0;
            queue.start_job(&entry);
            started_ms.insert(job, now_ms);
            (now_ms, started) = (now_ms + 3_000, started + 1);
            // Six rounds of four submitters. Before each start the priority ages for 270 s, and each other one passes once.
            prop_assert!(now_ms <= 6 * 4 * (270_000 + 10 * 3_000), "{:?} of ours have gone", started_ms.keys().filter(|job| ours.contains(job)).count());
        }
    }

    /// While both have waiting jobs, two submitters are never more than two jobs apart, whatever other jobs come and go.
    #[test]
    fn submitters_that_both_wait_stay_within_two_jobs(
        many in 20_usize..200, few in 1_usize..20, late in 0_usize..20, others in prop::collection::vec(0_usize..12, 0..40),
    ) {
        let (book, mut queue, mut last) = (Book::new(), JobQueue::default(), 0_u128);
        let mut arrive = |queue: &mut JobQueue, submitter: usize, class: usize| {
            last += 1;
            queue.add_arriving(JobId(last), &Arc::new(spec_of(4, submitter, class)), last as u64);
        };
        let take = |queue: &mut JobQueue| {
            queue.wake();
            let mut scan = queue.begin_scan(SCAN_STEPS)?;
            let entry = queue.next(&mut scan)?;
            let job = queue.job_at(&book.ledger, &entry)?;
            let submitter = queue.arriving(job)?.submitter.clone();
            queue.start_job(&entry);
            queue.end_arrival(job);
            Some(submitter)
        };
        (0..many).for_each(|n| arrive(&mut queue, 1, n % 3));
        for _ in 0..late {
            take(&mut queue);
        }
        let left = many.saturating_sub(late);
        (0..few).for_each(|n| arrive(&mut queue, 2, n % 2));
        let (mut anna, mut bert, mut at) = (0_usize, 0_usize, 0);
        while anna < left && bert < few {
            prop_assert!(anna.abs_diff(bert) <= 2, "{anna} and {bert} of {left} and {few}");
            if let Some(class) = others.get(at) {
                arrive(&mut queue, if class % 2 == 0 { 0 } else { 3 }, class % 3);
            }
            at += 1;
            match take(&mut queue).as_deref() {
                Some("anna") => anna += 1,
                Some("bert") => bert += 1,
                _ => {}
            }
        }
        prop_assert!(bert == few || left <= few + 2, "who has few waits for few: {anna} and {bert}");
    }
}

#[test]
fn ten_thousand_of_one_make_nobody_wait_for_them_all() {
    let (book, mut queue) = (Book::new(), JobQueue::default());
    for job in 1..=10_000 {
        queue.add_arriving(JobId(job), &Arc::new(spec_of(4, 1, 0)), 0);
    }
    queue.add_arriving(JobId(20_000), &Arc::new(spec_of(4, 2, 1)), 3_600_000);
    let mut scan = queue.begin_scan(SCAN_STEPS).unwrap();
    let mut went = Vec::new();
    for _ in 0..2 {
        let entry = queue.next(&mut scan).unwrap();
        went.extend(queue.job_at(&book.ledger, &entry));
        queue.start_job(&entry);
    }
    assert_eq!(went, [JobId(1), JobId(20_000)], "it came an hour later and is second");
}

/// The cost is measured in scan steps, so it does not depend on the machine.
#[test]
fn two_hundred_thousand_jobs_of_a_thousand_submitters_cost_a_few_steps_each() {
    let (book, mut queue) = (Book::new(), JobQueue::default());
    let specs: Vec<Arc<JobSpec>> = (0..1_000)
        .map(|n| {
            Arc::new(JobSpec { submitter: std::format!("submitter {n}"), ..spec_of((n % 3) as u8, 0, n % 3) })
        })
        .collect();
    for job in 0..200_000_u128 {
        queue.add_arriving(JobId(job + 1), &specs[(job * 7 % 1_000) as usize], (job / 100) as u64);
    }
    let mut steps = 0;
    for taken in 0..200_000 {
        queue.wake();
        let mut scan = queue.begin_scan(SCAN_STEPS).unwrap();
        let entry = queue.next(&mut scan).unwrap_or_else(|| panic!("{taken} were taken"));
        steps += scan.steps_used(SCAN_STEPS);
        let job = queue.job_at(&book.ledger, &entry).unwrap();
        queue.start_job(&entry);
        queue.end_arrival(job);
    }
    assert_eq!(queue.begin_scan(SCAN_STEPS).map(|mut scan| queue.next(&mut scan)), None);
    assert!(steps <= 200_000 * 10, "{steps} steps");
}
