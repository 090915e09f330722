//! Updates of jobs: the rules of the ledger, and the leader's part. Every node has four cores.

use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;

use protocol::JobSetting::{Cpu, Label, LimitConcurrency, LimitKey, Memory, Priority, Timeout};
use protocol::limits::REPORT_MS;
use protocol::{
    Answer, Command, FailureReason, IfUnsatisfiable, JobId, JobSetting, JobSpec, JobState, KeyLimits, Quota,
    Quotas, Refusal, Request, TimeLimit,
};

use super::reservations::{MINUTE_MS, cluster, cluster_at, cores, limited};
use super::scene::*;
use crate::Ledger;

fn request(job: JobId, settings: &[JobSetting]) -> Request {
    Request::Update { job, settings: Arc::new(settings.to_vec()), is_admin: false }
}

fn update(scene: &mut Scene, job: JobId, settings: &[JobSetting]) -> Answer {
    scene.call(ANNA, request(job, settings)).expect("an answer")
}

fn minutes(count: u64) -> JobSetting {
    Timeout(Some(count * MINUTE_MS))
}

fn refusal_text(answer: Answer) -> String {
    let Answer::Refused(Refusal::Impossible(why)) = answer else { panic!("{answer:?}") };
    why
}

fn spec_of(scene: &Scene, job: JobId) -> JobSpec {
    JobSpec::clone(scene.ledger.spec(job).expect("a job"))
}

#[test]
fn an_updated_job_keeps_its_place() {
    let mut scene = cluster(1);
    let running = scene.submit(cores(4));
    let [first, second] = [scene.submit(cores(40)), scene.submit(cores(4))];
    assert_eq!(update(&mut scene, first, &[Cpu(4_000)]), Answer::Done);
    scene.end(running);
    assert_eq!([first, second].map(|job| scene.state(job)), [JobState::Running, JobState::Queued]);
    scene.end(first);
    scene.master.queue.wake();
    assert!(scene.master.queue.begin_scan(1).is_none(), "no place is left behind");
}

#[test]
fn no_attempt_is_planned_by_old_fields() {
    let mut scene = cluster(1);
    let running = scene.submit(cores(4));
    let queued = scene.submit(cores(1));
    scene.forward(ANNA, request(queued, &[Cpu(40_000)]));
    let arriving = scene.forward_job(cores(1));
    scene.forward(ANNA, request(arriving, &[Cpu(40_000)]));
    scene.end(running);
    assert_eq!([queued, arriving].map(|job| scene.state(job)), [JobState::Queued; 2]);
    assert_eq!(update(&mut scene, arriving, &[Cpu(1_000)]), Answer::Done);
    assert_eq!(scene.state(arriving), JobState::Running);
}

#[test]
fn an_assignment_in_flight_wins() {
    let mut scene = cluster(1);
    let job = scene.forward_job(cores(1));
    let entry = scene.master.proposal(&scene.ledger, scene.wall_ms).expect("an entry");
    assert!(matches!(entry.commands.last(), Some(Command::AssignWithReason { .. })));
    let number = scene.forward(ANNA, request(job, &[Cpu(40_000), minutes(5)]));
    scene.apply(&entry);
    scene.process();
    assert_eq!(scene.workers[&ANNA].decided[&number], Answer::Refused(Refusal::Running { job }));
    assert_eq!(spec_of(&scene, job), cores(1), "a job gets all changes or none");
}

#[test]
fn a_refused_update_puts_the_job_back() {
    let mut scene = cluster(1);
    let [running, waiting] = [(); 2].map(|()| scene.submit(cores(4)));
    assert!(
        refusal_text(update(&mut scene, waiting, &[LimitConcurrency(Some(1))])).contains("key is required")
    );
    scene.end(running);
    assert_eq!(scene.state(waiting), JobState::Running);
    assert_eq!(update(&mut scene, running, &[minutes(1)]), Answer::Refused(Refusal::Ended { job: running }));
    assert_eq!(update(&mut scene, JobId(99), &[minutes(1)]), Answer::Refused(Refusal::NotFound));
}

#[test]
fn a_job_that_no_node_can_run_any_more_fails_if_it_asks_for_that() {
    let mut scene = cluster(1);
    scene.submit(cores(4));
    let job = scene.submit(JobSpec { if_unsatisfiable: IfUnsatisfiable::Fail, ..cores(1) });
    update(&mut scene, job, &[Cpu(40_000)]);
    scene.advance(2_000);
    assert_eq!(scene.ledger.job(job).expect("a job").reason, Some(FailureReason::Unsatisfiable));
}

#[test]
fn the_totals_follow_a_change_of_weight() {
    let mut scene = cluster(1);
    let job = scene.submit(JobSpec { payload: "payload".into(), ..cores(40) });
    let before = scene.ledger.live_bytes();
    update(&mut scene, job, &[Label("a".into(), Some("x".repeat(999))), Priority(9)]);
    assert_eq!(scene.ledger.live_bytes(), before + 1_048);
    scene.ledger = through_snapshot(&scene.ledger, Ledger::new());
    update(&mut scene, job, &[Label("a".into(), None)]);
    assert_eq!((scene.ledger.live_bytes(), &spec_of(&scene, job).payload[..]), (before, &b"payload"[..]));
}

#[test]
fn a_node_hears_the_limits_of_updated_jobs_from_every_leader() {
    let mut scene = cluster(1);
    let [job, _unchanged] = [(); 2].map(|()| scene.submit(limited(1, 10)));
    scene.advance(REPORT_MS);
    assert_eq!(scene.workers[&ANNA].limits, []);
    assert_eq!(update(&mut scene, job, &[minutes(60), Cpu(1_000)]), Answer::Done);
    scene.ledger = through_snapshot(&scene.ledger, Ledger::new());
    scene.promote();
    scene.advance(REPORT_MS);
    let (_, attempt) = scene.holder(job).expect("it runs");
    let limit = TimeLimit { timeout_ms: Some(60 * MINUTE_MS), kill_after_ms: None };
    assert_eq!(scene.workers[&ANNA].limits, [(attempt, limit)]);
}

#[test]
fn a_lower_limit_that_has_passed_is_refused() {
    let mut scene = cluster(1);
    let job = scene.submit(limited(1, 10));
    scene.advance(2 * MINUTE_MS);
    let why = refusal_text(update(&mut scene, job, &[minutes(2)]));
    assert!(why.contains("--timeout +2m") && why.contains("cancel"), "{why}");
    assert_eq!(update(&mut scene, job, &[minutes(3)]), Answer::Done);
}

#[test]
fn backfill_takes_the_end_of_a_running_job_from_its_new_limit() {
    let mut scene = cluster(1);
    let running = scene.submit(limited(1, 10));
    scene.submit_and_wait(cores(4));
    let small = scene.submit(limited(1, 30));
    assert_eq!(scene.state(small), JobState::Queued);
    update(&mut scene, running, &[minutes(60)]);
    assert_eq!(scene.state(small), JobState::Running);
}

#[test]
fn a_running_job_counts_for_its_new_key_only() {
    let with_key = |key: &str| {
        let mut job = cores(0);
        job.extensions.limits = Some(KeyLimits { key: key.to_string(), concurrency: Some(1), rate: None });
        job
    };
    let mut scene = cluster(1);
    let [moved, behind] = [(); 2].map(|()| scene.submit(with_key("old")));
    update(&mut scene, moved, &[LimitKey("new".into())]);
    let other = scene.submit(with_key("new"));
    assert_eq!([behind, other].map(|job| scene.state(job)), [JobState::Running, JobState::Queued]);
    update(&mut scene, other, &[LimitConcurrency(Some(2))]);
    assert_eq!(scene.state(other), JobState::Running);
}

#[test]
fn only_an_admin_exceeds_the_limits_of_the_submitter() {
    let mut scene = cluster(1);
    let timeout_ms = Some(10 * MINUTE_MS);
    let default = Quota { timeout_ms, memory_bytes: Some(1_024), priority: Some(5), ..Quota::default() };
    scene.settings.quotas = Arc::new(Quotas { default, ..Quotas::default() });
    scene.promote();
    scene.advance(2 * REPORT_MS);
    let mut job = limited(40, 1);
    job.extensions.kill_grace_ms = Some(5 * MINUTE_MS);
    let job = scene.submit(job);
    for setting in [minutes(11), Timeout(None), Memory(2_048), Memory(0), Priority(6)] {
        assert!(refusal_text(update(&mut scene, job, &[setting])).contains("only an admin"));
    }
    let mut ends_ms = Vec::new();
    for (count, is_admin) in [(10, false), (60, true), (30, false), (1, false)] {
        let request = Request::Update { job, settings: Arc::new([minutes(count)].into()), is_admin };
        assert_eq!(scene.call(ANNA, request), Some(Answer::Done), "{count}");
        ends_ms.push(spec_of(&scene, job).extensions.kill_after_ms);
    }
    assert_eq!(ends_ms, [Some(630_000), Some(3_630_000), Some(1_830_000), None]);
}

#[test]
fn no_update_is_written_before_all_nodes_know_it() {
    let mut scene = cluster_at(1, protocol::update::LEVEL - 1);
    let job = scene.submit(cores(1));
    assert!(matches!(update(&mut scene, job, &[minutes(1)]), Answer::Refused(Refusal::NotNow(_))));
}
