//! Describes why attempts of a job were lost.

use api_types::AttemptLoss;
use node::json;
use protocol::{Job, LossCause, NodeId};

use super::FoundJob;
use crate::context::ApiContext;
use crate::jobs::loss_causes::{self, Loss};

/// The code of [`LossCause::Silent`].
const SILENT: &str = "silent";

/// The losses whose facts this node has, in the order of the attempts.
pub(super) async fn of(context: &ApiContext, found: &FoundJob) -> Vec<AttemptLoss> {
    let mut losses = Vec::new();
    for (attempt, Loss { node, cause }) in loss_causes::of(context, &found.job, &found.view).await {
        let (code, mut text) = words(cause, &json::node_name(&found.view.ledger, node));
        if cause == LossCause::NotStarted
            && let Some(folder) = lacked_folder(found, node)
        {
            text = format!("{text}: it lacks the folder {folder}");
        }
        losses.push(AttemptLoss { attempt, code: code.into(), text });
    }
    losses
}

/// The job's folder, as long as the node reports that it lacks it. The fact does not say why an attempt was given back.
fn lacked_folder(found: &FoundJob, node: NodeId) -> Option<&str> {
    let spec = &found.job.spec;
    let folder = spec.extensions.workdir.as_deref()?;
    let offer = &found.view.roster.iter().find(|known| known.id == node)?.offer;
    (offer.lacks_folder(spec) || offer.lacks_very_folder(spec).is_some()).then_some(folder)
}

/// The advice for the last long attempt that was lost to silence.
pub(super) fn advice(job: &Job, losses: &[AttemptLoss]) -> Option<String> {
    let is_silent = |number| losses.iter().any(|loss| loss.attempt == number && loss.code == SILENT);
    job.attempts.iter().rev().filter(|attempt| is_silent(attempt.number)).find_map(node::silence::advice)
}

fn words(cause: LossCause, node: &str) -> (&'static str, String) {
    match cause {
        LossCause::Silent => (SILENT, format!("{node} stopped answering")),
        LossCause::Restarted => ("restarted", format!("{node} restarted")),
        LossCause::Late => ("late", format!("a worker attached to {node} did not answer in time")),
        LossCause::WorkerGone => ("worker-gone", format!("the worker attached to {node} is gone")),
        LossCause::NotStarted => ("not-started", format!("{node} gave it back before it started")),
        LossCause::Abandoned => ("abandoned", format!("{node} was shut down")),
        LossCause::Requested => ("requeued", format!("it was stopped on {node} on request")),
        LossCause::OutOfMemory => ("out-of-memory", format!("{node} had no memory left")),
        LossCause::Unsupervised => ("unsupervised", format!("its supervisor on {node} was killed")),
    }
}
