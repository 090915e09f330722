//! `say`: publishes a message to the subscribers of the node that receives it.

use api_types::{MessageFields, Published};
use clap::Args;
use http_service::ApiRequest;
use serde_json::Value;

use crate::requests::client::{self, Client};
use crate::terminal::exit::{Failure, Outcome};
use crate::terminal::output;

/// The message.
#[derive(Debug, Args)]
pub struct SayFlags {
    /// Kind of message, such as weather: 1 to 64 letters, digits, '.', '_' or '-'
    kind: String,
    /// Name of what it is about, such as hall-2: the same characters
    name: String,
    /// Value as JSON, such as 21.5; a text needs its own quotes: '"0 1 2000"'
    #[arg(value_name = "JSON", allow_hyphen_values = true)]
    value: String,
}

/// Publishes the message.
pub(crate) async fn run(client: &Client, flags: &SayFlags) -> Outcome {
    let value: Value = serde_json::from_str(&flags.value).map_err(|cause| {
        let quoted = Value::from(flags.value.as_str());
        Failure::usage(format!("JSON: {cause}; a text needs its own quotes: '{quoted}'"))
    })?;
    let body =
        api_types::to_json(&MessageFields { kind: flags.kind.clone(), name: flags.name.clone(), value });
    let answer =
        client.api.json(ApiRequest::post("/api/v1/messages", &client::new_key()?).body(&body)).await?;
    client.print(&answer, |Published { node, topic, number, .. }| {
        output::line(&output::safe(&format!("{node} published {topic} as number {number}")))
    })
}
