//! The limits of submitters.

use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;

use proptest::prelude::*;
use protocol::limits::{LIVENESS_MS, REPORT_MS};
use protocol::{
    Adjustment, Answer, Batch, ClusterChange, Command, CommandBatch, JobId, JobSpec, JobState, NodeId,
    Overlap, Quota, Quotas, Refusal, Request,
};

use super::scene::*;
use super::schedules;
use crate::Ledger;
use crate::limits::RESERVE_AFTER_MS;

pub(super) fn of(submitter: &str) -> JobSpec {
    JobSpec { submitter: submitter.to_string(), ..spec("echo") }
}

/// These limits for all but `ci`.
fn quotas(default: Quota) -> Arc<Quotas> {
    Arc::new(Quotas { default, named: [("ci".to_string(), Quota::default())].into() })
}

pub(super) fn limit(book: &mut Book, default: Quota) {
    book.apply(Command::Configure(ClusterChange::Quotas(quotas(default))));
}

fn raise(scene: &mut Scene, level: u16) {
    let commands = [Command::Configure(ClusterChange::Level(level))].into();
    scene.apply(&CommandBatch { clock_ms: 0, wall_ms: WALL_MS, term: 5, commands });
}

fn lead_with(scene: &mut Scene, quotas: Arc<Quotas>) {
    scene.settings.quotas = quotas;
    scene.ledger = through_snapshot(&scene.ledger, Ledger::new());
    scene.promote();
    scene.advance(2 * REPORT_MS);
}

fn limited(slots: &[u32], default: Quota) -> Scene {
    let mut scene = Scene::with_slots(slots);
    raise(&mut scene, 3);
    lead_with(&mut scene, quotas(default));
    scene
}

fn answer(scene: &mut Scene, job: JobSpec) -> Answer {
    let (_, request) = scene.request(job);
    scene.call(ANNA, request).unwrap()
}

fn refused(kind: fn(String) -> Refusal, why: &str) -> Answer {
    Answer::Refused(kind(why.to_string()))
}

#[test]
fn open_jobs_are_limited_with_those_from_before_and_a_batch_counts_as_a_whole() {
    let mut scene = Scene::with_slots(&[1]);
    raise(&mut scene, 3);
    let old = scene.submit(of("eva"));
    lead_with(&mut scene, quotas(Quota { open: Some(3), ..Quota::default() }));
    let batch = |scene: &mut Scene, name: &str, jobs: usize| {
        let (first, specs) = (JobId(100 * jobs as u128), alloc::vec![Arc::new(of(name)); jobs]);
        scene.call(ANNA, Request::SubmitAll(Batch { first, specs, key: None, fingerprint: [0; 32] })).unwrap()
    };
    let never = "these are 4 jobs, and the limit for eva is 3 open jobs; submit fewer at once";
    assert_eq!(batch(&mut scene, "eva", 4), refused(Refusal::Impossible, never));
    let not_now = "eva has 1 open job, and 3 more would exceed the limit of 3";
    assert_eq!(batch(&mut scene, "eva", 3), refused(Refusal::Short, not_now));
    scene.call(ANNA, Request::Cancel { job: old });
    // The second one repeats the first.
    for (name, jobs) in [("eva", 3), ("eva", 3), ("max", 2), ("ci", 9)] {
        assert!(matches!(batch(&mut scene, name, jobs), Answer::AllAccepted { .. }), "{name}");
    }
    assert!(matches!(answer(&mut scene, of("eva")), Answer::Refused(Refusal::Short(_))));
    lead_with(&mut scene, Arc::default());
    assert!(matches!(answer(&mut scene, of("eva")), Answer::Accepted { .. }));
}

#[test]
fn maxima_refuse_what_is_above_them_and_are_placed_as_the_values_of_jobs_without_any() {
    let most = Quota {
        timeout_ms: Some(60_000),
        memory_bytes: Some(5 << 30),
        priority: Some(2),
        ..Quota::default()
    };
    let mut scene = limited(&[4], most);
    let too_urgent = "priority is 3, and the limit for eva is 2";
    for (job, why) in [
        (JobSpec { timeout_ms: Some(61_000), ..of("eva") }, "timeout is 61s, and the limit for eva is 1m"),
        (JobSpec { memory_bytes: 6 << 30, ..of("eva") }, "memory is 6GiB, and the limit for eva is 5GiB"),
        (JobSpec { priority: 3, ..of("eva") }, too_urgent),
    ] {
        assert_eq!(answer(&mut scene, job), refused(Refusal::Impossible, why));
    }
    let modest = JobSpec { timeout_ms: Some(5), memory_bytes: 9, priority: 1, ..of("eva") };
    let jobs = [of("eva"), of("eva"), modest].map(|job| scene.forward_job(job));
    scene.process();
    assert_eq!(jobs.map(|job| scene.state(job)), [JobState::Running, JobState::Queued, JobState::Running]);
    let values = |job| scene.ledger.spec(job).map(|job| (job.timeout_ms, job.memory_bytes, job.priority));
    assert_eq!([jobs[1], jobs[2]].map(values), [Some((Some(60_000), 5 << 30, 2)), Some((Some(5), 9, 1))]);
    let change = Request::Adjust { job: jobs[1], adjustment: Adjustment::Priority(3) };
    assert_eq!(scene.call(ANNA, change), Some(refused(Refusal::Impossible, too_urgent)));
}

#[test]
fn a_schedule_waits_for_room_and_its_jobs_get_limits_that_came_later() {
    let mut book = schedules::book(Overlap::Replace);
    limit(&mut book, Quota { open: Some(1), timeout_ms: Some(9), ..Quota::default() });
    book.submit(1, of(""));
    book.clock_ms = 4_000;
    let fire = |book: &mut Book, slots: &[u64]| book.apply(Command::Fire(schedules::fire(book, slots)));
    assert!(is_void(&fire(&mut book, &[2_000])));
    book.cancel(1);
    fire(&mut book, &[2_000]);
    let made = book.ledger.queued().next().unwrap().0;
    assert_eq!(book.job(made).spec.timeout_ms, Some(9));
    fire(&mut book, &[4_000]);
    assert_eq!(book.state(made), JobState::Cancelled, "its own job does not block its replacement");
    book.submit(2, of(""));
    assert!(is_void(&fire(&mut book, &[])));
}

#[test]
fn below_level_3_a_leader_with_limits_writes_nothing_and_refuses_jobs() {
    let mut scene = Scene::with_slots(&[1]);
    raise(&mut scene, 2);
    let before = scene.ledger.digest();
    lead_with(&mut scene, quotas(Quota { open: Some(1), ..Quota::default() }));
    assert!(matches!(answer(&mut scene, of("eva")), Answer::Refused(Refusal::NotNow(_))));
    assert_eq!(scene.ledger.digest(), before);
    raise(&mut scene, 3);
    let jobs = [(); 2].map(|()| scene.forward_job(of("eva")));
    scene.process();
    assert_eq!(jobs.map(|job| scene.ledger.state(job)), [Some(JobState::Running), None]);
}

#[test]
fn no_node_stays_reserved_for_a_submitter_at_its_limit() {
    let mut scene = limited(&[4], Quota { running: Some(1), ..Quota::default() });
    let cores = |name, cores: u32| JobSpec { cpu_milli: 1_000 * cores, ..of(name) };
    scene.submit(cores("ci", 1));
    scene.submit(cores("eva", 4));
    scene.advance(RESERVE_AFTER_MS);
    let small = scene.submit(cores("ci", 1));
    assert_eq!(scene.state(small), JobState::Queued);
    scene.submit(of("eva"));
    assert_eq!(scene.state(small), JobState::Running);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn a_submitter_runs_as_many_jobs_as_it_may_and_never_more(steps in prop::collection::vec((0..9, 0_usize..60), 1..40)) {
        const NAMES: [&str; 2] = ["eva", ""];
        let mut scene = limited(&[6, 6], Quota { running: Some(2), ..Quota::default() });
        let mut jobs = Vec::new();
        let count = |scene: &Scene, jobs: &[JobId], name: &str, is: &dyn Fn(JobId) -> bool| {
            jobs.iter().filter(|job| scene.ledger.spec(**job).unwrap().submitter == name && is(**job)).count()
        };
        for (step, pick) in steps {
            let held: Vec<(NodeId, _)> = jobs.iter().filter_map(|job| scene.holder(*job)).collect();
            match (step, held.get(pick % held.len().max(1)).copied()) {
                (0 | 1, Some((node, attempt))) => scene.finish(node, attempt, success("")),
                (2, Some((_, attempt))) => drop(scene.call(ANNA, Request::Cancel { job: attempt.job })),
                (3, _) => {
                    // Only its worker knows of a cancelled attempt, so a new leader cannot count it.
                    scene.report_all();
                    scene.promote();
                }
                (4, _) => scene.advance(REPORT_MS),
                (5, _) => {
                    scene.workers.get_mut(&BERT).unwrap().cut = true;
                    scene.advance(LIVENESS_MS + REPORT_MS);
                    scene.workers.get_mut(&BERT).unwrap().cut = false;
                    scene.report_all();
                }
                _ => jobs.extend((0..3).map(|priority| scene.forward_job(JobSpec { priority, ..of(NAMES[pick % 2]) }))),
            }
            scene.process();
            for name in NAMES {
                let runs = |job| scene.state(job) == JobState::Running || scene.holder(job).is_some();
                prop_assert!(count(&scene, &jobs, name, &runs) <= 2);
            }
        }
        scene.advance(4 * REPORT_MS);
        for name in NAMES {
            let [running, queued] = [JobState::Running, JobState::Queued].map(|state| count(&scene, &jobs, name, &|job| scene.state(job) == state));
            prop_assert!(running == 2 || queued == 0);
        }
    }
}
