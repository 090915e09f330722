//! Slurm's commands, as far as they are text.
//!
//! ```text
//!   options, directives ──▶ request ──▶ a job or batch, whose payload is a launch ──▶ variables and file names on the node
//!   jobs ──▶ record ──▶ selection ──▶ squeue, sacct, scontrol          nodes ──▶ sinfo, and the choice of a request
//! ```
//!
//! **Decides:** what an option means, what is refused, how answers look.
//! **May not touch:** files, sockets, clocks, the environment.
//! **Driven by:** the commands of the program.

pub mod array;
mod choice;
pub mod dependency;
mod format;
pub mod ignored;
pub mod launch;
pub mod mpi;
pub mod nodes;
pub mod options;
pub mod record;
pub mod request;
pub mod sacct;
pub mod sbatch;
pub mod scontrol;
pub mod selection;
pub mod squeue;
pub mod update;
pub mod values;
pub mod variables;

/// Why a command does nothing, as a sentence for its user.
#[derive(Debug, PartialEq, Eq)]
pub struct Refusal(pub String);

impl Refusal {
    /// For an option, column or subcommand that we lack.
    #[must_use]
    pub fn unsupported(what: &str) -> Self {
        Self(format!("{what} is not supported."))
    }

    pub(crate) fn unknown_column(name: &str, known: impl Iterator<Item = String>) -> Self {
        let known: Vec<String> = known.collect();
        Self(format!("The column {name} is not supported. These are: {}", known.join(" ")))
    }
}

/// A warning as all commands word it, after `COMMAND: warning: `.
#[must_use]
pub fn warning_text(warning: &api_types::Warning) -> String {
    format::printable(&format!("{} [{}]", warning.text, warning.code))
}

/// A value, or why there is none.
pub type Result<T> = core::result::Result<T, Refusal>;
/// Environment variables.
pub type Variables = std::collections::BTreeMap<String, String>;

#[cfg(test)]
mod tests;
