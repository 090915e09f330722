//! Attempts that outlast a restart or a silence of their node.

use alloc::string::ToString;
use alloc::vec::Vec;

use protocol::absence::RESTART_WAIT_MS;
use protocol::level::CHANNEL_LEVEL;
use protocol::limits::{LIVENESS_MS, REPORT_MS};
use protocol::{
    Answer, AttemptRef, AttemptState, Boot, ClusterChange, Command, CommandBatch, JobId, JobSpec, JobState,
    KeyLimits, LostAfter, NodeId, Refusal, Request, Silence,
};

use super::scene::*;
use crate::Ledger;

/// A cluster of level 3 in which only bert has a slot.
fn scene() -> Scene {
    let mut scene = Scene::with_slots(&[0, 1, 0]);
    apply(&mut scene, Command::Configure(ClusterChange::Level(3)));
    scene.workers.values_mut().for_each(|worker| worker.level = 3);
    scene
}

fn apply(scene: &mut Scene, command: Command) {
    scene.apply(&CommandBatch { clock_ms: 0, wall_ms: WALL_MS, term: 5, commands: [command].into() });
    scene.process();
}

fn waiting(lost_after: Option<LostAfter>) -> JobSpec {
    let mut spec = spec("echo");
    spec.extensions.lost_after = lost_after;
    spec
}

fn bert(scene: &mut Scene) -> &mut Worker {
    scene.workers.get_mut(&BERT).unwrap()
}

fn first(job: JobId) -> AttemptRef {
    AttemptRef { job, attempt: 1 }
}

fn is_lost(scene: &Scene, job: JobId) -> bool {
    scene.ledger.job(job).unwrap().attempts[0].state == AttemptState::Lost
}

/// Another leader takes over, with the ledger from a snapshot.
fn change_leader(scene: &mut Scene) {
    scene.ledger = through_snapshot(&scene.ledger, Ledger::new());
    scene.promote();
}

/// Advances until the first attempt is lost, and returns how long that took, rounded up to a second.
fn time_until_lost_ms(scene: &mut Scene, job: JobId) -> u64 {
    let is_over = |_: &u64| {
        scene.advance(1_000);
        is_lost(scene, job)
    };
    (1..600).find(is_over).expect("it is lost") * 1_000
}

/// Starts the next run of bert, with its attempts, and lets it join. It does not report.
fn restart_with_attempts(scene: &mut Scene) {
    let worker = bert(scene);
    worker.boot += 1;
    worker.reconnect();
    worker.cut = true;
    let member = member(BERT, worker.boot);
    scene.call(BERT, Request::Join { member, level: 3 });
}

fn adopt(scene: &mut Scene) -> Option<Answer> {
    bert(scene).cut = false;
    scene.call(BERT, Request::Adopt { since: Boot(1) })
}

#[test]
fn an_adopted_attempt_keeps_its_slot_and_ends_as_the_only_one() {
    let mut scene = scene();
    let (job, next) = (scene.submit(spec("echo")), scene.submit(spec("echo")));
    restart_with_attempts(&mut scene);
    scene.advance(1_500);
    change_leader(&mut scene);
    scene.advance(1_500);
    restart_with_attempts(&mut scene);
    assert_eq!(adopt(&mut scene), Some(Answer::Done));
    scene.advance(2 * LIVENESS_MS);
    assert_eq!(scene.ledger.attempts_on(BERT).collect::<Vec<_>>(), [(first(job), Boot(3))]);
    assert_eq!((scene.state(next), bert(&mut scene).dispatched.len()), (JobState::Queued, 1));
    scene.finish(BERT, first(job), success("done"));
    assert_eq!((scene.state(job), scene.state(next)), (JobState::Succeeded, JobState::Running));
}

#[test]
fn a_node_loses_no_attempt_while_the_leader_is_slow_to_apply_its_adoption() {
    let mut scene = scene();
    let job = scene.submit(spec("echo"));
    restart_with_attempts(&mut scene);
    bert(&mut scene).cut = false;
    scene.forward(BERT, Request::Adopt { since: Boot(1) });
    for _ in 0..2 * LIVENESS_MS / scene.settings.tick_ms {
        scene.master.tick(&scene.ledger);
    }
    scene.process();
    assert_eq!(scene.ledger.attempts_on(BERT).collect::<Vec<_>>(), [(first(job), Boot(2))]);
}

#[test]
fn an_assignment_that_meets_a_handover_goes_to_the_next_run() {
    let mut scene = scene();
    let mut once = spec("echo");
    once.extensions.at_most_once = true;
    let job = scene.forward_job(once);
    let entry = scene.master.proposal(&scene.ledger, WALL_MS).unwrap();
    bert(&mut scene).cut = true;
    scene.apply(&entry);
    scene.deliver();
    restart_with_attempts(&mut scene);
    adopt(&mut scene);
    scene.advance(4 * REPORT_MS);
    assert_eq!(bert(&mut scene).dispatched, [first(job)]);
}

#[test]
fn only_the_run_of_the_member_adopts_and_only_what_was_handed_to_it() {
    let mut scene = scene();
    let job = scene.submit(spec("echo"));
    bert(&mut scene).boot = 3;
    assert_eq!(adopt(&mut scene), Some(Answer::Refused(Refusal::NotFound)));
    scene.call(BERT, Request::Join { member: member(BERT, 3), level: 3 });
    assert_eq!(scene.call(BERT, Request::Adopt { since: Boot(2) }), Some(Answer::Done));
    assert_eq!(scene.ledger.attempts_on(BERT).collect::<Vec<_>>(), [(first(job), Boot(1))]);
}

#[test]
fn an_announced_restart_is_waited_for_by_every_leader_but_not_for_ever() {
    let mut scene = scene();
    let job = scene.submit(spec("echo"));
    assert_eq!(scene.call(BERT, Request::Restart), Some(Answer::Done));
    bert(&mut scene).cut = true;
    scene.advance(RESTART_WAIT_MS / 2);
    change_leader(&mut scene);
    let rest_ms = time_until_lost_ms(&mut scene, job);
    assert!((RESTART_WAIT_MS / 2..=RESTART_WAIT_MS / 2 + 2_000).contains(&rest_ms), "{rest_ms}");
}

#[test]
fn a_run_that_adopts_after_a_long_restart_has_the_usual_time_to_report() {
    let mut scene = scene();
    let job = scene.submit(spec("echo"));
    scene.call(BERT, Request::Restart);
    bert(&mut scene).cut = true;
    scene.advance(30_000);
    restart_with_attempts(&mut scene);
    adopt(&mut scene);
    bert(&mut scene).cut = true;
    assert_eq!(time_until_lost_ms(&mut scene, job), LIVENESS_MS.next_multiple_of(1_000));
}

#[test]
fn a_run_that_adopts_nothing_ends_every_wait_with_its_first_report() {
    let mut scene = scene();
    let job = scene.submit(waiting(Some(LostAfter::Fixed(3_600_000))));
    scene.call(BERT, Request::Restart);
    bert(&mut scene).cut = true;
    scene.advance(10_000);
    bert(&mut scene).restart();
    bert(&mut scene).cut = false;
    scene.report(BERT);
    assert!(is_lost(&scene, job));
    assert_eq!((scene.ledger.job(job).unwrap().lost, scene.ledger.silence_of(BERT)), (0, None));
}

#[test]
fn an_attempt_that_is_waited_for_keeps_its_place_in_its_limit_and_delivers_its_result() {
    let mut scene = scene();
    let mut limited = waiting(Some(LostAfter::Fixed(30_000)));
    limited.extensions.limits = Some(KeyLimits { key: "k".to_string(), concurrency: Some(1), rate: None });
    let (job, next) = (scene.submit(limited.clone()), scene.submit(limited));
    scene.workers.get_mut(&CARL).unwrap().offer.slots = 1;
    // Each silence counts by itself.
    for _ in 0..3 {
        bert(&mut scene).cut = true;
        scene.advance(20_000);
        assert!(scene.ledger.silence_of(BERT).is_some());
        bert(&mut scene).cut = false;
        scene.advance(1_000);
        assert_eq!((scene.ledger.silence_of(BERT), scene.state(next)), (None, JobState::Queued));
    }
    scene.finish(BERT, first(job), success("done"));
    assert_eq!((scene.state(job), is_lost(&scene, job)), (JobState::Succeeded, false));
}

#[test]
fn the_setting_is_the_default_and_new_leaders_neither_shorten_nor_restart_the_wait() {
    let mut scene = scene();
    bert(&mut scene).offer.slots = 2;
    scene.settings.lost_after = Some(LostAfter::Fixed(40_000));
    change_leader(&mut scene);
    scene.advance(1_000);
    let (job, hasty) = (scene.submit(waiting(None)), scene.submit(waiting(Some(LostAfter::Fixed(0)))));
    bert(&mut scene).cut = true;
    assert_eq!(time_until_lost_ms(&mut scene, hasty), 3_000);
    scene.settings.lost_after = None;
    for _ in 0..3 {
        scene.advance(10_000);
        change_leader(&mut scene);
    }
    let rest_ms = time_until_lost_ms(&mut scene, job);
    // Each leader may lose the second since the last entry.
    assert!((7_000..=11_000).contains(&rest_ms), "{rest_ms}");
}

#[test]
fn auto_counts_the_age_in_cluster_time_over_a_change_of_leader() {
    for (age_ms, waits_ms) in [(50_000, 3_000..=3_000), (200_000, 39_000..=41_000)] {
        let mut scene = scene();
        let job = scene.submit(waiting(Some(LostAfter::Auto)));
        scene.advance(age_ms - 1_000);
        change_leader(&mut scene);
        scene.wall_ms += 86_400_000;
        scene.advance(1_000);
        bert(&mut scene).cut = true;
        let waited_ms = time_until_lost_ms(&mut scene, job);
        assert!(waits_ms.contains(&waited_ms), "{age_ms}: {waited_ms}");
    }
}

#[test]
fn an_interactive_job_is_waited_for() {
    let cases = [
        (None, None, 60_000),
        (Some(LostAfter::Auto), None, 60_000),
        (None, Some(LostAfter::Fixed(10_000)), 60_000),
        (None, Some(LostAfter::Fixed(90_000)), 90_000),
        (Some(LostAfter::Fixed(10_000)), None, 10_000),
    ];
    for (own, setting, expected_ms) in cases {
        let mut scene = scene();
        apply(&mut scene, Command::Configure(ClusterChange::Level(CHANNEL_LEVEL)));
        scene.workers.values_mut().for_each(|worker| worker.level = CHANNEL_LEVEL);
        scene.settings.lost_after = setting;
        change_leader(&mut scene);
        scene.advance(1_000);
        let mut shell = waiting(own);
        shell.extensions.interactive = true;
        let job = scene.submit(shell);
        bert(&mut scene).cut = true;
        let waited_ms = time_until_lost_ms(&mut scene, job);
        assert!(waited_ms.abs_diff(expected_ms) <= 1_000, "{own:?}, {setting:?}: {waited_ms}");
    }
}

#[test]
fn forgetting_a_node_ends_the_wait() {
    let mut scene = scene();
    let job = scene.submit(waiting(Some(LostAfter::Fixed(3_600_000))));
    bert(&mut scene).cut = true;
    scene.advance(10_000);
    apply(&mut scene, Command::Configure(ClusterChange::Leave(BERT)));
    assert!(is_lost(&scene, job));
}

#[test]
fn nothing_is_written_for_attempts_that_do_not_need_it_or_below_level_3() {
    let mut below = Scene::with_slots(&[0, 1]);
    below.settings.lost_after = Some(LostAfter::Auto);
    below.promote();
    for mut scene in [scene(), below] {
        scene.advance(1_000);
        let job = scene.submit(spec("echo"));
        let applied = scene.ledger.applied();
        scene.advance(100_000);
        assert_eq!(scene.ledger.applied(), applied);
        bert(&mut scene).cut = true;
        assert_eq!((time_until_lost_ms(&mut scene, job), scene.ledger.silence_of(BERT)), (3_000, None));
    }
}

#[test]
fn absences_keep_their_bytes_in_a_snapshot() {
    let mut book = Book::new();
    book.clock_ms = 9;
    book.apply(Command::Configure(ClusterChange::Level(3)));
    let origin = book.origin();
    book.apply(Command::Restart { origin });
    let silence = Some(Silence { since_ms: 7, lost_after: Some(LostAfter::Fixed(8)) });
    book.apply(Command::Silent { node: BERT, silence });
    assert!(is_void(&book.apply(Command::Silent { node: NodeId(77), silence })));
    let pieces: Vec<Vec<u8>> = book.ledger.pieces().collect();
    assert_eq!(pieces[pieces.len() - 2], [22, 1, 1, 1, 9, 1, 2, 7, 1, 1, 8]);
    assert!(through_snapshot(&book.ledger, Ledger::new()).pieces().eq(pieces));
}

/// The numbers are those of the program before level 3 had these rules.
#[test]
fn below_level_3_a_restart_and_a_loss_give_the_ledger_that_they_gave_before() {
    let mut book = Book::new();
    book.apply(Command::Configure(ClusterChange::Level(2)));
    book.clock_ms = 500;
    for (job, node) in [(1, ANNA), (2, BERT), (3, CARL)] {
        book.submit(job, spec("echo"));
        book.assign(job, 1, node);
    }
    book.apply(Command::Configure(ClusterChange::Member(member(BERT, 2))));
    book.requeue(2, 1, protocol::LossCause::Restarted);
    book.apply(Command::Configure(ClusterChange::Leave(CARL)));
    book.requeue(3, 1, protocol::LossCause::Silent);
    let sum = book
        .ledger
        .pieces()
        .flatten()
        .fold(0_u64, |sum, byte| sum.wrapping_mul(257).wrapping_add(byte.into()));
    assert_eq!((book.ledger.digest(), sum), (8_115_921_608_501_230_981, 258_868_702_974_709_960));
}
