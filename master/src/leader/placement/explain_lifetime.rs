//! Sentences about ephemeral nodes that may end before a job does.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use protocol::NodeId;
use protocol::placement_hints::Lifetime;

use super::explain::{ClusterView, NodeAssessment};
use super::explain_text::listed;
use super::{Obstacle, TimeNeeded};

/// What a node's lifetime is, after its name.
pub(super) fn of(lifetime: Lifetime) -> String {
    match lifetime {
        Lifetime::Left(0) => "is about to end".to_string(),
        Lifetime::Left(ms) => format!("has {} left", text::exact_duration(ms)),
        Lifetime::Unknown | Lifetime::Lasting => "is ephemeral".to_string(),
    }
}

pub(super) fn is_avoided(assessment: &NodeAssessment<'_>) -> bool {
    assessment.obstacles.iter().any(|obstacle| matches!(obstacle, Obstacle::Ends(_)))
}

/// The end of an open job's explanation: that its node may end first, or which nodes it avoids. Empty if neither holds.
pub(super) fn remark(
    needed: TimeNeeded,
    chosen: Option<NodeId>,
    assessments: &[NodeAssessment<'_>],
    cluster: &ClusterView<'_>,
) -> String {
    let cause = match needed.was_stopped {
        true => "the end of a node has stopped it before",
        false => "its timeout is longer",
    };
    let mut avoided = Vec::new();
    for assessment in assessments.iter().filter(|one| one.node.alive) {
        let node = assessment.node;
        let describe = || ((cluster.name)(node.id), of(node.offer.lifetime()));
        if Some(node.id) == chosen && needed.outlasts(node) {
            let (name, lifetime) = describe();
            return format!("; it may be stopped and run again, because {name} {lifetime} and {cause}");
        }
        if is_avoided(assessment) {
            let (name, lifetime) = describe();
            avoided.push(format!("{name} ({lifetime})"));
        }
    }
    if avoided.is_empty() {
        String::new()
    } else {
        format!("; it avoids {}, because {cause}", listed(&avoided))
    }
}
