//! `understudy top` on a terminal and in a pipe.

use serde_json::{Value, json};
use tests::client::{id, job};
use tests::{Cluster, Plan, eventually, understudy};

use crate::terminal::Terminal;

/// Runs `top` and then says whether the modes of the terminal are as before.
const TOP: &str = "modes=$(stty -g); understudy top --interval 200ms; echo code $? $([ $(stty -g) = $modes ] && echo restored).";
/// Shows the cursor and leaves the alternate screen.
const LEAVE: &str = "\u{1b}[?25h\u{1b}[?1049l";

/// The rows of the last complete frame.
fn frame(terminal: &Terminal) -> Vec<String> {
    let shown = terminal.shown();
    let last = shown.rsplit("\u{1b}[1;1H").nth(1).unwrap_or_default();
    let text = |row: &str| Some(row.split_once('m')?.1.split_once("\u{1b}[0m")?.0.to_string());
    last.split("\u{1b}[K").skip(1).filter_map(text).collect()
}

/// Waits for a frame that has a row with all words of each of these lists.
async fn shows_rows(terminal: &Terminal, wanted: &[&[&str]]) -> Vec<String> {
    eventually(&format!("top shows {wanted:?}"), async || {
        let rows = frame(terminal);
        let has = |words: &&[&str]| rows.iter().any(|row| words.iter().all(|word| row.contains(word)));
        wanted.iter().all(has).then_some(rows)
    })
    .await
}

/// Submits a job that fails, one that runs and one that waits for its slot. Returns their ids.
async fn submit_three(cluster: &Cluster) -> [String; 3] {
    let client = cluster.client(1);
    let failed = client
        .run(&json!({"class": "sh", "payload": "echo no such table >&2; exit 3", "max_attempts": 1}))
        .await;
    let name = "Übung \u{1b}]0;title\u{7}";
    let running =
        client.submit(&json!({"class": "sh", "payload": format!(": '{name}'; exec sleep 600")})).await;
    cluster.runner(&client, id(&running), 1).await;
    let waiting =
        client.submit(&json!({"class": "echo", "payload": "x", "labels": {"name": "next one"}})).await;
    [failed, running, waiting].map(|job| id(&job).to_string())
}

#[tokio::test]
async fn top_follows_jobs_and_the_window_and_restores_the_terminal() {
    let cluster = Cluster::start(Plan::of(1).slots(1)).await;
    let mut terminal = Terminal::open(&cluster.urls(), TOP);
    shows_rows(&terminal, &[&["leader master"], &["jobs: 0 running, 0 queued"], &["master", "0/1", "alive"]])
        .await;
    submit_three(&cluster).await;
    let rows = [
        &["jobs: 1 running, 1 queued, 1 failed"] as &[&str],
        &["master", "[##########] 1/1"],
        &["%2", r"Übung \u{1b}]0;", "master"],
        &["%3", "next one", "queued", "waits: "],
        &["%1", "exit code 3: no such table"],
    ];
    assert_eq!(shows_rows(&terminal, &rows).await.len(), 30);
    eventually("the rate shows new jobs", async || {
        cluster.client(1).submit(&job("echo", "more")).await;
        let rate = frame(&terminal).into_iter().find(|row| row.contains(" submitted, "))?;
        (!rate.starts_with("per second: 0.0 ")).then_some(())
    })
    .await;
    terminal.resize(40, 12);
    eventually("the frame fits the window", async || {
        let rows = frame(&terminal);
        (rows.len() == 12 && rows.iter().all(|row| row.chars().count() <= 40)).then_some(())
    })
    .await;
    terminal.press("q");
    let shown = terminal.shows("code 0 restored.").await;
    assert!(
        shown.contains(&format!("{LEAVE}code")) && !shown.contains("\u{1b}]") && !shown.contains('\u{7}')
    );
}

#[tokio::test]
async fn top_goes_on_when_the_only_node_that_it_was_given_is_lost() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    let mut terminal = Terminal::open(&cluster.node(1).url(), TOP);
    shows_rows(&terminal, &[&["answered by master"]]).await;
    // A paused node accepts connections and never answers.
    cluster.pause(1);
    shows_rows(
        &terminal,
        &[&["answered by worker"], &["leader worker", "2 of 3 voters"], &["master", "silent"]],
    )
    .await;
    cluster.all().for_each(|k| cluster.kill(k));
    shows_rows(&terminal, &[&["not updated for"]]).await;
    cluster.restart(2);
    let rows = shows_rows(&terminal, &[&["no leader"], &["answered by worker1"]]).await;
    assert!(rows.iter().any(|row| row.starts_with("worker1 ")), "{rows:?}");
    cluster.restart(1);
    cluster.restart(3);
    shows_rows(&terminal, &[&["3 of 3 voters alive"]]).await;
    terminal.press("\u{3}");
    assert!(terminal.shows("code 0 restored.").await.contains(&format!("{LEAVE}code")));
}

#[tokio::test]
async fn without_a_terminal_top_prints_one_frame_with_whole_ids() {
    let cluster = Cluster::start(Plan::of(1).slots(1)).await;
    let ids = submit_three(&cluster).await;
    let top = |flags: &[&str]| {
        let ran =
            understudy().args(["top", "--server", &cluster.urls()]).args(flags).output().expect("it runs");
        assert!(ran.status.success() && ran.stderr.is_empty(), "{ran:?}");
        String::from_utf8(ran.stdout).expect("text")
    };
    let text = top(&[]);
    assert!(
        text.starts_with("leader master") && !text.contains(|c: char| c.is_control() && c != '\n'),
        "{text}"
    );
    let shown: Value = serde_json::from_str(&top(&["--json"])).expect("JSON");
    for (list, id) in ["failed", "running", "waiting"].into_iter().zip(ids) {
        let table = text.split("\n\n").find(|table| table.starts_with(&list.to_uppercase()));
        assert!(table.is_some_and(|table| table.contains(&id)), "{list}: {text}");
        assert_eq!(shown[list][0]["id"], id, "{shown}");
    }
}
