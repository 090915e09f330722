//! What level 5 of the cluster added: fields of jobs and results, commands, flow control, and headers of nodes.

use std::sync::Arc;

use fixtures::V0_6_0;
use protocol::chunk_rounds::{ItemCounts, RoundEnd};
use protocol::closed_folders::{self, ClosedFolder, Denied};
use protocol::leader_headers::BatchPause;
use protocol::workdir_id::{self, FileSystem, Holder, SeenFolder, WorkdirId};
use protocol::{
    Advantage, ClusterChange, Command, Comparison, Dispatch, JobExtensions, NodeFigures, Offer, Outcome,
    Packages, PlacementReason, ScheduleOrder, ToMaster, ToNode, hung_folders,
};

use crate::commands::{ATTEMPT, ORIGIN, check_commands, submission};
use crate::level_1::with;
use crate::level_3::{full_outcome_of_level_3, full_spec_of_level_3};
use crate::links::envelope;
use crate::{BOOT, JOB, NODE, OTHER_JOB, OTHER_NODE};

const WORKDIR: &str = "/srv/dílna";

fn check_new_commands(name: &str, commands: Vec<Command>) {
    for command in &commands {
        assert_eq!(command.level(), 5, "older programs must never see {command:?}");
    }
    check_commands(V0_6_0, name, commands);
}

fn folder_id(file_system: FileSystem) -> WorkdirId {
    let seen = SeenFolder { machine: "a5".repeat(8), file_system, inode: 70_000, kernel_stamp: u64::MAX - 5 };
    let mut id = WorkdirId::new(WORKDIR, "node.example".to_string(), seen);
    id.holders = vec![Holder { node: "worker1".to_string(), is_local: true }];
    id.excluded = vec!["worker2".to_string()];
    id.is_by_path = file_system == FileSystem::Unknown;
    id
}

fn outcome_of_round() -> Arc<Outcome> {
    let mut outcome = full_outcome_of_level_3();
    let counts = ItemCounts { succeeded: 300, failed_in_a_row: 2 };
    outcome.round = Some(RoundEnd { counts, retry_pause_ms: Some(1_500) });
    outcome.lasting_files = ["snímky".to_string()].into();
    Arc::new(outcome)
}

#[test]
fn jobs_with_new_fields_are_read() {
    let packages = Packages {
        requirements: "--no-index\nsix==1.17.0\n".to_string(),
        python: Some(">=3.11".to_string()),
        preferred_python: Some("3.12".to_string()),
    };
    let mut spec = full_spec_of_level_3();
    spec.extensions = JobExtensions {
        failed_on: vec![OTHER_NODE, NODE],
        exclude: vec!["*.tmp".to_string(), "části/".to_string()],
        carried: Some(outcome_of_round()),
        workdir_id: Some(Arc::new(folder_id(FileSystem::Shared))),
        packages: Some(Arc::new(packages)),
        shares_packages: true,
        ..spec.extensions
    };
    check_new_commands("submit, every field of level 5", vec![submission(spec.clone(), Some("k"))]);

    let all = spec.extensions.clone();
    let none = JobExtensions::default;
    let single = [
        JobExtensions { failed_on: all.failed_on, ..none() },
        JobExtensions { exclude: all.exclude, ..none() },
        JobExtensions { carried: all.carried, ..none() },
        JobExtensions { workdir_id: all.workdir_id, ..none() },
        JobExtensions { packages: all.packages, ..none() },
        JobExtensions { shares_packages: all.shares_packages, ..none() },
    ];
    let submissions = single.map(|extensions| submission(with(extensions), None));
    check_new_commands("submit, each field of level 5 alone", submissions.to_vec());

    let dispatch = Dispatch { attempt: ATTEMPT, term: 11, spec: Arc::new(spec) };
    V0_6_0.check("to node: dispatch, every field of level 5", &envelope(ToNode::Dispatch(dispatch)));
}

#[test]
fn the_ids_of_folders_in_submissions_are_read() {
    for file_system in [FileSystem::Local, FileSystem::Shared, FileSystem::Unknown] {
        let id = folder_id(file_system);
        V0_6_0.check(&format!("id of a folder: {file_system:?}"), &id.text());
        assert_eq!(WorkdirId::parse(&id.text()), Some(id));
    }
}

#[test]
fn results_of_rounds_are_read() {
    let finish = Command::FinishByRule { job: JOB, attempt: 2, node: NODE, outcome: outcome_of_round() };
    check_new_commands("finish of a round", vec![finish]);
    let result = ToMaster::Result { attempt: ATTEMPT, outcome: outcome_of_round() };
    V0_6_0.check("to leader: result, every field of level 5", &envelope(result));
}

#[test]
fn new_commands_are_read() {
    let chosen = NodeFigures {
        cpu_percent: 200,
        memory_percent: 40,
        slots_used: 1,
        slots: 300,
        sent: 2,
        cpu_pressure_percent: 3,
        memory_pressure_percent: 4,
    };
    let comparison = Comparison {
        advantage: Advantage::MostTime,
        candidates: 300,
        chosen,
        runner_up: OTHER_NODE,
        runner_up_figures: NodeFigures { slots: 8, ..chosen },
    };
    let reasons = [PlacementReason::OnlyWithFigures(chosen), PlacementReason::Compared(comparison)];
    let assign = |reason| Command::AssignWithReason { job: JOB, attempt: 2, node: NODE, boot: BOOT, reason };
    check_new_commands("assign, reasons of level 5", reasons.map(assign).to_vec());
    let order = ScheduleOrder::RunBy {
        name: "záloha".to_string(),
        job: JOB,
        key: Some("k".to_string()),
        fingerprint: [0xa5; 32],
        started_by: "zoë".to_string(),
    };
    check_new_commands("run of a schedule by a person", vec![Command::Schedule { order, origin: ORIGIN }]);
    check_commands(V0_6_0, "level 5", vec![Command::Configure(ClusterChange::Level(5))]);
}

#[test]
fn messages_of_flow_control_are_read() {
    V0_6_0.check("to leader: hearing", &envelope(ToMaster::Hearing));
    let pending = ToNode::Pending { requests: vec![5, 300], results: vec![ATTEMPT] };
    V0_6_0.check("to node: pending", &envelope(pending));
    V0_6_0.check("to node: transferring", &envelope(ToNode::Transferring));
}

/// Nodes of two versions must agree on the names of these headers, and on the form of their values.
#[test]
fn new_headers_of_a_node_are_read() {
    let closed = ClosedFolder {
        denied: Denied::Enter,
        uid: 998,
        account: "understudy".to_string(),
        real: "/home/zoë".to_string(),
        refuser: "/home".to_string(),
        is_home: true,
        is_nfs: false,
        group_bits: 5,
        is_of_submitter: false,
    };
    let mut offer = Offer::default();
    offer.set_uv(true);
    offer.set_not_admitted();
    offer.add_pause(JOB, BatchPause::Paused);
    offer.add_pause(OTHER_JOB, BatchPause::TrialDue);
    offer.add_pause(protocol::JobId(7), BatchPause::TrialOverdue);
    offer.headers.insert(hung_folders::HEADER.into(), ["/srv".to_string()].into());
    offer.headers.insert(closed_folders::HEADER.into(), [closed.value(WORKDIR)].into());
    offer.headers.insert(workdir_id::HEADER.into(), [folder_id(FileSystem::Local).digest()].into());
    V0_6_0.check("offer: headers of level 5", &offer);

    let spec = with(JobExtensions {
        workdir: Some(WORKDIR.to_string()),
        workdir_id: Some(Arc::new(folder_id(FileSystem::Local))),
        ..JobExtensions::default()
    });
    assert_eq!(offer.hung_folder(&spec), Some(WORKDIR));
    assert_eq!(offer.closed_folder(&spec), Some(closed));
    assert!(offer.lacks_very_folder(&spec).is_some());
}
