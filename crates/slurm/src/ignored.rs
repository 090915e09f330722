//! Warnings of options that are accepted without an effect.

use api_types::Warning;
use protocol::WarningCode;

use crate::options::Options;

/// The options whose loss changes what the user gets, each with its warning. Scripts for other clusters are full of the others.
const NOTICEABLE: [(&str, &str); 3] = [
    (
        "constraint",
        "--constraint is ignored, because no node has such a header; start the nodes that fit with --header constraint=NAME",
    ),
    (
        "exclude",
        "--exclude is ignored, so the job may run on those nodes; choose nodes with --partition or --constraint",
    ),
    (
        "mail-type",
        "--mail-type is ignored, so no mail is sent; send it from a job with --dependency=afterany:ID",
    ),
];

/// The options of one submission that have no effect on this cluster.
#[derive(Debug, Default)]
pub struct Ignored {
    noticeable: Vec<&'static str>,
    harmless: Vec<&'static str>,
}

impl Ignored {
    pub(crate) fn new(names: Vec<&'static str>, options: &Options) -> Self {
        let mut ignored = Self::default();
        for name in names {
            let asks = options.text(name).is_some_and(|value| !value.eq_ignore_ascii_case("none"));
            if asks && warning_of(name).is_some() {
                ignored.noticeable.push(name);
            } else {
                ignored.harmless.push(name);
            }
        }
        ignored
    }

    /// The warnings for a terminal, which name all options.
    #[must_use]
    pub fn all(&self) -> Vec<Warning> {
        let mut warnings = self.noticeable();
        if !self.harmless.is_empty() {
            let text = format!("ignored: --{}", self.harmless.join(", --"));
            warnings.push(WarningCode::IgnoredOption.with(text).into());
        }
        warnings
    }

    /// The warnings for the job's file.
    pub(crate) fn noticeable(&self) -> Vec<Warning> {
        self.noticeable.iter().filter_map(|name| warning_of(name)).collect()
    }

    /// What the job's record keeps. [`of_label`] reads it.
    pub(crate) fn label(&self) -> Option<String> {
        (!self.noticeable.is_empty()).then(|| self.noticeable.join(","))
    }
}

/// The warnings of a job with this label.
pub(crate) fn of_label(label: &str) -> Vec<Warning> {
    label.split(',').filter_map(warning_of).collect()
}

fn warning_of(option: &str) -> Option<Warning> {
    let (_, text) = NOTICEABLE.iter().find(|(name, _)| *name == option)?;
    Some(WarningCode::IgnoredOption.with(*text).into())
}
