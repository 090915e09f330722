//! Warns before a retry if an input was edited here: the new job gets the content that the old one had.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use api_types::{InputFile, Job, JobFields};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use file_store::archive::{self, EntryKind};
use file_store::{Hasher, metadata, sum_of};
use protocol::stored_file::{TOP_FOLDER, is_within};
use protocol::{FileSum, JobState, WarningCode};
use serde_json::{Map, Value};

use crate::requests::client::Client;
use crate::results::download;
use crate::selection::Selection;
use crate::terminal::output::{quoted, safe};
use crate::terminal::warnings;

/// Of so many named jobs the inputs are compared. Of a batch or a filter it is the newest job.
const COMPARED_JOBS: usize = 10;
/// For a job with `--input .`: the most entries that are searched, the most newer files that are compared, and their largest size.
const SEARCHED_ENTRIES: usize = 5_000;
const COMPARED_FILES: usize = 20;
const COMPARED_BYTES: usize = 1 << 20;

/// Errors are left to the retry itself.
pub(super) async fn warn(client: &Client, jobs: &Selection, changes: &Map<String, Value>) {
    if changes.get("workdir").is_some_and(Value::is_string) {
        return;
    }
    let new: Vec<&String> =
        changes.get("files").and_then(Value::as_object).into_iter().flat_map(Map::keys).collect();
    let mut examples = Vec::new();
    for part in jobs.parts.iter().take(COMPARED_JOBS) {
        let Ok(()) = part.visit(client, &JobState::UNSUCCESSFUL, 1, |job| examples.push(job)).await else {
            return;
        };
    }
    for job in examples {
        let Ok(mut fields) = client.fields::<JobFields>(&job.id).await else {
            return;
        };
        let Ok(submitted) = job.submitted_at.parse::<jiff::Timestamp>() else { return };
        fields.files.retain(|name, _| !new.iter().any(|input| is_within(name, input)));
        if let Some(name) = first_edited(Path::new(""), &fields, submitted.as_nanosecond()) {
            return warn_of(name, name);
        }
        if fields.files.contains_key(TOP_FOLDER) {
            for name in newer_files(submitted.as_nanosecond()) {
                if !new.iter().any(|input| is_within(&name, input)) && differs(client, &job, &name).await {
                    return warn_of(&name, TOP_FOLDER);
                }
            }
        }
    }
}

fn warn_of(edited: &str, input: &str) {
    let text = format!(
        "{edited} was edited here, but the retry gets it as it was; --input {} sends it again",
        quoted(input)
    );
    warnings::warn(WarningCode::OldInput, safe(&text));
}

fn is_newer(path: &Path, submitted_ns: i128) -> bool {
    fs::metadata(path).is_ok_and(|found| i128::from(metadata::of(&found).mtime_ns) > submitted_ns)
}

/// The small files in and below the current folder that were written since the submission, those at the top first.
fn newer_files(submitted_ns: i128) -> Vec<String> {
    let mut names = Vec::new();
    let mut open = VecDeque::from([PathBuf::from(".")]);
    let mut left = SEARCHED_ENTRIES;
    while names.len() < COMPARED_FILES
        && let Some(path) = open.pop_front()
    {
        let Ok(found) = fs::symlink_metadata(&path) else { continue };
        if found.is_dir() {
            for entry in fs::read_dir(&path).into_iter().flatten().flatten().take(left) {
                left -= 1;
                if !entry.file_name().as_encoded_bytes().starts_with(b".") {
                    open.push_back(entry.path());
                }
            }
        } else if found.is_file() && found.len() <= COMPARED_BYTES as u64 && is_newer(&path, submitted_ns) {
            names.extend(path.to_str().and_then(|name| name.strip_prefix("./")).map(String::from));
        }
    }
    names
}

/// Whether the job got this file with other content. Results and logs that came here later are not among its inputs.
async fn differs(client: &Client, job: &Job, name: &str) -> bool {
    // The node would answer with a result of this name.
    let results = job.result.as_ref().and_then(|result| result.files.as_deref()).unwrap_or_default();
    if results.iter().any(|result| is_within(name, &result.name)) {
        return false;
    }
    let sent = download::beginning(client, &job.id, name, COMPARED_BYTES).await;
    sent.is_ok_and(|sent| sent.is_some_and(|sent| fs::read(name).is_ok_and(|local| local != sent)))
}

/// The first input that has changed in `here` since the submission. The top folder is left out, because results and logs change it too.
fn first_edited<'a>(here: &Path, job: &'a JobFields, submitted_ns: i128) -> Option<&'a str> {
    let is_newer = |path: &Path| is_newer(path, submitted_ns);
    for (name, input) in job.files.iter().filter(|(name, _)| *name != TOP_FOLDER) {
        let path = here.join(name);
        let is_edited = match input {
            InputFile::Archive { .. } => {
                let entries = archive::list(path.as_path(), |_, _| false).unwrap_or_default();
                let mut files = entries.iter().filter(|entry| matches!(entry.kind, EntryKind::File { .. }));
                files.any(|entry| is_newer(&path.join(&entry.path)))
            }
            _ => {
                path.is_file()
                    && is_newer(&path)
                    && local_sum(&path).is_some_and(|sum| Some(sum) != sent_sum(input))
            }
        };
        if is_edited {
            return Some(name);
        }
    }
    None
}

fn local_sum(path: &Path) -> Option<FileSum> {
    let (sum, _) = sum_of(&File::open(path).ok()?, |_| Ok(())).ok()?;
    Some(sum)
}

fn sent_sum(input: &InputFile) -> Option<FileSum> {
    match input {
        InputFile::Plain(base64) | InputFile::WithMode { base64, .. } => {
            Some(Hasher::digest(&STANDARD.decode(base64).ok()?))
        }
        InputFile::Stored { file, .. } => file.parse().ok(),
        InputFile::Archive { .. } => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_input_is_edited_if_it_is_newer_and_has_other_content() {
        let here = tempfile::tempdir().unwrap();
        let job = JobFields {
            files: [("a".to_string(), InputFile::Plain(STANDARD.encode("old")))].into(),
            ..JobFields::default()
        };
        assert_eq!(first_edited(here.path(), &job, 0), None, "the retry is typed in another folder");
        fs::write(here.path().join("a"), "old").unwrap();
        assert_eq!(first_edited(here.path(), &job, 0), None, "only touched");
        fs::write(here.path().join("a"), "new").unwrap();
        assert_eq!(first_edited(here.path(), &job, 0), Some("a"));
        assert_eq!(first_edited(here.path(), &job, i128::MAX), None, "another file of that name");
    }
}
