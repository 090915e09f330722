//! `pipeline`: steps that pass files on, described in a file. A run is a batch.

mod apply;
mod environment;
mod failures;
mod file;
mod local_items;
mod mistakes;
mod old_results;
pub(super) mod retry;
mod run;
mod step;

use clap::Subcommand;

use crate::client::Client;
use crate::exit::Outcome;

/// The file that the help of `pipeline run` shows.
pub const EXAMPLE_FILE: &str = "\
steps:
  count:
    run: seq 3 > numbers.txt
    outputs: numbers.txt
  report:
    needs: count
    run: sort -r numbers.txt > report.txt
    outputs: report.txt";

/// Subcommands of `pipeline`.
#[derive(Debug, Subcommand)]
pub enum PipelineCommand {
    /// Run the steps of a file and write the final outputs to the current folder
    Run(run::RunFlags),
    /// Create or update the schedule that runs the steps of a file
    Apply(apply::ApplyFlags),
}

/// Runs a subcommand of `pipeline`.
pub(crate) async fn run(client: &Client, command: PipelineCommand) -> Outcome {
    match command {
        PipelineCommand::Run(flags) => run::run(client, flags).await,
        PipelineCommand::Apply(flags) => apply::run(client, &flags).await,
    }
}
