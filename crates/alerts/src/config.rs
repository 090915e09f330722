//! Checks what the admin has set. No error repeats an address, because it may hold a secret.

use std::sync::Arc;

use api_types::{AlertFields, PROBLEM_CODES};
use http_service::{Problem, ProblemKind};
use master::Ledger;
use node_services::NodeClient;
use protocol::secret::ALERTS;
use protocol::submit::parse_webhooks;
use protocol::{WarningCode, Webhook};
use serde_json::Value;

use crate::mail::{Mail, login_address};
use crate::message::TEMPLATE_NAMES;
use crate::receiver::Receiver;
use crate::store;

#[derive(Default)]
pub(crate) struct Config {
    /// Empty while alerts are off.
    pub(crate) receivers: Vec<Receiver>,
    pub(crate) ignore: Vec<String>,
}

impl Config {
    pub(crate) async fn read(client: &NodeClient, ledger: &Ledger) -> Result<Self, Problem> {
        Self::parse(&store::read(client, ledger, ALERTS).await?)
    }

    pub(crate) fn parse(fields: &AlertFields) -> Result<Self, Problem> {
        let mut receivers = Vec::new();
        if let Some(value) = &fields.webhook {
            receivers.push(Receiver::Webhook(webhook("webhook", value)?));
        }
        for mail in Mail::parse_all(fields)? {
            receivers.push(Receiver::Mail(Arc::new(mail)));
        }
        if let Some(url) = &fields.heartbeat {
            receivers.push(Receiver::Heartbeat(webhook("heartbeat", &url.as_str().into())?));
        }
        let ignore = fields.ignore.clone().unwrap_or_default();
        for entry in &ignore {
            let code = entry.split(':').next().unwrap_or_default();
            if !PROBLEM_CODES.contains(&code) {
                let rule = format!(
                    "must be CODE or CODE:NAME, with one of these codes: {}",
                    PROBLEM_CODES.join(", ")
                );
                return Err(Problem::invalid("ignore", rule));
            }
        }
        Ok(Self { receivers, ignore })
    }

    pub(crate) fn ignores(&self, code: &str, subject: &str) -> bool {
        self.ignore.iter().any(|entry| entry == code || entry.split_once(':') == Some((code, subject)))
    }
}

fn webhook(field: &str, value: &Value) -> Result<Arc<Webhook>, Problem> {
    let webhooks = parse_webhooks(value, TEMPLATE_NAMES).map_err(|mut errors| {
        for error in &mut errors {
            error.field = error.field.replacen("webhook", field, 1);
        }
        Problem::fields(ProblemKind::Invalid, errors)
    })?;
    match webhooks.as_slice() {
        [one] if one.on.is_empty() => Ok(Arc::clone(one)),
        _ => Err(Problem::invalid(field, "must be one address, without `on`")),
    }
}

/// Refuses the codes that 0.7.0 lacks. Such a node would take the settings for invalid, and send nothing.
pub(crate) fn check_old_codes(given: &AlertFields) -> Result<(), Problem> {
    for code in [WarningCode::NoMemberJobs.name(), WarningCode::ReceiverFails.name()] {
        if given.ignore.iter().flatten().any(|entry| entry.starts_with(code)) {
            let rule = format!("takes {code} only after all nodes are updated");
            return Err(Problem::invalid("ignore", rule).not_accepted());
        }
    }
    Ok(())
}

/// Keeps the stored fields that are not given.
pub(crate) fn merge(stored: AlertFields, given: AlertFields) -> AlertFields {
    // Another server must not get the old password.
    let old_password = if given.smtp.is_none() { stored.password.clone() } else { None };
    let from = given.from.or_else(|| sender(&stored, given.smtp.as_deref()));
    AlertFields {
        webhook: given.webhook.or(stored.webhook),
        mail: given.mail.or(stored.mail),
        smtp: given.smtp.or(stored.smtp),
        password: given.password.or(old_password),
        from,
        heartbeat: given.heartbeat.or(stored.heartbeat),
        ignore: given.ignore.or(stored.ignore),
    }
}

/// A new login that is an address becomes the sender, unless the admin has chosen another one. It is stored, so that
/// nodes of 0.7.0 use it too, and older settings keep the first recipient.
fn sender(stored: &AlertFields, new_server: Option<&str>) -> Option<String> {
    let old_login = stored.smtp.as_deref().and_then(login_address);
    let new_login = new_server.and_then(login_address);
    let is_chosen = stored.from.is_some() && stored.from != old_login;
    if is_chosen || new_login.is_none() || new_login == old_login { stored.from.clone() } else { new_login }
}

pub(crate) fn without(stored: AlertFields, part: &str) -> Result<AlertFields, Problem> {
    match part {
        "webhook" => Ok(AlertFields { webhook: None, ..stored }),
        "mail" => Ok(AlertFields { mail: None, smtp: None, password: None, from: None, ..stored }),
        "heartbeat" => Ok(AlertFields { heartbeat: None, ..stored }),
        "ignore" => Ok(AlertFields { ignore: None, ..stored }),
        _ => Err(Problem::invalid("only", "must be webhook, mail, heartbeat or ignore")),
    }
}
