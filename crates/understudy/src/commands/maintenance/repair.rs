//! `repair`: moves the contents of a data folder that its node refuses, so that the node can join again as a new one.

use std::path::PathBuf;

use clap::Args;
use client_cli::exit::{Exit, Failure, Outcome};
use client_cli::output;
use storage::{set_aside, would_set_aside};

use super::folder_owner::FolderOwner;
use crate::commands::setup::machine;

/// The data folder.
#[derive(Clone, Debug, Args)]
pub(crate) struct RepairFlags {
    /// Data folder of a node that does not run
    #[arg(long, env = "UNDERSTUDY_DATA", value_name = "DIR")]
    data: PathBuf,
    /// Do it; without this flag, only print what would be done
    #[arg(long)]
    yes: bool,
}

/// Moves the folder's contents into a folder beside it. Without `--yes`, only prints what would be done.
pub(crate) fn run(flags: &RepairFlags) -> Outcome {
    let failed = |error: storage::DiskError| Failure::error(error.to_string());
    let plan = would_set_aside(&flags.data).map_err(failed)?;
    if !flags.yes {
        return Err(Failure::usage(format!(
            "this node would join as a new one and copy all data from the others. Nothing is lost while a majority of the \
             voters is alive without it. --yes moves {} to {}; nothing is deleted",
            plan.names.join(", "),
            plan.to.display()
        )));
    }
    let owner = FolderOwner::of(&flags.data);
    let (moved, restored) = (set_aside(&flags.data), owner.restore_after_writing());
    let moved = moved.map_err(failed)?;
    output::line(&format!("moved {} to {}", moved.names.join(", "), moved.to.display()))?;
    let start = match machine::file_of_data(&flags.data) {
        Some(file) => {
            format!("with `{}`, which names another machine", machine::command(&file, "join HOST:PORT"))
        }
        None => "with --join, as before".to_string(),
    };
    output::print_notice(&format!(
        "start the node {start}: it joins as a new one. Delete the folder that was set aside when `understudy status \
         --verify` succeeds"
    ));
    restored.map(|()| Exit::Ok)
}
