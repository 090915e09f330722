//! The page of the cluster: is it well, who leads, who is full, and what do jobs wait for?

use std::collections::BTreeMap;

use api_types::{Job, Node, Nodes, Page, Status, Why};
use askama::Template;
use axum::extract::State;
use futures_util::future::join_all;
use logdb::record::now_ms;

use crate::api::Api;
use crate::frame::{Frame, Shown, rendered};
use crate::limits::EXPLAINED_JOBS;
use crate::nodes::NodeAction;
use crate::text::{self, When};

/// A node with its memory in words.
struct NodeCard {
    node: Node,
    memory: String,
}

impl From<Node> for NodeCard {
    fn from(node: Node) -> Self {
        let (used, total) = (text::bytes(node.memory_used_bytes), text::bytes(node.memory_total_bytes));
        Self { memory: format!("{used} of {total}"), node }
    }
}

#[derive(Template)]
#[template(path = "cluster.html")]
struct ClusterPage {
    frame: Frame,
    verdict: String,
    is_well: bool,
    nodes: Vec<NodeRow>,
    waiting: Vec<Waiting>,
    /// Number of queued jobs, and how many of them are explained at most.
    queued: u64,
    explained: u64,
    leaders: Vec<Reign>,
}

struct NodeRow {
    card: NodeCard,
    /// The load of the last minutes as a path in a field of 60 by 20.
    wave: String,
    /// The same in words.
    load: String,
    actions: Vec<NodeAction>,
}

/// A reason for which jobs wait.
struct Waiting {
    text: String,
    count: usize,
    /// One of these jobs.
    example: String,
}

/// A leader and since when it leads.
struct Reign {
    leader: String,
    term: u64,
    since: When,
    silent_ms: Option<u64>,
}

pub(crate) async fn page(State(api): State<Api>) -> Shown {
    let frame = Frame::load(&api, "cluster").await;
    let known: Nodes = api.get_or_default("/api/v1/nodes").await;
    let now_ms = now_ms();
    let loads: BTreeMap<&str, &[u32]> = known
        .items
        .iter()
        .map(|node| (node.name.as_str(), node.recent_cpu_percent.as_deref().unwrap_or_default()))
        .collect();
    let nodes = frame.status.nodes.iter().map(|node| {
        let recent = loads.get(node.name.as_str()).copied().unwrap_or_default();
        NodeRow {
            wave: wave(recent),
            load: load_words(recent),
            actions: actions(node, &frame.status),
            card: node.clone().into(),
        }
    });
    let reigns = known.leaders.iter().filter_map(|leader| {
        let since = When::new(&leader.since, now_ms)?;
        let (name, silent_ms) = (leader.name.clone(), leader.silent_ms);
        Some(Reign { leader: name, term: leader.term, since, silent_ms })
    });
    let (verdict, is_well) = verdict(&frame.status);
    let page = ClusterPage {
        verdict,
        is_well,
        nodes: nodes.collect(),
        waiting: waiting(&api).await,
        queued: frame.status.jobs.get("queued").copied().unwrap_or_default(),
        explained: EXPLAINED_JOBS,
        leaders: reigns.collect(),
        frame,
    };
    Ok(rendered(&page))
}

/// Says how many voters answer, and how many may still fail.
fn verdict(status: &Status) -> (String, bool) {
    let (here, all) = status.voters_alive();
    let needed = all / 2 + 1;
    if !status.quorum || here < needed {
        return (
            format!("{here} of {all} voters answer, {needed} are needed. New jobs wait; reading works."),
            false,
        );
    }
    let spare = match here - needed {
        0 => "none may fail now".to_string(),
        1 => "one may fail".to_string(),
        spare => format!("{spare} may fail"),
    };
    (format!("{here} of {all} voters answer; {spare}."), here == all)
}

fn actions(node: &api_types::Node, status: &Status) -> Vec<NodeAction> {
    let is_leader = node.role == "leader";
    let all = [
        (NodeAction::Undrain, node.draining && node.lacks.is_none()),
        (NodeAction::Drain, node.alive && !node.draining),
        (NodeAction::Lead, node.alive && node.voter && !is_leader && status.quorum),
        (NodeAction::Resume, node.stopped),
        (NodeAction::Stop, node.chaos && !node.stopped && node.alive),
    ];
    all.into_iter().filter(|(_, fits)| *fits).map(|(action, _)| action).collect()
}

/// Draws percents, the newest at the right edge.
fn wave(percents: &[u32]) -> String {
    let first = 60_usize.saturating_sub(percents.len());
    let point = |(at, percent): (usize, &u32)| {
        let word = if at == 0 { 'M' } else { 'L' };
        format!("{word}{} {}", first + at, 19 - percent.min(&100) * 18 / 100)
    };
    percents.iter().enumerate().map(point).collect()
}

fn load_words(percents: &[u32]) -> String {
    match (percents.iter().min(), percents.iter().max()) {
        (Some(least), Some(most)) => {
            format!("Processor: {least} to {most} % in the last {} s", percents.len() * 10)
        }
        _ => "No load is known yet".to_string(),
    }
}

/// Looks up why the newest waiting jobs wait, and counts equal reasons.
async fn waiting(api: &Api) -> Vec<Waiting> {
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

#[cfg(test)]
mod tests {
    use super::*;
    use api_types::Node;

    #[test]
    fn a_wave_ends_at_the_right_edge() {
        assert_eq!(wave(&[0, 50, 100]), "M57 19L58 10L59 1");
        assert_eq!(wave(&[]), "");
        assert_eq!(load_words(&[3, 9]), "Processor: 3 to 9 % in the last 20 s");
    }

    #[test]
    fn the_verdict_says_how_many_may_fail() {
        let status = |alive: &[bool], quorum| Status {
            quorum,
            nodes: alive.iter().map(|alive| Node { voter: true, alive: *alive, ..Node::default() }).collect(),
            ..Status::default()
        };
        assert_eq!(verdict(&status(&[true; 3], true)), ("3 of 3 voters answer; one may fail.".into(), true));
        assert_eq!(
            verdict(&status(&[true, true, false], true)).0,
            "2 of 3 voters answer; none may fail now."
        );
        let lost = verdict(&status(&[true, false, false], false));
        assert!(lost.0.starts_with("1 of 3 voters answer, 2 are needed") && !lost.1, "{lost:?}");
    }
}
