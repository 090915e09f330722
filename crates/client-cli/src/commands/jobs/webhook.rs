//! `webhook test`.

use api_types::{Answer, ErrorCode, WebhookTest};
use clap::{Args, Subcommand};
use http_service::ApiError;

use crate::requests::client::Client;
use crate::submission::webhook::{BodyFlags, webhook};
use crate::terminal::exit::{Exit, Failure, Outcome};
use crate::terminal::output;

/// Subcommands of `webhook`.
#[derive(Debug, Subcommand)]
pub enum WebhookCommand {
    /// Call an address now, as if a job had failed, and print its answer
    Test(TestFlags),
}

/// An address to call.
#[derive(Debug, Args)]
pub struct TestFlags {
    /// Address to call
    url: String,
    #[command(flatten)]
    body: BodyFlags,
}

/// Runs a subcommand of `webhook`.
pub(crate) async fn run(client: &Client, command: WebhookCommand) -> Outcome {
    let WebhookCommand::Test(flags) = command;
    flags.body.warn(&flags.url);
    let body = webhook(&flags.url, None, &flags.body.template()?);
    let answer: Answer<WebhookTest> =
        client.write("/api/v1/webhooks/test", Some(&body)).await.map_err(|error| {
            match not_allowed(&error) {
                Some(text) => Failure::usage(text),
                None => error.into(),
            }
        })?;
    client.print(&answer, |answer| output::line(&result(answer)))?;
    Ok(if answer.delivered { Exit::Ok } else { Exit::Error })
}

/// What the settings lack, if they do not allow the address.
fn not_allowed(error: &ApiError) -> Option<String> {
    let ApiError::Refused(problem) = error else { return None };
    problem.errors_with(ErrorCode::AddressNotAllowed).next().map(|error| output::safe(&error.detail))
}

/// `204 in 81 ms`, or what went wrong.
fn result(answer: &WebhookTest) -> String {
    let elapsed = format!("in {} ms", answer.elapsed_ms);
    match (answer.status, answer.error.as_deref()) {
        (Some(status), None) => format!("{status} {elapsed}"),
        (Some(status), Some(_)) => format!("{status} {elapsed}: only 2xx counts as delivered"),
        (None, error) => format!("no answer {elapsed}: {}", output::safe(error.unwrap_or_default())),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_test_says_what_the_receiver_answered() {
        let of = |status: Value, error: Value| {
            result(
                &serde_json::from_value(json!({"status": status, "error": error, "elapsed_ms": 81})).unwrap(),
            )
        };
        assert_eq!(of(json!(204), Value::Null), "204 in 81 ms");
        assert_eq!(of(json!(500), json!("it answered 500")), "500 in 81 ms: only 2xx counts as delivered");
        assert_eq!(of(Value::Null, json!("refused")), "no answer in 81 ms: refused");
    }
}
