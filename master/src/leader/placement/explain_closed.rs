//! Sentences about an account that a node lacks, and about a working folder that an account may not use.

use alloc::format;
use alloc::string::String;

use protocol::closed_folders::advice_in;
use protocol::{Job, JobSpec, NodeLoad};

use super::explain::ClusterView;
use super::{Obstacle, check_offer, fits_apart_from_files, reservations};

/// Names a node that would run the job if it might enter the job's folder, and what lets it.
pub(super) fn waiting_text(
    spec: &JobSpec,
    present: &[&NodeLoad],
    cluster: &ClusterView<'_>,
) -> Option<String> {
    let workdir = spec.extensions.workdir.as_ref()?;
    // Another machine's account would be the wrong one, and so would its folder.
    let machine = spec.bound_folder().map(|id| &id.folder.machine);
    let is_beside_client = |node: &NodeLoad| machine.is_some() && node.offer.machine() == machine;
    let has_own_node =
        cluster.roster.iter().any(|node| is_beside_client(node) && fits_apart_from_files(spec, node));
    for node in present.iter().filter(|node| !has_own_node || is_beside_client(node)) {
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

/// Says why none of these nodes can run the job under its account. `None` if one can.
pub(super) fn account_text(spec: &JobSpec, serving: &[&NodeLoad]) -> Option<String> {
    if serving.iter().any(|node| node.offer.no_account(spec).is_none()) {
        return None;
    }
    let lacks = serving.iter().find_map(|node| node.offer.account_lack(spec));
    let lacks = lacks.map_or("the setting worker.accounts", String::as_str);
    let subject = if serving.len() == 1 { "the node lacks" } else { "they lack" };
    Some(format!("no present node can run it under the account {}: {subject} {lacks}", spec.account()))
}

/// The advice that the node has put into the error of a failed job.
pub(super) fn advice_of_failure(job: &Job) -> Option<&str> {
    advice_in(job.result.as_ref()?.error.as_ref()?)
}
