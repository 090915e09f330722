//! Placement in a cluster whose jobs run under the accounts of their submitters.

use protocol::accounts::{LEVEL, RULES_LEVEL, header_of};
use protocol::limits::REPORT_MS;
use protocol::{
    ClusterChange, Command, CommandBatch, JobSpec, JobState, LACKS_FOLDER_HEADER, LACKS_HEADER, NodeId,
};

use super::explaining::text;
use super::released::{put, script_of, set_role};
use super::scene::*;
use crate::Ledger;

/// A leader without slots, and two workers that serve `sh`.
fn cluster(level: u16) -> Scene {
    let mut scene = Scene::with_slots(&[0, 4, 4]);
    for (id, worker) in &mut scene.workers {
        worker.level = level;
        worker.offer.classes.insert("sh".into());
        worker.offer.set_name(alloc::format!("{id}"));
    }
    let level = Command::Configure(ClusterChange::Level(level));
    scene.apply(&CommandBatch { clock_ms: 0, wall_ms: WALL_MS, term: 5, commands: [level].into() });
    scene.advance(2 * REPORT_MS);
    scene
}

fn set_accounts(scene: &mut Scene, node: NodeId) {
    scene.workers.get_mut(&node).unwrap().offer.set_accounts_group("lab".into());
    scene.advance(2 * REPORT_MS);
}

fn job_of(submitter: &str) -> JobSpec {
    let mut job = JobSpec { submitter: submitter.into(), ..spec("sh") };
    job.extensions.workdir = Some("/home/anna".into());
    job
}

#[test]
fn what_one_account_lacks_holds_up_no_equal_job_of_another() {
    for (header, value, why) in [
        (LACKS_FOLDER_HEADER, "/home/anna", "has the folder /home/anna"),
        (LACKS_HEADER, "an account named ben", "under the account ben: they lack an account named ben"),
    ] {
        let mut scene = cluster(LEVEL);
        for worker in scene.workers.values_mut() {
            worker.offer.set_accounts_group("lab".into());
            worker.offer.headers.insert(header_of("ben", header), [value.into()].into());
        }
        scene.advance(2 * REPORT_MS);
        let jobs = ["ben", "ben", "anna", "anna", "anna"].map(|name| scene.forward_job(job_of(name)));
        scene.advance(2 * REPORT_MS);
        assert_eq!(jobs.map(|job| scene.state(job) == JobState::Running), [false, false, true, true, true]);
        assert!(text(&scene, jobs[0]).contains(why), "{}", text(&scene, jobs[0]));

        scene.workers.get_mut(&CARL).unwrap().offer.headers.remove(&header_of("ben", header));
        scene.advance(2 * REPORT_MS);
        assert_eq!(scene.holder(jobs[1]).map(|(node, _)| node), Some(CARL));
    }
}

#[test]
fn a_node_without_accounts_gets_no_programs_also_from_a_leader_that_has_not_heard_the_others() {
    let mut scene = cluster(LEVEL);
    set_accounts(&mut scene, CARL);
    let jobs = [(); 5].map(|()| scene.submit(job_of("anna")));
    assert_eq!(scene.held(), [0, 0, 4]);
    let built_in = scene.submit(spec("echo"));
    assert_eq!(scene.holder(built_in).map(|(node, _)| node), Some(BERT));

    assert!(scene.ledger.pieces().any(|piece| piece == [33]), "the piece keeps its bytes");
    assert!(through_snapshot(&scene.ledger, Ledger::new()).accounts.is_on);
    scene.promote();
    scene.report(BERT);
    scene.process();
    assert_eq!(scene.state(jobs[4]), JobState::Queued);

    scene.workers.get_mut(&CARL).unwrap().offer.headers.remove("understudy.accounts");
    scene.advance(2 * REPORT_MS);
    assert!(!scene.ledger.accounts.is_on);
    assert_eq!(scene.holder(jobs[4]).map(|(node, _)| node), Some(BERT));
}

#[test]
fn below_level_6_the_ledger_hears_nothing_of_accounts() {
    let mut scene = cluster(LEVEL - 1);
    let digest = scene.ledger.digest();
    set_accounts(&mut scene, CARL);
    assert!(!scene.ledger.accounts.is_on && scene.ledger.digest() == digest);
    let change = Command::Configure(ClusterChange::Accounts(true));
    assert_eq!(change.level(), LEVEL);
    assert!(protocol::codec::encode(&change).ends_with(&[10, 1]), "the command keeps its bytes");
}

#[test]
fn the_schedules_of_the_role_own_are_isolated_only_without_accounts() {
    let mut book = Book::new();
    book.apply(Command::Configure(ClusterChange::Level(LEVEL)));
    book.apply(Command::Configure(ClusterChange::Accounts(true)));
    set_role(&mut book, "eva", "own");
    let command = put(&mut book, "backup", script_of("eva"));
    book.apply(command);
    let is_isolated = |book: &Book| book.ledger.schedule("backup").unwrap().spec.job.extensions.isolated;
    assert!(!is_isolated(&book));
    book.apply(Command::Configure(ClusterChange::Accounts(false)));
    assert!(is_isolated(&book));
}

#[test]
fn from_level_7_the_classes_of_accounts_stay_recorded_while_their_node_is_unheard() {
    for level in [RULES_LEVEL - 1, RULES_LEVEL] {
        let mut scene = cluster(level);
        scene.workers.get_mut(&CARL).unwrap().offer.classes.insert("render".into());
        set_accounts(&mut scene, CARL);
        let has_class = |ledger: &Ledger| ledger.accounts.rules.classes.contains("render");
        scene.promote();
        scene.report(BERT);
        scene.process();
        assert_eq!(has_class(&through_snapshot(&scene.ledger, Ledger::new())), level == RULES_LEVEL);

        scene.workers.get_mut(&CARL).unwrap().offer.classes.remove("render");
        scene.advance(2 * REPORT_MS);
        assert!(!has_class(&scene.ledger));
    }
}
