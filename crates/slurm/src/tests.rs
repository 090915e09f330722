//! What Slurm cannot tell: our refusals, and the fields of our jobs. The cases in `tests/slurm` have its own answers.

mod updates;

use api_types::{Job, Node};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::ZonedDateTime;
use jiff::tz::{TimeZone, offset};
use serde_json::{Value, json};

use crate::dependency::Dependencies;
use crate::launch::{Launch, Warning};
use crate::options::Options;
use crate::record::Record;
use crate::request::{Origin, Request, Work};
use crate::selection::{SCANCEL, Selection};
use crate::{Result, Variables, mpi, nodes, sacct, sbatch, scontrol, squeue, values, variables};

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
    body_after(directive, nodes, &[])
}

/// `records` are the jobs that exist.
fn body_after(directive: &str, nodes: &[Node], records: &[Record]) -> Result<Value> {
    let options = options_of(directive)?;
    let dependencies = Dependencies::of(&options)?;
    let parents = dependencies.parents(records, if dependencies.is_singleton { records } else { &[] })?;
    Ok(request(directive, nodes)?.body(&parents, "key"))
}

fn script_of(directive: &str) -> Vec<u8> {
    format!("#!/bin/sh\n#SBATCH {directive}\n").into_bytes()
}

fn options_of(directive: &str) -> Result<Options> {
    sbatch::with_directives(Default::default(), &script_of(directive), &Variables::new())
}

fn request(directive: &str, nodes: &[Node]) -> Result<Request> {
    let environment =
        ["SECRET", "SLURM_JOB_ID", "UNDERSTUDY_JOB_TOKEN"].map(|name| (name.into(), "7".into())).into();
    let origin = Origin {
        user: "anna".into(),
        host: "h".into(),
        folder: "/lab".into(),
        umask: 0,
        environment,
        now,
        warns_in_file: true,
        unseen_warning: None,
        client_shell: None,
    };
    let script = script_of(directive);
    let work =
        Work { name: "job".into(), script, arguments: Vec::new(), step_input: None, is_interactive: false };
    Request::new(&options_of(directive)?, &work, &origin, nodes)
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
        ("--exclusive", "/resources", json!({})),
        ("--exclusive -p gpu", "/resources", json!({"gpu": 4})),
        ("--exclusive=user -p gpu", "/resources", json!({})),
        ("--exclusive --gres=gpu:1", "/resources", json!({"gpu": 4})),
        ("--exclusive --gres=gpu:1", "/cpu", json!(8)),
        ("--gres=gpu:a100:2", "/labels/gres", json!("gres:gpu:a100:2")),
        ("--gpus-per-node=1", "/labels/gres", json!("gres:gpu:1")),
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
fn values_of_export_reach_the_step_of_srun_and_are_only_in_private_env() {
    let origin = Origin {
        user: "anna".into(),
        host: "h".into(),
        folder: "/lab".into(),
        umask: 0,
        environment: Variables::new(),
        now,
        warns_in_file: true,
        unseen_warning: None,
        client_shell: None,
    };
    for (typed, list) in [
        ("-ln2 --export=ALL,A=sesame", "ALL,A=sesame"),
        ("-l --expo A=x,sesame -n 2 --", "A=x,sesame"),
        ("--export=A=sesame --export=NONE -ln2 --comment=", "NONE"),
    ] {
        let arguments = words(&format!("{typed} tool --export=B=own"));
        let options = sbatch::SRUN.parse(&arguments).unwrap();
        let work = Work {
            name: "job".into(),
            script: Vec::new(),
            arguments,
            step_input: Some(Vec::new()),
            is_interactive: false,
        };
        let mut fields =
            Request::new(&options, &work, &origin, &[]).unwrap().body(&Default::default(), "key");
        let private: Variables = serde_json::from_value(fields["private_env"].take()).unwrap();
        assert!(!fields.to_string().contains("sesame"), "{fields}");
        let sent: Vec<String> = serde_json::from_value(fields["args"].take()).unwrap();
        let step = variables::for_step(&sbatch::SRUN.parse(&sent).unwrap(), &private).unwrap();
        assert_eq!(
            (step.text("export"), step.text("ntasks"), step.has("label")),
            (Some(list), Some("2"), true)
        );
        assert_eq!(step.operands, ["tool", "--export=B=own"]);
    }
}

#[test]
fn abbreviations_keep_their_meaning() {
    let options = sbatch::SRUN.parse(&words("--job=x --p=main --jobi=4 --pt true")).unwrap();
    assert_eq!(Vec::from_iter(options.names()), ["job-name", "partition", "jobid", "pty"]);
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
        ("--nodelist=a", "--nodelist needs version 0.5.0"),
        ("-J a\r#SBATCH -J b", "The script has the line ends of old Macs"),
        ("--pty", "--pty is not supported."),
        ("-d after:1", "--dependency: A dependency must be"),
        ("-d afterok:1?afterok:2", "--dependency: ? is not supported"),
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
    assert_eq!(
        Warning::read("USR2@90", 60),
        Some(Warning { signal: 12, seconds: 30, is_for_script: false, before: None })
    );
    assert_eq!(
        Warning::read("B:SIGTERM", 600),
        Some(Warning { signal: 15, seconds: 540, is_for_script: true, before: None })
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
        for option in ["-", "-t", "-a", "-d", "-G", "-x", "-w", "--signal=", "-c9 --mem-per-cpu="] {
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
        ("--gres=gpu:a100:1", Some("the model of GPU is")),
        ("-J a\n#PBS -l walltime=1:00:00", Some("the lines with #PBS")),
        ("--ignore-pbs --gres=gpu:1\n#BSUB -n 2", None),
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

/// The cluster at level 4: `a` and `b` share a machine, and `c` names the model of its GPUs.
fn named_cluster() -> Vec<Node> {
    let mut nodes = cluster();
    for (node, host) in nodes.iter_mut().zip(["n01.lab.example", "n01.lab.example", "n02"]) {
        node.host = Some(host.into());
    }
    nodes[2].headers.insert("gpu-model".into(), ["A100".into()].into());
    nodes
}

#[test]
fn nodes_are_chosen_by_name_host_and_model() {
    for (directive, field, value) in [
        ("-x n[00-01],other", "exclude_nodes", json!(["a", "b"])),
        ("-x c", "exclude_nodes", json!(["c"])),
        ("-x other[1-900]", "exclude_nodes", Value::Null),
        ("-x n01 --exclusive", "cpu", json!(8)),
        ("-w n02", "nodes", json!(["c"])),
        ("-N1 -w a,c,other", "nodes", json!(["a", "c"])),
        ("--gres=gpu:a100:1", "requires", json!({"gpu-model": "A100"})),
        ("-G a100:1", "requires", json!({"gpu-model": "A100"})),
        ("--gres=gpu:1", "requires", json!({})),
    ] {
        let body = body(directive, &named_cluster()).unwrap();
        assert_eq!(body[field], value, "{directive}");
        assert_eq!(body["labels"]["ignored_options"], Value::Null, "{directive}");
    }
    for (directive, message) in [
        ("-x n[01-02]", "exclude=n[01-02] leaves no node."),
        ("-x c -G1", "No node has 1 of the resource gpu"),
        ("-w other", "No node fits nodelist=other."),
        ("-w a,b", "--nodelist: A job runs on one node"),
        ("--gres=gpu:v100:1", "No node fits gpu-model=v100; the cluster has A100."),
    ] {
        let refusal = body(directive, &named_cluster()).unwrap_err().0;
        assert!(refusal.starts_with(message), "{directive}: {refusal}");
    }
    assert_eq!(body("-x /no/file", &named_cluster()).unwrap()["labels"]["ignored_options"], "exclude");
    assert!(body("-x a", &cluster()).unwrap().get("exclude_nodes").is_none());
}

/// Array 7 with the tasks 1 and 2.
fn array() -> Vec<Record> {
    let task = |position: u64| {
        let labels =
            json!({"array_task": (position + 1).to_string(), "array_position": position.to_string()});
        let job = json!({"id": format!("T{}", position + 1), "number": 7 + position, "batch": "B", "labels": labels});
        Record::of(serde_json::from_value(job).unwrap()).unwrap()
    };
    vec![task(0), task(1)]
}

#[test]
fn a_task_waits_for_its_counterpart_or_else_for_the_whole_array() {
    let after = |job| json!([{"job": job, "on": "succeeded"}]);
    let tasks = body_after("-a 2-3 -d aftercorr:7", &[], &array()).unwrap();
    assert_eq!([&tasks["jobs"][0]["after"], &tasks["jobs"][1]["after"]], [&after("T2"), &after("B")]);
    assert_eq!(body_after("-d aftercorr:7", &[], &array()).unwrap()["after"], after("B"));
}

#[test]
fn singletons_never_run_together_but_the_tasks_of_one_do() {
    let job = body_after("-d singleton", &[], &array()).unwrap();
    assert_eq!(job["after"], json!([{"job": "B", "on": "ended"}]));
    assert_eq!(job["limits"], json!({"key": "singleton-anna-job", "concurrency": 1}));
    assert_eq!(body("-d singleton -a 1-2", &[]).unwrap()["common"]["limits"], Value::Null);
}

#[test]
fn a_few_tasks_are_asked_for_without_the_rest_of_their_array() {
    let queries = |ids: &str| {
        let options = sacct::SACCT.parse(&["-j".into(), ids.into()]).unwrap();
        sacct::selection(&options, "anna", &now()).unwrap().queries_in(7)
    };
    assert_eq!(queries("7_3"), [[("label", "array_task=3".to_string())]]);
    assert!(queries("7_3,7") == [[]] && queries("7_[1-99]") == [[]]);
}

fn environment(line: &str) -> Variables {
    let pairs = line.split(' ').filter_map(|pair| pair.split_once('='));
    pairs.map(|(name, value)| (name.into(), value.into())).collect()
}

#[test]
fn variables_of_a_surrounding_job_ask_for_nothing() {
    let asked = "SLURM_NTASKS=2 SLURM_LABELIO=1 SLURM_OVERLAP=0 SLURM_PARTITION=gpu";
    assert_eq!(variables::for_new_job(&environment(asked)), ["--ntasks=2", "--label", "--partition=gpu"]);
    assert!(variables::for_new_job(&environment(&format!("{asked} SLURM_JOB_ID=7"))).is_empty());
    assert_eq!(variables::ignored_by_sbatch(&environment("SBATCH_WAIT=1 SBATCH_POWER=x")), ["SBATCH_POWER"]);
}

#[test]
fn mpi_is_recognised_in_libraries_and_scripts() {
    for (listed, found) in [
        ("\tlibc.so.6 => /lib/libc.so.6\n\tlibmpich.so.12 => /lib/libmpich.so.12", Some("libmpich.so.12")),
        ("\tlibmpi.so.40 => not found", Some("libmpi.so.40")),
        ("\tlibmpir.so.23 => /opt/libmpich/libmpir.so.23\n\tlibmpiseq.so => /lib/libmpiseq.so", None),
    ] {
        assert_eq!(mpi::library(listed), found);
    }
    for (script, warns) in [
        ("srun --mpi=pmix ./a", true),
        ("time /usr/bin/srun -n2 \\\n --mpi pmi2 ./a", true),
        ("srun --mpi=none ./a", false),
        ("# srun --mpi=pmix ./a", false),
        ("./configure --mpi=mpich; srun ./a", false),
    ] {
        assert_eq!(mpi::script_warning(script.as_bytes()).is_some(), warns, "{script}");
    }
}

#[test]
fn a_folder_is_missing_only_if_no_busy_node_may_have_it() {
    for (codes, is_missing) in [
        (["workdir", "workdir", "requires"], true),
        (["workdir", "workdir", "cpu"], false),
        (["silent", "silent", "requires"], false),
    ] {
        let node = |(name, code)| json!({"name": name, "reasons": [{"code": code}]});
        let candidates: Vec<Value> = ["a", "b", "c"].into_iter().zip(codes).map(node).collect();
        let why = serde_json::from_value(json!({"nodes": candidates})).unwrap();
        assert_eq!(nodes::all_lack_folder(&why, &cluster()), is_missing, "{codes:?}");
    }
}
