//! People are added and removed once, and that counts in every process, also without a majority.

use std::process::Command;

use tests::account::{Account, join_line};
use tests::ports::Ports;
use tests::{Node, eventually};

/// The status of a `GET` request with these options of curl.
fn status(account: &Account, process: &Node, options: &[&str], path: &str) -> String {
    let mut curl = Command::new("curl");
    curl.args(["-s", "--noproxy", "*", "-o", "/dev/null", "-w", "%{http_code}", "--cacert"])
        .arg(account.path("node/ca.pem"));
    let ended =
        curl.args(options).arg(format!("https://{}{path}", process.address)).output().expect("curl runs");
    String::from_utf8_lossy(&ended.stdout).into_owned()
}

async fn all_accept(admin: &Account, processes: &[Node], token: &str, is_accepted: bool) {
    let header = format!("Authorization: Bearer {token}");
    let expected: &[&str] = if is_accepted { &["200"] } else { &["401", "429"] };
    for process in processes {
        let what = format!("{} answers {expected:?}", process.name);
        let answers = || expected.contains(&&*status(admin, process, &["-H", &header], "/metrics"));
        eventually(&what, async || answers().then_some(())).await;
    }
}

/// A voter, a worker without a ledger, client-web and the log store.
async fn processes(ports: &Ports, admin: &Account, second: &Account) -> Vec<Node> {
    let first = admin.start("init --voters=1 --replicas=1", ports, 1).await;
    let worker = second.start(&join_line(&first), ports, 2).await;
    let file = |name: &str| admin.path(name).display().to_string();
    let common = format!(
        "--tls-auto --ca-file={} --ca-key-file={} --token-file={} --servers=https://{}",
        file("node/ca.pem"),
        file("node/ca.key"),
        file("node/token"),
        first.address
    );
    let store = format!(
        "--database=sqlite:{} --pull=tcp://127.0.0.1:{}",
        file("logs.sqlite"),
        ports.zeromq(4, "pub")
    );
    let services =
        [(3, "client-web", format!("--data={}", file("web"))), (4, "logdb", store)].map(|(k, name, own)| {
            let words = format!("{common} {own}").split(' ').map(String::from).collect();
            let mut service =
                Node::service(name, &format!("127.0.0.1:{}", ports.http(k)), &admin.path(""), words);
            service.start();
            service
        });
    [first, worker].into_iter().chain(services).collect()
}

#[tokio::test]
async fn a_person_counts_in_every_process_until_removed_and_also_while_no_replica_runs() {
    let (ports, [admin, second, laptop]) = (Ports::take(), <[Account; 3]>::default());
    let mut processes = processes(&ports, &admin, &second).await;
    // The worker forwards the invitation.
    let login = admin.must("invite --user anna").replace(&processes[0].address, &processes[1].address);
    laptop.must(&login);
    Account::default().must_fail(&login, "was withdrawn, or has been used");
    let (anna, bert) = (laptop.must("login --show-token"), admin.must("people add bert --role read"));
    all_accept(&admin, &processes, &anna, true).await;
    all_accept(&admin, &processes, &bert, true).await;
    assert_eq!(admin.must("people list"), "NAME  ROLE    TOKENS\nanna  submit  1\nbert  read    1");
    laptop.must("run echo hello");
    assert_eq!(laptop.must("jobs --submitter anna").lines().count(), 2);
    for line in ["invite", "invite --list", "people add eve --role admin", "people remove bert"] {
        laptop.must_fail(line, "needs the role admin");
    }
    laptop.must_fail(&format!("status --server http://{}", processes[0].address), "send the token");

    let (jar, form) = (laptop.path("cookies").display().to_string(), format!("token={anna}"));
    assert_eq!(status(&admin, &processes[2], &["-c", &jar, "--data-urlencode", &form], "/login"), "303");
    assert_eq!(status(&admin, &processes[1], &["-b", &jar], "/api/v1/jobs"), "200");
    let mut stream = tests::understudy();
    stream
        .args(["logs", "--follow"])
        .env("XDG_CONFIG_HOME", laptop.path("config"))
        .stdout(std::process::Stdio::piped());
    let mut stream = stream.spawn().expect("the program starts");
    std::io::Read::read_exact(stream.stdout.as_mut().unwrap(), &mut [0]).expect("the stream is open");
    let unused = admin.must("invite --user anna");
    admin.must("people remove anna");
    all_accept(&admin, &processes, &anna, false).await;
    assert!(!stream.wait_with_output().unwrap().status.success());
    assert_eq!(status(&admin, &processes[1], &["-b", &jar], "/api/v1/jobs"), "401");
    laptop.must_fail(&unused, "was withdrawn");

    for copy in [second.path("n2/people.json"), admin.path("web/people.json"), admin.path("logs.people.json")]
    {
        let is_current = || {
            std::fs::read_to_string(&copy).is_ok_and(|text| !text.contains("anna") && !text.contains(&bert))
        };
        eventually("the copy is on disk", async || is_current().then_some(())).await;
    }
    processes.iter_mut().for_each(Node::kill);
    processes[1..].iter_mut().for_each(Node::start);
    all_accept(&admin, &processes[1..], &bert, true).await;
    all_accept(&admin, &processes[1..], &anna, false).await;
}

#[tokio::test]
async fn the_work_of_a_removed_person_is_counted_and_can_be_ended() {
    let (ports, [admin, laptop]) = (Ports::take(), <[Account; 2]>::default());
    let node = admin.start("init", &ports, 1).await;
    laptop.must(&admin.must("invite --user ben"));
    let header = format!("Authorization: Bearer {}", laptop.must("login --show-token"));
    let put = [
        "-H",
        &header,
        "-X",
        "PUT",
        "-H",
        "Content-Type: application/json",
        "-d",
        r#"{"value": "long enough"}"#,
    ];
    assert_eq!(status(&admin, &node, &put, "/api/v1/secrets/KEY"), "200");
    for (account, name) in [(&laptop, "his"), (&admin, "other")] {
        account.must("submit sleep 600");
        account.must("submit echo later --in 1d");
        account.must(&format!("schedule add @yearly echo hello --name {name} --timezone UTC"));
    }
    let work = "2 open jobs, 1 schedule and 1 secret";
    let removed = admin.run("people remove ben");
    assert_eq!(removed.out, "ben is removed, with 1 token\n");
    assert!(removed.status.success() && removed.err.contains(work), "{removed:?}");
    admin.must_fail("people remove ben", work);

    assert_eq!(admin.must("people remove ben --end-work"), format!("ended {work} of ben"));
    admin.must_fail("people remove ben --end-work", "there is no person");
    assert_eq!(admin.must("jobs --submitter ben --state cancelled").lines().count(), 3);
    assert_eq!(
        admin.must("jobs --state scheduled,queued,running").lines().count(),
        3,
        "those of others stay"
    );
    assert_eq!(admin.must("schedule list").lines().count(), 2);

    laptop.must(&admin.must("invite --user eve --role admin"));
    laptop.must("submit echo later --in 1d");
    assert!(laptop.must("people remove eve --end-work").contains("ended 1 open job, "));
    admin.must("cancel --state running,queued --yes");
}

#[tokio::test]
async fn logins_are_named_and_flags_win_over_them() {
    let (ports, [one, other, laptop]) = (Ports::take(), <[Account; 3]>::default());
    let nodes = [one.start("init", &ports, 1).await, other.start("init", &ports, 2).await];
    laptop.must(&format!("{} --login lab", one.must("invite --user anna --role admin")));
    laptop.must(&other.must("invite --user anna"));
    let asked =
        |flags: &str| laptop.must(&format!("nodes {flags}")).lines().nth(1).expect("a node")[..2].to_string();
    assert_eq!(
        [asked(""), asked("--login lab"), asked(&format!("--server https://{}", nodes[0].address))],
        ["n2", "n1", "n1"]
    );
    laptop
        .must_fail(&format!("nodes --token-file {}", one.path("node/token").display()), "the token is wrong");
    laptop.must("login lab");
    assert_eq!(asked(""), "n1");
    assert!(
        one.run("invite --user anna").err.contains("with the role admin"),
        "a further login keeps the role"
    );
    laptop.must("logout");
    laptop.must_fail("nodes --login lab", "there is no login lab");
    assert_eq!(laptop.must("login").lines().count(), 2);
}
