//! Merges the sources of the settings. Refuses keys that no row has, and values of the wrong type.

use std::path::Path;

use figment::Figment;
use figment::error::Kind;
use figment::providers::{Format as _, Serialized, Toml};
use figment::value::{Dict, Value};

use super::row::{Given, Row, Setting};
use super::types::Shown;
use crate::exit::Failure;
use crate::similar_names::hint;

/// Longest settings file in bytes.
pub(super) const FILE_BYTES: u64 = 256 << 10;

/// Documented settings that this version does not support yet. A table stands for all its keys.
const UNSUPPORTED: [&str; 7] = [
    "http.tls_cert",
    "http.tls_key",
    "queue.max_jobs",
    "queue.max_bytes",
    "logs.keep_bytes",
    "logs.keep_days",
    "limits",
];

/// Tables that exist only if a source has them, because an empty one differs from a missing one: `[recodex]` switches that
/// service on. Each has a name for error texts. All other tables always exist.
const OPTIONAL_TABLES: [(&str, &str); 6] = [
    ("recodex", "RecodexTable"),
    ("recodex.clients", "PlaceTable"),
    ("recodex.workers", "WorkersTable"),
    ("recodex.monitor", "PlaceTable"),
    ("recodex.notifier", "NotifierTable"),
    ("recodex.logger", "LoggerTable"),
];

/// Values by their full keys. Of two with the same key, the later one counts.
pub(super) type Layer = Vec<(String, Value)>;

/// The values of all sources together.
pub(super) struct Values {
    rows: Vec<&'static Row>,
    /// Each value has the tag of the provider that it came from.
    tree: Value,
}

impl Values {
    /// Merges the defaults, the file, and the flags with the environment. A value that is missing in one layer comes from the
    /// layer below. Tables are merged key by key.
    pub(super) fn merge(
        rows: Vec<&'static Row>,
        defaults: Layer,
        file: Option<&Path>,
        given: &Given,
    ) -> Result<Self, Failure> {
        let with = |below: Figment, key: &str, value: Value| below.merge(Serialized::default(key, value));
        let of_rows = rows.iter().filter_map(|row| Some((row.key.to_string(), row.shown_default.clone()?)));
        let mut figment =
            of_rows.chain(defaults).fold(Figment::new(), |all, (key, value)| with(all, &key, value));
        if let Some(file) = file {
            figment = figment.merge(Toml::string(&text_of(file)?));
        }
        for row in &rows {
            if let Some((table, _)) = row.key.split_once('.').filter(|(table, _)| optional(table).is_none()) {
                figment = with(figment, table, Dict::new().into());
            }
            if let Some(value) = (row.from_flags)(given).map_err(Failure::usage)? {
                figment = with(figment, row.key, value);
            }
        }
        // Defaults and flags are typed values, so all errors belong to the file.
        let of_file = |why| Failure::usage(format!("{}: {why}", file.unwrap_or(Path::new("")).display()));
        let tree = figment.find_value("").map_err(|error| of_file(error.kind.to_string()))?;
        let values = Self { rows, tree };
        values.check_table("", &values.tree).map_err(of_file)?;
        Ok(values)
    }

    /// The checked value of a setting.
    pub(super) fn get<T>(&self, setting: &Setting<T>) -> Result<T, Failure> {
        (setting.check)(self.tree.find_ref(setting.row.key))
    }

    /// Returns true if a source has this optional table.
    pub(super) fn has(&self, table: &str) -> bool {
        self.tree.find_ref(table).is_some()
    }

    /// What `config show` prints of the table whose keys begin with `prefix`.
    pub(super) fn shown(&self, prefix: &str) -> Shown {
        let entry = |name| {
            let key = format!("{prefix}{name}");
            let value = self.tree.find_ref(&key)?;
            match self.row(&key) {
                Some(row) => Some((name, (row.show)(value)?)),
                None => Some((name, self.shown(&format!("{key}.")))),
            }
        };
        Shown::Table(self.names(prefix).into_iter().filter_map(entry).collect())
    }

    fn row(&self, key: &str) -> Option<&Row> {
        self.rows.iter().copied().find(|row| row.key == key)
    }

    /// The names of the keys and inner tables of the table whose keys begin with `prefix`. Rows of one table are adjacent.
    fn names(&self, prefix: &str) -> Vec<&'static str> {
        let names = self.rows.iter().filter_map(|row| row.key.strip_prefix(prefix)?.split('.').next());
        let mut names: Vec<&str> = names.collect();
        names.dedup();
        names
    }

    fn check_table(&self, prefix: &str, table: &Value) -> Result<(), String> {
        let known = self.names(prefix);
        for (name, value) in table.as_dict().into_iter().flatten() {
            let key = format!("{prefix}{name}");
            if !known.contains(&name.as_str()) {
                return Err(unknown(&key, name, &known));
            }
            let error = match self.row(&key) {
                Some(row) => (row.type_error)(value),
                None => {
                    self.check_table(&format!("{key}."), value)?;
                    value.deserialize::<Dict>().err()
                }
            };
            if let Some(error) = error {
                return Err(error_text(key, error));
            }
        }
        Ok(())
    }
}

/// The name of an optional table in error texts.
fn optional(table: &str) -> Option<&'static str> {
    OPTIONAL_TABLES.iter().find(|(key, _)| *key == table).map(|(_, name)| *name)
}

/// Formats an error in the value of a key. That value can have keys of its own.
fn error_text(key: String, error: figment::Error) -> String {
    let key = [vec![key], error.path].concat().join(".");
    match (error.kind, optional(&key)) {
        (Kind::UnknownField(name, known), _) => unknown(&key, &name, known),
        (Kind::InvalidType(found, _), Some(table)) => {
            format!("setting {key}: invalid type: found {found}, expected struct {table}")
        }
        (kind, _) => format!("setting {key}: {kind}"),
    }
}

/// The error for an unknown key, with the most similar known one.
fn unknown(key: &str, name: &str, known: &[&str]) -> String {
    match UNSUPPORTED.contains(&key) {
        true => format!("setting {key} is not supported by this version yet"),
        false => format!("setting {key} is unknown: {}", hint(name, known.iter().copied())),
    }
}

/// The text of a settings file, in any encoding that editors use.
pub(super) fn text_of(file: &Path) -> Result<String, Failure> {
    http_service::read_text(file, FILE_BYTES)
        .map_err(|cause| Failure::usage(format!("reading the settings {}: {cause}", file.display())))
}
