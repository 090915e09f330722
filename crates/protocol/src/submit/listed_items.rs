//! `each` of a step as a list: values, and `{"file": NAME}` for those of the step's files that only one job gets.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use serde_json::{Value, json};

use super::reader::FieldReader;
use crate::item::fill_pattern;
use crate::job::JobSpec;
use crate::limits::{BATCH_JOBS, FILE_NAME_BYTES};
use crate::step::ListedItem;

impl FieldReader<'_> {
    /// Reads the items of a step whose other fields are `job`. Empty if `each` is no list.
    pub(super) fn listed_items(&mut self, job: &JobSpec) -> Vec<ListedItem> {
        let Some(Value::Array(listed)) = self.get("each") else { return Vec::new() };
        if !(1..=BATCH_JOBS).contains(&listed.len()) {
            self.add_error("each", format!("must have 1 to {BATCH_JOBS} items"), Some(BATCH_JOBS as u64));
            return Vec::new();
        }
        let (mut items, mut seen) = (Vec::new(), BTreeSet::new());
        for (index, value) in listed.iter().enumerate() {
            let detail = match self.listed_item(value, job) {
                Ok(item) if seen.insert(item.name.clone()) => {
                    items.push(item);
                    continue;
                }
                Ok(item) => format!("{:?} is listed twice", item.name),
                Err(detail) => detail,
            };
            self.add_error(&format!("each[{index}]"), detail, None);
            break;
        }
        items
    }

    fn listed_item(&self, value: &Value, job: &JobSpec) -> Result<ListedItem, String> {
        let file = value.as_object().filter(|members| members.len() == 1).and_then(|one| one.get("file"));
        let name = file.unwrap_or(value).as_str().unwrap_or_default();
        if !(1..=FILE_NAME_BYTES).contains(&name.len()) || name.contains(char::is_control) {
            return Err(format!("must be text of 1 to {FILE_NAME_BYTES} bytes, without control characters"));
        }
        let given = self.get("files").map_or(&Value::Null, |files| &files[name]);
        if file.is_some() && given.get("file").or(given.get("archive")).is_none() {
            return Err("must name a stored file or folder among the step's files".to_string());
        }
        let needs = job.extensions.step.iter().flat_map(|step| &step.needs);
        for pattern in needs.filter_map(|need| need.pattern.as_ref()).chain(&job.extensions.outputs) {
            if fill_pattern(pattern, name).split('/').any(|part| matches!(part, "" | "." | "..")) {
                return Err(format!("with {name:?}, {pattern} names something outside the job's folder"));
            }
        }
        Ok(ListedItem { name: name.to_string(), is_file: file.is_some() })
    }
}

/// The list that is read as these items.
pub(super) fn written(items: &[ListedItem]) -> Value {
    items
        .iter()
        .map(|item| if item.is_file { json!({"file": item.name}) } else { json!(item.name) })
        .collect()
}
