//! What level 4 of the cluster added: fields of jobs and results, commands, and headers of nodes.

use std::collections::BTreeSet;
use std::sync::Arc;

use fixtures::V0_5_0;
use protocol::placement_hints::{Lifetime, PlacementHints};
use protocol::step::ListedItem;
use protocol::{
    ClusterChange, Command, Dispatch, FileSum, JobExtensions, Offer, PlacementReason, ToMaster, ToNode,
    WarningCode,
};

use crate::commands::{ATTEMPT, check_commands, submission};
use crate::level_1::with;
use crate::level_3::{full_outcome_of_level_3, full_spec_of_level_3};
use crate::links::envelope;
use crate::{BOOT, JOB, NODE};

fn check_new_commands(name: &str, commands: Vec<Command>) {
    for command in &commands {
        assert_eq!(command.level(), 4, "older programs must never see {command:?}");
    }
    check_commands(V0_5_0, name, commands);
}

#[test]
fn jobs_with_new_fields_are_read() {
    let mut spec = full_spec_of_level_3();
    spec.extensions = JobExtensions {
        warnings: vec![WarningCode::FilesIgnored.with("echo does not read scéna.blend")],
        nodes: vec!["master".to_string(), "worker1".to_string()],
        exclude_nodes: vec!["worker2".to_string()],
        items: vec![
            ListedItem { name: "části/a.csv".to_string(), is_file: true },
            ListedItem { name: "-0.5".to_string(), is_file: false },
        ],
        create_folders: true,
        kill_after_ms: Some(7_230_000),
        ..spec.extensions
    };
    check_new_commands("submit, every field of level 4", vec![submission(spec.clone(), Some("k"))]);

    let all = spec.extensions.clone();
    let none = JobExtensions::default;
    let single = [
        JobExtensions { warnings: all.warnings, ..none() },
        JobExtensions { nodes: all.nodes, ..none() },
        JobExtensions { exclude_nodes: all.exclude_nodes, ..none() },
        JobExtensions { items: all.items, ..none() },
        JobExtensions { create_folders: all.create_folders, ..none() },
        JobExtensions { kill_after_ms: all.kill_after_ms, ..none() },
    ];
    let submissions = single.map(|extensions| submission(with(extensions), None));
    check_new_commands("submit, each field of level 4 alone", submissions.to_vec());

    let dispatch = Dispatch { attempt: ATTEMPT, term: 11, spec: Arc::new(spec) };
    V0_5_0.check("to node: dispatch, every field of level 4", &envelope(ToNode::Dispatch(dispatch)));
}

#[test]
fn results_with_warnings_are_read() {
    let mut outcome = full_outcome_of_level_3();
    outcome.warnings = vec![WarningCode::FilesDiscarded.with("snímek.png was deleted")];
    let outcome = Arc::new(outcome);
    let finish = Command::FinishByRule { job: JOB, attempt: 2, node: NODE, outcome: Arc::clone(&outcome) };
    check_new_commands("finish with a warning", vec![finish]);
    let result = ToMaster::Result { attempt: ATTEMPT, outcome };
    V0_5_0.check("to leader: result, every field of level 4", &envelope(result));
}

#[test]
fn new_commands_are_read() {
    let reasons = [
        PlacementReason::Fullest { candidates: 300 },
        PlacementReason::HasInputs { candidates: 2 },
        PlacementReason::MostTime { candidates: 3 },
    ];
    let assign = |reason| Command::AssignWithReason { job: JOB, attempt: 2, node: NODE, boot: BOOT, reason };
    check_new_commands("assign, reasons of level 4", reasons.map(assign).to_vec());
    let names = Arc::new(BTreeSet::from(["anna".to_string(), "zoë".to_string()]));
    check_new_commands("names with the role own", vec![Command::Configure(ClusterChange::OwnNames(names))]);
    check_commands(V0_5_0, "level 4", vec![Command::Configure(ClusterChange::Level(4))]);
}

/// Nodes of two versions must agree on the names of these headers, and on the form of their values.
#[test]
fn new_headers_of_a_node_are_read() {
    let mut offer = Offer::default();
    offer.set_name("worker1".to_string());
    offer.set_machine("node.example".to_string(), "a5".repeat(8));
    offer.set_retention([30, 1_000_000, 5 << 30, 7]);
    offer.set_shared_settings(&std::array::from_fn(|position| position.to_string()));
    let hints = PlacementHints { lifetime: Lifetime::Left(3_630_000), files: vec![FileSum([0xb0; 32])] };
    hints.add_to(&mut offer);
    offer.withhold_accounts(4);
    V0_5_0.check("offer: headers of level 4", &offer);
}
