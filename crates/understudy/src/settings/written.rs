//! Settings files that the program writes: those of `init` and `join`.

use std::path::Path;

use clap::{Args as _, Command, FromArgMatches as _};
use client_cli::exit::Failure;
use node::settings::Settings;
use toml::{Table, Value};

use super::node_settings::{NodeFlags, Role, read};
use super::values::{Values, text_of};

/// The first line of a file from `init` or `join`. It also tells such a file from a hand-written one, so it must stay.
pub(crate) const HEADER: &str =
    "# Settings of this machine's node. After a change: understudy restart NODE\n";
/// Beginnings of the keys whose value should be the same on all nodes.
const SHARED: [&str; 14] = [
    "cluster.voters",
    "cluster.replicas",
    "cluster.replace_after",
    "raft.",
    "disk.low",
    "isolation.",
    "master.",
    "queue.",
    "limits.",
    "lab.max_offers",
    "retention.",
    "webhooks.allow",
    "webhooks.pages",
    "worker.accounts",
];
/// Keys with paths. A node that is started later has another working folder.
const PATHS: [&str; 6] = [
    "node.data",
    "files.folder",
    "worker.images",
    "webhooks.secret_file",
    "recodex.config",
    "recodex.logger.file",
];

/// The content of a settings file. Keys are written with their table: `node.name`.
#[derive(Clone, Debug, Default)]
pub(crate) struct SettingsFile(Table);

impl SettingsFile {
    /// What flags, variables and `--config` set. The client's token and authority are not the node's.
    pub(crate) fn of_flags(flags: &NodeFlags) -> Result<Self, Failure> {
        let mut file = Self::of_values(&flags.values(Vec::new())?, |key| {
            !matches!(key, "http.token_file" | "http.tls_ca")
        })?;
        for key in PATHS {
            if let Some(path) =
                file.text(key).filter(|path| *path != "none").and_then(|path| std::path::absolute(path).ok())
            {
                file.set(key, &*path.to_string_lossy());
            }
        }
        Ok(file)
    }

    fn of_values(values: &Values, is_wanted: impl Fn(&str) -> bool) -> Result<Self, Failure> {
        let mut file = Self::default();
        for (key, value) in values.given().filter(|(key, _)| is_wanted(key)) {
            file.set(key, Value::try_from(value).map_err(|error| super::invalid(key, error))?);
        }
        Ok(file)
    }

    /// Reads a file, without checking its keys.
    pub(crate) fn read(file: &Path) -> Result<Self, Failure> {
        text_of(file)?
            .parse()
            .map(Self)
            .map_err(|error| Failure::usage(format!("{}: {error}", file.display())))
    }

    /// Adds the settings that all nodes share, as another node has sent them, unless they are set here.
    pub(crate) fn add_shared(&mut self, toml: &str) {
        for (table, entries) in toml.parse::<Table>().unwrap_or_default() {
            for (name, value) in entries.as_table().into_iter().flatten() {
                let key = format!("{table}.{name}");
                if is_shared(&key) {
                    self.set_default(&key, value.clone());
                }
            }
        }
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Value> {
        let mut names = key.split('.');
        let first = self.0.get(names.next()?)?;
        names.try_fold(first, |table, name| table.get(name))
    }

    pub(crate) fn text(&self, key: &str) -> Option<&str> {
        self.get(key)?.as_str()
    }

    pub(crate) fn is_on(&self, key: &str) -> bool {
        self.get(key).and_then(Value::as_bool) == Some(true)
    }

    pub(crate) fn set(&mut self, key: &str, value: impl Into<Value>) {
        fn set_in(table: &mut Table, key: &str, value: Value) {
            let Some((first, rest)) = key.split_once('.') else {
                return drop(table.insert(key.into(), value));
            };
            if let Value::Table(inner) = table.entry(first).or_insert(Table::new().into()) {
                set_in(inner, rest, value);
            }
        }
        set_in(&mut self.0, key, value.into());
    }

    /// Removes a key of the form `table.name`.
    pub(super) fn remove(&mut self, key: &str) -> Option<Value> {
        let (table, name) = key.split_once('.')?;
        self.0.get_mut(table)?.as_table_mut()?.remove(name)
    }

    /// Sets a key that has no value yet.
    pub(crate) fn set_default(&mut self, key: &str, value: impl Into<Value>) {
        if self.get(key).is_none() {
            self.set(key, value);
        }
    }

    pub(crate) fn to_toml(&self) -> String {
        self.0.to_string()
    }
}

fn is_shared(key: &str) -> bool {
    SHARED.iter().any(|start| key.starts_with(start))
}

/// Returns true if `init` or `join` has started the node, or has written its settings file.
pub(crate) fn is_set_up(flags: &NodeFlags) -> bool {
    let text = flags.file().and_then(|file| text_of(&file).ok()).unwrap_or_default();
    flags.set_up().is_some() || text.lines().any(|line| line == HEADER.trim_end())
}

/// What a node hands on to those that join with an invitation.
pub(super) fn shared(values: &Values) -> Result<SettingsFile, Failure> {
    SettingsFile::of_values(values, is_shared)
}

/// Reads and checks the settings of a node from this file alone.
pub(crate) fn read_file(file: &Path, role: Role) -> Result<Settings, Failure> {
    read(&flags_of_file(file)?, role)
}

/// Flags that name this file and nothing else.
pub(crate) fn flags_of_file(file: &Path) -> Result<NodeFlags, Failure> {
    let command = NodeFlags::augment_args(Command::new("node")).mut_args(|flag| flag.env(None));
    let matches = command.try_get_matches_from(["node".as_ref(), "--config".as_ref(), file.as_os_str()]);
    let flags = matches.and_then(|matches| NodeFlags::from_arg_matches(&matches));
    let mut flags = flags.map_err(|error| Failure::error(error.to_string()))?;
    flags.given.variable = |_| None;
    Ok(flags)
}
