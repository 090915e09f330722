//! Warns before a retry if an input was edited here: the new job gets the content that the old one had.

use std::fs::{self, File};
use std::path::Path;

use api_types::{InputFile, JobFields};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use file_store::archive::{self, EntryKind};
use file_store::{Hasher, metadata, sum_of};
use protocol::stored_file::{TOP_FOLDER, is_within};
use protocol::{FileSum, JobState, WarningCode};
use serde_json::{Map, Value};

use crate::requests::client::Client;
use crate::selection::Selection;
use crate::terminal::output::quoted;
use crate::terminal::warnings;

/// Of so many named jobs the inputs are compared. Of a batch or a filter it is the newest job.
const COMPARED_JOBS: usize = 10;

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
            let text = format!(
                "{name} was edited here, but the retry gets it as it was; --input {} sends it again",
                quoted(name)
            );
            return warnings::warn(WarningCode::OldInput, text);
        }
    }
}

/// The first input that has changed in `here` since the submission. The top folder is left out, because results and logs change it too.
fn first_edited<'a>(here: &Path, job: &'a JobFields, submitted_ns: i128) -> Option<&'a str> {
    let is_newer = |path: &Path| {
        fs::metadata(path).is_ok_and(|found| i128::from(metadata::of(&found).mtime_ns) > submitted_ns)
    };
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
