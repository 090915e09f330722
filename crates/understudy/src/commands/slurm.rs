//! `slurm install`: makes the links.

use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::{env, fs};

use clap::Subcommand;
use client_cli::commands::slurm::{COMMANDS, about};
use client_cli::exit::{Exit, Failure, Outcome};
use client_cli::output;

#[derive(Debug, Subcommand)]
pub(crate) enum SlurmCommand {
    /// Make links named sbatch, srun, squeue and so on to this program
    Install {
        /// Folder for the links; nothing in it is overwritten
        dir: PathBuf,
    },
}

pub(crate) fn run(SlurmCommand::Install { dir }: &SlurmCommand) -> Outcome {
    let (program, dir) =
        (node::lifecycle::restart::installed_program(), std::path::absolute(dir).map_err(about(dir))?);
    let real = program.canonicalize().map_err(about(&program))?;
    let mut missing = COMMANDS.map(|name| dir.join(name)).to_vec();
    missing.retain(|link| !link.canonicalize().is_ok_and(|target| target == real));
    if let Some(other) = missing.iter().find(|link| link.symlink_metadata().is_ok()) {
        return Err(Failure::error(format!(
            "nothing was installed: {} exists; choose another folder",
            other.display()
        )));
    }
    fs::create_dir_all(&dir).map_err(about(&dir))?;
    missing.iter().try_for_each(|link| symlink(&program, link).map_err(about(link)))?;
    output::line(&format!("{} has {}", dir.display(), COMMANDS.join(", ")))?;
    let found = env::split_paths(&env::var_os("PATH").unwrap_or_default())
        .find_map(|folder| folder.join("sbatch").canonicalize().ok());
    if found != Some(real) {
        output::line(&format!(
            "to use them: export PATH={}:\"$PATH\"",
            output::quoted(&dir.to_string_lossy())
        ))?;
    }
    Ok(Exit::Ok)
}
