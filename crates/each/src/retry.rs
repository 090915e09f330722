//! Puts the cells of a job's row into the changes of its retry. The labels have the cells, but only the beginning of a line.

use std::collections::BTreeMap;

use api_types::chunk::Plan;
use api_types::csv::Row;
use api_types::{ITEM_LABEL, cells_of};
use protocol::{JobSpec, Warning, WarningCode};
use serde_json::Value;
use text::{quoted, safe};

use super::placeholders::Placeholders;
use super::{
    Fields, Items, PlaceholderFlags, Table, are_in, line_as_code, per_item, replaced_in, script, texts,
};

/// Fields whose braces are never placeholders. The command line sends a script from a file as `payload_base64`.
const LITERAL_FIELDS: [&str; 6] =
    ["files", protocol::file_metadata::FIELD, "packages", "payload_base64", "stdin_base64", "private_env"];
/// What the messages of a submission suggest for `--replace`.
const USUAL_REPLACEMENT: &str = "@@";

/// What becomes of some changes for one job.
#[derive(Debug, Default)]
pub struct FilledChanges {
    /// The changed fields that had placeholders, with the job's cells in their place.
    pub fields: Fields,
    /// About the first placeholder that stays, or cell that becomes code.
    pub warning: Option<Warning>,
}

impl FilledChanges {
    /// `changes` are meant for the retry of `old`. The command line fills the script of a pipeline's step.
    #[must_use]
    pub fn of(changes: &Fields, old: &JobSpec) -> Self {
        let mut filled = Self::default();
        if old.extensions.step.is_some() {
            return filled;
        }
        let plan = Plan::parse(&old.payload);
        let labels = labels(changes, old, plan.as_ref());
        let class = changes.get("class").and_then(Value::as_str).unwrap_or(&old.class);
        if let Some(row) = cells_of(&labels) {
            let (names, cells) = row.into_iter().unzip();
            let items = Items::Table(Table { names, rows: vec![Row { line: 1, cells }], is_grid: false });
            let placeholders = items.placeholders(&PlaceholderFlags::default());
            let typed = typed_fields(changes, old, &placeholders);
            if plan.is_some() {
                filled.keep(first_in(&typed, &placeholders), "the items of a chunk get the same changes");
            } else {
                filled.fill(&typed, class, &placeholders, items.cells(0));
            }
            let flags = PlaceholderFlags { replace: Some(USUAL_REPLACEMENT.into()), replace_parts: false };
            let other = super::unreplaced_part(&typed, &items, &PlaceholderFlags::default())
                .or_else(|| first_in(&typed, &items.placeholders(&flags)));
            filled.keep(other, "a retry replaces only {NAME}");
        } else if labels.contains_key(ITEM_LABEL) {
            let mut typed = typed_fields(changes, old, &Placeholders::default());
            // In Python, `{}` is mostly a dictionary.
            typed.retain(|name, _| name != "payload" || class != "python");
            let why = "a retry does not know the lines of a list; submit them again";
            filled.keep(typed.values().find_map(super::first_in_field), why);
        }
        filled
    }

    fn fill(&mut self, typed: &Fields, class: &str, placeholders: &Placeholders, cells: &[String]) {
        let values = placeholders.values(cells, 1);
        for (name, value) in typed.iter().filter(|(_, value)| are_in(placeholders, value)) {
            let new = match (name.as_str(), value) {
                ("payload", Value::String(text)) if ["sh", "python"].contains(&class) => {
                    // Released clients and the form send a file like typed text, and Python has `{name}` in its f-strings.
                    let mut filled = None;
                    if script::is_shell(class, text) {
                        filled = script::fill(class, text, placeholders, &values).ok();
                    }
                    let Some(script) = filled else {
                        let first = placeholders.used_in(text).next().map(String::from);
                        self.keep(
                            first,
                            "a retry cannot put it into this script safely; pass it as an argument",
                        );
                        continue;
                    };
                    script.into()
                }
                ("outputs", _) => per_item::patterns(value, placeholders, &values),
                _ => replaced_in(value, placeholders, &values),
            };
            self.fields.insert(name.clone(), new);
        }
        if let Some(text) = line_as_code::warning_of_retry(typed, placeholders, &values) {
            self.warning = Some(WarningCode::LineAsCode.with(text));
        }
    }

    fn keep(&mut self, placeholder: Option<String>, why: &str) {
        if self.warning.is_none()
            && let Some(placeholder) = placeholder
        {
            let text = format!("the job gets {} as text, because {why}", safe(&placeholder));
            self.warning = Some(WarningCode::Placeholder.with(text));
        }
    }
}

/// The labels of the new job, or of the first item of a chunk.
fn labels(changes: &Fields, old: &JobSpec, plan: Option<&Plan>) -> BTreeMap<String, String> {
    let mut labels = old.labels.clone();
    if let Some(item) = plan.and_then(|plan| plan.items.first()) {
        labels.extend(item.labels.clone());
    }
    for (name, value) in changes.get("labels").and_then(Value::as_object).into_iter().flatten() {
        if let Some(text) = value.as_str().filter(|text| !text.contains('{')) {
            labels.insert(name.clone(), text.to_string());
        }
    }
    labels
}

/// The changes that can have placeholders. A script has none if the old one had such braces, as a script from a file may.
fn typed_fields(changes: &Fields, old: &JobSpec, placeholders: &Placeholders) -> Fields {
    let was_warned =
        old.extensions.warnings.iter().any(|warning| warning.code == WarningCode::Placeholder.name());
    let keeps_braces = !was_warned && placeholders.are_in(&String::from_utf8_lossy(&old.payload));
    let mut typed = Fields::new();
    for (name, value) in changes {
        if !LITERAL_FIELDS.contains(&name.as_str()) && !(name == "payload" && keeps_braces) {
            typed.insert(name.clone(), value.clone());
        }
    }
    typed
}

fn first_in(fields: &Fields, placeholders: &Placeholders) -> Option<String> {
    fields.values().flat_map(texts).find_map(|text| placeholders.used_in(text).next().map(String::from))
}

/// Warns if a changed job no longer gets a cell or the line that its labels show.
#[must_use]
pub fn lost_value(old: &JobSpec, new: &JobSpec) -> Option<Warning> {
    if new.extensions.step.is_some() {
        return None;
    }
    let line = || Some(vec![(ITEM_LABEL.to_string(), new.labels.get(ITEM_LABEL)?.clone())]);
    let cells = cells_of(&new.labels).or_else(line)?;
    let (name, cell) = cells.iter().find(|(_, cell)| has_text(old, cell) && !has_text(new, cell))?;
    let text = format!(
        "the changed job no longer gets {name}={}, but the table of its batch still shows that; --set-label changes what it shows",
        quoted(cell)
    );
    Some(WarningCode::UnusedParameter.with(safe(&text)))
}

fn has_text(job: &JobSpec, text: &str) -> bool {
    let mut words = job.args.iter().chain(job.env.values()).chain(&job.extensions.workdir);
    words.any(|word| word.contains(text))
        || job.extensions.input_names().any(|name| name.contains(text))
        || String::from_utf8_lossy(&job.payload).contains(text)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn job(fields: &Value) -> JobSpec {
        protocol::submit::parse(fields.as_object().unwrap(), 0).unwrap()
    }

    fn of_row(payload: &str) -> JobSpec {
        job(
            &json!({"class": "sh", "payload": payload, "labels": {"columns": "n,file", "n": "7", "file": "a[1]; b"}}),
        )
    }

    fn filled(old: &JobSpec, changes: &Value) -> (Value, String) {
        let FilledChanges { fields, warning } = FilledChanges::of(changes.as_object().unwrap(), old);
        (
            fields.into(),
            warning.map(|warning| format!("{} [{}]", warning.text, warning.code)).unwrap_or_default(),
        )
    }

    #[test]
    fn changes_get_the_cells_as_a_submission_does() {
        for (changes, expected) in [
            (json!({"args": ["{file}", "${n}"], "timeout": "1s"}), json!({"args": ["a[1]; b", "${n}"]})),
            (
                json!({"payload": "fit {n} {file}"}),
                json!({"payload": "EACH_2='a[1]; b'; fit 7 \"${EACH_2}\""}),
            ),
            (json!({"outputs": ["{file}.pt"]}), json!({"outputs": [r"a\[1]; b.pt"]})),
            (json!({"env": {"N": "{n}"}, "labels": {"n": "8"}}), json!({"env": {"N": "8"}})),
            (json!({"files": {"f": "{n}"}, "args": ["{print $1}", "{}"]}), json!({})),
        ] {
            assert_eq!(filled(&of_row("fit"), &changes), (expected, String::new()));
        }
        let of_file = of_row("awk '{n}'");
        assert_eq!(filled(&of_file, &json!({"payload": "gawk '{n}'"})), (json!({}), String::new()));
    }

    #[test]
    fn a_placeholder_that_stays_is_named() {
        let of_list = job(&json!({"class": "sh", "labels": {"item": "a"}}));
        for (old, changes, named) in [
            (of_row("fit"), json!({"payload": "eval {file}"}), "{file}"),
            (of_row("fit"), json!({"class": "python", "payload": "print({n})"}), "{n}"),
            (of_row("fit"), json!({"args": ["{file.}"]}), "{file.}"),
            (of_row("fit"), json!({"args": ["@@n@@"]}), "@@n@@"),
            (of_list, json!({"args": ["gzip", "{}"]}), "{}"),
        ] {
            let (fields, warning) = filled(&old, &changes);
            assert!(
                fields == json!({}) && warning.starts_with(&format!("the job gets {named} as")),
                "{changes}: {warning}"
            );
        }
        let as_code = json!({"payload": protocol::EXEC_SCRIPT, "args": ["sh", "-c", "wc {file}"]});
        assert!(filled(&of_row("fit"), &as_code).1.ends_with("[line-as-code]"));
        assert_eq!(filled(&job(&json!({"class": "sh"})), &json!({"args": ["{}"]})).1, "");
    }

    #[test]
    fn a_cell_that_a_change_drops_is_named() {
        assert!(lost_value(&of_row("fit 7"), &of_row("fit")).unwrap().text.contains("no longer gets n=7"));
        assert_eq!(lost_value(&of_row("fit 7"), &of_row("fit --safe 7")), None);
    }
}
