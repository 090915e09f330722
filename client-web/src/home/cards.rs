//! The nodes on the start page.

use std::fmt::Write as _;

use api_types::Node;

use crate::chart;
use crate::limits::{DRAWN_NODES, NODE_CARDS};
use crate::nodes::NodeAction;

/// Most squares for the slots of a node. With more slots, a square stands for several.
const SQUARES: u32 = 16;
const SQUARE_WIDTH: u32 = 7;
/// The line of the load has so many steps, each the highest of so many values.
const LOAD_STEPS: u64 = 20;
const LOADS_PER_STEP: usize = 3;

pub(super) struct NodeCard {
    pub(super) node: Node,
    pub(super) drawing: Option<NodeDrawing>,
}

/// Paths of the slots and of the load.
pub(super) struct NodeDrawing {
    pub(super) width: u32,
    pub(super) used: String,
    pub(super) free: String,
    pub(super) line: String,
    pub(super) area: String,
}

impl NodeCard {
    /// The cards of a cluster. Of a large one, those of the leader and of nodes with a fault are kept first.
    pub(super) fn all(mut nodes: Vec<Node>) -> Vec<Self> {
        if nodes.len() > NODE_CARDS {
            nodes.sort_by_key(|node| (node.role != "leader", fault(node).is_none()));
            nodes.truncate(NODE_CARDS);
        }
        let is_drawn = nodes.len() <= DRAWN_NODES;
        nodes
            .into_iter()
            .map(|node| Self { drawing: is_drawn.then(|| NodeDrawing::of(&node)), node })
            .collect()
    }

    /// What its button does. `None`: it cannot be stopped.
    pub(super) fn action(&self) -> Option<NodeAction> {
        match self.node {
            _ if !crate::visit::is_admin() => None,
            Node { stopped: true, .. } => Some(NodeAction::Resume),
            Node { chaos: true, alive: true, .. } => Some(NodeAction::Stop),
            _ => None,
        }
    }

    pub(super) fn fault(&self) -> Option<String> {
        fault(&self.node)
    }

    pub(super) fn ram_percent(&self) -> u64 {
        self.node.memory_used_bytes.saturating_mul(100) / self.node.memory_total_bytes.max(1)
    }
}

/// What is wrong with a node, in a few words.
fn fault(node: &Node) -> Option<String> {
    let used_bytes = node.disk_total_bytes.saturating_sub(node.disk_free_bytes);
    Some(match node {
        Node { stopped: true, .. } => "stopped".to_string(),
        Node { disk_error: Some(_), .. } => "disk has failed".to_string(),
        Node { alive: false, .. } => "silent".to_string(),
        Node { lacks: Some(_), .. } => "cannot run programs".to_string(),
        Node { disk_nearly_full: true, .. } => {
            format!("disk {} % full", used_bytes.saturating_mul(100) / node.disk_total_bytes.max(1))
        }
        _ => return None,
    })
}

impl NodeDrawing {
    fn of(node: &Node) -> Self {
        let squares = node.slots.min(SQUARES);
        let filled = (u64::from(node.running) * u64::from(squares)).div_ceil(node.slots.max(1).into());
        let (mut used, mut free) = (String::new(), String::new());
        for square in 0..squares {
            let x = square * SQUARE_WIDTH;
            let _ = match u64::from(square) < filled {
                true => write!(used, "M{x} 0h5v10h-5z"),
                false => write!(free, "M{x}.5 .5h4v9h-4z"),
            };
        }
        let recent = node.recent_cpu_percent.as_deref().unwrap_or_default();
        let highest = |loads: &[u32]| loads.iter().max().map(|percent| u64::from(*percent));
        let loads: Vec<Option<u64>> = recent.rchunks(LOADS_PER_STEP).rev().map(highest).collect();
        let (line, area) = chart::small_line(&loads, 100, LOAD_STEPS);
        Self { width: squares * SQUARE_WIDTH, used, free, line, area }
    }
}
