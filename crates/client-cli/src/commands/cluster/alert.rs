//! `alert`: who hears of the problems of the cluster.

use std::collections::BTreeMap;
use std::io::IsTerminal as _;

use api_types::{AlertFields, Alerts, Answer};
use clap::{Args, Subcommand};
use futures_util::future::join_all;
use http_service::ApiRequest;
use serde_json::json;

use crate::commands::people::secret::read_value;
use crate::requests::client::{self, Client, PATIENCE, encoded, with_query};
use crate::submission::webhook::{BodyFlags, webhook};
use crate::terminal::exit::{Exit, Failure, Outcome};
use crate::terminal::notes;
use crate::terminal::output::{self, cell, row, safe};

const ALERTS: &str = "/api/v1/alerts";
const OFF: &str = "alerts are off; to turn them on, see: understudy alert set --help";

/// Subcommands of `alert`.
#[derive(Debug, Subcommand)]
pub enum AlertCommand {
    /// Say who gets alerts; what you do not name is kept
    Set(Box<SetFlags>),
    /// Send a test message from each node that may send alerts
    Test,
    /// Show the receivers, failed deliveries and open alerts
    Show,
    /// Turn alerts off, or remove one part
    Remove {
        /// Remove only webhook, mail, heartbeat or ignore
        #[arg(value_parser = ["webhook", "mail", "heartbeat", "ignore"])]
        part: Option<String>,
    },
}

#[derive(Debug, Args)]
pub struct SetFlags {
    /// Address to post to; - reads standard input
    #[arg(long, value_name = "URL")]
    webhook: Option<String>,
    #[command(flatten)]
    body: BodyFlags,
    /// Who gets mail
    #[arg(long, value_name = "ADDRESS,…", value_delimiter = ',')]
    mail: Option<Vec<String>>,
    /// Mail server: smtp[s]://[USER@]HOST[:PORT]; asks for the user's password
    #[arg(long, value_name = "URL")]
    smtp: Option<String>,
    /// Sender of mail [default: USER if that is an address, or else the first recipient]
    #[arg(long, value_name = "ADDRESS")]
    from: Option<String>,
    /// Address to request each minute; - reads standard input
    #[arg(long, value_name = "URL")]
    heartbeat: Option<String>,
    /// Problems to leave out, such as node-down:laptop
    #[arg(long, value_name = "CODE,…", value_delimiter = ',')]
    ignore: Option<Vec<String>>,
}

/// Runs `alert`.
pub(crate) async fn run(client: &Client, command: AlertCommand) -> Outcome {
    let read = async || client.get::<Answer<Alerts>>(ALERTS).await.map_err(client::of_newer_route);
    match command {
        AlertCommand::Show => client.print(&read().await?, show),
        AlertCommand::Test if read().await?.receivers.is_empty() => Err(Failure::error(OFF)),
        AlertCommand::Test => test(client).await,
        AlertCommand::Set(flags) => {
            // Whoever may not set alerts learns that before typing a password.
            read().await?;
            let body = api_types::to_json(&flags.fields().await?);
            let exit = client.print(&send(client, ApiRequest::put(ALERTS).body(&body)).await?, show)?;
            notes::print("to check that messages arrive: understudy alert test");
            Ok(exit)
        }
        AlertCommand::Remove { part } => {
            let path = with_query(ALERTS, [("only", part.as_deref())]);
            client.print(&send(client, ApiRequest::delete(&path)).await?, show)
        }
    }
}

async fn send(client: &Client, request: ApiRequest<'_>) -> Result<Answer<Alerts>, Failure> {
    client.api.json(request.with_patience(PATIENCE)).await.map_err(client::of_newer_route)
}

impl SetFlags {
    async fn fields(self) -> Result<AlertFields, Failure> {
        let template = self.body.template()?;
        if self.webhook.is_none() && !template.is_null() {
            return Err(Failure::usage("--webhook-form and --webhook-body need --webhook URL"));
        }
        let server = self.smtp.as_deref().and_then(|url| reqwest::Url::parse(url).ok());
        let needs_password = server.is_some_and(|url| !url.username().is_empty() && url.password().is_none());
        let dashes = self.webhook.iter().chain(&self.heartbeat).filter(|url| *url == "-").count();
        if dashes + usize::from(needs_password) > 1 && !std::io::stdin().is_terminal() {
            return Err(Failure::usage(
                "standard input can give only one value; run `alert set` once for each",
            ));
        }
        let Self { mail, smtp, from, ignore, .. } = self;
        let mut fields = AlertFields { mail, smtp, from, ignore, ..AlertFields::default() };
        if let Some(url) = self.webhook {
            let url = address(url, "the address of the webhook").await?;
            self.body.warn(&url);
            fields.webhook = Some(webhook(&url, None, &template));
        }
        if let Some(url) = self.heartbeat {
            fields.heartbeat = Some(address(url, "the heartbeat address").await?);
        }
        if needs_password {
            fields.password = Some(ask("the password for the mail server").await?);
        }
        Ok(fields)
    }
}

async fn address(typed: String, what: &str) -> Result<String, Failure> {
    if typed == "-" { Ok(ask(what).await?.trim().into()) } else { Ok(typed) }
}

async fn ask(what: &str) -> Result<String, Failure> {
    match read_value(what).await {
        Ok(value) if value.is_empty() => Err(Failure::usage(format!("give {what} on standard input"))),
        Ok(value) => Ok(value),
        Err(error) => Err(Failure::usage(format!("reading {what}: {error}"))),
    }
}

fn show(alerts: &Alerts) -> Result<(), Failure> {
    if alerts.receivers.is_empty() {
        return output::line(OFF);
    }
    let mut rows = vec![row!["RECEIVER", "ADDRESS", "PENDING", "LAST ERROR"]];
    for receiver in &alerts.receivers {
        rows.push(row![receiver.kind, receiver.address, receiver.pending, cell(receiver.error.as_ref())]);
    }
    output::table(&rows)?;
    if let Some(from) = alerts.receivers.iter().find_map(|receiver| receiver.from.as_ref()) {
        output::line(&safe(&format!("sender of mail: {from}")))?;
    }
    if !alerts.ignore.is_empty() {
        output::line(&safe(&format!("ignored: {}", alerts.ignore.join(","))))?;
    }
    for alert in &alerts.open {
        let since = output::local_time(Some(&alert.began_at));
        output::line(&safe(&format!("open since {since}: {} [{}]", alert.text, alert.code)))?;
    }
    Ok(())
}

/// Any replica may have to send an alert, and each has its own firewall and certificates.
async fn test(client: &Client) -> Outcome {
    let status = client.status().await?;
    let replicas: Vec<_> = status.nodes.iter().filter(|node| node.replica != Some(false)).collect();
    let key = client::new_key()?;
    let answers = join_all(replicas.iter().map(async |node| {
        if !node.alive {
            return Err(Failure::error("not tested, because the node is down"));
        }
        let path = format!("/api/v1/nodes/{}/alerts/test", encoded(&node.name));
        send(client, ApiRequest::post(&path, &key)).await
    }));
    let mut exit = Exit::Ok;
    let mut rows = vec![row!["NODE", "RECEIVER", "ADDRESS", "RESULT"]];
    let mut by_node = BTreeMap::new();
    for (node, answer) in replicas.iter().zip(answers.await) {
        match answer {
            Ok(answer) => {
                for receiver in &answer.receivers {
                    let result = receiver.error.as_deref().unwrap_or("delivered");
                    rows.push(row![node.name, receiver.kind, receiver.address, result]);
                    if receiver.error.is_some() {
                        exit = Exit::Error;
                    }
                }
                by_node.insert(&node.name, json!({"receivers": answer.receivers}));
            }
            Err(failure) => {
                exit = Exit::Error;
                rows.push(row![node.name, "-", "-", failure.message]);
                by_node.insert(&node.name, json!({"error": failure.message}));
            }
        }
    }
    if client.json {
        output::json(&by_node)?
    } else {
        output::table(&rows)?
    }
    Ok(exit)
}
