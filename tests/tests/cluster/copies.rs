//! Cloned and moved machines, and links that work in one direction, as the other nodes see them. These tests need root and network
//! namespaces.

use tests::account::join_line;
use tests::machines::{Machine, can_run};
use tests::wait::PATIENCE;
use tests::{Machines, eventually};

/// Waits until `understudy status` of the machine's user prints this text.
async fn user_sees(machine: &Machine, text: &str) {
    let sees = || machine.as_user("understudy status").out.contains(text);
    eventually(&format!("the status says {text}"), async || sees().then_some(())).await;
}

/// Waits until the warnings of the machine's status are as wanted.
async fn warnings_are(machine: &Machine, what: &str, are_right: impl Fn(&str) -> bool) {
    let what = format!("the status of {} {what}", machine.node.name);
    eventually(&what, async || are_right(&machine.status()["warnings"].to_string()).then_some(())).await;
}

/// Starts three replicas and as many workers, and returns the index of the leader.
async fn start_with_workers(machines: &mut Machines, workers: usize) -> usize {
    for machine in machines.iter_mut() {
        machine.node.words.push("--replicas=3".into());
    }
    machines.start(3).await;
    machines.start(3 + workers).await;
    let status = machines[0].status();
    machines.iter().position(|machine| status["leader"] == *machine.node.name).expect("a leader")
}

/// Gives a machine the data folder that another one has now.
fn copy_data(machines: &Machines, original: usize, clone: usize) {
    machines[clone].must(&format!("cp -a {}/. $DATA", machines[original].node.data.display()));
}

/// How often the ledger has seen each node start.
fn starts(machine: &Machine) -> Vec<u64> {
    let status = machine.status();
    status["nodes"].as_array().into_iter().flatten().filter_map(|node| node["starts"].as_u64()).collect()
}

#[tokio::test]
async fn clones_of_a_leader_a_follower_and_a_worker_are_refused_for_good_and_disturb_nobody() {
    if !can_run() {
        return;
    }
    let mut machines = Machines::new(7);
    let leader = start_with_workers(&mut machines, 1).await;
    let originals = [leader, (leader + 1) % 3, 3];
    let (term, starts_before) = (machines[0].status()["term"].clone(), starts(&machines[0]));
    for (clone, original) in (4..).zip(originals) {
        copy_data(&machines, original, clone);
        let name = machines[original].node.name.clone();
        // The clone of the follower has an address of its own, and the others claim that of their original.
        let host = if clone == 5 { machines[clone].node.name.clone() } else { name.clone() };
        machines[clone].node.words.extend([format!("--name={name}"), format!("--advertise={host}")]);
        machines[clone].node.start();
    }
    for clone in &mut machines[4..] {
        assert!(!clone.node.wait_end(PATIENCE).success());
        let told = clone.node.last_lines(3);
        let repair = format!("`understudy repair --data {} --yes`", clone.node.data.display());
        assert!(told.contains("one data folder is a copy") && told.contains(&repair), "{told}");
    }
    assert_eq!((&machines[0].status()["term"], starts(&machines[0])), (&term, starts_before));

    for (clone, original) in (4..).zip(originals) {
        machines[original].node.kill();
        let again = machines[clone].node.start_and_end();
        assert!(again.err.contains("has refused this folder as a copy"), "{again:?}");
        machines.start(4).await;
        let name = &machines[original].node.name;
        assert_eq!(machines[0].must(&format!("understudy run --node {name} echo hello")).trim(), "hello");
    }
}

#[tokio::test]
async fn the_clone_of_a_sole_voter_ends_too() {
    if !can_run() {
        return;
    }
    let mut machines = Machines::new(3);
    machines.iter_mut().for_each(|machine| machine.node.words.push("--expect=1".into()));
    machines.start(1).await;
    machines.start(2).await;
    copy_data(&machines, 0, 2);
    machines[2].node.words.extend(["--name=a.example".into(), "--advertise=c.example".into()]);
    machines[2].node.start();
    assert!(!machines[2].node.wait_end(PATIENCE).success());
    assert!(machines[2].node.start_and_end().err.contains("has refused this folder as a copy"));
    assert_eq!(machines[0].must("understudy run --node b.example echo hello").trim(), "hello");
}

#[tokio::test]
async fn a_disk_with_a_guessed_name_starts_after_a_new_name_and_not_with_another_card() {
    if !can_run() {
        return;
    }
    let mut machines = Machines::new(2);
    machines[0].set_up("understudy init").await;
    let join = join_line(&machines[0].node);
    machines[1].set_up(&join).await;
    eventually("the node has noted its machine", async || {
        machines[1].shell("test -e $DATA/machine").status.success().then_some(())
    })
    .await;
    machines[1].node.kill();
    machines[1].set_address("192.0.2.12");
    let card = machines[1]
        .must("ip -brief link show eth0 | awk '{print $3}'; ip link set eth0 address 02:00:00:00:00:01");
    let refused = machines[1].as_user("understudy join");
    assert!(refused.err.contains("the folder may be a copy"), "{refused:?}");

    machines[1]
        .must(&format!("ip link set eth0 address {}; echo ip-12 > /proc/sys/kernel/hostname", card.trim()));
    std::fs::write(&machines[1].node.log, "").expect("its log");
    let folder = machines[1].as_user("dirname $(find ~ -path '*/b.example/node.toml')").out;
    machines[1].set_up(&format!("understudy join --dir {folder}")).await;
    assert_eq!(machines[0].as_user("understudy run --node b.example echo moved").out.trim(), "moved");
}

#[tokio::test]
async fn a_guessed_address_is_followed_for_the_machine_itself_and_not_for_its_old_clone() {
    if !can_run() {
        return;
    }
    let mut machines = Machines::new(4);
    for machine in machines.iter_mut() {
        machine.give_own_home();
        ["a", "b", "c", "d"].iter().for_each(|name| machine.remove_host(&format!("{name}.example")));
    }
    machines[0].set_up("understudy init").await;
    let join = join_line(&machines[0].node);
    machines[1].set_up(&join).await;
    machines[2].set_up(&join).await;
    user_sees(&machines[0], "3 of 3 voters alive").await;

    // The clone has the same host name and paths.
    let (folder, data) = (machines.folder().display().to_string(), machines[2].node.data.clone());
    machines[2].must(&format!("cp -a {folder}/home {folder}/copied-home"));
    copy_data(&machines, 2, 3);
    machines[3].must(&format!(
        "echo c.example > /proc/sys/kernel/hostname; cp -a {folder}/copied-home/. {folder}/home; mount --bind $DATA {}",
        data.display()
    ));
    machines[3].node.data = data;
    assert!(machines[0].as_user("understudy run echo 'only the original has this'").status.success());
    machines[2].node.kill();
    let refused = machines[3].as_user("understudy join");
    assert!(refused.err.contains("`understudy join --advertise 192.0.2.4`"), "{refused:?}");

    machines[2].set_address("192.0.2.13");
    std::fs::write(&machines[2].node.log, "").expect("its log");
    machines[2].set_up("understudy join").await;
    eventually("the ledger has the new address", async || {
        machines[0].as_user("understudy nodes --json").out.contains("//192.0.2.13:3002").then_some(())
    })
    .await;
    let with_file =
        "cd; head -c 3000000 /dev/zero > big; understudy run --node c.example --input big -- wc -c big";
    assert_eq!(machines[0].as_user(with_file).out, "3000000 big\n");

    let commands: Vec<&str> = refused.err.split('`').filter(|part| part.starts_with("understudy")).collect();
    let repaired = machines[3].as_user(commands[0]);
    assert!(repaired.status.success(), "{repaired:?}");
    machines[3].set_up(&commands[1].replace("NEW_NAME", "delta")).await;
    assert_eq!(machines[0].as_user("understudy run --node delta echo new").out.trim(), "new");
}

#[tokio::test]
async fn after_all_machines_have_moved_one_right_address_in_their_settings_is_enough() {
    if !can_run() {
        return;
    }
    let mut machines = Machines::new(4);
    start_with_workers(&mut machines, 1).await;
    let job = machines[0].must("understudy submit echo kept");
    machines.iter_mut().for_each(|machine| machine.node.kill());
    for (k, machine) in machines.iter_mut().enumerate() {
        let address = format!("192.0.2.{}", 11 + k);
        machine.set_address(&address);
        machine.node.words.extend([format!("--advertise={address}"), "--join=192.0.2.11:3002".into()]);
    }
    machines.start(4).await;
    assert_eq!(machines[1].must(&format!("understudy wait {job}")), "succeeded\n");
    assert_eq!(machines[1].must("understudy run --node d.example echo moved").trim(), "moved");
    assert!(machines[2].must("understudy nodes --json").contains("//192.0.2.14:3002"));
}

#[tokio::test]
async fn a_firewall_and_a_set_address_that_is_wrong_are_named_once_and_only_while_they_last() {
    if !can_run() {
        return;
    }
    let mut machines = Machines::new(5);
    let leader = start_with_workers(&mut machines, 2).await;
    let walled = if leader == 2 { 1 } else { 2 };
    let (leader_name, name) = (&machines[leader].node.name, &machines[walled].node.name);
    machines[walled].must("ip rule add ipproto tcp sport 9991 blackhole");
    machines[3].set_address("192.0.2.44");
    machines[leader].must("ip rule add to 192.0.2.5 ipproto tcp sport 9990 blackhole");

    let shut = format!("cannot be reached at {name}:9991");
    let moved = "d.example reaches this node from 192.0.2.44, but cannot be reached at d.example:9991";
    let remedy = "`understudy join --advertise 192.0.2.44`";
    warnings_are(&machines[0], "names both", |all| {
        [&*shut, moved, remedy].iter().all(|text| all.contains(text))
    })
    .await;
    let unreached = format!("is not reached by it at {name}:9991");
    warnings_are(&machines[walled], "names its port", |all| all.contains(&unreached)).await;
    let broker = format!("cannot be reached at {leader_name}:9990");
    eventually("a worker names the broker port", async || {
        machines[4].node.printed().contains(&broker).then_some(())
    })
    .await;

    machines[walled].must("ip rule delete ipproto tcp sport 9991 blackhole");
    machines[3].set_address("192.0.2.4");
    for machine in &machines[..3] {
        warnings_are(machine, "has no warning", |all| !all.contains("one-way-link")).await;
    }
    let log = machines[0].node.printed();
    assert_eq!((log.matches(&shut).count(), log.matches(moved).count()), (1, 1));
    assert!(!log.contains("e.example reaches"), "its own ports are open");
}
