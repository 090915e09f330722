//! `keygen`: creates a key file, for clusters whose containers have no
//! shell. With a shell, use `head -c 32 /dev/urandom | base64`.

use std::path::PathBuf;

use clap::Args;
use client_cli::exit::{Exit, Failure, Outcome};
use client_cli::output;
use transport::ClusterKey;

/// The file of the key.
#[derive(Debug, Args)]
pub(crate) struct KeygenFlags {
    /// File for the key; an existing one is not changed
    file: PathBuf,
}

/// Creates the file if it does not exist.
pub(crate) fn run(flags: &KeygenFlags) -> Outcome {
    let file = flags.file.display();
    let failed = |error| Failure::error(format!("creating the cluster key {file}: {error}"));
    let created = ClusterKey::create_file(&flags.file).map_err(failed)?;
    output::print_notice(&format!(
        "the cluster key {file} {}",
        if created { "was created" } else { "exists" }
    ));
    Ok(Exit::Ok)
}
