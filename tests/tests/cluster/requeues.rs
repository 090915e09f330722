//! Running jobs are requeued: by users, and with the token of their own attempt.

use reqwest::header::AUTHORIZATION;
use serde_json::{Value, json};
use tests::client::id;
use tests::{Plan, eventually};

use crate::team::{Team, Visitor, token_file};

/// Saves its state on TERM, which takes until the test lets it.
const SCRIPT: &str = r#"n=$UNDERSTUDY_ATTEMPT
[ $n = 3 ] && exec cat saved
trap 'echo >stopping; until [ -e go ]; do sleep 0.05; done; echo $n >>saved; exit 0' TERM
echo $UNDERSTUDY_JOB_SERVER $UNDERSTUDY_JOB_TOKEN >credential$n
sleep 600 & wait"#;

#[tokio::test]
async fn the_token_of_an_attempt_requeues_its_own_job_and_ends_with_the_attempt() {
    let team = Team::of(Plan::of(2).flag("--allow=sh"), &token_file(&[("ops", "admin")])).await;
    let (ops, folder) = (Visitor::with_token(&team.node(1), "ops"), tempfile::tempdir().expect("a folder"));
    let written = async |name: &str| {
        eventually(name, async || {
            std::fs::read_to_string(folder.path().join(name)).ok().filter(|text| text.ends_with('\n'))
        })
        .await
    };
    // The job runs on the node without a ledger.
    ops.may("POST", "/nodes/self/drain", Value::Null).await;
    let job = json!({"class": "sh", "payload": SCRIPT, "workdir": folder.path(), "credential": true, "max_attempts": 1, "kill_grace": "1m"});
    let own = format!("/jobs/{}", id(&ops.may("POST", "/jobs", job).await));
    let other = format!("/jobs/{}", id(&ops.may("POST", "/jobs", json!({"class": "echo"})).await));
    let credential = written("credential1").await;
    let (server, token) = credential.trim().split_once(' ').expect("two words");
    assert_eq!(server, team.node(2));
    let holder = |token: &str| Visitor {
        credentials: (AUTHORIZATION, format!("Bearer {token}")),
        ..Visitor::with_token(server, "")
    };
    let attempt = holder(token);
    for (method, path) in [
        ("GET", "/jobs"),
        ("GET", &other),
        ("POST", &format!("{other}/requeue")),
        ("POST", &format!("{own}/cancel")),
        ("GET", &format!("{own}/fields")),
    ] {
        attempt.may_not(method, path, Value::Null).await;
    }
    attempt.may("POST", &format!("{own}/requeue"), Value::Null).await;
    written("stopping").await;
    assert_eq!(attempt.may("GET", &own, Value::Null).await["state"], "running");
    std::fs::write(folder.path().join("go"), "").expect("it is written");
    written("credential2").await;
    for stale in [attempt, holder(&token.replace(".1.", ".2."))] {
        assert_eq!(stale.send("GET", &format!("/api/v1{own}"), Value::Null).await.0, 401);
        assert_eq!(stale.send("POST", &format!("/api/v1{own}/requeue"), Value::Null).await.0, 401);
    }
    assert_eq!(
        team.shell(
            "ops",
            "understudy requeue --class sh >ids; understudy wait $(cat ids) >ended; understudy output %1"
        ),
        "1\n2\n"
    );
    assert!(team.shell("ops", "! understudy requeue %1 2>&1").contains("ended"));
}
