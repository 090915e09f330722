//! The page of the cluster: may a node fail now, how loaded is each, what would its loss mean, and who has led?

mod leaders;
mod node_rows;
mod verdict;

use std::collections::BTreeMap;

use api_types::{Job, Losses, Node, Nodes, Page, Why};
use askama::Template;
use axum::extract::{Query, State};
use form_urlencoded::Serializer;
use futures_util::future::join_all;
use logdb::record::now_ms;
use serde::Deserialize;

use crate::api::Api;
use crate::frame::{Frame, Shown, rendered};
use crate::limits::{EXPLAINED_JOBS, NODE_ROWS};
use crate::{demo, text};
use leaders::LeaderHistory;
use node_rows::NodeRow;
use verdict::Verdict;
pub(crate) use verdict::spare_voters;

/// The tabs above many nodes: the value of `show`, and the words.
const GROUPS: [(&str, &str); 4] =
    [("", "All"), ("voters", "voters"), ("trouble", "need attention"), ("draining", "draining")];

/// Reasons for waiting that are listed.
const WAITING_REASONS: usize = 6;

/// The query of the address: which nodes are listed.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ClusterAddress {
    /// One of [`GROUPS`].
    show: String,
    /// Text in the name.
    q: String,
    /// Number of nodes before this page.
    skip: String,
}

#[derive(Template)]
#[template(path = "cluster.html")]
struct ClusterPage {
    frame: Frame,
    address: ClusterAddress,
    verdict: Verdict,
    nodes: Vec<NodeRow>,
    /// Number of nodes before this page, and of all that fit the address.
    skipped: usize,
    fitting: usize,
    /// Whether not all waiting jobs were looked at for the losses.
    is_partial: bool,
    waiting: Vec<Waiting>,
    queued: u64,
    /// Why the crash demo cannot run here.
    refusal: Option<&'static str>,
    history: LeaderHistory,
}

/// A reason for which jobs wait.
struct Waiting {
    text: String,
    count: usize,
    /// One of these jobs.
    example: String,
}

impl ClusterAddress {
    fn fits(&self, show: &str, node: &Node) -> bool {
        let is_in_group = match show {
            "voters" => node.voter,
            "trouble" => !node.alive || node.disk_nearly_full || node.lacks.is_some(),
            "draining" => node.draining,
            _ => true,
        };
        is_in_group && node.name.to_lowercase().contains(&self.q.trim().to_lowercase())
    }

    fn link(&self, show: &str, skip: usize) -> String {
        let skip = if skip == 0 { String::new() } else { skip.to_string() };
        let pairs = [("show", show), ("q", self.q.trim()), ("skip", &skip)];
        let query = Serializer::new(String::new())
            .extend_pairs(pairs.iter().filter(|pair| !pair.1.is_empty()))
            .finish();
        format!("/cluster?{query}").trim_end_matches('?').to_string()
    }
}

impl ClusterPage {
    /// Whether the nodes need tabs and a search.
    fn has_filters(&self) -> bool {
        self.frame.status.nodes.len() > NODE_ROWS / 2 || self.fitting < self.frame.status.nodes.len()
    }

    fn count(&self, show: &str) -> usize {
        self.frame.status.nodes.iter().filter(|node| self.address.fits(show, node)).count()
    }

    fn earlier(&self) -> Option<String> {
        (self.skipped > 0)
            .then(|| self.address.link(&self.address.show, self.skipped.saturating_sub(NODE_ROWS)))
    }

    fn later(&self) -> Option<String> {
        let shown = self.skipped + self.nodes.len();
        (shown < self.fitting).then(|| self.address.link(&self.address.show, shown))
    }
}

pub(crate) async fn page(State(api): State<Api>, Query(address): Query<ClusterAddress>) -> Shown {
    let frame = Frame::load(&api, "cluster").await;
    let status = &frame.status;
    let queued = status.jobs.get("queued").copied().unwrap_or_default();
    let (known, losses, waiting): (Nodes, Losses, _) = tokio::join!(
        api.get_or_default("/api/v1/nodes"),
        api.get_or_default("/api/v1/losses"),
        waiting(&api, queued)
    );
    let mut fitting: Vec<&Node> =
        status.nodes.iter().filter(|node| address.fits(&address.show, node)).collect();
    // Voters first. A change of the leader or of a node's state moves no row.
    fitting.sort_by_key(|node| !node.voter);
    let skipped = address.skip.parse().ok().filter(|skip| *skip < fitting.len()).unwrap_or(0);
    let row = |node: &&Node| {
        let loads = known.items.iter().find(|other| other.id == node.id);
        NodeRow::new(node, status, loads, losses.items.iter().find(|loss| loss.node == node.name))
    };
    let page = ClusterPage {
        verdict: Verdict::new(status, &losses),
        nodes: fitting.iter().skip(skipped).take(NODE_ROWS).map(row).collect(),
        fitting: fitting.len(),
        is_partial: losses.partial,
        refusal: demo::refusal(status),
        history: LeaderHistory::new(&status.leaders, now_ms()),
        skipped,
        waiting,
        queued,
        address,
        frame,
    };
    Ok(rendered(&page))
}

/// Looks up why the newest waiting jobs wait, and counts equal reasons.
async fn waiting(api: &Api, queued: u64) -> Vec<Waiting> {
    if queued == 0 {
        return Vec::new();
    }
    let path = format!("/api/v1/jobs?state=queued&limit={EXPLAINED_JOBS}");
    let jobs: Page<Job> = api.get_or_default(&path).await;
    let why = async |job: &Job| {
        let why: Why = api.get_or_default(&format!("/api/v1/jobs/{}/why?stale=1", job.id)).await;
        (why.text, job.id.clone())
    };
    let mut reasons: BTreeMap<String, (usize, String)> = BTreeMap::new();
    for (text, id) in join_all(jobs.items.iter().map(why)).await {
        reasons.entry(text).or_insert((0, id)).0 += 1;
    }
    let mut waiting: Vec<Waiting> = reasons
        .into_iter()
        .map(|(text, (count, example))| Waiting { text: text::excerpt(&text), count, example })
        .collect();
    waiting.sort_by_key(|reason| std::cmp::Reverse(reason.count));
    waiting
}
