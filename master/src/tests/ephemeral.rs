//! Members that are never replicas, and are removed when they leave or are lost.

use alloc::string::ToString;

use protocol::level::EPHEMERAL_LEVEL;
use protocol::limits::LIVENESS_MS;
use protocol::{
    Answer, ClusterChange, Command, CommandBatch, JobState, LostAfter, Member, NodeId, Refusal, Request,
};

use super::electing::change_in_sync;
use super::scene::*;
use crate::limits::{DEPARTED_NAMES, PEERS, REPEAT_MS};
use crate::{Action, Effect, Ledger};

fn configure(scene: &mut Scene, changes: impl IntoIterator<Item = ClusterChange>) -> alloc::vec::Vec<Effect> {
    let commands = changes.into_iter().map(Command::Configure).collect();
    scene.apply(&CommandBatch { clock_ms: scene.ledger.clock_ms(), wall_ms: WALL_MS, term: 5, commands })
}

/// Anna leads alone at this level, and has no slots. Three voters are wanted.
fn alone(level: u16) -> Scene {
    let mut scene = Scene::with_slots(&[0]);
    configure(&mut scene, [ClusterChange::Level(level)]);
    (scene.settings.me, scene.settings.level) = (ANNA, level);
    scene.promote();
    scene.advance(500);
    assert_eq!(change_in_sync(&mut scene, &[ANNA], &[]), None);
    scene
}

fn ask(scene: &mut Scene, member: Member, is_ephemeral: bool) -> Option<Answer> {
    scene.call(ANNA, Request::join(member, EPHEMERAL_LEVEL, is_ephemeral))
}

fn add(scene: &mut Scene, id: NodeId, is_ephemeral: bool) {
    assert_eq!(ask(scene, member(id, 1), is_ephemeral), Some(Answer::Done));
    scene.workers.insert(id, Worker::new(1));
}

fn set_cut(scene: &mut Scene, id: NodeId, cut: bool) {
    scene.workers.get_mut(&id).unwrap().cut = cut;
}

fn lost_ms(scene: &Scene) -> u64 {
    scene.settings.replace_after_ms + REPEAT_MS
}

#[test]
fn an_ephemeral_member_is_never_asked_into_the_configuration() {
    let mut scene = alone(EPHEMERAL_LEVEL);
    add(&mut scene, BERT, true);
    add(&mut scene, CARL, true);
    assert_eq!(change_in_sync(&mut scene, &[ANNA], &[]), None, "before their first reports");
    scene.workers.get_mut(&BERT).unwrap().ledger.is_wanted = true;
    scene.advance(1_000);
    assert_eq!(change_in_sync(&mut scene, &[ANNA], &[]), None, "although one wants a ledger");
    assert!(scene.workers[&BERT].summary.is_some());

    scene.ledger = through_snapshot(&scene.ledger, Ledger::default());
    scene.promote();
    scene.master.on_configuration(&scene.ledger, &super::electing::config_with(&[ANNA], &[], &[ANNA]));
    assert_eq!(
        scene.master.drain(),
        [Action::Heartbeats { to: [BERT, CARL].into() }],
        "under the next leader"
    );

    add(&mut scene, DORA, false);
    scene.advance(1_000);
    assert_eq!(change_in_sync(&mut scene, &[ANNA], &[]), Some(([ANNA].into(), [DORA].into())));
}

#[test]
fn a_cluster_below_the_level_and_an_ordinary_member_refuse_it() {
    let refusal = |answer| match answer {
        Some(Answer::Refused(Refusal::Impossible(why))) => why,
        other => panic!("{other:?}"),
    };
    assert!(refusal(ask(&mut alone(EPHEMERAL_LEVEL - 1), member(BERT, 1), true)).contains("updated"));
    let mut scene = alone(EPHEMERAL_LEVEL);
    add(&mut scene, BERT, false);
    assert!(refusal(ask(&mut scene, member(BERT, 2), true)).contains("empty data folder"));
    assert!(is_void(&configure(&mut scene, [ClusterChange::Ephemeral(member(BERT, 2))])));

    add(&mut scene, CARL, true);
    assert_eq!(ask(&mut scene, member(CARL, 2), false), Some(Answer::Done));
    assert!(!scene.ledger.is_ephemeral(CARL), "the other way is open");
}

#[test]
fn it_is_removed_at_its_own_request_only() {
    let mut scene = alone(EPHEMERAL_LEVEL);
    add(&mut scene, BERT, true);
    add(&mut scene, CARL, false);
    scene.advance(500);
    for (gateway, node) in [(ANNA, BERT), (CARL, CARL)] {
        assert!(matches!(scene.call(gateway, Request::Forget { node }), Some(Answer::Refused(_))));
    }
    assert_eq!(scene.call(BERT, Request::Forget { node: BERT }), Some(Answer::Done));
    assert!(scene.ledger.member(BERT).is_none());
}

#[test]
fn a_lost_one_is_removed_and_gets_jobs_again_when_it_returns_in_the_same_session() {
    let mut scene = alone(EPHEMERAL_LEVEL);
    add(&mut scene, BERT, true);
    add(&mut scene, CARL, false);
    scene.advance(60_000);
    set_cut(&mut scene, BERT, true);
    set_cut(&mut scene, CARL, true);
    scene.advance(LIVENESS_MS + REPEAT_MS);
    assert!(scene.ledger.member(BERT).is_some(), "it may return yet");
    scene.advance(lost_ms(&scene));
    assert!(scene.ledger.member(BERT).is_none() && scene.ledger.member(CARL).is_some());

    set_cut(&mut scene, BERT, false);
    assert_eq!(ask(&mut scene, member(BERT, 1), true), Some(Answer::Done));
    scene.advance(2 * LIVENESS_MS);
    let job = scene.submit(spec("echo"));
    assert_eq!(scene.holder(job).map(|(node, _)| node), Some(BERT));
}

#[test]
fn it_stays_while_an_attempt_is_waited_for() {
    let mut scene = alone(EPHEMERAL_LEVEL);
    add(&mut scene, BERT, true);
    scene.advance(500);
    let mut patient = spec("echo");
    patient.extensions.lost_after = Some(LostAfter::Fixed(2 * lost_ms(&scene)));
    let job = scene.submit(patient);
    set_cut(&mut scene, BERT, true);
    scene.advance(lost_ms(&scene) + REPEAT_MS);
    assert_eq!((scene.state(job), scene.ledger.is_ephemeral(BERT)), (JobState::Running, true));
    scene.advance(lost_ms(&scene) + REPEAT_MS);
    assert_eq!((scene.state(job), scene.ledger.member(BERT)), (JobState::Queued, None));
}

#[test]
fn nodes_that_have_left_do_not_use_up_the_leaders_peers() {
    let mut scene = alone(EPHEMERAL_LEVEL);
    for id in (100..).take(PEERS).map(NodeId) {
        scene.workers.insert(id, Worker::new(1));
        scene.report(id);
        scene.workers.remove(&id);
    }
    assert_eq!(scene.master.peers.len(), PEERS);
    scene.advance(lost_ms(&scene));
    assert_eq!(scene.master.peers.len(), 1);
}

#[test]
fn the_names_of_the_last_that_left_are_kept() {
    let mut scene = alone(EPHEMERAL_LEVEL);
    let visit = |id| [ClusterChange::Ephemeral(member(id, 1)), ClusterChange::Leave(id)];
    configure(&mut scene, (2..).take(DEPARTED_NAMES + 1).map(NodeId).flat_map(visit));
    let ledger = through_snapshot(&scene.ledger, Ledger::default());
    assert_eq!([BERT, CARL].map(|id| ledger.name_of(id)), [BERT.to_string(), "carl".into()]);
}
