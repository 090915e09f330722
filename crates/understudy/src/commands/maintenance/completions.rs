//! Shell completions and manual pages, generated from the command line's definition.

use std::path::{Path, PathBuf};

use clap::Args;
use clap_complete::Shell;
use client_cli::exit::{Exit, Failure, Outcome};
use client_cli::output;

use crate::cli::Cli;

/// The shell.
#[derive(Debug, Args)]
pub(crate) struct CompletionFlags {
    /// Shell that runs the script
    shell: Shell,
}

/// Runs `completions SHELL`.
pub(crate) fn completions(flags: &CompletionFlags) -> Outcome {
    let mut script = Vec::new();
    clap_complete::generate(flags.shell, &mut Cli::for_help(), "understudy", &mut script);
    output::bytes(&script)?;
    Ok(Exit::Ok)
}

/// Where the pages go.
#[derive(Debug, Args)]
pub(crate) struct ManFlags {
    /// Write a page for each command to this folder, such as understudy-run.1
    #[arg(long, value_name = "DIR")]
    folder: Option<PathBuf>,
}

/// Runs `man`.
pub(crate) fn man(flags: &ManFlags) -> Outcome {
    if let Some(folder) = &flags.folder {
        return write_pages(folder);
    }
    let mut page = Vec::new();
    let rendered = clap_mangen::Man::new(Cli::for_help()).render(&mut page);
    rendered.map_err(|cause| Failure::error(format!("writing the manual page: {cause}")))?;
    output::bytes(&page)?;
    Ok(Exit::Ok)
}

fn write_pages(folder: &Path) -> Outcome {
    let written =
        std::fs::create_dir_all(folder).and_then(|()| clap_mangen::generate_to(Cli::for_help(), folder));
    written
        .map_err(|cause| Failure::error(format!("writing manual pages to {}: {cause}", folder.display())))?;
    Ok(Exit::Ok)
}
