//! Why the cluster refuses new jobs, and why this node runs none. For the status and the metrics.

use master::Shortage;
use node::NodeView;
use protocol::{Load, NodeId};

use crate::context::ApiContext;

/// What keeps the cluster from accepting jobs although it has a leader, by the leader's rule and the loads that it has sent.
pub(crate) fn shortage(context: &ApiContext, view: &NodeView) -> Option<Shortage> {
    let load = |id: NodeId| {
        view.roster.iter().find(|entry| entry.id == id).map_or(Load::default(), |entry| entry.load)
    };
    let voters = view.voters.iter().map(|id| (*id, load(*id)));
    Shortage::find(&view.ledger, voters, context.node.settings.disk.thresholds())
        .filter(|_| view.has_quorum())
}

/// Each reason for which the cluster can refuse new jobs, and whether it holds now.
pub(crate) fn of_cluster(context: &ApiContext, view: &NodeView) -> [(&'static str, bool); 5] {
    let (lacks_disk_space, lacks_memory) = match (&view.summary, shortage(context, view)) {
        (Some(summary), _) if view.has_quorum() => {
            (summary.cluster.lacks_disk_space, summary.cluster.lacks_memory)
        }
        (_, shortage) => {
            (matches!(shortage, Some(Shortage::Disks(_))), matches!(shortage, Some(Shortage::Memory(_))))
        }
    };
    let is_history_full = context.node.handle.history.now().is_some_and(|history| history.is_full());
    [
        ("no-leader", !view.has_quorum()),
        ("starting", !view.is_open()),
        ("disks", lacks_disk_space),
        ("memory", lacks_memory),
        // Only the history of the leader counts.
        ("history", is_history_full && view.leader == Some(view.node)),
    ]
}

/// Each reason for which this node can be given no jobs, and whether it holds now.
pub(crate) fn of_node(context: &ApiContext, view: &NodeView) -> [(&'static str, bool); 4] {
    let own = view.roster.iter().find(|entry| entry.id == view.node);
    let lacks = own.and_then(|entry| entry.offer.missing_resource());
    let lacks_space = lacks == Some(node::DISK_SPACE);
    [
        ("disk", lacks_space || context.node.handle.disk.problem().is_some()),
        ("programs", lacks.is_some() && !lacks_space),
        (
            "drained",
            view.summary.as_ref().map_or(view.ledger.is_draining(view.node), |summary| summary.is_drained),
        ),
        ("leaving", view.leaving),
    ]
}
