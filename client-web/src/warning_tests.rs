//! Pages show warnings, the date until which files are kept, and why a job waits.

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::{Method, header};
use axum::{Json, Router};
use serde_json::{Value, json};
use tower::ServiceExt;

const ID: &str = "01ARZ3NDEKTSV4RRFFQ69G5FAV";
const KEPT_UNTIL: &str = "2026-01-08T00:00:00.000Z";
/// How a page shows the warning of [`api`].
const SHOWN: &str = "<bdi>make &#60;all&#62;</bdi> <code>cache-workdir</code>";

async fn api(request: Request) -> Json<Value> {
    let warnings = json!([{"code": "unsatisfiable", "text": "no such class"}, {"code": "cache-workdir", "text": "make <all>"}]);
    let mut answer = match request.uri().path() {
        "/api/v1/status" => json!({"quorum": true, "open": true, "jobs": {"queued": 1}}),
        "/api/v1/jobs/summary" => {
            let job = json!({"id": ID, "class": "pyhton", "state": "queued", "text": "waits for a worker"});
            json!({"groups": [{"name": "waiting", "items": [job]}]})
        }
        "/api/v1/schedules/old" => return Json(json!({"name": "old", "warning": "no such class"})),
        "/api/v1/schedules/new" => json!({"name": "new", "warning": "no such class"}),
        path if path.ends_with("/fields") || path.ends_with("/payload") => return Json(json!({})),
        path if path.ends_with("/why") => json!({"state": "queued", "text": "waits: no node serves pyhton"}),
        _ => {
            let result = json!({"files": [{"name": "out", "bytes": 1}]});
            json!({"id": ID, "state": "succeeded", "result": result, "files_kept_until": KEPT_UNTIL})
        }
    };
    answer["warnings"] = warnings;
    Json(answer)
}

async fn load(method: Method, path: &str, accept: &str, form: &'static str) -> String {
    let app = crate::router(Router::new().fallback(api));
    let app = http_service::AccessRules::new("n1", Vec::new(), false, Default::default()).guard(app);
    let request = Request::builder().method(method).uri(path).header(header::ACCEPT, accept);
    let request = request.header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
    let response = app.oneshot(request.body(Body::from(form)).unwrap()).await.unwrap();
    String::from_utf8(to_bytes(response.into_body(), 9 << 20).await.unwrap().to_vec()).unwrap()
}

async fn get(path: &str) -> String {
    load(Method::GET, path, "text/html", "").await
}

#[tokio::test]
async fn jobs_batches_and_schedules_show_each_warning_once_as_text() {
    for path in [&format!("/jobs/{ID}"), &format!("/batches/{ID}"), "/schedules/new"] {
        let page = get(path).await;
        assert_eq!(page.matches(SHOWN).count(), 1, "{path}: {page}");
        assert_eq!(page.matches("no such class").count(), 1, "{path}");
    }
    assert!(get("/schedules/old").await.contains("<bdi>no such class</bdi> <code>unsatisfiable</code>"));
}

#[tokio::test]
async fn buttons_show_the_warnings_of_their_answers() {
    for (path, form) in [
        ("/submit", "class=sh&payload=make"),
        (&format!("/jobs/{ID}/retry"), ""),
        (&format!("/batches/{ID}/retry"), ""),
        (&format!("/batches/{ID}/retry"), "as_of=1"),
        ("/jobs/retry?state=failed", ""),
        ("/failures/retry?cause=1&as_of=1", "count=1"),
        ("/schedules/new/run", ""),
    ] {
        let page = load(Method::POST, path, "text/html", form).await;
        assert!(page.contains(SHOWN), "{path}: {page}");
    }
    let answer = load(Method::POST, "/submit", "application/json", "class=sh&payload=make").await;
    assert!(answer.contains(r#"["Warning: make <all> [cache-workdir]"]"#), "{answer}");
}

#[tokio::test]
async fn a_job_says_until_when_its_files_are_kept() {
    let page = get(&format!("/jobs/{ID}")).await;
    assert!(page.contains(&format!("kept until <time datetime=\"{KEPT_UNTIL}\"")), "{page}");
}

#[tokio::test]
async fn the_overview_says_why_a_job_is_queued() {
    let page = get("/").await;
    assert!(page.contains("waits: no node serves pyhton") && !page.contains("waits for a worker"), "{page}");
}
