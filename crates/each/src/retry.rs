//! Puts the cells of a job's row into the changes of its retry. The labels have the cells, but only the beginning of a line.

use std::collections::BTreeMap;

use api_types::chunk::Plan;
use api_types::csv::Row;
use api_types::{COLUMN_PREFIX, ITEM_LABEL, cells_of, has_word};
use protocol::{JobSpec, Warning, WarningCode};
use serde_json::Value;
use text::{quoted, safe};

use super::placeholders::Placeholders;
use super::{
    Fields, Items, PlaceholderFlags, Table, are_in, columns, line_as_code, per_item, replaced_in, script,
    texts,
};

/// Fields whose braces are never placeholders. The command line sends a script from a file as `payload_base64`.
const LITERAL_FIELDS: [&str; 6] =
    ["files", protocol::file_metadata::FIELD, "packages", "payload_base64", "stdin_base64", "private_env"];
/// The fields through which a program gets a cell.
const PASSED_FIELDS: [&str; 4] = ["payload", "args", "env", "workdir"];
/// What the messages of a submission suggest for `--replace`.
const USUAL_REPLACEMENT: &str = "@@";

/// What becomes of some changes for one job.
#[derive(Debug, Default)]
pub struct FilledChanges {
    /// The changed fields that had placeholders, with the job's cells in their place.
    pub fields: Fields,
    /// The columns whose cells are in these fields.
    columns: Vec<String>,
    /// About the first placeholder that stays, or cell that becomes code.
    warning: Option<Warning>,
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
        let mut typed = changes.clone();
        typed.retain(|name, _| !LITERAL_FIELDS.contains(&name.as_str()));
        // The folder of `--here` was not typed.
        if typed.get(protocol::workdir_id::FIELD).is_some_and(Value::is_string) {
            typed.remove("workdir");
        }
        typed.insert("class".into(), class.into());
        if let Some(row) = cells_of(&labels) {
            let (names, cells) = row.into_iter().unzip();
            let items = Items::Table(Table { names, rows: vec![Row { line: 1, cells }], is_grid: false });
            let placeholders = items.placeholders(&PlaceholderFlags::default());
            filled.keep_old_braces(&mut typed, old, &placeholders);
            if plan.is_some() {
                filled.keep(first_in(&typed, &placeholders), "the items of a chunk get the same changes");
            } else {
                filled.fill(&typed, class, &placeholders, &items);
                filled.check_command(changes, old, &placeholders, &items);
            }
            filled.check_other_forms(&typed, old, &items);
        } else if labels.contains_key(ITEM_LABEL) {
            // In Python, `{}` is mostly a dictionary.
            typed.retain(|name, _| name != "payload" || class != "python");
            // A `{}` of the old job is meant as text, unless that job has this warning too.
            if old.extensions.warnings.iter().all(|warning| warning.code != WarningCode::Placeholder.name()) {
                typed.retain(|name, _| !Placeholders::default().are_in(&field_text(old, name)));
            }
            let why = "a retry does not know the lines of a list; submit them again";
            filled.keep(typed.values().find_map(super::first_in_field), why);
        }
        filled
    }

    /// The warning for the retry `new` of `old`.
    #[must_use]
    pub fn warning(&self, old: &JobSpec, new: &JobSpec) -> Option<Warning> {
        self.warning.clone().or_else(|| self.lost_value(old, new))
    }

    /// Removes the fields that have a placeholder which the old job had there as text, as from a file or with `--replace`.
    fn keep_old_braces(&mut self, typed: &mut Fields, old: &JobSpec, placeholders: &Placeholders) {
        let is_python = typed["class"] == "python";
        for name in PASSED_FIELDS {
            let before = field_text(old, name);
            let now = typed.get(name).map(texts).unwrap_or_default().join("\n");
            let mut known = placeholders.used_in(&before);
            let Some(same) = known.find(|known| placeholders.used_in(&now).any(|used| used == *known)) else {
                continue;
            };
            // Python scripts have f-strings.
            if name != "payload" || !is_python {
                self.keep(
                    Some(same.to_string()),
                    "the old job had it so; if you mean the cell, write its value",
                );
            }
            typed.remove(name);
        }
    }

    fn fill(&mut self, typed: &Fields, class: &str, placeholders: &Placeholders, items: &Items) {
        let values = placeholders.values(items.cells(0), 1);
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
            if PASSED_FIELDS.contains(&name.as_str()) {
                let text = texts(value).join("\n");
                let used = items.names().iter().zip(placeholders.each_is_in(&text));
                self.columns.extend(used.filter(|(_, is_in)| *is_in).map(|(name, _)| name.clone()));
            }
        }
    }

    /// Warns if the arguments are a command that reads a cell as code.
    fn check_command(&mut self, changes: &Fields, old: &JobSpec, placeholders: &Placeholders, items: &Items) {
        let is_command = match changes.get("payload") {
            Some(payload) => payload == protocol::EXEC_SCRIPT,
            None => {
                !changes.contains_key("payload_base64") && *old.payload == *protocol::EXEC_SCRIPT.as_bytes()
            }
        };
        if !is_command || !self.fields.contains_key("args") {
            return;
        }
        let values = placeholders.values(items.cells(0), 1);
        if let Some(text) = line_as_code::warning_of_retry(&texts(&changes["args"]), placeholders, &values) {
            self.warning = Some(WarningCode::LineAsCode.with(text));
        }
    }

    /// Warns of what a submission would replace on request, or refuse.
    fn check_other_forms(&mut self, typed: &Fields, old: &JobSpec, items: &Items) {
        let flags = PlaceholderFlags { replace: Some(USUAL_REPLACEMENT.into()), replace_parts: false };
        let other = super::unreplaced_part(typed, items, &PlaceholderFlags::default())
            .or_else(|| first_in(typed, &items.placeholders(&flags)));
        self.keep(other, "a retry replaces only {NAME}");
        if self.warning.is_none()
            && let Items::Table(table) = items
        {
            let before = passed_text(old);
            let is_text = |word: &str| before.contains(&format!("{{{word}}}"));
            let unknown =
                columns::unknown_name(typed, table, !self.columns.is_empty(), &is_text, &mut Vec::new());
            self.warning =
                unknown.map(|text| WarningCode::Placeholder.with(format!("{text} The job gets it as text")));
        }
    }

    /// Warns if a changed job no longer gets a cell or the line that its labels show.
    fn lost_value(&self, old: &JobSpec, new: &JobSpec) -> Option<Warning> {
        if new.extensions.step.is_some() {
            return None;
        }
        let line = || Some(vec![(ITEM_LABEL.to_string(), new.labels.get(ITEM_LABEL)?.clone())]);
        let mut cells = cells_of(&new.labels).or_else(line)?;
        cells.retain(|(name, _)| !self.columns.contains(name));
        let (before, now) = (passed_text(old), passed_text(new));
        let (name, cell) = cells.iter().find(|(_, cell)| has_word(&before, cell) && !has_word(&now, cell))?;
        let prefix =
            if new.labels.contains_key(&format!("{COLUMN_PREFIX}{name}")) { COLUMN_PREFIX } else { "" };
        let text = format!(
            "the changed job no longer gets {name}={}, but the table of its batch still shows that; \
             --set-label {prefix}{name}=VALUE changes what it shows",
            quoted(cell)
        );
        Some(WarningCode::UnusedParameter.with(safe(&text)))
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

fn first_in(fields: &Fields, placeholders: &Placeholders) -> Option<String> {
    fields.values().flat_map(texts).find_map(|text| placeholders.used_in(text).next().map(String::from))
}

/// What a job has in one of the [`PASSED_FIELDS`]. Empty for another field.
fn field_text(job: &JobSpec, field: &str) -> String {
    match field {
        "payload" => String::from_utf8_lossy(&job.payload).into_owned(),
        "args" => job.args.join("\n"),
        "env" => job.env.values().cloned().collect::<Vec<_>>().join("\n"),
        "workdir" => job.extensions.workdir.clone().unwrap_or_default(),
        _ => String::new(),
    }
}

/// All text that a program gets, with the names of its inputs.
fn passed_text(job: &JobSpec) -> String {
    let mut all = Vec::from(PASSED_FIELDS.map(|field| field_text(job, field)));
    all.extend(job.extensions.input_names().map(String::from));
    all.join("\n")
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
        let FilledChanges { fields, warning, .. } = FilledChanges::of(changes.as_object().unwrap(), old);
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
            (json!({"workdir": "/a{n}", "workdir_id": "1"}), json!({})),
            (json!({"files": {"f": "{n}"}, "args": ["{print $1}", "a{}"]}), json!({})),
        ] {
            assert_eq!(filled(&of_row("fit"), &changes), (expected, String::new()));
        }
    }

    #[test]
    fn braces_that_the_old_job_had_stay() {
        let mut old = of_row("awk '{n}'");
        old.args = vec!["print(f'{n} {loss}')".into()];
        for changes in [json!({"payload": "gawk '{n}'"}), json!({"args": ["print(f'{n}!')"]})] {
            let (fields, warning) = filled(&old, &changes);
            assert!(fields == json!({}) && warning.contains("the old job had it so"), "{changes}: {warning}");
        }
        assert_eq!(filled(&old, &json!({"args": ["print(f'{loss}')"]})), (json!({}), String::new()));
        assert_eq!(
            filled(&old, &json!({"class": "python", "payload": "f'{n}'"})),
            (json!({}), String::new())
        );
        assert_eq!(filled(&old, &json!({"env": {"N": "{n}"}})).0, json!({"env": {"N": "7"}}));
    }

    #[test]
    fn a_cell_that_becomes_code_is_named() {
        let args = json!(["sh", "-c", "wc {file}"]);
        for (old, changes, is_named) in [
            ("fit '{file}'", json!({"payload": protocol::EXEC_SCRIPT, "args": args}), true),
            (protocol::EXEC_SCRIPT, json!({"args": args}), true),
            ("fit", json!({"args": args}), false),
        ] {
            assert_eq!(filled(&of_row(old), &changes).1.ends_with("[line-as-code]"), is_named, "{changes}");
        }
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
        assert!(filled(&of_row("fit"), &json!({"args": ["{fil}"]})).1.contains("did you mean {file}?"));
        assert!(filled(&of_row("fit"), &json!({"args": ["{}"]})).1.starts_with("{} is not a column"));
        assert_eq!(filled(&job(&json!({"class": "sh"})), &json!({"args": ["{}"]})).1, "");
    }

    #[test]
    fn a_cell_that_a_change_drops_is_named() {
        for (before, typed, is_named) in [
            ("fit 7", "fit", true),
            ("fit 7", "fit 170", true),
            ("fit 7", "fit --safe 7", false),
            ("fit 7", "fit v{n}", false),
            ("python7", "fit", false),
        ] {
            let old = of_row(before);
            let filled = FilledChanges::of(json!({"payload": typed}).as_object().unwrap(), &old);
            let new = of_row(filled.fields.get("payload").and_then(Value::as_str).unwrap_or(typed));
            let warning = filled.warning(&old, &new);
            assert_eq!(
                warning.is_some_and(|warning| warning.text.contains("no longer gets n=7")),
                is_named,
                "{typed}"
            );
        }
    }
}
