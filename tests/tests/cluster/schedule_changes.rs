//! Schedules are edited, printed as a command, sent back as they were read, and paused for a time.

use jiff::Timestamp;
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use tests::chat::Chats;
use tests::client::answer;
use tests::{Clocks, Cluster, Plan, eventually};

use crate::search::{said, shell};

fn plan() -> Plan {
    Plan::of(1).flag("--webhook-allow=127.0.0.1")
}

async fn schedule(cluster: &Cluster, k: usize, name: &str) -> Value {
    cluster.get(k, &format!("/api/v1/schedules/{name}")).await.expect("an answer").1
}

async fn definition(cluster: &Cluster, name: &str) -> Value {
    let schedule = schedule(cluster, 1, name).await;
    ["name", "cron", "timezone", "overlap", "catch_up", "job"]
        .iter()
        .map(|field| schedule[field].clone())
        .collect()
}

#[tokio::test]
async fn an_edit_changes_what_it_names_and_keeps_the_rest_with_pause_and_secret_address() {
    let (cluster, chats) = (Cluster::start(plan()).await, Chats::start().await);
    let flags = format!(
        "--name záloha --timezone Asia/Tokyo --env A=1 --timeout 1m --webhook {}",
        chats.url("/secret")
    );
    said(
        &cluster,
        &format!(
            "understudy schedule add '30 2 * * *' {flags} -- echo old; understudy schedule pause záloha"
        ),
    );
    let mut expected = definition(&cluster, "záloha").await;
    let printed =
        said(&cluster, "cd /; echo unread | USER=bert understudy schedule edit záloha --cron '0 3 * * *'");
    assert!(printed.starts_with("záloha: paused\n") && !printed.contains("/secret"), "{printed}");
    expected[1] = json!("0 3 * * *");
    assert_eq!(definition(&cluster, "záloha").await, expected);

    said(
        &cluster,
        r#"cd /; understudy schedule edit záloha --env B=2 --unset timeout -- sh -c 'echo "$A $B $PWD"'"#,
    );
    let output = said(&cluster, "understudy output --follow $(understudy schedule run záloha)");
    assert_eq!(output, format!("1 2 {}", expected[5]["workdir"].as_str().expect("a folder")));
    eventually("the stored address is called", async || chats.calls("/secret").pop()).await;

    let mut read = schedule(&cluster, 1, "záloha").await;
    assert_eq!((&read["paused"], &read["job"]["timeout"]), (&json!(true), &Value::Null));
    (read["overlap"], read["paused"]) = (json!("queue"), json!(false));
    let put = async |name: &str, body: &Value| {
        answer(cluster.request(Method::PUT, 1, &format!("/api/v1/schedules/{name}")).json(body))
            .await
            .expect("an answer")
    };
    let (status, changed) = put("záloha", &read).await;
    assert_eq!(
        (status, &changed["overlap"], &changed["paused"]),
        (StatusCode::OK, &read["overlap"], &json!(false))
    );
    said(&cluster, "understudy schedule run záloha");
    eventually("it is called again", async || chats.calls("/secret").into_iter().nth(1)).await;
    read["name"] = json!("copy");
    assert_eq!(
        put("copy", &read).await.0,
        StatusCode::UNPROCESSABLE_ENTITY,
        "another schedule lacks the address"
    );

    for (typed, hint) in
        [("zaloha --cron @daily", "no schedule has the name"), ("záloha --cron '61 * * * *'", "cron")]
    {
        let refused = shell(&cluster, &format!("understudy schedule edit {typed}"));
        assert!(
            !refused.status.success() && String::from_utf8_lossy(&refused.stderr).contains(hint),
            "{refused:?}"
        );
    }
}

#[tokio::test]
async fn the_command_that_show_prints_makes_the_same_schedule_in_a_shell() {
    let cluster = Cluster::start(plan()).await;
    for typed in [
        r#"understudy schedule add '30 2 * * mon-fri' --name a -- ./backup "it's" '$HOME; ž' '' --all"#,
        r#"printf 'a\r\nb\n' | VIRTUAL_ENV='/opt/my env' understudy schedule add '@every 10m' --name a --here --stdin python 'print("a")
print(2)' --arg=-n --catch-up all --overlap skip --at-most-once"#,
        "understudy schedule add @daily --name a echo '' --timezone=-05:00 --label 'name=a b' --require os=linux --cpu 0.5 --memory 1500MiB \
         --resource gpu=1 --fail-if-unsatisfiable --in 1m --expires 1h --priority 9 --submitter anna --timeout 90s --quiet-limit 1m --nice 3 \
         --limit-key k --limit-rate 5/m --retry-on exit,memory --no-retry-code=2 --retry-base 2s --retry-max 1h --output out.txt",
        "understudy schedule add @daily --name a --env MODE=full --env PGPASSWORD=hidden --webhook http://127.0.0.1/hidden \
         --webhook-on failed --webhook-form slack --max-attempts 3 -- true",
    ] {
        said(&cluster, typed);
        let (before, shown) = (definition(&cluster, "a").await, said(&cluster, "understudy schedule show a"));
        assert!(!shown.contains("hidden"), "{shown}");
        let (_, command) = shown.split_once("\n\n").expect("the command follows an empty line");
        said(&cluster, "understudy schedule remove a");
        said(
            &cluster,
            &format!("cd /; export PGPASSWORD=hidden TZ=Asia/Tokyo\n{}", command.replace('…', "hidden")),
        );
        assert_eq!(definition(&cluster, "a").await, before, "{command}");
        said(&cluster, "understudy schedule remove a");
    }
}

#[tokio::test]
async fn a_pause_ends_by_itself_under_another_leader() {
    let clocks = Clocks::new(3);
    let at = |time: &str| time.parse::<Timestamp>().expect("a time").as_second();
    clocks.set_all(at("2037-03-01T12:00:00Z"));
    let mut cluster = Cluster::start(clocks.of(Plan::of(3))).await;
    said(&cluster, "understudy schedule add '0 8 * * *' --timezone UTC --catch-up all --name a echo hi");
    let paused = said(&cluster, "TZ=Asia/Tokyo understudy schedule pause a --until '2037-03-04 17:00'");
    assert!(
        paused.starts_with("a: paused until Wed 2037-03-04 08:00 +00:00\na: next Wed 2037-03-04 08:00"),
        "{paused}"
    );
    said(&cluster, "understudy schedule edit a --priority 9");
    let leader = cluster.leader().await;
    let other = cluster.all().find(|k| *k != leader).expect("three nodes");
    cluster.kill(leader);
    clocks.set_all(at("2037-03-04T07:59:58Z"));
    let resumed = eventually("the schedule makes a job", async || {
        Some(schedule(&cluster, other, "a").await).filter(|schedule| !schedule["last_job"].is_null())
    })
    .await;
    assert_eq!(
        json!([resumed["paused"], resumed["paused_until"], resumed["missed"]]),
        json!([false, null, 0])
    );
    let times: Vec<&Value> =
        resumed["recent"].as_array().expect("a list").iter().map(|slot| &slot["time"]).collect();
    assert_eq!(times, ["2037-03-04T08:00:00Z"], "times within the pause get no job");
    let late = shell(&cluster, "understudy schedule pause a --until 2037-03-02T00:00:00Z");
    assert!(
        late.status.code() == Some(2) && String::from_utf8_lossy(&late.stderr).contains("is over"),
        "{late:?}"
    );
}
