//! A machine after its first start: its settings, a killed `join`, `repair`, and what a restore says.

use tests::account::{Account, flags};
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
    for text in [format!("curl http://127.0.0.1:{}/stop", up_ports.base() + 1), "no job runs".to_string()] {
        assert!(shown.contains(&text), "{text}: {shown}");
    }
    interrupt(looking).await;
}
