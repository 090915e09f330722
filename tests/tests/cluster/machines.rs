//! What docs/backup.md and docs/operations.md say to do when machines fail, on machines with addresses, names and disks of their own.
//! These tests need root and network namespaces. Without them they print `not run: …` and pass.

use serde_json::Value;
use tests::machines::{Machine, USER, can_run};
use tests::{Machines, eventually};

const FIVE_VOTERS: &str = "with --voters 5 on all nodes";

/// The entry of a node in a status.
fn entry<'a>(status: &'a Value, name: &str) -> Option<&'a Value> {
    status["nodes"].as_array()?.iter().find(|node| node["name"] == name)
}

/// Waits until `understudy status` on this machine prints all these texts.
async fn status_says(machine: &Machine, texts: &[&str]) {
    eventually(&format!("the status of {} says {texts:?}", machine.node.name), async || {
        let printed = machine.shell("understudy status").out;
        texts.iter().all(|text| printed.contains(text)).then_some(())
    })
    .await;
}

async fn metric_is(machine: &Machine, name: &str, value: u64) {
    let what = format!("{name} of {} is {value}", machine.node.name);
    eventually(&what, async || (machine.metric(name) == Some(value)).then_some(())).await;
}

/// Runs a command of root on the data folder, and checks that owner and mode are as before.
fn as_root(machine: &Machine, command: &str) {
    machine.must("chmod 750 $DATA");
    machine.must(&format!("umask 077; {command}"));
    assert_eq!(machine.must(&format!("find $DATA ! -user {USER} ! -name lost+found")), "", "after {command}");
    assert_eq!(machine.must("stat -c %a $DATA"), "750\n");
}

/// Removes a node at the first try, as soon as it is listed as silent.
async fn forget(machine: &Machine, name: &str) {
    eventually("it is silent", async || (entry(&machine.status(), name)?["alive"] == false).then_some(()))
        .await;
    machine.must(&format!("understudy forget {name}"));
}

/// Checks what a survivor shows after a.example and b.example are lost.
async fn assert_shows_the_loss(machine: &Machine) {
    // Before any status: the metrics must learn it by themselves.
    metric_is(machine, "nodes_alive", 3).await;
    metric_is(machine, "has_leader", 0).await;
    metric_is(machine, "refuses_jobs{reason=\"no-leader\"}", 1).await;
    eventually("it shows who is silent", async || {
        let is_right = |node: &Value| {
            let is_lost = node["name"] == "a.example" || node["name"] == "b.example";
            node["alive"] == !is_lost
                && node["silent_since"].is_string() == is_lost
                && node["role"] == "worker"
        };
        machine.status()["nodes"].as_array()?.iter().all(is_right).then_some(())
    })
    .await;
    status_says(machine, &["no leader", "silent since 2", FIVE_VOTERS]).await;
    let health = machine.shell("understudy health").err;
    assert!(health.contains("is not ready: leader: no contact with a leader"), "{health}");
}

#[tokio::test]
async fn five_machines_show_the_loss_of_two_of_three_voters_and_are_recovered_by_root() {
    if !can_run() {
        return;
    }
    let mut machines = Machines::new(5);
    machines.start(3).await;
    assert!(!machines[0].must("understudy status").contains(FIVE_VOTERS));
    machines.start(5).await;
    assert!(machines[4].get("/cluster").contains("<code>--voters 5</code>"));
    let job = machines[4].must("understudy submit echo kept");
    machines[4].up_to_date().await;
    machines[..2].iter_mut().for_each(Machine::power_off);
    for machine in &machines[2..] {
        assert_shows_the_loss(machine).await;
    }
    assert!(machines[3].get("/cluster").contains("silent since <time"));

    machines[4].stop();
    machines[4].node.start();
    eventually("a node that started later does not know since when", async || {
        let status = machines[4].status();
        let (lost, other) = (entry(&status, "a.example")?, entry(&status, "c.example")?);
        (lost["alive"] == false && lost["silent_since"].is_null() && other["alive"] == true).then_some(())
    })
    .await;

    machines[2..].iter_mut().for_each(Machine::stop);
    as_root(&machines[2], "rm $DATA/lock; understudy recover --from $DATA || test $? = 2");
    as_root(&machines[2], "understudy recover --from $DATA --yes");
    machines[2].node.start();
    for machine in &mut machines[3..] {
        as_root(machine, "understudy repair --data $DATA --yes");
        machine.node.start();
    }
    status_says(&machines[2], &["3 of 3 voters alive"]).await;
    for name in ["a.example", "b.example"] {
        forget(&machines[2], name).await;
    }
    machines[4].up_to_date().await;
    assert_eq!(machines[4].must(&format!("understudy wait {job}")), "succeeded\n");
    for machine in &machines[2..] {
        let facts = machine.must("understudy logs --cluster");
        assert!(facts.contains("a.example is no member any more") && !facts.contains("former"), "{facts}");
    }
    assert!(machines[2].node.printed().contains("b.example is no member any more"));
}

#[tokio::test]
async fn five_machines_that_are_given_five_voters_survive_the_loss_of_two() {
    if !can_run() {
        return;
    }
    let mut machines = Machines::new(5);
    machines.start(5).await;
    status_says(&machines[0], &[FIVE_VOTERS]).await;
    for machine in machines.iter_mut() {
        machine.stop();
        machine.node.words.push("--voters=5".into());
        machine.node.start();
        machine.up_to_date().await;
    }
    status_says(&machines[4], &["5 of 5 voters alive"]).await;
    machines[..2].iter_mut().for_each(Machine::power_off);
    assert_eq!(machines[4].must("understudy run echo served").trim(), "served");
    status_says(&machines[4], &["3 of 3 voters alive"]).await;
    assert!(!machines[4].must("understudy status").contains(FIVE_VOTERS), "five are set already");
}

#[tokio::test]
async fn a_backup_is_restored_on_a_machine_with_the_name_of_another_member() {
    if !can_run() {
        return;
    }
    let mut machines = Machines::new(4);
    machines.start(4).await;
    let job = machines[3].must("understudy submit echo kept");
    machines[3].up_to_date().await;
    machines[3].stop();
    let backup = machines.folder().join("backup").display().to_string();
    machines[3].must(&format!("cp -a $DATA {backup}"));
    for machine in machines.iter_mut() {
        machine.node.kill();
        machine.must("find $DATA -mindepth 1 -delete");
    }
    machines[2].must(&format!("cp -a {backup}/. $DATA/"));
    as_root(&machines[2], "understudy recover --from $DATA --yes");
    machines[2].node.start();
    status_says(&machines[2], &["leader c.example"]).await;
    assert_eq!(machines[2].must(&format!("understudy wait {job}")), "succeeded\n");
    machines.start(4).await;
    assert_eq!(machines[0].must("understudy run echo served").trim(), "served");
}

#[tokio::test]
async fn a_host_name_that_does_not_resolve_is_told_with_its_origin() {
    if !can_run() {
        return;
    }
    let mut machines = Machines::new(5);
    machines[0].remove_host("d.example");
    machines.start(3).await;
    machines[3].node.start();
    machines[4].node.words.extend(["--advertise=own.invalid".into(), "--join=typo.invalid:3002".into()]);
    machines[4].node.start();
    for (k, host, origin) in [
        (4, "own.invalid", "--advertise"),
        (4, "typo.invalid", "--join"),
        (0, "d.example", "node d.example advertises it"),
    ] {
        let warning = format!("the host name {host} does not resolve here");
        eventually(&warning, async || {
            let log = machines[k].node.printed();
            log.lines().any(|line| line.contains(&warning) && line.contains(origin)).then_some(())
        })
        .await;
    }
    assert!(!machines[1].node.printed().contains("does not resolve"), "it knows all names");
}

#[tokio::test]
async fn full_disks_are_in_the_metrics_and_in_the_status() {
    if !can_run() {
        return;
    }
    let mut machines = Machines::new(3);
    machines.start(3).await;
    let [a, b, c] = &machines[..] else { unreachable!("there are three") };
    let (takes_none, refuses) = ("takes_no_jobs{reason=\"disk\"}", "refuses_jobs{reason=\"disks\"}");
    let free = c.metric("disk_free_bytes").expect("a metric");
    assert!(free > 0 && Some(free) < c.metric("disk_total_bytes"));
    assert_eq!([takes_none, refuses, "disk_nearly_full"].map(|name| c.metric(name)), [Some(0); 3]);

    c.disk.fill();
    metric_is(c, "disk_nearly_full", 1).await;
    metric_is(c, takes_none, 1).await;
    assert!(c.metric("disk_free_bytes").expect("a metric") < free);
    let lines =
        ["the disk of c.example is nearly full: 0 MiB free", "c.example takes no jobs: it lacks room"];
    status_says(a, &lines).await;
    assert_eq!([a.metric(takes_none), a.metric(refuses)], [Some(0); 2], "a majority has space");

    b.disk.fill();
    metric_is(a, refuses, 1).await;
    status_says(a, &["new jobs are refused: the disks of too many voters are nearly full"]).await;
    assert!(a.get("/cluster").contains("New jobs are refused: the disks"));
    assert!(a.shell("understudy run echo refused").err.contains("nearly full"));

    [b, c].iter().for_each(|machine| machine.disk.free());
    metric_is(a, refuses, 0).await;
    metric_is(c, takes_none, 0).await;
    c.disk.die();
    a.must("understudy run echo written");
    status_says(a, &["c.example cannot write to its disk: out for"]).await;
    let health = c.shell("understudy health").err;
    assert!(health.contains("is not ready: disk: out for"), "{health}");
}

#[tokio::test]
async fn a_node_ends_while_the_names_of_lost_machines_are_being_looked_up() {
    if !can_run() {
        return;
    }
    let mut machines = Machines::new(3);
    machines.start(3).await;
    // Each look-up opens this file, and opening a pipe that nobody writes to never ends.
    let pipe = machines.folder().join("hosts-pipe").display().to_string();
    machines[2].must(&format!(
        "understudy transfer a.example; mkfifo -m 644 {pipe}; mount --bind {pipe} /etc/hosts"
    ));
    machines[..2].iter_mut().for_each(|machine| machine.node.kill());
    metric_is(&machines[2], "has_leader", 0).await;
    machines[2].stop();
}

#[tokio::test]
async fn a_large_batch_on_slow_links_is_sent_once_and_costs_no_attempt() {
    const BYTES: u64 = 3_000_000;
    if !can_run() {
        return;
    }
    let mut machines = Machines::new(3);
    machines.start(3).await;
    let before = machines[0].status();
    let follower = machines.iter().position(|machine| before["leader"] != *machine.node.name).unwrap();
    let machine = &machines[follower];
    let long = machine.must(&format!("understudy submit --node {} sleep 600000", machine.node.name));
    let attempts = || {
        let job: Value =
            serde_json::from_str(&machine.get(&format!("/api/v1/jobs/{}", long.trim()))).unwrap();
        job["attempts"].as_array().unwrap().iter().map(|attempt| attempt["state"].clone()).collect::<Vec<_>>()
    };
    eventually("the long job runs", async || (attempts() == ["running"]).then_some(())).await;
    (0..3).for_each(|k| machines.set_link_mbit(k, 5));

    machine.must(&format!("base64 -w 9999 /dev/urandom | head -c {BYTES} >$DATA.lines"));
    let ids = machine.must("understudy submit --each $DATA.lines --in 1h echo {}");
    assert_eq!(ids.lines().count(), 300);
    assert_eq!(machine.get("/api/v1/progress").trim(), r#"{"transferring":true}"#);
    assert_eq!(attempts(), ["running"]);
    assert_eq!(machine.status()["term"], before["term"]);
    let sent = machines.sent_bytes(follower);
    assert!((BYTES..2 * BYTES).contains(&sent), "{sent}");
}

#[tokio::test]
async fn a_follower_behind_a_slow_link_lists_what_the_leader_has_acknowledged() {
    if !can_run() {
        return;
    }
    let mut machines = Machines::new(3);
    machines.start(3).await;
    let status = machines[0].status();
    let leader = machines.iter().position(|machine| status["leader"] == *machine.node.name).unwrap();
    let follower = (leader + 1) % 3;
    machines.set_link_mbit(follower, 5);
    machines[leader].must("base64 -w 9999 /dev/urandom | head -c 2000000 >$DATA.lines");
    for list in ["batches", "jobs"] {
        let batch =
            machines[leader].must("understudy submit --each $DATA.lines --print-batch --in 1h echo {}");
        let page = machines[follower].get(&format!("/api/v1/{list}?limit=1"));
        assert!(page.contains(batch.trim()), "{list}: {page:.500}");
    }
}

#[test]
fn a_machine_can_have_its_own_home_account_and_address() {
    if !can_run() {
        return;
    }
    let mut machines = Machines::new(2);
    machines[0].give_own_home();
    machines[1].set_account(4_321);
    machines[1].set_address("192.0.2.77");
    let home = machines[0].as_user("cd; touch first; pwd").out;
    assert_eq!(machines[1].as_user("cd; touch second; pwd; ls; id -u").out, format!("{home}second\n4321\n"));
    assert_eq!(machines[1].must("ip -4 -brief address show eth0 | grep -o '192.*/24'"), "192.0.2.77/24\n");
}
