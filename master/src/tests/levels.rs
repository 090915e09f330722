//! The level of the cluster, which rises once all nodes are updated.

use super::scene::*;
use crate::limits::LEADERS;
use crate::{Action, Ledger, Master};
use alloc::vec::Vec;
use protocol::limits::LIVENESS_MS;
use protocol::{Answer, ClusterChange, Command, NodeId, Refusal, Request};

fn update(scene: &mut Scene, node: NodeId, level: u16) {
    let worker = scene.workers.get_mut(&node).unwrap();
    worker.restart();
    worker.level = level;
    let request = Request::Join { member: member(node, worker.boot), level };
    assert_eq!(scene.call(node, request), Some(Answer::Done));
}

/// Whom the leader has named as outdated since the last call.
fn outdated(scene: &mut Scene) -> Vec<Vec<NodeId>> {
    let outputs = core::mem::take(&mut scene.outputs).into_iter();
    outputs
        .filter_map(|output| if let Action::Outdated { nodes } = output { Some(nodes) } else { None })
        .collect()
}

#[test]
fn the_level_rises_once_the_last_node_is_updated_and_until_then_the_others_are_named() {
    let mut scene = Scene::with_slots(&[1, 1, 1]);
    scene.advance(2_000);
    assert!(outdated(&mut scene).is_empty(), "no update is going on");
    update(&mut scene, ANNA, 2);
    scene.advance(5_000);
    assert_eq!(outdated(&mut scene), [[BERT, CARL]], "once");
    update(&mut scene, BERT, 2);
    update(&mut scene, CARL, 1);
    scene.advance(5_000);
    assert_eq!(
        (scene.ledger.level(), outdated(&mut scene)),
        (1, Vec::from([Vec::from([CARL])])),
        "the lowest of all"
    );
    update(&mut scene, CARL, 2);
    scene.advance(1_500);
    assert_eq!(scene.ledger.level(), 2);
}

#[test]
fn a_silent_member_keeps_the_level_from_rising_until_it_is_removed() {
    let mut scene = Scene::with_slots(&[1, 1, 1]);
    update(&mut scene, CARL, 1);
    scene.workers.get_mut(&CARL).unwrap().cut = true;
    scene.advance(LIVENESS_MS);
    update(&mut scene, ANNA, 1);
    update(&mut scene, BERT, 1);
    scene.advance(5_000);
    assert_eq!((scene.ledger.level(), outdated(&mut scene).last()), (0, Some(&Vec::from([CARL]))));
    let leave = Command::Configure(ClusterChange::Leave(CARL));
    scene.apply(&protocol::CommandBatch { clock_ms: 0, wall_ms: 0, term: 5, commands: [leave].into() });
    scene.advance(1_500);
    assert_eq!(scene.ledger.level(), 1);
}

#[test]
fn a_new_leader_asks_all_nodes_again() {
    let mut scene = Scene::with_slots(&[1, 1]);
    update(&mut scene, ANNA, 1);
    scene.workers.get_mut(&BERT).unwrap().cut = true;
    scene.promote();
    scene.advance(LIVENESS_MS - 500);
    assert_eq!((scene.ledger.level(), outdated(&mut scene).len()), (0, 0), "nothing is known about it yet");
    scene.advance(1_500);
    assert_eq!((scene.ledger.level(), outdated(&mut scene)), (0, Vec::from([Vec::from([BERT])])));
}

#[test]
fn a_program_below_the_level_cannot_join() {
    let mut scene = Scene::with_slots(&[1]);
    update(&mut scene, ANNA, 2);
    scene.advance(1_500);
    scene.workers.insert(DORA, Worker::new(1));
    let refused = scene.call(DORA, Request::Join { member: member(DORA, 1), level: 1 });
    let Some(Answer::Refused(Refusal::Impossible(why))) = refused else { panic!("{refused:?}") };
    let expected =
        "dora cannot join: a newer program is needed: the cluster was updated to a version after 0.2";
    assert!(why.starts_with(expected), "{why}");
    assert_eq!(scene.call(DORA, Request::Join { member: member(DORA, 1), level: 2 }), Some(Answer::Done));
}

#[test]
fn a_new_cluster_begins_with_the_level_of_its_founder() {
    let scene = Scene::with_slots(&[]);
    let settings = crate::MasterSettings { level: 3, ..scene.settings };
    let mut ledger = Ledger::new();
    let entry = Master::take_over(settings.clone(), &ledger, 1).proposal(&ledger, 0).unwrap();
    assert_eq!(entry.commands[0], Command::Configure(ClusterChange::Level(3)), "before it takes jobs");
    ledger.apply(1, &entry);
    assert!((ledger.level(), ledger.is_open()) == (3, true));
    assert_eq!(Master::take_over(settings, &ledger, 2).proposal(&ledger, 0), None);
}

#[test]
fn the_ledger_remembers_the_last_leaders_once_each() {
    let mut scene = Scene::with_slots(&[1, 1]);
    let lead = |term, silent_ms| protocol::CommandBatch {
        clock_ms: 0,
        wall_ms: 1_000 * term,
        term,
        commands: [Command::Configure(ClusterChange::Lead { node: ANNA, silent_ms })].into(),
    };
    for term in 10..10 + LEADERS as u64 + 5 {
        scene.apply(&lead(term, Some(50)));
        // A repeated entry of the term, or one of an earlier one, changes nothing.
        scene.apply(&lead(term, None));
        scene.apply(&lead(term - 1, None));
    }
    let terms: Vec<u64> = scene.ledger.leaders().iter().map(|leader| leader.term).collect();
    assert_eq!(terms, (15..15 + LEADERS as u64).collect::<Vec<_>>());
    let newest = scene.ledger.leaders().last().unwrap();
    assert_eq!((newest.name.as_str(), newest.silent_ms), ("anna", Some(50)));
    assert_eq!(through_snapshot(&scene.ledger, Ledger::new()).leaders(), scene.ledger.leaders());
}
