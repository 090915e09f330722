//! The query of a batch's page: which rows it has, in which order, and what it plots.

use form_urlencoded::Serializer;
use serde::Deserialize;

use crate::curves::CurveAddress;

/// The fields of the curves.
pub(super) const CURVE_FIELDS: &str = "curve,against,log_y";

/// An empty field has its default.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Address {
    /// Jobs before those of the table.
    pub(super) skip: String,
    /// The step of a pipeline whose jobs the table has.
    pub(super) step: String,
    /// The state of the items that the table has, in a batch of chunks.
    pub(super) state: String,
    /// The result file that has the values.
    pub(super) values: String,
    /// A column, with `-` before it to sort downwards.
    pub(super) sort: String,
    x: String,
    y: String,
    /// Whether the axis `x` is logarithmic.
    pub(super) log: String,
    #[serde(flatten)]
    pub(super) curves: CurveAddress,
}

impl Address {
    pub(super) fn asks_for_table(&self) -> bool {
        !self.sort.is_empty() || !self.values.is_empty()
    }

    /// The fields that a link or a form passes on: all but `skip` and those in `except`, separated by commas.
    pub(super) fn kept(&self, except: &str) -> Vec<(&'static str, &str)> {
        let mut fields = vec![
            ("step", self.step.as_str()),
            ("state", &self.state),
            ("values", &self.values),
            ("sort", &self.sort),
            ("x", &self.x),
            ("y", &self.y),
            ("log", &self.log),
            ("curve", &self.curves.curve),
            ("against", &self.curves.against),
            ("log_y", &self.curves.log_y),
        ];
        fields.retain(|(name, value)| !value.is_empty() && except.split(',').all(|other| other != *name));
        fields
    }

    /// The query with this field in place of those in `except`.
    pub(super) fn query(&self, except: &str, name: &str, value: &str) -> String {
        Serializer::new(String::new()).extend_pairs(self.kept(except)).append_pair(name, value).finish()
    }

    /// The link of a heading. The second click sorts downwards.
    pub(super) fn sorted_by(&self, column: &str) -> String {
        let sign = if self.sort == column { "-" } else { "" };
        format!("?{}#results", self.query("sort", "sort", &format!("{sign}{column}")))
    }

    /// The `aria-sort` of a heading.
    pub(super) fn direction(&self, column: &str) -> Option<&'static str> {
        match self.sort.strip_suffix(column)? {
            "" => Some("ascending"),
            "-" => Some("descending"),
            _ => None,
        }
    }
}
