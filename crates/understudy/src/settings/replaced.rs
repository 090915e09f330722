//! Finds the settings of a file that the flags of a node replace.

use std::path::Path;

use figment::Figment;
use figment::providers::{Format as _, Toml};
use serde_json::Value;

use super::node_rows::NodeRows;
use super::row::{Row, Table as _};
use super::values::text_of;

/// The keys of the file to which these arguments give another value, each with that value. The node reports an invalid file.
pub(crate) fn replaced_by_flags<'a>(file: &Path, args: &'a [String]) -> Vec<(&'static str, &'a str)> {
    let settings = Figment::from(Toml::string(&text_of(file).unwrap_or_default()));
    let replaced = |row: &'static Row| {
        let flag = format!("--{}", row.flags.first()?.get_long()?);
        let next = args.get(args.iter().position(|word| *word == flag)? + 1);
        let given = next.filter(|word| !word.starts_with("--")).map_or("true", String::as_str);
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), String::from);
        let is_kept = match settings.extract_inner(row.key).ok()? {
            // Tables are merged.
            Value::Object(_) => true,
            Value::Array(items) => {
                items.len() == given.split(',').count()
                    && given.split(',').all(|one| items.iter().any(|item| item == one))
            }
            value => text(&value) == given,
        };
        (!is_kept).then_some((row.key, given))
    };
    NodeRows::rows().into_iter().filter_map(replaced).collect()
}
