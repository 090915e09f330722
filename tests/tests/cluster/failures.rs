//! Failures of real programs by cause, and the retry of exactly those that were counted.

use std::collections::BTreeMap;

use reqwest::Method;
use serde_json::{Value, json};
use tests::client::{answer, id};
use tests::{Cluster, Plan, eventually};

/// Prints more than lists keep of standard error, and fails at a file whose name differs from job to job.
const TRACEBACK: &str =
    "import sys\nprint('a warning\\n' * 300, file=sys.stderr)\nopen(sys.argv[1] + '.csv')";

fn failing(class: &str, payload: &str, arg: &str) -> Value {
    json!({"class": class, "payload": payload, "args": [arg], "max_attempts": 1})
}

async fn get(cluster: &Cluster, k: usize, path: &str) -> Value {
    let (status, body) = cluster.get(k, &format!("/api/v1{path}")).await.expect("an answer");
    assert_eq!(status, 200, "{body}");
    body
}

fn items(page: &Value) -> &[Value] {
    page["items"].as_array().expect("items")
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a text")
}

#[tokio::test]
async fn failures_are_grouped_by_cause_and_exactly_those_counted_are_retried() {
    let cluster = Cluster::start(Plan::of(3).flag(crate::history::HELD)).await;
    let client = cluster.client(1);
    let first = client.run(&failing("python", TRACEBACK, "orders")).await;
    for job in [
        failing("python", TRACEBACK, "my customers"),
        failing("python", TRACEBACK, "/srv/2026/items"),
        failing("python", "import sys\nint(sys.argv[1])", "seven"),
        failing("python", "import sys\nint(sys.argv[1])", "n/a"),
        failing("sh", "cat \"$1\"", "alpha"),
        failing("sh", "cat \"$1\"", "beta gamma"),
        failing("sh", "exit \"$1\"", "3"),
        failing("sh", "exit \"$1\"", "4"),
        json!({"class": "sh", "payload": "echo a >&2; sleep 60", "timeout": "100ms", "max_attempts": 1}),
        json!({"class": "sleep", "payload": "60", "timeout": "150ms", "max_attempts": 1}),
        json!({"class": "echo", "after": [id(&first)]}),
    ] {
        assert_eq!(client.run(&job).await["state"], "failed");
    }
    for _ in 0..10 {
        client.run(&json!({"class": "echo"})).await;
    }
    let at_first = eventually("the node has all", async || {
        Some(get(&cluster, 1, "/failures").await).filter(|failures| failures["as_of"] == "22")
    })
    .await;
    let counts = items(&at_first).iter().map(|group| (text(&group["text"]), group["count"].as_u64()));
    let counts: BTreeMap<&str, Option<u64>> = counts.collect();
    for (part, count) in [
        ("FileNotFoundError: [Errno 2] No such file or directory: '/srv/2026/items.csv'", 3),
        ("ValueError: invalid literal", 2),
        ("cat: ", 2),
        ("ran longer than", 2),
        ("exit code 3", 1),
        ("exit code 4", 1),
        ("did not start", 1),
    ] {
        assert!(
            counts.iter().any(|(text, jobs)| text.starts_with(part) && *jobs == Some(count)),
            "{counts:?}"
        );
    }
    assert_eq!((&at_first["jobs"], &at_first["causes"]), (&json!(12), &json!(7)));
    let key = text(&items(&at_first)[0]["key"]);
    assert_eq!(first["cause"]["key"], key);

    let later = client.run(&failing("python", TRACEBACK, "later")).await;
    let shown = format!("cause={key}&retried=false&as_of=22");
    assert_eq!(items(&get(&cluster, 1, &format!("/jobs?{shown}")).await).len(), 3);
    let retry = async |k: usize, key: &str| {
        let request = cluster.request(Method::POST, k, &format!("/api/v1/jobs/resubmit?{shown}"));
        let changes = json!({"payload": "print('mended')"});
        answer(request.header("Idempotency-Key", key).json(&changes)).await.expect("an answer").1
    };
    let retried = retry(2, "first").await;
    assert_eq!((retried["ids"].as_array().map(Vec::len), &retried["dependents"]), (Some(4), &json!(1)));
    assert_eq!(retry(3, "first").await, retried, "the same call again");
    assert_eq!(retry(3, "second").await["ids"], json!([]));
    for k in cluster.all() {
        let left = eventually("one job of the cause is left", async || {
            Some(get(&cluster, k, &format!("/failures?cause={key}")).await).filter(|left| left["jobs"] == 1)
        });
        assert_eq!(items(&left.await)[0]["newest"]["id"], later["id"]);
    }
    for bad in ["/failures?state=queued", "/failures?cause=7", "/jobs?retried=maybe", "/jobs?as_of=x"] {
        assert_eq!(cluster.get(1, &format!("/api/v1{bad}")).await.expect("an answer").0, 422, "{bad}");
    }
}
