//! Names and roles in the token file: what each may do, whose job is whose, and the audit lines.

use api_types::{Operation, ROUTES};
use serde_json::{Value, json};
use tests::client::{answer, id, problem};
use tests::eventually;

use crate::team::{Team, Visitor, token, token_file};

/// In the order of their rights; the first three have one role each.
pub(crate) const USERS: [(&str, &str); 4] =
    [("grafana", "read"), ("anna", "submit"), ("ops", "admin"), ("jiří", "submit")];
const NO_JOB: &str = "01ARZ3NDEKTSV4RRFFQ69G5FAV";

/// The place in [`USERS`] of the first one that may.
fn least_role(route: &api_types::Route) -> usize {
    use Operation::*;
    match route.operation {
        ForgetNode | DrainNode | UndrainNode | RestartNode | StopNode | ResumeNode | CleanDisks
        | ShrinkDisk | GetBackup | TransferLeadership | PublishMessage => 2,
        AddToken | RemovePerson | GetAccount | CreateInvitation | ListInvitations | WithdrawInvitation => 2,
        GetAlerts | SetAlerts | RemoveAlerts | TestAlerts => 2,
        WaitForJobs => 0,
        OpenChannel | ConnectChannel => 1,
        _ if route.method == "GET" => 0,
        SubmitJob | SubmitBatch | RunJob | PostFile | PutFile | UploadFile | TestWebhook | CreateSchedule => {
            1
        }
        RetryJobs | CancelJobs | ResubmitJobs | HoldJobs | ReleaseJobs | SetPriorities => 1,
        RunPipeline | SetSecret | RemoveSecret | UpdateJob | UpdateJobs => 1,
        CancelJob | RetryJob | ResubmitJob | HoldJob | ReleaseJob | SetPriority | RequeueJob
        | CancelBatch | RetryBatch | ResubmitBatch => 1,
        PutSchedule | RemoveSchedule | RunSchedule | PauseSchedule | ResumeSchedule => 1,
        other => panic!("which role does {other:?} need?"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_operation_needs_its_role_by_token_and_by_login_at_a_node_and_at_client_web() {
    let team = Team::start(&token_file(&USERS)).await;
    for (rank, (name, role)) in USERS[..3].iter().enumerate() {
        let (node, web) = (team.node(1), team.web.url());
        let logins = [
            Visitor::logged_in(&node, name).await,
            Visitor::logged_in(&team.node(2), name).await,
            Visitor::logged_in(&web, name).await,
        ];
        for visitor in
            logins.into_iter().chain([Visitor::with_token(&node, name), Visitor::with_token(&web, name)])
        {
            assert_eq!(visitor.may("GET", "/self", Value::Null).await, json!({"name": name, "role": role}));
            for route in ROUTES {
                let values =
                    [("{id}", NO_JOB), ("{class}", "echo"), ("{sum}", &"0".repeat(64)), ("{node}", "master")];
                let path = values
                    .iter()
                    .fold(route.path.to_string(), |path, (name, value)| path.replace(name, value));
                let path = path.replace("{name}", "nobody").replace("{*name}", "a").replace("{*kind}", "a");
                let answered = visitor.request(route.method, &path).send().await.expect("an answer");
                let status = answered.status().as_u16();
                if route.operation == Operation::ConnectChannel && visitor.credentials.0 == "cookie" {
                    assert_eq!(status, 401, "a stream takes no cookie");
                    continue;
                }
                let is_refused =
                    status == 403 && problem(&answered.json().await.expect("a problem")) == "forbidden";
                let what = format!(
                    "{:?} by {name} with {} at {}: {status}",
                    route.operation, visitor.credentials.0, visitor.url
                );
                assert!(status != 401 && status != 405 && is_refused == (rank < least_role(route)), "{what}");
            }
        }
        let internal =
            Visitor::with_token(&node, name).send("GET", "/internal/v1/cluster", Value::Null).await.0;
        assert_eq!(internal, if *role == "admin" { 200 } else { 403 });
    }
}

/// Each change of a job, a batch and a schedule is refused to `other` and then made by `allowed`.
async fn changes_are_for_owners(owner: &Visitor, other: &Visitor, allowed: &Visitor) {
    let later = json!({"class": "echo", "delay": "1h"});
    let job = owner.may("POST", "/jobs", later.clone()).await;
    let batch = owner.may("POST", "/jobs/batch", json!([later, later])).await;
    let (job, batch) =
        (format!("/jobs/{}", id(&job)), format!("/batches/{}", batch["batch"].as_str().expect("an id")));
    let schedule = json!({"cron": "@yearly", "job": {"class": "echo"}});
    owner.may("PUT", "/schedules/report", schedule.clone()).await;
    let (none, absent) = (json!({}), json!({"requires": {"absent": "*"}}));
    for (method, path, body) in [
        ("POST", format!("{job}/hold"), &none),
        ("POST", format!("{job}/requeue"), &none),
        ("POST", format!("{job}/release"), &none),
        ("POST", format!("{job}/priority"), &json!({"priority": 9})),
        ("POST", format!("{job}/update"), &json!({"timeout": "1h"})),
        ("POST", format!("{job}/cancel"), &none),
        ("POST", format!("{job}/retry"), &none),
        ("POST", format!("{job}/resubmit"), &json!({"timeout": "1m"})),
        ("POST", format!("{batch}/cancel"), &none),
        ("POST", format!("{batch}/resubmit"), &absent),
        ("POST", format!("{batch}/cancel"), &none),
        ("POST", format!("{batch}/retry"), &none),
        ("PUT", "/schedules/report".to_string(), &schedule),
        ("POST", "/schedules/report/pause".to_string(), &none),
        ("POST", "/schedules/report/resume".to_string(), &none),
        ("POST", "/schedules/report/run".to_string(), &none),
        ("DELETE", "/schedules/report".to_string(), &none),
    ] {
        other.may_not(method, &path, body.clone()).await;
        let changed = allowed.may(method, &path, body.clone()).await;
        assert!(changed.get("submitter").is_none_or(|name| name == "anna"), "{path}: {changed}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_batches_and_schedules_are_changed_by_their_owner_or_an_admin_and_by_nobody_else() {
    let team = Team::start(&token_file(&USERS)).await;
    for url in [team.node(1), team.node(2), team.web.url()] {
        let (anna, other) = (Visitor::logged_in(&url, "anna").await, Visitor::logged_in(&url, "jiří").await);
        changes_are_for_owners(&anna, &other, &anna).await;
        changes_are_for_owners(&anna, &Visitor::with_token(&url, "jiří"), &Visitor::with_token(&url, "ops"))
            .await;
    }
    let [anna, other, ops] = ["anna", "jiří", "ops"].map(|name| Visitor::with_token(&team.node(1), name));
    let of_anna = json!({"class": "echo", "submitter": "anna", "delay": "1h", "labels": {"run": "7"}});
    other.may_not("POST", "/jobs", of_anna.clone()).await;
    other.may_not("POST", "/jobs/batch", json!({"jobs": [{"class": "echo"}], "final": of_anna})).await;
    other
        .may_not(
            "POST",
            "/schedules",
            json!({"name": "a", "cron": "@yearly", "job": {"class": "echo", "submitter": "anna"}}),
        )
        .await;
    let own =
        other.may("POST", "/jobs", json!({"class": "echo", "delay": "1h", "labels": {"run": "7"}})).await;
    assert_eq!(other.may("POST", "/jobs?class=echo", Value::Null).await["submitter"], "jiří");
    let mixed = ops.may("POST", "/jobs/batch", json!([of_anna, {"class": "echo", "delay": "1h"}])).await;
    anna.may_not(
        "POST",
        &format!("/batches/{}/cancel", mixed["batch"].as_str().expect("an id")),
        Value::Null,
    )
    .await;
    // A filter reaches only one's own jobs, and only one's own follow a retry.
    let follower = anna.may("POST", "/jobs", json!({"class": "echo", "after": [id(&own)]})).await;
    other.may_not("POST", "/jobs/cancel?submitter=anna", Value::Null).await;
    assert_eq!(other.may("POST", "/jobs/cancel?label=run=7", Value::Null).await["ids"], json!([id(&own)]));
    assert_eq!(
        anna.may("GET", &format!("/jobs/{}?wait=1m", id(&follower)), Value::Null).await["reason"],
        "dependency"
    );
    let again = format!("/jobs/{}/resubmit", id(&own));
    other.may_not("POST", &again, json!({"submitter": "anna"})).await;
    assert_eq!(other.may("POST", &again, json!({"priority": 1})).await["dependents"], Value::Null);
    // Neither a key nor a cached result is shared.
    let mut ids = Vec::new();
    for visitor in [&anna, &other, &anna] {
        let request = visitor.request("POST", "/api/v1/jobs?wait=1m").header("idempotency-key", "monday");
        let (_, job) =
            answer(request.json(&json!({"class": "echo", "cache": true}))).await.expect("an answer");
        assert_eq!(job["answered_by"], Value::Null);
        ids.push(id(&job).to_string());
    }
    assert!(ids[0] != ids[1] && ids[0] == ids[2], "{ids:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_act_for_whoever_has_logged_in_and_administrative_acts_are_logged() {
    let team = Team::start(&token_file(&USERS)).await;
    for url in [team.node(1), team.web.url()] {
        let mut visitors = Vec::new();
        for (name, _) in USERS {
            visitors.push(Visitor::logged_in(&url, name).await);
        }
        let job = format!(
            "/jobs/{}",
            id(&visitors[1].may("POST", "/jobs", json!({"class": "echo", "delay": "1h"})).await)
        );
        visitors[1]
            .may("PUT", "/schedules/report", json!({"cron": "@yearly", "job": {"class": "echo"}}))
            .await;
        for (page, button, form, fields, may) in [
            ("/jobs/new", "action=\"/submit\"", "/submit", "class=echo", [false, true, true, true]),
            (&job, "/hold\"", &format!("{job}/hold"), "", [false, true, true, false]),
            ("/schedules", "/report/run\"", "/schedules/report/run", "", [false, true, true, false]),
            ("/cluster", "/nodes/worker1/drain\"", "/nodes/worker1/undrain", "", [false, false, true, false]),
        ] {
            let (mut shown, mut done) = (Vec::new(), Vec::new());
            for visitor in &visitors {
                shown.push(visitor.page(page).await.contains(button));
            }
            for visitor in &visitors {
                let status = visitor.form(form, fields).await;
                // A second run may find the first one open, and gets a page with a warning instead of a redirection.
                done.push(if status == 200 && form.ends_with("/run") { 303 } else { status });
            }
            assert_eq!(
                (shown, done),
                (may.into(), may.map(|may| if may { 303 } else { 403 }).into()),
                "{page} at {url}"
            );
        }
        visitors[2].may("POST", "/jobs", json!({"class": "echo", "submitter": "anna"})).await;
        let log = visitors[0].page("/logging?format=jsonl&limit=10000").await;
        let lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let audit: Vec<Value> =
            lines.filter(|line| line["event"] == "audit").map(|line| line["message"].clone()).collect();
        for line in [
            "ops from 127.0.0.1: POST /api/v1/nodes/worker1/undrain, 200",
            "anna from 127.0.0.1: POST /api/v1/nodes/worker1/undrain, 403",
            &format!("jiří from 127.0.0.1: POST /api/v1{job}/hold, 403"),
            &format!("ops from 127.0.0.1: POST /api/v1{job}/hold, 200"),
        ] {
            assert!(audit.contains(&json!(line)), "{line} at {url}: {audit:#?}");
        }
        assert!(!audit.contains(&json!(format!("anna from 127.0.0.1: POST /api/v1{job}/hold, 200"))));
        assert!(url != team.node(1) || audit.contains(&json!("ops from 127.0.0.1: POST /api/v1/jobs, 201")));
        assert!(!log.contains("the-token-in"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_token_file_counts_without_a_restart_and_a_faulty_one_does_not() {
    // The file of earlier versions.
    let team = Team::start(&token("ops")).await;
    let urls = [team.node(1), team.node(2), team.web.url()];
    let ops = Visitor::logged_in(&team.web.url(), "ops").await;
    assert_eq!(ops.may("GET", "/self", Value::Null).await, json!({"name": null, "role": "admin"}));
    assert_eq!(ops.may("POST", "/jobs", json!({"class": "echo"})).await["submitter"], "");
    let all_answer = async |name: &str, status: u16| {
        for url in &urls {
            eventually(&format!("{name} gets {status} at {url}"), async || {
                // Whoever keeps his token is served throughout.
                ops.may("POST", "/jobs", json!({"class": "echo"})).await;
                let answered =
                    Visitor::with_token(url, name).send("GET", "/api/v1/status", Value::Null).await.0;
                (answered == status || (status, answered) == (401, 429)).then_some(())
            })
            .await;
        }
    };
    std::fs::write(&team.file, format!("{}\n{}", token("ops"), token_file(&USERS[..2]))).expect("a file");
    all_answer("anna", 200).await;
    let anna = Visitor::logged_in(&team.web.url(), "anna").await;
    std::fs::write(&team.file, format!("anna sumbit {}", token("anna"))).expect("a file");
    eventually("the fault is logged", async || {
        ops.page("/logging")
            .await
            .contains("line 1: the second word must be read, own, submit or admin")
            .then_some(())
    })
    .await;
    anna.may("POST", "/jobs", json!({"class": "echo"})).await;
    std::fs::write(&team.file, token_file(&[USERS[0], USERS[2]])).expect("a file");
    all_answer("anna", 401).await;
    // Until client-web has read the file too, it passes on the refusal of a node.
    eventually("her login has ended", async || {
        let (status, problem) = anna.send("GET", "/api/v1/status", Value::Null).await;
        assert!(matches!(status, 401 | 429), "{status}: {problem}");
        (status == 401 && problem["detail"].as_str()?.starts_with("send the token")).then_some(())
    })
    .await;
    assert_eq!(ops.may("GET", "/self", Value::Null).await["name"], "ops");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_token_loses_its_open_streams_and_waits_and_others_keep_theirs() {
    let team = Team::start(&token_file(&USERS)).await;
    let ops = Visitor::with_token(&team.node(1), "ops");
    let job = ops.may("POST", "/jobs", json!({"class": "sleep", "payload": "600"})).await;
    let path = format!("/jobs/{}", id(&job));
    let wait =
        Visitor::with_token(&team.node(1), "grafana").request("GET", &format!("/api/v1{path}?wait=60s"));
    let wait = tokio::spawn(wait.send());
    let open = async |visitor: &Visitor| {
        let stream = visitor.request("GET", "/api/v1/events").send().await.expect("an answer");
        stream.error_for_status().expect("a stream")
    };
    let (mut kept, mut streams) = (open(&ops).await, Vec::new());
    for url in [team.node(1), team.node(2), team.web.url()] {
        streams.push(open(&Visitor::with_token(&url, "grafana")).await);
        streams.push(open(&Visitor::logged_in(&url, "grafana").await).await);
    }
    std::fs::write(&team.file, token_file(&USERS[1..])).expect("a file");
    for stream in streams {
        let url = stream.url().clone();
        let end = tokio::time::timeout(tests::wait::PATIENCE, stream.bytes()).await.expect("the stream ends");
        // If the replica reads the file first, whoever passes its events on ends them without an error.
        let is_passed_on = !url.as_str().starts_with(&team.node(1));
        assert!(end.map_or_else(|error| !error.is_timeout(), |_| is_passed_on), "{url} is cut");
    }
    ops.may("POST", &format!("{path}/cancel"), Value::Null).await;
    assert_eq!(wait.await.expect("a task").expect("an answer").status(), 401);
    let mut events = String::new();
    while !events.contains("cancelled on request") {
        events += &String::from_utf8_lossy(&kept.chunk().await.expect("it is not cut").expect("it goes on"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn with_tokens_the_events_port_publishes_no_command() {
    let team = Team::start(&token_file(&USERS)).await;
    let subscriber = zmq::Context::new().socket(zmq::SUB).expect("a socket");
    subscriber.set_subscribe(b"job/").expect("a subscription");
    subscriber.connect(&team.cluster.events_url(1)).expect("an address");
    let anna = Visitor::with_token(&team.node(1), "anna");
    let event = eventually("a job is published", async || {
        let job = anna
            .may("POST", "/jobs", json!({"class": "echo", "payload": "secret", "args": ["secret"]}))
            .await;
        assert_eq!(job["command"], "secret secret");
        String::from_utf8(subscriber.recv_multipart(zmq::DONTWAIT).ok()?.pop()?).ok()
    })
    .await;
    assert!(event.contains("anna") && !event.contains("secret"), "{event}");
}
