//! `PUT /run/{class}` as curl uses it, and `POST /jobs/wait`.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::process::{Child, ChildStdout, Command, Stdio};

use serde_json::{Value, json};
use tests::client::{answer, id, job};
use tests::{Cluster, Plan, eventually, understudy};

/// curl's exit status for an incomplete transfer.
const CUT: Option<i32> = Some(18);

struct Curl(Child, BufReader<ChildStdout>);

impl Curl {
    fn start(url: &str, script: &str, words: &[&str]) -> Self {
        let mut curl = Command::new("curl");
        curl.args(["-sNT", "-", "--noproxy", "*", "--max-time", "90", url]).args(words);
        let mut child = curl.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("curl runs");
        child.stdin.take().expect("a pipe").write_all(script.as_bytes()).expect("it is sent");
        let printed = BufReader::new(child.stdout.take().expect("a pipe"));
        Self(child, printed)
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        self.1.read_line(&mut line).expect("a line");
        line.trim_end().to_string()
    }

    fn end(mut self) -> (Option<i32>, String) {
        let mut rest = String::new();
        self.1.read_to_string(&mut rest).expect("text");
        (self.0.wait().expect("it ends").code(), rest)
    }
}

#[tokio::test]
async fn curl_gets_the_exact_output_and_fails_unless_the_job_succeeds() {
    let cluster = Cluster::start(Plan::of(2)).await;
    let mut web = cluster.client_web(&[]);
    web.start();
    eventually("client-web is ready", async || tests::client::http().get(web.url()).send().await.ok()).await;
    for url in [cluster.node(1).url(), cluster.node(2).url(), web.url()] {
        let run = |path: &str, script: &str| Curl::start(&format!("{url}/run/{path}"), script, &[]).end();
        let printed = run(
            "sh?arg=a+b&arg=%24(id)&env=A=%C3%BC&cpu=0.1",
            "\u{feff}printf '%s|' \"$@\" $A\r\necho x >&2\r\n",
        );
        assert_eq!(printed, (Some(0), "a b|$(id)|ü|".to_string()));
        let long: String = (1..=600_000).map(|number| format!("{number}\n")).collect();
        let (code, output) = run("sh", "seq 600000");
        let end = &output[output.len().saturating_sub(200)..];
        assert!(code == Some(0) && output == long, "at {url}: {code:?}, {} bytes, {end}", output.len());
        let (code, failed) = run("sh", "seq 600000; printf $UNDERSTUDY_ATTEMPT; echo why >&2; exit 3");
        assert!(
            code == CUT
                && failed.strip_prefix(&long).is_some_and(|end| end.starts_with("1\nwhy\n::exit 3 job 01")),
            "{code:?}"
        );
        for (path, text) in [
            ("sh?timeout=100ms", "::timeout job "),
            ("bash", "\n::unsatisfiable job "),
            ("sh?timeot=5m", "did you mean timeout"),
            ("sh/job.sh", "there is no PUT"),
        ] {
            let (code, said) = run(path, "sleep 60");
            assert!(code == CUT && said.contains(text), "{path} at {url}: {code:?} {said}");
        }
        let (code, said) = Curl::start(&format!("{url}/run/sh"), "true", &["-X", "POST"]).end();
        assert!(code == CUT && said.contains("method-not-allowed"), "{said}");
    }
}

#[tokio::test]
async fn curl_fails_when_a_node_is_lost_and_the_same_key_finds_the_job_again() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    let gate = cluster.folder().join("gate");
    let script = format!(
        "echo $UNDERSTUDY_JOB; until [ -e {} ]; do sleep 0.05; done; echo attempt $UNDERSTUDY_ATTEMPT",
        gate.display()
    );
    let leader = cluster.leader().await;
    let start = |cluster: &Cluster, k: usize| {
        Curl::start(&format!("{}/run/sh", cluster.node(k).url()), &script, &["-H", "Idempotency-Key: once"])
    };
    let mut at_leader = start(&cluster, leader);
    let id = at_leader.line();
    let (runner, _) = cluster.runner(&cluster.client(leader), &id, 1).await;
    let mut at_runner = start(&cluster, runner);
    assert_eq!(at_runner.line(), id);
    cluster.kill(runner);
    assert_eq!(at_runner.end(), (CUT, String::new()));
    let (code, rest) = at_leader.end();
    assert!(
        code == CUT && rest.ends_with(&format!("another one has taken over\n::interrupted job {id}\n")),
        "{code:?} {rest}"
    );
    std::fs::write(&gate, "").expect("a file");
    assert_eq!(start(&cluster, leader).end(), (Some(0), format!("{id}\nattempt 2\n")));
}

#[tokio::test]
async fn ten_thousand_jobs_are_waited_for_while_the_leader_is_killed() {
    // With few slots, the jobs would take thousands of log entries, one after the other.
    let mut cluster = Cluster::start(Plan::of(3).slots(200)).await;
    let leader = cluster.leader().await;
    let client = cluster.client_of(cluster.all());
    let gate = client.submit(&json!({"class": "echo", "delay": "1h"})).await;
    let blocked = json!({"class": "echo", "after": [{"job": id(&gate), "on": "ended"}]});
    let jobs: Vec<Value> =
        (0..10_000).map(|at| if at < 5_000 { job("echo", "") } else { blocked.clone() }).collect();
    // A busy machine may not decide so large a batch in time. Clients then repeat it with its key.
    let batch = eventually("the batch is accepted", async || {
        let request = cluster.request(reqwest::Method::POST, leader, "/api/v1/jobs/batch");
        let request = request.header("idempotency-key", "many").json(&jobs);
        let (status, body) = answer(request).await.expect("an answer");
        if [429, 503, 504].contains(&status.as_u16()) {
            return None;
        }
        assert!(status.is_success(), "{status}: {body}");
        Some(body)
    })
    .await;
    let ids: Vec<&str> = batch["ids"].as_array().expect("ids").iter().filter_map(Value::as_str).collect();
    let wait = async |ids: &[&str]| {
        cluster.post(leader, "/api/v1/jobs/wait?wait=10ms", &json!({"ids": ids})).await.expect("an answer").1
    };
    assert_eq!(wait(&ids[5_000..]).await, json!({"items": [], "unknown": []}));
    assert_eq!(
        wait(&["01ARZ3NDEKTSV4RRFFQ69G5FAV", ids[5_000]]).await["unknown"],
        json!(["01ARZ3NDEKTSV4RRFFQ69G5FAV"])
    );
    assert_eq!(wait(&[&ids[..], &[id(&gate)]].concat()).await["errors"][0]["limit"], 10_000);
    let servers = format!("{},{}", cluster.node(leader).url(), cluster.urls());
    let waiting = understudy()
        .args(["--server", &servers, "wait"])
        .args(&ids)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("it runs");
    eventually("the command asks the leader for all jobs at once", async || {
        let (_, metrics) = cluster.get(leader, "/metrics").await?;
        let line = "understudy_http_requests_total{operation=\"WaitForJobs\",status=\"200\"} ";
        metrics
            .as_str()?
            .lines()
            .find_map(|one| one.strip_prefix(line)?.parse::<u64>().ok())
            .filter(|count| *count > 2)
    })
    .await;
    cluster.kill(leader);
    let survivor = cluster.leader().await;
    cluster
        .post(survivor, &format!("/api/v1/jobs/{}/cancel", id(&gate)), &json!({}))
        .await
        .expect("an answer");
    let ended = tests::process::wait_for_exit(waiting, tests::wait::PATIENCE, "wait");
    assert_eq!((ended.status.code(), ended.out.as_str()), (Some(0), "10000 succeeded, 0 did not\n"));
}
