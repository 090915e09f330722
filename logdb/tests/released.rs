//! Tests that the data folder of a released log store is still readable, with every line.

use std::path::Path;

use axum::body::{Body, to_bytes};
use axum::http::Request;
use fixtures::V0_1_0;
use logdb::{LogStore, LogStoreSettings};
use serde_json::Value;
use tower::ServiceExt as _;

#[cfg(test)]
async fn open(folder: &Path) -> LogStore {
    let settings = LogStoreSettings {
        name: "logdb".to_string(),
        listen_host: "127.0.0.1".to_string(),
        http_port: 0,
        pull: "tcp://127.0.0.1:*".to_string(),
        database: folder.join("logs.sqlite"),
        file: None,
        chaos: false,
        allowed_hosts: Vec::new(),
        security: Default::default(),
        sources: Vec::new(),
    };
    LogStore::open(&settings, None).await.expect("the store opens")
}

#[cfg(test)]
async fn get(store: &LogStore, path: &str) -> String {
    let request = Request::get(path).header("host", "localhost").body(Body::empty());
    let answer = store.router().oneshot(request.expect("a request")).await.expect("an answer");
    let body = to_bytes(answer.into_body(), 16 << 20).await.expect("a body");
    String::from_utf8(body.to_vec()).expect("text")
}

#[tokio::test(flavor = "multi_thread")]
async fn the_folder_of_a_released_log_store_holds_every_line() {
    for release in V0_1_0.and_later() {
        let (folder, expected) = (release.unpack("logdb"), release.expected("logdb"));
        let store = open(folder.path()).await;
        let get = async |path: &str| get(&store, path).await;
        let search = async |query: &str| -> Value {
            serde_json::from_str(&get(&format!("/api/v1/logs?limit=500&{query}")).await).expect("JSON")
        };
        let all = search("").await;
        assert_eq!(all["items"], expected["records"], "{release:?}");
        // The first release knew neither missing lines nor words.
        if let Some(searches) = expected["searches"].as_object() {
            assert_eq!(all["lost"], expected["lost"]);
            for (query, lines) in searches {
                let found = search(query).await;
                let found: Value =
                    found["items"].as_array().expect("lines").iter().map(|line| line["n"].clone()).collect();
                assert_eq!(found, *lines, "{query}");
            }
        }
        // From 0.3.0 on, the store has the lines of a batch, of which many share a row.
        if let Some(jsonl) = expected.get("jsonl") {
            assert_eq!(get("/logging?format=jsonl").await.lines().collect::<Value>(), *jsonl);
        }
        let lines = get("/logging?limit=10000").await;
        assert_eq!(Value::from(lines.lines().collect::<Vec<_>>()), expected["lines"]);
        store.end().await;
    }
}
