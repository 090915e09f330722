//! Secrets reach the programs of their owner, and nothing else.

use std::fs;
use std::process::Command;

use api_types::{Operation, ROUTES};
use serde_json::{Value, json};
use tests::client::id;
use tests::{Cluster, Plan, eventually};

use crate::team::{Team, Visitor, token_file};

const USERS: [(&str, &str); 3] = [("ops", "admin"), ("anna", "submit"), ("bert", "submit")];
const VALUE: &str = "correct-horse-battery";
const NONE: Value = Value::Null;

pub(crate) fn key_file() -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&file, "A".repeat(43) + "=").expect("it is written");
    file
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_is_in_no_answer_log_data_folder_or_backup() {
    if !tests::needs::bubblewrap() {
        return;
    }
    let key = key_file();
    let settings = format!("[secrets]\nkey_file = {:?}\n[isolation]\nenabled = true\n", key.path());
    let team = Team::of(Plan::of(2).settings(&settings), &token_file(&USERS)).await;
    let [ops, anna, bert] = USERS.map(|(name, _)| Visitor::with_token(&team.node(1), name));
    let typed = format!(
        r"printf '\357\273\277{VALUE}\r\n' | understudy secret set DB; understudy run --secret DB sh 'echo $DB | tr a-z A-Z; echo $DB; ! cat {}'",
        key.path().display()
    );
    assert_eq!(team.shell("anna", &typed), "DB is set\nCORRECT-HORSE-BATTERY\n***\n");
    let script = "echo ::progress 0.5 $DB; yes $DB | head -300000; env >&2; printf end; sleep 600";
    let job = json!({"class": "sh", "payload": script, "secrets": ["DB"], "whole_output": true});
    assert_eq!(bert.send("POST", "/api/v1/jobs", job.clone()).await.0, 422);
    bert.may_not("DELETE", "/secrets/DB?submitter=anna", NONE).await;
    assert_eq!(bert.may("GET", "/secrets", NONE).await["items"], json!([]));
    anna.may("PUT", "/schedules/import", json!({"cron": "@yearly", "job": job})).await;
    let running = anna.may("POST", "/schedules/import/run", NONE).await;
    let path = format!("/jobs/{}", id(&running));
    assert_eq!(anna.may("GET", &format!("{path}/fields"), NONE).await["isolated"], true);
    let tail = format!("{path}/output?tail=7");
    eventually("all is printed", async || (anna.may("GET", &tail, NONE).await == "***\nend").then_some(()))
        .await;

    for route in
        ROUTES.iter().filter(|route| route.method == "GET" && route.operation != Operation::FollowEvents)
    {
        let path = route.path.replace("{id}", id(&running)).replace("{name}", "import");
        let body = ops.request("GET", &path).send().await.expect("an answer").bytes().await.expect("a body");
        fs::write(team.cluster.folder().join(format!("{:?}.answer", route.operation)), body)
            .expect("it is written");
    }
    anna.may("POST", &format!("{path}/cancel"), NONE).await;
    // A backup may be compressed, so what it restores is searched too.
    let restored = team.cluster.folder().join("restored");
    team.shell("ops", &format!("understudy backup copy; understudy restore copy --data {restored:?}"));
    let lack =
        format!("lacks the key for its 1 secret: a restore also needs a copy of {}", key.path().display());
    let said = team.shell("ops", "exec 2>&1; understudy backup copy --verbose; understudy restore copy");
    assert!(said.matches(&lack).count() == 2 && said.contains("copy is whole: "), "{said}");
    let files_with = |text: &str| {
        let found =
            Command::new("grep").args(["-rlF", "-D", "skip", text]).arg(team.cluster.folder()).output();
        String::from_utf8(found.expect("grep").stdout).expect("text")
    };
    let control = files_with("head -300000");
    assert!(["GetPayload", "restored", "master"].iter().all(|place| control.contains(place)), "{control}");
    assert!(files_with("DB=***").contains("GetStreams"));
    assert_eq!(files_with(VALUE), "");
    assert!(team.cluster.all().all(|k| !team.cluster.node(k).printed().contains(VALUE)));
    anna.may("DELETE", "/secrets/DB", NONE).await;
    assert_eq!(anna.may("GET", "/schedules/import", NONE).await["warning"], "anna has no secret DB");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_avoids_a_node_without_the_key_and_fails_without_its_secret() {
    let key = key_file();
    let plan = Plan::of(2).environment_of(1, "UNDERSTUDY_SECRETS_KEY_FILE", &key.path().to_string_lossy());
    let cluster = Cluster::start(plan).await;
    let [first, second] = [1, 2].map(|k| Visitor::with_token(&cluster.node(k).url(), ""));
    let (status, refusal) = second.send("PUT", "/api/v1/secrets/DB", json!({"value": VALUE})).await;
    assert!(status == 422 && refusal.to_string().contains("secrets.key_file is not set"), "{refusal}");
    for wrong in ["short", "with\0nul", &"x".repeat((16 << 10) + 1)] {
        assert_eq!(first.send("PUT", "/api/v1/secrets/DB", json!({"value": wrong})).await.0, 422);
    }
    first.may("PUT", "/secrets/DB", json!({"value": VALUE})).await;
    let job = |field: &str, value: Value| json!({"class": "sh", "payload": "echo ${#DB} $DB", "secrets": ["DB"], field: value});
    for wrong in [job("cache", json!(true)), job("env", json!({"DB": "x"})), job("secrets", json!(["db"]))] {
        assert_eq!(first.send("POST", "/api/v1/jobs", wrong).await.0, 422);
    }
    // The leader leaves the first attempt to the other node.
    let moved = cluster.client(2).run(&job("max_attempts", json!(1))).await;
    assert_eq!(
        (&moved["result"]["output"], &moved["attempts"][1]["node"]),
        (&json!("21 ***\n"), &json!("master")),
        "{moved}"
    );

    let gate = first.may("POST", "/jobs", json!({"class": "echo", "delay": "1h"})).await;
    let late = first.may("POST", "/jobs", job("after", json!([{"job": id(&gate), "on": "ended"}]))).await;
    first.may("DELETE", "/secrets/DB", NONE).await;
    first.may("POST", &format!("/jobs/{}/cancel", id(&gate)), NONE).await;
    let failed = cluster.client(1).ended(id(&late)).await;
    assert!(failed["reason"] == "input" && failed["attempts"][1].is_null(), "{failed}");
    assert!(failed.to_string().contains("its secret DB has been removed"), "{failed}");
}
