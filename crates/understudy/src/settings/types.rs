//! Values of the settings file that are more than a text, a number or a list, and how `config show` prints them.

use std::collections::BTreeMap;

use figment::value::Value;
use serde::{Deserialize, Serialize, Serializer};

/// An amount: `gpu = 2`, `gpu = 0.5` or `gpu = "0.5"`.
#[derive(Clone, Serialize, Deserialize)]
#[serde(untagged, expecting = "must be a number, such as 2 or 0.5")]
pub(super) enum Amount {
    Whole(i64),
    Part(f64),
    Text(String),
}

/// One or several values: `gpu = "a100"` or `gpu = ["a100", "h100"]`.
#[derive(Clone, Serialize, Deserialize)]
#[serde(untagged, expecting = "must be a text in quotes, or a list of such texts")]
pub(super) enum OneOrMany {
    One(String),
    Many(Vec<String>),
}

/// `answer_timeout = "2s"`, or one for each class: `{ default = "2s", B = "5s" }`.
#[derive(Deserialize)]
#[serde(
    untagged,
    expecting = "must be a duration in quotes, such as \"2s\", or a table with one for each class"
)]
pub(super) enum TimeoutSetting {
    One(String),
    ByClass(BTreeMap<String, String>),
}

/// A class served by a program.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table with command, env, timeout or memory")]
pub(crate) struct ClassTable {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) command: Vec<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) env: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) timeout: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) memory: Option<String>,
}

/// What `config show` prints.
#[derive(Serialize)]
#[serde(untagged)]
pub(crate) enum Shown {
    Value(Value),
    Classes(BTreeMap<String, ClassTable>),
    #[serde(serialize_with = "in_order")]
    Table(Vec<(&'static str, Shown)>),
}

fn in_order<S: Serializer>(entries: &[(&str, Shown)], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map(entries.iter().map(|(name, value)| (name, value)))
}

impl Shown {
    /// Leaves out a table without keys.
    pub(super) fn unless_empty(value: &Value) -> Option<Self> {
        (!value.as_dict()?.is_empty()).then(|| Self::Value(value.clone()))
    }

    /// The classes, each with its keys in the order of [`ClassTable`].
    pub(super) fn classes(value: &Value) -> Option<Self> {
        Self::unless_empty(value).and(value.deserialize().ok().map(Self::Classes))
    }

    /// Shows only whether a password is set.
    pub(super) fn password(value: &Value) -> Option<Self> {
        Some(Self::Value(if value.as_str()?.is_empty() { "" } else { "(not shown)" }.into()))
    }
}
