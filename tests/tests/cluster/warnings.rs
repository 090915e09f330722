//! What would not do what its user means gets a warning when it is typed, and the advice in it works.

use std::net::TcpListener;

use reqwest::Method;
use tests::client::answer;
use tests::{Cluster, Plan, eventually, understudy};

use crate::search::{said, shell};

/// Checks the exit code of a script, and a text in its standard error.
fn says(cluster: &Cluster, script: &str, code: i32, text: &str) {
    let output = shell(cluster, script);
    assert!(
        output.status.code() == Some(code) && String::from_utf8_lossy(&output.stderr).contains(text),
        "{script}: {output:?}"
    );
}

/// Standard output of a script that succeeds without a warning.
fn quiet(cluster: &Cluster, script: &str) -> String {
    let output = shell(cluster, script);
    assert!(output.status.success() && output.stderr.is_empty(), "{script}: {output:?}");
    String::from_utf8_lossy(&output.stdout).trim().to_string()
}

#[tokio::test]
async fn a_schedule_that_no_node_can_run_says_why() {
    let cluster = Cluster::start(Plan::of(3)).await;
    said(&cluster, "echo 'echo ran' > pipe.sh; understudy schedule add @yearly absent x");
    let read = eventually("the nodes have reported their classes", async || {
        let (_, schedule) = cluster.get(1, "/api/v1/schedules/absent").await?;
        schedule["warning"].as_str()?.contains("serves class absent").then_some(schedule)
    })
    .await;
    let sent_back = answer(cluster.request(Method::PUT, 1, "/api/v1/schedules/absent").json(&read)).await;
    assert!(sent_back.expect("an answer").0.is_success());
    says(
        &cluster,
        "understudy schedule add @yearly --workdir '/my laptop/R&D' -- ./pipe.sh",
        0,
        "has the folder /my laptop/R&D",
    );
    says(&cluster, "understudy schedule show pipe", 0, "edit pipe --unset workdir --input PATH");
    says(&cluster, "understudy schedule edit pipe --here", 0, "has an executable file /");
    says(
        &cluster,
        "understudy schedule add @yearly -- no-such-program",
        0,
        "executable file no-such-program",
    );
    quiet(&cluster, "chmod +x pipe.sh; understudy schedule show pipe");
    quiet(&cluster, "understudy schedule edit pipe --unset workdir --input pipe.sh");
    assert_eq!(said(&cluster, "understudy output --follow $(understudy schedule run pipe)"), "ran");
    let shown = said(&cluster, "understudy schedule show pipe");
    assert!(shown.lines().any(|line| line.ends_with("succeeded")), "{shown}");
}

#[tokio::test]
async fn shell_text_in_place_of_a_program_is_not_scheduled() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let advice = "-- sh -c 'cd / && pwd'";
    quiet(&cluster, &format!("understudy schedule add @yearly --name poll {advice}"));
    for (command, code) in [
        ("schedule add @yearly", 2),
        ("schedule edit poll", 2),
        ("exec", 127),
        ("retry latest", 0),
        ("submit", 0),
    ] {
        says(&cluster, &format!("understudy {command} -- 'cd / && pwd'"), code, advice);
    }
    assert_eq!(said(&cluster, "understudy output --follow $(understudy schedule run poll)"), "/");
}

#[tokio::test]
async fn a_script_finds_the_variables_of_a_login() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let script = r#"sh -euc 'echo $USER $LOGNAME $SHELL; rm "$(mktemp "$TMPDIR/XXXXXX")"'"#;
    let user = said(&cluster, "id -un || true");
    assert_eq!(said(&cluster, &format!("understudy exec {script}")), format!("{user} {user} /bin/sh"));
    assert_eq!(said(&cluster, "understudy exec --env USER=x --env TMPDIR=/y printenv USER TMPDIR"), "x\n/y");
}

#[tokio::test]
async fn a_name_of_two_runs_gets_a_warning_and_means_the_newest_batch() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let submit = |code: u8| {
        said(
            &cluster,
            &format!(
                "echo {code} | understudy submit sh 'exit {{}}' --each - --name 'my pack' --max-attempts 1 --print-batch"
            ),
        )
    };
    submit(0);
    quiet(&cluster, "understudy wait --name 'my pack'");
    let [.., newest] = [1, 1, 0].map(submit);
    let warning = "selects jobs of 4 batches; --batch 'my pack'";
    says(&cluster, "understudy wait --name 'my pack'", 3, warning);
    says(&cluster, "understudy output --csv --name 'my pack'", 0, warning);
    quiet(&cluster, "understudy wait --batch 'my pack'; understudy cancel --name 'my pack'");
    says(&cluster, "understudy retry --name 'my pack' --state failed", 0, "selects jobs of 2 batches");
    for typed in ["'my pack'", "latest", &newest[18..].to_lowercase()] {
        assert!(quiet(&cluster, &format!("understudy batch show {typed}")).contains(&newest));
    }
    says(&cluster, "understudy batch cancel other", 1, "none has the name other");
}

#[tokio::test]
async fn a_table_of_results_gives_the_next_jobs_the_same_cells() {
    let cluster = Cluster::start(Plan::of(1)).await;
    std::fs::write(cluster.folder().join("1.csv"), "a,-b,c,d\n-O2,+,b;=2+2,'-x\n").expect("a file");
    let submit = "understudy submit sh 'echo got {a} {-b} {c} {d}' --header >/dev/null --each";
    let table =
        said(&cluster, &format!("{submit} 1.csv; understudy output latest --csv --follow | tee 2.csv"));
    assert_eq!(
        quiet(&cluster, &format!("{submit} 2.csv; understudy output latest --follow")),
        "got -O2 + b;=2+2 '-x"
    );
    assert!(!table.contains(";="), "{table}");
    says(
        &cluster,
        "cut -d, -f1 2.csv | understudy submit echo {a} --header --each -",
        0,
        "line 2: '-O2 is passed with",
    );
}

#[tokio::test]
async fn a_row_of_totals_and_a_placeholder_without_its_flag_get_a_warning() {
    let cluster = Cluster::start(Plan::of(1)).await;
    says(
        &cluster,
        r"printf 'a,n\nx,1\nTotal,1\n' | understudy submit echo {a} --header --each -",
        0,
        "line 3 looks like totals",
    );
    says(
        &cluster,
        "echo a.wav | understudy submit sh 'echo {} {.}.mp3' --each -",
        0,
        "{.} is replaced only with --replace-parts",
    );
}

#[test]
fn up_names_the_settings_that_it_replaces() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let settings = "node.listen = '127.0.0.2:1'\nchaos.enabled = false\n[worker]\nslots = 2\nallow = ['python', 'sh']\nheaders.a = 'b'\n";
    std::fs::write(file.path(), settings).expect("settings");
    // With its port taken, it ends before it starts a node.
    let ports = tests::ports::Ports::take();
    let _taken = TcpListener::bind(("127.0.0.1", ports.base())).expect("a port");
    let output =
        understudy().args(["up", "--port", &ports.base().to_string(), "-c"]).arg(file.path()).output();
    let said = String::from_utf8(output.expect("the program runs").stderr).expect("text");
    let keys: Vec<_> =
        said.lines().filter_map(|line| line.split_once(" is ignored")?.0.rsplit(' ').next()).collect();
    assert_eq!(keys, ["node.listen", "chaos.enabled"], "{said}");
}

#[tokio::test]
async fn a_batch_retry_names_the_command_for_the_jobs_that_stay_failed() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let script = "fit=$(seq 2 | understudy submit sh 'cat ready' --here --each - --name fit --max-attempts 1 --print-batch)
        sum=$(understudy submit --after $fit --name sum echo sum)
        understudy submit --after $sum --name mail echo mail
        seq 60 | understudy submit --after $fit --name plot --each - echo {}
        understudy submit --after $(understudy submit --max-attempts 1 -- false) echo unrelated
        understudy wait fit mail plot latest || touch ready";
    said(&cluster, script);
    let warning = said(&cluster, "understudy batch retry fit 2>&1 >/dev/null");
    assert!(warning.starts_with("warning: 62 jobs outside the batch"), "{warning}");
    let (_, command) = warning.rsplit_once(": ").expect("a command");
    quiet(&cluster, command.trim_end_matches("[failed-dependents]"));
    quiet(&cluster, "understudy wait sum mail plot");
}

#[tokio::test]
async fn a_name_that_selects_other_jobs_than_it_seems_gets_a_warning() {
    let cluster = Cluster::start(Plan::of(1)).await;
    said(&cluster, "understudy schedule add @yearly --name dump echo x; understudy schedule run dump");
    for (command, code) in [("jobs", 0), ("cancel", 0), ("wait", 1), ("output", 1)] {
        says(&cluster, &format!("understudy {command} --name dump"), code, "--label schedule=dump");
    }
    quiet(
        &cluster,
        "understudy jobs dump; understudy wait --label schedule=dump; understudy jobs --name other",
    );

    let build = "understudy run --name build --max-attempts 1 sh";
    said(&cluster, &format!("{build} 'echo 1'; {build} 'echo 2; false' || true"));
    assert_eq!(quiet(&cluster, "understudy output build"), "1\n2");
    said(&cluster, &format!("{build} 'echo 3'"));
    says(&cluster, "understudy output build", 0, "[name-reused]");
    assert_eq!(quiet(&cluster, "understudy output build --no-warn name-reused"), "1\n2\n3");
}

#[tokio::test]
async fn output_takes_the_id_of_a_batch_among_those_of_jobs() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let batch = said(&cluster, "seq 2 | understudy submit sh 'echo {}' --each - --print-batch");
    let job = said(&cluster, "understudy submit sh 'echo job'");
    assert_eq!(quiet(&cluster, &format!("understudy output --follow {job} {batch} {job}")), "job\n1\n2\njob");
    assert_eq!(quiet(&cluster, &format!("understudy output {}", &batch[16..])), "1\n2");
}
