//! Where the value of a setting comes from, for `config show --origin`.

use std::fmt::{self, Display};
use std::path::PathBuf;

use clap::parser::ValueSource;
use figment::value::Value;
use serde::Serialize;

use super::row::{Given, Row};
use super::types::Shown;

/// The source of a value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "origin", content = "source", rename_all = "lowercase")]
pub(crate) enum Origin {
    Default,
    File(PathBuf),
    Variable(String),
    Flag(String),
}

impl Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => write!(f, "default"),
            Self::File(path) => write!(f, "file {}", path.display()),
            Self::Variable(name) => write!(f, "variable {name}"),
            Self::Flag(name) => write!(f, "flag {name}"),
        }
    }
}

impl Origin {
    /// The flag or variable that has given a row its value.
    pub(super) fn of_given(row: &Row, given: &Given) -> Self {
        let ids = row.flags.iter().map(|flag| flag.get_id().as_str()).chain(row.global_flag);
        let source = ids.into_iter().find_map(|id| Some((id, given.matches.value_source(id)?)));
        match source {
            Some((id, ValueSource::CommandLine)) => Self::Flag(format!("--{}", id.replace('_', "-"))),
            Some((id, _)) => Self::Variable(format!("UNDERSTUDY_{}", id.to_uppercase().replace('-', "_"))),
            None => Self::Variable(row.other_variable.unwrap_or_default().to_string()),
        }
    }
}

/// What one source says of a key, or with an empty key of all.
pub(super) struct Source {
    pub(super) key: String,
    pub(super) value: Value,
    pub(super) origin: Origin,
}

impl Source {
    fn has(&self, path: &[String]) -> bool {
        let mut path = path.iter();
        self.key.split_terminator('.').all(|name| path.next().is_some_and(|part| part == name))
            && path.try_fold(&self.value, |table, name| table.as_dict()?.get(name)).is_some()
    }
}

/// A value that is no table, with its source.
#[derive(Debug, Serialize)]
pub(crate) struct ValueWithOrigin {
    /// As in TOML, with its tables: `worker.headers.env`.
    pub(crate) key: String,
    pub(crate) value: Value,
    #[serde(flatten)]
    pub(crate) origin: Origin,
}

/// All values that are shown below `path`. Of the sources that have one, the last counts.
pub(super) fn with_origins(shown: Shown, path: &[String], sources: &[Source]) -> Vec<ValueWithOrigin> {
    let entries: Vec<(String, Shown)> = match shown {
        Shown::Table(entries) => entries.into_iter().map(|(name, inner)| (name.to_string(), inner)).collect(),
        Shown::Classes(classes) => {
            let table = |(name, class)| Some((name, Shown::Value(Value::serialize(class).ok()?)));
            classes.into_iter().filter_map(table).collect()
        }
        Shown::Value(Value::Dict(_, table)) => {
            table.into_iter().map(|(name, inner)| (name, Shown::Value(inner))).collect()
        }
        Shown::Value(value) => {
            let origin = sources.iter().rfind(|source| source.has(path)).map(|source| source.origin.clone());
            let key = path.iter().map(|name| key_part(name)).collect::<Vec<_>>().join(".");
            return vec![ValueWithOrigin { key, value, origin: origin.unwrap_or(Origin::Default) }];
        }
    };
    entries
        .into_iter()
        .flat_map(|(name, inner)| with_origins(inner, &[path, &[name]].concat(), sources))
        .collect()
}

/// A name as a part of a key, in quotes if TOML needs them.
fn key_part(name: &str) -> String {
    let is_bare = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
    if is_bare { name.to_string() } else { serde_json::Value::from(name).to_string() }
}
