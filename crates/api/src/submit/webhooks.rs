//! Webhooks of submitted jobs, and `POST /webhooks/test`.

use std::sync::Arc;
use std::time::Instant;

use api_types::WebhookTest;
use axum::body::Body;
use http_service::{Problem, ProblemKind};
use node::webhooks::{CallError, WebhookClient};
use protocol::submit::ErrorCode;
use protocol::submit::{FieldError, parse_webhooks};
use protocol::webhook::template;
use protocol::{Webhook, limits};
use serde_json::Value;

use crate::context::ApiContext;
use crate::http::call::Call;
use crate::http::response::Reply;
use crate::http::{body, response};
use crate::limits::SMALL_BODY_BYTES;

/// Refuses webhooks that the settings of this node do not allow. Those of each job come with the beginning of its fields' names.
/// What counts is the check before each call; this one lets the user know at once.
pub(crate) fn check<'a>(
    context: &ApiContext,
    of_jobs: impl Iterator<Item = (String, &'a [Arc<Webhook>])>,
) -> Result<(), Problem> {
    let allow = &context.node.settings.webhooks.allow;
    let mut errors = Vec::new();
    for (prefix, webhooks) in of_jobs {
        for (index, webhook) in webhooks.iter().enumerate() {
            let Err(detail) = allow.check(&webhook.url) else { continue };
            let index = if webhooks.len() > 1 { format!("[{index}]") } else { String::new() };
            errors.push(
                FieldError::new(format!("{prefix}webhook{index}"), detail)
                    .with_code(ErrorCode::AddressNotAllowed),
            );
        }
        if errors.len() >= limits::BATCH_ERRORS {
            break;
        }
    }
    if errors.is_empty() { Ok(()) } else { Err(Problem::fields(ProblemKind::Invalid, errors).not_accepted()) }
}

/// The webhooks of a batch, from the field `webhook` of its request.
pub(crate) fn of_batch(context: &ApiContext, value: Option<&Value>) -> Result<Vec<Arc<Webhook>>, Problem> {
    let Some(value) = value else { return Ok(Vec::new()) };
    let webhooks = parse_webhooks(value, template::BATCH_NAMES)
        .map_err(|errors| Problem::fields(ProblemKind::Invalid, errors).not_accepted())?;
    check(context, std::iter::once((String::new(), &*webhooks)))?;
    Ok(webhooks)
}

/// `POST /webhooks/test`: this node calls a webhook once, as if a job had failed.
pub(crate) async fn test(context: ApiContext, call: Call, body: Body) -> Reply {
    call.key()?;
    let bytes = body::read(call.headers(), body, "body", SMALL_BODY_BYTES).await?;
    let value = body::json(&bytes)?;
    let invalid = |errors| Problem::fields(ProblemKind::Invalid, errors);
    if !value.is_object() {
        return Err(Problem::invalid("body", "must be a JSON object with url"));
    }
    let webhooks = parse_webhooks(&value, template::JOB_NAMES).map_err(|errors| {
        let own_field = |error: FieldError| {
            let field = error.field.strip_prefix("webhook.").unwrap_or("url").to_string();
            FieldError { field, ..error }
        };
        invalid(errors.into_iter().map(own_field).collect())
    })?;
    let Ok(_permit) = context.state.webhook_tests.try_acquire() else {
        return Err(Problem::new(ProblemKind::Full, "other webhooks are being tested; try again later"));
    };
    let client = context.webhook_client().await?;
    let begun = Instant::now();
    let Some(webhook) = webhooks.first() else { return Err(invalid(Vec::new())) };
    let called = client.test(webhook).await;
    let elapsed_ms = u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX);
    let (status, error) = match called {
        Ok(status) => (Some(status.as_u16()), None),
        Err(CallError::NotAllowed(detail)) => {
            return Err(invalid(vec![
                FieldError::new("url", detail).with_code(ErrorCode::AddressNotAllowed),
            ]));
        }
        Err(error @ CallError::Refused(status, _)) => (Some(status.as_u16()), Some(error.to_string())),
        Err(error @ CallError::Failed(_)) => (None, Some(error.to_string())),
    };
    let host = webhook.host().to_string();
    Ok(response::json(&WebhookTest { delivered: error.is_none(), elapsed_ms, error, host, status }))
}

impl ApiContext {
    /// The client for tests of webhooks. Made for the first of them, because it reads the machine's certificates.
    async fn webhook_client(&self) -> Result<&WebhookClient, Problem> {
        let make = || async {
            let settings = self.node.settings.webhooks.clone();
            let made = tokio::task::spawn_blocking(move || WebhookClient::new(&settings)).await;
            made.map_err(|error| error.to_string()).flatten()
        };
        let client = self.state.webhook_client.get_or_try_init(make).await;
        client.map_err(|why| Problem::new(ProblemKind::Internal, format!("no webhook can be called: {why}")))
    }
}
