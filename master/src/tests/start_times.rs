//! Jobs that start later, and jobs that expire: each rule of the ledger, and the leader's part.

use super::electing::config_with;
use super::scene::*;
use crate::limits::{CLOCK_REPORTS_WAIT_MS, DUE_JOBS};
use alloc::sync::Arc;
use alloc::vec::Vec;
use protocol::limits::{LIVENESS_MS, REPORT_MS};
use protocol::{
    Batch, ClusterChange, Command, CommandBatch, FactKind, FailureReason, IfUnsatisfiable, JobExtensions,
    JobId, JobSpec, JobState, Offer, Request, StartTime,
};

const JOB: JobId = JobId(1);

fn delayed(start: StartTime) -> JobSpec {
    JobSpec { extensions: JobExtensions { start: Some(start), ..JobExtensions::default() }, ..spec("echo") }
}

fn expiring(expires: StartTime) -> JobSpec {
    JobSpec {
        extensions: JobExtensions { expires: Some(expires), ..JobExtensions::default() },
        ..spec("echo")
    }
}

/// Three voters beside the leader, with clocks that run.
pub(super) fn scene(slots: u32) -> Scene {
    let mut scene = Scene::with_slots(&[slots; 3]);
    scene.clocks_run = true;
    let level = Command::Configure(ClusterChange::Level(1));
    scene.apply(&CommandBatch { clock_ms: 0, wall_ms: WALL_MS, term: 5, commands: [level].into() });
    set_voters(&mut scene);
    scene.advance(REPORT_MS);
    scene
}

pub(super) fn set_voters(scene: &mut Scene) {
    let voters = [ANNA, BERT, CARL];
    scene.master.on_configuration(&scene.ledger, &config_with(&voters, &[], &voters));
}

/// Commands of the next entry that queue a job whose time has come.
fn proposed(scene: &mut Scene) -> usize {
    let entry = scene.master.proposal(&scene.ledger, scene.wall_ms);
    let Some(entry) = entry else { return 0 };
    scene.apply(&entry);
    entry.commands.iter().filter(|command| matches!(command, Command::Ready { .. })).count()
}

#[test]
fn a_delayed_job_is_queued_only_after_its_time_and_counts_as_accepted_then() {
    let mut book = Book::new();
    book.submit(1, delayed(StartTime::After(5_000)));
    let job = book.job(1);
    let start_ms = WALL_MS + 5_000;
    assert_eq!(
        (job.state, job.not_before_ms, job.not_before_wall_ms),
        (JobState::Scheduled, None, Some(start_ms))
    );
    book.clock_ms = 4_999;
    assert!(is_void(&book.apply(Command::Ready { job: JOB })), "too early");
    book.clock_ms = 5_000;
    assert!(is_void(&book.apply(Command::Release { job: JOB })), "it has no pause that could be over");
    assert!(is_void(&book.assign(1, 1, BERT)));
    assert_eq!(facts(&book.apply(Command::Ready { job: JOB })), [FactKind::Released { job: JOB }]);
    assert!(is_void(&book.apply(Command::Ready { job: JOB })), "once");
    let job = book.job(1);
    assert_eq!((job.state, job.not_before_wall_ms), (JobState::Queued, None));
    assert_eq!(
        book.ledger.jobs.get(&JOB).map(|job| job.accepted_ms),
        Some(5_000),
        "waiting for its time earned no priority"
    );
    let restored = through_snapshot(&book.ledger, crate::Ledger::new());
    assert_eq!(restored.job(JOB), Some(job));
}

#[test]
fn a_time_in_the_past_means_now() {
    let mut book = Book::new();
    book.submit(1, delayed(StartTime::At(WALL_MS)));
    book.submit(2, delayed(StartTime::At(WALL_MS + 1)));
    assert_eq!((book.state(1), book.state(2)), (JobState::Queued, JobState::Scheduled));
    book.cancel(2);
    assert_eq!((book.state(2), book.job(2).not_before_wall_ms), (JobState::Cancelled, None));
}

#[test]
fn a_job_expires_in_every_open_state_unless_an_attempt_has_begun() {
    let mut book = Book::new();
    let expire = |job| Command::Expire { job: JobId(job), reason: FailureReason::Expired };
    let extensions = JobExtensions {
        start: Some(StartTime::After(7_000)),
        expires: Some(StartTime::After(9_000)),
        ..JobExtensions::default()
    };
    book.submit(1, expiring(StartTime::At(WALL_MS + 9_000)));
    book.submit(2, JobSpec { extensions, ..spec("echo") });
    book.submit(3, expiring(StartTime::After(9_000)));
    book.submit(4, spec("echo"));
    book.assign(3, 1, BERT);
    book.finish(3, 1, BERT, failure());
    book.clock_ms = 8_999;
    assert!((1..=4).all(|job| is_void(&book.apply(expire(job)))), "too early");
    book.clock_ms = 9_000;
    let reason = FailureReason::Expired;
    for job in [1, 2] {
        assert_eq!(facts(&book.apply(expire(job))), [FactKind::Expired { job: JobId(job), reason }]);
        assert_eq!((book.state(job), book.job(job).reason), (JobState::Failed, Some(reason)));
    }
    assert!(is_void(&book.apply(expire(3))), "it has begun");
    assert!(is_void(&book.apply(expire(4))), "it never expires");
}

#[test]
fn a_delayed_job_starts_after_its_time_although_the_leader_changes() {
    let mut scene = scene(1);
    let job = scene.submit(delayed(StartTime::After(2_000)));
    let start_ms = scene.ledger.job(job).unwrap().not_before_wall_ms.unwrap();
    scene.advance(1_500);
    scene.promote();
    set_voters(&mut scene);
    scene.advance(450);
    assert_eq!((scene.state(job), scene.wall_ms), (JobState::Scheduled, start_ms - 50));
    scene.advance(2 * scene.settings.tick_ms);
    assert_eq!(scene.state(job), JobState::Running);
    assert!(scene.ledger.job(job).unwrap().started_wall_ms >= Some(start_ms));
}

#[test]
fn a_new_leader_lets_nothing_become_due_before_most_voters_have_told_their_time() {
    let mut scene = scene(1);
    let late = scene.submit(delayed(StartTime::After(1_000)));
    let (_, full) = (scene.submit(spec("echo")), [scene.submit(spec("echo")), scene.submit(spec("echo"))]);
    let expired = scene.submit(expiring(StartTime::After(1_000)));
    scene.promote();
    set_voters(&mut scene);
    [BERT, CARL].into_iter().for_each(|id| scene.workers.get_mut(&id).unwrap().cut = true);
    scene.advance(LIVENESS_MS / 2);
    assert_eq!((scene.state(late), scene.state(expired)), (JobState::Scheduled, JobState::Queued));
    let early = scene.forward_job(delayed(StartTime::After(1_000)));
    scene.process();
    assert!(
        !scene.ledger.holds(early),
        "its time could be computed wrongly, so the gateway has to ask again"
    );
    scene.workers.get_mut(&BERT).unwrap().cut = false;
    scene.advance(2 * REPORT_MS);
    assert_ne!(scene.state(late), JobState::Scheduled);
    assert_eq!(scene.ledger.job(expired).unwrap().reason, Some(FailureReason::Expired));
    assert!(full.into_iter().all(|job| scene.state(job) == JobState::Running));
}

#[test]
fn one_wrong_clock_starts_no_job_and_is_not_shown() {
    let mut scene = scene(1);
    let hour_ms = 3_600_000;
    scene.workers.get_mut(&BERT).unwrap().clock_ahead_ms = hour_ms;
    let job = scene.submit(delayed(StartTime::After(60_000)));
    scene.advance(10_000);
    assert_eq!(scene.state(job), JobState::Scheduled);
    // The leader's own clock is wrong.
    scene.leader_ahead_ms = 3_600_000;
    let other = scene.submit(spec("echo"));
    scene.advance(CLOCK_REPORTS_WAIT_MS);
    let submitted_ms = scene.ledger.job(other).unwrap().submitted_wall_ms;
    assert!(submitted_ms.abs_diff(scene.wall_ms) <= REPORT_MS, "{submitted_ms} at {}", scene.wall_ms);
    // Of two clocks the earlier one counts.
    scene.workers.get_mut(&CARL).unwrap().cut = true;
    scene.advance(2 * LIVENESS_MS);
    assert_eq!(scene.state(job), JobState::Scheduled);
}

#[test]
fn a_node_that_has_just_taken_over_does_not_put_a_wrong_clock_into_the_ledger() {
    let mut scene = scene(1);
    scene.leader_ahead_ms = 3_600_000;
    scene.promote();
    set_voters(&mut scene);
    let job = scene.submit(spec("echo"));
    scene.report_all();
    assert!(scene.ledger.job(job).unwrap().submitted_wall_ms <= scene.wall_ms + REPORT_MS);
    // If no voter reports, the leader goes on without them.
    scene.promote();
    set_voters(&mut scene);
    scene.workers.values_mut().for_each(|worker| worker.cut = true);
    let job = scene.submit(spec("echo"));
    scene.advance(CLOCK_REPORTS_WAIT_MS);
    assert!(scene.ledger.job(job).unwrap().submitted_wall_ms <= scene.wall_ms + 11_000);
}

#[test]
fn the_first_entries_after_an_outage_have_the_present_time() {
    let mut scene = scene(1);
    let level = Command::Configure(ClusterChange::Level(2));
    scene.apply(&CommandBatch { clock_ms: 0, wall_ms: WALL_MS, term: 5, commands: [level].into() });
    let running = scene.submit(spec("echo"));
    let (node, attempt) = scene.holder(running).unwrap();
    scene.wall_ms += 60_000;
    scene.settings.me = ANNA;
    scene.promote();
    scene.master.announce(&scene.ledger, None);
    set_voters(&mut scene);
    scene.finish(node, attempt, success(""));
    let new = scene.submit(spec("echo"));
    scene.report_all();
    let new = scene.ledger.job(new).unwrap();
    let times = [
        scene.ledger.leaders().last().map(|leader| leader.since_ms),
        scene.ledger.job(running).unwrap().finished_wall_ms,
        Some(new.submitted_wall_ms),
        new.started_wall_ms,
    ];
    assert_eq!(times, [Some(scene.wall_ms); 4]);
}

#[test]
fn a_leader_whose_clock_keeps_jumping_ahead_still_accepts_jobs() {
    let mut scene = scene(1);
    scene.leader_ahead_ms = 5_000;
    let job = scene.submit(spec("echo"));
    for _ in 0..4 {
        scene.leader_ahead_ms += 5_000;
        scene.advance(CLOCK_REPORTS_WAIT_MS / 2);
    }
    assert!(scene.ledger.job(job).is_some());
}

#[test]
fn the_first_entries_after_a_stall_of_all_nodes_have_the_present_time() {
    let mut scene = scene(1);
    scene.wall_ms += 60_000;
    let job = scene.submit(spec("echo"));
    scene.report_all();
    assert_eq!(scene.ledger.job(job).unwrap().submitted_wall_ms, scene.wall_ms);
}

#[test]
fn many_jobs_that_are_due_at_once_are_queued_in_steps() {
    let mut scene = scene(0);
    let specs: Vec<Arc<JobSpec>> =
        core::iter::repeat_n(Arc::new(delayed(StartTime::After(1_000))), DUE_JOBS + 5).collect();
    scene.call(ANNA, Request::SubmitAll(Batch { first: JobId(500), specs, key: None, fingerprint: [0; 32] }));
    scene.advance(1_000);
    let mut steps = Vec::new();
    for _ in 0..3 {
        scene.master.tick(&scene.ledger);
        steps.push(proposed(&mut scene));
    }
    assert_eq!(steps, [DUE_JOBS, 5, 0]);
}

#[test]
fn an_expired_job_never_starts_even_if_its_slot_becomes_free_first() {
    let mut scene = scene(1);
    let running: Vec<JobId> = (0..3).map(|_| scene.submit(spec("echo"))).collect();
    let job = scene.submit(expiring(StartTime::After(1_000)));
    scene.advance(1_000);
    assert_eq!(scene.state(job), JobState::Queued);
    // The tick proposes the end, and the free slot comes in the same entry.
    scene.master.tick(&scene.ledger);
    let (holder, attempt) = scene.holder(running[0]).unwrap();
    scene.finish(holder, attempt, success("done"));
    assert_eq!(scene.state(job), JobState::Failed);
    assert!(scene.ledger.job(job).unwrap().attempts.is_empty());
    let past = scene.submit(expiring(StartTime::At(5)));
    assert_eq!((scene.state(past), scene.holder(past)), (JobState::Failed, None));
}

#[test]
fn whether_any_node_could_run_a_delayed_job_is_asked_when_its_time_has_come() {
    let mut scene = scene(1);
    let fails = JobSpec { if_unsatisfiable: IfUnsatisfiable::Fail, ..delayed(StartTime::After(2_000)) };
    let (lost, served) = (JobSpec { class: "film".into(), ..fails.clone() }, fails);
    let (lost, served) = (scene.submit(lost), scene.submit(served));
    scene.advance(1_500);
    assert_eq!(scene.state(lost), JobState::Scheduled);
    scene.workers.values_mut().for_each(|worker| worker.offer = Offer { slots: 1, ..worker.offer.clone() });
    scene.advance(2_000);
    assert_eq!(scene.ledger.job(lost).unwrap().reason, Some(FailureReason::Unsatisfiable));
    assert_eq!(scene.state(served), JobState::Running);
}
