//! Sentences about the node that runs a job, or has run it.

use alloc::format;
use alloc::string::{String, ToString};

use protocol::why::WhyCode;
use protocol::{AttemptState, Job, JobState, NodeId, PlacementReason};

use super::explain::{ClusterView, Explanation, NodeAssessment};
use super::explain_text::is_ruled_out;
use super::{Policy, could_ever};

/// Explains why a running job is on its node. Which nodes could run the job is the current state; the recorded reason is from the time
/// of the assignment. Clients up to 0.5.0 take the words "room for" for a lack of disk space.
pub(super) fn running(
    job: &Job,
    node: NodeId,
    assessments: &[NodeAssessment<'_>],
    cluster: &ClusterView<'_>,
) -> Explanation {
    let name = (cluster.name)(node);
    if assessments.iter().any(|one| one.node.id == node && !one.node.alive) {
        return Explanation::new(WhyCode::Silent, format!("was given to {name}, which does not answer"));
    }
    let is_able = |one: &&NodeAssessment<'_>| {
        one.node.id == node || (one.node.alive && could_ever(&job.spec, one.node) && !is_ruled_out(one))
    };
    let able = assessments.iter().filter(is_able).count();
    let reason = job.current().and_then(|attempt| attempt.details.placement);
    let when = format!("when attempt {} was given out", job.attempts.len());
    let because = match reason {
        Some(PlacementReason::Compared(comparison)) => {
            let difference = comparison.advantage.text(&(cluster.name)(comparison.runner_up));
            format!("{} {when}; {difference}", reason_text(reason))
        }
        _ if able <= 1 => "it is the only present node that could run it".to_string(),
        _ if cluster.policy == Policy::Multi => {
            format!("it was its turn among the {able} nodes that could run it (policy multi)")
        }
        // The others may have been full, or have failed the job, or have led the cluster. The record does not say which.
        Some(PlacementReason::Only | PlacementReason::OnlyWithFigures(_)) => {
            format!("{} {when}", reason_text(reason))
        }
        _ => format!("{} {when}; {able} nodes could run it", reason_text(reason)),
    };
    Explanation::new(WhyCode::Running, format!("runs on {name} because {because}"))
}

/// The recorded reason for the placement. Without one, the general rule.
fn reason_text(reason: Option<PlacementReason>) -> String {
    match reason {
        None => "it was the least busy of those with room".to_string(),
        Some(PlacementReason::Compared(comparison)) => reason_text(Some(comparison.rule())),
        Some(PlacementReason::Only | PlacementReason::OnlyWithFigures(_)) => {
            "no other node could take it".to_string()
        }
        Some(PlacementReason::LeastLoaded { candidates, .. }) => {
            format!("it was the least busy of {candidates} with room")
        }
        Some(PlacementReason::Prefetched { .. }) => {
            "none had room, and here it would begin the soonest".to_string()
        }
        Some(PlacementReason::RoundRobin { .. }) => "its turn had come".to_string(),
        Some(PlacementReason::Fullest { candidates }) => {
            format!("large jobs needed empty nodes, and it was the fullest of {candidates} with room")
        }
        Some(PlacementReason::HasInputs { .. }) => "it had the job's large input files".to_string(),
        Some(PlacementReason::MostTime { candidates }) => {
            format!("it had the most time left of {candidates} with room")
        }
    }
}

/// Says where a job has succeeded, or how far it had got when it was cancelled.
pub(super) fn ended_text(job: &Job, cluster: &ClusterView<'_>) -> String {
    let wanted =
        if job.state == JobState::Succeeded { AttemptState::Succeeded } else { AttemptState::Cancelled };
    match job.attempts.iter().rfind(|attempt| attempt.state == wanted) {
        Some(attempt) if wanted == AttemptState::Succeeded => {
            format!("finished on {}", (cluster.name)(attempt.node))
        }
        Some(attempt) => format!("was stopped on {}", (cluster.name)(attempt.node)),
        None if job.attempts.is_empty() => "ended before any node got it".to_string(),
        None => format!("ended after attempt {}", job.attempts.len()),
    }
}
