//! Messages of one node's core, between its state machines and to the outside.

use std::collections::BTreeMap;

use master::MasterSettings;
use protocol::{Boot, Envelope, JobId, Load, Member, NodeId, Offer, Request, ToMaster, ToNode, WorkerReport};

use crate::{AnswerTimeouts, CoreSettings, Input, NodeCore, Output};

const WALL_MS: u64 = 1_700_000_000_000;

fn settings() -> CoreSettings {
    let address = |port: u16| format!("127.0.0.1:{port}");
    CoreSettings {
        nonce: 1,
        is_ephemeral: false,
        member: Member {
            id: NodeId(1),
            number: 0,
            boot: Boot(1),
            name: "one".to_string(),
            http: address(3002),
            link: address(9991),
            broker: address(9990),
        },
        founder: NodeId(1),
        seed: 1,
        heartbeat_ticks: 2,
        election_ticks: 10,
        offer: Offer::default(),
        answer_timeouts: AnswerTimeouts { default_ms: 2_000, by_class: BTreeMap::new() },
        recodex_timeout_ms: 4_000,
        master: MasterSettings { max_offers: 1, ..MasterSettings::new(NodeId(1), 50) },
        ledger_limits: master::LedgerLimits::default(),
        mutant: None,
    }
}

/// Processes all inputs, with a disk that syncs at once. Returns the other outputs.
fn process(core: &mut NodeCore) -> Vec<Output> {
    let mut done = Vec::new();
    loop {
        let outputs = core.process(WALL_MS);
        if outputs.is_empty() {
            return done;
        }
        for output in outputs {
            match output {
                Output::Write(write) => core.handle(Input::Synced(write.number), WALL_MS),
                other => done.push(other),
            }
        }
    }
}

fn leader() -> NodeCore {
    leader_with(settings())
}

fn leader_with(settings: CoreSettings) -> NodeCore {
    let mut core = NodeCore::open(settings, None, Vec::new()).expect("these settings are good");
    for _ in 0..100 {
        core.handle(Input::Tick, WALL_MS);
        process(&mut core);
        if core.is_master() {
            return core;
        }
    }
    panic!("a sole voter leads within five seconds");
}

fn report(core: &NodeCore, session: u64, number: u64) -> Input {
    let report = WorkerReport {
        number,
        last_answer: 0,
        held: Vec::new(),
        unsettled: Vec::new(),
        returned: Vec::new(),
        offer: Offer::default(),
        load: Load::default(),
        checkpoint: None,
        waiting: Vec::new(),
        progress: Vec::new(),
        pools: Vec::new(),
        level: protocol::LEVEL,
        wall_ms: 0,
    };
    let (from, boot, term) = (NodeId(2), Boot(1), core.term());
    Input::ToMaster(Envelope { from, boot, session, term, body: ToMaster::Report(report.into()) })
}

/// Regression test. The leader handled reports of an ended session and of the next one in one iteration, and sent all
/// answers in the new session. The worker then ignored the right answers, because their numbers were lower, and lost
/// its attempts.
#[test]
fn an_answer_leaves_in_the_session_of_its_report() {
    let mut core = leader();
    for (session, number) in [(1, 7), (1, 8), (2, 1)] {
        let input = report(&core, session, number);
        core.handle(input, WALL_MS);
    }
    assert_eq!(answers(process(&mut core)), [(1, 7, 1), (1, 8, 2), (2, 1, 1)]);
}

/// Regression test. Answers that a leader held back during a leadership check were sent in the next session, with the
/// same effect.
#[test]
fn a_leader_in_doubt_keeps_no_answers_for_another_session() {
    let mut core = leader();
    core.handle(Input::LoopLate, WALL_MS);
    for (session, number) in [(1, 7), (1, 8), (2, 1)] {
        let input = report(&core, session, number);
        core.handle(input, WALL_MS);
    }
    assert_eq!(answers(process(&mut core)), [(2, 1, 1)]);
}

fn submit(core: &mut NodeCore, jobs: std::ops::Range<u128>) {
    for job in jobs {
        let spec = std::sync::Arc::new(protocol::submit::defaults("echo"));
        let request = Request::Submit { job: JobId(job), spec, key: None, fingerprint: [0; 32] };
        core.handle(Input::Request { request_id: job as u64, request }, WALL_MS);
    }
}

/// Processes all inputs without syncing the disk. Returns the number of the last write if any write has an entry.
fn write(core: &mut NodeCore) -> Option<u64> {
    let mut written = None;
    let mut has_entry = false;
    loop {
        let outputs = core.process(WALL_MS);
        if outputs.is_empty() {
            return written.filter(|_| has_entry);
        }
        for output in outputs {
            if let Output::Write(write) = output {
                written = Some(write.number);
                has_entry |= !write.entries.is_empty();
            }
        }
    }
}

fn settled_leader() -> NodeCore {
    settled(leader())
}

/// Runs the core until it is a member itself and has no work of its own left.
fn settled(mut core: NodeCore) -> NodeCore {
    for _ in 0..100 {
        core.handle(Input::Tick, WALL_MS);
        process(&mut core);
    }
    assert!(core.ledger().is_open() && core.is_batching().is_none());
    core
}

/// Returns a leader that is writing an entry of four submissions while a fifth waits, the number of the write, and
/// the next job id.
fn leader_with_four_under_way() -> (NodeCore, u64, u128) {
    let mut core = settled_leader();
    for job in (1..).step_by(4).take(100) {
        submit(&mut core, job..job + 4);
        let number = write(&mut core).expect("four submissions are an entry");
        // By now, early delays in vain no longer cause later ones to be skipped.
        if job > 80 {
            submit(&mut core, job + 4..job + 5);
            assert_eq!(
                (write(&mut core), core.has_enough_uncommitted()),
                (None, true),
                "one entry at a time"
            );
            return (core, number, job + 5);
        }
        core.handle(Input::Synced(number), WALL_MS);
        assert_eq!(write(&mut core), None);
    }
    unreachable!("the eightieth job is among the first hundred entries")
}

#[test]
fn half_of_those_who_were_answered_are_waited_for_before_the_next_entry() {
    let (mut core, number, next) = leader_with_four_under_way();
    let before = core.ledger().open_jobs();
    core.handle(Input::Synced(number), WALL_MS);
    assert_eq!(write(&mut core), None, "four were answered and may ask again");
    assert!(core.is_batching().is_some() && !core.has_enough_uncommitted(), "so the body listens");
    submit(&mut core, next..next + 1);
    assert_eq!(write(&mut core), None);
    submit(&mut core, next + 1..next + 2);
    let number = write(&mut core).expect("all three go together");
    assert_eq!((core.is_batching(), core.ledger().open_jobs()), (None, before + 4));
    core.handle(Input::Synced(number), WALL_MS);
    core.process(WALL_MS);
    assert_eq!(core.ledger().open_jobs(), before + 7);
}

#[test]
fn nobody_waits_for_others_longer_than_the_body_lets_them_nor_than_a_tick() {
    for end in [Input::BatchReady, Input::Tick] {
        let (mut core, number, _) = leader_with_four_under_way();
        core.handle(Input::Synced(number), WALL_MS);
        assert_eq!(write(&mut core), None);
        core.handle(end, WALL_MS);
        assert!(write(&mut core).is_some() && core.is_batching().is_none(), "it goes alone");
    }
}

/// Commands of the leader itself answer no client or worker.
#[test]
fn assignments_are_not_counted_among_those_who_were_answered() {
    let offer = Offer { slots: 64, classes: ["echo".to_string()].into(), ..Offer::default() };
    let mut core = settled(leader_with(CoreSettings { offer, ..settings() }));
    for job in (1..60).step_by(6) {
        submit(&mut core, job..job + 4);
        let number = write(&mut core).expect("four submissions are an entry");
        core.handle(Input::Synced(number), WALL_MS);
        assert_eq!(write(&mut core), None);
        assert!(core.worker().held().count() >= 4, "they run here");
        let waits = core.is_batching().is_some();
        submit(&mut core, job + 4..job + 6);
        let number = write(&mut core).expect("two are half of four");
        core.handle(Input::Synced(number), WALL_MS);
        core.process(WALL_MS);
        if waits {
            return;
        }
    }
    panic!("those who come in crowds are waited for");
}

/// A full entry has no reason to wait for more commands.
#[test]
fn a_whole_entry_is_not_held_back() {
    let (mut core, number, next) = leader_with_four_under_way();
    let bytes = bytes::Bytes::from(vec![7; master::limits::ENTRY_FULL_BYTES]);
    let spec = protocol::JobSpec { payload: bytes, ..protocol::submit::defaults("echo") };
    let request = Request::Submit {
        job: JobId(next),
        spec: std::sync::Arc::new(spec),
        key: None,
        fingerprint: [0; 32],
    };
    core.handle(Input::Synced(number), WALL_MS);
    assert_eq!(write(&mut core), None);
    core.handle(Input::Request { request_id: next as u64, request }, WALL_MS);
    assert!(write(&mut core).is_some() && core.is_batching().is_none());
}

#[test]
fn a_large_batch_counts_as_heavy_and_single_jobs_of_the_same_size_do_not() {
    let mut core = settled_leader();
    let spec = protocol::JobSpec { payload: vec![7; 10_000].into(), ..protocol::submit::defaults("echo") };
    let spec = std::sync::Arc::new(spec);
    for job in 1..=50 {
        let request =
            Request::Submit { job: JobId(job), spec: spec.clone(), key: None, fingerprint: [0; 32] };
        core.handle(Input::Request { request_id: job as u64, request }, WALL_MS);
    }
    let number = write(&mut core).expect("an entry");
    assert!(core.has_large_unapplied());
    assert_eq!(core.last_heavy_index, 0);
    core.handle(Input::Synced(number), WALL_MS);
    process(&mut core);

    let batch =
        protocol::Batch { first: JobId(100), specs: vec![spec; 200], key: None, fingerprint: [0; 32] };
    core.handle(Input::Request { request_id: 100, request: Request::SubmitAll(batch) }, WALL_MS);
    write(&mut core).expect("an entry");
    assert!(core.last_heavy_index > core.ledger.applied());
}

#[test]
fn one_who_asks_alone_never_waits() {
    let mut core = settled_leader();
    for job in 1..10 {
        submit(&mut core, job..job + 1);
        let number = write(&mut core).expect("at once");
        core.handle(Input::Synced(number), WALL_MS);
        assert_eq!((write(&mut core), core.is_batching()), (None, None));
    }
}

/// For each answer to a report: its session, the number of the report, and its own number.
fn answers(outputs: Vec<Output>) -> Vec<(u64, u64, u64)> {
    let answer = |output| match output {
        Output::ToNode { envelope: Envelope { session, body: ToNode::Expected(answered), .. }, .. } => {
            Some((session, answered.report, answered.number))
        }
        _ => None,
    };
    outputs.into_iter().filter_map(answer).collect()
}

/// Starts a node on the log of a sole voter, whose program knows levels up to `written`. Returns why it must stop, if it must.
fn reopened(written: u16, known: u16) -> Option<String> {
    let with_level =
        |level| CoreSettings { master: MasterSettings { level, ..settings().master }, ..settings() };
    let mut core = NodeCore::open(with_level(written), None, Vec::new()).expect("these settings are good");
    let (mut hard, mut entries) = (None, Vec::new());
    while core.ledger().level() < written {
        core.handle(Input::Tick, WALL_MS);
        for output in core.process(WALL_MS) {
            if let Output::Write(write) = output {
                hard = write.hard.or(hard);
                entries.extend(write.entries);
                core.handle(Input::Synced(write.number), WALL_MS);
            }
        }
    }
    let mut core = NodeCore::open(with_level(known), hard, entries).expect("the log is good");
    (0..100).find_map(|_| {
        core.handle(Input::Tick, WALL_MS);
        let fatal = |output| if let Output::Fatal(why) = output { Some(why) } else { None };
        process(&mut core).into_iter().find_map(fatal)
    })
}

#[test]
fn a_program_ends_on_the_log_of_a_higher_level_and_says_why() {
    assert_eq!(reopened(2, 2), None);
    let why = "a newer program is needed: the cluster was updated to a version after 0.2";
    assert_eq!(reopened(2, 1).as_deref(), Some(why));
}

#[test]
fn uv_is_reported_while_the_node_has_it_and_only_from_its_level_on() {
    for (level, is_reported) in [(4, false), (5, true)] {
        let mut settings = settings();
        (settings.master.level, settings.offer.slots) = (level, 1);
        let mut core = leader_with(settings);
        for has_uv in [true, false] {
            core.handle(Input::Uv(has_uv), WALL_MS);
            for _ in 0..100 {
                core.handle(Input::Tick, WALL_MS);
                process(&mut core);
            }
            assert_eq!(core.roster()[0].offer.has_uv(), has_uv && is_reported);
        }
    }
}

#[test]
fn isolation_and_images_are_reported_only_from_their_level_on() {
    for (level, is_reported) in [(2, false), (3, true)] {
        let mut settings = settings();
        (settings.master.level, settings.offer.slots) = (level, 1);
        settings.offer.set_protection(true, ["torch".to_string()].into());
        let mut core = leader_with(settings);
        for _ in 0..100 {
            core.handle(Input::Tick, WALL_MS);
            process(&mut core);
        }
        let offer = core.roster()[0].offer.clone();
        assert_eq!(
            (offer.slots, offer.isolates(), offer.images().count() == 1),
            (1, is_reported, is_reported)
        );
    }
}
