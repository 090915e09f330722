//! Reads forms. The access rules have refused those that a page of another site sent.

use axum::Form;
use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{FromRequest, Request};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::frame::PageError;
use crate::limits::FORM_BYTES;

/// Reads a form of at most [`FORM_BYTES`].
pub(crate) async fn read<T: DeserializeOwned>(request: Request) -> Result<T, PageError> {
    let (parts, body) = request.into_parts();
    let bytes = bytes(body).await?;
    let form = Form::from_request(Request::from_parts(parts, Body::from(bytes)), &()).await;
    let unreadable = |error| PageError::new(400, "", &format!("The form could not be read: {error}."));
    form.map(|Form(form)| form).map_err(unreadable)
}

/// Reads a form as it was sent, for those that can have a field several times.
pub(crate) async fn text(request: Request) -> Result<String, PageError> {
    Ok(String::from_utf8_lossy(&bytes(request.into_body()).await?).into_owned())
}

async fn bytes(body: Body) -> Result<Bytes, PageError> {
    to_bytes(body, FORM_BYTES).await.map_err(|_| {
        let most = protocol::limits::PAYLOAD_BYTES;
        PageError::new(413, "", &format!("The form is too large: a payload has at most {most} bytes."))
    })
}

/// A form with only a button.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Button {
    /// Idempotency key, if the form has one.
    pub(crate) key: String,
    /// The page of the demo that the button belongs to.
    pub(crate) back: String,
}

/// An idempotency key for a form, so that it takes effect once however often it is sent. Empty without random numbers.
pub(crate) fn new_key() -> String {
    http_service::new_key().unwrap_or_default()
}

/// Returns the text if [`new_key`] can have made it.
pub(crate) fn key(text: &str) -> Option<&str> {
    Some(text).filter(|key| (1..=64).contains(&key.len()) && key.bytes().all(|b| b.is_ascii_hexdigit()))
}
