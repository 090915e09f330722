//! Where the job of a Python function has the caller's modules, which are as private as its variables: in
//! the inputs that the client adds, in the standard input, and in one line of the payload. A checksum is as
//! private as its content, because the file store gives the content to whoever names it.

use alloc::format;
use alloc::string::String;

use serde_json::{Map, Value, json};

use super::HIDDEN_VALUE;

/// How the names of the inputs begin that the client adds.
pub const INPUT_PREFIX: &str = ".understudy-";
/// Is in the payload of a function, whatever its class and its client's version.
const FUNCTION_MARK: &str = "\ndef _understudy_run(";
/// Begins the line that has the modules for the top of the function's module.
const TOP_LINE: &str = "\n_understudy_top = ";

fn function_text(payload: &[u8]) -> Option<&str> {
    core::str::from_utf8(payload).ok().filter(|text| text.contains(FUNCTION_MARK))
}

/// Whether this input of the job with this payload may hold modules.
#[must_use]
pub fn are_in_input(payload: &[u8], name: &str) -> bool {
    name.starts_with(INPUT_PREFIX) && function_text(payload).is_some()
}

/// The part of a payload's beginning that lists and searches may use, whoever asks.
#[must_use]
pub fn public_head(head: &str) -> &str {
    head.split_once(TOP_LINE).map_or(head, |(before, _)| before)
}

/// The payload of a function without its modules. `None` for other jobs.
#[must_use]
pub fn public_payload(payload: &[u8]) -> Option<String> {
    let text = function_text(payload)?;
    let Some((before, line)) = text.split_once(TOP_LINE) else { return Some(text.into()) };
    let (_, after) = line.split_once('\n').unwrap_or_default();
    Some(format!("{before}{TOP_LINE}{HIDDEN_VALUE}\n{after}"))
}

/// Hides the modules in the [fields](super::fields_of) of a job. A submission of the result is refused.
pub fn hide(job: &mut Map<String, Value>) {
    let payload = job.get("payload").and_then(Value::as_str).unwrap_or_default();
    let Some(payload) = public_payload(payload.as_bytes()) else { return };
    job.insert("payload".into(), payload.into());
    job.remove("stdin_base64");
    job.insert("stdin".into(), json!({"file": HIDDEN_VALUE}));
    if let Some(Value::Object(files)) = job.get_mut("files") {
        files.retain(|name, _| !name.starts_with(INPUT_PREFIX));
    }
}
