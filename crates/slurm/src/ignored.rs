//! Warnings of options that are accepted without an effect.

use api_types::Warning;
use protocol::WarningCode;

use crate::choice::GPU_MODEL;
use crate::options::Options;
use crate::{Variables, sbatch, variables};

/// What the label calls the directives of other schedulers.
const FOREIGN_DIRECTIVES: &str = "pbs";
/// The options whose loss changes what the user gets, each with its warning. Scripts for other clusters are full of the others.
const NOTICEABLE: [(&str, &str); 6] = [
    (
        "constraint",
        "--constraint is ignored, because no node has such a header; start the nodes that fit with --header constraint=NAME",
    ),
    (
        "exclude",
        "--exclude is ignored, so the job may run on those nodes; it takes a list such as a[01-04] or a readable file, and needs 0.5.0 on all nodes",
    ),
    (
        GPU_MODEL,
        "the model of GPU is ignored, because no node names its own; start the nodes with --header gpu-model=NAME",
    ),
    (
        FOREIGN_DIRECTIVES,
        "the lines with #PBS or #BSUB are ignored; write them as #SBATCH, or add --ignore-pbs",
    ),
    (
        "container",
        "SBATCH_CONTAINER is ignored, so the script runs outside the container; start the container in the script",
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
    /// Options with their dashes, and variables.
    harmless: Vec<String>,
}

impl Ignored {
    pub(crate) fn new(names: Vec<&'static str>, options: &Options) -> Self {
        let mut ignored = Self::default();
        for name in names {
            let asks = name == GPU_MODEL
                || options.text(name).is_some_and(|value| !value.eq_ignore_ascii_case("none"));
            if asks && warning_of(name).is_some() {
                ignored.noticeable.push(name);
            } else {
                ignored.harmless.push(format!("--{name}"));
            }
        }
        ignored
    }

    /// Adds what only `sbatch` is given: directives and variables.
    pub(crate) fn add_of_script(&mut self, options: &Options, script: &[u8], environment: &Variables) {
        if !options.has("ignore-pbs") && sbatch::has_foreign_directives(script) {
            self.noticeable.push(FOREIGN_DIRECTIVES);
        }
        for name in variables::ignored_by_sbatch(environment) {
            if name == "SBATCH_CONTAINER" {
                self.noticeable.push("container");
            } else {
                self.harmless.push(name);
            }
        }
    }

    /// Adds a `--signal` that no time limit goes with. The job does not keep it for a later one.
    pub(crate) fn add_lone_signal(&mut self) {
        self.harmless.push("--signal without --time".into());
    }

    /// The warnings for a terminal, which name all options.
    #[must_use]
    pub fn all(&self) -> Vec<Warning> {
        let mut warnings = self.noticeable();
        if !self.harmless.is_empty() {
            let text = format!("ignored: {}", self.harmless.join(", "));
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
