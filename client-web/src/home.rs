//! The first page: jobs with their filters, a form for new ones, and the nodes.

use std::collections::BTreeSet;

use api_types::{Job, JobFields, Node, Page};
use askama::Template;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use logdb::record::now_ms;

use crate::address::{ListAddress, TIMES};
use crate::api::Api;
use crate::frame::{Frame, rendered};
use crate::nodes::NodeAction;
use crate::rows::JobRow;
use crate::submit::JobForm;
use crate::{form, text};

#[derive(Template)]
#[template(path = "home.html")]
struct HomePage {
    frame: Frame,
    address: ListAddress,
    counts: Vec<StateCount>,
    /// Set filters, each with the address that the list has without it.
    filters: Vec<(String, String)>,
    rows: Vec<JobRow>,
    rev: String,
    /// Address of the next older page.
    older: Option<String>,
    /// What is wrong with the filters.
    refused: Option<String>,
    may_retry: bool,
    may_cancel: bool,
    form: JobForm,
    error: Option<String>,
    classes: BTreeSet<String>,
    nodes: Vec<NodeCard>,
}

/// A state and how many jobs have it.
struct StateCount {
    state: &'static str,
    word: &'static str,
    count: String,
    link: String,
    is_current: bool,
}

impl StateCount {
    fn shape(&self) -> &'static str {
        if self.state.is_empty() { "" } else { text::shape(self.state) }
    }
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

pub(crate) async fn page(State(api): State<Api>, Query(address): Query<ListAddress>) -> Response {
    let form = match address.copy.parse::<protocol::JobId>() {
        Ok(id) => {
            let fields = api.get::<JobFields>(&format!("/api/v1/jobs/{id}/fields?stale=1")).await;
            fields.map(|fields| JobForm { copy: id.to_string(), ..JobForm::of(fields) }).unwrap_or_default()
        }
        Err(_) => JobForm { class: "echo".to_string(), ..JobForm::default() },
    };
    show(&api, StatusCode::OK, address, form, None).await
}

/// Renders the page. `error` is about the form.
pub(crate) async fn show(
    api: &Api,
    code: StatusCode,
    address: ListAddress,
    form: JobForm,
    error: Option<String>,
) -> Response {
    let frame = Frame::load(api, "jobs").await;
    let (jobs, refused) = match api.get::<Page<Job>>(&address.list()).await {
        Ok(jobs) => (jobs, None),
        // Only wrong filters are told here: the frame tells everything else.
        Err(problem) if problem.0.status == 422 => (Page::default(), Some(problem.sentence())),
        Err(_) => (Page::default(), None),
    };
    let now_ms = now_ms();
    let states: Vec<&str> = address.state.split(',').filter(|state| !state.is_empty()).collect();
    let may =
        |some: &[&str]| !address.filters().is_empty() && states.iter().all(|state| some.contains(state));
    let filters = address.filters().into_iter();
    let home = HomePage {
        counts: counts(&frame, &address),
        filters: filters
            .map(|(name, word, value)| (format!("{word} {value}"), address.with(name, "")))
            .collect(),
        rows: jobs.items.iter().map(|job| JobRow::new(job, now_ms)).collect(),
        rev: jobs.rev,
        older: jobs.next.map(|next| address.older(&next)),
        refused,
        may_retry: may(&["failed", "cancelled"]),
        may_cancel: may(&["scheduled", "blocked", "queued", "running"]),
        form: JobForm { key: form::key(&form.key).map_or_else(form::new_key, String::from), ..form },
        error,
        classes: frame.status.nodes.iter().flat_map(|node| node.classes.iter().cloned()).collect(),
        nodes: frame.status.nodes.iter().cloned().map(NodeCard::from).collect(),
        address,
        frame,
    };
    (code, rendered(&home)).into_response()
}

/// The states with their numbers. With another filter the numbers are left out, because they count all jobs.
fn counts(frame: &Frame, address: &ListAddress) -> Vec<StateCount> {
    let jobs = &frame.status.jobs;
    let count = |state: &str| match state {
        _ if address.is_narrow() || jobs.is_empty() => None,
        "" => Some(jobs.values().sum()),
        state => jobs.get(state).copied(),
    };
    let states = ["", "scheduled", "blocked", "queued", "running", "succeeded", "failed", "cancelled"];
    let shown = states.into_iter().filter(|state| {
        // Few jobs have these states: they are shown when there are some.
        !matches!(*state, "scheduled" | "blocked")
            || count(state).is_none_or(|count| count > 0)
            || *state == address.state
    });
    let one = |state| StateCount {
        state,
        word: if state.is_empty() { "All" } else { state },
        count: count(state).map(|count| count.to_string()).unwrap_or_default(),
        link: address.with("state", state),
        is_current: address.state == state,
    };
    shown.map(one).collect()
}

impl HomePage {
    fn times(&self) -> [(&'static str, &'static str); 5] {
        TIMES
    }
}
