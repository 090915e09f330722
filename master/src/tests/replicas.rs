//! Each rule for choosing the replicas, and the limits of members.

use alloc::vec::Vec;

use protocol::limits::{MEMBERS, REPLICAS_MAX};
use protocol::{Answer, ClusterChange, Command, CommandBatch, LedgerStatus, NodeId, Refusal, Request};

use super::electing::{config_with, requested_change};
use super::scene::*;

fn ids(numbers: &[u64]) -> Vec<NodeId> {
    numbers.iter().copied().map(NodeId).collect()
}

fn configure(scene: &mut Scene, changes: impl Iterator<Item = ClusterChange>) {
    let commands = changes.map(Command::Configure).collect();
    scene.apply(&CommandBatch { clock_ms: scene.ledger.clock_ms(), wall_ms: WALL_MS, term: 5, commands });
}

/// Nine members at this level, with three voters and five replicas wanted. Node 1 leads. All forward, and have their whole history.
fn nine(level: u16) -> Scene {
    let mut scene = Scene::with_slots(&[1; 9]);
    configure(&mut scene, [ClusterChange::Level(level)].into_iter());
    (scene.settings.me, scene.settings.level) = (ANNA, level);
    for worker in scene.workers.values_mut() {
        worker.ledger =
            LedgerStatus { complete_index: Some(u64::MAX), forwards: true, ..LedgerStatus::default() };
    }
    scene.promote();
    scene.advance(500);
    scene
}

fn status(scene: &mut Scene, node: u64) -> &mut LedgerStatus {
    &mut scene.workers.get_mut(&NodeId(node)).unwrap().ledger
}

/// The learners that the leader wants after this time with the voters 1 to 3 and these learners, of which some are silent.
fn wanted_learners(scene: &mut Scene, seconds: u64, learners: &[u64], silent: &[u64]) -> Vec<u64> {
    let heard: Vec<u64> = (1..=9).filter(|node| !silent.contains(node)).collect();
    scene.workers.iter_mut().for_each(|(id, worker)| worker.cut = silent.contains(&id.0));
    let mut wanted = None;
    for _ in 0..seconds {
        scene.advance(1_000);
        wanted = requested_change(scene, &config_with(&ids(&[1, 2, 3]), &ids(learners), &ids(&heard)));
    }
    wanted.map_or(learners.to_vec(), |(_, learners)| learners.iter().map(|id| id.0).collect())
}

#[test]
fn below_level_two_every_member_is_a_replica() {
    assert_eq!(wanted_learners(&mut nine(1), 1, &[4, 5], &[]), [4, 5, 6, 7, 8, 9]);
    assert_eq!(wanted_learners(&mut nine(2), 1, &[4, 5], &[]), [4, 5]);
}

#[test]
fn a_surplus_replica_leaves_when_no_request_reads_its_ledger() {
    let mut scene = nine(2);
    status(&mut scene, 7).forwards = false;
    status(&mut scene, 8).is_in_use = true;
    status(&mut scene, 9).is_wanted = true;
    assert_eq!(wanted_learners(&mut scene, 2, &[4, 5, 6, 7, 8, 9], &[]), [4, 7, 8, 9]);
    let forwarding = scene.workers.iter().filter(|(_, worker)| worker.summary.is_some());
    assert_eq!(forwarding.map(|(id, _)| id.0).collect::<Vec<_>>(), [5, 6, 7, 8]);
}

#[test]
fn a_lost_replica_leaves_only_after_its_successor_has_the_whole_history() {
    let mut scene = nine(2);
    assert_eq!(wanted_learners(&mut scene, 9, &[4, 5], &[4]), [4, 5]);
    assert_eq!(wanted_learners(&mut scene, 3, &[4, 5], &[4]), [4, 5, 6]);
    // With gaps, and with a whole history from before it entered.
    for complete_index in [None, Some(1)] {
        status(&mut scene, 6).complete_index = complete_index;
        assert_eq!(wanted_learners(&mut scene, 2, &[4, 5, 6], &[4]), [4, 5, 6]);
        assert!(scene.workers[&NodeId(6)].summary.is_some());
    }
    status(&mut scene, 6).complete_index = Some(scene.ledger.applied());
    assert_eq!(wanted_learners(&mut scene, 1, &[4, 5, 6], &[4]), [5, 6]);
    assert!(scene.workers[&NodeId(6)].summary.is_none());
}

#[test]
fn vacancies_are_filled_two_at_a_time_and_full_disks_come_last() {
    let mut scene = nine(2);
    scene.settings.replicas = 8;
    scene.workers.get_mut(&DORA).unwrap().load.disk_free_bytes = 1 << 20;
    scene.promote();
    assert_eq!(wanted_learners(&mut scene, 1, &[], &[5]), [6, 7]);
    status(&mut scene, 6).complete_index = None;
    assert_eq!(wanted_learners(&mut scene, 1, &[6, 7], &[5]), [6, 7, 8]);
}

#[test]
fn a_node_beyond_the_limit_is_refused_and_voters_are_still_replaced() {
    for (level, limit) in [(1, REPLICAS_MAX), (2, MEMBERS)] {
        let mut scene = nine(level);
        let join = |id: usize| Request::Join { member: member(NodeId(id as u64), 1), level };
        configure(&mut scene, (10..limit as u64).map(|id| ClusterChange::Member(member(NodeId(id), 1))));
        assert_eq!(scene.call(BERT, join(limit)), Some(Answer::Done));
        let Some(Answer::Refused(Refusal::Impossible(why))) = scene.call(BERT, join(limit + 1)) else {
            panic!("a node beyond {limit} is not refused");
        };
        assert!(why.contains(&std::format!("has {limit} members")), "{why}");

        // 0.2.0 has let more nodes join than consensus takes.
        configure(&mut scene, (2_000..2_010).map(|id| ClusterChange::Member(member(NodeId(id), 1))));
        let learners = wanted_learners(&mut scene, 12, &[4, 5], &[3]);
        assert!(!learners.contains(&4) && learners.len() + 3 <= REPLICAS_MAX, "{learners:?}");
    }
}
