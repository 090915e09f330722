//! Alerts of real clusters. The rules of when one is sent are tested in the packages `api` and `alerts`, in virtual time.

use serde_json::{Value, json};
use tests::chat::Chats;
use tests::process::{program, without_settings};
use tests::{Cluster, Plan, eventually};

use crate::team::{Team, Visitor, token_file};

#[test]
fn mail_and_webhook_hear_of_a_dead_worker_leader_and_majority() {
    if !tests::machines::can_run() || !tests::needs::installed("tinyproxy") {
        return;
    }
    let mut story = without_settings(tests::source::root().join("tests/alerts/run"));
    assert!(story.arg("2").env("UNDERSTUDY_BIN", program()).status().expect("it runs").success());
}

#[tokio::test(flavor = "multi_thread")]
async fn each_chat_takes_an_alert_and_a_restore_turns_alerts_off() {
    let key = crate::job_secrets::key_file();
    let settings = format!("[secrets]\nkey_file = {:?}\n[alerts]\ndelay = '1s'\n", key.path());
    let team = Team::of(Plan::of(2).settings(&settings), &token_file(&[("ops", "admin")])).await;
    team.shell(
        "ops",
        "understudy schedule add @yearly --workdir / --max-attempts 1 -- false; understudy schedule run false",
    );
    let chats = Chats::start().await;
    for chat in ["slack", "teams", "discord"] {
        let path = format!("/{chat}");
        let url = chats.url(&path);
        team.shell(
            "ops",
            &format!("understudy alert set --webhook {url} --webhook-form {chat}; understudy alert test"),
        );
        eventually("the chat has the alert", async || {
            chats
                .messages(&path)
                .into_iter()
                .find(|message| message.to_string().contains("schedule false failed"))
        })
        .await;
    }
    let restored = team.cluster.folder().join("restored");
    let said = team.shell(
        "ops",
        &format!("exec 2>&1; understudy backup copy; understudy restore copy --data {restored:?}"),
    );
    assert!(said.contains("alerts are off") && !said.contains("secret"), "{said}");

    let mut copy = Cluster::laid_out(Plan::of(1).settings(&settings));
    std::fs::rename(restored, &copy.node(1).data).expect("the folder moves");
    copy.restart(1);
    copy.leader().await;
    let (_, alerts) = copy.get(1, "/api/v1/alerts").await.expect("an answer");
    assert_eq!(alerts["receivers"], json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_of_the_role_own_names_only_its_own_failed_schedules() {
    let team = Team::start(&token_file(&[("ops", "admin"), ("anna", "own")])).await;
    let [ops, anna] = ["ops", "anna"].map(|name| Visitor::with_token(&team.node(2), name));
    let never_starts = json!({"cron": "@yearly", "job": {"class": "absent", "expires": "1s"}});
    for person in [&ops, &anna] {
        person.may("PUT", "/schedules/backup", never_starts.clone()).await;
        person.may("POST", "/schedules/backup/run", Value::Null).await;
    }
    let named = async |person: &Visitor| -> Vec<Value> {
        let status = person.may("GET", "/status", Value::Null).await;
        status["warnings"]
            .as_array()
            .into_iter()
            .flatten()
            .map(|warning| warning["schedule"].clone())
            .collect()
    };
    eventually("the admin sees both", async || {
        (named(&ops).await == ["anna:backup", "backup"]).then_some(())
    })
    .await;
    assert_eq!(named(&anna).await, ["anna:backup"]);
}
