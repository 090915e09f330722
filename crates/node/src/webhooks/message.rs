//! The bodies of calls: the job or batch as JSON, or the webhook's own template with values of it.

mod batch_values;
mod chat_text;
mod job_values;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use protocol::webhook::template;
use protocol::{BatchEnd, FailureReason, Job, JobId, JobState, Outcome, Revision, Webhook, submit};
use serde::Serialize;
use serde_json::Value;
use system::clock::wall_ms;

use super::chat::Chat;
use crate::json::{self, JobDetail};
use crate::requests::JobSnapshot;

/// What a call tells.
pub(super) struct CallMessage<'a> {
    /// The number of the job.
    pub(super) number: Option<u64>,
    pub(super) delivery: &'a str,
    pub(super) about: Ended<'a>,
    /// Address of the web pages, if it is known.
    pub(super) pages: Option<&'a str>,
}

/// What has ended.
#[derive(Clone, Copy)]
pub(super) enum Ended<'a> {
    Job(&'a JobSnapshot),
    /// An imaginary job, for a test.
    Test(&'a JobSnapshot),
    Batch(&'a BatchEnd),
}

/// The usual body.
#[derive(Serialize)]
struct UsualBody<'a> {
    event: &'static str,
    delivery: &'a str,
    id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    job: Option<api_types::Job>,
    #[serde(skip_serializing_if = "Option::is_none")]
    batch: Option<Value>,
}

impl CallMessage<'_> {
    /// The body for this webhook.
    pub(super) fn body(&self, webhook: &Webhook) -> Vec<u8> {
        if let Some(body) = from_template(webhook, &|name| self.value(name)) {
            return body;
        }
        let (job, batch) = match self.about {
            Ended::Job(job) | Ended::Test(job) => (
                Some(json::job_named(&job.job, self.number, &|id| job.node_name(id), JobDetail::Listed)),
                None,
            ),
            Ended::Batch(batch) => (None, Some(batch_values::json(batch))),
        };
        let (event, id) = (self.event(), self.id().to_string());
        let body = serde_json::to_vec(&UsualBody { event, delivery: self.delivery, id, job, batch });
        // Only maps with other keys than texts cannot be written.
        body.unwrap_or_default()
    }

    fn event(&self) -> &'static str {
        match self.about {
            Ended::Job(_) => "job.ended",
            Ended::Test(_) => "test",
            Ended::Batch(_) => "batch.ended",
        }
    }

    fn id(&self) -> JobId {
        match self.about {
            Ended::Job(job) | Ended::Test(job) => job.job.id,
            Ended::Batch(batch) => batch.id,
        }
    }

    /// The value of a name in a template. Empty if there is none.
    fn value(&self, name: &str) -> String {
        match (name, self.about) {
            ("event", _) => self.event().to_string(),
            ("delivery", _) => self.delivery.to_string(),
            ("id", _) => self.id().to_string(),
            ("url", about) => {
                let kind = if matches!(about, Ended::Batch(_)) { "batches" } else { "jobs" };
                let page = |pages: &str| format!("{}/{kind}/{}", pages.trim_end_matches('/'), self.id());
                self.pages.map(page).unwrap_or_default()
            }
            (name, Ended::Job(job) | Ended::Test(job)) => job_values::value(job, name),
            (name, Ended::Batch(batch)) => batch_values::value(batch, name),
        }
    }
}

/// The webhook's template with these values, escaped for its chat. `None` if it has no template.
pub fn from_template(webhook: &Webhook, value: &dyn Fn(&str) -> String) -> Option<Vec<u8>> {
    let mut body: Value = serde_json::from_str(webhook.body.as_deref()?).ok()?;
    match Chat::of(webhook, &body) {
        Some(chat) => chat_text::fill(chat, &mut body, value),
        None => template::fill(&mut body, value),
    }
    Some(body.to_string().into_bytes())
}

/// The time between two moments, as people read it.
fn duration(started_ms: u64, finished_ms: u64) -> String {
    let ran_ms = finished_ms.saturating_sub(started_ms);
    // Milliseconds tell nothing of a long run.
    let ran_ms = if ran_ms < 10_000 { ran_ms } else { ran_ms / 1_000 * 1_000 };
    humantime::format_duration(Duration::from_millis(ran_ms)).to_string()
}

/// The body of a call that tests a webhook: as if a job had failed just now.
pub(super) fn test_body(webhook: &Webhook, delivery: &str, pages: Option<&str>) -> Vec<u8> {
    let now_ms = wall_ms();
    let mut spec = submit::defaults("echo");
    spec.labels.insert("name".to_string(), "webhook-test".to_string());
    let error = "this is only a test of a webhook";
    let outcome = Outcome {
        stderr: Bytes::from_static(b"The end of a job's output comes here.\n"),
        exit_code: Some(1),
        ..Outcome::failure(FailureReason::Exit, error.to_string())
    };
    let job = Job {
        id: JobId(u128::from(now_ms) << 80),
        spec: Arc::new(spec),
        order: 0,
        state: JobState::Failed,
        reason: Some(FailureReason::Exit),
        not_before_ms: None,
        not_before_wall_ms: None,
        submitted_wall_ms: now_ms,
        started_wall_ms: Some(now_ms),
        finished_wall_ms: Some(now_ms),
        attempts: Vec::new(),
        failures: 1,
        lost: 0,
        result: Some(Arc::new(outcome)),
        ending: None,
        rev: Revision::default(),
    };
    let job = JobSnapshot { job: Arc::new(job), members: Arc::default() };
    CallMessage { number: None, delivery, about: Ended::Test(&job), pages }.body(webhook)
}

#[cfg(test)]
mod tests {
    use protocol::BatchCounts;
    use serde_json::json;

    use super::*;

    fn ended(state: JobState, outcome: Option<Outcome>) -> JobSnapshot {
        let mut spec = submit::defaults("sh");
        spec.labels = [("name", "backup"), ("team", "\"a\"")].map(|(n, v)| (n.into(), v.into())).into();
        let job = Job {
            id: JobId(5),
            spec: Arc::new(spec),
            order: 1,
            state,
            reason: (state == JobState::Failed).then_some(FailureReason::Exit),
            not_before_ms: None,
            not_before_wall_ms: None,
            submitted_wall_ms: 0,
            started_wall_ms: Some(1_000),
            finished_wall_ms: Some(62_345),
            attempts: Vec::new(),
            failures: 0,
            lost: 0,
            result: outcome.map(Arc::new),
            ending: None,
            rev: Revision::default(),
        };
        JobSnapshot { job: Arc::new(job), members: Arc::default() }
    }

    fn filled(about: Ended<'_>, template: &Value) -> Value {
        let webhook = Webhook { url: String::new(), on: Vec::new(), body: Some(template.to_string()) };
        let message = CallMessage { number: None, delivery: "d1", about, pages: Some("https://pages.test/") };
        serde_json::from_slice(&message.body(&webhook)).unwrap()
    }

    #[test]
    fn a_message_says_what_failed_and_why() {
        let outcome = Outcome {
            exit_code: Some(3),
            stderr: Bytes::from_static(b"disk \"a\" is full\n"),
            ..Outcome::failure(FailureReason::Exit, "exit code 3".into())
        };
        let job = ended(JobState::Failed, Some(outcome));
        let template = json!({"text": "{{text}}\n{{log}}", "n": ["{{job.exit_code}} {{job.labels.team}}", 7],
            "url": "{{url}}", "took": "{{job.duration}}"});
        let id = JobId(5);
        assert_eq!(
            filled(Ended::Job(&job), &template),
            json!({"text": "backup failed: exit code 3\ndisk \"a\" is full", "n": ["3 \"a\"", 7],
                "url": format!("https://pages.test/jobs/{id}"), "took": "1m 1s"})
        );
        let cancelled = ended(JobState::Cancelled, None);
        assert_eq!(
            filled(Ended::Job(&cancelled), &json!(["{{text}}", "{{log}}"])),
            json!(["backup was cancelled", "(no output)"])
        );
        let expired = ended(JobState::Failed, None);
        assert_eq!(filled(Ended::Job(&expired), &json!(["{{text}}"])), json!(["backup failed: exit"]));
    }

    #[test]
    fn a_template_gets_plain_text_and_the_usual_body_what_was_printed() {
        let printed = format!("{}\u{1b}[1;31mfailed\u{1b}[0m", " 40%\r".repeat(2_000));
        let outcome = Outcome {
            output: Bytes::from_static(b"\x1b[1ma"),
            stderr: Bytes::from(printed.clone()),
            ..Outcome::failure(FailureReason::Exit, printed)
        };
        let job = ended(JobState::Failed, Some(outcome));
        let template = json!(["{{text}}", "{{log}}", "{{job.error}}", "{{job.output}}"]);
        assert_eq!(
            filled(Ended::Job(&job), &template),
            json!(["backup failed: failed", "failed", "failed", "a"])
        );
        let webhook = Webhook { url: String::new(), on: Vec::new(), body: None };
        let message = CallMessage { number: None, delivery: "d1", about: Ended::Job(&job), pages: None };
        let body: Value = serde_json::from_slice(&message.body(&webhook)).unwrap();
        assert_eq!(body["job"]["result"]["output"], "\u{1b}[1ma");
    }

    #[test]
    fn every_name_has_a_value() {
        let outcome = Outcome {
            exit_code: Some(3),
            stderr: Bytes::from_static(b"a"),
            output: Bytes::from_static(b"b"),
            ..Outcome::failure(FailureReason::Exit, "exit code 3".into())
        };
        let job = ended(JobState::Failed, Some(outcome));
        // This job has neither an attempt nor a submitter.
        for name in template::JOB_NAMES.iter().filter(|name| !["job.node", "job.submitter"].contains(name)) {
            let value = filled(Ended::Job(&job), &json!([format!("{{{{{name}}}}}")]));
            assert_ne!(value, json!([""]), "{name}");
        }
    }

    #[test]
    fn the_usual_body_has_the_job_as_in_a_list() {
        let job = ended(JobState::Succeeded, Some(Outcome::success(Bytes::from_static(b"hi"))));
        let webhook = Webhook { url: String::new(), on: Vec::new(), body: None };
        let message = CallMessage { number: None, delivery: "d1", about: Ended::Job(&job), pages: None };
        let body: Value = serde_json::from_slice(&message.body(&webhook)).unwrap();
        assert_eq!((&body["event"], &body["delivery"]), (&json!("job.ended"), &json!("d1")));
        assert_eq!(
            (&body["id"], &body["job"]["id"]),
            (&json!(JobId(5).to_string()), &json!(JobId(5).to_string()))
        );
        assert_eq!(body["job"]["result"]["output"], "hi");
    }

    #[test]
    fn a_batch_is_told_with_its_counts() {
        let counts = BatchCounts { open: 0, succeeded: 397, failed: 3, cancelled: 0 };
        let (id, name, state) = (JobId(5), "import".to_string(), JobState::Failed);
        let batch =
            BatchEnd { id, name, round: 2, state, counts, started_wall_ms: 0, finished_wall_ms: 5_000 };
        let about = Ended::Batch(&batch);
        let told = filled(about, &json!(["{{event}}: {{text}}", "{{log}}", "{{url}}", "{{batch.duration}}"]));
        let url = format!("https://pages.test/batches/{id}");
        let expected =
            ["batch.ended: import failed: 3 of 400 jobs", "397 succeeded, 3 failed, 0 cancelled", &url, "5s"];
        assert_eq!(told, json!(expected));
        for name in template::BATCH_NAMES {
            assert_ne!(filled(about, &json!([format!("{{{{{name}}}}}")])), json!([""]), "{name}");
        }
        let webhook = Webhook { url: String::new(), on: Vec::new(), body: None };
        let body: Value = serde_json::from_slice(
            &CallMessage { number: None, delivery: "d1", about, pages: None }.body(&webhook),
        )
        .unwrap();
        assert_eq!((&body["event"], &body["batch"]["counts"]["failed"]), (&json!("batch.ended"), &json!(3)));
        assert!(body.get("job").is_none());
    }
}
