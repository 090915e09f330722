//! Reads who is told how a job ended: `webhook`.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;

use serde_json::{Map, Value, json};

use super::ErrorCode;
use super::reader::FieldReader;
use super::{FieldError, suggestion};
use crate::job::states::JobState;
use crate::limits::{WEBHOOK_BODY_BYTES, WEBHOOK_URL_BYTES, WEBHOOKS};
use crate::webhook::{HIDDEN_PATH, Webhook, template};

const MEMBERS: [&str; 3] = ["url", "on", "body"];
/// The ends that a webhook can choose.
const ENDS: [JobState; 3] = [JobState::Succeeded, JobState::Failed, JobState::Cancelled];

impl FieldReader<'_> {
    pub(super) fn webhooks(&mut self) -> Vec<Arc<Webhook>> {
        match self.get("webhook").map(|value| parse_webhooks(value, template::JOB_NAMES)) {
            None => Vec::new(),
            Some(Ok(webhooks)) => webhooks,
            Some(Err(errors)) => {
                errors.into_iter().for_each(|error| self.add_error(&error.field, error.detail, error.limit));
                Vec::new()
            }
        }
    }
}

/// Parses the value of a field `webhook`: an address, an object, or a list of both. Templates may hold these names
/// ([`template`]).
///
/// # Errors
/// All errors found, each with its field.
pub fn parse_webhooks(value: &Value, names: &[&str]) -> Result<Vec<Arc<Webhook>>, Vec<FieldError>> {
    let mut errors = Vec::new();
    let webhooks = match value {
        Value::Array(items) if items.len() > WEBHOOKS => {
            let detail = format!("has {} addresses, the limit is {WEBHOOKS}", items.len());
            errors.push(FieldError {
                field: "webhook".to_string(),
                detail,
                limit: Some(WEBHOOKS as u64),
                code: None,
            });
            Vec::new()
        }
        Value::Array(items) => {
            let items = items.iter().enumerate();
            items
                .filter_map(|(index, item)| one(&format!("webhook[{index}]"), item, names, &mut errors))
                .collect()
        }
        item => one("webhook", item, names, &mut errors).into_iter().collect(),
    };
    if errors.is_empty() { Ok(webhooks) } else { Err(errors) }
}

/// Parses one webhook. `None` after an error.
fn one(field: &str, value: &Value, names: &[&str], errors: &mut Vec<FieldError>) -> Option<Arc<Webhook>> {
    if value.get("url").unwrap_or(value).as_str().is_some_and(|url| url.ends_with(HIDDEN_PATH)) {
        let detail = "is shortened, as addresses are shown: give the whole one";
        errors.push(FieldError::new(field, detail).with_code(ErrorCode::ShortenedAddress));
        return None;
    }
    let mut add_error = |field: String, detail: String, limit: Option<usize>| {
        errors.push(FieldError { field, detail, limit: limit.map(|limit| limit as u64), code: None });
    };
    let none = Map::new();
    let (url, members) = match value {
        Value::String(url) => (Some(url), &none),
        Value::Object(members) => {
            let url = members
                .get("url")
                .and_then(|url| if let Value::String(url) = url { Some(url) } else { None });
            (url, members)
        }
        _ => (None, &none),
    };
    for name in members.keys().filter(|name| !MEMBERS.contains(&name.as_str())) {
        let name: String = name.chars().take(100).collect();
        let hint = suggestion(&name, MEMBERS);
        add_error(format!("{field}.{name}"), format!("is not a field of a webhook{hint}"), None);
    }
    let Some(url) = url else {
        add_error(field.to_string(), "must be an address, or an object with url".to_string(), None);
        return None;
    };
    let is_valid = check_url(url).map_err(|(detail, limit)| add_error(field.to_string(), detail, limit));
    let on = on(members.get("on")).map_err(|detail| add_error(format!("{field}.on"), detail, None));
    let body = body(members.get("body"), names)
        .map_err(|(detail, limit)| add_error(format!("{field}.body"), detail, limit));
    is_valid.ok()?;
    Some(Arc::new(Webhook { url: url.clone(), on: on.ok()?, body: body.ok()? }))
}

/// Checks what can be seen without knowing which hosts are allowed.
fn check_url(url: &str) -> Result<(), (String, Option<usize>)> {
    let wrong = |detail: &str| Err((detail.to_string(), None));
    if url.len() > WEBHOOK_URL_BYTES {
        let detail = format!("has {} bytes, the limit is {WEBHOOK_URL_BYTES}", url.len());
        return Err((detail, Some(WEBHOOK_URL_BYTES)));
    }
    let rest = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"));
    let is_plain = url.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\');
    let authority = rest.and_then(|rest| rest.split(['/', '?', '#']).next()).unwrap_or_default();
    if authority.is_empty() || !is_plain {
        return wrong("must be an address that begins with https:// or http://, in ASCII and without spaces");
    }
    if authority.contains('@') {
        return wrong("must not hold a user name or a password");
    }
    Ok(())
}

fn on(value: Option<&Value>) -> Result<Vec<JobState>, String> {
    let names = match value {
        None | Some(Value::Null) => return Ok(Vec::new()),
        Some(Value::Array(names)) => names.as_slice(),
        Some(name) => core::slice::from_ref(name),
    };
    let known = |name: &Value| ENDS.into_iter().find(|end| name.as_str() == Some(end.name()));
    let mut ends: Vec<JobState> = names.iter().filter_map(known).collect();
    if ends.len() != names.len() || ends.is_empty() {
        return Err("must be a list of succeeded, failed and cancelled".to_string());
    }
    ends.sort_unstable();
    ends.dedup();
    Ok(ends)
}

fn body(value: Option<&Value>, names: &[&str]) -> Result<Option<String>, (String, Option<usize>)> {
    let template = match value {
        None | Some(Value::Null) => return Ok(None),
        Some(template @ (Value::Object(_) | Value::Array(_))) => template,
        Some(_) => {
            return Err(("must be a JSON object or a list, the template of the body".to_string(), None));
        }
    };
    template::check(template, names).map_err(|detail| (detail, None))?;
    let text = template.to_string();
    if text.len() > WEBHOOK_BODY_BYTES {
        let detail = format!("has {} bytes, the limit is {WEBHOOK_BODY_BYTES}", text.len());
        return Err((detail, Some(WEBHOOK_BODY_BYTES)));
    }
    Ok(Some(text))
}

/// Writes webhooks as [`parse_webhooks`] reads them, except for the secret part of their addresses.
#[must_use]
pub fn shown_webhooks(webhooks: &[Arc<Webhook>]) -> Value {
    let shown = |webhook: &Arc<Webhook>| {
        let mut members = Map::new();
        members.insert("url".to_string(), json!(webhook.shown_url()));
        if !webhook.on.is_empty() {
            members.insert("on".to_string(), webhook.on.iter().map(|end| end.name()).collect());
        }
        if let Some(body) = &webhook.body {
            members.insert("body".to_string(), serde_json::from_str(body).unwrap_or_default());
        }
        Value::Object(members)
    };
    webhooks.iter().map(shown).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn errors(value: &Value) -> Vec<String> {
        let errors = parse_webhooks(value, template::JOB_NAMES).expect_err("an error");
        errors.into_iter().map(|error| format!("{}: {}", error.field, error.detail)).collect()
    }

    #[test]
    fn a_webhook_is_an_address_or_an_object() {
        let url = "https://hooks.example.org/a?b=c";
        let whole =
            json!({"url": url, "on": ["failed", "cancelled", "failed"], "body": {"text": "{{job.class}}"}});
        let webhooks = parse_webhooks(&json!([url, whole]), template::JOB_NAMES).expect("both are right");
        assert_eq!((webhooks[0].url.as_str(), webhooks[0].on.len(), &webhooks[0].body), (url, 0, &None));
        assert_eq!(webhooks[1].on, [JobState::Failed, JobState::Cancelled]);
        assert_eq!(webhooks[1].body.as_deref(), Some(r#"{"text":"{{job.class}}"}"#));
        assert_eq!(
            parse_webhooks(&json!({"url": url, "on": "failed"}), template::JOB_NAMES).expect("one")[0].on,
            [JobState::Failed]
        );
        assert_eq!(parse_webhooks(&json!([]), template::JOB_NAMES), Ok(Vec::new()));
    }

    #[test]
    fn every_fault_is_named_with_its_field() {
        for (value, expected) in [
            (json!(5), "webhook: must be an address, or an object with url"),
            (json!([{"on": ["failed"]}]), "webhook[0]: must be an address"),
            (json!("ftp://a"), "webhook: must be an address that begins with https://"),
            (json!("https:///a"), "webhook: must be an address that begins with https://"),
            (json!("https://a b"), "webhook: must be an address that begins with https://"),
            (json!("https://a\\@b"), "webhook: must be an address that begins with https://"),
            (json!("https://me:pw@a"), "webhook: must not hold a user name"),
            (json!("https://a/…"), "webhook: is shortened"),
            (
                json!(format!("https://a/{}", "b".repeat(WEBHOOK_URL_BYTES))),
                "webhook: has 2010 bytes, the limit is 2000",
            ),
            (json!({"url": "https://a", "on": ["ended"]}), "webhook.on: must be a list"),
            (json!({"url": "https://a", "on": []}), "webhook.on: must be a list"),
            (json!({"url": "https://a", "body": "x"}), "webhook.body: must be a JSON object"),
            (json!({"url": "https://a", "body": {"a": "{{b}}"}}), "webhook.body: holds {{b}}"),
            (
                json!({"url": "https://a", "bodi": {}}),
                "webhook.bodi: is not a field of a webhook; did you mean body?",
            ),
            (json!(alloc::vec!["https://a"; WEBHOOKS + 1]), "webhook: has 5 addresses, the limit is 4"),
        ] {
            let found = errors(&value);
            assert!(found.len() == 1 && found[0].starts_with(expected), "{value}: {found:?}");
        }
    }

    #[test]
    fn a_shown_webhook_hides_its_path_and_nothing_else() {
        let given = json!([{"url": "https://a.b/secret", "on": ["failed"], "body": {"a": 1}}]);
        let shown = shown_webhooks(&parse_webhooks(&given, template::JOB_NAMES).expect("it is right"));
        assert_eq!(shown, json!([{"url": "https://a.b/…", "on": ["failed"], "body": {"a": 1}}]));
        assert_eq!(errors(&shown), ["webhook[0]: is shortened, as addresses are shown: give the whole one"]);
    }
}
