//! Input files of a job, and the output files that belong to its result.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use base64::Engine as _;
use bytes::Bytes;
use serde_json::Value;

use super::reader::FieldReader;
use crate::file_metadata::{self, FileMetadata};
use crate::job::JobSpec;
use crate::job_extensions::JobExtensions;
use crate::limits::{FILE_NAME_BYTES, JOB_FILES, STORED_FILES, WORKDIR_BYTES};
use crate::stored_file::{FileKind, FileSum, StoredFile, TOP_FOLDER};

/// Whether this is a valid name of a file below the folder of an attempt: parts joined by `/`, none of them empty,
/// `.` or `..`, without control characters.
#[must_use]
pub fn is_file_name(name: &str) -> bool {
    let is_word = |word: &str| !matches!(word, "" | "." | "..");
    name.len() <= FILE_NAME_BYTES && !name.chars().any(char::is_control) && name.split('/').all(is_word)
}

/// The error text for an invalid name.
pub(super) fn no_name() -> String {
    format!(
        "must be named by at most {FILE_NAME_BYTES} bytes: a path below its folder, without a / in front, .., or control characters"
    )
}

impl FieldReader<'_> {
    /// Reads `files`. Standard input is read before.
    pub(super) fn files(&mut self, job: &mut JobExtensions) {
        let Some(value) = self.get("files") else { return };
        let is_inline = |file: &&Value| file.get("file").is_none() && file.get("archive").is_none();
        let (object, limit, detail) = match value.as_object() {
            Some(object) if object.values().filter(is_inline).count() <= JOB_FILES => {
                (Some(object).filter(|object| object.len() <= STORED_FILES), STORED_FILES, "")
            }
            _ => (None, JOB_FILES, " with base64"),
        };
        let Some(object) = object else {
            let detail = format!("must be an object of at most {limit} names{detail}");
            return self.add_error("files", detail, Some(limit as u64));
        };
        for (name, value) in object {
            let field = format!("files.{name}");
            if !is_file_name(name) && (name != TOP_FOLDER || value.get("archive").is_none()) {
                self.add_error(&field, no_name(), Some(FILE_NAME_BYTES as u64));
            } else if is_inline(&value) {
                self.inline_file(name, value, job);
            } else {
                job.stored_files.extend(self.stored_file(&field, name, value));
            }
        }
        // A name cannot be both a file and the folder of another file.
        let is_file = |name: &str| object.get(name).is_some_and(|file| file.get("archive").is_none());
        let mut folders = object.keys().flat_map(|name| name.match_indices('/').map(|(at, _)| &name[..at]));
        if let Some(name) = folders.find(|folder| is_file(folder)) {
            self.add_error(&format!("files.{name}"), "is also the folder of another one".to_string(), None);
        }
        job.executables.sort();
        job.stored_files.sort_by(|one, other| one.name.cmp(&other.name));
    }

    /// Reads `file_metadata`, after `files`. That of other names is ignored, so that a file can be removed from a job by itself.
    pub(super) fn file_metadata(&mut self, job: &mut JobExtensions) {
        let Some(value) = self.get(file_metadata::FIELD) else { return };
        let Some(object) = value.as_object().filter(|object| object.len() <= STORED_FILES) else {
            let detail = format!("must be an object of at most {STORED_FILES} names");
            return self.add_error(file_metadata::FIELD, detail, Some(STORED_FILES as u64));
        };
        for (name, value) in object {
            let Some(file) = self.get("files").and_then(|files| files.get(name)) else { continue };
            let Some((metadata, entries)) = given_metadata(value) else {
                let detail = r#"must be like {"mode": "644", "mtime": "1767225600.5"}, for a folder also with "entries": "sha256:…""#;
                self.add_error(&format!("{}.{name}", file_metadata::FIELD), detail.to_string(), None);
                continue;
            };
            job.file_metadata.insert(name.clone(), metadata);
            let stored = |sum| StoredFile { name: name.clone(), kind: FileKind::Metadata, sum, bytes: 0 };
            job.stored_files.extend(entries.filter(|_| file.get("archive").is_some()).map(stored));
        }
        job.stored_files.sort_by(|one, other| one.name.cmp(&other.name));
    }

    fn inline_file(&mut self, name: &str, value: &Value, job: &mut JobExtensions) {
        let decode = |text: &str| base64::engine::general_purpose::STANDARD.decode(text.as_bytes());
        let detail = match given_file(value).map(|(text, is_executable)| (decode(text), is_executable)) {
            Some((Ok(bytes), is_executable)) => {
                job.executables.extend(is_executable.then(|| name.to_string()));
                job.files.insert(name.to_string(), Bytes::from(bytes));
                return;
            }
            Some((Err(_), _)) => "must be base64 (RFC 4648, with padding)",
            None => {
                "must be base64, or {\"base64\": \"…\", \"executable\": true}, or {\"file\": \"sha256:…\"}"
            }
        };
        self.add_error(&format!("files.{name}"), detail.to_string(), None);
    }

    /// Reads `{"file": …}` or `{"archive": …}`. `bytes` is allowed, because answers have it, but the stored content counts.
    fn stored_file(&mut self, field: &str, name: &str, value: &Value) -> Option<StoredFile> {
        let (member, kind) = match (value.get("archive"), value.get("executable")) {
            (Some(_), _) => ("archive", FileKind::Archive),
            (None, Some(Value::Bool(true))) => ("file", FileKind::Executable),
            (None, _) => ("file", FileKind::Plain),
        };
        let is_known = |(other, value): (&String, &Value)| {
            other == member
                || other == "bytes"
                || (other == "executable" && member == "file" && value.is_boolean())
        };
        let sum = value[member].as_str().unwrap_or_default().parse::<FileSum>();
        let detail = match sum {
            _ if !value.as_object().is_some_and(|members| members.iter().all(is_known)) => {
                "must be {\"file\": \"sha256:…\"}, also with \"executable\": true, or {\"archive\": \"sha256:…\"}".to_string()
            }
            Ok(sum) => return Some(StoredFile { name: name.to_string(), kind, sum, bytes: 0 }),
            Err(_) if value[member] == super::HIDDEN_VALUE => {
                "is hidden, because it was read from somebody else's job".to_string()
            }
            Err(error) => error.to_string(),
        };
        self.add_error(field, detail, None);
        None
    }

    /// Reads `stdin`: text, base64, or a stored file.
    pub(super) fn stdin(&mut self, job: &mut JobSpec) {
        let Some(stored) = self.get("stdin").filter(|stdin| stdin.get("file").is_some()) else {
            job.stdin = self.bytes("stdin", "stdin_base64");
            return;
        };
        if self.get("stdin_base64").is_some() {
            self.add_error("stdin_base64", "cannot be given together with stdin".to_string(), None);
        }
        let file = self.stored_file("stdin", "", stored);
        job.extensions.stored_files.extend(file.map(|file| StoredFile { kind: FileKind::Stdin, ..file }));
    }

    /// Reads `workdir`: an existing folder on the node that the program runs in.
    pub(super) fn workdir(&mut self) -> Option<String> {
        let folder = self.text("workdir")?;
        if !folder.starts_with('/') || folder.len() > WORKDIR_BYTES || folder.contains('\0') {
            let detail =
                format!("must be the whole path of a folder, from / on, in at most {WORKDIR_BYTES} bytes");
            self.add_error("workdir", detail, Some(WORKDIR_BYTES as u64));
            return None;
        }
        if self.get("files").is_some() {
            let detail = "cannot be given together with files: these are laid into a folder of the job's own";
            self.add_error("workdir", detail.to_string(), None);
        }
        Some(folder)
    }

    /// Reads `outputs`: the files, folders and patterns that belong to the result.
    pub(super) fn outputs(&mut self) -> Vec<String> {
        let names: Option<Vec<String>> = match self.get("outputs") {
            None => return Vec::new(),
            Some(value) => value
                .as_array()
                .filter(|items| items.len() <= JOB_FILES)
                .and_then(|items| items.iter().map(|item| item.as_str().map(ToString::to_string)).collect()),
        };
        let Some(mut names) = names else {
            let limit = JOB_FILES as u64;
            self.add_error("outputs", format!("must be a list of at most {limit} names"), Some(limit));
            return Vec::new();
        };
        for (index, name) in names.iter_mut().enumerate() {
            if name.len() > 1 && name.ends_with('/') {
                name.pop();
            }
            // `{//}` is a placeholder in a pipeline.
            if !is_file_name(&name.replace("{//}", "{..}")) {
                self.add_error(&format!("outputs[{index}]"), no_name(), Some(FILE_NAME_BYTES as u64));
            }
        }
        names.sort();
        names.dedup();
        names
    }
}

/// Reads a file's base64 text and whether it is executable: `"…"`, or `{"base64": "…", "executable": true}`.
fn given_file(value: &Value) -> Option<(&str, bool)> {
    if let Some(text) = value.as_str() {
        return Some((text, false));
    }
    let object = value.as_object()?;
    let is_known = object.keys().all(|name| matches!(name.as_str(), "base64" | "executable"));
    let is_executable = object.get("executable").map_or(Some(false), Value::as_bool)?;
    let text = object.get("base64")?.as_str()?;
    is_known.then_some((text, is_executable))
}

/// Reads mode and time of an input, and the sum of those of its entries.
fn given_metadata(value: &Value) -> Option<(FileMetadata, Option<FileSum>)> {
    let is_known = value
        .as_object()?
        .keys()
        .all(|name| matches!(name.as_str(), "mode" | "mtime" | "entries" | "entries_bytes"));
    let entries =
        value.get("entries").map(|sum| sum.as_str().unwrap_or_default().parse()).transpose().ok()?;
    let metadata = FileMetadata::parse(value["mode"].as_str()?, value["mtime"].as_str()?)?;
    is_known.then_some((metadata, entries))
}
