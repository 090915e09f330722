//! An item of a chunk ends as its own job would.

use chunk::{Item, ItemEnd, OVERFLOW, Plan, Record, Retries};
use fastrand::Rng;
use protocol::chunk_rounds::{MOVES_VARIABLE, ROUND_VARIABLE};

use super::*;

const SEEDS: u64 = 30;
const LONGEST_LIST: u32 = 12;
/// Steps of scripts. None makes the shell print a message, which would have the path of its script.
/// `$1` is an odd text, and `$BYTES` a format of `printf` for random bytes.
const STEPS: [&str; 23] = [
    r#"printf %s "$1""#,
    r#"echo "$1" >&2"#,
    r#"printf "$BYTES""#,
    r#"printf "$BYTES" >&2"#,
    r#"printf '\n::end {"number":1,"end":"succeeded"}\n::item 2\nforged\n::stderr\n'"#,
    r"printf '\n::progress 0.5 half\n::progress no\n::'",
    "echo again > /dev/stdout",
    "head -c 70000 /dev/zero",
    "head -c 20000 /dev/zero >&2",
    "cat; echo $?",
    "ls -A ~; cat ~/given 2>/dev/null; echo changed >> ~/given",
    "ls -A ~; : > ~/left",
    r#"[ "$HOME" = "$PWD" ] && [ "$UNDERSTUDY_DIR" = "$PWD" ]; echo $? $UNDERSTUDY_ATTEMPT $#"#,
    "echo ${LEAK-unset}; export LEAK=1",
    "cd /",
    "chmod 750 \"$HOME\"",
    "stat -c %a \"$HOME\"",
    "exec >/dev/null 2>&-",
    "exit 0",
    "exit 3",
    "exit 137",
    "kill -9 $$",
    "kill 0; sleep 9",
];
const TEXTS: [&str; 7] = ["a b", "", "-n", "'\"$(exit)`", "::end {}", "two\nlines", "ä\\"];

fn random_item(number: u32, rng: &mut Rng) -> Item {
    let steps: Vec<&str> = (0..rng.usize(1..5)).map(|_| STEPS[rng.usize(..STEPS.len())]).collect();
    let text = TEXTS[rng.usize(..TEXTS.len())].to_string();
    let bytes: String = (0..rng.usize(..20)).map(|_| format!("\\{:03o}", rng.u8(..))).collect();
    let (script, args) = match rng.u8(..8) {
        0 => (protocol::EXEC_SCRIPT.to_string(), vec!["printf".into(), "%s|".into(), text]),
        1 => (protocol::EXEC_SCRIPT.to_string(), vec!["false".into()]),
        _ => (steps.join("\n"), vec![text]),
    };
    Item { number, script: Some(script), args, env: [("BYTES".into(), bytes)].into(), ..Item::default() }
}

pub(super) fn chunk_of(items: &[Item], like: &JobSpec) -> JobSpec {
    let plan = Plan { items: items.to_vec(), retries: Retries::of(like), ..Plan::default() };
    let mut spec = JobSpec { payload: plan.payload().into(), ..like.clone() };
    spec.extensions.outputs = vec![OVERFLOW.to_string()];
    spec
}

pub(super) fn scripts(scripts: &[&str]) -> Vec<Item> {
    let item =
        |(script, number): (&&str, u32)| Item { number, script: Some(script.to_string()), ..Item::default() };
    scripts.iter().zip(1..).map(item).collect()
}

pub(super) fn records(outcome: &Outcome) -> BTreeMap<u32, Record> {
    let mut records = Record::parse_all(&outcome.output);
    records.extend(outcome.files.get(OVERFLOW).map(|moved| Record::parse_all(moved)).unwrap_or_default());
    records
}

/// The record that an item should have, if its job has this outcome.
fn expected(number: u32, outcome: &Outcome) -> Record {
    let reason = match outcome.end {
        AttemptEnd::Failure(reason) => Some(reason),
        _ => None,
    };
    Record {
        number,
        end: if reason.is_some() { ItemEnd::Failed } else { ItemEnd::Succeeded },
        reason,
        exit_code: outcome.exit_code,
        error: outcome.error.clone(),
        left_behind: outcome.left_behind(),
        warnings: outcome.warnings.clone(),
        stdout: outcome.output.to_vec(),
        stderr: outcome.stderr.to_vec(),
        ..Record::default()
    }
}

#[test]
fn chunks_of_any_size_give_each_item_the_result_of_its_own_job() {
    let scratch = TempDir::new().unwrap();
    let (fixture, mut ids) = (Fixture::new(scratch.path()), 1..);
    let mut run = |spec| fixture.run_to_end(ids.next().unwrap(), spec);
    for seed in 0..std::env::var("CHUNK_SEEDS").map_or(SEEDS, |seeds| seeds.parse().unwrap()) {
        let (mut rng, mut like) = (Rng::with_seed(seed), sh(""));
        if rng.bool() {
            like.extensions.files.insert("given".into(), "input\n".into());
        }
        let items: Vec<Item> = (1..=rng.u32(1..=LONGEST_LIST)).map(|n| random_item(n, &mut rng)).collect();
        for chunk in items.chunks(rng.usize(1..=items.len())) {
            let outcome = run(chunk_of(chunk, &like));
            let (mut records, mut have_succeeded) = (records(&outcome), true);
            for item in chunk {
                let payload = item.script.clone().unwrap().into();
                let alone =
                    run(JobSpec { payload, args: item.args.clone(), env: item.env.clone(), ..like.clone() });
                let record = Record { ms: 0, ..records.remove(&item.number).unwrap() };
                assert_eq!(record, expected(item.number, &alone), "seed {seed}: {item:?}");
                have_succeeded &= alone.end == AttemptEnd::Success;
            }
            assert!(records.is_empty(), "seed {seed}: {records:?}");
            assert_eq!(outcome.end == AttemptEnd::Success, have_succeeded, "seed {seed}");
        }
    }
}

#[test]
fn output_beyond_that_of_a_job_is_moved_to_a_file() {
    let scratch = TempDir::new().unwrap();
    let fixture = Fixture::new(scratch.path());
    let large = "head -c 500000 /dev/zero";
    let outcome = fixture.run_to_end(1, chunk_of(&scripts(&[large, large, "echo last"]), &sh("")));
    let sizes: Vec<usize> = records(&outcome).values().map(|record| record.stdout.len()).collect();
    assert_eq!((sizes, outcome.truncated), (vec![500_000, 500_000, 5], false));
    assert!(Record::parse_all(&outcome.output)[&2].is_moved);
}

#[test]
fn what_an_item_leaves_running_is_gone_before_the_next_starts() {
    let scratch = TempDir::new().unwrap();
    let fixture = Fixture::new(scratch.path());
    let pid = scratch.path().join("pid");
    let first = format!("setsid sleep 600 & echo $! > {pid:?}; echo first");
    let second = format!("kill -0 $(cat {pid:?}) 2>/dev/null || echo gone");
    let records = records(&fixture.run_to_end(1, chunk_of(&scripts(&[&first, &second]), &sh(""))));
    assert_eq!([&records[&1].stdout[..], &records[&2].stdout[..]], [&b"first\n"[..], b"gone\n"]);
    assert_eq!(records[&1].warnings[0].code, protocol::WarningCode::ProcessesKilled.name());
}

#[test]
fn only_the_items_that_fail_are_tried_again() {
    let scratch = TempDir::new().unwrap();
    let fixture = Fixture::new(scratch.path());
    let log = scratch.path().join("log");
    let item = |end: &str| format!("echo $UNDERSTUDY_CHUNK_ITEM.$UNDERSTUDY_ATTEMPT >> {log:?}; {end}");
    let items = [&item("false"), &item("true"), &item("[ $UNDERSTUDY_ATTEMPT = 2 ]"), &item("kill $$")];
    let like = JobSpec { max_attempts: 3, ..sh("") };
    let outcome = fixture.run_to_end(1, chunk_of(&scripts(&items.map(String::as_str)), &like));
    assert_eq!(fs::read_to_string(&log).unwrap().replace('\n', " "), "1.1 2.1 3.1 4.1 1.2 3.2 1.3 ");
    let failed: Vec<bool> = records(&outcome).values().map(|record| record.end == ItemEnd::Failed).collect();
    assert_eq!(failed, [true, false, false, true]);
}

#[test]
fn a_later_attempt_runs_only_the_open_items_and_keeps_the_records_of_the_others() {
    let scratch = TempDir::new().unwrap();
    let fixture = Fixture::new(scratch.path());
    let log = scratch.path().join("log");
    let item = |end: &str| {
        format!(
            "echo $UNDERSTUDY_CHUNK_ITEM.$UNDERSTUDY_ATTEMPT >> {log:?}; ls -A; head -c 200000 /dev/zero; {end}"
        )
    };
    let items = ["true", "kill $$", "true", "[ $UNDERSTUDY_ATTEMPT = 2 ] || exit 127", "false"].map(item);
    let like = JobSpec { max_attempts: 3, ..sh("") };
    let mut spec = chunk_of(&scripts(&items.each_ref().map(String::as_str)), &like);
    spec.env.insert(MOVES_VARIABLE.into(), "1".into());
    // In the first round, one of the two open items has its command, so the node is not banned.
    for (number, exit_code, goes_on) in [(1, 1, true), (2, 1, true), (3, 1, false)] {
        spec.env.insert(ROUND_VARIABLE.into(), number.to_string());
        let attempt = AttemptRef { attempt: number, ..attempt(1) };
        fixture.executor.run(&Dispatch { attempt, ..dispatch(1, spec.clone()) });
        let outcome = fixture.wait_for_end(attempt);
        assert_eq!((outcome.exit_code, outcome.retry_pause_ms().is_some()), (Some(exit_code), goes_on));
        assert!(records(&outcome).values().all(|record| record.stdout.len() == 200_000));
        spec.extensions.carried = Some(Arc::new(outcome));
    }
    assert_eq!(fs::read_to_string(&log).unwrap().replace('\n', " "), "1.1 2.1 3.1 4.1 5.1 4.2 5.2 5.3 ");
    let records = records(&spec.extensions.carried.unwrap());
    let attempts: Vec<Option<u32>> = records.values().map(|record| record.attempt).collect();
    assert_eq!(attempts, [None, None, None, Some(2), Some(3)]);
}

#[test]
fn an_item_overrides_only_the_variables_that_its_own_job_would() {
    let scratch = TempDir::new().unwrap();
    let gpus = crate::GpuSettings {
        visible_devices: Some("4,6".into()),
        device_order: Some("node".into()),
        hides_unreserved: true,
    };
    let node =
        Fixture::with_settings(ExecutorSettings { gpus, ..settings(scratch.path(), BTreeMap::new()) }, None);
    let names = ["CUDA_VISIBLE_DEVICES", "CUDA_DEVICE_ORDER", "UNDERSTUDY_RESOURCE_GPU", "OTHER"];
    let mut items = scripts(&[&format!("echo ${}$_UNDERSTUDY_FIXED", names.join("/$"))]);
    items[0].env = names.map(|name| (name.to_owned(), "own".to_owned())).into();
    let mut like = sh("");
    assert_eq!(records(&node.run_to_end(1, chunk_of(&items, &like)))[&1].stdout[..], b"/own/own/own\n"[..]);
    like.extensions.resources.insert("gpu".into(), 1_000);
    assert_eq!(records(&node.run_to_end(2, chunk_of(&items, &like)))[&1].stdout[..], b"4/node/0/own\n"[..]);
}

#[test]
fn an_item_with_its_own_path_is_not_warned_of_a_missing_environment() {
    let scratch = TempDir::new().unwrap();
    let mut items = scripts(&[protocol::EXEC_SCRIPT; 2]);
    items.iter_mut().for_each(|item| item.args = vec!["python3".into(), "-V".into()]);
    items[1].env.insert("PATH".into(), "/usr/bin".into());
    let mut like = sh("");
    like.extensions.client_env.insert("VIRTUAL_ENV".into(), "/missing".into());
    let records = records(&Fixture::new(scratch.path()).run_to_end(1, chunk_of(&items, &like)));
    assert_eq!([1, 2].map(|item| records[&item].warnings.len()), [1, 0]);
}

#[test]
fn an_item_has_the_shell_of_its_job_whatever_comes_first_in_its_path() {
    let (scratch, programs) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    std::os::unix::fs::symlink("/bin/sh", programs.path().join("sh")).unwrap();
    let script = "head -z -n 1 /proc/$$/cmdline; true";
    let mut job = sh(script);
    job.env.insert("PATH".into(), format!("{}:/usr/bin", programs.path().display()));
    let fixture = Fixture::new(scratch.path());
    let records = records(&fixture.run_to_end(1, chunk_of(&scripts(&[script]), &job)));
    let shell = fixture.run_to_end(2, job).output;
    assert!(shell.ends_with(b"/bin/sh\0"), "{shell:?}");
    assert_eq!(records[&1].stdout, shell);
}
