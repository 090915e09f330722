//! Tests the access rules on a router without a port.

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::{HeaderValue, StatusCode};
use axum::routing::{get, post};
use tower::ServiceExt as _;

use super::*;
use crate::service::GuardedService;
use crate::{HttpSecurity, TokenList};
use axum::response::Response;

struct Reply {
    status: StatusCode,
    body: String,
    policy: bool,
}

fn app(chaos: bool) -> GuardedService {
    app_with_token(chaos, None)
}

fn app_with_token(chaos: bool, token: Option<&str>) -> GuardedService {
    let read = |text: &str| {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        TokenList::of_server(file.path()).unwrap()
    };
    let stop_switch = Arc::new(StopSwitch::default());
    let (follower, mut requested) = (Arc::clone(&stop_switch), stop_switch.watch());
    tokio::spawn(async move {
        while requested.changed().await.is_ok() {
            follower.confirm(follower.is_stopped());
        }
    });
    let routes = Router::new().route("/thing", get(async || "thing")).route("/write", post(async || "done"));
    let access = AccessRules::new("client-web", Vec::new(), chaos, stop_switch)
        .with_security(HttpSecurity { tokens: token.map(read), ..HttpSecurity::default() });
    access.guard(routes.merge(access.stop_routes()))
}

async fn send(app: &GuardedService, method: &str, path: &str, headers: &[(&str, &str)]) -> Reply {
    let mut request = Request::builder().method(method).uri(path).header("host", "localhost:3001");
    for (name, value) in headers {
        if *name == "host" {
            request.headers_mut().unwrap().remove("host");
        }
        request = request.header(*name, *value);
    }
    let answer = app.clone().oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
    let (status, policy) = (answer.status(), answer.headers().contains_key("content-security-policy"));
    let body = to_bytes(answer.into_body(), 1 << 20).await.unwrap();
    Reply { status, policy, body: String::from_utf8(body.to_vec()).unwrap() }
}

#[tokio::test]
async fn a_slash_at_the_end_changes_nothing() {
    let app = app(false);
    for path in ["/thing/", "/thing?a=b", "/thing/?a=b"] {
        assert_eq!(send(&app, "GET", path, &[]).await.body, "thing", "{path}");
    }
}

#[tokio::test]
async fn what_fails_inside_is_an_answer_with_a_name_and_the_next_call_is_served() {
    let fails = get(async || -> &'static str { panic!("meant to") });
    let access = AccessRules::new("client-web", Vec::new(), false, Arc::new(StopSwitch::default()));
    let app = access.guard(Router::new().route("/fails", fails));
    let broken = send(&app, "GET", "/fails", &[]).await;
    assert_eq!(broken.status, StatusCode::INTERNAL_SERVER_ERROR);
    assert!(broken.body.contains("the console of this process says more"), "{}", broken.body);
    assert_eq!(send(&app, "GET", "/livez", &[]).await.status, StatusCode::OK);
}

#[tokio::test]
async fn stop_toggles_with_one_word_and_while_stopped_only_the_doors_own_calls_answer() {
    let app = app(true);
    assert_eq!(send(&app, "GET", "/thing", &[]).await.body, "thing");
    assert_eq!(send(&app, "GET", "/stop", &[]).await.body, "True");
    let refused = send(&app, "GET", "/thing", &[]).await;
    assert_eq!(refused.status, StatusCode::SERVICE_UNAVAILABLE);
    assert!(refused.body.contains("/problems/stopped") && !refused.body.contains("accepted"));
    assert!(send(&app, "POST", "/write", &[]).await.body.contains("\"accepted\":false"));
    assert_eq!(send(&app, "GET", "/livez", &[]).await.status, StatusCode::OK);
    assert_eq!(send(&app, "GET", "/stop", &[]).await.body, "False");
    assert_eq!(send(&app, "POST", "/write", &[]).await.body, "done");
}

#[tokio::test]
async fn the_forms_without_a_toggle_may_be_said_twice_and_need_chaos_too() {
    let (stop, resume) = ("/api/v1/nodes/self/stop", "/api/v1/nodes/self/resume");
    let open = app(true);
    for (path, stopped) in [(stop, true), (stop, true), (resume, false), (resume, false)] {
        let reply = send(&open, "POST", path, &[]).await;
        assert_eq!(reply.body, format!("{{\"node\":\"client-web\",\"stopped\":{stopped}}}"));
        let thing = send(&open, "GET", "/thing", &[]).await.status;
        assert_eq!(thing == StatusCode::SERVICE_UNAVAILABLE, stopped, "{path}");
    }
    assert!(send(&app(false), "POST", stop, &[]).await.body.contains("/problems/chaos-off"));
    assert_eq!(send(&open, "POST", "/api/v1/nodes/self/nap", &[]).await.status, StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn who_asks_twice_for_the_same_is_heard_once() {
    let stop_switch = StopSwitch::default();
    let mut requested = stop_switch.watch();
    stop_switch.set(true);
    assert!(requested.has_changed().unwrap() && *requested.borrow_and_update());
    stop_switch.set(true);
    assert!(!requested.has_changed().unwrap());
}

#[tokio::test]
async fn nothing_but_a_meant_get_stops_it() {
    let calm = app(false);
    let refused = send(&calm, "GET", "/stop", &[]).await;
    assert_eq!(refused.status, StatusCode::FORBIDDEN);
    assert!(refused.body.contains("/problems/chaos-off"), "{}", refused.body);
    let app = app(true);
    for headers in [
        [("origin", "http://evil.example")],
        [("origin", "null")],
        [("referer", "http://localhost:3002/")],
        [("sec-fetch-site", "cross-site")],
        [("sec-purpose", "prefetch;prerender")],
    ] {
        let refused = send(&app, "GET", "/stop", &headers).await;
        assert_eq!(refused.status, StatusCode::FORBIDDEN, "{headers:?}");
        assert!(refused.body.contains("/problems/cross-site"));
    }
    assert_eq!(send(&app, "HEAD", "/stop", &[]).await.status, StatusCode::METHOD_NOT_ALLOWED);
    assert_eq!(send(&app, "GET", "/thing", &[]).await.status, StatusCode::OK, "it was never stopped");
    let page = send(&app, "GET", "/stop", &[("accept", "text/html")]).await;
    assert!(page.body.contains("<h1>True</h1>"), "{}", page.body);
}

#[tokio::test]
async fn only_own_names_are_answered_and_every_answer_is_guarded() {
    let app = app(true);
    for own in ["localhost", "127.0.0.1:3001", "[::1]:3001", "CLIENT-WEB:3001"] {
        let answer = send(&app, "GET", "/thing", &[("host", own)]).await;
        assert_eq!((answer.status, answer.policy), (StatusCode::OK, true), "{own}");
    }
    let refused = send(&app, "GET", "/thing", &[("host", "evil.example")]).await;
    assert_eq!((refused.status, refused.policy), (StatusCode::MISDIRECTED_REQUEST, true));
    let unknown = send(&app, "GET", "/nothing", &[]).await;
    assert_eq!((unknown.status, unknown.policy), (StatusCode::NOT_FOUND, true));
    assert_eq!(send(&app, "DELETE", "/thing", &[]).await.status, StatusCode::METHOD_NOT_ALLOWED);
}

#[tokio::test]
async fn a_request_with_two_hosts_is_refused_and_a_look_at_stop_names_the_way() {
    let app = app(true);
    let two = Request::get("/thing").header("host", "evil.example");
    assert_eq!(answer(&app, two, "").await.status(), StatusCode::BAD_REQUEST);
    let head = answer(&app, Request::head("/stop"), "").await;
    assert_eq!(
        (head.status(), &head.headers()["allow"]),
        (StatusCode::METHOD_NOT_ALLOWED, &HeaderValue::from_static("GET"))
    );
}

#[tokio::test]
async fn a_page_of_another_site_changes_nothing() {
    let app = app(true);
    let foreign = send(&app, "POST", "/write", &[("origin", "http://localhost:9")]).await;
    assert_eq!(foreign.status, StatusCode::FORBIDDEN);
    assert_eq!(send(&app, "GET", "/thing", &[("sec-fetch-site", "cross-site")]).await.status, StatusCode::OK);
    assert_eq!(
        send(&app, "POST", "/write", &[("origin", "http://localhost:3001")]).await.status,
        StatusCode::OK
    );
}

const TOKEN: &str = "a-token-that-is-long-enough-to-be-one";

async fn answer(app: &GuardedService, request: axum::http::request::Builder, body: &str) -> Response {
    let request = request.header("host", "localhost:3001").body(Body::from(body.to_string())).unwrap();
    app.clone().oneshot(request).await.unwrap()
}

#[tokio::test]
async fn where_a_token_is_asked_for_nothing_but_the_signs_of_life_is_answered_without_it() {
    let app = app_with_token(true, Some(TOKEN));
    for (method, path) in [("GET", "/thing"), ("POST", "/write"), ("GET", "/nothing"), ("GET", "/logging")] {
        let refused = send(&app, method, path, &[]).await;
        assert_eq!(refused.status, StatusCode::UNAUTHORIZED, "{path}");
        assert!(refused.body.contains("/problems/unauthorized"), "{}", refused.body);
    }
    let refused = answer(&app, Request::get("/thing"), "").await;
    assert_eq!(refused.headers()["www-authenticate"], "Bearer realm=\"understudy\"");
    let bearer = format!("bearer {TOKEN}");
    assert_eq!(send(&app, "GET", "/thing", &[("authorization", &bearer)]).await.body, "thing");
    assert_eq!(send(&app, "POST", "/write", &[("authorization", &bearer)]).await.body, "done");
    assert_eq!(send(&app, "GET", "/livez", &[]).await.status, StatusCode::OK);
    let stop = "/api/v1/nodes/self/stop";
    assert_eq!(send(&app, "POST", stop, &[]).await.status, StatusCode::UNAUTHORIZED);
    assert_eq!(send(&app, "GET", "/stop", &[]).await.body, "True", "curl /stop needs no token");
    assert_eq!(send(&app, "POST", stop, &[]).await.status, StatusCode::UNAUTHORIZED, "while stopped too");
    assert_eq!(send(&app, "POST", stop, &[("authorization", &bearer)]).await.status, StatusCode::OK);
}

#[tokio::test]
async fn wrong_tokens_are_401_then_429_and_do_not_lock_the_right_one_out() {
    let app = app_with_token(true, Some(TOKEN));
    let wrong = format!("Bearer {}", TOKEN.to_uppercase());
    let mut statuses = Vec::new();
    for _ in 0..12 {
        statuses.push(send(&app, "GET", "/thing", &[("authorization", &wrong)]).await.status);
    }
    assert!(statuses[..10].iter().all(|status| *status == StatusCode::UNAUTHORIZED), "{statuses:?}");
    assert_eq!(statuses[11], StatusCode::TOO_MANY_REQUESTS, "{statuses:?}");
    let refused = answer(&app, Request::get("/thing").header("authorization", "Basic x"), "").await;
    assert_eq!(refused.status(), StatusCode::TOO_MANY_REQUESTS);
    assert!(refused.headers().contains_key("retry-after"));
    let bearer = format!("Bearer {TOKEN}");
    assert_eq!(send(&app, "GET", "/thing", &[("authorization", &bearer)]).await.status, StatusCode::OK);
    assert_eq!(
        send(&app, "GET", "/thing", &[]).await.status,
        StatusCode::UNAUTHORIZED,
        "no token is no guess"
    );
}

#[tokio::test]
async fn people_log_in_once_and_their_browser_is_let_in_from_then_on() {
    let app = app_with_token(true, Some(TOKEN));
    let redirect = answer(&app, Request::get("/thing?a=b").header("accept", "text/html"), "").await;
    assert_eq!(
        (redirect.status(), &redirect.headers()["location"]),
        (StatusCode::SEE_OTHER, &HeaderValue::from_static("/login?to=/thing%3Fa%3Db"))
    );
    let page = send(&app, "GET", "/login?to=/thing%3Fa%3Db", &[]).await;
    assert!(
        page.status == StatusCode::OK && page.policy && page.body.contains("value=\"/thing?a=b\""),
        "{}",
        page.body
    );
    let log_in = |token: &str| {
        let form = Request::post("/login").header("content-type", "application/x-www-form-urlencoded");
        (form.header("origin", "http://localhost:3001"), format!("to=%2Fthing%3Fa%3Db&token={token}"))
    };
    let (request, body) = log_in("wrong");
    let refused = answer(&app, request, &body).await;
    assert!(refused.status() == StatusCode::UNAUTHORIZED && !refused.headers().contains_key("set-cookie"));
    let (request, body) = log_in(TOKEN);
    let welcome = answer(&app, request, &body).await;
    assert_eq!(
        (welcome.status(), &welcome.headers()["location"]),
        (StatusCode::SEE_OTHER, &HeaderValue::from_static("/thing?a=b"))
    );
    let cookie = welcome.headers()["set-cookie"].to_str().unwrap().to_string();
    assert!(
        cookie.contains("HttpOnly") && cookie.contains("SameSite=Strict") && !cookie.contains(TOKEN),
        "{cookie}"
    );
    let mark = cookie.split(';').next().unwrap();
    assert_eq!(send(&app, "GET", "/thing", &[("cookie", &format!("other=1; {mark}"))]).await.body, "thing");
    assert_eq!(
        send(&app, "GET", "/thing", &[("cookie", &mark[..mark.len() - 2])]).await.status,
        StatusCode::UNAUTHORIZED
    );
    // A page of another site can neither use the session cookie nor log in.
    let foreign = [("cookie", mark), ("origin", "http://localhost:9")];
    assert_eq!(send(&app, "POST", "/write", &foreign).await.status, StatusCode::FORBIDDEN);
    let (request, body) = (Request::post("/login").header("origin", "http://evil.example"), log_in(TOKEN).1);
    assert_eq!(answer(&app, request, &body).await.status(), StatusCode::FORBIDDEN);
    assert_eq!(send(&self::app(true), "GET", "/login", &[]).await.status, StatusCode::NOT_FOUND);
}

#[test]
fn only_marks_of_another_site_are_foreign() {
    let request = |target: &str, pairs: &[(&str, &str)]| {
        let builder = axum::http::Request::post(target);
        let builder = pairs.iter().fold(builder, |builder, (name, value)| builder.header(*name, *value));
        builder.body(()).unwrap().into_parts().0
    };
    let headers = |pairs: &[(&str, &str)]| request("/x", pairs);
    assert!(!is_cross_site(&headers(&[("host", "localhost:3002")])), "curl");
    assert!(!is_cross_site(&headers(&[
        ("host", "n1:1"),
        ("origin", "http://n1:1"),
        ("sec-fetch-site", "same-origin")
    ])));
    assert!(!is_cross_site(&headers(&[("host", "n1:1"), ("referer", "http://n1:1/jobs?x=1")])));
    let by_proxy = [("host", "127.0.0.1:3002"), ("origin", "https://jobs.example")];
    assert!(!is_cross_site(&headers(&[&by_proxy[..], &[("sec-fetch-site", "same-origin")]].concat())));
    assert!(!is_cross_site(&headers(&[&by_proxy[..], &[("x-forwarded-host", "jobs.example")]].concat())));
    let in_target = |origin| request("http://n1:1/x", &[("origin", origin)]);
    assert!(!is_cross_site(&in_target("http://n1:1")), "HTTP/2 names the host there");
    for foreign in [
        in_target("http://n1:2"),
        headers(&by_proxy),
        headers(&[&by_proxy[..], &[("x-forwarded-host", "other.example")]].concat()),
        headers(
            &[&by_proxy[..], &[("sec-fetch-site", "cross-site"), ("x-forwarded-host", "jobs.example")]]
                .concat(),
        ),
        headers(&[("host", "n1:1"), ("origin", "null")]),
        headers(&[("host", "n1:1"), ("origin", "http://evil.example")]),
        headers(&[("host", "n1:1"), ("origin", "http://n1:2")]),
        headers(&[("host", "n1:1"), ("referer", "http://evil.example/n1:1")]),
        headers(&[("host", "n1:1"), ("sec-fetch-site", "cross-site")]),
        headers(&[("host", "n1:1"), ("sec-fetch-site", "same-site")]),
    ] {
        assert!(is_cross_site(&foreign), "{foreign:?}");
    }
}
