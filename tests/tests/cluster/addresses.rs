//! The address of a machine from `init` or `join`: it changes, the operator sets it, or the machine has two.

use tests::account::join_line;
use tests::machines::{Machine, can_run};
use tests::{Machines, eventually};

/// Machines whose names no other machine knows, so that nodes advertise addresses.
fn unnamed_machines(count: usize) -> Machines {
    let machines = Machines::new(count);
    for machine in machines.iter() {
        for other in machines.iter() {
            machine.remove_host(&other.node.name);
        }
    }
    machines
}

/// Waits until the machine `at` lists a node as alive at this host, and that node runs a job whose output `at` gets.
async fn works_at(at: &Machine, name: &str, host: &str) {
    let url = format!("https://{host}:3002");
    eventually(&format!("{name} is alive at {host}"), async || {
        let status: serde_json::Value =
            serde_json::from_str(&at.as_user("understudy status --json").out).ok()?;
        let node = status["nodes"].as_array()?.iter().find(|node| node["name"] == name)?;
        (status["quorum"] == true && node["alive"] == true && node["url"] == *url).then_some(())
    })
    .await;
    let ran = at.as_user(&format!("understudy run --node {name} -- echo ran"));
    assert_eq!(ran.out, "ran\n", "{ran:?}");
    // This verifies the certificate for the host.
    let asked = at.as_user(&format!(
        "understudy status --server {url} --login $(cat ~/.config/understudy/default-login)"
    ));
    assert!(asked.out.contains(&format!("answered by {name}")), "{asked:?}");
}

async fn logs(machine: &Machine, text: &str) {
    eventually(text, async || machine.node.printed().contains(text).then_some(())).await;
}

/// Gives each machine a second card with the default route and one and the same address, as Vagrant does.
fn add_nat_cards(machines: &Machines) {
    for machine in machines.iter() {
        machine.must(
            "ip link add nat0 up type veth peer name nat1; ip link set nat1 up
             ip address add 10.0.2.15/24 dev nat0; ip route add default via 10.0.2.2",
        );
    }
}

#[tokio::test]
async fn a_guessed_address_follows_a_reboot_and_one_that_is_set_is_named_with_its_remedy() {
    if !can_run() {
        return;
    }
    let mut machines = unnamed_machines(2);
    machines[0].set_up("understudy init --voters 1").await;
    let join = join_line(&machines[0].node);
    machines[1].set_up(&join).await;
    machines[1].node.kill();
    machines[1].set_address("192.0.2.12");
    machines[1].set_up("understudy join").await;
    works_at(&machines[0], "b.example", "192.0.2.12").await;
    let shown = machines[1].as_user("understudy config show").out;
    assert!(shown.contains("advertise = \"192.0.2.12\""), "{shown}");

    // The operator confirms the address of the running node, which is never replaced from then on.
    let confirmed = machines[1].as_user("understudy join --advertise 192.0.2.12");
    assert!(confirmed.out.contains("restarts with the address 192.0.2.12"), "{confirmed:?}");
    logs(&machines[1], "has restarted as version").await;
    machines[1].node.kill();
    machines[1].set_address("192.0.2.22");
    let cause = "reach it at 192.0.2.12, but its machine has 192.0.2.22";
    let names_remedy = |text: &str| text.contains(cause) && text.contains("join --advertise 192.0.2.22");
    let checked = machines[1].as_user("understudy config check");
    assert!(names_remedy(&checked.err), "{checked:?}");
    machines[1].set_up("understudy join").await;
    logs(&machines[1], cause).await;
    let status = machines[1].as_user("understudy status");
    assert!(names_remedy(&status.err) && !status.out.contains("recover"), "{status:?}");

    machines[1].node.kill();
    machines[1].set_up("understudy join --advertise 192.0.2.22").await;
    works_at(&machines[0], "b.example", "192.0.2.22").await;
    assert!(!machines[1].as_user("understudy status; understudy config check").err.contains("warning"));
}

#[tokio::test]
async fn running_nodes_follow_their_machines_also_with_a_late_network_and_without_the_authoritys_key() {
    if !can_run() {
        return;
    }
    // The nodes advertise their names, which keep leading to the first addresses.
    let mut machines = Machines::new(4);
    machines[0].set_up("understudy init").await;
    let join = join_line(&machines[0].node);
    machines[1].set_up(&join).await;
    machines[2].set_up(&join).await;
    machines[3].set_up(&format!("{join} --ephemeral --name d.example --listen 0.0.0.0:3002")).await;
    let has_voters = || machines[1].as_user("understudy status").out.contains("3 of 3 voters alive");
    eventually("three voters are alive", async || has_voters().then_some(())).await;

    machines[0].set_address("192.0.2.11");
    works_at(&machines[0], "a.example", "192.0.2.11").await;
    machines[3].set_address("192.0.2.14");
    works_at(&machines[0], "d.example", "192.0.2.14").await;

    machines[2].node.kill();
    machines[2].must(
        "ip address flush dev eth0; ip link add docker0 up type bridge; ip address add 172.17.0.1/16 dev docker0",
    );
    machines[2].set_up("understudy join").await;
    logs(&machines[2], "reach it at c.example (192.0.2.3), but its machine has").await;
    machines[2].set_address("192.0.2.13");
    works_at(&machines[0], "c.example", "192.0.2.13").await;
}

#[tokio::test]
async fn a_repaired_machine_joins_under_another_name_and_still_follows_its_address() {
    if !can_run() {
        return;
    }
    let mut machines = unnamed_machines(2);
    machines[0].set_up("understudy init --voters 1").await;
    let join = join_line(&machines[0].node);
    machines[1].set_up(&join).await;
    machines[1].node.kill();
    machines[1].set_address("192.0.2.12");
    let repaired =
        machines[1].as_user(&format!("understudy repair --data {} --yes", machines[1].node.data.display()));
    assert!(repaired.status.success(), "{repaired:?}");
    machines[1].set_up("understudy join 192.0.2.1:3002 --name second").await;
    works_at(&machines[0], "second", "192.0.2.12").await;
}

#[tokio::test]
async fn with_two_cards_the_first_machine_takes_the_address_at_which_it_is_joined() {
    if !can_run() {
        return;
    }
    let mut machines = unnamed_machines(2);
    add_nat_cards(&machines);
    machines[0].set_up("understudy init").await;
    assert!(machines[0].node.printed().contains("into that line: 192.0.2.1 (eth0)"));
    let printed = join_line(&machines[0].node);
    let refused = machines[1].as_user(&printed);
    assert!(refused.err.contains("10.0.2.15:3002 is an address of this machine"), "{refused:?}");
    machines[1].set_up(&printed.replace("10.0.2.15", "192.0.2.1")).await;
    works_at(&machines[0], "b.example", "192.0.2.2").await;
    works_at(&machines[1], "a.example", "192.0.2.1").await;
}

#[tokio::test]
async fn join_names_a_set_address_that_leads_elsewhere_and_a_working_node_does_not_warn_of_it() {
    if !can_run() {
        return;
    }
    let mut machines = unnamed_machines(2);
    machines[0].set_up("understudy init --advertise 192.0.2.2").await;
    let quiet = machines[0].as_user("understudy status; understudy config check");
    assert!(quiet.status.success() && !quiet.err.contains("warning"), "{quiet:?}");
    let join = join_line(&machines[0].node).replace("192.0.2.2", "192.0.2.1");
    let refused = machines[1].as_user(&join);
    assert!(refused.err.contains("192.0.2.2:3002 (an address of this machine)"), "{refused:?}");
    assert!(refused.err.contains("`understudy join --advertise 192.0.2.1` on its machine"), "{refused:?}");
    assert_eq!(machines[1].as_user("find ~/.local -name node.toml").out, "");

    let corrected = machines[0].as_user("understudy init --advertise 192.0.2.1");
    assert!(corrected.status.success(), "{corrected:?}");
    logs(&machines[0], "has restarted as version").await;
    machines[1].set_up(&join).await;
    works_at(&machines[1], "a.example", "192.0.2.1").await;
}
