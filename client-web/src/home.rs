//! The start page.

use api_types::{Job, Node, Page};
use askama::Template;
use axum::extract::State;
use axum::response::Response;

use crate::api::Api;
use crate::frame::{Frame, rendered};
use crate::nodes::NodeAction;
use crate::rows::JobRow;
use crate::submit::FormPart;
use crate::text;

#[derive(Template)]
#[template(path = "home.html")]
struct HomePage {
    frame: Frame,
    rows: Vec<JobRow>,
    rev: String,
    form: FormPart,
    nodes: Vec<NodeCard>,
}

/// A node on the first page.
pub(crate) struct NodeCard {
    pub(crate) node: Node,
    pub(crate) memory: String,
    pub(crate) ram_percent: u64,
}

impl From<Node> for NodeCard {
    fn from(node: Node) -> Self {
        let (used, total) = (text::bytes(node.memory_used_bytes), text::bytes(node.memory_total_bytes));
        let ram_percent = node.memory_used_bytes.saturating_mul(100) / node.memory_total_bytes.max(1);
        Self { memory: format!("{used} of {total}"), ram_percent, node }
    }
}

impl NodeCard {
    /// What its button does. `None`: it cannot be stopped.
    fn action(&self) -> Option<NodeAction> {
        match self.node {
            Node { stopped: true, .. } => Some(NodeAction::Resume),
            Node { chaos: true, alive: true, .. } => Some(NodeAction::Stop),
            _ => None,
        }
    }
}

pub(crate) async fn page(State(api): State<Api>) -> Response {
    let frame = Frame::load(&api, "overview").await;
    let jobs: Page<Job> = api.get_or_default("/api/v1/jobs").await;
    rendered(&HomePage {
        rows: jobs.items.iter().map(|job| JobRow::new(job, frame.now_ms)).collect(),
        rev: jobs.rev,
        form: FormPart::short(&frame, "echo", ""),
        nodes: frame.status.nodes.iter().cloned().map(NodeCard::from).collect(),
        frame,
    })
}
