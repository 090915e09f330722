//! The settings of isolation, with the paths that jobs must never see.

use std::path::{Path, PathBuf};

use client_cli::exit::Failure;
use client_cli::logins;
use executor::IsolationSettings;
use node::lifecycle::restart::memory_keys;
use node::settings::Settings;

use super::row::invalid;
use super::values::Values;
use super::{node_rows as row, recodex};

/// Settings that name data or secrets of a node.
const HIDDEN: [&str; 8] = [
    "node.data",
    "files.folder",
    "cluster.key_file",
    "http.token_file",
    "http.tls_key",
    "http.tls_ca_key",
    "secrets.key_file",
    "webhooks.secret_file",
];

pub(super) fn build(values: &Values) -> Result<IsolationSettings, Failure> {
    let named = HIDDEN.iter().filter_map(|key| values.text(key)).map(Path::new);
    // A sandbox has a `/proc` of its own, in which the same path may lead to another file.
    let named = named.filter(|path| !memory_keys::is_key(path));
    // A broker's file has a password, even if this node does not use it.
    let files = named.chain(values.files()).chain(Path::new(recodex::DEFAULT_FILE).parent());
    let settings = IsolationSettings {
        enabled: values.get(&row::ISOLATE)?,
        read: values.get(&row::ISOLATE_READ)?,
        write: values.get(&row::ISOLATE_WRITE)?,
        network: values.get(&row::ISOLATE_NETWORK)?,
        images: values.get(&row::IMAGES)?,
        // `init` saves the admin's token as a login.
        hidden: files.map(PathBuf::from).chain(logins::root()).collect(),
    };
    settings.check_paths().map_err(|(key, why)| invalid(key, why))?;
    Ok(settings)
}

/// Fails unless this machine can isolate programs as the settings say.
pub(crate) fn probe_isolation(settings: &Settings) -> Result<(), Failure> {
    settings.isolation.probe(&settings.data).map_err(|(key, why)| invalid(key, why))
}
