//! Messages to chats: their forms and limits, and what their answers ask for. A server on loopback stands in for them.

use std::time::Duration;

use serde_json::{Value, json};
use tests::chat::{Behaviour, Chats};
use tests::{Cluster, Plan, eventually, understudy};

const PAGES: &str = "https://pages.test";
/// Most calls that a host gets at once.
const AT_ONCE: usize = 4;

fn plan() -> Plan {
    Plan::of(1).flag("--webhook-allow=127.0.0.1")
}

/// Runs the command line, which must succeed. Returns its standard output and error.
async fn run(cluster: &Cluster, words: &[&str]) -> (String, String) {
    let mut command = understudy();
    command.args(words).env("UNDERSTUDY_SERVER", cluster.node(1).url()).current_dir(cluster.folder());
    let output = tokio::process::Command::from(command).stdin(std::process::Stdio::null()).output().await;
    let output = output.expect("the program runs");
    let [out, err] =
        [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text).trim().to_string());
    assert!(output.status.success(), "{words:?}: {out}{err}");
    (out, err)
}

/// Submits a job for each of so many lines. Returns what the command says.
async fn submit_each(cluster: &Cluster, lines: usize, url: &str, flags: &[&str]) -> String {
    let list: String = (0..lines).map(|line| format!("{line}\n")).collect();
    std::fs::write(cluster.folder().join("list"), list).expect("a file");
    let words = ["submit", "echo", "--each=list", "--name=convert", "--verbose", "--webhook", url];
    run(cluster, &[&words, flags].concat()).await.1
}

async fn owed_calls_are(cluster: &Cluster, calls: usize) {
    let line = format!("understudy_webhook_calls {calls}");
    eventually(&line, async || {
        let metrics = cluster.request(reqwest::Method::GET, 1, "/metrics").send().await.ok()?;
        metrics.text().await.ok()?.lines().any(|found| found == line).then_some(())
    })
    .await;
}

async fn messages(chats: &Chats, path: &str, count: usize) -> Vec<Value> {
    let what = format!("{path} has {count} messages");
    eventually(&what, async || Some(chats.messages(path)).filter(|messages| messages.len() >= count)).await
}

#[tokio::test]
async fn a_chat_gets_one_message_for_a_list_and_a_program_one_for_each_job() {
    let (chats, cluster) = (Chats::start().await, Cluster::start(plan()).await);
    let cases: [(&str, &[&str], usize); 4] = [
        ("/slack", &["--webhook-form=slack"], 1),
        ("/slack-each", &["--webhook-form=slack", "--webhook-per=job"], 40),
        ("/program", &[], 40),
        ("/program-once", &["--webhook-per=batch"], 1),
    ];
    for (path, flags, calls) in cases {
        let said = submit_each(&cluster, 40, &chats.url(path), flags).await;
        assert_eq!(said.contains("--webhook-per batch"), flags.is_empty(), "{said}");
        messages(&chats, path, calls).await;
    }
    submit_each(&cluster, 2, &chats.url("/slack-{}"), &["--webhook-form=slack"]).await;
    for path in ["/slack-0", "/slack-1"] {
        messages(&chats, path, 1).await;
    }
    owed_calls_are(&cluster, 0).await;
    for (path, _, calls) in cases {
        assert_eq!(chats.calls(path).len(), calls, "{path}");
    }
    assert_eq!(chats.messages("/slack")[0]["text"], "convert succeeded: 40 jobs");
    assert_eq!(chats.messages("/program-once")[0]["event"], "batch.ended");
}

#[tokio::test]
async fn each_chat_takes_the_message_about_a_job_with_long_and_coloured_output() {
    let (chats, cluster) =
        (Chats::start().await, Cluster::start(plan().flag(format!("--webhook-pages={PAGES}"))).await);
    // Backticks grow when they are escaped for Discord.
    let script = r"printf '%04000d' 0 | tr 0 '`' >&2; printf '\033[1;31m <disk> is full\033[0m' >&2; exit 3";
    let mut sent = Vec::new();
    for chat in ["slack", "teams", "discord"] {
        let (path, form) = (format!("/{chat}"), format!("--webhook-form={chat}"));
        let url = chats.url(&path);
        let words =
            ["submit", "sh", script, "--max-attempts=1", "--name=<!channel> & co", "--webhook", &url, &form];
        let (id, _) = run(&cluster, &words).await;
        let call = eventually("a call", async || chats.calls(&path).pop()).await;
        let text = call.body.to_string();
        assert!(
            call.status == 200 && text.contains(" <disk> is full") && !text.contains("[1;31m"),
            "{call:?}"
        );
        sent.push((call.body, format!("{PAGES}/jobs/{id}")));
    }
    let [(slack, slack_link), (teams, teams_link), (discord, discord_link)] = &sent[..] else {
        panic!("three")
    };
    let top = slack["text"].as_str().expect("a text for notifications");
    assert!(top.starts_with("&lt;!channel&gt; &amp; co failed: "), "{top}");
    let link = &slack["blocks"][2]["elements"][1];
    assert_eq!(
        (&link["type"], &link["text"]),
        (&json!("mrkdwn"), &json!(format!("<{slack_link}|Open in Understudy>")))
    );
    let action = &teams["attachments"][0]["content"]["actions"][0];
    assert_eq!((&action["type"], &action["url"]), (&json!("Action.OpenUrl"), &json!(teams_link)));
    let content = discord["content"].as_str().expect("a text");
    assert!(content.ends_with(&format!("is full\n```\n{discord_link}")), "{content}");
    assert_eq!(content.matches("```").count(), 2, "{content}");
}

#[tokio::test]
async fn each_chat_takes_a_message_of_a_cluster_whose_pages_have_no_address() {
    let (chats, cluster) = (Chats::start().await, Cluster::start(plan()).await);
    for chat in ["slack", "teams", "discord"] {
        let (out, _) =
            run(&cluster, &["webhook", "test", &chats.url(&format!("/{chat}")), "--webhook-form", chat])
                .await;
        assert!(out.starts_with("200 in "), "{chat}: {out}");
    }
}

#[tokio::test]
async fn retry_after_pauses_all_calls_to_its_address() {
    let (chats, cluster) = (Chats::start().await, Cluster::start(plan()).await);
    let pause = Duration::from_secs(4);
    let cases = [("/seconds", Behaviour::Limited(pause)), ("/date", Behaviour::LimitedUntilDate(pause))];
    for (path, behaviour) in cases {
        chats.set(path, behaviour);
        submit_each(&cluster, 20, &chats.url(path), &[]).await;
    }
    for (path, _) in cases {
        messages(&chats, path, 20).await;
        // Only calls that began before the first answer fall into the pause.
        let refused = chats.calls(path).iter().filter(|call| call.status == 429).count();
        assert!((1..=AT_ONCE).contains(&refused), "{path}: {refused}");
    }
}

#[tokio::test]
async fn an_address_that_is_gone_loses_its_calls_and_one_behind_a_restarting_proxy_does_not() {
    let (chats, mut cluster) = (Chats::start().await, Cluster::start(plan()).await);
    let cases = [
        ("/gone", Behaviour::Status(410)),
        ("/deleted", Behaviour::Deleted),
        ("/proxy", Behaviour::Status(404)),
    ];
    for (path, _) in cases {
        chats.set(path, Behaviour::Status(500));
        submit_each(&cluster, 20, &chats.url(path), &[]).await;
    }
    owed_calls_are(&cluster, 60).await;
    // After the restart all calls are owed at once, and none is under way.
    cluster.kill(1);
    let chats = chats.restart().await;
    cases.into_iter().for_each(|(path, behaviour)| chats.set(path, behaviour));
    cluster.restart(1);
    owed_calls_are(&cluster, 20).await;
    let answered = |path, status| chats.calls(path).iter().filter(|call| call.status == status).count();
    eventually("the proxy answers 404", async || (answered("/proxy", 404) > AT_ONCE).then_some(())).await;
    chats.set("/proxy", Behaviour::Status(200));
    messages(&chats, "/proxy", 20).await;
    owed_calls_are(&cluster, 0).await;
    for (path, status) in [("/gone", 410), ("/deleted", 404)] {
        assert!((1..=AT_ONCE).contains(&answered(path, status)), "{path}: {}", answered(path, status));
        let line = format!("ended: the address is gone, it answered {status}");
        eventually(&line, async || (cluster.node(1).printed().matches(&line).count() == 20).then_some(()))
            .await;
    }
}
