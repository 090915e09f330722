//! Jobs that start after a cancelled one, whose processes may still run.

use super::scene::*;
use crate::LedgerLimits;
use alloc::sync::Arc;
use alloc::vec::Vec;
use protocol::limits::{LIVENESS_MS, REPORT_MS};
use protocol::{
    Answer, AttemptRef, Batch, BatchRound, ClusterChange, Command, CommandBatch, JobId, JobSpec, JobState,
    NodeId, Parent, Request, RoundStart, WantedEnd,
};

const BATCH: JobId = JobId(99);

fn scene(level: u16, limits: LedgerLimits) -> Scene {
    let mut scene = Scene::with_limits(&[2, 2, 2], limits);
    let level = Command::Configure(ClusterChange::Level(level));
    scene.apply(&CommandBatch { clock_ms: 0, wall_ms: WALL_MS, term: 5, commands: [level].into() });
    scene
}

fn after(job: JobId, ended: Option<JobState>) -> JobSpec {
    let mut child = spec("echo");
    child.extensions.after.push(Parent { job, on: WantedEnd::Ended, ended });
    child
}

fn cancel(scene: &mut Scene, job: JobId) {
    assert_eq!(scene.call(ANNA, Request::Cancel { job }), Some(Answer::Done));
}

/// Lets more time pass than a silent node has, while the worker keeps an attempt that it was told to stop.
fn advance_while_stopping(scene: &mut Scene, (node, attempt): (NodeId, AttemptRef)) {
    for _ in 0..2 * LIVENESS_MS / REPORT_MS {
        scene.workers.get_mut(&node).unwrap().held.insert(attempt);
        scene.advance(REPORT_MS);
    }
}

#[test]
fn a_child_starts_when_the_attempt_of_its_cancelled_parent_is_gone_also_under_a_new_leader() {
    for (level, while_stopping) in [(3, JobState::Running), (4, JobState::Queued)] {
        let mut scene = scene(level, LedgerLimits::default());
        let parent = scene.submit(spec("sleep"));
        let holder = scene.holder(parent).unwrap();
        let early = scene.submit(after(parent, None));
        cancel(&mut scene, parent);
        let late = scene.submit(after(parent, Some(JobState::Cancelled)));
        advance_while_stopping(&mut scene, holder);
        scene.promote();
        advance_while_stopping(&mut scene, holder);
        assert_eq!([early, late].map(|job| scene.state(job)), [while_stopping; 2]);
        scene.advance(2 * REPORT_MS);
        assert_eq!([early, late].map(|job| scene.state(job)), [JobState::Running; 2]);
    }
}

#[test]
fn a_child_starts_when_the_node_of_a_parent_that_has_left_the_ledger_is_lost() {
    let mut scene = scene(4, LedgerLimits { ended_jobs: 1, ..LedgerLimits::default() });
    let parent = scene.submit(spec("sleep"));
    let holder = scene.holder(parent).unwrap();
    let other = scene.submit(spec("nobody"));
    cancel(&mut scene, parent);
    cancel(&mut scene, other);
    let child = scene.submit(after(parent, Some(JobState::Cancelled)));
    assert!(!scene.ledger.holds(parent));
    advance_while_stopping(&mut scene, holder);
    assert_eq!(scene.state(child), JobState::Queued);
    scene.workers.get_mut(&holder.0).unwrap().cut = true;
    scene.advance(2 * LIVENESS_MS);
    assert_eq!(scene.state(child), JobState::Running);
}

#[test]
fn the_final_job_and_the_children_of_a_batch_wait_for_its_cancelled_item() {
    for has_final in [true, false] {
        let mut scene = scene(4, LedgerLimits::default());
        let mut specs = Vec::from([spec("sleep")]);
        specs.extend(has_final.then(|| after(BATCH, None)));
        specs.iter_mut().for_each(|spec| spec.extensions.batch = Some(BATCH));
        let specs = specs.into_iter().map(Arc::new).collect();
        let jobs = Batch { first: JobId(100), specs, key: None, fingerprint: [0; 32] };
        let start = RoundStart::First { name: "array".into(), webhooks: Vec::new() };
        scene.call(ANNA, Request::SubmitBatch(BatchRound { batch: BATCH, start, has_final, jobs }));
        let child = if has_final { JobId(101) } else { scene.submit(after(BATCH, None)) };
        let holder = scene.holder(JobId(100)).unwrap();
        cancel(&mut scene, JobId(100));
        advance_while_stopping(&mut scene, holder);
        scene.promote();
        advance_while_stopping(&mut scene, holder);
        assert_eq!(scene.state(child), JobState::Queued);
        scene.advance(2 * REPORT_MS);
        assert_eq!(scene.state(child), JobState::Running);
    }
}

#[test]
fn nobody_waits_for_a_lab_worker_that_does_not_answer() {
    let mut scene = scene(4, LedgerLimits::default());
    scene.workers.get_mut(&BERT).unwrap().offer.lab_workers.insert("lab".into(), 1);
    scene.advance(REPORT_MS);
    let parent = scene.submit(spec("lab"));
    let child = scene.submit(after(parent, None));
    cancel(&mut scene, parent);
    scene.advance(2 * REPORT_MS);
    assert!(scene.holder(parent).is_some());
    assert_eq!(scene.state(child), JobState::Running);
}
