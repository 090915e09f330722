//! Templates for the bodies of calls: JSON whose texts hold names in double braces, such as `{{job.class}}`. Values are filled in
//! after the JSON was parsed, so whatever they contain stays text.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use serde_json::Value;

use crate::limits::WEBHOOK_NAMES;

/// The names that a template for the end of a job may hold. `job.labels.NAME` is the label `NAME`.
pub const JOB_NAMES: &[&str] = &[
    "event",
    "delivery",
    "id",
    "text",
    "log",
    "url",
    "job.id",
    "job.name",
    "job.class",
    "job.state",
    "job.reason",
    "job.error",
    "job.exit_code",
    "job.output",
    "job.stderr",
    "job.node",
    "job.attempts",
    "job.submitter",
    "job.submitted_at",
    "job.started_at",
    "job.finished_at",
    "job.duration",
];

/// The names that a template for the end of a batch may hold.
pub const BATCH_NAMES: &[&str] = &[
    "event",
    "delivery",
    "id",
    "text",
    "log",
    "url",
    "batch.id",
    "batch.name",
    "batch.state",
    "batch.round",
    "batch.total",
    "batch.succeeded",
    "batch.failed",
    "batch.cancelled",
    "batch.duration",
];

/// Begins the name of a label.
pub const LABELS: &str = "job.labels.";

/// Checks that a template holds only these names: [`JOB_NAMES`] or [`BATCH_NAMES`].
///
/// # Errors
/// What is wrong, in words.
pub fn check(template: &Value, known: &[&str]) -> Result<(), String> {
    let has_labels = known.contains(&"job.id");
    let mut names = 0;
    for_each_text(template, &mut |text| {
        for part in parts(text) {
            let Part::Name(name) = part? else { continue };
            names += 1;
            let is_label = has_labels && name.strip_prefix(LABELS).is_some_and(|label| !label.is_empty());
            if !is_label && !known.contains(&name) {
                let shown: String = name.chars().take(100).collect();
                let near = crate::submit::nearest(&shown, known.iter().copied());
                let hint = near.map_or_else(String::new, |near| format!("; did you mean {near}?"));
                return Err(format!("holds {{{{{shown}}}}}, which is not a known placeholder{hint}"));
            }
        }
        Ok(())
    })?;
    if names > WEBHOOK_NAMES {
        return Err(format!("holds {names} values, the limit is {WEBHOOK_NAMES}"));
    }
    Ok(())
}

/// Replaces each name by its value.
pub fn fill(template: &mut Value, value: &dyn Fn(&str) -> String) {
    match template {
        Value::String(text) if text.contains("{{") => {
            let filled: String = parts(text)
                .map(|part| match part {
                    Ok(Part::Text(text)) => text.to_string(),
                    Ok(Part::Name(name)) => value(name),
                    Err(_) => String::new(),
                })
                .collect();
            *text = filled;
        }
        Value::Array(items) => items.iter_mut().for_each(|item| fill(item, value)),
        Value::Object(members) => members.values_mut().for_each(|member| fill(member, value)),
        _ => {}
    }
}

fn for_each_text(value: &Value, see: &mut dyn FnMut(&str) -> Result<(), String>) -> Result<(), String> {
    match value {
        Value::String(text) => see(text),
        Value::Array(items) => items.iter().try_for_each(|item| for_each_text(item, see)),
        Value::Object(members) => members.values().try_for_each(|member| for_each_text(member, see)),
        _ => Ok(()),
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part<'a> {
    Text(&'a str),
    Name(&'a str),
}

/// The parts of a text, in order. An error ends them.
fn parts(text: &str) -> impl Iterator<Item = Result<Part<'_>, String>> {
    let mut parts = Vec::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("{{") {
        parts.push(Ok(Part::Text(before)));
        let Some((name, behind)) = after.split_once("}}") else {
            parts.push(Err("holds {{ without }}".to_string()));
            return parts.into_iter();
        };
        parts.push(Ok(Part::Name(name.trim())));
        rest = behind;
    }
    parts.push(Ok(Part::Text(rest)));
    parts.into_iter()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn values_stay_text_whatever_they_contain() {
        let mut template = json!({"a": ["{{id}}: {{ text }}!", 5, null], "{{id}}": {"b": "x"}});
        assert_eq!(check(&template, JOB_NAMES), Ok(()));
        fill(&mut template, &|name| format!("<{name}\"}}{{{{id}}}}>"));
        let expected = json!({"a": ["<id\"}{{id}}>: <text\"}{{id}}>!", 5, null], "{{id}}": {"b": "x"}});
        assert_eq!(template, expected);
    }

    #[test]
    fn unknown_names_are_refused() {
        for (template, error) in [
            (
                json!({"a": ["{{job.clas}}"]}),
                "holds {{job.clas}}, which is not a known placeholder; did you mean job.class?",
            ),
            (json!("{{job.labels.}}"), "holds {{job.labels.}}, which is not a known placeholder"),
            (json!("{{}}"), "holds {{}}, which is not a known placeholder"),
            (json!("{{id"), "holds {{ without }}"),
            (json!("{{id}}".repeat(WEBHOOK_NAMES + 1)), "holds 101 values, the limit is 100"),
        ] {
            let found = check(&template, JOB_NAMES).expect_err("an error");
            assert!(found.starts_with(error), "{found}");
        }
        assert_eq!(check(&json!({"a": "{{job.labels.team}} }} {x}"}), JOB_NAMES), Ok(()));
        assert!(check(&json!("{{job.labels.team}}"), BATCH_NAMES).is_err());
    }
}
