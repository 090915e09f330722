//! `init` and `join`: the README's lines on machines of their own, refusals, certificates, and the takeover of `up --dir`.

use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use nix::sys::signal::Signal;
use tests::account::{Account, flags, join_line};
use tests::machines::can_run;
use tests::ports::Ports;
use tests::wait::PATIENCE;
use tests::{Machines, Node, Tap, eventually};

fn invitation_of(line: &str) -> &str {
    line.split_whitespace().nth(3).expect("an invitation")
}

/// The same invitation with another word in front, and check digits that fit. Only the cluster can refuse that.
fn relabelled(line: &str, word: &str) -> String {
    let script = "import base64, hashlib, sys; word, old = sys.argv[1:]; \
                  body = base64.urlsafe_b64decode(old.split('-', 1)[1])[:-3]; \
                  print(word + '-' + base64.urlsafe_b64encode(body + hashlib.sha256(word.encode() + body).digest()[:3]).decode())";
    let made = Command::new("python3")
        .args(["-c", script, word, invitation_of(line)])
        .output()
        .expect("Python runs");
    String::from_utf8(made.stdout).expect("a text").trim().to_string()
}

/// The serial number of a server's certificate, after OpenSSL has verified it strictly.
fn serial(address: &str, authority: &std::path::Path) -> Option<String> {
    let verify = "-verify_return_error -x509_strict -verify_ip 127.0.0.1";
    let script = format!(
        "openssl s_client -connect {address} -CAfile \"$0\" {verify} </dev/null | openssl x509 -noout -serial"
    );
    let ended = Command::new("sh").args(["-c", &script]).arg(authority).output().expect("sh runs");
    ended.status.success().then(|| String::from_utf8_lossy(&ended.stdout).into_owned())
}

#[tokio::test]
async fn three_machines_and_a_laptop_need_one_line_each_and_outlast_the_first_machine() {
    if !can_run() {
        return;
    }
    let mut machines = Machines::new(5);
    machines[0].set_up("understudy init").await;
    let join = join_line(&machines[0].node);
    assert!(join.starts_with("understudy join a.example:3002 node-"), "{join}");
    machines[1].set_up(&join).await;
    // Nobody knows the third machine by its name.
    (0..5).for_each(|k| machines[k].remove_host("c.example"));
    machines[2].set_up(&join).await;
    let login = machines[0].as_user("understudy invite --user anna").out;
    assert!(machines[4].as_user(&login).out.starts_with("logged in as anna, with the role submit"));
    assert_eq!(machines[4].as_user("understudy run sh 'echo $((6*7))'").out, "42\n");
    let page = "cd; curl -sSfL --noproxy '*' --cacert .config/understudy/logins/*/ca.pem -b /dev/null -H 'Accept: text/html' \
                --data-urlencode \"token=$(understudy login --show-token)\" -d to=/jobs https://b.example:3002/login";
    assert!(machines[4].as_user(page).out.contains("anna"), "{:?}", machines[4].as_user(page));
    let has_voters = async |machines: &Machines| {
        let has_three = || machines[1].as_user("understudy status").out.contains("3 of 3 voters alive");
        eventually("three voters are alive", async || has_three().then_some(())).await;
    };
    has_voters(&machines).await;
    let job = machines[4].as_user("understudy submit sh 'echo kept' --in 2s").out;

    machines[0].power_off();
    assert_eq!(
        machines[4].as_user(&format!("understudy wait {} >&2; understudy output {job}", job.trim())).out,
        "kept\n"
    );
    let join = machines[1].as_user("understudy invite").out;
    for (blocked, rule, text) in [
        (1, "to 192.0.2.4 ipproto tcp dport 9991", "cannot reach this machine at 192.0.2.4:9991"),
        (3, "ipproto tcp dport 9990", "cannot reach the node b.example at b.example:9990"),
    ] {
        machines[blocked].must(&format!("ip rule add {rule} prohibit"));
        let refused = machines[3].as_user(&join);
        assert!(!refused.status.success() && refused.err.contains(text), "{refused:?}");
        assert_eq!(machines[3].as_user("cd; ls -A | grep -Fx -e .local -e .config").out, "");
        machines[blocked].must(&format!("ip rule delete {rule} prohibit"));
    }
    machines[3].set_up(&join).await;
    has_voters(&machines).await;
}

#[tokio::test]
async fn a_wrong_invitation_or_address_is_refused_with_its_cause_and_nothing_is_set_up() {
    let (ports, [admin, stranger, new]) = (Ports::take(), <[Account; 3]>::default());
    let (first, other) = (admin.start("init", &ports, 1).await, stranger.start("init", &ports, 2).await);
    let (join, own) = (join_line(&first), flags(&ports, 3));
    let refused = |line: &str, text: &str| {
        new.must_fail(&format!("{line} {own}"), text);
        assert!(new.is_untouched(), "after {line}");
    };
    refused(&admin.must("invite --expires 1ms"), "the invitation expired at 2");
    refused(&format!("join {} {}", invitation_of(&join), first.address), "the address comes first");
    refused(&join[..join.len() - 1], "incomplete or was altered");
    refused(
        &join.replace(&first.address, &other.address),
        "is not a node of the cluster that made this invitation",
    );
    refused(&join.replace(&first.address, &format!("127.0.0.1:{}", ports.http(4))), "Connection refused");
    refused(
        &format!("{join} --advertise=127.0.0.9"),
        &format!("cannot reach this machine at 127.0.0.9:{}", ports.http(3)),
    );
    refused(&format!("{join} --insecure"), "http.insecure: cannot be given here");
    let login = admin.must("invite --user anna");
    refused(&login.replace("login", "join"), "for a person, and cannot join a node");
    refused(
        &format!("join {} {}", first.address, relabelled(&login, "node")),
        "for a person, and cannot join a node",
    );
    let ephemeral = admin.must("invite --ephemeral");
    refused(
        &format!("join {} {}", first.address, relabelled(&ephemeral, "node")),
        "only for ephemeral nodes",
    );
    admin.must(&format!("invite --withdraw {}", invitation_of(&ephemeral)));
    stranger.must_fail(
        &format!("login {} {}", first.address, relabelled(&join, "user")),
        "for a machine, not for a person",
    );
    new.must_fail(&format!("{join} {}", own.replace("n3", "n1")), "already has the name n1");
    new.must_fail(&format!("{join} {}", flags(&ports, 1)), &format!("cannot listen on {}", first.address));
    // These settings are found invalid only after the files were written.
    new.must_fail(&format!("{join} {own} --voters=2 --dir=node"), "must be 1, 3 or 5");
    assert!(new.is_untouched());
    stranger.must_fail(&format!("{join} --dir=node"), "is set up for another cluster");
    admin.must(&format!("invite --withdraw {}", invitation_of(&join)));
    refused(&join, "the invitation was withdrawn");
    assert_eq!(admin.must("invite --list").lines().count(), 2, "only anna's is open");
    assert_eq!(admin.must("nodes").lines().count(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_join_shows_no_secret_inherits_the_shared_settings_and_can_be_repeated() {
    let (ports, [admin, new]) = (Ports::take(), <[Account; 2]>::default());
    let watched = [ports.http(1), ports.zeromq(1, "broker"), ports.zeromq(1, "link")];
    let tap = Tap::between("127.0.0.2", "127.0.0.1", watched).await;
    let first = admin.start("init --advertise=127.0.0.2 --voters=5 --slots=1", &ports, 1).await;
    let join = join_line(&first);
    let mut node = new.start(&format!("{join} --slots=3"), &ports, 2).await;
    let settings = new.must("config show worker --config node/node.toml");
    for line in ["voters = 5", "slots = 3", "lost_after = \"auto\"", "allow = [\"sh\", \"python\"]"] {
        assert!(settings.contains(line), "{line}: {settings}");
    }
    let key = admin.read("node/ca.key").lines().nth(2).expect("a line of the key").to_string();
    let secrets =
        [admin.read("node/token"), admin.read("node/cluster.key"), key, invitation_of(&join).into()];
    admin.must("backup all.backup");
    let (backup, arguments) = (
        std::fs::read(admin.path("all.backup")).unwrap(),
        std::fs::read(format!("/proc/{}/cmdline", node.pid())).unwrap(),
    );
    for secret in secrets.iter().map(String::as_str).chain(["secret", "cluster_key"]) {
        let (bytes, found) = tap.search(&watched, secret.as_bytes());
        assert!(bytes > 3_000 && found == 0, "{found} streams of {bytes} bytes have {secret}");
        for shown in [&backup, &arguments, node.printed().as_bytes()] {
            assert!(!shown.windows(secret.len()).any(|part| part == secret.as_bytes()), "{secret}");
        }
    }
    for file in [
        "node/token",
        "node/cluster.key",
        "node/ca.key",
        &format!("config/understudy/logins/admin@{}/token", node.address),
    ] {
        assert_eq!(new.path(file).metadata().expect(file).permissions().mode() & 0o777, 0o600, "{file}");
    }

    assert!(!first.printed().contains("refused"), "{}", first.printed());

    admin.must("restart n1");
    assert_eq!(admin.must("invite --list").lines().count(), 2, "a restart invites nobody");
    admin.must(&format!("invite --withdraw {}", invitation_of(&join)));
    node.signal(Signal::SIGTERM);
    assert!(node.wait_end(PATIENCE).success());
    new.must("logout");
    node.start();
    eventually("it is back", async || node.printed().contains("n2 is ready").then_some(())).await;
    new.must("status");
    new.must_fail(&format!("{join} --dir=node"), "its node runs already");
}

#[tokio::test]
async fn certificates_are_renewed_also_without_the_key_which_an_ephemeral_node_never_gets() {
    let (ports, [admin, new]) = (Ports::take(), <[Account; 2]>::default());
    let first = admin.start("init --certificate-ms=6000 --slots=0", &ports, 1).await;
    let join = admin.must("invite --ephemeral");
    let ephemeral = new.start(&format!("{join} --certificate-ms=6000"), &ports, 2).await;
    assert!(
        new.path("node/ca.pem").exists() && !new.path("node/ca.key").exists() && !new.path("config").exists()
    );
    let authority = admin.path("node/ca.pem");
    for node in [&first, &ephemeral] {
        let before = eventually("it is trusted", async || serial(&node.address, &authority)).await;
        eventually("it is renewed", async || serial(&node.address, &authority).filter(|now| *now != before))
            .await;
    }
    assert_eq!(admin.must("run -- echo hello").as_str(), "hello");

    // Without --dir and ports, it takes a temporary folder and free ports, and leaves nothing.
    let passing = Account::default();
    assert!(passing.must(&format!("{join} --advertise=127.0.0.1 --idle-timeout=3s")).contains("CONNECTED"));
    assert!(passing.is_untouched());
}

#[tokio::test]
async fn init_takes_over_the_jobs_files_and_schedules_of_up_and_can_grow() {
    let (old_ports, ports, [admin, new]) = (Ports::take(), Ports::take(), <[Account; 2]>::default());
    let (folder, server) = (admin.path("old"), format!("--server=http://127.0.0.1:{}", old_ports.base()));
    let mut up = tests::understudy();
    up.args(["up", "--workers=2", &format!("--port={}", old_ports.base()), "--dir"]).arg(&folder);
    let mut up = up.stdout(std::process::Stdio::null()).spawn().expect("up starts");
    eventually("up is ready", async || admin.run(&format!("health {server}")).status.success().then_some(()))
        .await;
    std::fs::write(admin.path("large"), vec![b'x'; 3 << 20]).unwrap();
    let waiting = admin.must(&format!("submit {server} --input large --in 1h -- wc -c large"));
    let ended = admin.must(&format!("submit {server} echo before"));
    admin.must(&format!("wait {server} {ended}"));
    admin.must(&format!("schedule add {server} --name nightly @daily -- true"));
    let init = format!("init --from={}", folder.display());
    new.must_fail(&format!("{init} --dir=node {}", flags(&ports, 1)), "needs a cluster that has stopped");
    assert!(new.is_untouched());
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(up.id() as i32), Signal::SIGTERM).unwrap();
    assert!(up.wait().unwrap().success());

    let first: Node = admin.start(&init, &ports, 1).await;
    assert_eq!(admin.must(&format!("output {ended}")), "before");
    assert!(admin.must("schedule list").contains("nightly"));
    let _second = new.start(&join_line(&first), &ports, 2).await;
    admin.must(&format!("cancel {waiting}"));
    admin.must(&format!("retry {waiting} --in 1ms"));
    admin.must("wait latest");
    assert_eq!(admin.must("output latest"), format!("{} large", 3 << 20));
    let nodes = admin.must("nodes");
    assert!(nodes.lines().count() == 3 && nodes.contains("n1") && !nodes.contains("worker1"), "{nodes}");
}
