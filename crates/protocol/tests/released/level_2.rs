//! What level 2 of the cluster added: fields of jobs and results, commands, and messages of the broker link.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use fixtures::V0_3_0;
use protocol::{
    Adjustment, Answer, ClusterChange, ClusterId, ClusterSummary, Command, Dispatch, FailureReason, FileKind,
    FileSum, Fire, Forward, JobExtensions, JobSpec, JobState, LedgerStatus, Outcome, Refusal, Request,
    ScheduleOrder, StderrRun, StoredFile, ToMaster, ToNode, WorkerReport, WorkerSummary,
};

use crate::commands::{ATTEMPT, ORIGIN, check_commands, full_outcome, member, submission};
use crate::level_1::{full_spec_of_level_1, with};
use crate::links::{envelope, expected_attempts, report};
use crate::{JOB, NODE, OTHER_NODE, WALL_MS};

pub(crate) const ADJUSTMENTS: [Adjustment; 3] =
    [Adjustment::Hold, Adjustment::Release, Adjustment::Priority(9)];

/// A file of each kind.
fn stored_files() -> Vec<StoredFile> {
    let kinds = [
        ("", FileKind::Stdin),
        (".", FileKind::Archive),
        ("bin/run", FileKind::Executable),
        ("scéna.blend", FileKind::Plain),
    ];
    let file = |((name, kind), byte): ((&str, FileKind), u8)| StoredFile {
        name: name.to_string(),
        kind,
        sum: FileSum([byte; 32]),
        bytes: 5 << 30,
    };
    kinds.into_iter().zip(0xa0..).map(file).collect()
}

/// A job with every field set.
pub(crate) fn full_spec_of_level_2() -> JobSpec {
    let extensions = JobExtensions {
        user: "zoë".to_string(),
        client_env: BTreeMap::from([("VIRTUAL_ENV".to_string(), "/srv/prostředí".to_string())]),
        node_home: true,
        whole_output: true,
        clock_lead_ms: 3_600_000,
        nice: 19,
        held: true,
        stored_files: stored_files(),
        ..full_spec_of_level_1().extensions
    };
    JobSpec { extensions, ..full_spec_of_level_1() }
}

/// An outcome with every field set.
pub(crate) fn full_outcome_of_level_2() -> Outcome {
    let stderr_runs = vec![
        StderrRun { after_output_bytes: 0, bytes: 9 },
        StderrRun { after_output_bytes: 70_000, bytes: 6 },
    ];
    Outcome { stderr_runs, stored_files: stored_files().split_off(1), ..full_outcome() }
}

fn timed_pause() -> ScheduleOrder {
    ScheduleOrder::PauseUntil { name: "záloha".to_string(), until_ms: WALL_MS + 7_200_000 }
}

fn check_new_commands(name: &str, commands: Vec<Command>) {
    let levels: Vec<u16> = commands.iter().map(Command::level).collect();
    assert!(levels.iter().all(|level| *level == 2), "older programs must never see {name}: {levels:?}");
    check_commands(V0_3_0, name, commands);
}

#[test]
fn jobs_with_new_fields_are_read() {
    check_new_commands("submit, every field of level 2", vec![submission(full_spec_of_level_2(), Some("k"))]);
    let (none, all) = (JobExtensions::default, full_spec_of_level_2().extensions);
    let jobs = [
        JobExtensions { user: all.user, ..none() },
        JobExtensions { client_env: all.client_env, ..none() },
        JobExtensions { node_home: true, ..none() },
        JobExtensions { whole_output: true, ..none() },
        JobExtensions { clock_lead_ms: all.clock_lead_ms, ..none() },
        JobExtensions { nice: all.nice, ..none() },
        JobExtensions { held: true, ..none() },
        JobExtensions { stored_files: all.stored_files, ..none() },
    ];
    check_new_commands(
        "submit, one field of level 2",
        jobs.map(|extensions| submission(with(extensions), None)).into(),
    );
}

#[test]
fn results_with_new_fields_are_read() {
    let finish =
        |outcome| Command::FinishByRule { job: JOB, attempt: 2, node: NODE, outcome: Arc::new(outcome) };
    let (none, all) = (|| Outcome::success(Bytes::new()), full_outcome_of_level_2());
    check_new_commands("finish, every field of level 2", vec![finish(all.clone())]);
    let outcomes = [
        Outcome { stderr_runs: all.stderr_runs, ..none() },
        Outcome { stored_files: all.stored_files, ..none() },
    ];
    check_new_commands("finish, one field of level 2", outcomes.map(finish).into());
}

#[test]
fn final_failures_are_read() {
    let failure = |code, error: &str| Outcome {
        exit_code: Some(code),
        ..Outcome::failure(FailureReason::Exit, error.to_string())
    };
    let no_command = failure(127, "exit code 127");
    // The leader recognises this failure by the words of the worker.
    let too_large = failure(0, "with \"out\" its output files are over the limit of 1048576 bytes");
    assert!(no_command.lacks_command() && too_large.is_over_limit());
    let finish =
        |outcome| Command::FinishFinal { job: JOB, attempt: 2, node: NODE, outcome: Arc::new(outcome) };
    check_new_commands("final failures", [no_command, too_large].map(finish).into());
}

#[test]
fn other_new_commands_are_read() {
    let adjust = |adjustment| Command::Adjust { job: JOB, adjustment, origin: ORIGIN };
    check_new_commands("adjustments", ADJUSTMENTS.map(adjust).into());
    check_new_commands("corrected time", vec![Command::CorrectTime { wall_ms: WALL_MS - 3_600_000 }]);
    check_new_commands("forget files", vec![Command::ForgetFiles { upto: 10_300 }]);
    check_new_commands("pause with an end", vec![Command::Schedule { order: timed_pause(), origin: ORIGIN }]);
}

#[test]
fn older_commands_with_new_meanings_are_read() {
    let fire = |upto_ms| {
        let name = "záloha".to_string();
        vec![Command::Fire(Fire {
            name,
            change: 70_000,
            after_ms: WALL_MS,
            upto_ms,
            slots: Vec::new(),
            missed: 0,
        })]
    };
    check_commands(V0_3_0, "end of a pause", fire(WALL_MS + 7_199_999));
    check_commands(V0_3_0, "corrected schedule", fire(WALL_MS - 3_600_000));
    check_commands(
        V0_3_0,
        "no node left to try",
        vec![Command::Expire { job: JOB, reason: FailureReason::Exit }],
    );
    check_commands(V0_3_0, "level 2", vec![Command::Configure(ClusterChange::Level(2))]);
}

#[test]
fn messages_to_the_leader_are_read() {
    let spec = Arc::new(full_spec_of_level_2());
    let requests = [
        (
            "submit, every field of level 2",
            Request::Submit { job: JOB, spec, key: None, fingerprint: [5; 32] },
        ),
        ("pause with an end", Request::Schedule(timed_pause())),
        ("forget jobs", Request::ForgetJobs { after: 300, upto: 10_300 }),
        ("forget files", Request::ForgetFiles { upto: 10_300 }),
    ];
    let adjustments = ADJUSTMENTS.map(|adjustment| Request::Adjust { job: JOB, adjustment });
    for (name, request) in ["hold", "release", "priority"].into_iter().zip(adjustments).chain(requests) {
        let message = ToMaster::Forward(Forward { number: 900, floor: 850, request });
        V0_3_0.check(&format!("to leader: {name}"), &envelope(message));
    }
    let result = ToMaster::Result { attempt: ATTEMPT, outcome: Arc::new(full_outcome_of_level_2()) };
    V0_3_0.check("to leader: result, every field of level 2", &envelope(result));
    let ledgers = [
        LedgerStatus { complete_index: Some(4_096), is_wanted: true, forwards: false, is_in_use: true },
        LedgerStatus { complete_index: None, is_wanted: false, forwards: true, is_in_use: true },
    ];
    let reported =
        |ledger| ToMaster::ReportWithLedger(Box::new(WorkerReport { level: 2, ..report() }), ledger);
    V0_3_0.check("to leader: reports with a ledger", &ledgers.map(reported).map(envelope).to_vec());
}

#[test]
fn messages_to_a_node_are_read() {
    let dispatch = Dispatch { attempt: ATTEMPT, term: 11, spec: Arc::new(full_spec_of_level_2()) };
    V0_3_0.check("to node: dispatch, every field of level 2", &envelope(ToNode::Dispatch(dispatch)));
    let answer = Answer::Refused(Refusal::Running { job: JOB });
    V0_3_0.check("to node: the job runs", &envelope(ToNode::Forwarded { number: 900, answer }));
    let cluster = ClusterSummary {
        index: 4_096,
        level: 2,
        is_open: true,
        jobs: BTreeMap::from([
            (JobState::Queued, 300),
            (JobState::Blocked, 1),
            (JobState::Succeeded, 70_000),
        ]),
        webhook_calls: 5,
        members: 40,
        members_alive: 39,
        voters: vec![OTHER_NODE, NODE],
        replicas: vec![member()],
        lacks_disk_space: true,
        lacks_memory: false,
        closed_classes: BTreeSet::from(["sh".to_string()]),
        former_clusters: vec![ClusterId(u128::MAX - 1)],
    };
    let summaries = [
        WorkerSummary { cluster: Arc::new(cluster), member: Some(member()), is_drained: true },
        WorkerSummary { cluster: Arc::default(), member: None, is_drained: false },
    ];
    let told = |summary| ToNode::ExpectedWithSummary(expected_attempts(), Box::new(summary));
    V0_3_0.check("to node: summaries", &summaries.map(told).map(envelope).to_vec());
}
