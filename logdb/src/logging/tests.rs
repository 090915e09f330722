//! What readers of `/logging` get.

use axum::http::Request;
use protocol::JobId;
use tower::ServiceExt as _;

use super::*;
use crate::peers::Peer;
use crate::record::Level;

async fn fetch(router: &Router, uri: &str, accept: &str) -> Response {
    let request = Request::builder().uri(uri).header(header::ACCEPT, accept).body(Body::empty()).unwrap();
    router.clone().oneshot(request).await.unwrap()
}

async fn text(answer: Response) -> String {
    let bytes = axum::body::to_bytes(answer.into_body(), 1 << 24).await.unwrap();
    String::from_utf8(bytes.to_vec()).unwrap()
}

fn log_of(lines: &[&str]) -> Log {
    let log = Log::in_memory("n1");
    for line in lines {
        log.record(Level::Info, "test", None, *line);
    }
    log
}

#[tokio::test]
async fn plain_text_unless_html_is_asked_for_newest_at_the_end() {
    let router = logging_router(log_of(&["one", "two", "three"]), None, Arc::new(Vec::new));
    let answer = fetch(&router, "/logging?limit=2", "*/*").await;
    assert_eq!(answer.headers()[header::CONTENT_TYPE], "text/plain; charset=utf-8");
    let body = text(answer).await;
    let lines: Vec<_> = body.lines().collect();
    assert_eq!(lines.len(), 2);
    assert!(lines[0].starts_with("2 ") && lines[0].ends_with(" info n1 two"), "{body}");
    assert!(lines[1].ends_with(" three"));
    assert!(text(fetch(&router, "/logging?after=1&limit=1", "text/plain").await).await.ends_with(" two\n"));
    assert_eq!(text(fetch(&router, "/logging?after=99", "").await).await, "");
}

#[tokio::test]
async fn a_browser_gets_a_page_in_which_lines_are_only_text() {
    let router = logging_router(
        log_of(&["<script>window.__x=1</script>", "\"><img src=x onerror=alert(1)>"]),
        None,
        Arc::new(Vec::new),
    );
    let answer = fetch(&router, "/logging", "text/html,application/xhtml+xml,*/*;q=0.8").await;
    assert_eq!(answer.headers()[header::CONTENT_SECURITY_POLICY], "default-src 'self'");
    assert_eq!(answer.headers()[header::X_CONTENT_TYPE_OPTIONS], "nosniff");
    let body = text(answer).await;
    assert!(body.contains("<ol id=\"log\" data-last=\"2\""));
    assert_eq!(body.matches("<li data-seq=").count(), 2);
    assert_eq!(body.matches("<script").count(), 1, "only our own script");
    assert!(!body.contains("<img") && body.contains("&lt;script&gt;window.__x=1"));
    let plain = fetch(&router, "/logging", "text/html;q=0, text/plain").await;
    assert_eq!(plain.headers()[header::CONTENT_TYPE], "text/plain; charset=utf-8");
    let script = fetch(&router, "/logging/live.js", "*/*").await;
    assert_eq!(script.headers()[header::CONTENT_TYPE], "text/javascript; charset=utf-8");
}

/// What a reader can copy of these rows, a line for each.
fn text_of_rows(html: &str) -> Vec<String> {
    let mut lines = Vec::new();
    for row in html.lines().filter(|line| line.starts_with("<li")) {
        let text: String = row.split('<').skip(1).map(|part| part.split_once('>').unwrap().1).collect();
        let text = text.replace("&lt;", "<").replace("&gt;", ">").replace("&quot;", "\"");
        lines.push(text.replace("&#39;", "'").replace("&amp;", "&"));
    }
    lines
}

fn peer(name: &str, number: u32, url: &str) -> Peer {
    Peer { name: Some(name.to_string()), number: Some(number), url: url.to_string() }
}

#[tokio::test]
async fn the_page_names_ports_and_links_jobs_without_changing_the_text_of_a_line() {
    let (log, job) = (log_of(&["a <b> & 'c' to port: 3004"]), JobId(7));
    for port in ["3004", "3005", "3006", "?"] {
        log.record(
            Level::Info,
            "test",
            Some(job),
            format!("Sent payload: {job} for execution to port: {port}"),
        );
    }
    let peers = vec![
        peer("n1", 1, "http://a:3002"),
        peer("<i>\"w", 2, "http://b:3004"),
        peer("twin1", 3, "http://c:3005"),
        peer("twin2", 4, "http://d:3005"),
    ];
    let router = logging_router(log, None, Arc::new(move || peers.clone()));
    let page = text(fetch(&router, "/logging?level=info", "text/html").await).await;
    let plain = text(fetch(&router, "/logging", "*/*").await).await;
    assert_eq!(text_of_rows(&page), plain.lines().collect::<Vec<_>>());
    assert_eq!(page.matches("data-name=").count(), 1, "only one port has exactly one process");
    assert!(page.contains("data-name=\"&lt;i&gt;&quot;w\">3004</a>") && !page.contains("<i>"), "{page}");
    assert_eq!(page.matches(&format!("href=\"/logging?job={job}\"")).count(), 4);
    assert!(page.contains("href=\"http://d:3005/logging?level=info\">twin2</a>"), "{page}");
}

#[tokio::test]
async fn a_filter_searches_all_lines_in_memory_and_stays_in_the_form() {
    let log = log_of(&[]);
    log.record(Level::Warn, "test", Some(JobId(7)), "Lost it");
    log.record(Level::Info, "test", Some(JobId(8)), "lost too");
    log.record_of("n2", Level::Error, "test", "broken");
    for _ in 0..limits::PAGE_LINES {
        log.record(Level::Info, "test", None, "noise");
    }
    let router = logging_router(log, None, Arc::new(Vec::new));
    let job = format!("job={}", JobId(8));
    for (query, wanted) in [
        ("q=LOST&node=&level=&job=", &[1, 2][..]),
        ("q=lost&limit=1", &[2]),
        ("q=lost&after=0&limit=1", &[1]),
        ("level=warn", &[1, 3]),
        ("level=warn&node=n2", &[3]),
        (&job, &[2]),
        ("q=absent", &[]),
    ] {
        let plain = text(fetch(&router, &format!("/logging?{query}"), "*/*").await).await;
        let numbers: Vec<u64> = plain.lines().map(|line| line[..1].parse().unwrap()).collect();
        assert_eq!(numbers, wanted, "{query}");
        let page = text(fetch(&router, &format!("/logging?{query}"), "text/html").await).await;
        assert_eq!(text_of_rows(&page), plain.lines().collect::<Vec<_>>(), "{query}");
    }
    let answer = fetch(&router, "/logging?q=%22%3E%3Cb&node=n2", "text/html").await;
    assert_eq!(answer.status(), StatusCode::BAD_REQUEST);
    let page = text(answer).await;
    for part in ["value=\"&quot;&gt;&lt;b\"", "\"n2\" selected", "there is no end of the quote"] {
        assert!(page.contains(part), "{part}: {page}");
    }
    let unfiltered = fetch(&router, "/logging?q=lost&incarnation=earlier", "*/*").await;
    assert_eq!(unfiltered.status(), StatusCode::BAD_REQUEST);
}

#[tokio::test]
async fn each_new_leader_is_marked_once_among_the_lines_that_a_filter_leaves() {
    let log = log_of(&["wanted 1", "other"]);
    log.note_leader("anna", 2);
    log.record(Level::Info, "test", None, "wanted 3");
    log.note_leader("anna", 2);
    log.record(Level::Info, "test", None, "wanted 4");
    let router = logging_router(log.clone(), None, Arc::new(Vec::new));
    let assert_rows = |html: &str, ends: &[&str]| {
        let rows = text_of_rows(html);
        assert_eq!(rows.len(), ends.len(), "{rows:?}");
        assert!(rows.iter().zip(ends).all(|(row, end)| row.ends_with(end)), "{rows:?}");
    };
    let page = text(fetch(&router, "/logging?q=wanted", "text/html").await).await;
    assert_rows(&page, &["wanted 1", "anna is the leader now", "wanted 3", "wanted 4"]);
    assert_eq!(text(fetch(&router, "/logging", "*/*").await).await.lines().count(), 4, "a mark is no line");

    let live = fetch(&router, "/logging?q=wanted&follow=1&format=rows&after=4", "*/*").await;
    let mut live = live.into_body().into_data_stream();
    let mut next = async || String::from_utf8(live.next().await.unwrap().unwrap().to_vec()).unwrap();
    assert!(next().await.contains("\"incarnation\""));
    log.note_leader("bert", 3);
    assert_rows(&next().await, &["bert is the leader now"]);
    log.record(Level::Info, "test", None, "other");
    log.record(Level::Info, "test", None, "wanted <b>");
    assert_rows(&next().await, &["wanted <b>"]);
}

#[tokio::test]
async fn jsonl_begins_with_what_is_kept() {
    let log = log_of(&["one", "two"]);
    let incarnation = log.incarnation().to_string();
    let router = logging_router(log, None, Arc::new(Vec::new));
    let body = text(fetch(&router, "/logging?format=jsonl&after=1", "text/html").await).await;
    let lines: Vec<serde_json::Value> =
        body.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let source = format!("n1/{incarnation}");
    let head = serde_json::json!({"first": 1, "last": 2, "incarnation": incarnation, "source": source, "earlier": []});
    assert_eq!(lines[0], head);
    assert_eq!((lines.len(), &lines[1]["seq"], &lines[1]["message"]), (2, &2.into(), &"two".into()));
    assert_eq!(lines[1]["source"], format!("n1/{incarnation}"));
}

#[tokio::test]
async fn a_follower_gets_the_lines_so_far_and_then_each_new_one() {
    let log = log_of(&["one"]);
    let router = logging_router(log.clone(), None, Arc::new(Vec::new));
    let mut body = fetch(&router, "/logging?follow=1", "*/*").await.into_body().into_data_stream();
    let first = body.next().await.unwrap().unwrap();
    assert!(first.ends_with(b" one\n"));
    log.record(Level::Info, "test", None, "two");
    let second = body.next().await.unwrap().unwrap();
    assert!(second.starts_with(b"2 ") && second.ends_with(b" two\n"));
    log.close();
    assert!(body.next().await.is_none());
}

#[tokio::test]
async fn bad_parameters_are_400_in_words() {
    let router = logging_router(log_of(&[]), None, Arc::new(Vec::new));
    for (uri, name) in [("/logging?limit=0", "limit"), ("/logging?after=x", "after"), ("/logging?x=1", "x")] {
        let answer = fetch(&router, uri, "text/html").await;
        assert_eq!(answer.status(), StatusCode::BAD_REQUEST);
        assert!(text(answer).await.starts_with(&format!("parameter {name}: ")));
    }
    assert_eq!(fetch(&router, "/logging?incarnation=gone", "").await.status(), StatusCode::NOT_FOUND);
    assert_eq!(fetch(&router, "/logging?source=cluster", "").await.status(), StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn the_ledgers_facts_are_a_source_of_their_own() {
    let fact = |seq| {
        Line::of_record(
            Record::new("cluster", seq, 0, Level::Info, "accepted", None, "n2", "Created payload"),
            None,
        )
    };
    let source: ClusterFacts = Arc::new(move |after, limit, _| {
        let lines = match after {
            Some(after) => (4..=6).filter(|seq| *seq > after).take(limit).map(fact).collect(),
            None => (4..=6).skip(3_usize.saturating_sub(limit)).map(fact).collect(),
        };
        Box::pin(async move { ClusterFactPage { first: 4, last: 6, lines, ledger: None } })
    });
    let router = logging_router(log_of(&["own"]), Some(source), Arc::new(Vec::new));
    let body = text(fetch(&router, "/logging?source=cluster&format=jsonl&limit=1", "").await).await;
    let lines: Vec<&str> = body.lines().collect();
    assert_eq!(lines[0], r#"{"first":4,"last":6,"incarnation":null}"#);
    assert!(lines.len() == 2 && lines[1].contains(r#""seq":6"#), "the newest, when none is named: {body}");
    let body = text(fetch(&router, "/logging?source=cluster&after=4&limit=1", "").await).await;
    assert!(body.starts_with("5 ") && body.lines().count() == 1);
}
