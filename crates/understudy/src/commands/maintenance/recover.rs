//! `recover`: continues the cluster from one surviving node's disk after a majority of its voters is lost for good.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use client_cli::exit::{Exit, Failure, Outcome};
use client_cli::output;
use storage::{RecoveryError, RecoveryPlan, RecoveryResult, RecoverySource, recover, would_recover};

use super::folder_owner::FolderOwner;

/// Time limit for writing the line about the recovery to the node's own log.
const LOG_TIMEOUT: Duration = Duration::from_secs(1);

/// The data folder.
#[derive(Clone, Debug, Args)]
pub(crate) struct RecoverFlags {
    /// Data folder to continue from, of a node that does not run
    #[arg(long, visible_alias = "data", env = "UNDERSTUDY_DATA", value_name = "DIR")]
    from: PathBuf,
    /// Do it; without this flag, only print what would be done
    #[arg(long)]
    yes: bool,
}

/// Rewrites the data folder so that its node is the only voter. Without `--yes`, only prints what would be done.
pub(crate) fn run(flags: &RecoverFlags) -> Outcome {
    let data = &flags.from;
    let failed = |error: RecoveryError| Failure::error(error.to_string());
    let owner = FolderOwner::of(data);
    let plan = would_recover(data);
    // A folder without the data of a node was not touched, and may be any folder.
    let restored = match plan {
        Err(RecoveryError::NoState { .. }) => Ok(()),
        _ => owner.restore_after_reading(),
    };
    let plan = plan.map_err(failed)?;
    restored?;
    if !flags.yes {
        return Err(Failure::usage(describe_plan(data, &plan)));
    }
    if let RecoveryPlan::Begin(survivor) = &plan {
        output::print_notice(&describe_source(data, survivor));
    }
    let recovery = recover(data).inspect(|recovery| log_recovery(data, recovery));
    let restored = owner.restore_after_writing();
    let recovery = recovery.map_err(failed)?;
    output::line(&format!(
        "recovered: node {} is the only voter of cluster {}, epoch {}; the old data is in {}",
        recovery.identity.node,
        recovery.identity.cluster,
        recovery.epoch,
        recovery.aside.display()
    ))?;
    output::print_notice(
        "start the node as before: it is the only voter and the leader. Then start other nodes with --join. A node with its old \
         data folder is refused until `understudy repair` has set that aside. `understudy forget NODE` removes nodes that do not return",
    );
    restored.map(|()| Exit::Ok)
}

/// Writes a line to the node's own log. The cluster's log records the recovery too.
fn log_recovery(data: &Path, recovery: &RecoveryResult) {
    let RecoveryResult { identity, name, epoch, index, aside } = recovery;
    let line = format!(
        "Recovered by hand from this disk at index {index}: cluster {}, epoch {epoch}, the old data is in {}",
        identity.cluster,
        aside.display()
    );
    if let Ok(log) = logdb::Log::open(name, Some(&data.join(logdb::LOG_FOLDER)), None) {
        log.record(logdb::Level::Warn, "recovered", None, &line);
        log.flush(LOG_TIMEOUT);
    }
}

/// Describes what `--yes` would do.
fn describe_plan(data: &Path, plan: &RecoveryPlan) -> String {
    let RecoveryPlan::Begin(survivor) = plan else {
        return format!("a recovery of {} was begun and has not ended; --yes finishes it", data.display());
    };
    format!(
        "{}\nThe cluster would continue from this data folder alone, as epoch {}: with a new cluster id, this node as its only \
         voter, and all entries of this log, even those that no majority has confirmed. Jobs that were acknowledged but are not \
         in this folder would be lost. Do this only if a majority of the voters is lost for good, and only once: from the folder \
         with the highest (last term, last index) of all that are left. A folder that went back to a snapshot counts as lost. \
         Pass --yes to continue; nothing is deleted",
        describe_source(data, survivor),
        survivor.epoch
    )
}

/// Describes whose folder it is and how far its log goes.
fn describe_source(data: &Path, survivor: &RecoverySource) -> String {
    let RecoverySource {
        identity, name, members, last_term, last_index, commit, torn_tail, open_jobs, ..
    } = survivor;
    let cut_note = torn_tail.map_or_else(String::new, |torn_tail| {
        format!("; the last {} bytes are an incomplete write and are ignored", torn_tail.bytes)
    });
    format!(
        "{}: node {name} ({}) of cluster {}, with the members {}.\nIts log ends at (last term, last index) = ({last_term}, \
         {last_index}), confirmed by a majority up to {commit}; {open_jobs} jobs in it have not ended{cut_note}.",
        data.display(),
        identity.node,
        identity.cluster,
        members.join(", "),
    )
}
