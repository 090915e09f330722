//! Log entries, one for each kind of command.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use fixtures::{Release, V0_1_0, V0_2_0};
use protocol::recodex::{Evaluation, RecodexCommand};
use protocol::{
    AttemptRef, Batch, ClusterChange, ClusterId, Command, CommandBatch, FailureReason, ForwardId,
    IfUnsatisfiable, JobExtensions, JobSpec, KeyLimits, LossCause, Member, Outcome, PlacementReason,
    RetryRule, submit,
};

use crate::{BOOT, JOB, NODE, OTHER_JOB, OTHER_NODE, WALL_MS};

pub(crate) const ATTEMPT: AttemptRef = AttemptRef { job: JOB, attempt: 2 };
pub(crate) const ORIGIN: ForwardId = ForwardId { gateway: NODE, boot: BOOT, number: 900, floor: 850 };

fn texts(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
}

fn files(name: &str) -> BTreeMap<String, Bytes> {
    BTreeMap::from([
        (name.to_string(), Bytes::from_static(&[0, 0xff, b'\n'])),
        ("b".to_string(), Bytes::new()),
    ])
}

/// A job with every field set that level 0 of the cluster has and the first release knew.
pub(crate) fn full_spec() -> JobSpec {
    JobSpec {
        class: "sh".to_string(),
        payload: Bytes::from_static("echo 'Grüße, 世界'".as_bytes()),
        args: vec!["-x".to_string(), "ä b".to_string()],
        env: texts(&[("LANG", "cs_CZ.UTF-8")]),
        stdin: Some(Bytes::from_static(b"line\n\0")),
        requires: texts(&[("env", "c|python"), ("threads", ">=8")]),
        cpu_milli: 1_500,
        memory_bytes: 512 << 20,
        priority: 9,
        submitter: "Zoë O'Neill <zoe@example.org>".to_string(),
        timeout_ms: Some(90_000),
        max_attempts: 5,
        max_lost: 7,
        retry_base_ms: 2_000,
        retry_max_ms: 60_000,
        labels: texts(&[("run", "17"), ("štítek", "žlutý")]),
        if_unsatisfiable: IfUnsatisfiable::Fail,
        extensions: JobExtensions {
            retry_of: Some(OTHER_JOB),
            quiet_limit_ms: Some(30_000),
            resources: BTreeMap::from([("gpu".to_string(), 500)]),
            limits: Some(KeyLimits {
                key: "licence".to_string(),
                concurrency: Some(2),
                rate: Some((100, 60_000)),
            }),
            retry: Some(RetryRule { on: RetryRule::REASONS.to_vec(), not_exit_codes: vec![2, 200] }),
            at_most_once: true,
            files: files("in/données.bin"),
            outputs: vec!["out.txt".to_string()],
            recodex: Some(Box::new(evaluation())),
            ..JobExtensions::default()
        },
    }
}

fn evaluation() -> Evaluation {
    let headers =
        [("env", "c"), ("hwgroup", "a|b")].map(|(name, value)| (name.to_string(), value.to_string()));
    Evaluation { id: "job-1".to_string(), headers: headers.to_vec(), frames: vec![14, 0], notify: true }
}

/// An outcome with every field set.
pub(crate) fn full_outcome() -> Outcome {
    Outcome {
        output_bytes: 5_000_000,
        truncated: true,
        stderr: Bytes::from_static("Warnung: früh\n".as_bytes()),
        exit_code: Some(0),
        signal: Some(15),
        error: Some("none".to_string()),
        cpu_ms: Some(1_234),
        memory_peak_bytes: Some(77 << 20),
        files: files("out.txt"),
        stderr_runs: Vec::new(),
        round: None,
        warnings: Vec::new(),
        stored_files: Vec::new(),
        ..Outcome::success(Bytes::from_static(&[0xff, 0xfe, b'o']))
    }
}

pub(crate) fn member() -> Member {
    Member {
        id: NODE,
        number: 2,
        boot: BOOT,
        name: "worker1".to_string(),
        http: "[::1]:3004".to_string(),
        link: "node.example:9991".to_string(),
        broker: "10.0.0.7:9990".to_string(),
    }
}

/// Checks an entry with these commands, which `first` was the first release to write.
pub(crate) fn check_commands(first: Release, name: &str, commands: Vec<Command>) {
    let entry = CommandBatch { clock_ms: 86_400_000, wall_ms: WALL_MS, term: 12, commands };
    let bytes = Bytes::from(first.check(&format!("entry: {name}"), &entry));
    // Nodes decode the log in this way: long payloads share the memory of the entry.
    for long_bytes in [0, 1_000] {
        assert_eq!(CommandBatch::read(&bytes, long_bytes).as_ref(), Ok(&entry), "{name}");
    }
}

pub(crate) fn submission(spec: JobSpec, key: Option<&str>) -> Command {
    Command::Submit {
        job: JOB,
        spec: Arc::new(spec),
        key: key.map(str::to_string),
        fingerprint: [0xa5; 32],
        origin: ORIGIN,
    }
}

#[test]
fn submissions_are_read() {
    check_commands(V0_1_0, "submit, every field", vec![submission(full_spec(), Some("schlüssel-1"))]);
    check_commands(V0_1_0, "submit, defaults", vec![submission(submit::defaults("echo"), None)]);
    let extensions = JobExtensions { retry_of: Some(OTHER_JOB), ..JobExtensions::default() };
    check_commands(
        V0_1_0,
        "submit, retry by hand",
        vec![submission(JobSpec { extensions, ..submit::defaults("echo") }, None)],
    );
    let batch = Batch {
        first: JOB,
        specs: vec![Arc::new(full_spec()), Arc::new(submit::defaults("hash"))],
        key: Some("batch".to_string()),
        fingerprint: [1; 32],
    };
    check_commands(V0_1_0, "batch", vec![Command::SubmitAll { batch: Arc::new(batch), origin: ORIGIN }]);
}

#[test]
fn commands_about_attempts_are_read() {
    let reasons = [
        PlacementReason::Only,
        PlacementReason::LeastLoaded { candidates: 3, score: 1_300 },
        PlacementReason::Prefetched { candidates: 2 },
        PlacementReason::RoundRobin { candidates: 4 },
    ];
    let assign =
        |why| Command::AssignWithReason { job: JOB, attempt: 2, node: NODE, boot: BOOT, reason: why };
    check_commands(V0_1_0, "assign", reasons.map(assign).to_vec());
    let finish =
        |outcome| Command::FinishByRule { job: JOB, attempt: 2, node: NODE, outcome: Arc::new(outcome) };
    check_commands(V0_1_0, "finish, every field", vec![finish(full_outcome())]);
    let small = Outcome { memory_peak_bytes: Some(1), ..Outcome::success(Bytes::from_static(b"out")) };
    check_commands(V0_1_0, "finish, without files", vec![finish(small)]);
    let failures = RetryRule::REASONS.map(|reason| finish(Outcome::failure(reason, "why".to_string())));
    check_commands(V0_1_0, "finish, failures", failures.to_vec());
    let causes = [
        LossCause::Silent,
        LossCause::Restarted,
        LossCause::Late,
        LossCause::WorkerGone,
        LossCause::NotStarted,
        LossCause::Abandoned,
    ];
    let requeue = |cause| Command::Requeue { job: JOB, attempt: 2, cause };
    check_commands(V0_1_0, "requeue", causes.map(requeue).to_vec());
    let causes = [LossCause::OutOfMemory, LossCause::Unsupervised];
    check_commands(V0_2_0, "requeue, newer causes", causes.map(requeue).to_vec());
}

#[test]
fn other_commands_about_jobs_are_read() {
    let commands = vec![
        Command::Cancel { job: JOB },
        Command::Expire { job: JOB, reason: FailureReason::Unsatisfiable },
        Command::Release { job: JOB },
        Command::Forget { after: 300, upto: 10_300 },
    ];
    check_commands(V0_1_0, "cancel, expire, release, forget", commands);
}

#[test]
fn commands_about_the_cluster_are_read() {
    let changes = [
        ClusterChange::Member(member()),
        ClusterChange::Open,
        ClusterChange::Leave(OTHER_NODE),
        ClusterChange::Drain { node: NODE, draining: true },
    ];
    check_commands(V0_1_0, "configure", changes.map(Command::Configure).to_vec());
    let recover = Command::Recover { epoch: 1, node: NODE, previous: ClusterId(u128::MAX - 1) };
    check_commands(V0_1_0, "recover", vec![recover]);
}

/// All ReCodEx commands.
pub(crate) fn recodex_commands() -> [RecodexCommand; 5] {
    [
        RecodexCommand::Freeze { frozen: true },
        RecodexCommand::Adopt { attempt: ATTEMPT, node: NODE, boot: BOOT },
        RecodexCommand::Withdraw { number: 800, job: JOB },
        RecodexCommand::Notify { text: "disk voll: größer".to_string() },
        RecodexCommand::Delivered { number: 5 },
    ]
}

#[test]
fn orders_of_recodex_are_read() {
    check_commands(
        V0_1_0,
        "recodex",
        recodex_commands().map(|command| Command::Recodex { command, origin: ORIGIN }).to_vec(),
    );
}
