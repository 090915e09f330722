//! `exec`: runs a command as typed, by default in the current folder.

use clap::Args;

use crate::commands::jobs::run;
use crate::requests::client::Client;
use crate::submission::job_flags::JobFlags;
use crate::submission::job_options::JobOptions;
use crate::submission::on_interrupt::InterruptFlags;
use crate::terminal::exit::{Exit, Failure, Outcome};
use crate::terminal::output;

/// A command to run as a job.
#[derive(Debug, Args)]
pub struct ExecFlags {
    /// Command and its arguments; flags for exec come before it
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true, value_name = "COMMAND")]
    command: Vec<String>,
    #[command(flatten)]
    pub(crate) on_interrupt: InterruptFlags,
    #[command(flatten)]
    options: JobOptions,
}

/// Runs the command as a job of class `sh` and waits for its end.
pub(crate) async fn run(client: &Client, flags: ExecFlags) -> Outcome {
    if let Some(flag) = flags.command.first().filter(|word| word.starts_with('-')) {
        // Whatever is no flag of this program begins the command.
        return Err(Failure::usage(format!(
            "unknown option {} for exec; see understudy exec --help",
            output::safe(flag)
        )));
    }
    let is_retried = flags.options.has_retry_flags();
    let outcome = run::run(client, &JobFlags::of_command(flags.options, flags.command)).await;
    if let Ok(Exit::Job(_)) = &outcome
        && !is_retried
    {
        output::print_notice(
            "a failed command is not tried again; --max-attempts 3 tries it up to three times",
        );
    }
    outcome
}
