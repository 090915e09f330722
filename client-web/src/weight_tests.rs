//! Pages whose data has no natural end stay under 100 KB with their style, and lead to all of it.

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::{Json, Router};
use serde_json::{Value, json};
use tower::ServiceExt;

use crate::limits::SCHEDULE_ROWS;

const TIME: &str = "2026-01-01T00:00:00.000Z";
const ID: &str = "01ARZ3NDEKTSV4RRFFQ69G5FAV";
const NODES: usize = 48;

fn name(number: usize) -> String {
    format!("worker-{number:02}.rack-17.frankfurt.example.org")
}

fn node(number: usize) -> Value {
    let loads: Vec<usize> = (0..60).map(|at| at % 40).collect();
    json!({"id": format!("{number:016x}"), "name": name(number), "number": number, "url": format!("http://{}:3002", name(number)),
        "voter": number < 5, "alive": number != 40, "chaos": true, "slots": 64, "running": 30,
        "recent_cpu_percent": loads, "recent_memory_percent": loads})
}

async fn api(request: Request) -> Json<Value> {
    let many = |count: usize, one: &dyn Fn(usize) -> Value| (0..count).map(one).collect::<Vec<_>>();
    let leader = |term| json!({"name": name(term % 5), "term": term, "since": TIME, "silent_ms": 900});
    let loss = |number| json!({"node": name(number), "keeps_majority": true, "slots_left": 3000, "running": 30, "moving": 30});
    let run =
        |_| json!({"time": TIME, "job": ID, "state": "failed", "started_at": TIME, "finished_at": TIME});
    let schedule = |number| {
        let schedule = json!({"name": format!("{number:x>100}"), "cron": "*/5 * * * *", "recent": many(20, &run),
            "description": "Every 5 minutes", "next": [{"time": TIME}], "last_job": {"id": ID, "state": "failed", "finished_at": TIME}});
        json!({"schedule": schedule, "next_day": many(48, &|_| json!(text::text_of_time(logdb::record::now_ms() + 80_000_000)))})
    };
    let line =
        |n| json!({"n": n, "time": TIME, "job": ID, "node": name(n), "message": "<failed> ".repeat(200)});
    Json(match request.uri().path() {
        "/api/v1/status" => {
            json!({"quorum": true, "open": true, "nodes": many(NODES, &node), "leaders": many(20, &leader)})
        }
        "/api/v1/nodes" => json!({"items": many(NODES, &node)}),
        "/api/v1/losses" => json!({"items": many(NODES, &loss)}),
        "/api/v1/schedule-runs" => json!({"items": many(SCHEDULE_ROWS, &schedule)}),
        _ => json!({"items": many(100, &line), "bars": many(90, &|_| json!({"time": TIME, "lines": 9}))}),
    })
}

async fn get(path: &str) -> String {
    let app = crate::router(Router::new().fallback(api));
    let app = http_service::AccessRules::new("n1", Vec::new(), false, Default::default()).guard(app);
    let response = app.oneshot(Request::get(path).body(Body::empty()).unwrap()).await.unwrap();
    assert!(response.status().is_success(), "{path}");
    String::from_utf8(to_bytes(response.into_body(), usize::MAX).await.unwrap().to_vec()).unwrap()
}

/// What follows `start` up to the next quote, at each place.
fn values<'a>(page: &'a str, start: &'a str) -> impl Iterator<Item = &'a str> {
    page.split(start).skip(1).filter_map(|rest| rest.split('"').next())
}

#[tokio::test]
async fn full_pages_weigh_under_100_kb_with_their_style() {
    let search = format!("/logs?q=failed+{}", "x".repeat(900));
    let docs = ["/docs", "/docs?show=cluster", "/docs?show=objects", "/docs?show=requests"];
    for path in ["/cluster", "/schedules", "/logs?q=failed", &search].into_iter().chain(docs) {
        let page = get(path).await;
        let mut bytes = page.len();
        for style in values(&page, "rel=\"stylesheet\" href=\"") {
            bytes += get(style).await.len();
        }
        assert!((40_000..100_000).contains(&bytes), "{path:.20}: {bytes}");
    }
}

#[tokio::test]
async fn each_of_many_nodes_is_on_one_page_and_those_in_trouble_have_a_tab() {
    let (mut shown, mut next) = (Vec::new(), Some("/cluster".to_string()));
    while let Some(path) = next {
        let page = get(&path).await;
        shown.extend(values(&page, " data-node=\"").map(String::from));
        next = page
            .split_once("\" rel=\"next\"")
            .and_then(|(before, _)| before.rsplit('"').next())
            .map(String::from);
    }
    assert_eq!(shown, (0..NODES).map(name).collect::<Vec<_>>());
    for (query, number) in [("show=trouble", 40), ("q=WORKER-07", 7)] {
        let page = get(&format!("/cluster?{query}")).await;
        assert_eq!(values(&page, " data-node=\"").collect::<Vec<_>>(), [name(number)]);
        assert!(page.contains("<code>understudy demo</code>") && !page.contains("Start the crash demo"));
    }
}
