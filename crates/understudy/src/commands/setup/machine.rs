//! The node that was set up on this machine, for the commands that come later: where its settings are, and how it starts again.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::{Path, PathBuf};

use client_cli::exit::Failure;
use client_cli::logins;
use client_cli::output::quoted;

use super::service;
use crate::settings::{Role, SettingsFile, host_name};

const FILE: &str = "node.toml";

/// The folder of `init` and `join` without `--dir` and `--service`.
pub(super) fn default_folder() -> Result<PathBuf, Failure> {
    let state = logins::xdg_folder("XDG_STATE_HOME", ".local/state")
        .ok_or_else(|| Failure::usage("there is no home folder; name a folder with --dir"))?;
    // Machines may share the home folder.
    Ok(state.join(host_name()?))
}

fn service_file() -> PathBuf {
    Path::new(service::SETTINGS).join(FILE)
}

/// The settings file of this account's node, or else that of the service.
pub(crate) fn settings_file() -> Option<PathBuf> {
    let own = default_folder().map(|folder| folder.join(FILE));
    own.into_iter().chain([service_file()]).find(|file| file.exists())
}

/// The role in which the node of this file starts.
pub(crate) fn role_in(file: &Path) -> Result<Role, Failure> {
    if file == service_file() {
        return Ok(service::role());
    }
    Ok(role_of(&SettingsFile::read(file)?))
}

/// A `worker` needs an address to join. In neither role does the node [found a cluster](super::founding).
pub(super) fn role_of(settings: &SettingsFile) -> Role {
    if settings.get("cluster.join").is_some() { Role::Worker } else { Role::Master }
}

/// The settings in this file, if `init` or `join` has written it.
pub(super) fn set_up_settings(file: &Path) -> Option<SettingsFile> {
    if !file.ends_with(FILE) {
        return None;
    }
    SettingsFile::read(file).ok().filter(|settings| settings.is_on("http.tls_auto"))
}

/// The settings file from `init` or `join` that names this data folder.
pub(crate) fn file_of_data(data: &Path) -> Option<PathBuf> {
    let data = data.canonicalize().ok()?;
    let own = default_folder().map(|folder| folder.join(FILE));
    for file in own.into_iter().chain([service_file(), data.with_file_name(FILE)]) {
        let Some(settings) = set_up_settings(&file) else { continue };
        let named = Path::new(settings.text("node.data").unwrap_or_default());
        if named.canonicalize().is_ok_and(|named| named == data) {
            return Some(file);
        }
    }
    None
}

/// The command that starts the node of this file. `words` are the subcommand and its arguments.
pub(crate) fn command(file: &Path, words: &str) -> String {
    let folder = file.parent().unwrap_or(file);
    if file == service_file() {
        format!("sudo understudy {words} --service")
    } else if default_folder().is_ok_and(|default| default == folder) {
        format!("understudy {words}")
    } else {
        format!("understudy {words} --dir {}", quoted(&folder.to_string_lossy()))
    }
}

/// Names the nodes under other host names, if `folder` is the default one. None is started unasked, because it
/// may be that of another machine with the same home folder.
pub(super) fn advice_after_rename(folder: &Path) -> Option<String> {
    if default_folder().ok()? != folder {
        return None;
    }
    let state = folder.parent()?;
    let mut files = Vec::new();
    for entry in fs::read_dir(state).ok()?.flatten() {
        let file = entry.path().join(FILE);
        if set_up_settings(&file).is_some() {
            files.push(file);
        }
    }
    let file = if files.len() > 1 { state.join("OLD_NAME").join(FILE) } else { files.pop()? };
    Some(format!("if this machine was renamed, start its old node instead: {}", command(&file, "join")))
}

/// Adds an address to `cluster.join`. Returns false if it was there before.
pub(super) fn add_to_join(file: &Path, address: &str) -> Result<bool, Failure> {
    let settings = SettingsFile::read(file)?;
    let mut list = settings.get("cluster.join").and_then(toml::Value::as_array).cloned().unwrap_or_default();
    if list.contains(&address.into()) {
        return Ok(false);
    }
    list.insert(0, address.into());
    change_setting(file, "cluster", "join", list.into())?;
    Ok(true)
}

/// Changes one setting, and keeps the rest of the file as the admin has written it.
pub(super) fn change_setting(
    file: &Path,
    table: &str,
    name: &str,
    value: toml::Value,
) -> Result<(), Failure> {
    let failed = |error: std::io::Error| Failure::error(format!("changing {}: {error}", file.display()));
    let text = fs::read_to_string(file).map_err(failed)?;
    let Some(changed) = with_setting(&text, table, name, &value) else {
        return Err(Failure::usage(format!(
            "{} cannot be changed safely; write {name} = {value} below [{table}]",
            file.display()
        )));
    };
    let before = fs::metadata(file).map_err(failed)?;
    system::folders::write_private(file, changed.as_bytes()).map_err(failed)?;
    // The file of a service belongs to its user.
    if nix::unistd::geteuid().is_root() {
        chown(file, Some(before.uid()), Some(before.gid())).map_err(failed)?;
    }
    fs::set_permissions(file, before.permissions()).map_err(failed)
}

/// Returns `None` if the text has another layout than `init` and `join` write, so that more than the setting would change.
fn with_setting(text: &str, table: &str, name: &str, value: &toml::Value) -> Option<String> {
    let mut wanted: toml::Table = text.parse().ok()?;
    wanted.get_mut(table)?.as_table_mut()?.insert(name.to_string(), value.clone());
    let mut changed = String::new();
    let mut is_in_table = false;
    for line in text.split_inclusive('\n') {
        if line.trim_start().starts_with('[') {
            is_in_table = line.trim() == format!("[{table}]");
        }
        if !is_in_table || line.split_once('=').is_none_or(|(key, _)| key.trim() != name) {
            changed.push_str(line);
        }
        if line.trim() == format!("[{table}]") {
            changed.push_str(&format!("{name} = {value}\n"));
        }
    }
    let found: toml::Table = changed.parse().ok()?;
    (found == wanted).then_some(changed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_added_and_nothing_else_changes() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let added = |text: &str, address: &str| {
            fs::write(&file, text).unwrap();
            add_to_join(file.path(), address).ok()?;
            fs::read_to_string(&file).ok()
        };
        let first = "# mine\n[cluster]\nvoters = 5 # too\n";
        let one = added(first, "b:1").unwrap();
        assert_eq!(one, "# mine\n[cluster]\njoin = [\"b:1\"]\nvoters = 5 # too\n");
        assert_eq!(added(&one, "b:1").unwrap(), one);
        assert_eq!(added(&one, "c:1").unwrap(), one.replace("[\"b", "[\"c:1\", \"b"));
        for other in ["[cluster]\njoin = [\n\"b:1\"]\n", "cluster.voters = 5\n"] {
            assert_eq!(added(other, "c:1"), None, "{other}");
        }
    }
}
