//! The words of a message, for mail, chats and programs.

use api_types::Alert;
use node::NodeView;
use protocol::Webhook;
use serde_json::json;
use sha2::{Digest as _, Sha256};
use system::clock::wall_ms;
use text::{safe, truncated};

use crate::Context;

/// The names that the template of a webhook may hold.
pub(crate) const TEMPLATE_NAMES: &[&str] = &["event", "delivery", "id", "text", "log", "url"];
const HEADLINE_BYTES: usize = 150;
/// Discord takes 2,000 characters, and the summary and the link need some of them.
const CHAT_BYTES: usize = 1_400;

/// Who sends a message.
#[derive(Clone, Default)]
pub(crate) struct Origin {
    cluster: String,
    node: String,
    /// The address of the web pages.
    pages: String,
}

impl Origin {
    pub(crate) fn of(context: &dyn Context, view: &NodeView) -> Self {
        let settings = &context.client().node.settings;
        let own = view.member(view.node).map(|member| context.url_of(member));
        let pages = settings.webhooks.pages.clone().or(own).unwrap_or_default();
        Self {
            cluster: view.cluster.to_string(),
            node: settings.name.clone(),
            pages: pages.trim_end_matches('/').into(),
        }
    }
}

pub(crate) struct Message {
    origin: Origin,
    event: &'static str,
    /// Is the same when the message is repeated.
    pub(crate) delivery: String,
    /// One line.
    pub(crate) summary: String,
    details: String,
    alerts: Vec<Alert>,
}

impl Message {
    pub(crate) fn new(origin: Origin, alerts: Vec<Alert>) -> Self {
        // Good news must not hide a new problem.
        let first = alerts.iter().find(|alert| alert.ended_at.is_none()).or(alerts.first());
        let mut summary = first.map(headline).unwrap_or_default();
        if alerts.len() > 1 {
            summary += &format!(" (and {} more)", alerts.len() - 1);
        }
        let paragraphs: Vec<String> = alerts.iter().map(paragraph).collect();
        let details = paragraphs.join("\n\n");
        let digest = Sha256::digest(format!("{}{details}", origin.cluster));
        let delivery = format!("alert-{}", hex::encode(&digest[..12]));
        Self { origin, event: "alert", delivery, summary, details, alerts }
    }

    pub(crate) fn test(origin: Origin) -> Self {
        Self {
            event: "test",
            delivery: format!("test-{}-{}", wall_ms(), hex::encode(&Sha256::digest(&origin.node)[..4])),
            summary: format!("Test from node {}", safe(&origin.node)),
            details: "Alerts from this node reach you.".into(),
            alerts: Vec::new(),
            origin,
        }
    }

    /// The page that all alerts name, or else the overview.
    fn url(&self) -> String {
        let first = self.alerts.first().map_or("/", |alert| &alert.page);
        let page = if self.alerts.iter().all(|alert| alert.page == first) { first } else { "/" };
        format!("{}{page}", self.origin.pages)
    }

    pub(crate) fn mail_body(&self) -> String {
        let Origin { node, cluster, .. } = &self.origin;
        format!("{}\n\n{}\n\nSent by node {} of cluster {cluster}.\n", self.details, self.url(), safe(node))
    }

    pub(crate) fn webhook_body(&self, webhook: &Webhook) -> Vec<u8> {
        let value = |name: &str| match name {
            "event" => self.event.into(),
            "delivery" => self.delivery.clone(),
            "id" => self.origin.cluster.clone(),
            "text" => self.summary.clone(),
            "log" => self.details.clone(),
            _ => self.url(),
        };
        if let Some(body) = node::webhooks::from_template(webhook, &value) {
            return body;
        }
        // The body has no field `text`, which a chat would read as markup.
        let body = json!({
            "event": self.event, "delivery": self.delivery, "id": self.origin.cluster, "node": self.origin.node,
            "summary": self.summary, "url": self.url(), "alerts": self.alerts,
        });
        body.to_string().into_bytes()
    }
}

/// How many of the alerts a chat takes in one message.
pub(crate) fn fitting_a_chat(alerts: &[Alert]) -> usize {
    let mut bytes = 0;
    for (count, alert) in alerts.iter().enumerate() {
        bytes += paragraph(alert).len();
        if bytes > CHAT_BYTES {
            return count.max(1);
        }
    }
    alerts.len()
}

/// The text of a problem says what has happened before its first semicolon.
fn headline(alert: &Alert) -> String {
    let what = alert.text.split("; ").next().unwrap_or_default();
    let state = if alert.ended_at.is_some() { "Resolved" } else { "Problem" };
    format!("{state}: {}", truncated(&safe(what), HEADLINE_BYTES))
}

fn paragraph(alert: &Alert) -> String {
    let Alert { code, text, began_at, .. } = alert;
    match &alert.ended_at {
        Some(ended_at) => format!("{} [{code}]\nFrom {began_at} to {ended_at}", headline(alert)),
        None => format!("Problem: {} [{code}]\nSince {began_at}", safe(text)),
    }
}
