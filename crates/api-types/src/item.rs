//! What tells the jobs of a batch apart: the line, file or row of a table that each was made of.

use std::collections::BTreeMap;

pub use protocol::item::LABEL as ITEM_LABEL;

use crate::{Job, csv};

/// The label that lists the labels of a job's columns in their order, as a row of CSV.
pub const COLUMNS_LABEL: &str = "columns";
/// Stands before the label of a column whose name has another meaning as a label.
pub const COLUMN_PREFIX: &str = "column.";

/// The names and cells of the row that a job with these labels was made of. `None` if it was not made of a table.
#[must_use]
pub fn cells_of(labels: &BTreeMap<String, String>) -> Option<Vec<(String, String)>> {
    let order = csv::Reader::new(labels.get(COLUMNS_LABEL)?, ',').row().ok()??;
    let cell = |label: &String| {
        Some((label.strip_prefix(COLUMN_PREFIX).unwrap_or(label).to_string(), labels.get(label)?.clone()))
    };
    order.cells.iter().map(cell).collect()
}

impl Job {
    /// The name of its step in a pipeline. A table or grid may have a column `step` too.
    #[must_use]
    pub fn step(&self) -> Option<&String> {
        if self.labels.contains_key(COLUMNS_LABEL) {
            return None;
        }
        self.labels.get("step")
    }

    /// Its line or file, or its row as `rate=0.1 seed=7`.
    #[must_use]
    pub fn item(&self) -> Option<String> {
        let Some(cells) = cells_of(&self.labels) else { return self.labels.get(ITEM_LABEL).cloned() };
        Some(cells.iter().map(|(name, cell)| format!("{name}={cell}")).collect::<Vec<_>>().join(" "))
    }

    /// Its name and its item, for people. `None` if it has neither.
    #[must_use]
    pub fn title(&self) -> Option<String> {
        let Some(name) = self.labels.get("name") else { return self.item() };
        let rest: Vec<String> = match cells_of(&self.labels) {
            Some(cells) if cells.iter().all(|(_, cell)| has_word(name, cell)) => Vec::new(),
            Some(cells) => {
                let others = cells.iter().filter(|(column, cell)| column != "name" || cell != name);
                others.map(|(column, cell)| format!("{column}={cell}")).collect()
            }
            None => self.item().into_iter().filter(|item| !has_word(name, item)).collect(),
        };
        Some(rest.iter().fold(name.clone(), |title, part| format!("{title} {part}")))
    }
}

/// Whether `word` stands in the text without a letter or digit beside it.
#[must_use]
pub fn has_word(text: &str, word: &str) -> bool {
    text.match_indices(word).any(|(at, _)| {
        !text[..at].ends_with(char::is_alphanumeric)
            && !text[at + word.len()..].starts_with(char::is_alphanumeric)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_title_has_the_item_once() {
        for (labels, title) in [
            (json!({}), None),
            (json!({"name": "render"}), Some("render")),
            (json!({"item": "a b"}), Some("a b")),
            (json!({"name": "render", "item": "e"}), Some("render e")),
            (json!({"name": "frame 7", "item": "7"}), Some("frame 7")),
            (
                json!({"name": "fit", "columns": "z,column.name", "z": "1", "column.name": "x"}),
                Some("fit z=1 name=x"),
            ),
            (json!({"name": "x", "columns": "name,z", "z": "1"}), Some("x z=1")),
            (json!({"name": "of 1", "columns": "z", "z": "1"}), Some("of 1")),
        ] {
            let job: Job = serde_json::from_value(json!({"labels": labels})).unwrap();
            assert_eq!(job.title().as_deref(), title);
        }
    }
}
