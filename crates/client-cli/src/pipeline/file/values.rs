//! Gives the values of a pipeline's file the types that their keys need. YAML itself has only text here.

use protocol::submit::{FieldKind, field_kind};
use serde_json::{Value, json};

use super::{COMMA_HINT, PipelineFile};
use crate::pipeline::yaml::{Content, Entry, Node};

/// Keys of a step that are no fields of a job, and take a single value for a list of one.
const LISTS: [&str; 6] = ["inputs", "exclude", "needs", "retry.on", "retry.not_exit_codes", "webhook.on"];
/// Members of fields whose values are numbers.
const NUMBERS: [&str; 2] = ["limits.concurrency", "retry.not_exit_codes"];

impl PipelineFile {
    /// The value of a field. `key` is its path within a step, without indexes, and decides its type.
    pub(super) fn value(&mut self, node: &Node, field: &str, key: &str) -> Value {
        let is_item = field.ends_with(']');
        let is_list =
            LISTS.contains(&key) || matches!(field_kind(key), Some(FieldKind::List | FieldKind::Words));
        let outer = field_kind(key.split('.').next().unwrap_or(key));
        match &node.content {
            Content::Map(entries) => {
                for (before, entry) in entries.iter().zip(entries.iter().skip(1)) {
                    if entry.line == before.line && entry.value.is_empty() {
                        self.add_error(
                            &format!("{field}.{}", entry.key),
                            format!("has no value{COMMA_HINT}"),
                        );
                    }
                }
                self.note_keys(entries, |_, member| format!("{field}.{member}"));
                let member = |entry: &Entry| {
                    let field = format!("{field}.{}", entry.key);
                    (entry.key.clone(), self.value(&entry.value, &field, &format!("{key}.{}", entry.key)))
                };
                entries.iter().map(member).collect()
            }
            Content::List(items) => {
                let item = |(index, item): (usize, &Node)| {
                    let field = format!("{field}[{index}]");
                    self.lines.insert(field.clone(), item.line);
                    self.value(item, &field, key)
                };
                items.iter().enumerate().map(item).collect()
            }
            _ if node.is_null() && !matches!(outer, Some(FieldKind::Words | FieldKind::Pairs)) => Value::Null,
            Content::Scalar { text, is_plain } if is_list && !is_item => {
                json!([scalar(text, *is_plain, key)])
            }
            Content::Scalar { text, is_plain } => scalar(text, *is_plain, key),
        }
    }
}

/// Text, unless the key needs another type and the text is one of that.
fn scalar(text: &str, is_plain: bool, key: &str) -> Value {
    let kind = field_kind(key);
    let typed = match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" if kind == Some(FieldKind::Boolean) => Some(json!(true)),
        "false" | "no" | "off" if kind == Some(FieldKind::Boolean) => Some(json!(false)),
        _ if kind == Some(FieldKind::Number) || NUMBERS.contains(&key) => {
            text.parse::<i64>().ok().map(Value::from)
        }
        _ if is_plain
            && (key.starts_with("webhook.body")
                || key.starts_with("files.") && key.ends_with(".executable")) =>
        {
            text.parse().ok()
        }
        _ => None,
    };
    typed.unwrap_or_else(|| json!(text))
}
