//! `init --from`: the first node begins with the jobs of a cluster that has stopped. The original stays as it is.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use client_cli::exit::Failure;
use client_cli::output;
use storage::{RecoveryError, RecoveryPlan, recover, would_recover};

use crate::commands::maintenance::restore::{describe, into_folder};

/// What a node has in its data folder only while it runs, or can build again.
const TRANSIENT: [&str; 4] = [executor::ENVIRONMENTS_FOLDER, "gate", "parts", "scratch"];

/// Fills an empty data folder from a backup, a data folder, or the folder of `up`.
pub(super) fn copy(source: &Path, data: &Path) -> Result<(), Failure> {
    if !source.is_dir() {
        output::print_notice(&format!("restored {}", describe(&into_folder(source, data)?)));
        return Ok(());
    }
    let inner = fs::read_dir(source).into_iter().flatten().flatten().map(|entry| entry.path().join("data"));
    let nodes: Vec<PathBuf> =
        inner.chain([source.into()]).filter(|folder| folder.join("identity").exists()).collect();
    if data.starts_with(std::path::absolute(source).unwrap_or_default()) && source.join("identity").exists() {
        return Err(Failure::usage("the new data folder must not be inside that of --from"));
    }
    let newest = newest(source, &nodes)?;
    let failed = |error: io::Error| {
        Failure::error(format!("copying {} to {}: {error}", source.display(), data.display()))
    };
    copy_tree(newest, data).map_err(failed)?;
    // Each node has only some of the stored files.
    for files in nodes.iter().map(|node| node.join(file_store::FOLDER)).filter(|files| files.is_dir()) {
        copy_tree(&files, &data.join(file_store::FOLDER)).map_err(failed)?;
    }
    let recovered = recover(data).map_err(|error| Failure::error(error.to_string()))?;
    system::folders::remove(&recovered.aside).map_err(failed)?;
    output::print_notice(&format!(
        "copied the jobs and schedules of {}; do not start that cluster again, or its open jobs run twice",
        source.display()
    ));
    Ok(())
}

/// The node with the longest log, which has all that was acknowledged.
fn newest<'a>(source: &Path, nodes: &'a [PathBuf]) -> Result<&'a Path, Failure> {
    let mut logs = Vec::new();
    for node in nodes {
        match would_recover(node) {
            Ok(RecoveryPlan::Begin(log)) => {
                logs.push(((log.epoch, log.last_term, log.last_index), node.as_path()))
            }
            Ok(RecoveryPlan::End) => {
                return Err(Failure::error(format!("finish the recovery of {} first", node.display())));
            }
            Err(RecoveryError::Empty { .. }) => {}
            Err(error) => {
                return Err(Failure::error(format!("{error}; --from needs a cluster that has stopped")));
            }
        }
    }
    let none = || Failure::usage(format!("--from: {} has no data of a cluster", source.display()));
    logs.into_iter().max().map(|(_, node)| node).ok_or_else(none)
}

/// Copies the files that `to` lacks.
fn copy_tree(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (kind, target) = (entry.file_type()?, to.join(entry.file_name()));
        if kind.is_dir() && TRANSIENT.iter().all(|name| entry.file_name() != *name) {
            copy_tree(&entry.path(), &target)?;
        } else if kind.is_file() && !target.exists() {
            fs::copy(entry.path(), &target)?;
            fs::File::open(&target)?.sync_all()?;
        }
    }
    fs::File::open(to)?.sync_all()
}
