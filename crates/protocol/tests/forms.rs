//! Log entries of earlier versions stay readable forever.

use std::sync::Arc;

use bytes::Bytes;
use protocol::recodex::{self, RecodexCommand};
use protocol::{
    AttemptRef, Batch, BatchCounts, BatchRecord, BatchRound, Boot, CallLoss, CallSubject, CatchUp, Command,
    CommandBatch, FactKind, FailureReason, FinalJob, Fire, ForwardId, IfUnsatisfiable, JobExtensions, JobId,
    JobSpec, JobState, NodeId, Outcome, Overlap, OwedCall, PlacementReason, RecentSlot, Refusal, RoundStart,
    Schedule, ScheduleOrder, ScheduleSpec, SlotOutcome, WantedEnd, Webhook, codec, submit,
};

fn bytes(hex: &str) -> Vec<u8> {
    let hex = hex.trim();
    (0..hex.len() / 2).filter_map(|i| u8::from_str_radix(&hex[2 * i..2 * i + 2], 16).ok()).collect()
}

fn pairs(name: &str) -> std::collections::BTreeMap<String, String> {
    [(name.to_owned(), format!("{name} value"))].into()
}

/// A job with all fields of the first version set.
fn first() -> JobSpec {
    JobSpec {
        payload: Bytes::from_static(b"payload"),
        args: vec!["one".to_owned(), "two".to_owned()],
        env: pairs("env"),
        stdin: Some(Bytes::from_static(b"stdin")),
        requires: pairs("requires"),
        cpu_milli: 500,
        memory_bytes: 1 << 28,
        priority: 9,
        submitter: "anna".to_owned(),
        timeout_ms: Some(90_000),
        max_attempts: 5,
        max_lost: 7,
        retry_base_ms: 2_000,
        retry_max_ms: 60_000,
        labels: pairs("label"),
        if_unsatisfiable: IfUnsatisfiable::Fail,
        extensions: JobExtensions { retry_of: Some(JobId(7)), ..JobExtensions::default() },
        ..submit::defaults("sh")
    }
}

#[test]
fn a_job_whose_time_has_come_is_written_briefly() {
    assert_eq!(codec::encode(&Command::Ready { job: JobId(5) }), [14, 5]);
}

#[test]
fn calls_to_webhooks_and_their_command_keep_their_bytes() {
    let settle = Command::SettleCalls { delivered: vec![5, 6], lost: vec![(7, CallLoss::Forgotten)] };
    assert_eq!(codec::encode(&settle), [19, 2, 5, 6, 1, 7, 2]);
    let webhook = Arc::new(Webhook { url: "a".into(), on: Vec::new(), body: None });
    let about = CallSubject::Job(JobId(8));
    let call = OwedCall { number: 1, about, position: 2, epoch: 3, owed_ms: 4, webhook };
    assert_eq!(codec::encode(&call), [1, 0, 8, 2, 3, 4, 1, b'a', 0, 0]);
}

#[test]
fn schedules_and_their_commands_keep_their_bytes() {
    let origin = ForwardId { gateway: NodeId(3), boot: Boot(2), number: 9, floor: 4 };
    let order = ScheduleOrder::Pause { name: "a".into() };
    assert_eq!(codec::encode(&Command::Schedule { order, origin }), [15, 1, 1, b'a', 3, 2, 9, 4]);
    let order = ScheduleOrder::PauseUntil { name: "a".into(), until_ms: 7 };
    let timed = Command::Schedule { order, origin };
    assert_eq!((codec::encode(&timed), timed.level()), (vec![15, 5, 1, b'a', 7, 3, 2, 9, 4], 2));
    let (name, started_by) = ("a".into(), "b".into());
    let order = ScheduleOrder::RunBy { name, job: JobId(8), key: None, fingerprint: [1; 32], started_by };
    let by_hand = Command::Schedule { order, origin };
    let bytes = [&[15, 6, 1, b'a', 8, 0][..], &[1; 32], &[1, b'b', 3, 2, 9, 4]].concat();
    assert_eq!((codec::encode(&by_hand), by_hand.level()), (bytes, 5));
    let fire = Fire { name: "a".into(), change: 5, after_ms: 6, upto_ms: 7, slots: vec![7], missed: 0 };
    assert_eq!(codec::encode(&Command::Fire(fire)), [16, 1, b'a', 5, 6, 7, 1, 7, 0]);

    let job = Arc::new(submit::defaults("echo"));
    let spec = ScheduleSpec {
        name: "a".into(),
        cron: "b".into(),
        timezone: "c".into(),
        overlap: Overlap::Queue,
        catch_up: CatchUp::All,
        job: Arc::clone(&job),
    };
    let schedule = Schedule {
        paused: true,
        waiting: vec![7],
        last_job: Some(JobId(8)),
        missed: 9,
        recent: vec![RecentSlot { at_ms: 5, outcome: SlotOutcome::Waits(JobId(8)) }],
        ..Schedule::new(Arc::new(spec), None, 5, 6)
    };
    let parts = [
        &[1, b'a', 1, b'b', 1, b'c', 1, 2][..],
        &codec::encode(&job),
        &[0, 5, 1, 6, 1, 7, 1, 8, 9, 1, 5, 2, 8],
    ];
    assert_eq!(codec::encode(&schedule), parts.concat());
    assert_eq!(codec::decode(&parts.concat()), Ok(schedule));
}

#[test]
fn batches_and_their_commands_keep_their_bytes() {
    let origin = ForwardId { gateway: NodeId(3), boot: Boot(2), number: 9, floor: 4 };
    let cancel = Command::CancelBatch { batch: JobId(5), origin };
    assert_eq!(codec::encode(&cancel), [18, 5, 3, 2, 9, 4]);
    let spec = Arc::new(submit::defaults("echo"));
    let jobs = Batch { first: JobId(6), specs: vec![Arc::clone(&spec)], key: None, fingerprint: [7; 32] };
    let start = RoundStart::First { name: "a".into(), webhooks: Vec::new() };
    let round = BatchRound { batch: JobId(5), start, has_final: true, jobs: jobs.clone() };
    let parts = [&[17, 5, 0, 1, b'a', 0, 1][..], &codec::encode(&jobs), &[3, 2, 9, 4]];
    assert_eq!(codec::encode(&Command::SubmitBatch { round: Arc::new(round), origin }), parts.concat());
    assert_eq!(codec::encode(&RoundStart::Retry { ended: 2 }), [1, 2]);
    assert_eq!(codec::encode(&Refusal::BatchOpen { batch: JobId(5) }), [15, 5]);

    let counts = BatchCounts { open: 1, succeeded: 2, failed: 3, cancelled: 4 };
    let ended = FactKind::BatchEnded { batch: JobId(5), round: 6, state: JobState::Failed, counts };
    assert_eq!(codec::encode(&ended)[1..], [5, 6, 5, 1, 2, 3, 4]);
    let record = BatchRecord {
        steps: Vec::new(),
        submitter: None,
        id: JobId(5),
        name: "a".into(),
        order: 6,
        round: 7,
        counts,
        final_job: Some(FinalJob { job: JobId(8), on: WantedEnd::Ended, end: Some(JobState::Failed) }),
        jobs: (JobId(9), 10),
        retried: Arc::new([(JobId(11), JobId(12))].into()),
        unsuccessful: Arc::new([(JobId(13), JobState::Cancelled)].into()),
        webhooks: Vec::new(),
        submitted_wall_ms: 16,
        started_wall_ms: 17,
        finished_wall_ms: Some(18),
        ending: None,
    };
    let bytes =
        [5, 1, b'a', 6, 7, 1, 2, 3, 4, 1, 8, 2, 1, 5, 9, 10, 1, 11, 12, 1, 13, 6, 0, 16, 17, 1, 18, 0];
    assert_eq!(codec::encode(&record), bytes);
    assert_eq!(codec::decode(&bytes), Ok(record));
}

#[test]
fn a_final_failure_keeps_its_bytes() {
    let (job, attempt, node) = (JobId(5), 2, NodeId(3));
    let outcome = Arc::new(Outcome::failure(FailureReason::Exit, "x".to_owned()));
    let command = Command::FinishFinal { job, attempt, node, outcome: Arc::clone(&outcome) };
    assert_eq!(codec::encode(&command), [&[20, 5, 2, 3][..], &codec::encode(&outcome)].concat());
}

#[test]
fn a_refusal_for_an_unknown_parent_keeps_its_bytes() {
    assert_eq!(codec::encode(&Refusal::Unsettled { parent: JobId(5) }), [14, 5]);
}

fn entry(specs: Vec<JobSpec>) -> CommandBatch {
    let origin = ForwardId { gateway: NodeId(3), boot: Boot(2), number: 9, floor: 4 };
    let submits = specs.iter().enumerate().map(|(index, spec)| Command::Submit {
        job: JobId(100 + index as u128),
        spec: Arc::new(spec.clone()),
        key: Some("key".to_owned()),
        fingerprint: [7; 32],
        origin,
    });
    let batch = Batch {
        first: JobId(200),
        specs: specs.iter().cloned().map(Arc::new).collect(),
        key: None,
        fingerprint: [8; 32],
    };
    let commands = submits.chain([Command::SubmitAll { batch: Arc::new(batch), origin }]).collect();
    CommandBatch { clock_ms: 5, wall_ms: 1_700_000_000_000, term: 2, commands }
}

#[test]
fn an_entry_written_by_the_first_version_reads_back_and_is_written_alike() {
    let expected = entry(vec![first(), submit::defaults("echo")]);
    let given = bytes(include_str!("fixtures/entry-1.hex"));
    assert_eq!(codec::decode::<CommandBatch>(&given), Ok(expected.clone()));
    assert_eq!(codec::encode(&expected), given);
    for long_bytes in [0, 1_000] {
        assert_eq!(CommandBatch::read(&given.clone().into(), long_bytes), Ok(expected.clone()));
    }
    for cut in 0..given.len() {
        assert!(CommandBatch::read(&Bytes::copy_from_slice(&given[..cut]), 0).is_err(), "{cut} bytes of it");
    }
    assert!(CommandBatch::read(&[&given[..], &[0]].concat().into(), 0).is_err(), "a byte more");
}

/// The same job with extensions of the second version.
fn second() -> JobSpec {
    let first_spec = first();
    JobSpec {
        extensions: JobExtensions { quiet_limit_ms: Some(60_000), ..first_spec.extensions.clone() },
        ..first_spec
    }
}

#[test]
fn an_entry_with_a_quiet_limit_reads_back_and_is_written_alike() {
    let quiet = JobExtensions { quiet_limit_ms: Some(1), ..JobExtensions::default() };
    let expected = entry(vec![second(), JobSpec { extensions: quiet, ..submit::defaults("echo") }]);
    let hex: String = codec::encode(&expected).iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(hex, include_str!("fixtures/entry-2.hex").trim(), "what is in logs is there for ever");
    assert_eq!(codec::decode::<CommandBatch>(&bytes(&hex)), Ok(expected));
}

#[test]
fn what_gives_and_ends_attempts_now_has_a_form_that_stays() {
    let (job, attempt, node) = (JobId(100), 1, NodeId(3));
    let reason = PlacementReason::LeastLoaded { candidates: 3, score: 300 };
    let outcome = Arc::new(Outcome::failure(FailureReason::Exit, "x".to_owned()));
    let commands = vec![
        Command::AssignWithReason { job, attempt, node, boot: Boot(2), reason },
        Command::FinishByRule { job, attempt, node, outcome },
    ];
    let expected = CommandBatch { clock_ms: 5, wall_ms: 7, term: 2, commands };
    let given = bytes(
        "05070202 0b64010302 0103ac02 0c640103 0100 00000000 0000 010178 0000".replace(' ', "").as_str(),
    );
    assert_eq!(codec::encode(&expected), given, "what is in logs is there for ever");
    assert_eq!(codec::decode::<CommandBatch>(&given), Ok(expected));
}

#[test]
fn an_evaluation_and_every_order_of_recodex_have_a_form_that_stays() {
    let headers = vec![("env".to_owned(), "c".to_owned()), ("hwgroup".to_owned(), "a|b".to_owned())];
    let frames = [Bytes::from_static(b"http://f/a.zip"), Bytes::from_static(b"http://f/r.zip")];
    let evaluation = recodex::job("job1".to_owned(), headers, &frames, true, 3);
    let (attempt, origin) = (
        AttemptRef { job: JobId(100), attempt: 1 },
        ForwardId { gateway: NodeId(3), boot: Boot(2), number: 9, floor: 4 },
    );
    let recodex_commands = [
        RecodexCommand::Freeze { frozen: true },
        RecodexCommand::Adopt { attempt, node: NodeId(3), boot: Boot(2) },
        RecodexCommand::Withdraw { number: 8, job: JobId(100) },
        RecodexCommand::Notify { text: "x".to_owned() },
        RecodexCommand::Delivered { number: 5 },
    ];
    let mut expected = entry(vec![evaluation]);
    expected.commands.extend(recodex_commands.map(|command| Command::Recodex { command, origin }));
    let hex: String = codec::encode(&expected).iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(hex, include_str!("fixtures/entry-3.hex").trim(), "what is in logs is there for ever");
    assert_eq!(codec::decode::<CommandBatch>(&bytes(&hex)), Ok(expected));
}

#[test]
fn a_correction_of_time_keeps_its_bytes() {
    let command = Command::CorrectTime { wall_ms: 5 };
    assert_eq!((codec::encode(&command), command.level()), (vec![21, 5], 2));
}

#[test]
fn an_adjustment_keeps_its_bytes() {
    use protocol::{Adjustment, FactKind, Request};
    let (job, origin) = (JobId(5), ForwardId { gateway: NodeId(1), boot: Boot(2), number: 4, floor: 3 });
    let all = [Adjustment::Hold, Adjustment::Release, Adjustment::Priority(7)];
    assert_eq!(codec::encode(&all), [0, 1, 2, 7]);
    let adjustment = Adjustment::Release;
    let command = Command::Adjust { job, adjustment, origin };
    assert_eq!((codec::encode(&command), command.level()), (vec![22, 5, 1, 1, 2, 4, 3], 2));
    assert_eq!(codec::encode(&Request::Adjust { job, adjustment }), [11, 5, 1]);
    assert_eq!(codec::encode(&FactKind::Adjusted { job, adjustment, priority_before: 4 }), [26, 5, 1, 4]);
    assert_eq!(codec::encode(&Refusal::Running { job }), [16, 5]);
}

#[test]
fn names_of_nodes_and_listed_items_keep_their_bytes() {
    let none = JobExtensions::default;
    let items = vec![protocol::step::ListedItem { name: "i".to_owned(), is_file: true }];
    for (job, stored) in [
        (JobExtensions { nodes: vec!["a".to_owned()], ..none() }, &[2, 1, 44, 1, 1, b'a'][..]),
        (JobExtensions { exclude_nodes: vec!["b".to_owned()], ..none() }, &[2, 1, 45, 1, 1, b'b']),
        (JobExtensions { items, ..none() }, &[2, 1, 46, 1, 1, b'i', 1]),
        (JobExtensions { create_folders: true, ..none() }, &[2, 1, 47]),
    ] {
        assert_eq!((codec::encode(&job), job.level()), (stored.to_vec(), 4));
        assert_eq!(codec::decode::<JobExtensions>(stored).ok(), Some(job));
    }
}

#[test]
fn the_names_with_the_role_own_keep_their_bytes() {
    let change = protocol::ClusterChange::OwnNames(Arc::new(["a".to_string()].into()));
    assert_eq!(codec::encode(&change), [8, 1, 1, b'a']);
    assert_eq!(Command::Configure(change).level(), 4);
}
