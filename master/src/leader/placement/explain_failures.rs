//! Sentences about nodes that a job passes over because something is wrong with them.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use protocol::{Job, JobSpec, NodeLoad};

use super::explain::{ClusterView, NodeAssessment};
use super::explain_text::listed;
use super::{Obstacle, fits_apart_from_files};
use crate::leader::batch_health::pause_advice;
use crate::limits::RETRY_WAIT_MS;

pub(super) const NOT_ADMITTED: &str =
    "the cluster has admitted another start of this node than the one that runs; restart it if that lasts";

/// The end of an open job's explanation: where its folder hangs, and which nodes it avoids because of failures. Empty if neither holds.
pub(super) fn remark(job: &Job, assessments: &[NodeAssessment<'_>], cluster: &ClusterView<'_>) -> String {
    let names = |obstacle: Obstacle<'_>| -> Vec<String> {
        let avoided = assessments.iter().filter(|one| one.node.alive && one.obstacles.contains(&obstacle));
        avoided.map(|one| (cluster.name)(one.node.id)).collect()
    };
    let mut text = String::new();
    // Of a running job, only its own node matters.
    let is_relevant =
        |node: &NodeLoad| node.alive && job.current().is_none_or(|attempt| attempt.node == node.id);
    let mut relevant = assessments.iter().map(|one| one.node).filter(|node| is_relevant(node));
    if let Some(folder) = relevant.find_map(|node| node.offer.hung_folder(&job.spec)) {
        text += &format!("; {folder} does not answer on {}", listed(&names(Obstacle::Hung(folder))));
    }
    let paused = names(Obstacle::Paused);
    if let Some(first) = paused.first() {
        text += &format!("; its batch is paused on {}, where its jobs keep failing", listed(&paused));
        // The ledger does not tell on which nodes the jobs of a batch have succeeded.
        text += &format!("; {}", pause_advice(first));
    }
    let failed = names(Obstacle::Failed);
    if !failed.is_empty() {
        let seconds = RETRY_WAIT_MS / 1_000;
        text += &format!("; for up to {seconds} s it avoids {}, where it has failed", listed(&failed));
    }
    text
}

/// Says that none of the present nodes that fit a job has the very folder to which it is bound. `None` if one may have it.
pub(super) fn very_folder_text(spec: &JobSpec, present: &[&NodeLoad]) -> Option<String> {
    let path = spec.extensions.workdir.as_ref()?;
    let id = present.iter().find_map(|node| node.offer.lacks_very_folder(spec))?;
    for node in present.iter().filter(|node| fits_apart_from_files(spec, node)) {
        if !node.offer.lacks_folder(spec) && node.offer.lacks_very_folder(spec).is_none() {
            return None;
        }
    }
    Some(format!(
        "it is bound to the folder {path} of the machine {}, which no present node has; --anywhere accepts any folder with that path",
        id.host
    ))
}

/// Names the silent members that the job allows, and of which the leader knows no offer. Empty if there are none.
pub(super) fn silent_remark(spec: &JobSpec, cluster: &ClusterView<'_>) -> String {
    let names = awaited_nodes(spec, cluster);
    match names.len() {
        0 => String::new(),
        1 => format!("; {} is silent, and may be able to run it when it is back", listed(&names)),
        _ => format!("; {} are silent, and may be able to run it when they are back", listed(&names)),
    }
}

/// The names of the nodes that are down and may be able to run the job. A new leader knows only their names.
pub(super) fn awaited_nodes(spec: &JobSpec, cluster: &ClusterView<'_>) -> Vec<String> {
    let wanted = &spec.extensions.nodes;
    let mut names = Vec::new();
    for node in cluster.roster.iter().filter(|node| !node.alive) {
        let name = (cluster.name)(node.id);
        let is_allowed =
            (wanted.is_empty() || wanted.contains(&name)) && !spec.extensions.exclude_nodes.contains(&name);
        if is_allowed && (!node.has_reported() || super::could_ever(spec, node)) {
            names.push(name);
        }
    }
    names
}
