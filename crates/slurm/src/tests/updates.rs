//! Jobs whose fields have changed, and `scontrol update`.

use protocol::sbatch::ChangedFields;

use super::*;
use crate::update::Update;

fn launch_of(directive: &str) -> Launch {
    let payload =
        STANDARD.decode(body(directive, &cluster()).unwrap()["payload_base64"].as_str().unwrap()).unwrap();
    Launch::of_payload(&payload).unwrap().0
}

#[test]
fn variables_follow_the_fields_that_have_changed() {
    let same = ChangedFields { timeout_ms: None, cpus: 4, memory_bytes: 400 << 20, gpus: 2, partition: None };
    for (job, expected) in [
        (same.clone(), "CPUS_PER_TASK=2 GPUS_ON_NODE=2 GPUS_PER_TASK=1 MEM_PER_CPU=100"),
        (ChangedFields { memory_bytes: 0, gpus: 0, ..same.clone() }, "CPUS_PER_TASK=2"),
        (
            ChangedFields { cpus: 8, gpus: 4, ..same.clone() },
            "CPUS_PER_TASK=4 GPUS_ON_NODE=4 GPUS_PER_TASK=2 MEM_PER_NODE=400",
        ),
    ] {
        let mut launch = launch_of("-n2 -c2 --mem-per-cpu=100 --gpus-per-task=1");
        launch.adopt(&job);
        let sizes =
            launch.variables.iter().filter(|(name, _)| name.contains("_PER_") || name.starts_with("GPUS"));
        assert_eq!(
            sizes.map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" "),
            expected
        );
        assert_eq!(launch.cpus, job.cpus);
    }
}

#[test]
fn tasks_share_fewer_cores() {
    let mut launch = launch_of("-n2 -c2");
    launch.adopt(&ChangedFields { cpus: 1, ..ChangedFields::default() });
    assert_eq!((launch.cpus, &*launch.variables["CPUS_PER_TASK"]), (2, "1"));
}

#[test]
fn a_signal_without_a_limit_is_named_as_ignored() {
    let warnings = |directive| request(directive, &cluster()).unwrap().ignored.all();
    assert_eq!(warnings("--signal=USR1")[0].text, "ignored: --signal without --time");
    assert_eq!(warnings("--signal=USR1 --time=5"), []);
}

#[test]
fn the_signal_keeps_its_distance_from_every_limit() {
    let mut launch = launch_of("--time=10 --signal=USR1@120");
    for (timeout_ms, expected) in [(Some(60_000), Some(30)), (None, None), (Some(3_600_000), Some(3_480))] {
        launch.set_limit(timeout_ms);
        assert_eq!(launch.seconds.and(launch.warning).map(|warning| warning.seconds), expected);
    }
}

#[test]
fn views_take_the_fields_of_a_job_and_labels_only_without_them() {
    let mut job = record("queued", "", "anna").job;
    job.labels = serde_json::from_value(
        body("-t 5 -c2 --mem=1G -p gpu --gres=gpu:a100:2", &cluster()).unwrap()["labels"].clone(),
    )
    .unwrap();
    let shown = |job: &Job| {
        let job = Record::of(job.clone()).unwrap();
        [job.limit(0, values::duration), job.cpus(), job.memory(), job.gres(), job.partition()].join(" ")
    };
    assert_eq!(shown(&job), "00:05:00 2 1G gres:gpu:a100:2 gpu");
    (job.cpu, job.memory, job.resources) =
        (Some(4.into()), Some(300 << 20), [("gpu".into(), 1.into())].into());
    job.requires.insert("partition".into(), "cpu|gpu".into());
    assert_eq!(shown(&job), "UNLIMITED 4 300M gres:gpu:a100:1 cpu,gpu");
}

#[test]
fn scontrol_update_keeps_the_case_of_names_and_refuses_by_key() {
    let mut nodes = named_cluster();
    nodes[0].name = "Gpu1".into();
    let patch = |line: &str| match Update::read(&words(line))? {
        Update::Jobs(update) => update.patch(&record("queued", "", "anna"), &nodes),
        other => panic!("{other:?}"),
    };
    let expected = json!({"nodes": ["Gpu1"], "exclude_nodes": ["b", "c"], "requires": {"partition": "gpu"}, "labels": {"partition": "gpu"}});
    assert_eq!(patch("JOBID=7 reqnodelist=Gpu1 excnodelist=b,n02 Partition=gpu"), Ok(expected));
    for (line, why) in [
        ("JobId=7", "No change is given"),
        ("JobId=7 WorkDir=/", "WorkDir cannot be updated"),
        ("JobId=7 TimeLimit=+5", "has no time limit"),
        ("JobId=7 TimeLimit+=-1", "Invalid TimeLimit"),
        ("JobId=7 TimeLimit=0:00", "Invalid TimeLimit"),
        ("JobId=7 ReqNodeList=b,c", "A job runs on one node"),
        ("JobId=7 MinMemoryNode-=5", "Invalid MinMemoryNode"),
        ("JobId=7 Partition=GPU", "No node is in the partition"),
        ("JobId=7 ExcNodeList=gpu1", "No node has the name"),
        ("JobId=7 ArrayTaskThrottle=2", "needs the number of an array"),
        ("PartitionName=gpu State=UP", "Only jobs and nodes"),
        ("Node=c State=DOWN", "State=DOWN is not supported"),
    ] {
        assert!(patch(line).unwrap_err().0.contains(why), "{line}: {:?}", patch(line));
    }
}
