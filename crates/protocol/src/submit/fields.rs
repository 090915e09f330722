//! Writes a job as the JSON of its submission, so that users can read a definition, change it and send it again.

use alloc::format;
use alloc::string::{String, ToString};

use base64::Engine as _;
use serde_json::{Map, Value, json};

use super::client_fields::NODE_HOME;
use super::{defaults, shown_webhooks};
use crate::job::{IfUnsatisfiable, JobSpec};
use crate::job_extensions::{JobExtensions, KeyLimits, RetryRule};
use crate::limits::RATE_PERIODS_MS;
use crate::start_time::{StartTime, text_of_time};
use crate::states::FailureReason;
use crate::text_values::text_of_milli;

/// The fields of a submission that [`super::parse`] reads as this job. Fields with default values are left out, and those that no
/// submission has. Addresses of webhooks lack their path, which may contain a secret.
#[must_use]
pub fn fields_of(job: &JobSpec) -> Map<String, Value> {
    let usual = defaults(&job.class);
    let mut fields = Map::new();
    let mut put = |name: &str, is_usual: bool, value: Value| {
        if !is_usual {
            fields.insert(name.to_string(), value);
        }
    };
    put("class", false, json!(job.class));
    let (name, value) = bytes("payload", &job.payload);
    put(&name, job.payload.is_empty(), value);
    if let Some(stdin) = &job.stdin {
        let (name, value) = bytes("stdin", stdin);
        put(&name, false, value);
    }
    put("args", job.args.is_empty(), json!(job.args));
    put("env", job.env.is_empty(), json!(job.env));
    put("requires", job.requires.is_empty(), json!(job.requires));
    put("labels", job.labels.is_empty(), json!(job.labels));
    put("cpu", job.cpu_milli == 0, json!(text_of_milli(job.cpu_milli.into())));
    put("memory", job.memory_bytes == 0, json!(job.memory_bytes));
    put("priority", job.priority == usual.priority, json!(job.priority));
    put("submitter", job.submitter.is_empty(), json!(job.submitter));
    put("timeout", job.timeout_ms.is_none(), duration(job.timeout_ms));
    let is_once = job.extensions.at_most_once;
    put("max_attempts", is_once || job.max_attempts == usual.max_attempts, json!(job.max_attempts));
    put("max_lost", is_once || job.max_lost == usual.max_lost, json!(job.max_lost));
    let retry = retry(job, &usual);
    put("retry", retry.is_empty(), Value::Object(retry));
    put("if_unsatisfiable", job.if_unsatisfiable == IfUnsatisfiable::Wait, json!("fail"));
    put_extensions(&job.extensions, &mut put);
    fields
}

fn put_extensions(extensions: &JobExtensions, put: &mut impl FnMut(&str, bool, Value)) {
    // Destructured, so that a new field cannot be forgotten here.
    let JobExtensions {
        retry_of: _,
        batch: _,
        quiet_limit_ms,
        resources,
        limits,
        retry: _,
        at_most_once,
        files,
        outputs,
        recodex: _,
        workdir,
        executables,
        start,
        expires,
        after,
        cache,
        webhooks,
        user,
        client_env,
        node_home,
        whole_output,
        clock_lead_ms: _,
        #[cfg(feature = "next-level")]
        note,
    } = extensions;
    #[cfg(feature = "next-level")]
    put("note", note.is_none(), json!(note));
    put("user", user.is_empty(), json!(user));
    put("client_env", client_env.is_empty(), json!(client_env));
    put("home", !node_home, json!(NODE_HOME));
    put("whole_output", !whole_output, json!(true));
    put("quiet_limit", quiet_limit_ms.is_none(), duration(*quiet_limit_ms));
    let amounts = resources.iter().map(|(name, milli)| (name.clone(), json!(text_of_milli(*milli))));
    put("resources", resources.is_empty(), Value::Object(amounts.collect()));
    put("limits", limits.is_none(), limits.as_ref().map_or(Value::Null, key_limits));
    put("at_most_once", !at_most_once, json!(true));
    let contents = files.iter().map(|(name, bytes)| {
        let content = base64::engine::general_purpose::STANDARD.encode(bytes);
        let is_executable = executables.contains(name);
        let file =
            if is_executable { json!({"base64": content, "executable": true}) } else { json!(content) };
        (name.clone(), file)
    });
    put("files", files.is_empty(), Value::Object(contents.collect()));
    put("outputs", outputs.is_empty(), json!(outputs));
    let parents = after.iter().map(|parent| json!({"job": parent.job.to_string(), "on": parent.on.name()}));
    put("after", after.is_empty(), Value::Array(parents.collect()));
    put("webhook", webhooks.is_empty(), shown_webhooks(webhooks));
    put("workdir", workdir.is_none(), json!(workdir));
    put("cache", cache.is_none(), duration(cache.as_ref().map(|rule| rule.max_age_ms)));
    match start {
        Some(StartTime::At(at_ms)) => put("run_at", false, json!(text_of_time(*at_ms))),
        Some(StartTime::After(after_ms)) => put("delay", false, duration(Some(*after_ms))),
        None => {}
    }
    match expires {
        Some(StartTime::At(at_ms)) => put("expires", false, json!(text_of_time(*at_ms))),
        Some(StartTime::After(after_ms)) => put("expires", false, duration(Some(*after_ms))),
        None => {}
    }
}

/// The field for these bytes: text, or base64 under another name.
fn bytes(name: &str, bytes: &[u8]) -> (String, Value) {
    match core::str::from_utf8(bytes) {
        Ok(text) => (name.to_string(), json!(text)),
        Err(_) => (format!("{name}_base64"), json!(base64::engine::general_purpose::STANDARD.encode(bytes))),
    }
}

/// A duration in its largest whole unit.
fn duration(ms: Option<u64>) -> Value {
    let Some(ms) = ms else { return Value::Null };
    let units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1_000, "s")];
    let unit = units.into_iter().find(|(unit_ms, _)| ms > 0 && ms.is_multiple_of(*unit_ms));
    let (unit_ms, name) = unit.unwrap_or((1, "ms"));
    json!(format!("{}{name}", ms / unit_ms))
}

fn key_limits(limits: &KeyLimits) -> Value {
    let rate = limits.rate.map(|(starts, period_ms)| {
        let unit = RATE_PERIODS_MS.iter().position(|known| *known == period_ms).unwrap_or_default();
        format!("{starts}/{}", ["s", "m", "h"][unit])
    });
    json!({"key": limits.key, "concurrency": limits.concurrency, "rate": rate})
}

fn retry(job: &JobSpec, usual: &JobSpec) -> Map<String, Value> {
    let mut members = Map::new();
    if job.retry_base_ms != usual.retry_base_ms {
        members.insert("base".to_string(), duration(Some(job.retry_base_ms)));
    }
    if job.retry_max_ms != usual.retry_max_ms {
        members.insert("max".to_string(), duration(Some(job.retry_max_ms)));
    }
    if let Some(RetryRule { on, not_exit_codes }) = &job.extensions.retry {
        let reasons: Value = on.iter().copied().map(FailureReason::name).collect();
        members.insert("on".to_string(), reasons);
        members.insert("not_exit_codes".to_string(), json!(not_exit_codes));
    }
    members
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_written_job_is_read_as_the_same_job() {
        for submission in [
            json!({"class": "echo"}),
            json!({"class": "sh", "payload": "echo \"$1\"", "args": ["a b"], "env": {"A": "b"}, "stdin": "x",
                "requires": {"gpu": "a|b"}, "labels": {"run": "7"}, "cpu": 0.5, "memory": "2G", "priority": 9,
                "submitter": "anna", "user": "bert", "client_env": {"C": "d"}, "home": "node", "whole_output": true, "timeout": "90s", "max_attempts": 7, "max_lost": 2, "quiet_limit": "250ms",
                "retry": {"on": ["exit", "memory"], "not_exit_codes": [3], "base": "2s", "max": "1h"},
                "if_unsatisfiable": "fail", "resources": {"gpu": 0.25}, "outputs": ["out.txt"],
                "limits": {"key": "shop", "concurrency": 2, "rate": "5/m"}, "delay": "10m", "expires": "2h",
                "files": {"run.sh": {"base64": "aGk=", "executable": true}, "in/a.txt": "aGk="}, "cache": true}),
            json!({"class": "sh", "payload_base64": "//4=", "stdin_base64": "//4=", "at_most_once": true,
                "workdir": "/srv", "after": [{"job": "01ARZ3NDEKTSV4RRFFQ69G5FAV", "on": "ended"}],
                "run_at": "2027-03-01T02:30:00Z", "expires": "2027-03-01T03:30:00Z"}),
        ] {
            let now_ms = 1_800_000_000_000;
            let job = super::super::parse(submission.as_object().unwrap(), now_ms).unwrap();
            let written = fields_of(&job);
            assert_eq!(super::super::parse(&written, now_ms), Ok(job), "{written:?}");
        }
    }
}
