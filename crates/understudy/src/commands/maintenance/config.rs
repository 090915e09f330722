//! `config show|check`: prints or checks the settings that a node would use.

use clap::{Args, Subcommand};
use client_cli::exit::{Exit, Failure, Outcome};
use client_cli::output;
use executor::GpuSettings;

use crate::commands::setup::machine;
use crate::settings::{self, NodeFlags, Origin, Role, ValueWithOrigin};

/// Settings of a node that a shell usually has for the commands that ask a cluster, or for other programs.
const CLIENT_VARIABLES: [&str; 4] =
    ["UNDERSTUDY_TOKEN_FILE", "UNDERSTUDY_CA_FILE", GpuSettings::VISIBLE_DEVICES, GpuSettings::DEVICE_ORDER];

/// Subcommands of `config`.
#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Print the settings of a node as TOML
    Show(ShowFlags),
    /// Check the settings of this machine's node, or with -c those of a file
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
    /// master or worker, which sets the defaults. Without a role and settings: this machine's node
    #[arg(value_enum, hide_possible_values = true)]
    role: Option<Role>,
    #[command(flatten)]
    flags: NodeFlags,
}

/// Runs `config show` or `config check`. The last line on standard error says what was read.
pub(crate) fn run(command: &ConfigCommand, json: bool) -> Outcome {
    let (ConfigCommand::Check(config) | ConfigCommand::Show(ShowFlags { config, .. })) = command;
    let of_machine;
    let (flags, role) = match machine::settings_file().filter(|_| config.is_empty()) {
        Some(file) => {
            of_machine = settings::flags_of_file(&file)?;
            (&of_machine, machine::role_in(&file)?)
        }
        None => (&config.flags, config.role.unwrap_or(Role::Master)),
    };
    let done = match command {
        ConfigCommand::Check(_) => check(flags, role),
        ConfigCommand::Show(ShowFlags { origin, .. }) => show(flags, role, *origin, json),
    };
    let sources = output::safe(&describe_sources(flags, role));
    if let Err(failure) = done {
        // A closed output ends the command without a word.
        if failure.message.is_empty() {
            return Err(failure);
        }
        return Err(Failure { message: format!("{}\n{sources}", failure.message), ..failure });
    }
    output::print_notice(&sources);
    Ok(Exit::Ok)
}

impl ConfigFlags {
    /// Returns true if there is no role, and no flag or variable with a setting.
    fn is_empty(&self) -> bool {
        let is_of_client = |origin: &Origin| matches!(origin, Origin::Variable(name) if CLIENT_VARIABLES.contains(&name.as_str()));
        self.role.is_none() && self.flags.file().is_none() && self.flags.origins().iter().all(is_of_client)
    }
}

fn describe_sources(flags: &NodeFlags, role: Role) -> String {
    let file = flags.file();
    let mut text = match &file {
        Some(file) => format!("read {}", file.display()),
        None => "read no settings file, only the defaults".to_string(),
    };
    for origin in flags.origins() {
        text += &format!(", {origin}");
    }
    text += &format!(", for a {}", role.word());
    if file.is_none() {
        text += "; --config FILE names a file";
    }
    text
}

fn check(flags: &NodeFlags, role: Role) -> Result<(), Failure> {
    let settings = settings::read(flags, role)?;
    settings::probe_isolation(&settings)?;
    for warning in settings.recodex_warnings() {
        output::print_notice(&format!("understudy: {warning}"));
    }
    let checked = settings.security.check_certificate(Some(&settings.advertise));
    for warning in checked.map_err(|why| Failure::usage(format!("setting http.tls_cert: {why}")))? {
        output::print_notice(&format!("warning: {warning}"));
    }
    let missing = client_cli::block_on(async { Ok(node::own_address::check(&settings).await) })?;
    if let Some(text) = missing {
        output::print_notice(&format!("warning: {text}"));
        output::print_notice("the other settings are good");
        return Ok(());
    }
    output::print_notice("the settings are good");
    Ok(())
}

fn show(flags: &NodeFlags, role: Role, with_origins: bool, json: bool) -> Result<(), Failure> {
    if with_origins {
        let values = settings::shown_with_origins(flags, role)?;
        return if json { output::json(&values) } else { print_with_origins(&values) };
    }
    let shown = settings::shown(flags, role)?;
    if json {
        output::json(&serde_json::to_value(&shown).map_err(write_error)?)
    } else {
        output::line(toml::to_string(&shown).map_err(write_error)?.trim_end())
    }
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
