//! `up --restore`: the master of a new cluster begins with the content of a backup.

use std::path::Path;

use client_cli::exit::Failure;
use client_cli::output::{self, quoted};

use super::plan::Plan;
use crate::commands::maintenance::restore::{describe, into_folder};

/// Restores the backup, if there is one, into the folder of the master. `plan` was made while that did not exist, so the
/// workers join as in a new cluster.
pub(super) fn prepare(backup: Option<&Path>, dir: &Path, plan: &Plan) -> Result<(), Failure> {
    let is_of_node = |folder: &Path| folder.join("identity").exists();
    let has_cluster = plan.nodes.iter().any(|node| is_of_node(&node.folder.join("data")));
    if is_of_node(dir) && !has_cluster {
        return Err(Failure::usage(format!(
            "--dir {} is the data folder of one node. Start that with `understudy master --data {}`, or a cluster from a \
             backup with `understudy up --restore FILE --dir NEW`",
            dir.display(),
            quoted(&dir.to_string_lossy())
        )));
    }
    let Some(backup) = backup else { return Ok(()) };
    if has_cluster {
        return Err(Failure::error(format!(
            "{} holds a cluster, and a backup is never merged into one. Leave out --restore to start that cluster. To go \
             back to the backup, name a new folder with --dir, or move this one away",
            dir.display()
        )));
    }
    let summary = into_folder(backup, &plan.nodes[0].folder.join("data"))?;
    output::print_notice(&format!("restored {}", describe(&summary)));
    Ok(())
}
