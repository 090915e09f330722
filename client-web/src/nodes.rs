//! Buttons of nodes: stop, resume, drain, undrain and transfer of leadership. Each has a page that asks once more, for browsers without a
//! script; with one the same words stand in a dialog.

use api_types::{Node, Status};
use axum::extract::{Path, Request, State};
use axum::http::Method;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::api::Api;
use crate::form::{self, Button};
use crate::frame::{ConfirmPage, Frame, PageError, Shown, redirect, rendered};
use crate::limits::{NAME_BYTES, NODE_PATIENCE, NODE_PAUSE};

/// What can be asked of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NodeAction {
    Stop,
    Resume,
    Drain,
    Undrain,
    Lead,
}

impl NodeAction {
    fn read(word: &str) -> Option<Self> {
        [Self::Stop, Self::Resume, Self::Drain, Self::Undrain, Self::Lead]
            .into_iter()
            .find(|one| one.word() == word)
    }

    /// The last part of the address.
    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Stop => "stop",
            Self::Resume => "resume",
            Self::Drain => "drain",
            Self::Undrain => "undrain",
            Self::Lead => "lead",
        }
    }

    /// The text of the button.
    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Stop => "Stop",
            Self::Resume => "Resume",
            Self::Drain => "Drain",
            Self::Undrain => "Undrain",
            Self::Lead => "Make leader",
        }
    }

    /// What will happen.
    pub(crate) fn text(self) -> &'static str {
        match self {
            Self::Stop => "This simulates a crash of the node. Its jobs run again on other nodes.",
            Self::Resume => "This ends the simulated crash. The node gets jobs again.",
            Self::Drain => "The node gets no new jobs. Those that run there continue.",
            Self::Undrain => "The node gets jobs again.",
            Self::Lead => "The node becomes the leader. Jobs continue meanwhile.",
        }
    }

    /// Whether a node is as this action leaves it.
    fn is_done(self, node: &Node) -> bool {
        match self {
            Self::Stop => node.stopped,
            Self::Resume => !node.stopped && node.alive,
            Self::Drain => node.draining,
            Self::Undrain => !node.draining,
            Self::Lead => node.role == "leader",
        }
    }
}

/// Returns true if a name can be part of a path of the API.
fn is_name(name: &str) -> bool {
    let good = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    (1..=NAME_BYTES).contains(&name.len()) && name.chars().all(good) && !matches!(name, "." | "..")
}

fn read(name: &str, action: &str) -> Result<NodeAction, PageError> {
    let detail = "A node has a name, and can be stopped, resumed, drained and made leader.";
    let action = NodeAction::read(action).filter(|_| is_name(name));
    action.ok_or_else(|| PageError::new(404, "There is no such page", detail))
}

/// Asks once more.
pub(crate) async fn confirm(State(api): State<Api>, Path((name, action)): Path<(String, String)>) -> Shown {
    let action = read(&name, &action)?;
    let frame = Frame::load(&api, "cluster").await;
    let page = ConfirmPage {
        title: format!("{} {name}?", action.label()),
        text: action.text().into(),
        back: "/cluster".into(),
        frame,
    };
    Ok(rendered(&page))
}

/// Carries the action out, and answers when the cluster shows it.
pub(crate) async fn submit(
    State(api): State<Api>,
    Path((name, action)): Path<(String, String)>,
    request: Request,
) -> Shown {
    let action = read(&name, &action)?;
    let Button { back, .. } = form::read(request).await?;
    match action {
        NodeAction::Lead => api.post("/api/v1/leader/transfer", None, &json!({"to": name})).await?,
        action => api.change(Method::POST, &format!("/api/v1/nodes/{name}/{}", action.word())).await?,
    };
    wait(&api, &name, action).await;
    redirect(if back.starts_with("/demo?") { &back } else { "/cluster" })
}

/// Waits until the node that answers has noticed the change: the others miss a stopped node only after a while.
async fn wait(api: &Api, name: &str, action: NodeAction) {
    let deadline = Instant::now() + NODE_PATIENCE;
    while Instant::now() < deadline {
        // A node that stopped itself answers no more.
        let Ok(status) = api.get::<Status>("/api/v1/status").await else { return };
        if status.node_named(name).is_none_or(|node| action.is_done(node)) {
            return;
        }
        sleep(NODE_PAUSE).await;
    }
}
