//! The role `own` works as usual, and finds nothing of the work of others.

use std::collections::BTreeSet;

use api_types::{Operation, ROUTES};
use reqwest::RequestBuilder;
use serde_json::{Value, json};
use tests::client::id;
use tests::{Plan, eventually};

use crate::channels;
use crate::team::{Team, Visitor, token_file};

/// The name of the other user, which is also in all that this user submits.
const MARKER: &str = "zebra";
const USERS: [(&str, &str); 3] = [("ops", "admin"), ("anna", "own"), (MARKER, "submit")];
const NO_JOB: &str = "7ZZZZZZZZZZZZZZZZZZZZZZZZZ";
const NONE: Value = Value::Null;

async fn start(folder: &tempfile::TempDir) -> Team {
    let (key, shared) = (folder.path().join("key"), folder.path().join("shared"));
    std::fs::write(&key, "A".repeat(43) + "=")
        .and_then(|()| std::fs::create_dir(&shared))
        .expect("it is written");
    let settings =
        format!("[secrets]\nkey_file = {key:?}\n[isolation]\nenabled = true\nwrite = [{shared:?}]\n");
    Team::of(Plan::of(2).slots(4).settings(&settings), &token_file(&USERS)).await
}

/// What stands for the placeholders in paths.
struct Work {
    jobs: Vec<String>,
    batches: Vec<String>,
    sum: String,
}

/// Submits work of every kind with `word` in each text, and waits until it runs or has ended.
async fn work(user: &Visitor, word: &str, parent: Option<&String>) -> Work {
    user.may("PUT", &format!("/secrets/{word}"), json!({"value": word.repeat(2)})).await;
    let job = |script: &str| {
        let payload = format!("echo ::progress 0.5 {word}; echo {word} | tee a >&2; cat a; {script}");
        json!({"class": "sh", "payload": payload, "labels": {"name": word}, "env": {word: word}, "max_attempts": 1})
    };
    let (mut large, mut step) = (job(&format!("yes {word} | head -c 1100000 > a")), job(""));
    (large["outputs"], step["name"]) = (json!(["a"]), json!(word));
    let large = user.may("POST", "/jobs?wait=1m", large).await;
    let sum = <sha2::Sha256 as sha2::Digest>::digest(&format!("{word}\n").repeat(300_000)[..1_100_000]);
    let mut child = job("false");
    child["after"] = json!(Vec::from_iter(parent));
    let failed = user.may("POST", "/jobs?wait=1m", child).await;
    assert_eq!((&large["state"], &failed["state"]), (&json!("succeeded"), &json!("failed")), "{large}");
    let running = user.may("POST", "/jobs", job("sleep 600")).await;
    let path = format!("/jobs/{}", id(&running));
    eventually("it reports progress and a line", async || {
        let shown = user.may("GET", &path, NONE).await;
        (shown["progress"]["text"] == word && shown["newest_line"] == word).then_some(())
    })
    .await;
    assert_eq!(user.may("GET", &format!("{path}/output"), NONE).await, format!("{word}\n"));
    user.may("PUT", "/schedules/report", json!({"cron": "@yearly", "job": job("")})).await;
    user.may("POST", "/schedules", json!({"name": word, "cron": "@yearly", "job": job("")})).await;
    let batch = user.may("POST", "/jobs/batch", json!({"name": word, "jobs": [job(""), job("false")]})).await;
    let run = user.may("POST", "/pipelines", json!({"name": word, "steps": [step]})).await;
    let plan = json!({"script": format!("echo {word}"), "items": [{"number": 1, "labels": {"item": word}}]});
    let payload = format!("{}item 1\n{plan}\n", api_types::chunk::FIRST_LINE);
    let chunk = json!({"class": "sh", "payload": payload, "labels": {api_types::chunk::LABEL: "1"}});
    let chunks = user.may("POST", "/jobs/batch", json!([chunk])).await;
    let batches = [batch, run, chunks].map(|batch| batch["batch"].as_str().expect("an id").to_string());
    for batch in &batches {
        user.may("GET", &format!("/batches/{batch}?wait=1m"), NONE).await;
    }
    Work {
        jobs: [large, failed, running].map(|job| id(&job).to_string()).into(),
        batches: batches.into(),
        sum: hex::encode(sum),
    }
}

impl Work {
    fn paths(&self, route: &str) -> BTreeSet<String> {
        let names: &[&str] = if route.contains("/nodes/") { &["self"] } else { &["report", "zebr"] };
        let values = [
            ("{sum}", &*self.sum),
            ("{class}", "echo"),
            ("{node}", "master"),
            ("{*name}", "a"),
            ("{*kind}", "static"),
        ];
        let route = values
            .iter()
            .fold(route.replace("{action}", "cancel"), |path, (name, value)| path.replace(name, value));
        let ids = if route.contains("/batches/") { &self.batches } else { &self.jobs };
        ids.iter()
            .flat_map(|id| names.iter().map(|name| route.replace("{id}", id).replace("{name}", name)))
            .collect()
    }
}

/// The status, and all headers and the body. A stream is read until it has sent progress.
async fn read(request: RequestBuilder) -> (u16, String) {
    let mut answer = request.send().await.expect("an answer");
    let mut text = format!("{:?}", answer.headers());
    let is_stream = text.contains("text/event-stream");
    while let Some(chunk) = answer.chunk().await.expect("a body") {
        text += &String::from_utf8_lossy(&chunk);
        if is_stream
            && text.split_once("event: progress").is_some_and(|(_, rest)| rest.contains("event: beat"))
        {
            break;
        }
    }
    (answer.status().as_u16(), text)
}

/// Every route and every page, and the queries that take other ways through their handlers.
fn requests(own: &Work, other: &Work, rev: &str) -> BTreeSet<(&'static str, String)> {
    let pages = include_str!("../../../client-web/src/lib.rs").split(".route(\"").skip(1);
    let pages = pages.filter_map(|rest| Some(("GET", rest.split_once('"')?.0)));
    let events = format!("/api/v1/events?kinds=job,node,leader,progress,beat&since={rev}");
    let queries = [
        &events,
        "/api/v1/jobs?id={id}",
        "/api/v1/jobs?number=7,8,9",
        "/jobs?q=%258",
        "/api/v1/jobs?search=zebr",
        "/api/v1/jobs/{id}/output?whole=1",
        "/api/v1/files/{sum}?job={id}",
        "/api/v1/batches/{id}/summary?results=1",
        "/api/v1/batches/{id}/items?stale=1",
        "/api/v1/batches/{id}/results.csv?items=1",
        "/api/v1/batches/{id}/files.tar?items=1",
        "/jobs?q={id}",
        "/jobs/new?from={id}",
        "/logging?source=cluster",
        "/internal/v1/people",
    ];
    let routes = ROUTES
        .iter()
        .filter(|route| {
            !matches!(
                route.operation,
                Operation::FollowEvents | Operation::OpenChannel | Operation::ConnectChannel
            )
        })
        .map(|route| (route.method, route.path));
    let mut all = BTreeSet::from([("GET", format!("/api/v1/files/{}?job={}", other.sum, own.jobs[0]))]);
    for (method, route) in routes.chain(pages).chain(queries.map(|path| ("GET", path))) {
        let own = own.paths(route).into_iter().filter(|_| method == "GET" && !route.contains("whole"));
        all.extend(other.paths(route).into_iter().chain(own).map(|path| (method, path)));
    }
    all
}

#[tokio::test(flavor = "multi_thread")]
async fn no_route_page_stream_or_port_shows_the_work_of_another_user() {
    if !tests::needs::bubblewrap() {
        return;
    }
    let folder = tempfile::tempdir().expect("a folder");
    let team = start(&folder).await;
    let subscriber = zmq::Context::new().socket(zmq::SUB).expect("a socket");
    subscriber.set_subscribe(b"").expect("a subscription");
    team.cluster.all().for_each(|k| subscriber.connect(&team.cluster.events_url(k)).expect("an address"));
    let [ops, anna, zebra] = USERS.map(|(name, _)| Visitor::with_token(&team.node(1), name));
    let rev = ops.may("GET", "/status", NONE).await["rev"].as_str().expect("a revision").to_string();
    let own = work(&anna, "apple", None).await;
    let mut other = work(&zebra, MARKER, own.jobs.first()).await;
    zebra.may("POST", "/jobs", json!({"class": "echo", "after": [own.jobs[2]]})).await;
    let lost = zebra
        .may("POST", "/jobs", json!({"class": "sh", "workdir": folder.path().join("shared").join(MARKER)}))
        .await;
    let why = format!("/jobs/{}/why", id(&lost));
    eventually("a node lacks the folder", async || {
        zebra.may("GET", &why, NONE).await.to_string().contains("has no folder").then_some(())
    })
    .await;
    let mixed = json!({"name": MARKER, "jobs": [{"class": "echo", "submitter": "anna"}, {"class": "echo", "submitter": MARKER}]});
    other.batches.push(ops.may("POST", "/jobs/batch", mixed).await["batch"].as_str().expect("an id").into());

    let (requests, mut telling) = (requests(&own, &other, &rev), 0);
    for (method, path) in requests.iter().filter(|(method, path)| *method == "GET" && !path.contains("whole"))
    {
        telling += usize::from(read(ops.request(method, path)).await.1.contains(MARKER));
    }
    assert!(telling > 50, "an admin finds the marker in only {telling} answers");
    for visitor in [
        &anna,
        &Visitor::with_token(&team.node(2), "anna"),
        &Visitor::logged_in(&team.web.url(), "anna").await,
    ] {
        for (method, path) in &requests {
            let (status, text) = read(visitor.request(method, path)).await;
            let what = format!("{method} {}{path}: {status} {text:.3000}", visitor.url);
            assert!(!text.contains(MARKER) && status < 500, "{what}");
            let names = |work: &Work| {
                work.jobs.iter().chain(&work.batches).any(|id| path.contains(&format!("/{id}")))
            };
            assert!(!names(&other) || matches!(status, 403 | 404), "{what}");
            assert!(
                !names(&own) || status < 400 || path.ends_with("/logs") || path.contains("/files"),
                "{what}"
            );
        }
        for request in [channels::open, channels::stream] {
            let status = read(request(visitor, &other.jobs[2])).await.0;
            let lacks_token = status == 401 && visitor.credentials.0 == "cookie";
            assert!(status == 404 || lacks_token, "a channel at {}: {status}", visitor.url);
            let as_node = |job| read(request(visitor, job).header("x-understudy-passed-on", "1"));
            assert_eq!(as_node(&other.jobs[2]).await.0, as_node(NO_JOB).await.0, "{}", visitor.url);
        }
        for rest in ["output?attempt=1", "output?follow=1", "streams?attempt=1", "curves?attempt=1"] {
            let as_node = visitor
                .request("GET", &format!("/api/v1/jobs/{}/{rest}", other.jobs[2]))
                .header("x-understudy-passed-on", "1");
            assert!(
                matches!(as_node.send().await.expect("an answer").status().as_u16(), 403 | 404),
                "{rest}"
            );
        }
    }
    are_unknown(&anna, &other).await;
    assert_eq!(zebra.may("GET", "/schedules/report", NONE).await["paused"], false);
    let frames = std::iter::from_fn(|| subscriber.recv_bytes(zmq::DONTWAIT).ok());
    let published = String::from_utf8(frames.flatten().collect()).expect("text");
    assert!(published.contains(&other.jobs[2]) && !published.contains(MARKER), "{published}");
}

#[tokio::test(flavor = "multi_thread")]
async fn its_programs_are_always_isolated_and_its_names_are_its_own() {
    if !tests::needs::bubblewrap() {
        return;
    }
    let folder = tempfile::tempdir().expect("a folder");
    let team = start(&folder).await;
    let anna = Visitor::with_token(&team.node(1), "anna");
    let job = json!({"class": "sh", "payload": "false", "isolated": false, "max_attempts": 1, "limits": {"key": "db", "concurrency": 1}});
    let failed = anna.may("POST", "/jobs?wait=1m", job.clone()).await;
    let again =
        anna.may("POST", &format!("/jobs/{}/resubmit", id(&failed)), json!({"isolated": false})).await;
    let schedule = anna
        .may("PUT", "/schedules/nightly", json!({"name": "nightly", "cron": "@yearly", "job": job}))
        .await;
    assert_eq!(anna.may("PUT", "/schedules/nightly", schedule).await["name"], "anna:nightly");
    for job in [failed, again, anna.may("POST", "/schedules/nightly/run", NONE).await] {
        let fields = anna.may("GET", &format!("/jobs/{}/fields", id(&job)), NONE).await;
        assert_eq!((&fields["isolated"], &fields["limits"]["key"]), (&json!(true), &json!("anna:db")));
    }
    let file = r"printf 'name: p\ncron: 0 0 1 1 *\ntimezone: UTC\nsteps: {a: {run: date}}' > p.yaml";
    let applied = team.shell(
        "anna",
        &format!("{file}; understudy pipeline apply p.yaml; understudy pipeline apply p.yaml"),
    );
    assert!(applied.contains("p: unchanged"), "{applied}");
    let warned = team.shell("anna", "understudy schedule add @yearly --timezone UTC -- ls 2>&1");
    assert!(warned.contains("among the paths that isolation shares"), "{warned}");
    let backup = "understudy schedule add @yearly --timezone UTC --env UNDERSTUDY_TOKEN_FILE=/home/anna/token sh true 2>&1";
    let warned = team.shell("anna", backup);
    assert!(warned.contains("the token file /home/anna/token in its sandbox"), "{warned}");
    // Large files go both ways by their checksums.
    team.shell(
        "anna",
        "seq 300000 > in; understudy run --input in --output out sh 'tac in > out'; tac in | cmp - out",
    );
}

/// Ids in a body get the answer of ids that never existed.
async fn are_unknown(anna: &Visitor, other: &Work) {
    for foreign in other.jobs.iter().chain(&other.batches) {
        assert_eq!(
            anna.may("POST", "/jobs/wait", json!({"ids": [foreign]})).await["unknown"],
            json!([foreign])
        );
        for field in ["after", "input_from"] {
            let send =
                async |id: &str| anna.send("POST", "/api/v1/jobs", json!({"class": "sh", field: [id]})).await;
            assert_eq!(send(foreign).await, send(NO_JOB).await);
        }
    }
}
