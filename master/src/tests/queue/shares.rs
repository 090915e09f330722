//! Within a priority, the submitter that holds the smallest share goes next.

use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::tests::scene::*;
use protocol::limits::REPORT_MS;
use protocol::{Command, JobId, JobSpec, NodeId};

fn by(submitter: &str) -> JobSpec {
    JobSpec { submitter: submitter.to_string(), ..spec("sleep") }
}

fn submit_all(scene: &mut Scene, spec: &JobSpec, count: usize) -> Vec<JobId> {
    (0..count).map(|_| scene.submit(spec.clone())).collect()
}

fn finish(scene: &mut Scene, job: JobId) {
    let (node, attempt) = scene.holder(job).expect("the job runs");
    scene.finish(node, attempt, success(""));
}

fn running(scene: &Scene, jobs: &[JobId]) -> usize {
    jobs.iter().filter(|job| scene.holder(**job).is_some()).count()
}

#[test]
fn long_jobs_do_not_collect_the_slots_of_short_ones() {
    let mut scene = Scene::with_slots(&[4]);
    let short = submit_all(&mut scene, &by("bert"), 20);
    let long = submit_all(&mut scene, &by("anna"), 20);
    for job in &short[..8] {
        finish(&mut scene, *job);
    }
    assert_eq!((running(&scene, &long), running(&scene, &short)), (2, 2));
}

#[test]
fn the_largest_part_counts_whichever_resource_it_is() {
    let mut with_gpu = by("anna");
    with_gpu.extensions.resources.insert("gpu".into(), 1_000);
    let cores = JobSpec { cpu_milli: 3_000, ..by("anna") };
    for big in [cores, JobSpec { memory_bytes: 6 << 30, ..by("anna") }, with_gpu] {
        let mut scene = Scene::with_slots(&[5]);
        scene.workers.get_mut(&ANNA).unwrap().offer.resources.insert("gpu".into(), 1_000);
        scene.advance(REPORT_MS);
        // Shares count over all priorities.
        let big = scene.submit(JobSpec { priority: 9, ..big });
        let others = submit_all(&mut scene, &by("carl"), 4);
        let anna = submit_all(&mut scene, &by("anna"), 4);
        let bert = submit_all(&mut scene, &by("bert"), 5);
        others.iter().for_each(|job| finish(&mut scene, *job));
        assert_eq!((running(&scene, &anna), running(&scene, &bert)), (0, 4));
        finish(&mut scene, big);
        assert_eq!((running(&scene, &anna), running(&scene, &bert)), (1, 4));
    }
}

#[test]
fn each_start_of_a_scan_counts_for_the_next_one_also_under_a_new_leader() {
    for is_new_leader in [false, true] {
        let mut scene = Scene::with_slots(&[3, 0]);
        let anna = submit_all(&mut scene, &by("anna"), 10);
        let bert = submit_all(&mut scene, &by("bert"), 10);
        if is_new_leader {
            scene.promote();
            scene.advance(2 * REPORT_MS);
        }
        scene.workers.get_mut(&NodeId(2)).unwrap().offer.slots = 5;
        scene.advance(REPORT_MS);
        assert_eq!((running(&scene, &anna), running(&scene, &bert)), (4, 4));
    }
}

#[test]
fn a_scan_that_was_paused_sees_a_newcomer() {
    let mut scene = Scene::with_slots(&[4]);
    let submit = |scene: &mut Scene, job: u128, submitter: &str| {
        scene.master.queue.add_arriving(JobId(job), &Arc::new(by(submitter)), 0);
    };
    let assign_one = |scene: &mut Scene| {
        let mut commands = Vec::new();
        scene.master.assign_waiting(&scene.ledger, 1, &mut commands);
        let [Command::AssignWithReason { job, .. }] = commands[..] else { panic!("{commands:?}") };
        job.0
    };
    (1..=4).for_each(|job| submit(&mut scene, job, "anna"));
    assert_eq!([assign_one(&mut scene), assign_one(&mut scene)], [1, 2]);
    submit(&mut scene, 11, "bert");
    assert_eq!(assign_one(&mut scene), 11);
}

#[test]
fn a_lost_attempt_no_longer_counts() {
    let mut scene = Scene::with_slots(&[2, 0]);
    let anna = submit_all(&mut scene, &by("anna"), 4);
    let bert = submit_all(&mut scene, &by("bert"), 4);
    let worker = scene.workers.get_mut(&ANNA).unwrap();
    worker.cut = true;
    worker.held.clear();
    scene.advance(10_000);
    scene.workers.get_mut(&NodeId(2)).unwrap().offer.slots = 2;
    scene.advance(REPORT_MS);
    assert_eq!((running(&scene, &anna), running(&scene, &bert)), (1, 1));
}

#[test]
fn an_old_backlog_passes_an_urgent_job_once() {
    let mut scene = Scene::with_slots(&[1]);
    let old = submit_all(&mut scene, &JobSpec { priority: 8, ..by("anna") }, 5);
    scene.advance(40_000);
    let urgent = scene.submit(JobSpec { priority: 9, ..by("bert") });
    finish(&mut scene, old[0]);
    finish(&mut scene, old[1]);
    assert_eq!((running(&scene, &[urgent]), running(&scene, &old)), (1, 0));
}
