//! What Slurm cannot tell: our refusals, and the fields of our jobs. The cases in `tests/slurm` have its own answers.

use api_types::{Job, Node};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::ZonedDateTime;
use jiff::tz::{TimeZone, offset};
use serde_json::{Value, json};

use crate::launch::{Launch, Warning};
use crate::record::Record;
use crate::request::{Origin, Request, Work, dependencies};
use crate::selection::{SCANCEL, Selection};
use crate::{Result, nodes, sacct, sbatch, scontrol, squeue, values};

fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(String::from).collect()
}

fn now() -> ZonedDateTime {
    jiff::civil::date(2027, 3, 1).at(15, 0, 0, 0).to_zoned_datetime(TimeZone::fixed(offset(1))).unwrap()
}

fn cluster() -> Vec<Node> {
    let node = |name: &str, cores: u32, partition: &str, gpus: u32| Node {
        name: name.into(),
        alive: true,
        slots: 8,
        classes: ["sh".into()].into(),
        cpu_total_milli: cores * 1_000,
        memory_total_bytes: 24 << 30,
        headers: [("partition".into(), [partition.into()].into())].into(),
        resources: [("gpu".into(), gpus.into())].into(),
        ..Node::default()
    };
    vec![node("a", 16, "cpu", 0), node("b", 16, "cpu", 0), node("c", 8, "gpu", 4)]
}

fn body(directive: &str, nodes: &[Node]) -> Result<Value> {
    let environment =
        ["SECRET", "SLURM_JOB_ID", "UNDERSTUDY_JOB_TOKEN"].map(|name| (name.into(), "7".into())).into();
    let origin = Origin {
        user: "anna".into(),
        host: "h".into(),
        folder: "/lab".into(),
        umask: 0,
        environment,
        now: now(),
        warns_in_file: true,
    };
    let script = format!("#!/bin/sh\n#SBATCH {directive}\n").into_bytes();
    let options = sbatch::with_directives(Default::default(), &script, &origin.environment)?;
    dependencies(&options)?;
    let work = Work { name: "job".into(), script, arguments: Vec::new(), step_input: None };
    Ok(Request::new(&options, &work, &origin, nodes)?.body(Vec::new(), "key"))
}

fn record(state: &str, reason: &str, user: &str) -> Record {
    Record::of(Job {
        number: Some(7),
        state: state.into(),
        reason: Some(reason.into()),
        user: user.into(),
        ..Job::default()
    })
    .unwrap()
}

#[test]
fn directives_become_fields() {
    for (directive, path, value) in [
        ("-n2 -c3 --mem-per-cpu=1G", "/memory", json!("6144MiB")),
        ("--gres=gpu:a100:2 --cpus-per-gpu=3", "/cpu", json!(6)),
        ("-n2 --gpus-per-task=v100:2", "/resources", json!({"gpu": 4})),
        ("--gres=gpu:a100", "/resources", json!({"gpu": 1})),
        ("--gres=gpu:9 --gres=none", "/resources", json!({})),
        ("--exclusive", "/cpu", json!(16)),
        ("--exclusive -p gpu", "/cpu", json!(8)),
        ("-p cpu,gpu -C 'a&b'", "/requires", json!({"partition": "cpu|gpu"})),
        ("-p main", "/requires", json!({})),
        ("--no-requeue --requeue", "/at_most_once", json!(false)),
        ("--begin=14:00", "/run_at", json!("2027-03-02T13:00:00Z")),
        ("--begin=2027-04-01", "/run_at", json!("2027-03-31T23:00:00Z")),
        ("--begin=now+90", "/run_at", json!("2027-03-01T14:01:30Z")),
        ("--export=ALL,A=b=c", "/private_env", json!({"SECRET": "7", "A": "b=c"})),
    ] {
        assert_eq!(body(directive, &cluster()).unwrap().pointer(path), Some(&value), "{directive}");
    }
}

#[test]
fn a_refusal_names_its_option() {
    for (directive, message) in [
        ("-N2-4", "--nodes: A job runs on one node; this one asks for 2."),
        ("-n8 --ntasks-per-node=3", "--ntasks-per-node: A job runs on one node; this one asks for 3."),
        ("hetjob", "hetjob: A job runs on one node"),
        ("--mem=64G", "No node has 64 GiB of memory; the largest has 24 GiB. Override it with --mem."),
        ("-p gpu -c9", "No node has 9 cores; the largest has 8."),
        ("-p long", "No node fits partition=long."),
        ("--nodelist=a", "--nodelist is not supported."),
        ("--pty", "--pty: Interactive"),
        ("-d singleton", "--dependency: A dependency must be"),
        ("-d afterok:1?afterok:2", "--dependency: A dependency must be"),
        ("-d afterok:", "--dependency: Invalid job id"),
        ("-d afterok", "--dependency cannot be"),
        ("-a 0-4000000000", "--array cannot be"),
        ("-J 'open", "A quote is not closed"),
        ("--hold=no", "--hold takes no value."),
        ("-t", "--time needs a value."),
    ] {
        let refusal = body(directive, &cluster()).unwrap_err().0;
        assert!(refusal.starts_with(message), "{directive}: {refusal}");
    }
}

#[test]
fn a_job_may_wait_for_nodes_of_unknown_size() {
    let mut nodes = cluster();
    nodes[0].cpu_total_milli = 0;
    assert!(body("-c64", &nodes).is_ok() && body("-c64", &[]).is_ok());
}

#[test]
fn a_signal_that_is_due_before_the_start_leaves_time_to_install_a_handler() {
    assert_eq!(Warning::read("USR2@90", 60), Some(Warning { signal: 12, seconds: 30, is_for_script: false }));
    assert_eq!(
        Warning::read("B:SIGTERM", 600),
        Some(Warning { signal: 15, seconds: 540, is_for_script: true })
    );
}

#[test]
fn states_and_reasons_of_later_versions_are_no_success() {
    let jobs =
        [("failed", "timeout"), ("failed", "memory"), ("failed", "lost"), ("failed", "new"), ("new", "")];
    let records = jobs.map(|(state, reason)| record(state, reason, "a\nb"));
    let text =
        sacct::text(&sacct::SACCT.parse(&words("-nP -o state,user")).unwrap(), &records, &now()).unwrap();
    assert_eq!(text, "TIMEOUT|a?b\nOUT_OF_MEMORY|a?b\nNODE_FAIL|a?b\nFAILED|a?b\nPENDING|a?b\n");
}

#[test]
fn scancel_never_takes_more_than_was_named() {
    let cancels = |line: &str, user| {
        Ok(Selection::to_cancel(&SCANCEL.parse(&words(line))?, "anna")?.has(&record("queued", "", user)))
    };
    for (line, user, is_cancelled) in [
        ("-t PD", "anna", true),
        ("-t PD", "ben", false),
        ("-u ben", "ben", true),
        ("-t S", "anna", false),
        ("7_1", "anna", false),
    ] {
        assert_eq!(cancels(line, user), Result::Ok(is_cancelled), "{line}");
    }
    for line in ["-Q", "--me --name=", "--me ,", "7.0", "7 --signal=USR1"] {
        assert!(cancels(line, "anna").is_err(), "{line}");
    }
}

#[test]
fn sinfo_joins_equal_nodes_of_a_partition() {
    let sinfo =
        |line, nodes: &[Node]| nodes::sinfo(&nodes::SINFO.parse(&words(line)).unwrap(), nodes).unwrap();
    assert_eq!(sinfo("-ho %P:%c:%N", &cluster()), "cpu:16:a,b\ngpu:8:c\nmain*:16:a,b\nmain*:8:c\n");
    assert_eq!(sinfo("-hNp cpu -o %N:%m", &cluster()), "a:24576\nb:24576\n");
    assert_eq!(sinfo("-ho %P", &[]), "main*\n");
}

#[test]
fn no_value_causes_a_panic() {
    let parts = ["", "0", "4294967295", "-", ":", "%", "é", "[", "]", "now+", "T", ","];
    for text in parts.iter().flat_map(|a| parts.iter().flat_map(move |b| parts.map(|c| format!("{a}{b}{c}"))))
    {
        for option in ["-", "-t", "-a", "-d", "-G", "--signal=", "-c9 --mem-per-cpu="] {
            let _ = body(&format!("{option}{text}"), &[]);
        }
        let options = squeue::SQUEUE.parse(&["-o".into(), format!("{text}j")]).unwrap();
        let _ = (squeue::text(&options, Vec::new(), &now()), sacct::text(&options, &[], &now()));
        let _ = (values::moment(&text, &now(), true), scontrol::hostnames(&format!("a[{text}]")));
        let _ = crate::launch::Allocation::default().file_name(&text, None, 0);
    }
}

#[test]
fn ignored_options_whose_loss_matters_reach_the_file_and_the_record() {
    for (directive, named) in [
        ("--exclude=a --nice", Some("--exclude is")),
        ("--mail-type=FAIL --mail-user=anna", Some("--mail-type is")),
        ("--constraint=avx", Some("--constraint is")),
        ("--mail-type=NONE --mail-user=anna --exclude= --hint=nomultithread", None),
    ] {
        let body = body(directive, &cluster()).unwrap();
        let payload = STANDARD.decode(body["payload_base64"].as_str().unwrap()).unwrap();
        let (launch, _) = Launch::of_payload(&payload).unwrap();
        let mut record = record("queued", "", "anna");
        record.job.labels = serde_json::from_value(body["labels"].clone()).unwrap();
        let shown = scontrol::job(&record, false, &now());
        let Some(named) = named else {
            assert!(launch.unseen_warnings.is_empty() && !shown.contains("Comment"), "{shown}");
            continue;
        };
        let [warning] = &launch.unseen_warnings[..] else { panic!("{directive}: {launch:?}") };
        assert!(warning.text.starts_with(named) && warning.code == "ignored-option", "{warning:?}");
        assert!(shown.contains(&format!("\n   AdminComment=warning: {named}")), "{shown}");
    }
}

#[test]
fn scontrol_shows_the_warnings_of_a_result_on_one_line() {
    let mut record = record("succeeded", "", "anna");
    record.job.warnings.push(protocol::WarningCode::ProcessesKilled.with("two\nwere killed").into());
    let shown = scontrol::job(&record, true, &now());
    assert!(shown.ends_with("were killed [processes-killed]\n") && shown.lines().count() == 1, "{shown}");
}
