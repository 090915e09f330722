//! `config show|check`: prints or checks the settings that a node would use.

use clap::{Args, Subcommand};

use crate::exit::{Exit, Failure, Outcome};
use crate::output;
use crate::settings::{self, NodeFlags, Role};

/// Subcommands of `config`.
#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Print the settings of a node as TOML
    Show(ConfigFlags),
    /// Check the settings of a node
    Check(ConfigFlags),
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
            for warning in settings.recodex_warnings() {
                output::print_notice(&format!("understudy: {warning}"));
            }
            output::print_notice("the settings are good");
        }
        ConfigCommand::Show(config) => {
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

fn write_error(cause: impl std::fmt::Display) -> Failure {
    Failure::error(format!("writing the settings: {cause}"))
}
