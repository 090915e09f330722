//! The failed items of a chunk move to another node, and count for the health of their own.

use alloc::sync::Arc;

use protocol::chunk_rounds::{ItemCounts, LEVEL, MOVES_VARIABLE, ROUND_VARIABLE, RoundEnd};
use protocol::{FileKind, FileSum, JobId, JobSpec, JobState, NodeId, Outcome, Request, StoredFile};

use super::reservations::{cluster_at, on};
use super::scene::*;
use crate::Ledger;

const PAUSE_MS: u64 = 4_000;

pub(super) fn chunk() -> JobSpec {
    JobSpec { payload: "#!understudy chunk-runner\n".into(), max_attempts: 1, ..spec("sh") }
}

/// An outcome with open items, whose results are stored.
fn open_round(output: &'static str, exit_code: i32) -> Arc<Outcome> {
    let file = StoredFile { name: output.into(), kind: FileKind::Archive, sum: FileSum([7; 32]), bytes: 1 };
    Arc::new(Outcome {
        output: output.into(),
        exit_code: Some(exit_code),
        stored_files: [file].into(),
        round: Some(RoundEnd { counts: ItemCounts::ONE_FAILURE, retry_pause_ms: Some(PAUSE_MS) }),
        ..Outcome::clone(&failure())
    })
}

fn end_attempt(scene: &mut Scene, job: JobId, outcome: Arc<Outcome>) -> NodeId {
    let (node, attempt) = scene.holder(job).expect("it runs");
    scene.finish(node, attempt, outcome);
    node
}

fn dispatched(scene: &Scene, job: JobId) -> Arc<JobSpec> {
    let (node, _) = scene.holder(job).expect("it runs");
    scene.workers[&node].last_spec.clone().expect("a dispatch")
}

fn has_queued_job(scene: &mut Scene) -> bool {
    let queue = &mut scene.master.queue;
    queue.wake();
    queue.begin_scan(100).is_some_and(|mut scan| queue.next(&mut scan).is_some())
}

fn result(scene: &Scene, job: JobId) -> Arc<Outcome> {
    scene.ledger.check();
    let job = scene.ledger.job(job).unwrap();
    assert_eq!(job.spec.extensions.carried, None, "a retry by hand would get it");
    job.result.clone().expect("a result")
}

#[test]
fn open_items_go_to_another_node_with_the_results_so_far_also_under_a_new_leader() {
    let mut scene = cluster_at(2, LEVEL);
    let job = scene.submit(chunk());
    assert!(dispatched(&scene, job).env.contains_key(MOVES_VARIABLE));
    let first = end_attempt(&mut scene, job, open_round("first", 127));
    scene.ledger = through_snapshot(&scene.ledger, Ledger::new());
    scene.ledger.check();
    assert_eq!(scene.ledger.jobs_with_files().count(), 1);
    scene.promote();
    scene.advance(PAUSE_MS / 4);
    assert_eq!(
        (scene.state(job), scene.ledger.job(job).unwrap().result.clone()),
        (JobState::Scheduled, None)
    );
    scene.advance(PAUSE_MS);
    let second = dispatched(&scene, job);
    assert_eq!(second.extensions.carried, Some(open_round("first", 127)));
    assert_eq!(second.env[ROUND_VARIABLE], "2");
    assert!(!second.env.contains_key(MOVES_VARIABLE), "the only other node lacks the command");
    assert_ne!(end_attempt(&mut scene, job, success("all")), first);
    assert_eq!(result(&scene, job), success("all"));
}

#[test]
fn items_stay_below_the_level_and_if_no_other_node_could_run_them() {
    let mut scene = cluster_at(2, LEVEL);
    let job = scene.submit(on(BERT, chunk()));
    assert!(!dispatched(&scene, job).env.contains_key(MOVES_VARIABLE));

    let mut scene = cluster_at(2, LEVEL - 1);
    let job = scene.submit(chunk());
    assert!(!dispatched(&scene, job).env.keys().any(|name| name.contains("CHUNK")));
    end_attempt(&mut scene, job, open_round("first", 1));
    assert_eq!((scene.state(job), result(&scene, job).round), (JobState::Failed, None));
}

#[test]
fn a_chunk_that_is_cancelled_in_the_queue_leaves_it_and_has_the_results_so_far() {
    let mut scene = cluster_at(2, LEVEL);
    let job = scene.submit(chunk());
    end_attempt(&mut scene, job, open_round("first", 1));
    for node in [ANNA, BERT] {
        scene.call(ANNA, Request::Drain { node, draining: true });
    }
    scene.advance(2 * PAUSE_MS);
    assert!(has_queued_job(&mut scene));
    scene.call(ANNA, Request::Cancel { job });
    assert!(!has_queued_job(&mut scene));
    let result = result(&scene, job);
    assert_eq!((&result.output[..], result.stored_files.len()), (&b"first"[..], 1));
}

#[test]
fn a_chunk_that_is_cancelled_in_a_later_attempt_has_the_results_so_far_until_that_reports() {
    let mut scene = cluster_at(2, LEVEL);
    let job = scene.submit(chunk());
    end_attempt(&mut scene, job, open_round("first", 1));
    scene.advance(2 * PAUSE_MS);
    let (node, attempt) = scene.holder(job).unwrap();
    scene.call(ANNA, Request::Cancel { job });
    assert_eq!(result(&scene, job).output, "first");
    scene.finish(node, attempt, open_round("second", 1));
    assert_eq!(result(&scene, job).output, "second");
}
