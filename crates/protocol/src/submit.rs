//! Converts a user's JSON to a [`JobSpec`]. Checks every field and reports all errors at once, each with its field and limit.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use bytes::Bytes;
use serde_json::{Map, Value};
use sha2::{Digest, Sha256};

use crate::job::{IfUnsatisfiable, JobSpec};
use crate::job_extensions::JobExtensions;
use crate::limits;
use batch::BatchNames;
use reader::FieldReader;

mod batch;
mod cache;
mod changes;
mod client_fields;
mod fields;
mod files;
mod input_from;
mod key_limits;
mod listed_items;
pub mod modules;
mod packages;
mod parents;
mod pipeline;
mod placement;
mod reader;
mod retry;
mod secrets;
mod start_times;
#[cfg(test)]
mod tests;
mod variables;
mod webhooks;

pub use batch::common::spread_common;
pub use batch::final_job::{check_batch_name, parse_final};
pub use batch::parse_batch;
pub use changes::JobChanges;
pub use changes::update::parse_update;
pub use client_fields::{
    CLIENT_FIELDS, ClientFields, EXCLUDE_FIELD, PACKAGES_VARIABLE, fits_exclude, remove_client_fields,
};
pub use fields::{FieldChange, FieldKind, field_kind, field_names, fields_of, fields_with, replaced_by};
pub use files::is_file_name;
pub use packages::check_packages_bytes;
pub use pipeline::{parse_pipeline, pipeline_fields};
pub use placement::{check_resource, resource_range};
pub use variables::{HIDDEN_VALUE, hide_variables};
pub use webhooks::{parse_webhooks, shown_webhooks};

/// An error that programs act on, so that they need not read its text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorCode {
    /// The node does not know the path.
    UnknownRoute,
    /// The route does not take this parameter.
    UnknownParameter,
    /// A webhook's address is given in the short form in which it is shown.
    ShortenedAddress,
    /// The settings do not allow a webhook's host.
    AddressNotAllowed,
    /// No node has a stored file that the job names.
    FileMissing,
}

impl ErrorCode {
    /// The value of `code` in an answer.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::UnknownRoute => "unknown-route",
            Self::UnknownParameter => "unknown-parameter",
            Self::ShortenedAddress => "shortened-address",
            Self::AddressNotAllowed => "address-not-allowed",
            Self::FileMissing => "file-missing",
        }
    }
}

/// One error in a submission.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldError {
    /// Path of the field.
    pub field: String,
    /// Description of the error.
    pub detail: String,
    /// The limit that was exceeded, if any.
    pub limit: Option<u64>,
    /// Set for errors that programs tell from others.
    pub code: Option<ErrorCode>,
}

impl FieldError {
    /// An error that is not about a limit.
    #[must_use]
    pub fn new(field: impl Into<String>, detail: impl Into<String>) -> Self {
        Self { field: field.into(), detail: detail.into(), limit: None, code: None }
    }

    /// Adds a code.
    #[must_use]
    pub fn with_code(self, code: ErrorCode) -> Self {
        Self { code: Some(code), ..self }
    }

    /// Adds the limit that was exceeded.
    #[must_use]
    pub fn over(self, limit: usize) -> Self {
        Self { limit: Some(limit as u64), ..self }
    }
}

/// Names that are no fields of a job, and what to use instead.
const ELSEWHERE: [(&str, &str); 2] = [
    ("batch", "is not a field of a job; submit the jobs together, with POST /api/v1/jobs/batch"),
    ("schedule", "is not a field of a job; create a schedule, with POST /api/v1/schedules"),
];

/// A job of this class with all defaults.
#[must_use]
pub fn defaults(class: &str) -> JobSpec {
    JobSpec {
        class: class.to_string(),
        payload: Bytes::new(),
        args: Vec::new(),
        env: BTreeMap::new(),
        stdin: None,
        requires: BTreeMap::new(),
        cpu_milli: 0,
        memory_bytes: 0,
        priority: limits::DEFAULT_PRIORITY,
        submitter: String::new(),
        timeout_ms: None,
        max_attempts: 3,
        max_lost: 10,
        retry_base_ms: 1_000,
        retry_max_ms: 300_000,
        labels: BTreeMap::new(),
        if_unsatisfiable: IfUnsatisfiable::Wait,
        extensions: JobExtensions::default(),
    }
}

/// Parses a submission in JSON. `now_ms` is the time since 1970; times to start are limited by it.
///
/// # Errors
/// All errors found, each with its field.
pub fn parse(fields: &Map<String, Value>, now_ms: u64) -> Result<JobSpec, Vec<FieldError>> {
    read_job(fields, now_ms, None)
}

/// Parses a job. `batch` has the names of the others if it is in a batch.
fn read_job(
    fields: &Map<String, Value>,
    now_ms: u64,
    batch: Option<&BatchNames<'_>>,
) -> Result<JobSpec, Vec<FieldError>> {
    let mut reader = FieldReader { fields, now_ms, batch, errors: Vec::new() };
    let spec = reader.spec();
    if reader.errors.is_empty() { Ok(spec) } else { Err(reader.errors) }
}

/// Creates a job from a request body that is the payload itself. The payload keeps its whole buffer in memory, so it
/// should not be a part of a larger one.
///
/// # Errors
/// The class or the payload exceeds a limit.
pub fn raw(class: &str, payload: Bytes) -> Result<JobSpec, Vec<FieldError>> {
    let mut errors = Vec::new();
    check_class(class, &mut errors);
    let (bytes, most) = (payload.len(), limits::PAYLOAD_BYTES);
    if bytes > most {
        errors.push(FieldError::new("payload", format!("has {bytes} bytes, the limit is {most}")).over(most));
    }
    if errors.is_empty() { Ok(JobSpec { payload, ..defaults(class) }) } else { Err(errors) }
}

/// SHA-256 of a parsed request before defaults, including the query. Members are sorted by name.
#[must_use]
pub fn fingerprint(query: &str, body: &Value) -> [u8; 32] {
    let mut hash = Sha256::new();
    hash.update((query.len() as u64).to_be_bytes());
    hash.update(query.as_bytes());
    hash.update(body.to_string().as_bytes());
    hash.finalize().into()
}

/// Checks an idempotency key.
///
/// # Errors
/// The key is empty, too long, or not printable ASCII.
pub fn check_key(key: &[u8]) -> Result<(), FieldError> {
    let detail = if key.is_empty() || key.len() > limits::KEY_BYTES {
        format!("must have 1 to {} characters, has {}", limits::KEY_BYTES, key.len())
    } else if key.iter().all(|b| (0x20..0x7f).contains(b)) {
        return Ok(());
    } else {
        "must be printable ASCII".to_string()
    };
    Err(FieldError::new("Idempotency-Key", detail).over(limits::KEY_BYTES))
}

fn check_class(class: &str, errors: &mut Vec<FieldError>) {
    let most = limits::CLASS_BYTES;
    if class.trim().is_empty() {
        errors.push(FieldError::new("class", "is required, and this one is blank"));
    } else if class.len() > most {
        errors.push(
            FieldError::new("class", format!("must have at most {most} bytes, has {}", class.len()))
                .over(most),
        );
    } else if class.chars().any(char::is_control) {
        errors.push(FieldError::new("class", "must not hold control characters"));
    }
}

impl FieldReader<'_> {
    fn spec(&mut self) -> JobSpec {
        for name in self.fields.keys().filter(|name| field_names().all(|known| known != *name)) {
            self.add_error(name, unknown(name), None);
        }
        let Some(class) = self.text("class") else {
            if self.errors.iter().all(|error| error.field != "class") {
                self.add_error("class", "is required".to_string(), None);
            }
            return defaults("");
        };
        check_class(&class, &mut self.errors);
        let mut spec = defaults(&class);
        self.read_fields(&mut spec);
        spec
    }

    /// Reads the name of a person. Empty if it is missing.
    fn name(&mut self, field: &str) -> String {
        let name = self.text(field).unwrap_or_default();
        if name.len() > limits::SUBMITTER_BYTES {
            let limit = limits::SUBMITTER_BYTES as u64;
            self.add_error(field, format!("has {} bytes, the limit is {limit}", name.len()), Some(limit));
        }
        name
    }

    /// Checks the common limit of payload, standard input and files. An error names the longest of them.
    fn check_payload(&mut self, spec: &JobSpec) {
        let files = spec.extensions.files.iter().map(|(name, bytes)| (format!("files.{name}"), bytes.len()));
        let stdin = ("stdin".to_string(), spec.stdin.as_ref().map_or(0, Bytes::len));
        let all = files.chain([stdin, ("payload".to_string(), spec.payload.len())]);
        self.check_shared(all.collect(), "payload, stdin and files", limits::PAYLOAD_BYTES);
    }

    fn check_headers(&mut self, spec: &JobSpec) {
        let maps = [("env", &spec.env), ("requires", &spec.requires), ("labels", &spec.labels)];
        let pairs = maps.map(|(name, map)| (name, map.iter().map(|(k, v)| k.len() + v.len()).sum()));
        let args = ("args", spec.args.iter().map(String::len).sum::<usize>());
        let all = pairs.into_iter().chain([args]).map(|(name, bytes)| (name.to_string(), bytes));
        self.check_shared(all.collect(), "env, args, requires and labels", limits::HEADERS_BYTES);
    }

    /// Checks the common limit of several fields. An error names the longest of them.
    fn check_shared(&mut self, fields: Vec<(String, usize)>, names: &str, limit: usize) {
        let bytes: usize = fields.iter().map(|(_, bytes)| bytes).sum();
        let longest = fields.iter().max_by_key(|(_, bytes)| *bytes).filter(|_| bytes > limit);
        if let Some((field, own_bytes)) = longest {
            let detail =
                format!("has {own_bytes} bytes; {names} together have {bytes}, the limit is {limit}");
            self.add_error(field, detail, Some(limit as u64));
        }
    }

    fn if_unsatisfiable(&mut self) -> IfUnsatisfiable {
        match self.text("if_unsatisfiable").as_deref() {
            None | Some("wait") => IfUnsatisfiable::Wait,
            Some("fail") => IfUnsatisfiable::Fail,
            Some(_) => {
                self.add_error("if_unsatisfiable", "must be wait or fail".to_string(), None);
                IfUnsatisfiable::Wait
            }
        }
    }
}

fn unknown(name: &str) -> String {
    if let Some((_, detail)) = ELSEWHERE.iter().find(|(other, _)| *other == name) {
        return (*detail).to_string();
    }
    format!("is not a field of a job{}", suggestion(name, field_names()))
}

/// Finds the known name that is most similar to a wrong one: at most two edits away, or with a common word. `None` if
/// none is similar enough.
#[must_use]
pub fn nearest<'a>(name: &str, known: impl IntoIterator<Item = &'a str> + Clone) -> Option<&'a str> {
    let name = name.trim().to_lowercase().replace('-', "_");
    let by_edits = known.clone().into_iter().map(|known| (distance(&name, known), known)).min();
    if let Some((_, near)) = by_edits.filter(|(edits, near)| *edits <= 2 && *edits < near.len()) {
        return Some(near);
    }
    let has_word = |known: &&str| name.len() > 2 && known.split('_').any(|word| word == name);
    known.into_iter().find(has_word)
}

/// `; did you mean X?`, or nothing if no known name is similar.
#[must_use]
pub fn suggestion<'a>(name: &str, known: impl IntoIterator<Item = &'a str> + Clone) -> String {
    nearest(name, known).map_or_else(String::new, |known| format!("; did you mean {known}?"))
}

/// Number of edits between two short names (Levenshtein distance).
#[must_use]
pub fn distance(from: &str, to: &str) -> usize {
    let to: Vec<char> = to.chars().collect();
    let mut row: Vec<usize> = (0..=to.len()).collect();
    for (i, a) in from.chars().take(64).enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, b) in to.iter().enumerate() {
            let changed = diagonal + usize::from(a != *b);
            diagonal = row[j + 1];
            row[j + 1] = changed.min(diagonal + 1).min(row[j] + 1);
        }
    }
    row[to.len()]
}
