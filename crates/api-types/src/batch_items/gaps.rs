//! What the table of a batch lacks although its jobs have succeeded: values, and files that nobody has named.

use std::collections::{BTreeMap, BTreeSet};

use protocol::{Warning, WarningCode};

use super::{Item, ValueSource};

/// Most discarded files that are named.
const NAMED_FILES: usize = 10;

/// A succeeded item, as far as [`MissingValues`] needs it.
pub struct ValuesOfRow<'a> {
    /// The step of a pipeline, or empty. Only the items of one step are alike.
    pub step: &'a str,
    pub has_members: bool,
    /// Why its values were not read, or only in part.
    pub problem: Option<&'a str>,
}

/// Counts the succeeded items whose values are missing.
#[derive(Debug, Default)]
pub struct MissingValues {
    steps: BTreeMap<String, StepRows>,
    unread: Rows,
}

#[derive(Debug, Default)]
struct StepRows {
    has_values: bool,
    empty: Rows,
}

/// A number of rows, with a text about the first one.
#[derive(Debug, Default)]
struct Rows {
    count: u64,
    first: Option<String>,
}

impl Rows {
    fn add(&mut self, text: impl FnOnce() -> String) {
        self.count += 1;
        self.first.get_or_insert_with(text);
    }
}

impl MissingValues {
    /// Adds a succeeded item other than the final job. `name` stands for it in the message.
    pub fn add(&mut self, row: &ValuesOfRow<'_>, source: &ValueSource, name: impl FnOnce() -> String) {
        let step = self.steps.entry(row.step.to_string()).or_default();
        step.has_values |= row.has_members;
        if let Some(problem) = row.problem {
            self.unread.add(|| format!("in {}, {problem}", name()));
        } else if !row.has_members {
            let cause = match source {
                ValueSource::Output => "the output does not end with a JSON object",
                ValueSource::File(_) => "the file is missing or has no values",
            };
            step.empty.add(|| format!("in {}, {cause}", name()));
        }
    }

    /// The message. An item without any values counts only if another one has some.
    #[must_use]
    pub fn text(&self) -> Option<String> {
        let mut all = vec![&self.unread];
        all.extend(self.steps.values().filter(|step| step.has_values).map(|step| &step.empty));
        let first = all.iter().find_map(|rows| rows.first.as_ref())?;
        let count: u64 = all.iter().map(|rows| rows.count).sum();
        Some(format!("values are missing in {}: {first}", text::counted(count, "row")))
    }
}

/// Collects the files that were deleted with the folders of succeeded items, unless an item has named its results.
#[derive(Debug, Default)]
pub struct DiscardedFiles {
    names: BTreeSet<String>,
    has_results: bool,
}

impl DiscardedFiles {
    /// Adds an item that was read as a whole.
    pub fn add(&mut self, item: &Item) {
        let job = &item.job;
        if !job.has_succeeded() {
            return;
        }
        let Some(result) = &job.result else { return };
        self.has_results |=
            item.files_in.is_some() || result.files.as_ref().is_some_and(|files| !files.is_empty());
        let has_warning =
            job.warnings.iter().any(|warning| warning.code == WarningCode::FilesDiscarded.name());
        // The Python client has a warning of its own, and the steps of a pipeline leave files on purpose.
        if !has_warning && !job.is_python_call() && job.step().is_none() {
            self.add_names(&result.left_behind);
        }
    }

    /// Adds names that a node has collected.
    pub fn add_names(&mut self, names: &[String]) {
        for name in names {
            if self.names.len() < NAMED_FILES && !protocol::warning::is_cache(name) {
                self.names.insert(name.clone());
            }
        }
    }

    /// Whether further items could change little.
    #[must_use]
    pub fn is_decided(&self) -> bool {
        self.has_results || !self.names.is_empty()
    }

    #[must_use]
    pub fn names(self) -> Vec<String> {
        if self.has_results { Vec::new() } else { self.names.into_iter().collect() }
    }

    /// The value of `--output` that keeps this file. One such as `model-1.pt` may have another name in each job.
    #[must_use]
    pub fn output_for(name: &str) -> String {
        let (folder, file) = name.split_at(name.rfind('/').map_or(0, |at| at + 1));
        match file.rsplit_once('.') {
            Some((stem, extension)) if !stem.chars().all(char::is_alphabetic) => {
                format!("{folder}*.{extension}")
            }
            _ => name.to_string(),
        }
    }

    /// The warning about such names.
    #[must_use]
    pub fn warning(names: &[String]) -> Option<Warning> {
        let first = text::quoted(&Self::output_for(names.first()?));
        Some(WarningCode::FilesDiscarded.with(text::safe(&format!(
            "the jobs have no result files, and their folders were deleted with {}; --output {first} keeps such files",
            names.join(", ")
        ))))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_row_without_values_counts_if_a_similar_one_has_some() {
        let text = |rows: &[(&str, bool, Option<&str>)]| {
            let mut missing = MissingValues::default();
            for (number, &(step, has_members, problem)) in rows.iter().enumerate() {
                missing.add(&ValuesOfRow { step, has_members, problem }, &ValueSource::Output, || {
                    number.to_string()
                });
            }
            missing.text()
        };
        assert_eq!(text(&[("", false, None), ("", false, None)]), None);
        assert_eq!(text(&[("split", false, None), ("fit", true, None)]), None);
        assert!(text(&[("", false, None), ("", true, None)]).unwrap().contains("1 row: in 0, the output"));
        let mixed = [("", false, None), ("", true, None), ("", false, Some("too long"))];
        assert!(text(&mixed).unwrap().ends_with("2 rows: in 2, too long"));
    }

    #[test]
    fn discarded_files_are_named_unless_a_job_has_results() {
        let names = |jobs: &[Value]| {
            let mut discarded = DiscardedFiles::default();
            for job in jobs {
                discarded.add(&Item::of_job(serde_json::from_value(job.clone()).unwrap(), 1));
            }
            discarded.names()
        };
        let saves = json!({"state": "succeeded", "result": {"left_behind": ["model.pt", "nltk_data"]}});
        let fails = json!({"state": "failed", "result": {"left_behind": ["core"]}});
        let keeps = json!({"state": "succeeded", "result": {"files": [{"name": "a"}]}});
        assert_eq!(names(&[saves.clone(), fails, saves.clone()]), ["model.pt"]);
        assert_eq!(names(&[saves, keeps]), [""; 0]);
        let of_grid = json!({"state": "succeeded", "labels": {"columns": "step", "step": "1"}, "result": {"left_behind": ["m-1.pt"]}});
        assert!(
            DiscardedFiles::warning(&names(&[of_grid]))
                .unwrap()
                .text
                .ends_with("--output '*.pt' keeps such files")
        );
    }
}
