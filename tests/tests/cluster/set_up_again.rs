//! A machine after its first start: its settings, a killed `join`, `repair`, an empty disk, a new name,
//! folder or address, and what a restore says.

use tests::account::{Account, flags, join_line};
use tests::eventually;
use tests::ports::Ports;

use crate::terminal::Terminal;

/// Types a command on a terminal of this account. Its exit code is shown after it.
fn type_in(account: &Account, line: &str) -> Terminal {
    let home = account.path("").display().to_string();
    let variables =
        format!("HOME={home} TMPDIR={home} XDG_CONFIG_HOME={home}config XDG_STATE_HOME={home}state");
    let prepare = format!("unset UNDERSTUDY_SERVER; export {variables}; cd");
    Terminal::open("", &format!("{prepare}; understudy {line}; echo code $?"))
}

async fn interrupt(mut terminal: Terminal) {
    terminal.press("\u{3}");
    terminal.shows("code 0").await;
}

/// The rest of the line that has this text.
fn after<'a>(shown: &'a str, text: &str) -> &'a str {
    shown.split_once(text).and_then(|(_, rest)| rest.lines().next()).expect(text)
}

#[tokio::test]
async fn later_commands_find_the_node_of_this_machine() {
    let (ports, admin) = (Ports::take(), Account::default());
    admin.must_fail("join", "no node is set up in");
    let first = type_in(&admin, &format!("init --slots=7 {}", flags(&ports, 1)));
    let file = after(&first.shows("until Ctrl-C").await, "Settings: ").to_string();
    admin.must("run echo hello");

    let shown = admin.run("config show");
    assert!(shown.out.contains("slots = 7") && shown.err.contains(&file), "{shown:?}");
    let good = std::fs::read_to_string(&file).unwrap();
    std::fs::write(&file, format!("{good}oops\n")).unwrap();
    admin.must_fail("config check", &file);
    for given in ["config check master", "config check --slots=1"] {
        let checked = admin.run(given);
        assert!(checked.status.success() && checked.err.contains("read no settings file"), "{checked:?}");
    }
    let refused = admin.run("restart n1").err;
    assert!(refused.contains("oops") && !refused.contains("\\n"), "{refused}");
    std::fs::write(&file, good).unwrap();
    let shown = first.shows("warn: is not restarted").await;
    assert!(!shown.contains("CONNECTED") && !shown.contains("container"), "{shown}");

    interrupt(first).await;
    let again = type_in(&admin, "join");
    again.shows("n1 is ready").await;
    assert_eq!(admin.must("output latest"), "hello");
    interrupt(again).await;
}

#[tokio::test]
async fn a_killed_join_is_repeated_and_the_repaired_first_machine_joins_the_others() {
    let (ports, [admin, second, third, fourth]) = (Ports::take(), <[Account; 4]>::default());
    let first = type_in(&admin, &format!("init --dir=node --replace-after=1s {}", flags(&ports, 1)));
    let join = format!("join {}", after(&first.shows("until Ctrl-C").await, "  understudy join "));

    // What a `join` leaves that is killed between two files.
    std::fs::create_dir(second.path("node")).unwrap();
    let draft = second.path("node/token.0123456789abcdef");
    std::fs::write(second.path("node/cluster.key"), "old").unwrap();
    std::fs::write(&draft, "old").unwrap();
    second.must_fail(&format!("{join} --dir=node {}", flags(&ports, 2)), "belongs to another node");
    std::fs::write(second.path("node/setup.part"), "").unwrap();
    let other = second.start(&join, &ports, 2).await;
    assert!(!draft.exists() && !second.path("node/setup.part").exists());

    third.start(&join, &ports, 3).await.kill();
    let _same_name = fourth.start(&join, &ports, 3).await;
    let has_three = || second.run("status").out.contains("3 of 3 voters alive");
    eventually("three voters are alive", async || has_three().then_some(())).await;
    let job = admin.must("submit echo kept");
    admin.must(&format!("wait {job}"));

    interrupt(first).await;
    let advice = format!("understudy join HOST:PORT --dir {}", admin.path("node").display());
    let repaired = admin.run("repair --data node/data --yes");
    assert!(repaired.err.contains(&advice), "{repaired:?}");
    for start in ["init --dir=node", "join --dir=node", "master --config node/node.toml"] {
        admin.must_fail(start, "a second, empty cluster");
    }
    let again = type_in(&admin, &format!("join {} --dir=node", other.address));
    again.shows("n1 is ready").await;
    assert_eq!(admin.must(&format!("output {job}")), "kept");
}

#[tokio::test]
async fn a_restore_names_who_and_what_returns_and_up_asks_before_jobs_run() {
    let (ports, up_ports, admin) = (Ports::take(), Ports::take(), Account::default());
    let first = type_in(&admin, &format!("init {}", flags(&ports, 1)));
    let file = after(&first.shows("until Ctrl-C").await, "Settings: ").to_string();
    for line in ["people add anna", "invite --user bert", "invite --user late --expires 1ms"] {
        admin.must(line);
    }
    admin.must("schedule add @yearly --name yearly -- true");
    admin.must("backup night");
    interrupt(first).await;

    let data = file.replace("node.toml", "data");
    admin.must(&format!("repair --data {data} --yes"));
    let said = admin.run(&format!("restore night --data {data}")).err;
    for text in
        ["\n  anna (submit)\n", " for bert (submit), until ", " for machines, ", "node: understudy join\n"]
    {
        assert!(said.contains(text) && !said.contains(" for late "), "{text}: {said}");
    }

    let up = format!("up --restore night --dir test --workers 0 --port {}", up_ports.base());
    let mut asked = type_in(&admin, &up);
    assert!(asked.shows("Run them? [y/N]").await.contains("1 schedule go on"));
    asked.press("n\n");
    asked.shows("code 1").await;
    let looking = type_in(&admin, &format!("{up} --slots 0"));
    let shown = looking.shows("Ctrl-C ends everything").await;
    assert!(shown.contains("every user of this machine can read"), "{shown}");
    for text in [format!("curl http://127.0.0.1:{}/stop", up_ports.base() + 1), "no job runs".to_string()] {
        assert!(shown.contains(&text), "{text}: {shown}");
    }
    interrupt(looking).await;
}

#[tokio::test]
async fn with_an_empty_disk_only_init_founds_a_cluster_and_the_old_disk_can_return() {
    let ports = Ports::take();
    let admin = Account::default();
    let mut first = admin.start("init", &ports, 1).await;
    let job = admin.must("submit echo kept");
    admin.must(&format!("wait {job}"));
    first.kill();
    let data = first.data.clone();
    std::fs::rename(&data, admin.path("unmounted")).unwrap();
    std::fs::create_dir(&data).unwrap();

    // As typed, as the service starts it, and as a restart in place repeats the first start.
    let master = "master --config node/node.toml";
    for start in ["join --dir=node", master, &format!("{master} --set-up=init")] {
        let refused = admin.run(start);
        assert_eq!(refused.status.code(), Some(2), "{refused:?}");
        for way in ["mount it", "understudy join HOST:PORT --dir", "understudy init --dir"] {
            assert!(refused.err.contains(way), "{refused:?}");
        }
    }
    let new = type_in(&admin, "init --dir=node");
    assert!(new.shows("until Ctrl-C").await.contains("was empty, so this is a new cluster"));
    interrupt(new).await;

    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(admin.path("unmounted"), &data).unwrap();
    let old = type_in(&admin, "init --dir=node");
    assert!(!old.shows("until Ctrl-C").await.contains("new cluster"));
    assert_eq!(admin.must(&format!("output {job}")), "kept");
    interrupt(old).await;
}

#[tokio::test]
async fn a_folder_under_another_host_name_is_named_and_starts_where_it_was_moved() {
    let ports = Ports::take();
    let admin = Account::default();
    let first = type_in(&admin, &format!("init {}", flags(&ports, 1)));
    let folder = after(&first.shows("until Ctrl-C").await, "Settings: ").replace("/node.toml", "");
    admin.must("run echo kept");
    interrupt(first).await;

    let moved = admin.path("state/understudy/former-name");
    std::fs::rename(&folder, &moved).unwrap();
    let start = format!("join --dir {}", moved.display());
    admin.must_fail("join", &start);
    let again = type_in(&admin, &start);
    again.shows("n1 is ready").await;
    assert_eq!(admin.must("output latest"), "kept");
    assert!(!std::path::Path::new(&folder).exists());
    interrupt(again).await;
}

#[tokio::test]
async fn join_with_an_address_reunites_running_nodes_that_have_all_moved() {
    let ports = Ports::take();
    let [admin, second] = <[Account; 2]>::default();
    let mut first = admin.start("init", &ports, 1).await;
    second.start(&join_line(&first), &ports, 2).await.kill();
    first.kill();
    for account in [&admin, &second] {
        let mut text = account.read("node/node.toml");
        for key in ["listen", "advertise"] {
            text = text.replace(&format!("{key} = \"127.0.0.1"), &format!("{key} = \"127.0.0.2"));
        }
        std::fs::write(account.path("node/node.toml"), text).unwrap();
    }
    let _first = type_in(&admin, "join --dir=node");
    let waiting = type_in(&second, "join --dir=node");
    waiting.shows("set up already").await;
    let names_remedy = || second.run("status").out.contains("understudy join HOST:PORT");
    eventually("status names the remedy", async || names_remedy().then_some(())).await;
    second.must(&format!("join 127.0.0.2:{} --dir=node", ports.http(1)));
    assert_eq!(second.must("run --node n2 echo found"), "found");
}
