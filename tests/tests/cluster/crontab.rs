//! `schedule import`. The expected files are those of Debian's cron.

use tests::{Cluster, Machines, Plan, eventually};

use crate::search::said;

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/crontab");

#[tokio::test]
async fn lines_write_what_they_write_under_cron() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let home = tempfile::tempdir().expect("a folder");
    let script = format!(
        r#"cd {:?}; export HOME="$PWD" TZ=UTC
        sed 's/$/\r/' {FIXTURES}/crontab | iconv -t utf-16 | understudy schedule import - > /dev/null
        names=$(understudy schedule import {FIXTURES}/crontab | sed -n 's/.*: \(.*\): unchanged/\1/p')
        for name in $names; do understudy schedule pause $name && understudy schedule run $name; done > /dev/null
        understudy wait --class sh > /dev/null; tail -n +1 *.out"#,
        home.path()
    );
    // Where Docker is installed, its link comes first in a job's PATH.
    let script = script + " | sed 's|/[^][]*/docker-link:||'";
    assert_eq!(said(&cluster, &script), include_str!("../../crontab/expected").trim());
}

#[tokio::test]
async fn an_import_can_be_repeated_and_names_what_it_leaves() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let import = |lines: &str, flags: &str| {
        let script = format!(
            "printf '{lines}' | HOME=/ understudy schedule import - --prefix c --timezone UTC {flags} 2>&1 || echo $?"
        );
        said(&cluster, &script)
    };
    // A node gives no such warning before it has heard of all nodes.
    eventually("a dry run warns", async || {
        let said = import("@daily echo a", "--dry-run --node absent");
        said.contains("no present node is named absent").then_some(())
    })
    .await;
    let both = r"0 0 29 2 * echo a\n@annually echo a\n";
    assert_eq!(import(both, "--dry-run").matches("created (dry run)").count(), 2);
    let made = import(both, "");
    let names: Vec<&str> =
        made.lines().filter_map(|line| line.strip_suffix(": created")?.rsplit(' ').next()).collect();
    assert!(names.len() == 2 && names[0] != names[1], "{made}");
    said(
        &cluster,
        &format!("understudy schedule edit {0} --timeout 1h && understudy schedule pause {0}", names[0]),
    );

    let faulty = import(r"5 0 29 2 * echo a\n@reboot a\n61 * * * * a\n* * * * *\n@daily root a\n", "--prune");
    assert!((2..=5).all(|line| faulty.contains(&format!("line {line} is not imported"))), "{faulty}");
    assert!(
        faulty.contains(": updated") && faulty.contains("still runs") && faulty.ends_with("\n1"),
        "{faulty}"
    );
    assert!(import("", "--prune").ends_with("no line with a command\n1"));
    assert_eq!(
        import("5 0 29 2 * echo a", "--prune"),
        format!("line 1: {}: unchanged\n{}: removed", names[0], names[1])
    );
    let kept = cluster.get(1, &format!("/api/v1/schedules/{}", names[0])).await.expect("an answer").1;
    assert!(
        kept["cron"] == "5 0 29 2 *" && kept["paused"] == true && kept["job"]["timeout"] == "1h",
        "{kept}"
    );

    // The second of two equal commands keeps its schedule, and no schedule a zone that its line has lost.
    let lines = r"CRON_TZ=Asia/Tokyo\n5 0 29 2 * echo a\n6 0 29 2 * echo a";
    assert!(import(lines, "").contains(&format!("line 3: {}: created", names[1])));
    let script = r"printf '6 0 29 2 * echo a\n@reboot a' | HOME=/ TZ=UTC understudy schedule import - --prefix c --prune || true";
    assert_eq!(said(&cluster, script), format!("line 1: {}: updated\n{}: removed", names[1], names[0]));
    let kept = cluster.get(1, &format!("/api/v1/schedules/{}", names[1])).await.expect("an answer").1;
    assert!(kept["timezone"] == "UTC" && kept["paused"] == false, "{kept}");
}

#[tokio::test]
async fn a_crontab_runs_only_on_the_machine_of_its_import_whichever_node_leads() {
    if !tests::machines::can_run() {
        return;
    }
    let mut machines = Machines::new(3);
    for k in 0..3 {
        machines[k].configure("[worker]\nallow = [\"sh\"]\n");
    }
    machines.start(3).await;
    let own = &machines[1];
    let imported =
        own.must("echo '0 0 29 2 * uname -n' | HOME=/ understudy schedule import - --timezone UTC");
    let name = imported.split(": ").nth(1).expect("a name");
    // A leader leaves jobs to others if it can, so chance would give b.example none of the last ones.
    for leader in ["c.example", "b.example"] {
        eventually("the leader has changed", async || {
            let _ = own.shell(&format!("understudy transfer {leader}"));
            (own.status()["leader"] == leader).then_some(())
        })
        .await;
        let runs = format!("for run in 1 2 3 4; do understudy schedule run {name}; done");
        let hosts = own.must(&format!(
            "ids=$({runs}); understudy wait $ids >/dev/null; for id in $ids; do understudy output $id; done"
        ));
        assert_eq!(hosts, "b.example\n".repeat(4), "under {leader}");
    }
    assert_eq!(own.must("understudy jobs --node b.example | grep -c succeeded"), "8\n");
    assert!(!own.must("understudy jobs --node a.example").contains("succeeded"));
}
