//! What a job of `--each` has of its line or row beside the replaced text: its own inputs, patterns in which the item is literal, and
//! the label that lists show.

use std::collections::BTreeMap;

use api_types::{FileMetadata, InputFile, to_json};
use protocol::item;
use protocol::limits::{HEADERS_BYTES, LABELS};
use serde_json::{Value, json};
use text::safe;

use super::jobs::json_bytes;
use super::placeholders::Placeholders;
use crate::Message;

/// The inputs that differ from job to job.
#[derive(Default)]
pub struct OwnInputs {
    /// With placeholders.
    pub paths: Vec<String>,
    /// By path. Many rows of a table may name one file.
    pub sent: BTreeMap<String, SentInput>,
}

/// The files of one path. Lists, because a map takes much memory for one entry.
pub struct SentInput {
    files: Vec<(String, InputFile)>,
    metadata: Vec<(String, FileMetadata)>,
    /// In a request.
    pub bytes: usize,
}

impl OwnInputs {
    pub(super) fn add_to(
        &self,
        job: &mut Value,
        placeholders: &Placeholders,
        values: &[String],
    ) -> Result<(), Message> {
        for path in &self.paths {
            let path = placeholders.replaced(path, values);
            let own = &self.sent[&path];
            for (name, file) in &own.files {
                let file = to_json(file);
                if job["files"].get(name).is_some_and(|other| *other != file) {
                    return Err(Message::new(safe(&format!(
                        "--input {path} and another input would both be {name} in the job's folder"
                    ))));
                }
                job["files"][name] = file;
            }
            for (name, metadata) in &own.metadata {
                job["file_metadata"][name] = to_json(metadata);
            }
        }
        Ok(())
    }
}

impl SentInput {
    /// From the fields of a job that has only this input.
    pub fn of(files: BTreeMap<String, InputFile>, metadata: BTreeMap<String, FileMetadata>) -> Self {
        let bytes = json_bytes(&files) + json_bytes(&metadata);
        Self { files: files.into_iter().collect(), metadata: metadata.into_iter().collect(), bytes }
    }
}

/// `outputs` or `input_from` of a job, in which `take[1].wav` matches only itself.
pub(super) fn patterns(template: &Value, placeholders: &Placeholders, values: &[String]) -> Value {
    let mut entries = template.clone();
    for entry in entries.as_array_mut().into_iter().flatten() {
        let pattern = if entry.is_string() { Some(entry) } else { entry.get_mut("pattern") };
        let Some(Value::String(pattern)) = pattern else { continue };
        // A comma would end an alternative, as in `{{}.a,b}`.
        let comma = if pattern.contains(',') { r"\," } else { "," };
        let escaped: Vec<String> =
            values.iter().map(|value| item::escape(value).replace(',', comma)).collect();
        // As `find` prints paths, and as `{//}` names the top folder.
        *pattern = placeholders.replaced(pattern, &escaped).trim_start_matches("./").replace("/./", "/");
    }
    entries
}

/// The most that the label of a line adds to a job.
pub(super) fn label_bytes(line: &str) -> usize {
    r#"{"labels":{"":}}"#.len() + item::LABEL.len() + json_bytes(&item::label_of(line))
}

/// Labels a job with its line, if it has room for that.
pub(super) fn add_label(job: &mut Value, line: &str) {
    let used: usize = ["env", "args", "requires", "labels"].iter().map(|field| json_bytes(&job[field])).sum();
    let is_free =
        job["labels"].as_object().is_none_or(|own| own.len() < LABELS && !own.contains_key(item::LABEL));
    if is_free && used + label_bytes(line) <= HEADERS_BYTES {
        job["labels"][item::LABEL] = json!(item::label_of(line));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_label_of_a_line_is_short_and_takes_nothing_from_the_job() {
        let label = |line: &str, mut job: Value| {
            add_label(&mut job, line);
            job["labels"]["item"].clone()
        };
        assert_eq!(label(&"ä".repeat(101), json!({})), "ä".repeat(98) + "…");
        assert_eq!(label("a", json!({"labels": {"item": "own"}})), "own");
        let labels: Value = (0..LABELS).map(|number| (number.to_string(), "")).collect();
        for full in [json!({"labels": labels}), json!({"args": ["x".repeat(HEADERS_BYTES)]})] {
            assert_eq!(label("a", full), Value::Null);
        }
        assert_eq!(label_bytes("\""), json!({"labels": {"item": "\""}}).to_string().len());
    }
}
