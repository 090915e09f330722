//! `up --restore`: the master of a new cluster begins with the content of a backup.

use std::path::{Path, PathBuf};

use client_cli::exit::Failure;
use client_cli::output::{self, quoted};
use client_cli::terminal::question;

use super::plan::{Plan, has_token, key_files};
use super::{StopSignals, UpFlags};
use crate::commands::maintenance::restore::{continuing_work, describe, into_folder};
use crate::commands::maintenance::secrets_key;

/// A restored backup whose jobs or schedules run as soon as the nodes start.
pub(super) struct RestoredWork {
    counts: String,
    data: PathBuf,
    is_new_folder: bool,
}

impl RestoredWork {
    /// Warns, and asks on a terminal. Without a yes, the restore is undone, so that the command can be repeated with other flags.
    pub(super) async fn confirm(self, may_ask: bool, signals: &mut StopSignals) -> Result<(), Failure> {
        output::print_notice(&format!(
            "warning: when the cluster starts, {} go on, also those that have run since the backup; to look around only, \
             start it with --slots 0 and without webhooks.allow",
            self.counts
        ));
        if !may_ask || !question::can_ask() {
            return Ok(());
        }
        let is_agreed = tokio::select! {
            answer = question::agrees("Run them?") => answer,
            () = signals.received() => false,
        };
        if is_agreed {
            return Ok(());
        }
        let undone = if self.is_new_folder {
            system::folders::remove(&self.data).map_err(|error| error.to_string())
        } else {
            storage::set_aside(&self.data).map(drop).map_err(|error| error.to_string())
        };
        undone.map_err(|why| {
            Failure::error(format!("undoing the restore in {}: {why}", self.data.display()))
        })?;
        Err(Failure::error("nothing was started, and the restore is undone"))
    }
}

/// Restores the backup, if there is one, into the folder of the master. `plan` was made while that did not exist, so the
/// workers join as in a new cluster.
pub(super) fn prepare(
    backup: Option<&Path>,
    dir: &Path,
    plan: &Plan,
) -> Result<Option<RestoredWork>, Failure> {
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
    let Some(backup) = backup else { return Ok(None) };
    if has_cluster {
        return Err(Failure::error(format!(
            "{} holds a cluster, and a backup is never merged into one. Leave out --restore to start that cluster. To go \
             back to the backup, name a new folder with --dir, or move this one away",
            dir.display()
        )));
    }
    let data = plan.nodes[0].folder.join("data");
    let is_new_folder = !data.exists();
    let summary = into_folder(backup, &data)?;
    output::print_notice(&format!("restored {}", describe(&summary)));
    take_secrets_key(backup, dir, &data)?;
    let counts = continuing_work(&summary).filter(|_| plan.has_slots);
    Ok(counts.map(|counts| RestoredWork { counts, data, is_new_folder }))
}

/// The backup may be that of a cluster with tokens, which `up` does not ask for by default.
pub(super) fn warn_if_open(flags: &UpFlags) {
    if flags.restore.is_some() && !has_token(flags) {
        output::print_notice(
            "warning: without a token, every user of this machine can read the jobs of the backup; --token-file sets one",
        );
    }
}

/// A key that the user has put into the new folder stays.
fn take_secrets_key(backup: &Path, dir: &Path, data: &Path) -> Result<(), Failure> {
    let [_, file] = key_files(dir);
    let named = file.exists().then_some(file.as_path());
    if let Some(key) = secrets_key::find(backup, data, named)?
        && named.is_none()
    {
        let written = system::folders::write_private(&file, key.as_bytes());
        written.map_err(|error| Failure::error(format!("writing {}: {error}", file.display())))?;
    }
    Ok(())
}
