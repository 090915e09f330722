//! Sentences about a working folder that the account of a node may not use.

use alloc::format;
use alloc::string::String;

use protocol::closed_folders::advice_in;
use protocol::{Job, JobSpec, NodeLoad};

use super::explain::ClusterView;
use super::{Obstacle, check_offer, reservations};

/// Names a node that would run the job if it might enter the job's folder, and what lets it.
pub(super) fn waiting_text(
    spec: &JobSpec,
    present: &[&NodeLoad],
    cluster: &ClusterView<'_>,
) -> Option<String> {
    let workdir = spec.extensions.workdir.as_ref()?;
    for node in present {
        let Some(closed) = node.offer.closed_folder(spec) else { continue };
        let mut fits = reservations(spec, node).all(|(_, wanted, total)| wanted <= total);
        check_offer(spec, &node.offer, &mut |obstacle| fits &= matches!(obstacle, Obstacle::Folder(_)));
        if fits {
            let name = (cluster.name)(node.id);
            return Some(format!(
                "no present node can use the folder {workdir}: on {name}, {}",
                closed.advice(spec)
            ));
        }
    }
    None
}

/// The advice that the node has put into the error of a failed job.
pub(super) fn advice_of_failure(job: &Job) -> Option<&str> {
    advice_in(job.result.as_ref()?.error.as_ref()?)
}
