//! Names `--input` when a Python program has failed for a file that the caller has and the job has not.

use std::path::Path;

use api_types::Job;
use protocol::stored_file::overlap;
use protocol::submit::is_file_name;
use serde_json::{Map, Value};

use crate::requests::client::Client;
use crate::terminal::output::{quoted, safe};

/// A file of the caller that a job has not found.
pub(crate) struct MissingFile {
    job: String,
    name: String,
}

impl MissingFile {
    /// Reads the exception that has ended the job. `folder` is that of the caller.
    pub(crate) fn of(job: &Job, folder: &Path) -> Option<Self> {
        let printed = text::plain_text(job.result.as_ref()?.stderr_tail.as_deref()?);
        let path = missing_path(printed.trim_end().lines().next_back()?)?;
        let name = path.trim_start_matches("./").trim_end_matches('/');
        if !is_file_name(name) || !folder.join(name).exists() {
            return None;
        }
        Some(Self { job: job.id.clone(), name: name.to_string() })
    }

    /// Returns `None` if the job got the file, or has run in a folder of its node.
    pub(crate) async fn hint(&self, client: &Client) -> Option<String> {
        let fields: Value = client.fields(&self.job).await.ok()?;
        self.hint_for(&fields)
    }

    fn hint_for(&self, fields: &Value) -> Option<String> {
        let mut sent = fields["files"].as_object().into_iter().flat_map(Map::keys);
        if !fields["workdir"].is_null() || sent.any(|input| overlap(input, &self.name)) {
            return None;
        }
        let name = safe(&quoted(&self.name));
        Some(format!("the job does not have your {name}: --input {name} sends it along"))
    }
}

fn missing_path(error: &str) -> Option<String> {
    if let Some(module) = text::python::missing_module(error) {
        return Some(format!("{module}.py"));
    }
    let error = error.strip_prefix("FileNotFoundError: ")?;
    let path = match error.strip_prefix("[Errno 2] No such file or directory: ") {
        Some(path) => path.trim_matches(['\'', '"']),
        // NumPy has its own words.
        None => error.strip_suffix(" not found.")?,
    };
    Some(path.to_string())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_file_that_the_caller_has_and_has_not_sent_is_named() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("a b"), "").unwrap();
        let hint = |error: &str, fields: Value| {
            let job = json!({"result": {"stderr_tail": format!("Traceback\nFileNotFoundError: {error}\n")}});
            MissingFile::of(&serde_json::from_value(job).unwrap(), folder.path())?.hint_for(&fields)
        };
        for error in ["[Errno 2] No such file or directory: './a b'", "a b not found."] {
            assert!(hint(error, json!({})).unwrap().contains("--input 'a b'"), "{error}");
            assert_eq!(hint(error, json!({"files": {"a b": ""}})), None);
            assert_eq!(hint(error, json!({"workdir": "/srv"})), None);
        }
        for error in ["c not found.", "/bin/sh not found.", "a b not found.\nKeyError: 1"] {
            assert_eq!(hint(error, json!({})), None, "{error}");
        }
    }

    #[test]
    fn a_missing_module_is_a_missing_file() {
        assert_eq!(missing_path("ModuleNotFoundError: No module named 'model'").unwrap(), "model.py");
    }
}
