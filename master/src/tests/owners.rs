//! What level 4 keeps submitters from: schedules outside the sandbox, more than their share, time beyond their limit.

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use protocol::limits::SUBMITTER_SCHEDULES;
use protocol::people::PeopleChange;
use protocol::{Answer, ClusterChange, Command, CommandBatch, JobId, JobSpec, Quota, Refusal};

use super::quotas::limit;
use super::released::{put, retry_of_schedule, script_of, set_role};
use super::scene::*;
use super::schedules::fire;
use crate::{Effect, Ledger};

fn at_level(level: u16) -> Book {
    let mut book = Book::new();
    book.apply(Command::Configure(ClusterChange::Level(level)));
    book
}

/// Returns why the schedule is refused.
fn store(book: &mut Book, name: &str, job: JobSpec) -> Option<String> {
    let command = put(book, name, job);
    match book.apply(command).pop() {
        Some(Effect::Decided { answer: Answer::Done, .. }) => None,
        Some(Effect::Decided { answer: Answer::Refused(Refusal::Impossible(why)), .. }) => Some(why),
        other => panic!("{other:?}"),
    }
}

fn is_isolated(ledger: &Ledger, name: &str) -> bool {
    ledger.schedule(name).unwrap().spec.job.extensions.isolated
}

#[test]
fn the_schedules_of_a_member_with_the_default_role_own_are_bounded() {
    let mut book = at_level(protocol::accounts::RULES_LEVEL);
    let own_unless = Some(Arc::new(["in-file".into()].into()));
    let rules = protocol::accounts::AccountRules { own_unless, ..Default::default() };
    book.apply(Command::Configure(ClusterChange::AccountRules(Arc::new(rules))));
    set_role(&mut book, "person", "submit");
    for (name, is_bounded) in [("member", true), ("in-file", false), ("person", false), ("", false)] {
        for number in 0..SUBMITTER_SCHEDULES {
            assert_eq!(store(&mut book, &format!("{name}-{number}"), script_of(name)), None);
        }
        assert_eq!(
            store(&mut book, &format!("{name}-more"), script_of(name)).is_some(),
            is_bounded,
            "{name}"
        );
    }
}

#[test]
fn a_lowered_role_isolates_the_schedules_for_good_and_loses_no_time() {
    let mut book = at_level(4);
    store(&mut book, "backup", script_of("eva"));
    store(&mut book, "other", script_of("max"));
    book.clock_ms = 2_000;
    let on_its_way = Command::Fire(fire(&book, &[2_000]));
    set_role(&mut book, "eva", "own");
    book.apply(on_its_way);
    let made = book.ledger.queued().next().expect("the job of the time");
    assert!(book.job(made.0).spec.extensions.isolated && !is_isolated(&book.ledger, "other"));
    store(&mut book, "from-a-late-gateway", script_of("eva"));
    assert!(is_isolated(&book.ledger, "from-a-late-gateway"));
    let origin = book.origin();
    book.apply(Command::People { change: PeopleChange::Remove { name: "eva".into() }, origin });
    assert!(is_isolated(&book.ledger, "backup"));
}

#[test]
fn the_rise_to_level_4_isolates_the_schedules_of_roles_that_were_lowered_before() {
    let mut book = at_level(3);
    store(&mut book, "backup", script_of("eva"));
    set_role(&mut book, "eva", "own");
    book.apply(Command::Configure(ClusterChange::Level(4)));
    assert!(is_isolated(&book.ledger, "backup"));
}

#[test]
fn the_leader_writes_the_names_of_its_token_file_from_level_4_on() {
    let mut scene = Scene::with_slots(&[1]);
    let raise = |scene: &mut Scene, level| {
        let commands = [Command::Configure(ClusterChange::Level(level))].into();
        scene.apply(&CommandBatch { clock_ms: 0, wall_ms: WALL_MS, term: 5, commands });
        scene.process();
    };
    let only = |name: &str| Arc::new([String::from(name)].into());
    raise(&mut scene, 3);
    scene.master.set_own_names(&scene.ledger, only("eva"));
    scene.process();
    assert!(!scene.ledger.has_role_own("eva"));
    raise(&mut scene, 4);
    assert!(scene.ledger.has_role_own("eva"));

    scene.master.set_own_names(&scene.ledger, only("max"));
    scene.master.set_own_names(&scene.ledger, only("eva"));
    scene.process();
    assert_eq!(scene.ledger.own_names, only("eva"), "a change that is taken back at once");

    scene.settings.own_names = only("a");
    scene.promote();
    let first = scene.master.proposal(&scene.ledger, WALL_MS).unwrap();
    scene.apply(&first);
    assert!(scene.ledger.pieces().any(|piece| piece == [31, 1, 1, b'a']), "the piece keeps its bytes");
    assert_eq!(through_snapshot(&scene.ledger, Ledger::new()).own_names, only("a"));
}

#[test]
fn whoever_has_limits_or_the_role_own_gets_a_share_of_the_bytes_and_keeps_what_is_stored() {
    let sized = |submitter, bytes| JobSpec { payload: alloc::vec![7; bytes].into(), ..script_of(submitter) };
    let bounds: [fn(&mut Book); 3] = [
        |book| set_role(book, "eva", "own"),
        |book| drop(book.apply(Command::Configure(ClusterChange::OwnNames(Arc::new(["eva".into()].into()))))),
        |book| limit(book, Quota { running: Some(1), ..Quota::default() }),
    ];
    for bound in bounds {
        let mut book = at_level(4);
        for name in ["a", "b", "c"] {
            assert_eq!(store(&mut book, name, sized("eva", 3 << 20)), None);
        }
        bound(&mut book);
        let why = store(&mut book, "d", script_of("eva")).expect("a refusal");
        assert!(why.starts_with("the schedules of eva together have at most 8MiB"), "{why}");
        assert_eq!(store(&mut book, "of-ci", sized("ci", 9 << 20)), None);
        assert!(store(&mut book, "of-ci", script_of("eva")).is_some(), "nor by a change of the owner");
        assert!(store(&mut book, "a", sized("eva", (3 << 20) + 1)).is_some());
        assert_eq!(store(&mut book, "a", JobSpec { priority: 1, ..sized("eva", 3 << 20) }), None);
        assert_eq!(store(&mut book, "a", script_of("eva")), None);
        assert_eq!(store(&mut book, "d", sized("eva", 1 << 20)), None);
    }
}

#[test]
fn the_share_also_bounds_the_number_of_schedules() {
    let mut book = at_level(4);
    set_role(&mut book, "eva", "own");
    let puts: Vec<Command> =
        (0..=SUBMITTER_SCHEDULES).map(|k| put(&mut book, &format!("s{k}"), script_of("eva"))).collect();
    book.apply_all(puts);
    assert_eq!(book.ledger.schedules().len(), SUBMITTER_SCHEDULES);
    assert_eq!(store(&mut book, "s0", JobSpec { payload: "longer".into(), ..script_of("eva") }), None);
    assert_eq!(store(&mut book, "of-max", script_of("max")), None);
}

#[test]
fn the_grace_ends_30_s_after_the_time_limit_of_the_submitter() {
    let mut book = at_level(4);
    limit(&mut book, Quota { timeout_ms: Some(600_000), ..Quota::default() });
    let cases = [
        ("eva", None, 3_600_000, Some(630_000)),
        ("eva", Some(599_000), 3_600_000, Some(630_000)),
        ("eva", None, 30_000, None),
        ("eva", Some(60_000), 300_000, None),
        ("ci", Some(600_000), 3_600_000, None),
    ];
    for (id, (submitter, timeout_ms, grace_ms, kill_after_ms)) in (1..).zip(cases) {
        let mut job = JobSpec { timeout_ms, ..script_of(submitter) };
        job.extensions.kill_grace_ms = Some(grace_ms);
        // As in the retry of a job that had another limit.
        job.extensions.kill_after_ms = Some(1);
        book.submit(id, job);
        let stored = &book.job(id).spec.extensions;
        assert_eq!((stored.kill_grace_ms, stored.kill_after_ms), (Some(grace_ms), kill_after_ms), "{id}");
    }
}

#[test]
fn only_a_retry_of_its_owner_holds_up_a_schedule() {
    let mut book = at_level(4);
    store(&mut book, "backup", script_of("ops"));
    let last_job = |book: &Book| book.ledger.schedule("backup").unwrap().last_job;
    book.submit(1, retry_of_schedule("backup", "eva"));
    assert_eq!(last_job(&book), None);
    book.submit(2, retry_of_schedule("backup", "ops"));
    assert_eq!(last_job(&book), Some(JobId(2)));
}
