//! The home folder of somebody who has run `init`, has added and invited people, and has logged in as one of them.

use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};
use tests::account::{Account, join_line};
use tests::client::{answer, http};
use tests::eventually;
use tests::ports::Ports;
use tests::process::Node;

/// The last word of the line that `invite` prints.
fn code_of(line: &str) -> String {
    line.split_whitespace().nth(3).expect("an invitation").to_string()
}

pub async fn write(release: &Path) {
    let (ports, account) = (Ports::take(), Account::default());
    let mut node = account.start("init", &ports, 1).await;
    let (address, token) = (node.address.clone(), account.read("node/token"));
    let admin = |line: &str| account.must(&format!("{line} --login=admin@{address}"));
    let get = async |path: &str| -> Option<Value> {
        let request = http().get(format!("http://{address}{path}")).bearer_auth(&token);
        let (status, body) = answer(request).await.ok()?;
        status.is_success().then_some(body)
    };
    // A new leader stores which names of its token file have the role `own`.
    node.kill();
    let tokens = format!("{token}\ncecil own {}\n", "c".repeat(32));
    std::fs::write(account.path("node/token"), tokens).expect("the tokens can be written");
    node.start();
    eventually("the node is ready", async || get("/readyz").await).await;
    admin("people add ops --role=admin");
    account.must(&admin("invite --user=anna"));
    let codes = json!({
        "node": code_of(&admin("invite --expires=365d")),
        "ephemeral": code_of(&admin("invite --ephemeral --expires=364d")),
        "user": code_of(&admin("invite --user=bert --role=own --expires=363d")),
    });

    // A recovery writes a snapshot. What follows is only in the log.
    node.kill();
    account.must("recover --yes --from n1");
    std::fs::remove_dir_all(account.path("n1/set-aside-1")).expect("the old state can be removed");
    node.start();
    eventually("the node is ready", async || get("/readyz").await).await;
    admin("people add grafana --role=read");
    admin("people remove ops");
    admin(&format!("invite --withdraw={}", code_of(&admin("invite"))));
    account.must(&admin("invite --user=anna"));

    let api = async |path: &str| get(&format!("/api/v1{path}")).await.expect("an answer");
    let job = account.must("submit echo zapsáno");
    let lines = eventually("the node's log store has the end of a job", async || {
        let lines = api("/logs?limit=500").await["items"].take();
        let has_end = lines.as_array()?.iter().any(|line| line["job"] == job && line["event"] == "finished");
        has_end.then_some(lines)
    })
    .await;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("a time after 1970");
    let expected = json!({
        "recorded_s": now.as_secs(), "home": account.path(""), "address": address, "login": format!("anna@{address}"),
        "cluster": api("/status").await["cluster"], "people": api("/people").await["items"], "codes": codes,
        "invitations": api("/invitations").await["items"], "digest": api("/nodes/self/digest").await,
        "log_store": lines,
    });
    node.kill();
    // Tests generate the keys and the admin's token. Without the node's own log, the store cannot fetch its lines again.
    let login = format!("config/understudy/logins/anna@{address}");
    let mut files = vec!["config/understudy/default-login", &login, "node/ca.pem", "node/node.toml"];
    files.extend(["n1/boot", "n1/identity", "n1/archive", "n1/log", "n1/people.json", "n1/snap"]);
    files.extend(["n1/logging/store.sqlite", "n1/logging/store.sqlite-wal"]);
    crate::keep(release, "setup", &account.path(""), &files, &expected);
}

/// The data folder after an `init` that had to guess the address of its machine.
pub async fn write_guessed(release: &Path) {
    let ports = Ports::take();
    let accounts = [Account::default(), Account::default()];
    let mut node = start_without_address(&accounts[0], "understudy init", &ports, 1);
    eventually("the node invites others", async || node.printed().contains("understudy join ").then_some(()))
        .await;
    // The only member of a cluster does not note its machine.
    let mut second = start_without_address(&accounts[1], &join_line(&node), &ports, 2);
    eventually("the node has noted its machine", async || {
        assert!(second.runs(), "{}", second.last_lines(10));
        node.data.join("machine").exists().then_some(())
    })
    .await;
    node.kill();
    crate::pack(release, "guessed", &node.data, &["address.json", "boot", "identity", "log", "machine"]);
}

fn start_without_address(account: &Account, line: &str, ports: &Ports, k: usize) -> Node {
    let home = account.path("");
    let address = format!("0.0.0.0:{}", ports.http(k));
    let line = format!("{line} --name=n{k} --listen={address} --dir={}", account.path("node").display());
    let words = line.split_whitespace().skip(1).map(String::from).chain(ports.flags(k));
    let mut node = Node::new(&format!("n{k}"), &address, &home, words.collect());
    node.environment.push(("HOME".to_string(), home.display().to_string()));
    node.start();
    node
}
