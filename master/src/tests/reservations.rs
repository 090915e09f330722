//! Reservations for jobs that smaller ones overtake, and the leader's own slots. Every node has four cores.

use alloc::string::ToString;
use alloc::vec::Vec;

use super::explaining::{text, with_cluster};
use super::scene::*;
use crate::limits::{AGEING_MS, OVERFLOW_AFTER_MS, RESERVATION_PATIENCE_MS, RESERVE_AFTER_MS};
use crate::{RunsJobs, explain};
use protocol::limits::REPORT_MS;
use protocol::{JobId, JobSpec, JobState, NodeId, Request};

pub(super) const MINUTE_MS: u64 = 60_000;

pub(super) fn cores(cores: u32) -> JobSpec {
    JobSpec { cpu_milli: cores * 1_000, ..spec("echo") }
}

pub(super) fn limited(number: u32, minutes: u64) -> JobSpec {
    JobSpec { timeout_ms: Some(minutes * MINUTE_MS), ..cores(number) }
}

pub(super) fn on(node: NodeId, mut spec: JobSpec) -> JobSpec {
    spec.requires.insert("name".to_string(), std::format!("n{node}"));
    spec
}

/// Nodes with eight slots and a header with their name, at the newest level.
pub(super) fn cluster(nodes: usize) -> Scene {
    cluster_at(nodes, protocol::LEVEL)
}

pub(super) fn cluster_at(nodes: usize, level: u16) -> Scene {
    let mut scene = Scene::with_slots(&alloc::vec![8; nodes]);
    scene.settings.level = level;
    for (id, worker) in &mut scene.workers {
        worker.level = level;
        worker.offer.classes.insert("sh".to_string());
        worker.offer.headers.insert("name".to_string(), [std::format!("n{id}")].into());
    }
    scene.promote();
    scene.advance(5_000);
    scene
}

impl Scene {
    pub(super) fn end(&mut self, job: JobId) {
        let (node, attempt) = self.holder(job).expect("a running job");
        self.finish(node, attempt, success("done"));
    }

    fn runs(&self, job: JobId) -> bool {
        self.state(job) == JobState::Running
    }

    pub(super) fn reserved(&self) -> Vec<Option<JobId>> {
        self.workers.keys().map(|id| self.master.reservations.holder_of(*id)).collect()
    }

    /// Submits a job that fits nowhere, and lets it wait until it may reserve a node.
    pub(super) fn submit_and_wait(&mut self, spec: JobSpec) -> JobId {
        let job = self.submit(spec);
        self.advance(RESERVE_AFTER_MS);
        job
    }
}

#[test]
fn small_jobs_overtake_a_large_one_only_for_its_first_seconds() {
    let mut scene = cluster(1);
    let first = scene.submit(cores(1));
    let large = scene.submit(cores(4));
    let early = scene.submit(cores(1));
    assert!(scene.runs(early));
    scene.advance(RESERVE_AFTER_MS);
    let (late, free) = (scene.submit(cores(1)), scene.submit(spec("echo")));
    assert!(!scene.runs(late) && scene.runs(free), "a job that reserves nothing delays nobody");
    assert!(text(&scene, large).ends_with("; anna is reserved for it"), "{}", text(&scene, large));
    assert!(text(&scene, late).contains(&std::format!("reserved for job {large}")), "{}", text(&scene, late));
    scene.end(first);
    assert!(!scene.runs(late));
    scene.end(early);
    assert!(scene.runs(large));
    assert_eq!(scene.reserved(), [None]);
}

#[test]
fn jobs_of_one_size_need_no_reservation() {
    let mut scene = cluster(1);
    let jobs: Vec<JobId> = (0..4).map(|_| scene.submit(cores(3))).collect();
    scene.advance(RESERVE_AFTER_MS);
    scene.submit(spec("echo"));
    scene.end(jobs[0]);
    assert!(scene.runs(jobs[1]));
    assert_eq!(scene.reserved(), [None]);
}

#[test]
fn a_job_backfills_if_it_ends_in_time_or_fits_beside_the_reserved_one() {
    let mut scene = cluster(1);
    let blocker = scene.submit(limited(2, 60));
    let large = scene.submit_and_wait(cores(3));
    let beside = scene.submit(cores(1));
    let (endless, long) = (scene.submit(cores(1)), scene.submit(limited(1, 61)));
    let mut slow_to_stop = limited(1, 30);
    slow_to_stop.extensions.kill_grace_ms = Some(40 * MINUTE_MS);
    let slow_to_stop = scene.submit(slow_to_stop);
    assert_eq!([beside, endless, long, slow_to_stop].map(|job| scene.runs(job)), [true, false, false, false]);
    let short = scene.submit(limited(1, 10));
    assert!(scene.runs(short), "the refused jobs before it do not hide it");
    scene.end(short);
    scene.end(blocker);
    assert!(scene.runs(large));
}

#[test]
fn the_next_leader_counts_time_limits_from_the_start_of_an_attempt() {
    let mut scene = cluster(1);
    scene.submit(limited(2, 3));
    let large = scene.submit(cores(4));
    scene.advance(2 * MINUTE_MS);
    scene.submit(spec("echo"));
    scene.promote();
    scene.advance(2 * REPORT_MS);
    let too_long = scene.submit(limited(1, 2));
    assert!(!scene.runs(too_long));
    assert_eq!(scene.reserved(), [Some(large)]);
}

#[test]
fn a_reservation_moves_to_a_better_node_and_its_job_starts_wherever_it_fits() {
    let mut scene = cluster(2);
    let on_anna = [1, 1].map(|number| scene.submit(on(ANNA, cores(number))));
    let on_bert = [1, 1, 1].map(|number| scene.submit(on(BERT, cores(number))));
    let large = scene.submit_and_wait(cores(4));
    scene.submit(on(ANNA, cores(1)));
    assert_eq!(scene.reserved(), [Some(large), None]);
    on_bert[..2].iter().for_each(|job| scene.end(*job));
    scene.advance(1_000);
    assert_eq!(scene.reserved(), [None, Some(large)]);
    assert_eq!(scene.held(), [3, 1], "the small job has started");
    let small = scene.workers[&ANNA].held.last().expect("an attempt").job;
    [small, on_anna[0], on_anna[1]].into_iter().for_each(|job| scene.end(job));
    assert_eq!(scene.holder(large).map(|(node, _)| node), Some(ANNA));
}

#[test]
fn jobs_for_different_nodes_reserve_at_the_same_time_and_others_in_turn() {
    let mut scene = cluster(2);
    let blockers = [ANNA, BERT].map(|node| scene.submit(on(node, cores(1))));
    let [first, second, third] =
        [on(ANNA, cores(4)), on(BERT, cores(4)), cores(4)].map(|spec| scene.submit(spec));
    scene.advance(RESERVE_AFTER_MS);
    let small = scene.submit(cores(1));
    assert_eq!(scene.reserved(), [Some(first), Some(second)]);
    scene.end(blockers[0]);
    assert_eq!([first, third, small].map(|job| scene.runs(job)), [true, false, false]);
}

#[test]
fn a_cancelled_job_frees_its_node() {
    let mut scene = cluster(1);
    scene.submit(cores(1));
    let large = scene.submit_and_wait(cores(4));
    let small = scene.submit(cores(1));
    assert!(!scene.runs(small));
    scene.call(ANNA, Request::Cancel { job: large });
    assert!(scene.runs(small));
}

#[test]
fn a_cancelled_job_that_still_holds_its_cores_is_named_as_a_reason_to_wait() {
    let mut scene = cluster(1);
    let (cancelled, next) = (scene.submit(cores(4)), scene.submit(cores(4)));
    scene.call(ANNA, Request::Cancel { job: cancelled });
    assert!(
        text(&scene, next).ends_with("or for a job that is being stopped there"),
        "{}",
        text(&scene, next)
    );
}

#[test]
fn a_higher_priority_passes_a_reservation_until_that_has_aged() {
    let mut scene = cluster(1);
    let of = |priority: u8, number: u32| JobSpec { priority, ..cores(number) };
    scene.submit(of(4, 1));
    scene.submit_and_wait(of(4, 4));
    let (equal, higher) = (scene.submit(of(4, 1)), scene.submit(of(5, 1)));
    assert_eq!([equal, higher].map(|job| scene.runs(job)), [false, true]);
    scene.advance(AGEING_MS);
    let (higher, highest) = (scene.submit(of(5, 1)), scene.submit(of(9, 1)));
    assert_eq!([higher, highest].map(|job| scene.runs(job)), [false, true]);
}

#[test]
fn an_endless_job_idles_its_node_once_and_a_long_one_is_outwaited() {
    let mut scene = cluster(1);
    let endless = scene.submit(cores(1));
    let large = scene.submit_and_wait(cores(4));
    let small = scene.submit(cores(1));
    scene.advance(RESERVATION_PATIENCE_MS - MINUTE_MS);
    assert!(!scene.runs(small));
    scene.advance(2 * MINUTE_MS);
    assert!(scene.runs(small));
    scene.submit_and_wait(JobSpec { memory_bytes: 1, ..cores(4) });
    let long = scene.submit(cores(1));
    assert!(scene.runs(long), "no other job waits for the endless one");
    // The patience is now as long as the job has waited.
    scene.advance(RESERVATION_PATIENCE_MS);
    scene.end(endless);
    let late = scene.submit(cores(1));
    scene.advance(RESERVATION_PATIENCE_MS + 20 * MINUTE_MS);
    assert!(!scene.runs(late));
    [small, long].into_iter().for_each(|job| scene.end(job));
    assert!(scene.runs(large));
}

#[test]
fn prefetched_jobs_do_not_keep_a_slot_from_an_earlier_job() {
    let mut scene = Scene::with_slots(&[1]);
    let mut running = scene.submit(spec("echo"));
    let mut next = scene.submit(spec("echo"));
    let mut turn = |scene: &mut Scene| {
        scene.end(running);
        running = core::mem::replace(&mut next, scene.submit(spec("echo")));
        scene.holder(running).is_some()
    };
    (0..50).for_each(|_| assert!(turn(&mut scene)));
    let slow = scene.submit(JobSpec { priority: 9, ..spec("sleep") });
    for _ in 0..2 * RESERVE_AFTER_MS / 50 {
        if !(0..5).all(|_| turn(&mut scene)) {
            break;
        }
        scene.master.tick(&scene.ledger);
        scene.report_all();
    }
    assert!(scene.runs(slow));
}

#[test]
fn the_leader_takes_programs_that_have_waited_for_a_full_cluster() {
    for (runs_jobs, class, is_taken) in
        [(RunsJobs::Auto, "sh", true), (RunsJobs::Auto, "echo", false), (RunsJobs::Never, "sh", false)]
    {
        let mut scene = cluster(2);
        (scene.settings.me, scene.settings.runs_jobs) = (ANNA, runs_jobs);
        scene.promote();
        scene.advance(2 * REPORT_MS);
        let jobs: Vec<JobId> = (0..9).map(|_| scene.submit(spec(class))).collect();
        scene.advance(OVERFLOW_AFTER_MS - REPORT_MS);
        assert_eq!(scene.held(), [0, 8]);
        let is_announced =
            text(&scene, jobs[8]).ends_with("; the leader anna takes it after it has waited 5 s");
        assert_eq!(is_announced, class == "sh");
        scene.advance(REPORT_MS);
        assert_eq!(scene.held(), [usize::from(is_taken), 8], "{runs_jobs:?}, {class}");
    }
}

#[test]
fn a_leader_that_does_not_wait_takes_programs_as_soon_as_the_others_are_full() {
    for (class, taken) in [("sh", 2), ("echo", 0)] {
        let mut scene = cluster(2);
        (scene.settings.me, scene.settings.runs_jobs) = (ANNA, RunsJobs::WhenFull);
        scene.promote();
        scene.advance(2 * REPORT_MS);
        for _ in 0..10 {
            scene.submit(spec(class));
        }
        assert_eq!(scene.held(), [taken, 8], "{class}");
    }
}

#[test]
fn a_new_leader_takes_no_old_job_before_the_others_have_reported() {
    let mut scene = cluster(2);
    scene.master.pause_assignments(true);
    let job = scene.submit_and_wait(spec("sh"));
    scene.submit(spec("echo"));
    scene.settings.me = ANNA;
    scene.promote();
    scene.report(ANNA);
    assert!(!scene.runs(job));
    scene.report(BERT);
    assert_eq!(scene.held(), [0, 2]);
}

#[test]
fn a_full_leader_counts_in_the_explanation_of_a_job_that_has_waited() {
    let mut scene = cluster(2);
    scene.settings.me = ANNA;
    scene.promote();
    scene.advance(2 * REPORT_MS);
    let jobs: Vec<JobId> = (0..17).map(|_| scene.submit(spec("sh"))).collect();
    scene.advance(OVERFLOW_AFTER_MS);
    let job = scene.ledger.job(jobs[16]).unwrap();
    let later_ms = WALL_MS + OVERFLOW_AFTER_MS;
    let why = with_cluster(&scene, Some(ANNA), |cluster| explain(&job, &scene.ledger, cluster, later_ms));
    assert_eq!(why.text, "waits: all 16 slots of the 2 nodes that could run it are in use");
}
