//! `pipeline`: steps that pass files on, described in a file. A run is a batch.

mod apply;
mod failures;
mod run;

use clap::Subcommand;

use crate::requests::client::Client;
use crate::terminal::exit::Outcome;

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
