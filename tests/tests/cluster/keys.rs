//! Where the keys of a cluster go: never to the disk of an ephemeral node, and along with its data.

use std::fs::{self, File};
use std::process::{Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tests::account::{Account, flags};
use tests::ports::Ports;
use tests::wait::PATIENCE;
use tests::{Node, eventually, understudy};

fn set_secret(account: &Account, name: &str, value: &str) {
    fs::write(account.path("value"), value).expect("a file");
    let mut set = understudy();
    set.args(["secret", "set", name]).env("XDG_CONFIG_HOME", account.path("config"));
    let ended = set.stdin(File::open(account.path("value")).expect("a file")).output().expect("it runs");
    assert!(ended.status.success(), "{ended:?}");
}

#[tokio::test]
async fn an_ephemeral_node_has_its_keys_only_in_memory_also_after_a_restart() {
    let (ports, [admin, guest]) = (Ports::take(), <[Account; 2]>::default());
    let _first = admin.start("init --slots=0", &ports, 1).await;
    set_secret(&admin, "KEY", "first-line\nsecond-line");
    let invited = admin.run("invite --ephemeral");
    assert!(invited.err.contains("the key of secrets"), "{invited:?}");
    let line = format!("{} {}", invited.out, flags(&ports, 2));
    let words = line.split_whitespace().skip(1).map(String::from).collect();
    let home = guest.path("");
    let mut node = Node::new("n2", &format!("127.0.0.1:{}", ports.http(2)), &home, words);
    node.environment = ["HOME", "TMPDIR"].map(|name| (name.into(), home.display().to_string())).into();
    node.start();

    fs::write(admin.path("look"), "echo $KEY; ls -l /proc/self/fd/ /proc/$PPID/fd/").unwrap();
    let look = || {
        let seen = admin.must("run sh --script=look --secret=KEY");
        assert!(seen.starts_with("*** ***\n") && seen.contains("pipe:"), "{seen}");
        assert!(!seen.contains("understudy-key"), "{seen}");
    };
    look();
    let is_listed =
        || admin.must("nodes").lines().any(|line| line.starts_with("n2") && line.contains("alive"));
    eventually("the leader lists it", async || is_listed().then_some(())).await;
    admin.must("restart n2");
    look();

    node.kill();
    let files_with = |text: &str| {
        let found = Command::new("grep").args(["-rlF", "-D", "skip", "-e", text]).arg(&home).output();
        String::from_utf8(found.expect("grep").stdout).expect("text")
    };
    assert!(files_with("key_file").contains("node.toml"), "the temporary folder is left");
    for name in ["token", "cluster.key", "secrets.key"] {
        assert_eq!(files_with(&admin.read(&format!("node/{name}"))), "", "{name}");
    }
    assert_eq!(files_with("PRIVATE KEY"), "");
}

#[tokio::test]
async fn a_takeover_finds_the_key_of_secrets_beside_the_data_or_says_that_it_is_missing() {
    let (ports, [old, near, far]) = (Ports::take(), <[Account; 3]>::default());
    let mut first = old.start("init", &ports, 1).await;
    set_secret(&old, "ONE", "first-value");
    set_secret(&old, "TWO", "second-value");
    old.must("backup node/near.backup");
    first.signal(Signal::SIGTERM);
    assert!(first.wait_end(PATIENCE).success());
    let key = old.read("node/secrets.key");
    // There it lies without `--data`.
    fs::rename(&first.data, old.path("node/data")).unwrap();

    let _second = near.start(&format!("init --from={}", old.path("node/data").display()), &ports, 2).await;
    assert_eq!(near.read("node/secrets.key"), key);
    assert!(!near.run("status").err.contains("secret-unusable"));

    // A key that decrypts nothing is not the old one.
    let foreign = "A".repeat(43) + "=";
    fs::write(far.path("secrets.key"), &foreign).unwrap();
    fs::copy(old.path("node/near.backup"), far.path("far.backup")).unwrap();
    let third = far.start(&format!("init --from={}", far.path("far.backup").display()), &ports, 3).await;
    assert!(third.printed().contains("the key for 2 secrets"), "{}", third.printed());
    let new_key = far.read("node/secrets.key");
    assert_ne!(new_key, foreign);
    assert!(far.run("status").err.contains("cannot decrypt 2 secrets"));
    set_secret(&far, "ONE", "third-value");
    let listed = far.run("secret list");
    let marked: Vec<&str> = listed.out.lines().filter(|line| line.contains("unusable")).collect();
    assert!(marked.len() == 1 && marked[0].starts_with("TWO"), "{listed:?}");
    assert!(listed.err.contains("cannot decrypt 1 secret "), "{listed:?}");
    fs::write(far.path("node/secrets.key"), format!("{new_key}\n{key}\n")).unwrap();
    assert!(!far.run("status").err.contains("secret-unusable"));

    let up_ports = Ports::take();
    let mut up = understudy();
    up.args([
        "up",
        "--workers=0",
        &format!("--port={}", up_ports.base()),
        "--restore=node/near.backup",
        "--dir=up",
    ]);
    let mut up = up.current_dir(old.path("")).stdout(Stdio::null()).spawn().expect("up starts");
    eventually("up has a key", async || old.path("up/secrets.key").exists().then_some(())).await;
    kill(Pid::from_raw(up.id().cast_signed()), Signal::SIGTERM).unwrap();
    up.wait().unwrap();
    assert_eq!(old.read("up/secrets.key"), key);
}
