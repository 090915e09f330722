//! Members with diverged ledgers: which of them must stop.

use super::electing::change_in_sync;
use super::scene::*;
use crate::Action;
use alloc::vec::Vec;
use protocol::NodeId;
use protocol::limits::REPORT_MS;

const AT: u64 = 999;

/// Node anna leads bert and carl. The arguments are their digests at the same checkpoint, or `None` before it.
fn compared(anna: u64, bert: Option<u64>, carl: Option<u64>) -> Scene {
    let mut scene = Scene::with_slots(&[1, 1, 1]);
    scene.settings.me = ANNA;
    scene.promote();
    change_in_sync(&mut scene, &[ANNA, BERT, CARL], &[]);
    scene.outputs.clear();
    for (id, digest) in [(BERT, bert), (CARL, carl)].repeat(2) {
        match digest {
            Some(digest) if digest == anna => scene.master.on_equal_ledger(id, AT),
            Some(_) => _ = scene.master.on_other_ledger(id, AT),
            None => {}
        }
    }
    scene.advance(REPORT_MS);
    scene
}

fn stopped(scene: &Scene) -> Vec<NodeId> {
    scene.workers.iter().filter(|(_, worker)| worker.diverged == Some(AT)).map(|(id, _)| *id).collect()
}

#[test]
fn whoever_differs_from_a_majority_has_to_stop() {
    let scene = compared(7, Some(7), Some(8));
    assert_eq!(stopped(&scene), [CARL]);
    assert_eq!(scene.outputs, [Action::Diverged { node: CARL, index: AT }], "said once");
}

#[test]
fn a_leader_that_differs_from_a_majority_stops_itself() {
    let scene = compared(7, Some(8), Some(8));
    assert_eq!(stopped(&scene), []);
    assert!(scene.outputs.contains(&Action::LeaderDiverged { index: AT }));
}

#[test]
fn where_no_majority_is_known_nobody_stops() {
    let scene = compared(7, None, Some(8));
    assert_eq!(stopped(&scene), []);
    assert_eq!(scene.outputs, [Action::Diverged { node: CARL, index: AT }]);
}

#[test]
fn equal_ledgers_are_nothing_to_speak_of() {
    let scene = compared(7, Some(7), Some(7));
    assert_eq!((stopped(&scene), scene.outputs.len()), (Vec::new(), 0));
}

#[test]
fn agreement_before_the_difference_proves_nothing() {
    let mut scene = compared(7, Some(7), None);
    assert!(!scene.master.on_other_ledger(CARL, AT + 1), "the leader may be the one that is wrong");
    scene.master.on_equal_ledger(CARL, AT);
    scene.master.on_equal_ledger(BERT, AT + 1);
    assert!(scene.master.on_other_ledger(CARL, AT + 5));
}
