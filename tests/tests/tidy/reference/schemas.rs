//! Reads `openapi.json`, and puts its schemas into words.

use serde_json::Value;
use tests::reference::link;
use tests::source::root;

/// The schemas that `job-fields.md` describes, each with its heading there.
pub const OF_JOBS: [(&str, &str); 3] =
    [("JobFields", "fields"), ("RetryFields", "retry"), ("SharedLimits", "limits")];

/// From the file, and not as it is compiled in, so that a run that writes it need not build again.
pub fn description() -> Value {
    let text = std::fs::read_to_string(root().join("crates/api-types/openapi.json"));
    serde_json::from_str(&text.expect("the description can be read")).expect("JSON")
}

/// The items of a list, or none if it is absent.
pub fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The members of an object, or none if it is absent.
pub fn members(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

/// A text, or an empty one if it is absent.
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The description of a schema or parameter in one line.
pub fn meaning(described: &Value) -> String {
    text(&described["description"]).replace('\n', " ")
}

/// The type of a schema in words, without null. Other schemas are links that work on `http.md`.
pub fn type_of(schema: &Value) -> String {
    if let Some(path) = schema["$ref"].as_str() {
        let name = path.rsplit('/').next().unwrap_or_default();
        return match OF_JOBS.iter().find(|(of_job, _)| *of_job == name) {
            Some((_, heading)) => format!("[{name}](job-fields.md#{heading})"),
            None => link(name, name),
        };
    }
    let mut choices: Vec<String> = items(&schema["anyOf"]).iter().map(type_of).collect();
    match &schema["type"] {
        Value::String(name) => choices.push(named_type(name, schema)),
        names => choices.extend(items(names).iter().map(|name| named_type(text(name), schema))),
    }
    if choices.is_empty() {
        return "any".to_string();
    }
    choices.retain(|choice| !choice.is_empty());
    choices.join(" or ")
}

fn named_type(name: &str, schema: &Value) -> String {
    match name {
        "null" => String::new(),
        "array" => format!("list of {}", type_of(&schema["items"])),
        "object" if schema["additionalProperties"].is_object() => {
            format!("map of {}", type_of(&schema["additionalProperties"]))
        }
        "object" if schema["properties"].is_object() => {
            let names: Vec<&str> = members(&schema["properties"]).map(|(name, _)| name.as_str()).collect();
            format!("`{{{}}}`", names.join(", "))
        }
        other => other.to_string(),
    }
}

pub fn is_nullable(schema: &Value) -> bool {
    let has_null_choice = items(&schema["anyOf"]).iter().any(|choice| choice["type"] == "null");
    has_null_choice || items(&schema["type"]).iter().any(|name| name == "null")
}

/// The head of a table of [`field_row`]s.
pub const FIELD_COLUMNS: [&str; 4] = ["Field", "Type", "Meaning", "Default"];

/// The row of a field. A last sentence `Default: ….` of its description gets a column of its own.
pub fn field_row(name: &str, field: &Value, kind: String) -> [String; 4] {
    let whole = meaning(field);
    let (meaning, default) = whole.split_once(" Default: ").unwrap_or((&whole, ""));
    [format!("`{name}`"), kind, meaning.to_string(), default.trim_end_matches('.').to_string()]
}
