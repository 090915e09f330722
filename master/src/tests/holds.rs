//! Jobs that are held, released or given another priority: each rule of the ledger, and the leader's part.

use alloc::vec::Vec;

use super::scene::*;
use crate::Ledger;
use protocol::limits::REPORT_MS;
use protocol::{
    Adjustment, Answer, ClusterChange, Command, CommandBatch, FailureReason, IfUnsatisfiable, JobId, JobSpec,
    JobState, KeyLimits, Parent, Refusal, Request, StartTime, WantedEnd,
};

use Adjustment::{Hold, Priority, Release};

/// Three workers with these slots each, at the level that knows holds.
fn scene(slots: u32) -> Scene {
    let mut scene = super::start_times::scene(slots);
    let level = Command::Configure(ClusterChange::Level(2));
    scene.apply(&CommandBatch { clock_ms: 0, wall_ms: scene.wall_ms, term: 5, commands: [level].into() });
    scene
}

fn adjust(scene: &mut Scene, job: JobId, adjustment: Adjustment) -> Answer {
    scene.call(ANNA, Request::Adjust { job, adjustment }).expect("an answer")
}

/// A job that waits for a free slot, not on a worker.
fn plain() -> JobSpec {
    let mut spec = spec("echo");
    spec.extensions.expires = Some(StartTime::After(3_600_000));
    spec
}

/// Three slots that are in use, with their jobs.
fn busy() -> (Scene, [JobId; 3]) {
    let mut scene = scene(1);
    let running = [(); 3].map(|()| scene.submit(plain()));
    (scene, running)
}

fn end(scene: &mut Scene, job: JobId) {
    let (node, attempt) = scene.holder(job).expect("it runs");
    scene.finish(node, attempt, success("x"));
}

/// Ends `first`, and each of `jobs` as soon as it has the free slot. Returns them in the order in which they started.
fn starts(scene: &mut Scene, first: JobId, jobs: &[JobId]) -> Vec<JobId> {
    end(scene, first);
    let mut started = Vec::new();
    while let Some(job) = jobs.iter().copied().find(|job| scene.state(*job) == JobState::Running) {
        started.push(job);
        end(scene, job);
    }
    started
}

#[test]
fn a_held_job_is_passed_over_also_after_a_snapshot_and_by_the_next_leader() {
    let (mut scene, [first, ..]) = busy();
    let [held, other] = [(); 2].map(|()| scene.submit(plain()));
    assert_eq!(adjust(&mut scene, held, Hold), Answer::Done);
    assert_eq!(starts(&mut scene, first, &[held, other]), [other]);
    scene.ledger = through_snapshot(&scene.ledger, Ledger::new());
    scene.promote();
    super::start_times::set_voters(&mut scene);
    scene.advance(4 * REPORT_MS);
    assert_eq!((scene.state(held), scene.ledger.is_held(held)), (JobState::Queued, true));
    assert_eq!(adjust(&mut scene, held, Release), Answer::Done);
    assert_eq!(scene.state(held), JobState::Running);
}

#[test]
fn another_priority_moves_a_job_and_leaves_no_place_behind() {
    let (mut scene, [first, ..]) = busy();
    let jobs @ [a, b, c, d] = [(); 4].map(|()| scene.submit(plain()));
    // All in one entry.
    for (job, adjustment) in [
        (c, Priority(0)),
        (c, Priority(9)),
        (a, Hold),
        (a, Priority(1)),
        (a, Release),
        (b, Hold),
        (b, Release),
    ] {
        scene.forward(ANNA, Request::Adjust { job, adjustment });
    }
    scene.process();
    assert_eq!(starts(&mut scene, first, &jobs), [c, b, d, a]);
    scene.master.queue.wake();
    assert!(scene.master.queue.begin_scan(1).is_none(), "the queue is empty");
}

#[test]
fn a_hold_wins_over_an_assignment_in_its_entry_and_the_slot_and_the_key_are_free_again() {
    let mut scene = scene(1);
    let mut limited = plain();
    limited.extensions.limits = Some(KeyLimits { key: "k".into(), concurrency: Some(1), rate: None });
    let [held, other] = [(); 2].map(|()| scene.forward_job(limited.clone()));
    scene.forward(ANNA, Request::Adjust { job: held, adjustment: Hold });
    let entry = scene.master.proposal(&scene.ledger, scene.wall_ms).expect("an entry");
    assert!(matches!(entry.commands.last(), Some(Command::AssignWithReason { job, .. }) if *job == held));
    scene.apply(&entry);
    scene.process();
    assert_eq!((scene.state(held), scene.state(other)), (JobState::Queued, JobState::Running));
    let more = [(); 2].map(|()| scene.submit(plain()));
    assert_eq!(more.map(|job| scene.state(job)), [JobState::Running; 2]);
}

#[test]
fn an_assignment_behind_a_hold_and_a_release_keeps_its_slot() {
    let (mut scene, [first, ..]) = busy();
    let [job, other] = [(); 2].map(|()| scene.submit(plain()));
    scene.master.pause_assignments(true);
    end(&mut scene, first);
    scene.forward(ANNA, Request::Adjust { job, adjustment: Hold });
    let hold = scene.master.proposal(&scene.ledger, scene.wall_ms).expect("an entry");
    scene.master.pause_assignments(false);
    scene.forward(ANNA, Request::Adjust { job, adjustment: Release });
    let release = scene.master.proposal(&scene.ledger, scene.wall_ms).expect("an entry");
    scene.apply(&hold);
    assert_eq!(scene.master.proposal(&scene.ledger, scene.wall_ms), None, "the slot is not given twice");
    scene.apply(&release);
    scene.process();
    assert_eq!((scene.state(job), scene.state(other)), (JobState::Running, JobState::Queued));
}

#[test]
fn only_a_waiting_job_changes_and_a_late_repetition_undoes_nothing() {
    let (mut scene, [running, ended, _]) = busy();
    let [_, waiting] = [(); 2].map(|()| scene.submit(plain()));
    end(&mut scene, ended);
    for (job, refusal) in [
        (running, Refusal::Running { job: running }),
        (ended, Refusal::Ended { job: ended }),
        (JobId(99), Refusal::NotFound),
    ] {
        assert_eq!(adjust(&mut scene, job, Hold), Answer::Refused(refusal.clone()));
        assert_eq!(adjust(&mut scene, job, Priority(9)), Answer::Refused(refusal));
    }
    assert_eq!(adjust(&mut scene, running, Release), Answer::Done);
    let hold = Request::Adjust { job: waiting, adjustment: Hold };
    let number = scene.forward(ANNA, hold.clone());
    adjust(&mut scene, waiting, Release);
    scene.promote();
    scene.forward_again(ANNA, number, hold);
    scene.process();
    assert!(!scene.ledger.is_held(waiting));
    let refused = adjust(&mut super::start_times::scene(1), waiting, Hold);
    assert!(matches!(refused, Answer::Refused(Refusal::NotNow(_))), "below the level: {refused:?}");
}

#[test]
fn a_hold_outlasts_a_start_time_a_parent_and_a_pause() {
    let mut scene = scene(1);
    let (parent, retried) = (scene.submit(plain()), scene.submit(plain()));
    let (node, attempt) = scene.holder(retried).expect("it runs");
    scene.finish(node, attempt, failure());
    let (mut later, mut child) = (plain(), plain());
    later.extensions.start = Some(StartTime::After(500));
    child.extensions.after = [Parent { job: parent, on: WantedEnd::Succeeded, ended: None }].into();
    let jobs = [retried, scene.submit(later), scene.submit(child)];
    assert_eq!(
        jobs.map(|job| scene.state(job)),
        [JobState::Scheduled, JobState::Scheduled, JobState::Blocked]
    );
    assert_eq!(jobs.map(|job| adjust(&mut scene, job, Hold)), [const { Answer::Done }; 3]);
    end(&mut scene, parent);
    scene.advance(3_000);
    assert_eq!(jobs.map(|job| scene.state(job)), [JobState::Queued; 3]);
    assert_eq!(jobs.map(|job| adjust(&mut scene, job, Release)), [const { Answer::Done }; 3]);
    assert_eq!(jobs.map(|job| scene.state(job)), [JobState::Running; 3]);
}

#[test]
fn a_held_job_expires_and_is_cancelled_but_is_unsatisfiable_only_after_its_release() {
    let mut scene = scene(1);
    let mut later = spec("echo");
    later.extensions.start = Some(StartTime::After(500));
    let (mut expiring, cancelled) = (later.clone(), later.clone());
    expiring.extensions.expires = Some(StartTime::After(1_000));
    let nowhere = JobSpec { class: "unknown".into(), if_unsatisfiable: IfUnsatisfiable::Fail, ..later };
    let jobs @ [expiring, cancelled, nowhere] = [expiring, cancelled, nowhere].map(|spec| scene.submit(spec));
    jobs.into_iter().for_each(|job| drop(adjust(&mut scene, job, Hold)));
    scene.call(ANNA, Request::Cancel { job: cancelled });
    scene.advance(3_000);
    assert_eq!(jobs.map(|job| scene.state(job)), [JobState::Failed, JobState::Cancelled, JobState::Queued]);
    assert_eq!(jobs.map(|job| scene.ledger.is_held(job)), [false, false, true]);
    adjust(&mut scene, nowhere, Release);
    scene.advance(2_000);
    let reasons = [expiring, nowhere].map(|job| scene.ledger.job(job).and_then(|job| job.reason));
    assert_eq!(reasons, [Some(FailureReason::Expired), Some(FailureReason::Unsatisfiable)]);
}
