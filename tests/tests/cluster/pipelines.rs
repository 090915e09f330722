//! Jobs get the files of others: by the file of a pipeline, and by flags.

use serde_json::json;
use tests::source::root;
use tests::{Plan, eventually};

use crate::parameters::Shell;

/// What the example does, without a cluster.
const LOCAL_RUN: &str = r#"mkdir -p local; cd local; ../in/split ../in/data.csv; for part in parts/*; do ../in/fit "$part"; done"#;
/// Names that a shell or a glob would read as something else, and one that those globs match.
const ODD_NAMES: [&str; 9] =
    ["$(touch ran)", "a b", "a*", "a1", "a[1]", "b\\c", "it's \"ü\"", "{a1,x}", "{}"];

/// A shell with the example in the folder `in`.
async fn with_example(nodes: usize) -> Shell {
    let shell = Shell::beside(Plan::of(nodes)).await;
    shell.printed(&format!("cp -r '{}' in", root().join("examples/pipeline").display()));
    shell
}

/// A shell with files of odd names in the folder `in`. Returns also what they contain together.
async fn with_odd_names() -> (Shell, String) {
    let shell = Shell::beside(Plan::of(1)).await;
    shell.printed("mkdir in");
    ODD_NAMES.iter().for_each(|name| shell.write(&format!("in/{name}"), format!("{name}\n")));
    (shell, ODD_NAMES.join("\n") + "\n")
}

#[tokio::test]
async fn the_example_gives_the_report_of_a_local_run_and_repeats_only_what_changed_or_failed() {
    let shell = with_example(3).await;
    let run = "u pipeline run in/report.yaml";
    let steps = |fit: &str| format!("split: 1 succeeded\nfit: {fit}\nmerge: 1 succeeded\n");
    let compare = || assert_eq!(shell.printed("cat report.txt; test ! -e parts"), shell.printed(LOCAL_RUN));
    assert_eq!(shell.printed(&format!("{run} 2>&1")), steps("4 succeeded"));
    compare();
    assert_eq!(
        shell.printed(&format!("echo bean,28,35 >> in/data.csv; {run}")),
        steps("4 succeeded (3 cached)")
    );
    compare();

    let (code, _, said) = shell.run(&format!("echo cress,7,1 >> in/data.csv; {run}"));
    assert!(
        code == Some(3)
            && said.contains("step fit failed for parts/cress")
            && said.contains("(after cd in)")
            && said.contains("two different days"),
        "{said}"
    );
    let advised: Vec<&str> =
        said.lines().filter_map(|line| Some(line.split_once(": understudy ")?.1)).collect();
    let fix = "cd in; sed -i 's/exit 1/print plant; exit/' fit";
    assert_eq!(
        shell.printed(&format!("({fix}; u {} --input fit); u {}", advised[0], advised[1])),
        "retried 2, round 2\n"
    );
    compare();
    assert_eq!(
        shell.printed("u batch show report | grep '^fit ' | tr -s ' '"),
        "fit succeeded 5 succeeded (4 cached) split\n"
    );
}

#[tokio::test]
async fn an_applied_file_runs_without_the_client_and_can_be_applied_again() {
    let shell = with_example(1).await;
    shell.printed("echo 'cron: \"0 2 * * *\"' >> in/report.yaml");
    let apply = |flag: &str| {
        shell.printed(&format!(
            "u pipeline apply in/report.yaml {flag} > said; grep -v ' next \\| then \\| copy ' said"
        ))
    };
    assert_eq!(apply("--dry-run"), "report: created (dry run)\n");
    let path = format!("/api/v1/files/{}", &shell.printed("sha256sum in/fit")[..64]);
    assert_eq!(shell.cluster.get(1, &path).await.expect("an answer").0, 404);
    assert_eq!(apply(""), "report: created\n");
    for said in ["cat said", "u schedule show report"] {
        assert!(shell.printed(said).contains("same copy of its inputs (data.csv, fit, split), as of 2"));
    }
    shell.printed("touch in/*");
    assert_eq!(apply(""), "report: unchanged\n");
    shell.printed("echo bean,28,35 >> in/data.csv; sed -i 's/2G/1G/; s/0 2/0 3/' in/report.yaml");
    let changes = "  cron: \"0 2 * * *\" -> \"0 3 * * *\"\n  step fit: changed memory\n  step split: changed input data.csv\n";
    assert_eq!(apply("--dry-run"), format!("report: updated (dry run)\n{changes}"));
    assert_eq!(apply(""), format!("report: updated\n{changes}"));
    // Only the node knows which addresses it may call.
    shell.printed("echo 'webhook: http://127.0.0.1:21999/x' >> in/report.yaml");
    for verb in ["run", "apply"] {
        shell.fails(&format!("u pipeline {verb} in/report.yaml"), 2, "in/report.yaml:8: webhook");
    }

    let report = shell.printed(LOCAL_RUN);
    shell.fails("u schedule edit report --timeout 1h", 2, "pipeline apply");
    shell.printed("rm -r in; u schedule edit report --cron '@every 1s'");
    let run = eventually("the schedule has begun a run", async || {
        let (_, schedule) = shell.cluster.get(1, "/api/v1/schedules/report").await?;
        schedule["last_job"]["batch"].as_str().map(String::from)
    })
    .await;
    assert!(shell.printed("u schedule pause report; u schedule show report").contains(&run));
    assert_eq!(shell.printed(&format!("u output {run} --files out --follow; cat out/report.txt")), report);
    assert_eq!(shell.printed("u wait $(u schedule run report)"), "succeeded: 6 succeeded\n");
}

#[tokio::test]
async fn a_changed_program_of_the_environment_runs_again_and_a_script_without_it_is_warned() {
    let shell = Shell::beside(Plan::of(1)).await;
    shell.write(
        "p.yaml",
        "shell: bash\nsteps:\n  fit: {run: rate > rate.txt, outputs: rate.txt, cache: true}",
    );
    shell.printed("mkdir -p env/bin; touch env/bin/rate; chmod +x env/bin/rate");
    let active = "export XDG_CACHE_HOME=$PWD/.cache VIRTUAL_ENV=$PWD/env";
    let both = "u pipeline run p.yaml >said 2>&1; cat rate.txt; u run --cache -- rate";
    for rate in [1, 250] {
        shell.write("env/bin/rate", format!("#!/bin/sh\necho {rate}\n"));
        assert_eq!(shell.printed(&format!("{active}; {both}")), format!("{rate}\n{rate}\n"));
    }
    shell.fails(&format!("{active}; u submit sh 'rate | sort'"), 0, "[environment-ignored]");
}

#[tokio::test]
async fn local_samples_run_in_the_active_environment_and_only_a_changed_one_runs_again() {
    let shell = Shell::beside(Plan::of(1)).await;
    let steps = "shell: bash
steps:
  count:
    each: '*.gz'
    run: gzip -dc {} | rows > stats/{/.}.txt
    outputs: stats/{/.}.txt
    cache: true";
    shell.write("p.yaml", steps);
    shell.printed("mkdir -p env/bin; printf '#!/bin/sh\\nwc -l' > env/bin/rows; chmod +x env/bin/rows");
    shell.printed("seq 1 | gzip > ./-V.gz; seq 2 | gzip > b.gz; seq 3 | gzip > c.gz");
    let run = "XDG_CACHE_HOME=$PWD/.cache VIRTUAL_ENV=$PWD/env u pipeline run p.yaml";
    let results = "2>&1; cat stats/*";
    assert!(
        shell
            .printed(&format!("{run} --dry-run"))
            .starts_with("count: 3 jobs\n  items: ./-V.gz, b.gz, c.gz\n")
    );
    assert_eq!(shell.printed(&format!("{run} {results} | sort")), "count: 3 succeeded\n1\n2\n3\n");
    assert_eq!(
        shell.printed(&format!("seq 20000 | gzip > b.gz; {run} {results} | sort -n")),
        "count: 3 succeeded (2 cached)\n1\n3\n20000\n"
    );
    shell.fails(&format!("rm c.gz; {run}"), 0, "has not made them: stats/c.txt; --prune");
    assert_eq!(shell.printed(&format!("{run} --prune > said; ls stats | wc -l")), "2\n");

    shell.fails(&format!("truncate -s 9000 b.gz; {run}"), 3, "step count failed for b.gz");
    // The new script has the shell of its step.
    shell.fails("u batch retry p --payload 'false | tee stats/b.txt' && u wait latest", 3, "");
    let fixed = "seq 5 | gzip > b.gz; u batch retry p --input b.gz --payload 'zcat {} > stats/b.txt' 2>&1";
    assert!(!shell.printed(&format!("{fixed}; u wait latest")).contains("old-input"));
    shell.write("p.yaml", "steps:\n  a: {run: echo > new.gz, inputs: b.gz, outputs: '*.gz'}");
    shell.fails(run, 0, "passes them on as results: b.gz;");
}

#[tokio::test]
async fn a_step_above_a_limit_is_named_also_in_a_dry_run() {
    let shell = Shell::beside(Plan::of(1).settings("[limits.default]\ntimeout = '1m'\n")).await;
    shell.write(
        "p.yaml",
        "name: p\ncron: '@daily'\ntimezone: UTC\nsteps:\n  a: {run: x}\n  b: {run: y, timeout: 2m}",
    );
    // Once a job is accepted, the limits are in the ledger.
    shell.printed("u run echo hi");
    for command in ["apply --dry-run", "apply", "run"] {
        shell.fails(
            &format!("u pipeline {command} p.yaml"),
            2,
            "p.yaml:6: steps.b: timeout is 2m, and the limit",
        );
    }
}

#[tokio::test]
async fn items_of_any_name_get_one_job_each_and_those_who_follow_the_run_see_all() {
    let (shell, all) = with_odd_names().await;
    let steps = "steps:
  list: {run: echo first, inputs: in, outputs: in, delay: 1s}
  copy:
    each: list:in/*
    run: |
      set -- in/*; cat \"$@\" | tee {}.out
      test -e in/a1.out || echo stray > in/a1.out
    outputs: '{//}/{/}.out'
  join: {run: sort in/* > all; echo last, env: {LC_ALL: C}, needs: copy, outputs: all}";
    shell.write("odd.yaml", steps);
    shell.printed("u pipeline run odd.yaml --detach; u wait --batch odd > waited & u output --batch odd --follow > followed & u output latest --files out --follow; wait");
    assert_eq!(shell.printed("cat out/all"), all);
    assert_eq!(shell.printed("sort out/in/*.out"), all);
    assert_eq!(shell.printed("cat waited followed"), format!("11 succeeded, 0 did not\nfirst\n{all}last\n"));
    shell.write("odd.yaml", steps.replace(", delay: 1s", "").replace("list:in/*", "list:absent/*"));
    shell.fails("u pipeline run odd.yaml", 3, "absent/*");
    shell.fails("u pipeline run odd.yaml", 3, "then: understudy pipeline run odd.yaml");
}

#[tokio::test]
async fn each_line_gets_only_its_own_file_from_here_or_from_other_jobs() {
    let (shell, all) = with_odd_names().await;
    let copy = "find ./in -type f | sort > list; u submit --each list --input {} --output {}.out --cache --name copy \
        sh 'set -- in/*; cat \"$@\" | tee {}.out; test -e in/a1.out || echo stray > in/a1.out' > ids; u wait latest > ended";
    assert_eq!(shell.printed(&format!("{copy}; u exec --input-from latest sh -c 'cat in/*' | sort")), all);
    assert_eq!(shell.printed("u output --label 'item=./in/a b'"), "a b\n");
    assert_eq!(
        shell.printed(&format!("echo new > in/a1; {copy}; u job $(cat ids) | grep -c '^answered by'")),
        "8\n"
    );
    let next =
        "u submit sh 'cat in/*' --each list --input-from copy:{}.out > ids; u output $(cat ids) --follow";
    assert_eq!(shell.printed(next), all.replace("\na1\n", "\nnew\n"));
    assert!(shell.printed("u job $(cat ids) | grep '^files from'").contains(":in/a1.out\n"));
    shell.fails("u run sh true --input-from latest:absent", 3, "(input)");
    shell.fails("echo absent | u submit sh true --each - --input {}", 2, "--input absent: No such file");

    // As 0.3.0 sent it.
    let older = json!({"jobs": [{"class": "echo", "payload": "a[1]", "outputs": ["a[1]"], "user": "anna"}]});
    let request = shell.cluster.request(reqwest::Method::POST, 1, "/api/v1/jobs/batch");
    let (_, first) =
        tests::client::answer(request.header("Idempotency-Key", "k").json(&older)).await.expect("an answer");
    let again = "USER=anna u submit echo --output {} --each - --key k --print-batch";
    assert_eq!(shell.printed(&format!("echo 'a[1]' | {again}")).trim(), first["batch"]);
    shell.fails(&format!("echo other | {again}"), 1, "key");
}

#[tokio::test]
async fn a_fixed_input_reaches_the_later_steps_that_have_it() {
    let shell = Shell::beside(Plan::of(1)).await;
    let steps = "steps:
  early: {run: cat lib/f, inputs: lib/f}
  check: {run: grep new lib/f, inputs: lib/f, after: early}
  file: {run: cat lib/f, inputs: lib/f, after: check}
  folder: {run: cat lib/*, inputs: lib, after: file}
  none: {run: test ! -e lib, after: folder}";
    shell.write("p.yaml", steps);
    for retry in [
        "batch retry p --input lib/f",
        "batch retry p --input lib",
        "retry --batch p --label step=check --input lib/f",
    ] {
        let (_, printed, _) =
            shell.run("mkdir -p lib; echo old > lib/f; echo g > lib/g; u pipeline run p.yaml");
        assert!(printed.contains("check: 1 failed\nfile: not started\n"), "{printed}");
        let said = shell.printed(&format!("echo new > lib/f; u {retry} 2>&1 && u wait latest"));
        assert!(
            said.contains("the results of 1 job of early stay") && !said.contains("no step has"),
            "{said}"
        );
        assert_eq!(
            shell.printed("u output --batch p --state succeeded"),
            "old\nnew\nnew\nnew\ng\n",
            "{retry}"
        );
    }
    let (_, _, said) =
        shell.run("echo old > lib/f; u pipeline run p.yaml || cd lib; u batch retry p --input f");
    assert!(said.contains("no step has the input f,"), "{said}");
}

#[tokio::test]
async fn a_new_script_of_a_retry_is_read_as_that_of_its_step() {
    let shell = Shell::beside(Plan::of(1)).await;
    let steps = "steps:
  a: {run: touch 'x y', outputs: x y}
  b: {each: 'a:*', run: 'false'}
  c: {run: echo last, after: b}";
    shell.write("p.yaml", steps);
    for retry in ["batch retry p", "retry latest", "retry --batch latest --label step=b"] {
        shell.fails("u pipeline run p.yaml", 3, "step b failed");
        shell.printed(&format!("u {retry} --payload 'false; true' && ! u wait --batch p"));
        shell.printed("u batch retry p --payload 'ls {}' && u wait latest");
        assert_eq!(shell.printed("u output --batch p --state succeeded"), "x y\nlast\n", "{retry}");
    }
    shell.write("p.yaml", steps.replace("echo last, after: b", "'false'"));
    shell.fails("u pipeline run p.yaml || u batch retry p --payload 'ls {}'", 2, "one step at a time");
    shell.fails("u batch retry p -- ls {}", 0, "warning: {} stays as it is written");
}

#[tokio::test]
async fn the_newest_input_of_a_retry_wins_outside_pipelines_too() {
    let shell = Shell::beside(Plan::of(1)).await;
    for inputs in ["lib lib/f lib . lib/f", ". lib/f . lib ."] {
        let script = format!(
            "set +e; mkdir -p top/lib; cd top; echo 0 > lib/f; echo g > lib/g; ln -sf g lib/link; set -- {inputs}; n=0
            u run --max-attempts 1 --input $1 -- sh -c 'cat lib/f lib/link; false'; shift
            for input; do
                n=$((n + 1)); echo $n > lib/f
                u retry latest --input $input >&2; u wait latest >&2; u output latest
            done"
        );
        let (_, printed, said) = shell.run(&script);
        assert_eq!(printed.replace('\n', ""), "0g1g2g3g4g", "{inputs}: {said}");
    }
}

#[tokio::test]
async fn links_come_with_their_targets_and_a_slash_selects_folders() {
    let shell = Shell::beside(Plan::of(1)).await;
    let steps = "steps:
  a:
    run: |
      mkdir -p p/d raw/e; cp data raw/e/x; touch p/plain raw/other
      ln -s e raw/now; ln -s ../raw/now p/e; ln -s ../e/x p/d/x; ln -s loop p/d/loop; ln -s ../data p/sent
    inputs: data
    outputs: [p, raw]
  b: {each: 'a:p/*/', run: 'test ! -e raw/other; echo {} $(cat {}/x)', cache: true}
  c: {needs: 'a:p/sent', run: cat p/sent, inputs: data, after: b}";
    shell.write("p.yaml", steps);
    for data in [1, 2] {
        let run = format!("echo {data} > data; u pipeline run p.yaml > said && u output --batch p");
        assert_eq!(shell.printed(&run), format!("p/d {data}\np/e {data}\n{data}\n"));
    }
    assert_eq!(
        shell.printed("u job --batch p --label item=p/e | grep '^files from' | tr -s ' '"),
        "files from a:p/e\n"
    );
    shell.write("p.yaml", steps.replace("[p, raw]", "p"));
    shell.fails("u pipeline run p.yaml", 3, r#""p/d/x" is a link to "raw/now/x", which is not among"#);
}
