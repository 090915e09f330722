//! Reads the settings: flags first, then environment, then file, then defaults. Checks them and converts them to plain values.
//!
//! ```text
//!   defaults ◀─ file (-c) ◀─ UNDERSTUDY_* ◀─ flags      (the right one wins)
//!      └────────────── tables ──check──▶ node::settings::Settings, ClientWebSettings, logdb::LogStoreSettings
//! ```

mod check;
mod client_web;
mod file;
mod flags;
mod logdb;
mod recodex;
mod shared;
mod webhooks;

use std::path::Path;

use self::recodex::BrokerFile;
use figment::Figment;
use figment::error::Kind;
use figment::providers::{Format as _, Serialized, Toml};
use node::settings::RecodexSettings;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::exit::Failure;
use crate::similar_names;

pub(crate) use self::check::{host_and_port, host_name, is_loopback};
pub(crate) use self::client_web::{ClientWebFlags, ClientWebSettings};
pub(crate) use self::logdb::LogdbFlags;
pub(crate) use file::NodeFile;
pub(crate) use flags::NodeFlags;

/// Longest settings file in bytes.
const FILE_BYTES: u64 = 256 << 10;

/// What the node is started as.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Role {
    /// It may found a cluster.
    Master,
    /// It joins one.
    Worker,
}

/// Reads and checks the settings.
pub(crate) fn read(flags: &NodeFlags, role: Role) -> Result<node::settings::Settings, Failure> {
    refuse_unknown_variables(variables())?;
    checked(flags, role, Path::new(recodex::DEFAULT_FILE), |_| Ok(())).map(|(settings, _)| settings)
}

/// The settings for a node that is about to start. If a ReCodEx broker's file was only found, not named, and its ports are in
/// use, the file is ignored completely.
pub(crate) fn read_to_start(flags: &NodeFlags, role: Role) -> Result<node::settings::Settings, Failure> {
    refuse_unknown_variables(variables())?;
    let default_file = Path::new(recodex::DEFAULT_FILE);
    checked(flags, role, default_file, recodex::ports_are_free).map(|(settings, _)| settings)
}

/// The checked settings as one table.
pub(crate) fn table(flags: &NodeFlags, role: Role) -> Result<NodeFile, Failure> {
    refuse_unknown_variables(variables())?;
    checked(flags, role, Path::new(recodex::DEFAULT_FILE), |_| Ok(())).map(|(_, table)| table)
}

/// The settings and the table they were built from. A ReCodEx broker's file that was only found, not named, is ignored if it
/// makes the settings invalid or if `may_serve` fails. So an unrelated file cannot keep a node from starting.
fn checked(
    flags: &NodeFlags,
    role: Role,
    default_file: &Path,
    may_serve: fn(&RecodexSettings) -> Result<(), Failure>,
) -> Result<(node::settings::Settings, NodeFile), Failure> {
    let node_table = merge_layers(&NodeFile::defaults(role), flags.config.as_deref(), &flags.table())?;
    let (file, is_found) = match recodex::file(&node_table, default_file) {
        None => return Ok((check::build(node_table.clone(), role)?, node_table)),
        Some(BrokerFile::Named(file)) => (file, false),
        Some(BrokerFile::Found(file)) => (file, true),
    };
    let with_file = with_broker_file(flags, role, &file).and_then(|(table, warnings)| {
        let mut settings = check::build(table.clone(), role)?;
        if let Some(recodex) = &mut settings.recodex {
            if is_found {
                may_serve(recodex)?;
            }
            recodex.is_required = !is_found;
            recodex.warnings.splice(..0, warnings);
        }
        Ok((settings, table))
    });
    match with_file {
        Err(failure) if is_found => {
            let mut settings = check::build(node_table.clone(), role)?;
            let why = failure.message;
            settings.unused_recodex_file = Some(format!(
                "{} was found and is not used, so nothing of ReCodEx is served: {why}. --recodex-config names the file to \
                 use, or none",
                file.display()
            ));
            Ok((settings, node_table))
        }
        outcome => outcome,
    }
}

/// All layers including the ReCodEx broker's file. Also returns the warnings about that file.
fn with_broker_file(flags: &NodeFlags, role: Role, file: &Path) -> Result<(NodeFile, Vec<String>), Failure> {
    let broker_yaml = recodex::read(file)?;
    let defaults = recodex::apply_broker_file(NodeFile::defaults(role), &broker_yaml);
    Ok((merge_layers(&defaults, flags.config.as_deref(), &flags.table())?, broker_yaml.warnings))
}

/// Merges the defaults, the file, and the flags with the environment. A value that is missing in one layer comes from the layer
/// below.
fn merge_layers<T: Serialize + DeserializeOwned>(
    defaults: &T,
    file: Option<&Path>,
    flags: &T,
) -> Result<T, Failure> {
    let mut figment = Figment::from(Serialized::defaults(defaults));
    if let Some(file) = file {
        figment = figment.merge(Toml::string(&text_of(file)?));
    }
    figment = figment.merge(Serialized::defaults(flags));
    figment.extract().map_err(|errors| {
        let all: Vec<String> = errors.into_iter().map(|error| error_text(&error, file)).collect();
        Failure::usage(all.join("\n"))
    })
}

/// The text of a settings file, in any encoding that editors use.
fn text_of(file: &Path) -> Result<String, Failure> {
    http_service::read_text(file, FILE_BYTES)
        .map_err(|cause| Failure::usage(format!("reading the settings {}: {cause}", file.display())))
}

/// Formats an error with the file, the key and, for an unknown key, the most similar known one.
fn error_text(error: &figment::Error, file: Option<&Path>) -> String {
    // Defaults and flags are typed values, so errors in TOML belong to the file.
    let is_of_file = error.metadata.as_ref().is_none_or(|metadata| metadata.name.contains("TOML"));
    let prefix = file.filter(|_| is_of_file).map_or(String::new(), |file| format!("{}: ", file.display()));
    match &error.kind {
        Kind::UnknownField(name, known) => {
            let mut path = error.path.clone();
            if path.last() != Some(name) {
                path.push(name.clone());
            }
            let key = path.join(".");
            if file::is_unsupported(&key) {
                return format!("{prefix}setting {key} is not supported by this version yet");
            }
            format!("{prefix}setting {key} is unknown: {}", similar_names::hint(name, known.iter().copied()))
        }
        kind if error.path.is_empty() => format!("{prefix}{kind}"),
        kind => format!("{prefix}setting {}: {kind}", error.path.join(".")),
    }
}

/// Names of all environment variables of this process.
fn variables() -> impl Iterator<Item = String> {
    std::env::vars_os().filter_map(|(name, _)| name.into_string().ok())
}

/// Refuses a variable that is similar to a known one, as a probable typing error. Other unknown variables are ignored, because
/// platforms add variables with the service's name to every container.
fn refuse_unknown_variables(names: impl Iterator<Item = String>) -> Result<(), Failure> {
    let known = flags::variables();
    for name in names {
        if !name.starts_with("UNDERSTUDY_") || known.contains(&name) {
            continue;
        }
        if let Some(near) = similar_names::nearest(&name, known.iter().map(String::as_str)) {
            return Err(Failure::usage(format!(
                "environment variable {name} is unknown: did you mean {near}?"
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod shared_tests;
#[cfg(test)]
mod tests;
