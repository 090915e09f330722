//! What a job of `--each` has of its line or row beside the replaced text: its own inputs, patterns in which the item is literal, and
//! the label that lists show.

use std::collections::HashMap;

use api_types::{JobFields, to_json};
use protocol::WarningCode;
use protocol::item;
use protocol::limits::{BATCH_BODY_BYTES, HEADERS_BYTES, LABELS};
use serde_json::{Value, json};

use super::placeholders::Placeholders;
use super::{Items, PlaceholderFlags, check_size};
use crate::client::Client;
use crate::exit::Failure;
use crate::output::safe;
use crate::submission::files::inputs::{Input, Uploads};
use crate::warnings;

/// Longest label of a line.
const LABEL_BYTES: usize = 200;
/// A batch that would be larger gets no such labels, so that they never make it too large.
const LABELLED_BYTES: usize = BATCH_BODY_BYTES / 4 * 3;

/// What the placeholders stand for in each job.
pub(crate) struct PerItem {
    placeholders: Placeholders,
    values: Vec<Vec<String>>,
}

impl PerItem {
    pub(crate) fn new(items: &Items, flags: &PlaceholderFlags) -> Self {
        let placeholders = items.placeholders(flags);
        let values = match items {
            Items::Lines(lines) => {
                lines.iter().zip(1..).map(|(line, number)| placeholders.values(&[line], number)).collect()
            }
            Items::Table(table) => table
                .rows
                .iter()
                .zip(1..)
                .map(|(row, number)| placeholders.values(&row.cells, number))
                .collect(),
        };
        Self { placeholders, values }
    }

    pub(crate) fn is_in(&self, text: &str) -> bool {
        self.placeholders.are_in(text)
    }

    fn jobs<'a>(&'a self, batch: &'a mut Value) -> impl Iterator<Item = (&'a mut Value, &'a Vec<String>)> {
        batch["jobs"].as_array_mut().into_iter().flatten().zip(&self.values)
    }

    /// Gives each job the files that these paths name for its item, and sends them. Nothing is sent if one is missing.
    pub(crate) async fn add_inputs(
        &self,
        client: &Client,
        paths: &[String],
        excluded: &[String],
        batch: &mut Value,
    ) -> Result<(), Failure> {
        let (mut inputs, mut renamed) = (Vec::new(), None);
        for (index, values) in self.values.iter().enumerate() {
            for path in paths.iter().map(|path| self.placeholders.replaced(path, values)) {
                let input = Input::of(&path)?;
                if path.starts_with('/') || path.starts_with("../") {
                    renamed.get_or_insert_with(|| {
                        format!("--input {path} is {} in the job's folder", input.name)
                    });
                }
                inputs.push((index, path, input));
            }
        }
        renamed.inspect(|warning| warnings::warn(WarningCode::InputRenamed, warning));
        // Many rows of a table may name one file.
        let (mut uploads, mut known) = (Uploads::new(Some(client)), HashMap::new());
        for (index, path, input) in inputs {
            if !known.contains_key(&path) {
                let mut own = JobFields::default();
                uploads.add(vec![input], excluded, &mut own).await?;
                uploads.send_if_many().await?;
                known.insert(path.clone(), own);
            }
            let (job, own) = (&mut batch["jobs"][index], &known[&path]);
            for (name, file) in own.files.iter().map(|(name, file)| (name, to_json(file))) {
                if job["files"].get(name).is_some_and(|other| *other != file) {
                    return Err(Failure::usage(safe(&format!(
                        "--input {path} and another input would both be {name} in the job's folder"
                    ))));
                }
                job["files"][name] = file;
            }
            own.file_metadata
                .iter()
                .for_each(|(name, metadata)| job["file_metadata"][name] = to_json(metadata));
        }
        check_size(batch["jobs"].as_array().map_or(&[], Vec::as_slice))?;
        uploads.finish().await.map(drop)
    }

    /// Sets `outputs` or `input_from` of each job, so that `take[1].wav` matches only itself.
    pub(crate) fn set_patterns(&self, field: &str, template: Option<&Value>, batch: &mut Value) {
        let Some(Value::Array(template)) = template else { return };
        for (job, values) in self.jobs(batch) {
            let mut entries = template.clone();
            for entry in &mut entries {
                if let Some(Value::String(pattern)) =
                    if field == "outputs" { Some(entry) } else { entry.get_mut("pattern") }
                {
                    // A comma would end an alternative, as in `{{}.a,b}`.
                    let comma = if pattern.contains(',') { r"\," } else { "," };
                    let escaped: Vec<String> =
                        values.iter().map(|value| item::escape(value).replace(',', comma)).collect();
                    // As `find` prints paths, and as `{//}` names the top folder.
                    *pattern = self
                        .placeholders
                        .replaced(pattern, &escaped)
                        .trim_start_matches("./")
                        .replace("/./", "/");
                }
            }
            job[field] = entries.into();
        }
    }

    /// Labels each job with its line, if it has room for that. The cells of a table are labels already.
    pub(crate) fn add_labels(&self, batch: &mut Value) {
        let label = |values: &[String]| match &values[0] {
            line if line.len() <= LABEL_BYTES => json!(line),
            line => {
                let kept = line
                    .char_indices()
                    .take_while(|(at, c)| at + c.len_utf8() + '…'.len_utf8() <= LABEL_BYTES);
                json!(kept.map(|(_, c)| c).chain(['…']).collect::<String>())
            }
        };
        let bytes = |values: &Vec<String>| json!({"labels": {item::LABEL: label(values)}}).to_string().len();
        if self.placeholders.are_columns()
            || batch.to_string().len() + self.values.iter().map(bytes).sum::<usize>() > LABELLED_BYTES
        {
            return;
        }
        for (job, values) in self.jobs(batch) {
            let used: usize =
                ["env", "args", "requires", "labels"].iter().map(|field| job[field].to_string().len()).sum();
            let is_free = job["labels"]
                .as_object()
                .is_none_or(|own| own.len() < LABELS && !own.contains_key(item::LABEL));
            if is_free && used + bytes(values) <= HEADERS_BYTES {
                job["labels"][item::LABEL] = label(values);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_label_of_a_line_is_short_and_takes_nothing_from_the_job() {
        let label = |line: &str, job: Value| {
            let mut batch = json!({"jobs": [job]});
            PerItem::new(&Items::Lines(vec![line.to_string()]), &PlaceholderFlags::default())
                .add_labels(&mut batch);
            batch["jobs"][0]["labels"]["item"].clone()
        };
        assert_eq!(label(&"ä".repeat(101), json!({})), "ä".repeat(98) + "…");
        assert_eq!(label("a", json!({"labels": {"item": "own"}})), "own");
        let labels: Value = (0..LABELS).map(|number| (number.to_string(), "")).collect();
        for full in [
            json!({"labels": labels}),
            json!({"args": ["x".repeat(HEADERS_BYTES)]}),
            json!({"payload": "x".repeat(LABELLED_BYTES)}),
        ] {
            assert_eq!(label("a", full), Value::Null);
        }
    }
}
