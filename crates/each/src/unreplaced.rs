//! Finds placeholders in a step of a pipeline that nothing will replace.

use serde_json::{Map, Value};

use super::placeholders::Placeholders;
use super::{script, shell, texts};

/// Keys in which a step with `each` has placeholders.
const REPLACED: [&str; 6] = ["run", "args", "env", "labels", "outputs", "needs"];
/// Words that show a program with placeholders of its own.
const OWN_BRACES: [&str; 8] = ["-exec", "-execdir", "xargs", "parallel", "fd", "fdfind", "jq", "--each"];

/// A placeholder that stays as it is written.
pub struct Unreplaced {
    /// The key of the step that has it.
    pub key: String,
    /// What the user is told.
    pub detail: String,
    /// Otherwise the braces may be meant as they are.
    pub is_error: bool,
}

/// At most one for each key of the step.
pub fn unreplaced(step: &Map<String, Value>) -> Vec<Unreplaced> {
    let class = step.get("class").and_then(Value::as_str).unwrap_or("sh");
    let of_key = |(key, value): (&String, &Value)| {
        let (detail, is_error) = texts(value).into_iter().find_map(|text| match key.as_str() {
            "run" if !script::is_shell(class, text) => None,
            _ if step.contains_key("each") => with_each(key, text),
            _ => without_each(key, text),
        })?;
        Some(Unreplaced { key: key.clone(), detail, is_error })
    };
    step.iter().filter_map(of_key).collect()
}

fn with_each(key: &str, text: &str) -> Option<(String, bool)> {
    if REPLACED.contains(&key) {
        let detail = "{#} is not replaced, because items have no numbers; {/} is the name of the item";
        return text.replace("${#}", "").contains("{#}").then(|| (detail.to_string(), !has_own_braces(text)));
    }
    let used = first_in(text)?;
    match key {
        "stdin" => Some((
            format!("{used} is not replaced here; to read the item, write `< {{}}` in run"),
            text.trim() == used,
        )),
        _ => Some((format!("{used} is replaced only in {}", REPLACED.join(", ")), false)),
    }
}

fn without_each(key: &str, text: &str) -> Option<(String, bool)> {
    let detail = format!("{} stands for an item only in a step with each", first_in(text)?);
    match key {
        "outputs" | "needs" => Some((detail, true)),
        "args" | "env" | "labels" => Some((detail, false)),
        "run" if has_bare_placeholder(text) => {
            Some((detail + "; if you mean the braces, put them in single quotes", false))
        }
        _ => None,
    }
}

/// The first placeholder of a step in any text of a field.
pub fn first_in_field(value: &Value) -> Option<String> {
    texts(value).into_iter().find_map(first_in)
}

/// An empty object within JSON is no placeholder.
fn first_in(text: &str) -> Option<String> {
    let is_json = text.trim() != "{}" && text.parse::<Value>().is_ok();
    Placeholders::of_step().used_in(text).next().filter(|_| !is_json).map(String::from)
}

fn has_own_braces(script: &str) -> bool {
    script.split(|c: char| c.is_whitespace() || "|(/".contains(c)).any(|word| OWN_BRACES.contains(&word))
}

/// Whether one stands in a word of the shell, outside single quotes and code for other programs.
fn has_bare_placeholder(script: &str) -> bool {
    let filled = shell::with_references(script, &Placeholders::of_step()).unwrap_or_default();
    !has_own_braces(script) && filled.match_indices("\"${EACH").any(|(at, _)| !filled[..at].ends_with('\''))
}
