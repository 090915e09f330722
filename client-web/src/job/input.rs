//! What a job was submitted with: payload, files and further fields.

use serde_json::{Map, Value};

use crate::limits::PAYLOAD_CHARS;
use crate::{screen, text};

/// Fields that the page shows in another place, or that only the nodes need.
const SHOWN: [&str; 11] = [
    protocol::workdir_id::FIELD,
    protocol::client_shell::FIELD,
    "class",
    "payload",
    "payload_base64",
    "labels",
    "submitter",
    "priority",
    "files",
    "file_metadata",
    "after",
];
/// Fields that are part of the input, with their words. All others are details.
const INPUTS: [(&str, &str); 12] = [
    ("args", "Arguments"),
    ("env", "Environment"),
    ("stdin", "Standard input"),
    ("stdin_base64", "Standard input (base64)"),
    ("exclude", "Left out of folders"),
    ("workdir", "Runs in"),
    ("packages", "Packages"),
    ("nodes", "Only on nodes"),
    ("exclude_nodes", "Not on nodes"),
    ("requires", "Requires"),
    ("input_from", "Files from"),
    ("outputs", "Result files"),
];
/// Words for details whose names do not say enough.
const DETAILS: [(&str, &str); 4] = [
    ("timeout", "Time limit"),
    ("max_attempts", "Max attempts"),
    ("max_lost", "Max lost attempts"),
    ("cpu", "Cores"),
];

#[derive(Default)]
pub(super) struct Input {
    /// HTML. `None` if it is not text.
    pub(super) payload: Option<String>,
    pub(super) is_payload_cut: bool,
    /// Whether `payload` is a command with its arguments, which a wrapper starts.
    pub(super) is_command: bool,
    /// That command, or a shell script of one line without arguments.
    pub(super) line: Option<String>,
    /// Name and size.
    pub(super) files: Vec<(String, String)>,
    /// Word and value.
    pub(super) fields: Vec<(String, String)>,
    pub(super) details: Vec<(String, String)>,
}

impl Input {
    /// Unless `is_whole`, long texts are cut.
    pub(super) fn new(payload: &[u8], fields: &Map<String, Value>, is_whole: bool) -> Self {
        let is_command = payload == protocol::EXEC_SCRIPT.as_bytes();
        let payload = if is_command {
            let args = fields.get("args").and_then(Value::as_array).into_iter().flatten();
            args.filter_map(Value::as_str).map(::text::quoted).collect::<Vec<_>>().join(" ")
        } else {
            api_types::typed_script(&String::from_utf8_lossy(payload))
        };
        let shown = if is_whole { payload.clone() } else { text::cut(&payload, PAYLOAD_CHARS) };
        let value =
            |value: &Value| if is_whole { screen::line(&words(value)) } else { text::excerpt(&words(value)) };
        let input = |(name, word): &(&str, &str)| {
            let field = fields.get(*name).filter(|_| !is_command || *name != "args")?;
            let shown = if *name == "packages" { screen::line(&packages(field)) } else { value(field) };
            Some((word.to_string(), shown))
        };
        let detail = |name: &str, field: &Value| match field.as_u64().filter(|_| name == "memory") {
            Some(bytes) => text::bytes(bytes),
            None => value(field),
        };
        let is_detail = |name: &str| !SHOWN.contains(&name) && INPUTS.iter().all(|(input, _)| *input != name);
        let details = fields.iter().filter(|(name, _)| is_detail(name));
        let is_line = fields.get("class").is_some_and(|class| class == "sh")
            && !fields.contains_key("args")
            && payload.lines().count() == 1;
        Self {
            is_command,
            line: (is_command || is_line).then(|| text::excerpt(&payload)),
            is_payload_cut: shown != payload,
            payload: text::is_text(&shown).then(|| screen::html(&shown)),
            files: fields.get("files").and_then(Value::as_object).into_iter().flatten().map(file).collect(),
            fields: INPUTS.iter().filter_map(input).collect(),
            details: details.map(|(name, field)| (detail_word(name), detail(name, field))).collect(),
        }
    }
}

fn file((name, content): (&String, &Value)) -> (String, String) {
    let base64 = content.as_str().or(content["base64"].as_str()).unwrap_or_default();
    (
        name.clone(),
        text::bytes(content["bytes"].as_u64().unwrap_or(base64.trim_end_matches('=').len() as u64 * 3 / 4)),
    )
}

fn packages(field: &Value) -> String {
    let lines = field["requirements"].as_array().into_iter().flatten().filter_map(Value::as_str);
    protocol::packages::summary(lines, field["python"].as_str())
}

fn detail_word(name: &str) -> String {
    match DETAILS.iter().find(|(detail, _)| *detail == name) {
        Some((_, word)) => word.to_string(),
        None => super::outcome::capital(&name.replace('_', " ")),
    }
}

fn words(value: &Value) -> String {
    let quoted = |value: &Value| match value.as_str() {
        Some(text) if !text.is_empty() && !text.contains(char::is_whitespace) => text.to_string(),
        None if let Some(job) = value["job"].as_str() => value["pattern"]
            .as_str()
            .filter(|pattern| !pattern.is_empty())
            .map_or(job.into(), |pattern| format!("{job}:{pattern}")),
        _ => value.to_string(),
    };
    match value {
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(quoted).collect::<Vec<_>>().join(" "),
        Value::Object(map) => {
            map.iter().map(|(key, value)| format!("{key}={}", quoted(value))).collect::<Vec<_>>().join(" ")
        }
        value => value.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_command_is_shown_as_it_was_typed() {
        let fields = json!({"args": ["grep", "-c", "a b"], "workdir": "/lab", "workdir_id": "AAAA"});
        let input = Input::new(protocol::EXEC_SCRIPT.as_bytes(), fields.as_object().unwrap(), false);
        assert_eq!(input.payload, Some(screen::html("grep -c 'a b'")));
        assert_eq!((input.fields, input.details), (vec![("Runs in".into(), "/lab".into())], Vec::new()));
    }
}
