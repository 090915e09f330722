//! `config show|check`: prints or checks the settings that a node would use.

use clap::{Args, Subcommand};
use client_cli::exit::{Exit, Failure, Outcome};
use client_cli::output;

use crate::settings::{self, NodeFlags, Role, ValueWithOrigin};

/// Subcommands of `config`.
#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Print the settings of a node as TOML
    Show(ShowFlags),
    /// Check the settings of a node
    Check(ConfigFlags),
}

/// What `config show` prints.
#[derive(Debug, Args)]
pub(crate) struct ShowFlags {
    /// Say where each value comes from: default, file, variable or flag
    #[arg(long)]
    origin: bool,
    #[command(flatten)]
    config: ConfigFlags,
}

/// The settings of a node, and its role.
#[derive(Debug, Args)]
pub(crate) struct ConfigFlags {
    /// Role of the node, which sets the defaults: master or worker
    #[arg(value_enum, default_value_t = Role::Master, hide_possible_values = true)]
    role: Role,
    #[command(flatten)]
    flags: NodeFlags,
}

/// Runs `config show` or `config check`.
pub(crate) fn run(command: &ConfigCommand, json: bool) -> Outcome {
    match command {
        ConfigCommand::Check(config) => {
            let settings = settings::read(&config.flags, config.role)?;
            settings::probe_isolation(&settings)?;
            for warning in settings.recodex_warnings() {
                output::print_notice(&format!("understudy: {warning}"));
            }
            let checked = settings.security.check_certificate(Some(&settings.advertise));
            for warning in checked.map_err(|why| Failure::usage(format!("setting http.tls_cert: {why}")))? {
                output::print_notice(&format!("warning: {warning}"));
            }
            output::print_notice("the settings are good");
        }
        ConfigCommand::Show(ShowFlags { origin: true, config }) => {
            let values = settings::shown_with_origins(&config.flags, config.role)?;
            if json { output::json(&values) } else { print_with_origins(&values) }?;
        }
        ConfigCommand::Show(ShowFlags { origin: false, config }) => {
            let shown = settings::shown(&config.flags, config.role)?;
            if json {
                output::json(&serde_json::to_value(&shown).map_err(write_error)?)?;
            } else {
                output::line(toml::to_string(&shown).map_err(write_error)?.trim_end())?;
            }
        }
    }
    Ok(Exit::Ok)
}

/// Prints TOML with a line for each value, and its source in a comment.
fn print_with_origins(values: &[ValueWithOrigin]) -> Result<(), Failure> {
    let mut rows = Vec::new();
    for ValueWithOrigin { key, value, origin } in values {
        // Texts, numbers and lists of JSON are TOML too, and stay on one line.
        let value = serde_json::to_string(value).map_err(write_error)?;
        rows.push(vec![output::safe(&format!("{key} = {value}")), output::safe(&format!("# {origin}"))]);
    }
    output::table(&rows)?;
    output::line("# All other settings have their defaults.")
}

fn write_error(cause: impl std::fmt::Display) -> Failure {
    Failure::error(format!("writing the settings: {cause}"))
}
