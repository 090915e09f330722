//! Answers with JSON.

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use http_service::Problem;
use serde::Serialize;

/// What a handler returns.
pub(crate) type Reply = Result<Response, Problem>;

/// Answers with JSON. Our own values always serialise: all keys are strings, and no `Serialize` fails.
pub(crate) fn json<T: Serialize>(value: &T) -> Response {
    match serde_json::to_vec(value) {
        Ok(bytes) => ([(header::CONTENT_TYPE, "application/json")], bytes).into_response(),
        Err(error) => unreachable!("our own values always serialise: {error}"),
    }
}

/// Answers with JSON whose members are sorted by name. Some lists were released so, and scripts search them by text.
pub(crate) fn sorted_json<T: Serialize>(value: &T) -> Response {
    json(&api_types::to_json(value))
}

/// Adds a header with the age of the answer's data, in seconds.
pub(crate) fn with_age(mut response: Response, age_ms: Option<u64>) -> Response {
    if let Some(age_ms) = age_ms {
        response.headers_mut().insert("x-understudy-age", HeaderValue::from(age_ms / 1000));
    }
    response
}

/// Sets the status 201, or 200 for a repeated request.
pub(crate) fn created(mut response: Response, replayed: bool) -> Response {
    if replayed {
        response.headers_mut().insert("idempotent-replayed", HeaderValue::from_static("true"));
    } else {
        *response.status_mut() = StatusCode::CREATED;
    }
    response
}

/// Adds the address of what was made.
pub(crate) fn located(mut response: Response, path: String) -> Response {
    if let Ok(location) = HeaderValue::try_from(path) {
        response.headers_mut().insert(header::LOCATION, location);
    }
    response
}
