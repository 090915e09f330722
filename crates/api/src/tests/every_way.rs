//! Each guard (owner, isolation, limits, secrets) on each way of making or changing a job.

use std::sync::Arc;

use axum::body::Body;
use axum::http::Request;
use http_service::{GuardedService, TokenList};
use master::Ledger;
use node::NodeContext;
use node::settings::Settings;
use node_services::NodeClient;
use node_services::tests::OTHER;
use protocol::schedule::STARTED_BY_LABEL;
use protocol::secret::{SecretChange, SecretName};
use protocol::{Boot, ClusterChange, Command, FactKind, Fire, ForwardId, JobId, JobSpec, Quota, Quotas};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tower::ServiceExt as _;

use super::fake_node::FakeNode;

/// The admin whose token has no name, as after `init`.
const NAMELESS: &str = "nameless";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Way {
    Submit,
    Run,
    Batch,
    CommonFields,
    FinalJob,
    Pipeline,
    NewSchedule,
    Retry,
    Resubmit,
    Duplicate,
    BulkRetry,
    BulkResubmit,
    BatchRetry,
    BatchResubmit,
    PipelineRetry,
    Priority,
    PutSchedule,
    ApplyPipeline,
    RunSchedule,
    RunScheduledPipeline,
    DueSchedule,
    DuePipeline,
}
use Way::*;

#[rustfmt::skip]
const WAYS: [Way; 22] = [
    Submit, Run, Batch, CommonFields, FinalJob, Pipeline, NewSchedule,
    Retry, Resubmit, Duplicate, BulkRetry, BulkResubmit, BatchRetry, BatchResubmit, PipelineRetry, Priority,
    PutSchedule, ApplyPipeline, RunSchedule, RunScheduledPipeline, DueSchedule, DuePipeline,
];

/// What happens after Anna has made her earlier job or schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Meanwhile {
    Nothing,
    OwnByPeople,
    OwnInFile,
    Limited,
    SecretRemoved,
}
use Meanwhile::*;

struct Case {
    /// Fields of Anna's job.
    fields: Value,
    meanwhile: Meanwhile,
    caller: &'static str,
    refusal: Option<u16>,
    /// What holds of each job that is made. A stored schedule makes its job also where a request is refused.
    holds: fn(&JobSpec) -> bool,
}

fn cases() -> Vec<Case> {
    let case = |fields, meanwhile, caller, refusal, holds| Case { fields, meanwhile, caller, refusal, holds };
    let is_plain: fn(&JobSpec) -> bool = |job| !job.extensions.isolated && job.timeout_ms.is_none();
    let is_isolated: fn(&JobSpec) -> bool = |job| job.extensions.isolated;
    let is_limited: fn(&JobSpec) -> bool = |job| job.timeout_ms == Some(60_000) && job.priority <= 5;
    let is_bounded: fn(&JobSpec) -> bool = |job| job.extensions.kill_after_ms == Some(90_000);
    let is_not_of_bert: fn(&JobSpec) -> bool =
        |job| job.labels.get(STARTED_BY_LABEL).is_none_or(|name| name != "bert");
    let mut cases = vec![
        case(json!({}), Nothing, "bert", Some(403), is_plain),
        case(json!({"labels": {STARTED_BY_LABEL: "bert"}}), Nothing, "anna", None, is_not_of_bert),
    ];
    for caller in ["anna", "ops", NAMELESS] {
        cases.extend([
            case(json!({}), Nothing, caller, None, is_plain),
            case(json!({}), OwnByPeople, caller, None, is_isolated),
            case(json!({}), OwnInFile, caller, None, is_isolated),
        ]);
    }
    for caller in ["anna", NAMELESS] {
        cases.extend([
            case(json!({"timeout": "2h"}), Limited, caller, Some(422), is_limited),
            case(json!({"priority": 9}), Limited, caller, Some(422), is_limited),
            case(json!({}), Limited, caller, None, is_limited),
            case(json!({"kill_grace": "1h"}), Limited, caller, None, is_bounded),
            case(json!({"secrets": ["KEY"]}), Nothing, caller, None, is_isolated),
            case(json!({"secrets": ["KEY"]}), SecretRemoved, caller, Some(422), is_isolated),
        ]);
    }
    cases
}

impl Way {
    /// How the job or schedule was made that this way begins with.
    fn earlier(self) -> Option<Self> {
        match self {
            Submit | Run | Batch | CommonFields | FinalJob | Pipeline | NewSchedule => None,
            Retry | Resubmit | Duplicate | BulkRetry | BulkResubmit | Priority => Some(Submit),
            BatchRetry | BatchResubmit => Some(Batch),
            PipelineRetry => Some(Pipeline),
            PutSchedule | RunSchedule | DueSchedule => Some(PutSchedule),
            ApplyPipeline | RunScheduledPipeline | DuePipeline => Some(ApplyPipeline),
        }
    }

    /// Whether a request of this way can ask for what the case is about.
    fn can_express(self, case: &Case) -> bool {
        let has = |field| case.fields.get(field).is_some();
        match self {
            Run => case.caller == "anna" && !has("secrets") && !has("kill_grace") && !has("labels"),
            Priority => case.caller == "bert" || has("priority"),
            DueSchedule | DuePipeline => case.caller == "anna",
            _ => true,
        }
    }

    /// Method, path and body. `old` is the earlier job or batch.
    fn request(self, job: &Value, old: &str, cron: &str) -> (String, Value) {
        let pipeline = json!({"steps": [with(job, &json!({"name": "step"}))]});
        let change = json!({"isolated": false, "nice": 1});
        let (line, body) = match self {
            Submit => ("POST /jobs", job.clone()),
            Run => {
                let given = ["timeout", "priority"].into_iter().filter(|field| job.get(field).is_some());
                let query: String = given.map(|field| format!("{field}={}", job[field])).collect();
                return (format!("PUT /run/sh?{}", query.replace('"', "")), Value::Null);
            }
            Batch => ("POST /jobs/batch", json!([job])),
            CommonFields => ("POST /jobs/batch", json!({"common": job, "jobs": [{"args": ["a"]}]})),
            FinalJob => ("POST /jobs/batch", json!({"jobs": [{"class": "echo"}], "final": job})),
            Pipeline => ("POST /pipelines", pipeline),
            NewSchedule => ("POST /schedules", json!({"name": "nightly", "cron": cron, "job": job})),
            Retry => ("POST /jobs/OLD/retry", Value::Null),
            Resubmit => ("POST /jobs/OLD/resubmit", change),
            Duplicate => ("POST /jobs/OLD/resubmit?copy=1", change),
            BulkRetry => ("POST /jobs/retry?class=sh", Value::Null),
            BulkResubmit => ("POST /jobs/resubmit?class=sh", change),
            BatchRetry | PipelineRetry => ("POST /batches/OLD/retry", Value::Null),
            BatchResubmit => ("POST /batches/OLD/resubmit", change),
            Priority => ("POST /jobs/OLD/priority", json!({"priority": 8})),
            PutSchedule => ("PUT /schedules/nightly", json!({"cron": cron, "job": job})),
            ApplyPipeline => ("PUT /schedules/nightly", json!({"cron": cron, "pipeline": pipeline})),
            RunSchedule | RunScheduledPipeline => ("POST /schedules/nightly/run", Value::Null),
            DueSchedule | DuePipeline => ("GET /schedules/nightly", Value::Null),
        };
        (line.replace("OLD", old), body)
    }
}

fn with(job: &Value, fields: &Value) -> Value {
    let mut job = job.clone();
    job.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    job
}

fn token(name: &str) -> String {
    format!("{name:-<32}")
}

/// Settings with tokens, and with this further line in their file.
fn settings(line: &str) -> Settings {
    let file = tempfile::NamedTempFile::new().unwrap();
    let lines =
        format!("{}\nops admin {}\nbert submit {}\n{line}", token(NAMELESS), token("ops"), token("bert"));
    std::fs::write(&file, lines).unwrap();
    let mut settings = node_services::tests::settings(false, None);
    settings.security.tokens = Some(TokenList::of_server(file.path()).unwrap());
    settings
}

/// A node at which Anna has the role `submit`, and a secret.
struct Team {
    app: GuardedService,
    node: FakeNode,
}

impl Team {
    async fn start(is_anna_in_file: bool) -> Self {
        let line = if is_anna_in_file { format!("anna submit {}", token("anna")) } else { String::new() };
        let (client, node) =
            node_services::tests::start(settings(&line), Ledger::new(), None, protocol::LEVEL);
        let team = Self { app: crate::service(client, |_| axum::Router::new()), node };
        if !is_anna_in_file {
            team.set_role("submit").await;
        }
        team.set_secret(Some("encrypted"));
        team
    }

    /// Returns the status. The body is not read, because that of `/run` ends only with its job.
    async fn send(&self, caller: &str, (line, body): (String, Value)) -> u16 {
        let (method, path) = line.split_once(' ').unwrap();
        let request = Request::builder()
            .method(method)
            .uri(if path.starts_with("/run/") { path.to_string() } else { format!("/api/v1{path}") })
            .header("authorization", format!("Bearer {}", token(caller)))
            .header("content-type", "application/json");
        let response = self.app.clone().oneshot(request.body(Body::from(body.to_string())).unwrap()).await;
        response.unwrap().status().as_u16()
    }

    async fn set_role(&self, role: &str) {
        let body = json!({"role": role, "token_sha256": hex::encode(Sha256::digest(token("anna")))});
        assert_eq!(self.send("ops", ("POST /people/anna/tokens".into(), body)).await, 200);
    }

    fn set_secret(&self, ciphertext: Option<&'static str>) {
        let number = self.node.view().applied;
        let origin = ForwardId { gateway: OTHER, boot: Boot(1), number, floor: number };
        let change =
            SecretChange { name: SecretName::new("anna", "KEY"), ciphertext: ciphertext.map(Into::into) };
        self.node.apply(vec![Command::Secret { change, origin }]);
    }

    async fn pass(&mut self, meanwhile: Meanwhile) {
        match meanwhile {
            Nothing => {}
            OwnByPeople => self.set_role("own").await,
            OwnInFile => {
                let settings = Arc::new(settings(&format!("anna own {}", token("anna"))));
                // What a leader writes when it has read the file again.
                let names = settings.security.tokens.as_ref().unwrap().now().own_names();
                self.node.apply(vec![Command::Configure(ClusterChange::OwnNames(names))]);
                let context =
                    NodeContext { handle: self.node.handle.clone(), settings, log: self.node.log.clone() };
                self.app = crate::service(NodeClient::new(context), |_| axum::Router::new());
            }
            Limited => {
                let quota = Quota { timeout_ms: Some(60_000), priority: Some(5), ..Quota::default() };
                let quotas = Quotas { default: Quota::default(), named: [("anna".into(), quota)].into() };
                self.node.apply(vec![Command::Configure(ClusterChange::Quotas(Arc::new(quotas)))]);
            }
            SecretRemoved => self.set_secret(None),
        }
    }

    /// Lets a time of the only schedule pass.
    fn fire(&self) {
        let ledger = self.node.view().ledger;
        let schedule = ledger.schedules()[0];
        let (name, change, after_ms) = (schedule.spec.name.clone(), schedule.change, schedule.settled_ms);
        let fire =
            Fire { name, change, after_ms, upto_ms: after_ms + 1, slots: vec![after_ms + 1], missed: 0 };
        self.node.apply(vec![Command::Fire(fire)]);
    }

    /// The scripts that were accepted after this fact.
    fn scripts_after(&self, fact: u64) -> Vec<(JobId, Arc<JobSpec>)> {
        let ledger = self.node.view().ledger;
        let mut scripts = Vec::new();
        for fact in ledger.facts_after(fact) {
            if let FactKind::Accepted { job, .. } = fact.kind {
                scripts.push((job, Arc::clone(&ledger.job(job).unwrap().spec)));
            }
        }
        scripts.retain(|(_, job)| job.class == "sh");
        scripts
    }
}

async fn check(way: Way, case: &Case) -> Result<(), String> {
    let mut team = Team::start(case.meanwhile == OwnInFile).await;
    let mut job = with(&json!({"class": "sh", "payload": "true"}), &case.fields);
    let mut old = String::new();
    if let Some(earlier) = way.earlier() {
        assert_eq!(team.send("anna", earlier.request(&job, "", "@daily")).await, 201, "{earlier:?}");
        for (id, spec) in team.scripts_after(0) {
            old = spec.extensions.batch.unwrap_or(id).to_string();
            if way != Priority && way != Duplicate {
                team.node.apply(vec![Command::Cancel { job: id }]);
            }
        }
    } else if case.caller != "anna" {
        job["submitter"] = json!("anna");
    }
    if way == Duplicate {
        team.node.run(old.parse().unwrap(), b"");
    }
    team.pass(case.meanwhile).await;

    let before = team.node.view().ledger.last_fact();
    let status = team.send(case.caller, way.request(&job, &old, "@hourly")).await;
    let refusal = match way {
        RunSchedule | RunScheduledPipeline | DueSchedule | DuePipeline => {
            case.refusal.filter(|status| *status == 403)
        }
        // A filter finds only the caller's own jobs.
        BulkRetry | BulkResubmit if case.refusal == Some(403) => Some(200),
        _ => case.refusal,
    };
    if let Some(refusal) = refusal {
        let is_unchanged = team.node.view().ledger.last_fact() == before;
        return (status == refusal && is_unchanged).then_some(()).ok_or(format!("{status}, not refused"));
    }
    if status < 300 && matches!(way, NewSchedule | PutSchedule | ApplyPipeline | DueSchedule | DuePipeline) {
        team.fire();
    }
    match &team.scripts_after(before)[..] {
        [(_, made)] if made.submitter != "anna" => Err(format!("the job belongs to {:?}", made.submitter)),
        [(_, made)] if (case.holds)(made) => Ok(()),
        [_] => Err("the guard does not hold".into()),
        made => Err(format!("{status}, {} jobs", made.len())),
    }
}

#[tokio::test]
async fn each_guard_holds_on_each_way_to_a_job() {
    let mut holes = Vec::new();
    for case in cases() {
        for way in WAYS.into_iter().filter(|way| way.can_express(&case)) {
            if let Err(hole) = check(way, &case).await {
                holes.push(format!(
                    "{way:?} by {} with {}, {:?}: {hole}",
                    case.caller, case.fields, case.meanwhile
                ));
            }
        }
    }
    assert!(holes.is_empty(), "{}", holes.join("\n"));
}

#[tokio::test]
async fn an_admin_who_changes_a_schedule_keeps_its_limit_key_and_can_name_another_owner() {
    let team = Team::start(false).await;
    let job = json!({"class": "sh", "limits": {"key": "db", "concurrency": 1}});
    let stored = || Arc::clone(&team.node.view().ledger.schedules()[0].spec.job);
    team.send("anna", PutSchedule.request(&job, "", "@daily")).await;
    team.set_role("own").await;
    for (caller, cron) in [("anna", "@daily"), (NAMELESS, "@hourly")] {
        assert_eq!(team.send(caller, PutSchedule.request(&job, "", cron)).await, 200);
        assert_eq!(stored().extensions.limits.as_ref().unwrap().key, "anna:db", "{caller}");
    }
    team.send(NAMELESS, PutSchedule.request(&with(&job, &json!({"submitter": ""})), "", "@daily")).await;
    assert_eq!(stored().submitter, "");
}
