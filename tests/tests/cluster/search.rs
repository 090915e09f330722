//! Jobs are found by what they printed, why they failed and when they came, and a pipe gets all of a list.

use std::process::{Output, Stdio};

use jiff::tz::{TimeZone, offset};
use jiff::{Timestamp, ToSpan as _};
use serde_json::Value;
use tests::process::{program, without_settings};
use tests::{Clocks, Cluster, Plan};

/// Runs a script in which `understudy` is the program, with this cluster.
pub(crate) fn shell(cluster: &Cluster, script: &str) -> Output {
    let mut shell = without_settings("sh");
    shell
        .args(["-ec", &format!("understudy() {{ \"$PROGRAM\" \"$@\"; }}\n{script}")])
        .env("PROGRAM", program());
    shell.env("UNDERSTUDY_SERVER", cluster.urls()).env("USER", "anna").current_dir(cluster.folder());
    shell.stdin(Stdio::null()).output().expect("a shell runs")
}

/// Standard output of a script that must succeed.
pub(crate) fn said(cluster: &Cluster, script: &str) -> String {
    let output = shell(cluster, script);
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8_lossy(&output.stdout).trim().to_string()
}

/// The names of the jobs that `jobs` lists with these flags, oldest first. The zone is five hours ahead of UTC.
fn names(cluster: &Cluster, flags: &str) -> String {
    let list = said(cluster, &format!("TZ=Etc/GMT-5 understudy jobs {flags}"));
    let names: Vec<&str> = list.lines().skip(1).filter_map(|line| line.split_whitespace().nth(1)).collect();
    names.into_iter().rev().collect::<Vec<_>>().join(" ")
}

#[tokio::test]
async fn text_and_reason_select_the_jobs_of_every_command() {
    // The ledger holds one ended job, so the others are searched in the history.
    let cluster = Cluster::start(Plan::of(1).flag("--ended-jobs=1")).await;
    said(
        &cluster,
        r#"job() { name=$1; shift; understudy run sh --max-attempts 1 --name "$name" "$@" || true; }
        job slow 'sleep 600' --timeout 100ms
        job printed 'seq 20000; echo "Čas vypršel: TIMEOUT & 100%"; seq 20000'
        job stderr 'echo "read timeout" >&2; exit 1'
        job other 'exit 1 # timeout'
        understudy submit sh 'sleep 600' --name open"#,
    );
    assert_eq!(names(&cluster, "--text timeout"), "slow printed stderr");
    assert_eq!(names(&cluster, "--text 'čas VYPRŠEL' --text '& 100%'"), "printed");
    assert_eq!(names(&cluster, "--reason timeout"), "slow");
    assert_eq!(names(&cluster, "--reason exit,memory --text timeout"), "stderr");
    assert_eq!(said(&cluster, "understudy output --stderr --text 'read timeout' --since 1h"), "read timeout");
    assert_eq!(said(&cluster, "understudy wait --text vypršel --since yesterday"), "succeeded");
    assert_eq!(said(&cluster, "understudy cancel --text timeout; understudy cancel --reason timeout"), "");
    for (typed, hint) in [
        ("--text '' --class sh", "text must have"),
        ("--reason timout", "did you mean timeout"),
        ("--since soon", "06:00"),
    ] {
        let refused = shell(&cluster, &format!("understudy cancel {typed}"));
        assert!(
            refused.status.code() == Some(2) && String::from_utf8_lossy(&refused.stderr).contains(hint),
            "{refused:?}"
        );
    }
    assert_eq!(names(&cluster, "--state queued,running"), "open");
    assert_eq!(said(&cluster, "understudy retry --text timeout").lines().count(), 2);
    // The retries of one call are submitted at the same time, in no fixed order.
    let all = names(&cluster, "--class sh");
    let retries = all.strip_prefix("slow printed stderr other open ");
    assert!(matches!(retries, Some("stderr slow" | "slow stderr")), "{all}");
    assert_eq!(said(&cluster, "understudy cancel --name open --since yesterday").lines().count(), 1);
}

#[tokio::test]
async fn since_is_the_last_such_time_in_the_zone_of_the_user() {
    let (clocks, now) = (Clocks::new(1), Timestamp::now());
    let hours = [-50, -22, -2];
    clocks.set_all((now + hours[0].hours()).as_second());
    let mut cluster = Cluster::start(clocks.of(Plan::of(1))).await;
    for hours in hours {
        cluster.kill(1);
        clocks.set_all((now + hours.hours()).as_second());
        cluster.restart(1);
        cluster.whole().await;
        said(&cluster, &format!("understudy submit echo x --name h{hours}"));
    }
    let clock = |hours: i64| {
        (now + hours.hours()).to_zoned_datetime(TimeZone::fixed(offset(5))).strftime("%H:%M").to_string()
    };
    assert_eq!(names(&cluster, &format!("--since {}", clock(-1))), "");
    assert_eq!(names(&cluster, &format!("--since {}", clock(-3))), "h-2");
    assert_eq!(names(&cluster, &format!("--since {}", clock(1))), "h-22 h-2", "that of yesterday");
    assert_eq!(names(&cluster, "--since yesterday"), "h-22 h-2");
}

#[tokio::test]
async fn a_pipe_gets_the_whole_list_unless_a_page_is_asked_for() {
    let cluster = Cluster::start(Plan::of(1)).await;
    said(&cluster, "seq 1600 | understudy submit echo --each - --in 1h");
    let list = said(&cluster, "understudy jobs");
    let mut ids: Vec<&str> = list.lines().filter_map(|line| line.split(' ').next()).collect();
    ids.sort_unstable();
    ids.dedup();
    assert_eq!((list.lines().count(), ids.len()), (1601, 1601), "one header, and each job once");
    assert_eq!(said(&cluster, "understudy jobs --limit 60").lines().count(), 61);
    let page: Value = serde_json::from_str(&said(&cluster, "understudy jobs --json")).expect("JSON");
    assert!(page["items"].as_array().is_some_and(|items| items.len() == 50) && page["next"].is_string());
    // The list is longer than the buffer of a pipe.
    let cut = shell(&cluster, "{ understudy jobs; echo ended >&2; } | head -1");
    assert_eq!(String::from_utf8_lossy(&cut.stderr), "ended\n");
    said(&cluster, "for n in $(seq 51); do echo $n | understudy submit echo --each - --in 1h; done");
    assert_eq!(said(&cluster, "understudy batch list").lines().count(), 53);
}
