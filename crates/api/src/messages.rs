//! What the nodes publish about themselves, as far as this node has received it, and messages of local programs.

use std::collections::BTreeMap;

use axum::body::Body;
use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse, Response};
use http_service::{Problem, ProblemKind};
use node::pubsub::{self, MESSAGE_VALUE_BYTES, NAME_BYTES, PublishError, is_valid_name};
use protocol::submit::FieldError;
use serde_json::value::RawValue;

use super::limits::SMALL_BODY_BYTES;
use crate::context::ApiContext;
use crate::http::call::Call;
use crate::http::response::{Reply, with_age};
use crate::http::{body, response};

/// `GET /views`: all values, as `{node: {kind: value}}`.
pub(super) async fn all(context: ApiContext) -> Reply {
    Ok(json(context.node.handle.pubsub.page()))
}

/// `GET /views/{node}/{kind}`: one value and its age.
pub(super) async fn one(context: ApiContext, call: Call) -> Reply {
    let (node, kind) = (call.name(), call.rest());
    let name = if node == "self" { &context.node.settings.name } else { node };
    let Some(published) = context.node.handle.pubsub.one(name, kind) else {
        let (node, kind): (String, String) =
            (name.chars().take(200).collect(), kind.chars().take(200).collect());
        let detail = format!("this node has no {kind:?} of a node {node:?}");
        return Err(Problem::new(ProblemKind::NotFound, detail));
    };
    let age_ms = u64::try_from(published.age.as_millis()).unwrap_or(u64::MAX);
    Ok(with_age(json(published.value().to_string()), Some(age_ms)))
}

fn json(text: String) -> Response {
    ([(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))], text).into_response()
}

/// A message that a program wants to publish.
struct MessageJson {
    kind: String,
    name: String,
    value: Box<RawValue>,
}

/// `POST /messages`: publishes a message to the subscribers of this node.
pub(super) async fn post_message(context: ApiContext, call: Call, body: Body) -> Reply {
    let key = call.key()?;
    let bytes = body::read(call.headers(), body, "body", SMALL_BODY_BYTES).await?;
    // Only checks syntax and nesting. The value is published as the client wrote it.
    body::json(&bytes)?;
    let MessageJson { kind, name, value } = read(&bytes)?;
    match context.node.handle.pubsub.publish_message(&kind, &name, &value, key) {
        Ok(receipt) => Ok(response::json(&receipt)),
        Err(PublishError::Full) => {
            Err(Problem::new(ProblemKind::Full, "too many events are waiting at this node").not_accepted())
        }
        Err(PublishError::NotPublishing) => Err(context.no_view().not_accepted()),
        Err(PublishError::KeyReused) => {
            Err(Problem::new(ProblemKind::KeyReused, "this Idempotency-Key was used for another message"))
        }
    }
}

fn read(bytes: &[u8]) -> Result<MessageJson, Problem> {
    let whole = "must be {\"kind\": …, \"name\": …, \"value\": …}";
    let fields: BTreeMap<String, Box<RawValue>> =
        serde_json::from_slice(bytes).map_err(|_| Problem::invalid("body", whole))?;
    let mut errors = Vec::new();
    for name in fields.keys().filter(|name| !matches!(name.as_str(), "kind" | "name" | "value")) {
        let detail = "is not a field of a message; it has kind, name and value".to_string();
        errors.push(FieldError::new(name.chars().take(100).collect::<String>(), detail));
    }
    let mut word = |field: &str| {
        let text = fields.get(field).and_then(|raw| serde_json::from_str::<String>(raw.get()).ok());
        if let Some(text) = text.filter(|text| is_valid_name(text)) {
            return text;
        }
        let rule = format!("must be 1 to {NAME_BYTES} letters, digits, '.', '_' or '-', and not . or ..");
        errors.push(FieldError::new(field, rule).over(NAME_BYTES));
        String::new()
    };
    let (kind, name) = (word("kind"), word("name"));
    if pubsub::InfoKind::named(&kind).is_some() {
        let detail = "common, static, dynamic and state are reserved for information about nodes";
        errors.push(FieldError::new("kind", detail.to_string()));
    }
    let value = fields.get("value").cloned();
    match &value {
        None => errors.push(FieldError::new("value", "must be given; null is a value too".to_string())),
        Some(value) if value.get().len() > MESSAGE_VALUE_BYTES => {
            let detail =
                format!("has {} bytes as JSON, the limit is {MESSAGE_VALUE_BYTES}", value.get().len());
            errors.push(FieldError::new("value", detail).over(MESSAGE_VALUE_BYTES));
        }
        Some(_) => {}
    }
    match value {
        Some(value) if errors.is_empty() => Ok(MessageJson { kind, name, value }),
        _ => Err(Problem::fields(ProblemKind::Invalid, errors)),
    }
}
