//! A node in the table of the cluster: its load, what its loss would mean, and its buttons.

use std::fmt::Write as _;

use api_types::{Node, NodeLoss, Status};

use crate::nodes::NodeAction;
use crate::text;

/// Points of a curve of the load. Each stands for two values of the API.
const WAVE_POINTS: usize = 30;
/// Most squares for the slots of a node. Beyond, each stands for several.
const SLOT_SQUARES: u32 = 12;

pub(super) struct NodeRow {
    pub(super) node: Node,
    /// Processor and memory.
    pub(super) loads: [NodeLoad; 2],
    pub(super) loss: String,
    /// Whether the loss would stop the cluster or some jobs.
    pub(super) is_needed: bool,
    /// Whether it keeps the log while other nodes do not.
    is_standby: bool,
    pub(super) actions: Vec<NodeAction>,
}

/// One kind of load over the last minutes.
pub(super) struct NodeLoad {
    /// A path in a field of 29 by 20.
    pub(super) wave: String,
    /// The same in words.
    pub(super) range: String,
    pub(super) now: String,
}

impl NodeRow {
    /// `loads` is the same node with its recent loads.
    pub(super) fn new(node: &Node, status: &Status, loads: Option<&Node>, loss: Option<&NodeLoss>) -> Self {
        let cpu = loads.and_then(|node| node.recent_cpu_percent.as_deref()).unwrap_or_default();
        let memory = loads.and_then(|node| node.recent_memory_percent.as_deref()).unwrap_or_default();
        let used = percent(node.memory_used_bytes, node.memory_total_bytes);
        let load =
            |percents, now: String| NodeLoad::new(percents, if node.answers() { now } else { "–".into() });
        Self {
            loads: [
                load(cpu, format!("{} %", node.cpu_percent)),
                load(memory, format!("{used} % of {}", text::bytes(node.memory_total_bytes))),
            ],
            loss: match loss {
                Some(loss) if node.alive => loss_words(loss, node),
                _ if node.alive => "Not known now.".to_string(),
                _ => "It is already unavailable.".to_string(),
            },
            is_needed: loss.is_some_and(|loss| !loss.keeps_majority || loss.stranded + loss.failing > 0),
            actions: actions(node, status),
            is_standby: node.replica == Some(true)
                && status.nodes.iter().any(|other| other.replica == Some(false)),
            node: node.clone(),
        }
    }

    pub(super) fn role(&self) -> &'static str {
        match (self.node.role == "leader", self.node.voter) {
            (true, _) => "leader, voter",
            (false, true) => "voter",
            (false, false) if self.is_standby => "replica",
            (false, false) if self.node.ephemeral => "ephemeral worker",
            (false, false) => "worker",
        }
    }

    /// `None` if the node has not reported its disk.
    pub(super) fn disk_percent(&self) -> Option<u64> {
        let Node { disk_free_bytes, disk_total_bytes, .. } = self.node;
        (disk_total_bytes > 0)
            .then(|| percent(disk_total_bytes.saturating_sub(disk_free_bytes), disk_total_bytes))
    }

    /// The width of the squares, and the paths of those in use and of the free ones.
    pub(super) fn slots(&self) -> (u32, String, String) {
        let all = self.node.slots.min(SLOT_SQUARES);
        let used = self.node.running.saturating_mul(all).div_ceil(self.node.slots.max(1)).min(all);
        let busy = (0..used).map(|at| format!("M{} 0h5v10h-5z", at * 7));
        let free = (used..all).map(|at| format!("M{}.5 .5h4v9h-4z", at * 7));
        (all * 7, busy.collect::<Vec<_>>().concat(), free.collect::<Vec<_>>().concat())
    }
}

impl NodeLoad {
    fn new(percents: &[u32], now: String) -> Self {
        let range = match (percents.iter().min(), percents.iter().max()) {
            (Some(least), Some(most)) => format!("{least} to {most} %"),
            _ => "not known yet".to_string(),
        };
        Self { wave: wave(percents), range, now }
    }
}

fn percent(part: u64, whole: u64) -> u64 {
    part.saturating_mul(100) / whole.max(1)
}

/// Draws percents, the newest at the right edge. The outline closes outside the field, so that one path is line and area.
fn wave(percents: &[u32]) -> String {
    let highest = |pair: &[u32]| 19 - pair.iter().max().map_or(0, |percent| percent.min(&100) * 18 / 100);
    let heights: Vec<u32> = percents.rchunks(2).take(WAVE_POINTS).map(highest).collect();
    let Some(newest) = heights.first() else { return String::new() };
    let mut path = format!("M30 22V{newest}");
    for (x, y) in (0..WAVE_POINTS).rev().zip(&heights) {
        let _ = write!(path, "{}{x} {y}", if x == WAVE_POINTS - 1 { 'L' } else { ' ' });
    }
    path + "h-1V22"
}

fn loss_words(loss: &NodeLoss, node: &Node) -> String {
    if !loss.keeps_majority {
        return "The majority would be lost: no job would start until a voter is back.".to_string();
    }
    let jobs = |count: u64| text::counted(count, "job");
    let mut parts = Vec::new();
    if loss.election {
        parts.push("A new leader is elected.".to_string());
    }
    if loss.moving > 0 {
        parts.push(format!("{} would run again elsewhere.", jobs(loss.moving)));
    }
    if loss.failing > 0 {
        parts.push(format!("{} would fail (at most once).", jobs(loss.failing)));
    }
    if loss.running + loss.stranded == 0 {
        parts.push("No job is affected.".to_string());
    }
    if node.slots > 0 && !node.draining {
        parts.push(format!(
            "{} of {} slots remain.",
            loss.slots_left,
            loss.slots_left + u64::from(node.slots)
        ));
    }
    if loss.stranded > 0 {
        let why = loss.why.as_deref().map(|why| format!(": {}", text::excerpt(why))).unwrap_or_default();
        parts.push(format!("{} would wait for it{why}.", jobs(loss.stranded)));
    }
    parts.join(" ")
}

fn actions(node: &Node, status: &Status) -> Vec<NodeAction> {
    let is_leader = node.role == "leader";
    let all = [
        (NodeAction::Undrain, node.draining && node.lacks.is_none()),
        (NodeAction::Drain, node.alive && !node.draining),
        (NodeAction::Lead, node.alive && node.voter && !is_leader && status.quorum),
        (NodeAction::Resume, node.stopped),
        (NodeAction::Stop, node.chaos && !node.stopped && node.alive),
    ];
    all.into_iter().filter(|(_, fits)| *fits && crate::visit::is_admin()).map(|(action, _)| action).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wave_ends_at_the_right_edge_and_keeps_peaks() {
        assert_eq!(wave(&[0, 100, 0, 50, 10]), "M30 22V10L29 10 28 1 27 19h-1V22");
        assert_eq!(wave(&[]), "");
    }

    #[test]
    fn a_loss_is_told_by_votes_jobs_and_slots() {
        let node = Node { slots: 2, ..Node::default() };
        let loss = NodeLoss { keeps_majority: true, slots_left: 6, ..NodeLoss::default() };
        assert_eq!(loss_words(&loss, &node), "No job is affected. 6 of 8 slots remain.");
        let why = Some("no node has gpu".to_string());
        let busy = NodeLoss { election: true, running: 2, moving: 1, stranded: 3, why, ..loss };
        assert_eq!(
            loss_words(&busy, &node),
            "A new leader is elected. 1 job would run again elsewhere. 6 of 8 slots remain. 3 jobs would wait for it: no node has gpu."
        );
        assert!(
            loss_words(&NodeLoss { keeps_majority: false, ..busy }, &node)
                .starts_with("The majority would be lost")
        );
    }
}
