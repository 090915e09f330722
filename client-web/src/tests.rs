//! Tests the pages with a mock API.

use std::sync::{Arc, Mutex};

use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use serde_json::{Value, json};
use tower::ServiceExt;

const ID: &str = "01ARZ3NDEKTSV4RRFFQ69G5FAV";
const EVIL: &str = "\"><script>window.__x=1</script><img src=x onerror=alert(1)>\u{202e}\u{1b}[31m";

const TIME: &str = "2026-01-01T00:00:00.000Z";

/// A mock API: its answers and the requests it has received.
#[derive(Clone, Default)]
struct MockApi {
    quorum: bool,
    /// Whether it lacks the routes that came after 0.2.0.
    is_earlier: bool,
    refusal: Option<(u16, Value)>,
    /// Fields of the job that differ from the default.
    job: Vec<(&'static str, Value)>,
    received: Arc<Mutex<Vec<(String, HeaderMap, String)>>>,
}

fn job(text: &str) -> Value {
    json!({
        "id": ID, "class": text, "state": "succeeded", "reason": null, "text": text, "submitter": text,
        "payload_excerpt": text, "payload_bytes": 9, "submitted_at": "2026-01-01T00:00:00.000Z", "rev": "0.1.0",
        "attempts": [{"number": 1, "node": text, "term": 1, "state": "succeeded", "exit_code": 0}],
        "result": {"output": text, "output_bytes": 9, "error": text, "truncated": true},
    })
}

fn schedule() -> Value {
    let slot = json!({"time": TIME, "local": EVIL, "note": EVIL, "job": ID, "text": EVIL});
    json!({"name": EVIL, "cron": EVIL, "timezone": EVIL, "overlap": "skip", "next": [slot], "recent": [slot],
        "last_job": {"id": ID, "state": "failed", "finished_at": TIME}, "missed": 3, "job": {"payload": EVIL}})
}

/// Answers like a node before 0.3.0, which has neither runs nor a preview.
fn schedules(path: &str, query: Option<&str>) -> Response {
    let next = query.is_some_and(|query| query.ends_with("after=")).then_some("a&b");
    match path {
        "/api/v1/schedules" => Json(json!({"items": [schedule()], "next": next})).into_response(),
        "/api/v1/schedules/x" => Json(schedule()).into_response(),
        _ => (StatusCode::NOT_FOUND, Json(json!({"type": "/problems/not-found"}))).into_response(),
    }
}

fn batch() -> Value {
    let last = json!({"id": ID, "on": "succeeded", "state": "blocked"});
    json!({"id": ID, "name": EVIL, "state": "running", "round": 2, "total": 60, "counts": {"running": 12, "succeeded": 47, "failed": 1},
        "final": last, "submitted_at": TIME, "started_at": TIME, "elapsed_ms": 5210})
}

async fn api(State(mock): State<MockApi>, request: Request) -> Response {
    let (parts, body) = request.into_parts();
    let body = to_bytes(body, 9 << 20).await.unwrap();
    let line = format!("{} {}", parts.method, parts.uri);
    mock.received.lock().unwrap().push((line, parts.headers, String::from_utf8(body.to_vec()).unwrap()));
    let node = json!({"name": EVIL, "role": "leader", "alive": true, "classes": [EVIL], "cpu_percent": 7});
    let mut answer = match (parts.method.as_str(), parts.uri.path()) {
        ("GET", "/api/v1/status") => {
            let open = mock.quorum;
            Json(json!({"node": "n1", "leader": EVIL, "quorum": open, "open": open, "nodes": [node]}))
                .into_response()
        }
        ("GET", "/api/v1/nodes") => Json(json!({"items": [node], "leaders": []})).into_response(),
        ("GET", "/api/v1/batches") => Json(json!({"items": [batch()]})).into_response(),
        // A node of an earlier version lacks these routes.
        ("GET", path) if path.ends_with(&format!("{ID}/summary")) || path.ends_with("/streams") => {
            StatusCode::NOT_FOUND.into_response()
        }
        ("GET", path) if path.ends_with("/output") => match parts.uri.query().unwrap_or_default() {
            query if query.contains("attempt=7") => StatusCode::NOT_FOUND.into_response(),
            query if query.contains("stderr") => "Traceback\nValueError: \u{1b}[31mno".into_response(),
            _ => EVIL.into_response(),
        },
        ("GET", path) if path.starts_with("/api/v1/batches/") => Json(batch()).into_response(),
        ("GET", path) if path.starts_with("/api/v1/schedule") => schedules(path, parts.uri.query()),
        ("GET", path) if path.ends_with("/fields") => {
            Json(json!({"class": EVIL, "payload": EVIL, "labels": {"name": EVIL}, "timeout": "30s"}))
                .into_response()
        }
        ("GET", path) if path.ends_with("/retries") => Json(json!({"ids": [ID]})).into_response(),
        ("GET", path) if path.ends_with("/logs") => {
            let line =
                json!({"n": 7, "time": TIME, "level": "info", "event": "x", "node": EVIL, "message": EVIL});
            let gap = json!({"source": EVIL, "missing": 3, "time": TIME});
            Json(json!({"items": [line], "lost": [gap], "behind": [gap], "next": 7, "bars": [{"time": TIME, "lines": 1}]}))
                .into_response()
        }
        ("GET", "/api/v1/jobs") => Json(json!({"items": [job(EVIL)], "rev": "0.1.0"})).into_response(),
        ("GET", "/api/v1/jobs/summary") if mock.is_earlier => {
            (StatusCode::NOT_FOUND, Json(json!({"type": "/problems/not-found"}))).into_response()
        }
        ("GET", "/api/v1/jobs/summary") => {
            let groups = json!([{"name": "ended", "count": 1, "items": [job(EVIL)]}]);
            Json(json!({"counts": {"failed": 1}, "total": 1, "unretried": 1, "groups": groups, "complete": true}))
                .into_response()
        }
        ("GET", path) if path.ends_with("/payload") => EVIL.into_response(),
        ("GET", path) if path.ends_with("/why") => {
            let verdict = json!({"name": "n2", "fits": false, "reasons": [{"code": "class", "text": EVIL}]});
            Json(json!({"text": "waits for <n2>", "nodes": [verdict]})).into_response()
        }
        ("GET", _) => {
            let mut shown = job(EVIL);
            for (name, value) in &mock.job {
                shown[*name] = value.clone();
            }
            Json(shown).into_response()
        }
        _ => match mock.refusal {
            Some((status, problem)) => (StatusCode::from_u16(status).unwrap(), Json(problem)).into_response(),
            None => (StatusCode::CREATED, Json(job("x"))).into_response(),
        },
    };
    answer.headers_mut().insert("x-understudy-node", "n1".parse().unwrap());
    answer
}

struct Page {
    status: StatusCode,
    headers: HeaderMap,
    text: String,
}

async fn load(mock: &MockApi, request: Request) -> Page {
    let app = crate::router(Router::new().fallback(api).with_state(mock.clone()));
    let app = http_service::AccessRules::new("n1", Vec::new(), false, Arc::default()).guard(app);
    let response = app.oneshot(request).await.unwrap();
    let (parts, body) = response.into_parts();
    let text = String::from_utf8(to_bytes(body, 9 << 20).await.unwrap().to_vec()).unwrap();
    Page { status: parts.status, headers: parts.headers, text }
}

async fn get(mock: &MockApi, path: &str) -> Page {
    load(mock, Request::get(path).body(Body::empty()).unwrap()).await
}

/// Submits the form like a browser.
async fn submit(mock: &MockApi, form: &str) -> Page {
    let request = Request::post("/submit")
        .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
        .body(Body::from(form.to_string()));
    load(mock, request.unwrap()).await
}

fn healthy() -> MockApi {
    MockApi { quorum: true, ..MockApi::default() }
}

#[tokio::test]
async fn the_first_page_has_what_scripts_look_for() {
    let page = get(&healthy(), "/").await;
    assert_eq!(page.status, StatusCode::OK);
    for part in [
        "id=\"class\"",
        "id=\"payload\"",
        ">Submit job</button>",
        &format!("data-job-id=\"{ID}\" data-state=\"succeeded\""),
        "data-role=\"leader\" data-stopped=\"false\"",
        "id=\"conn\"",
        "<span id=\"node\">n1</span>",
    ] {
        assert!(page.text.contains(part), "{part}\n{}", page.text);
    }
    assert!(!page.text.contains("role=\"alert\""));
}

#[tokio::test]
async fn the_loss_of_a_majority_is_an_alert() {
    let page = get(&MockApi::default(), "/").await;
    assert!(page.text.contains("<p role=\"alert\">No majority"), "{}", page.text);
}

#[tokio::test]
async fn foreign_text_stays_text_on_every_page() {
    let (job, batch) = (format!("/jobs/{ID}"), format!("/batches/{ID}"));
    for path in ["/", "/jobs", &job, "/cluster", "/logs", "/schedules", "/schedules/x", "/batches", &batch] {
        let page = get(&healthy(), path).await;
        assert_eq!(page.status, StatusCode::OK);
        assert!(page.text.contains("window.__x=1"), "it is shown: {path}");
        assert!(!page.text.contains("<script>window") && !page.text.contains("<img"), "{}", page.text);
        let scripts = |begin| page.text.matches(begin).count();
        assert_eq!(scripts("<script"), scripts("<script src=\"/assets/"), "our own scripts alone");
        assert!(
            page.text.contains("⟨U+202E⟩") && !page.text.contains('\u{202e}'),
            "{path}: it turns nothing round"
        );
        assert!(!page.text.contains(" onerror=alert(1)>"), "{}", page.text);
        let policy = page.headers[header::CONTENT_SECURITY_POLICY].to_str().unwrap();
        assert!(policy.starts_with("default-src 'self'") && !policy.contains("unsafe"));
        assert_eq!(page.headers[header::X_CONTENT_TYPE_OPTIONS], "nosniff");
    }
}

#[tokio::test]
async fn a_waiting_jobs_page_says_what_each_node_lacks() {
    let job = vec![("state", json!("queued")), ("attempts", json!([])), ("result", Value::Null)];
    let waits = MockApi { job, ..healthy() };
    let page = get(&waits, &format!("/jobs/{ID}")).await.text;
    assert!(page.contains("waits for &#60;n2&#62;") && page.contains("Cancel job"), "{page}");
    assert!(page.contains("<li data-node=\"n2\" data-fits=\"false\">") && !page.contains("<img"), "{page}");
    assert!(!page.contains("/retry\""));
}

#[tokio::test]
async fn a_running_jobs_page_shows_how_far_it_is_and_a_failed_one_offers_to_repeat_it() {
    let progress = json!({"value": 0.4, "text": EVIL});
    let runs = MockApi { job: vec![("state", json!("running")), ("progress", progress)], ..healthy() };
    let page = get(&runs, &format!("/jobs/{ID}")).await.text;
    assert!(
        page.contains("<progress class=\"thick\" max=\"100\" value=\"40\"") && !page.contains("<img"),
        "{page}"
    );
    let failed = MockApi { job: vec![("state", json!("failed")), ("retry_of", json!(ID))], ..healthy() };
    let page = get(&failed, &format!("/jobs/{ID}")).await.text;
    assert!(
        page.contains(&format!("action=\"/jobs/{ID}/retry\""))
            && page.contains(&format!("<a href=\"/jobs/{ID}\">")),
        "{page}"
    );
    assert!(!page.contains("Cancel job") && !page.contains("<progress"));
}

#[tokio::test]
async fn a_form_becomes_one_job_with_the_key_the_page_made() {
    let mock = healthy();
    let page = submit(&mock, "key=0123456789abcdef&class=sh&payload=read+a%0D%0Aecho+%22%24a%22").await;
    assert_eq!(
        (page.status, page.headers[header::LOCATION].to_str().unwrap()),
        (StatusCode::SEE_OTHER, &*format!("/jobs/{ID}"))
    );
    let received = mock.received.lock().unwrap();
    let (line, headers, body) = received.last().unwrap();
    assert_eq!(
        (line.as_str(), headers["idempotency-key"].to_str().unwrap()),
        ("POST /api/v1/jobs", "0123456789abcdef")
    );
    let body: Value = serde_json::from_str(body).unwrap();
    assert_eq!(
        body,
        json!({"class": "sh", "payload": "read a\necho \"$a\""}),
        "lines end as they were typed"
    );
}

#[tokio::test]
async fn a_form_of_another_site_makes_no_job() {
    let mock = healthy();
    // What browsers send: over HTTPS and to localhost, over plain HTTP, and from a page that hides its address.
    let marks = [
        ("sec-fetch-site", "cross-site"),
        ("sec-fetch-site", "same-site"),
        ("origin", "http://n1:81"),
        ("origin", "null"),
    ];
    for (name, value) in marks {
        for path in ["/submit".to_string(), format!("/jobs/{ID}/cancel"), format!("/jobs/{ID}/retry")] {
            let forged = Request::post(&path).header(header::HOST, "n1").header(name, value);
            let forged = forged.header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
            let page = load(&mock, forged.body(Body::from("class=sh&payload=x")).unwrap()).await;
            assert_eq!(page.status, StatusCode::FORBIDDEN, "{path} {name}: {value}");
        }
    }
    assert!(mock.received.lock().unwrap().iter().all(|(line, _, _)| line.starts_with("GET ")));
}

#[tokio::test]
async fn a_refusal_is_told_and_what_was_typed_stays() {
    let problem = |word: &str| json!({"type": format!("/problems/{word}"), "detail": "class has 201 bytes"});
    let mock = MockApi { refusal: Some((422, problem("invalid"))), ..healthy() };
    let page = submit(&mock, "key=00ff&class=zz&payload=typed%0D%0Atext").await;
    assert_eq!(page.status, StatusCode::UNPROCESSABLE_ENTITY);
    for part in [
        "The job was not accepted: class has 201 bytes.",
        "value=\"zz\"",
        "typed\r\ntext</textarea>",
        "value=\"00ff\"",
    ] {
        assert!(page.text.contains(part), "{part}\n{}", page.text);
    }
    let reused = MockApi { refusal: Some((422, problem("key-reused"))), ..healthy() };
    let page = submit(&reused, "key=00ff&class=zz&payload=x").await;
    assert!(!page.text.contains("value=\"00ff\""), "the next submission is a new one");
    let unknown = MockApi { refusal: Some((503, problem("outcome-unknown"))), ..healthy() };
    let page = submit(&unknown, "key=00ff&class=zz&payload=x").await;
    assert!(page.text.contains("value=\"00ff\""), "the next submission is the same one");
}

#[tokio::test]
async fn a_form_that_is_too_large_is_told_so() {
    let mock = healthy();
    let page = submit(&mock, &format!("class=echo&payload={}", "x".repeat(crate::limits::FORM_BYTES))).await;
    assert_eq!(page.status, StatusCode::PAYLOAD_TOO_LARGE);
    assert!(page.text.contains("1048576 bytes"), "{}", page.text);
}

#[tokio::test]
async fn a_path_that_is_no_job_is_a_page_that_says_so() {
    let page = get(&healthy(), "/jobs/..%2F..%2Fstatus").await;
    assert_eq!(page.status, StatusCode::NOT_FOUND);
    assert!(page.text.contains("26 characters"), "{}", page.text);
}

#[tokio::test]
async fn scripts_come_from_here() {
    for path in ["/assets/understudy.js", "/assets/live.js"] {
        let asset = get(&healthy(), path).await;
        assert!(asset.headers[header::CONTENT_TYPE].to_str().unwrap().starts_with("text/javascript"));
        assert!(
            !asset.text.contains("http://") && !asset.text.contains("https://"),
            "{path} asks no other host"
        );
        assert!(!asset.text.contains("innerHTML"), "{path}");
    }
}

#[tokio::test]
async fn a_failed_job_tells_its_reason_and_the_address_keeps_the_filter() {
    let mock = healthy();
    let page = get(&mock, "/jobs?state=failed&name=night&after=c1-0").await.text;
    let list = "GET /api/v1/jobs/summary?state=failed&q=%0Aname%3Dnight&after=c1-0&limit=50";
    assert!(mock.received.lock().unwrap().iter().any(|(line, _, _)| line == list));
    assert!(
        page.contains("value=\"night\"") && page.contains("href=\"/jobs/retry?name=night&#38;state=failed\""),
        "{page}"
    );
    let result = json!({"output": "reading", "error": "exit code 3", "stderr_tail": "Traceback\nValueError: \u{1b}[31mno"});
    let failed = MockApi { job: vec![("state", json!("failed")), ("result", result)], ..healthy() };
    let page = get(&failed, &format!("/jobs/{ID}")).await.text;
    let told = page.split("id=\"failure\"").nth(1).unwrap().split("id=\"timeline\"").next().unwrap();
    assert!(
        told.contains("Exit code 3") && told.contains("ValueError: <span class=\"t1 \">no</span>"),
        "{told}"
    );
}

#[tokio::test]
async fn addresses_and_nodes_of_earlier_versions_still_give_the_list() {
    for (old, new) in
        [("/?state=failed&time=1h", "/jobs?state=failed&time=1h"), ("/?copy=X", "/jobs/new?from=X")]
    {
        assert_eq!(get(&healthy(), old).await.headers[header::LOCATION], new);
    }
    let page = get(&MockApi { is_earlier: true, ..healthy() }, "/jobs?state=failed").await.text;
    assert!(page.contains(&format!("data-job-id=\"{ID}\"")), "{page}");
}

#[tokio::test]
async fn a_style_that_the_browser_has_is_not_sent_again() {
    let tag = get(&healthy(), "/assets/components.css").await.headers[header::ETAG].clone();
    for (path, status) in [("/assets/components.css", 304), ("/assets/understudy.css", 200)] {
        let request = Request::get(path).header(header::IF_NONE_MATCH, &tag).body(Body::empty());
        assert_eq!(load(&healthy(), request.unwrap()).await.status, status);
    }
}

#[tokio::test]
async fn all_jobs_of_a_filter_are_retried_only_after_a_question() {
    let mock = healthy();
    let page = get(&mock, "/jobs/retry?state=failed&class=sh").await;
    assert!(page.text.contains("Retry 1 job?") && page.text.contains("class sh"), "{}", page.text);
    assert_eq!(
        get(&mock, "/jobs/cancel").await.status,
        StatusCode::UNPROCESSABLE_ENTITY,
        "not all there are"
    );
    assert!(mock.received.lock().unwrap().iter().all(|(line, _, _)| line.starts_with("GET ")));
}

#[tokio::test]
async fn stop_is_offered_only_where_it_works() {
    let page = get(&healthy(), "/").await.text;
    assert!(!page.contains("/stop\""), "the node of the mock says nothing of chaos: {page}");
}

#[tokio::test]
async fn a_jobs_page_says_that_the_order_is_unknown_or_that_an_output_is_gone() {
    let page = get(&healthy(), &format!("/jobs/{ID}")).await.text;
    assert!(page.contains("The order of the two streams was not recorded"), "{page}");
    assert!(page.contains("<li id=\"L2\" class=\"err\">"), "{page}");
    let attempts = json!([{"number": 7, "node": "elm", "state": "failed"}, {"number": 8, "node": "ash"}]);
    let twice = MockApi { job: vec![("attempts", attempts)], ..healthy() };
    for (attempt, said) in [(7, "The output of attempt 7 no longer exists."), (9, "has no attempt 9")] {
        let page = get(&twice, &format!("/jobs/{ID}?attempt={attempt}&line=x")).await.text;
        assert!(page.contains(said), "{page}");
    }
}

#[tokio::test]
async fn a_batch_says_how_far_it_is_and_its_counts_list_its_jobs() {
    let page = get(&healthy(), &format!("/batches/{ID}")).await.text;
    for part in [
        "48 of 61 done",
        "<b>78 %</b>",
        &format!("href=\"/jobs?batch={ID}&#38;retried=false&#38;state=failed\""),
        "Cancel batch",
        "When all have succeeded",
    ] {
        assert!(page.contains(part), "{part}\n{page}");
    }
}

#[tokio::test]
async fn the_list_of_schedules_goes_on_after_its_first_page() {
    let mock = healthy();
    assert!(get(&mock, "/schedules").await.text.contains(r#"href="/schedules?after=a%26b" rel="next""#));
    let last = get(&mock, "/schedules?after=a%26b").await.text;
    assert!(last.contains("First schedules") && !last.contains(r#"rel="next""#), "{last}");
    let asked = mock.received.lock().unwrap();
    assert!(asked.iter().any(|(line, ..)| line == "GET /api/v1/schedules?limit=15&after=a%26b"));
}
