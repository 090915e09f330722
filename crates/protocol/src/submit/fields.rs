//! The fields of a submission: how each is read, and how it is written, so that users can change a job and send it again.

use alloc::string::{String, ToString};
use alloc::vec::Vec;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value, json};

use self::FieldChange::{Changes, Fixed, Removable, Replaces};
use self::FieldKind::{Boolean, List, Number, Object, Pairs, Text, Words};
use super::client_fields::NODE_HOME;
use super::reader::FieldReader;
use super::{defaults, shown_webhooks};
use crate::absence::LostAfter;
use crate::job::states::FailureReason;
use crate::job::{IfUnsatisfiable, JobSpec};
use crate::job_extensions::{KeyLimits, RetryRule};
use crate::limits::LABELS;
use crate::parents::Parent;
use crate::start_time::StartTime;
use crate::stored_file::{FileKind, StoredFile};
use text::text_of_milli;
use text::text_of_time;

/// A name, its kind, how it is changed, what reads it into a job, and what gives its value for a job.
struct Field(&'static str, FieldKind, FieldChange, Read, fn(&JobSpec) -> Value);

type Read = fn(&mut FieldReader<'_>, &mut JobSpec);

/// The type of a field, for files that do not write types down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldKind {
    /// Also sizes, amounts and durations.
    Text,
    /// A whole number.
    Number,
    /// True or false. `cache` also takes a text.
    Boolean,
    /// A list of names or ids.
    List,
    /// A list of any texts, in which `null` is a word like any other.
    Words,
    /// Any texts by name, in which `null` is a word like any other.
    Pairs,
    /// An object, or a list of objects.
    Object,
}

/// How a field behaves when a job is changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldChange {
    /// It takes any new value.
    Changes,
    /// A retry cannot change it.
    Fixed,
    /// The value `none` of its flag removes it.
    Removable,
    /// When it gets a value, this other field goes.
    Replaces(&'static str),
}

/// For a field that is read together with an earlier one.
const WITH_EARLIER: Read = |_, _| {};

/// All fields, in the order in which they are read and their errors are reported.
#[rustfmt::skip]
const FIELDS: &[Field] = &[
    Field("class", Text, Changes, WITH_EARLIER, |job| json!(job.class)),
    Field("payload", Text, Replaces("payload_base64"), |r, job| r.payload(job), |job| text(&job.payload)),
    Field("payload_base64", Text, Replaces("payload"), WITH_EARLIER, |job| base64(&job.payload)),
    Field("stdin", Text, Replaces("stdin_base64"), |r, job| r.stdin(job), stdin),
    Field("stdin_base64", Text, Replaces("stdin"), WITH_EARLIER, |job| json!(job.stdin.as_deref().map(base64))),
    Field("files", Object, Changes, |r, job| r.files(&mut job.extensions), files),
    Field("file_metadata", Object, Changes, |r, job| r.file_metadata(&mut job.extensions), file_metadata),
    Field("exclude", List, Changes, |r, job| job.extensions.exclude = r.exclude(), |job| json!(job.extensions.exclude)),
    Field("workdir", Text, Replaces("workdir_id"), |r, job| job.extensions.workdir = r.workdir(), |job| json!(job.extensions.workdir)),
    Field("workdir_id", Text, Changes, |r, job| r.workdir_id(&mut job.extensions),
        |job| json!(job.extensions.workdir_id.as_ref().map(|id| id.text()))),
    Field("isolated", Boolean, Changes, |r, job| job.extensions.isolated = r.flag("isolated"), |job| json!(job.extensions.isolated)),
    Field("image", Text, Changes, |r, job| job.extensions.image = r.text("image"), |job| json!(job.extensions.image)),
    Field("packages", Object, Changes, |r, job| r.packages(job), super::packages::shown),
    Field("outputs", List, Changes, |r, job| { job.extensions.outputs = r.outputs(); r.check_payload(job) }, |job| json!(job.extensions.outputs)),
    Field("args", Words, Changes, |r, job| job.args = r.list("args"), |job| json!(job.args)),
    Field("env", Pairs, Changes, |r, job| job.env = r.variables("env"), |job| json!(job.env)),
    Field("requires", Pairs, Changes, |r, job| job.requires = r.requires(), |job| json!(job.requires)),
    Field("nodes", List, Changes, |r, job| job.extensions.nodes = r.node_names("nodes"), |job| json!(job.extensions.nodes)),
    Field("exclude_nodes", List, Changes, |r, job| job.extensions.exclude_nodes = r.node_names("exclude_nodes"),
        |job| json!(job.extensions.exclude_nodes)),
    Field("labels", Pairs, Changes, |r, job| { job.labels = r.map("labels", LABELS); r.check_headers(job) }, |job| json!(job.labels)),
    Field("cpu", Text, Removable, |r, job| job.cpu_milli = r.cores(), |job| json!(text_of_milli(job.cpu_milli.into()))),
    Field("memory", Text, Removable, |r, job| job.memory_bytes = r.memory(), |job| json!(job.memory_bytes)),
    Field("resources", Object, Changes, |r, job| job.extensions.resources = r.resources(), resources),
    Field("priority", Number, Changes, |r, job| job.priority = r.number("priority", 0, 9).map_or(job.priority, |n| n as u8), |job| json!(job.priority)),
    Field("submitter", Text, Changes, |r, job| job.submitter = r.name("submitter"), |job| json!(job.submitter)),
    Field("user", Text, Changes, |r, job| job.extensions.user = r.name("user"), |job| json!(job.extensions.user)),
    Field("client_env", Object, Changes, |r, job| job.extensions.client_env = r.client_env(), |job| json!(job.extensions.client_env)),
    Field("client_shell", Object, Changes, |r, job| job.extensions.client_shell = r.client_shell(),
        |job| json!(job.extensions.client_shell.map(|shell| shell.to_json()))),
    Field("home", Text, Changes, |r, job| job.extensions.node_home = r.node_home(), |job| json!(job.extensions.node_home.then_some(NODE_HOME))),
    Field("whole_output", Boolean, Changes, |r, job| job.extensions.whole_output = r.flag("whole_output"), |job| json!(job.extensions.whole_output)),
    Field("timeout", Text, Removable, |r, job| job.timeout_ms = r.duration("timeout", r.get("timeout")), |job| duration(job.timeout_ms)),
    Field("quiet_limit", Text, Removable, |r, job| job.extensions.quiet_limit_ms = r.duration("quiet_limit", r.get("quiet_limit")),
        |job| duration(job.extensions.quiet_limit_ms)),
    Field("delay", Text, Replaces("run_at"), |r, job| r.start_times(&mut job.extensions), |job| time(job.extensions.start.filter(|start| !is_at(start)))),
    Field("run_at", Text, Replaces("delay"), WITH_EARLIER, |job| time(job.extensions.start.filter(is_at))),
    Field("expires", Text, Removable, WITH_EARLIER, |job| time(job.extensions.expires)),
    Field("after", List, Fixed, |r, job| job.extensions.after = r.parents(), |job| job.extensions.after.iter().map(parent).collect()),
    Field("input_from", Object, Fixed, |r, job| r.input_from(&mut job.extensions), super::input_from::written),
    Field("ref", Text, Fixed, WITH_EARLIER, |_| Value::Null),
    Field("webhook", Object, Fixed, |r, job| job.extensions.webhooks = r.webhooks(), |job| shown_webhooks(&job.extensions.webhooks)),
    Field("max_attempts", Number, Changes, |r, job| r.retries(job), |job| json!((!job.extensions.at_most_once).then_some(job.max_attempts))),
    Field("max_lost", Number, Changes, WITH_EARLIER, |job| json!((!job.extensions.at_most_once).then_some(job.max_lost))),
    Field("retry", Object, Changes, WITH_EARLIER, retry),
    Field("at_most_once", Boolean, Changes, WITH_EARLIER, |job| json!(job.extensions.at_most_once)),
    Field("interactive", Boolean, Fixed, |r, job| r.interactive(job), |job| json!(job.extensions.interactive)),
    Field("if_unsatisfiable", Text, Changes, |r, job| job.if_unsatisfiable = r.if_unsatisfiable(),
        |job| json!((job.if_unsatisfiable == IfUnsatisfiable::Fail).then_some("fail"))),
    Field("limits", Object, Changes, |r, job| job.extensions.limits = r.key_limits(), |job| json!(job.extensions.limits.as_ref().map(key_limits))),
    Field("nice", Number, Changes, |r, job| job.extensions.nice = r.number("nice", 0, 19).unwrap_or(0) as u8, |job| json!(job.extensions.nice)),
    Field("kill_grace", Text, Removable, |r, job| job.extensions.kill_grace_ms = r.kill_grace(), |job| duration(job.extensions.kill_grace_ms)),
    Field("lost_after", Text, Removable, |r, job| job.extensions.lost_after = r.lost_after(), lost_after),
    Field("secrets", List, Changes, |r, job| job.extensions.secrets = r.secrets(job), |job| json!(job.extensions.secrets)),
    Field("private_env", Object, Changes, |r, job| r.private_env(job), |_| Value::Null),
    Field("credential", Boolean, Changes, |r, job| job.extensions.credential = r.flag("credential"), |job| json!(job.extensions.credential)),
    // A copy of a held job is not held.
    Field("held", Boolean, Changes, |r, job| job.extensions.held = r.flag("held"), |_| Value::Null),
    #[cfg(feature = "next-level")]
    Field("note", Text, Changes, |r, job| job.extensions.note = r.text("note"), |job| json!(job.extensions.note)),
    // Last, because its key is made of the others.
    Field("cache", Boolean, Changes, |r, job| job.extensions.cache = r.cache(job), |job| duration(job.extensions.cache.as_ref().map(|rule| rule.max_age_ms))),
];

/// The names of all fields of a submission.
pub fn field_names() -> impl Iterator<Item = &'static str> + Clone {
    FIELDS.iter().map(|field| field.0)
}

/// The kind of a field. `None` if there is no such field.
#[must_use]
pub fn field_kind(name: &str) -> Option<FieldKind> {
    FIELDS.iter().find(|field| field.0 == name).map(|field| field.1)
}

/// The names of the fields that are changed in this way.
pub fn fields_with(change: FieldChange) -> impl Iterator<Item = &'static str> {
    FIELDS.iter().filter(move |field| field.2 == change).map(|field| field.0)
}

/// The fields that give way to one of these.
#[must_use]
pub fn replaced_by(given: &Map<String, Value>) -> Vec<&'static str> {
    let mut replaced = Vec::new();
    for Field(name, _, change, ..) in FIELDS {
        if let Replaces(old) = change
            && given.contains_key(*name)
        {
            replaced.push(*old);
        }
    }
    replaced
}

impl FieldReader<'_> {
    /// Reads all fields but the class.
    pub(super) fn read_fields(&mut self, job: &mut JobSpec) {
        FIELDS.iter().for_each(|Field(.., read, _)| read(self, job));
    }
}

/// The fields of a submission that [`super::parse`] reads as this job. Fields with default values are left out, and those that no
/// submission has, and `private_env`. Addresses of webhooks lack their path, and those in `packages` their login, because these may be
/// secret.
#[must_use]
pub fn fields_of(job: &JobSpec) -> Map<String, Value> {
    let usual = defaults("");
    let given = |Field(name, .., write): &Field| {
        Some(write(job))
            .filter(|value| !value.is_null() && *value != write(&usual))
            .map(|value| (name.to_string(), value))
    };
    FIELDS.iter().filter_map(given).collect()
}

/// Null for bytes that are not UTF-8.
fn text(bytes: &[u8]) -> Value {
    json!(core::str::from_utf8(bytes).ok())
}

/// Null for UTF-8.
fn base64(bytes: &[u8]) -> Value {
    json!(core::str::from_utf8(bytes).err().map(|_| STANDARD.encode(bytes)))
}

fn files(job: &JobSpec) -> Value {
    let file = |(name, bytes): (&String, _)| match (
        STANDARD.encode(bytes),
        job.extensions.executables.contains(name),
    ) {
        (content, true) => (name.clone(), json!({"base64": content, "executable": true})),
        (content, false) => (name.clone(), json!(content)),
    };
    let named = job.extensions.stored_files.iter().filter(|file| file.is_in_folder());
    job.extensions.files.iter().map(file).chain(named.map(|file| (file.name.clone(), stored(file)))).collect()
}

fn file_metadata(job: &JobSpec) -> Value {
    let written = job.extensions.file_metadata.iter().map(|(name, metadata)| {
        let (mode, mtime) = metadata.texts();
        let mut value = json!({"mode": mode, "mtime": mtime});
        if let Some(entries) = crate::file_metadata::entries_of(&job.extensions.stored_files, name) {
            value["entries"] = json!(entries.sum.to_string());
        }
        (name.clone(), value)
    });
    written.collect()
}

fn stdin(job: &JobSpec) -> Value {
    let file = job.extensions.stored_files.iter().find(|file| file.kind == FileKind::Stdin);
    file.map_or_else(|| json!(job.stdin.as_deref().map(text)), stored)
}

fn stored(file: &StoredFile) -> Value {
    let (sum, bytes) = (file.sum.to_string(), file.bytes);
    match file.kind {
        FileKind::Plain | FileKind::Stdin | FileKind::Metadata | FileKind::Manifest => {
            json!({"file": sum, "bytes": bytes})
        }
        FileKind::Executable => json!({"file": sum, "bytes": bytes, "executable": true}),
        FileKind::Archive => json!({"archive": sum, "bytes": bytes}),
    }
}

fn resources(job: &JobSpec) -> Value {
    job.extensions.resources.iter().map(|(name, milli)| (name.clone(), text_of_milli(*milli))).collect()
}

fn parent(parent: &Parent) -> Value {
    json!({"job": parent.job.to_string(), "on": parent.on.name()})
}

fn is_at(time: &StartTime) -> bool {
    matches!(time, StartTime::At(_))
}

fn time(time: Option<StartTime>) -> Value {
    match time {
        Some(StartTime::At(at_ms)) => json!(text_of_time(at_ms)),
        Some(StartTime::After(after_ms)) => duration(Some(after_ms)),
        None => Value::Null,
    }
}

fn duration(ms: Option<u64>) -> Value {
    json!(ms.map(text::exact_duration))
}

fn lost_after(job: &JobSpec) -> Value {
    match job.extensions.lost_after {
        Some(LostAfter::Auto) => json!("auto"),
        Some(LostAfter::Fixed(ms)) => duration(Some(ms)),
        None => Value::Null,
    }
}

fn key_limits(limits: &KeyLimits) -> Value {
    json!({"key": limits.key, "concurrency": limits.concurrency, "rate": limits.rate_text()})
}

fn retry(job: &JobSpec) -> Value {
    let (usual, mut members) = (defaults(""), Map::new());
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
    Value::Object(members)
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
                "submitter": "anna", "user": "bert", "client_env": {"C": "d"}, "home": "node", "whole_output": true, "timeout": "90s", "max_attempts": 7, "max_lost": 2, "quiet_limit": "250ms", "nice": 3,
                "client_shell": {"umask": "027", "stack": "unlimited"},
                "kill_grace": "0s", "lost_after": "90s", "nodes": ["a", "b"], "exclude_nodes": ["c"],
                "retry": {"on": ["exit", "memory"], "not_exit_codes": [3], "base": "2s", "max": "1h"},
                "if_unsatisfiable": "fail", "resources": {"gpu": 0.25}, "outputs": ["out.txt"],
                "limits": {"key": "shop", "concurrency": 2, "rate": "5/m"}, "delay": "10m", "expires": "2h",
                "files": {"run.sh": {"base64": "aGk=", "executable": true}, "in/a.txt": "aGk="}, "cache": true, "exclude": ["b", "!a"],
                "file_metadata": {"run.sh": {"mode": "750", "mtime": "1.500000000"}}}),
            json!({"class": "sh", "payload_base64": "//4=", "stdin_base64": "//4=", "at_most_once": true, "lost_after": "auto",
                "packages": {"requirements": ["a==1", "--no-index"], "python": ">=3.9", "preferred_python": "3.12"},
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
