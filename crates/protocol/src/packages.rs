//! The Python packages that a job asks for. Its node builds an environment of them with uv
//! ([decision 29](../../../docs/adr/0029-packages-follow-the-job.md)).

mod addresses;
pub mod requirements;
pub mod script;

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

pub use addresses::{credentials, without_credentials};

/// The level from which on a job can have packages, and nodes say whether they have uv.
pub const LEVEL: u16 = 5;
/// The name of the field in a submission.
pub const FIELD: &str = "packages";
/// What makes requirements short enough, in messages about their size.
pub const SHORTER: &str = "add --no-hashes to `uv export` for shorter requirements";
/// Most requirements that a [`summary`] names.
const SUMMARY_NAMES: usize = 5;
/// Longest requirement in a summary or a warning.
const NAME_BYTES: usize = 80;

/// What an environment is made of.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Packages {
    /// A requirements file that [`requirements::read`] has checked: each line is whole and ends with a newline. It may contain
    /// passwords, so people see only [`without_credentials`] of it.
    pub requirements: String,
    /// The versions of Python that the job accepts, such as `3.12` or `>=3.11`. `None`: any.
    pub python: Option<String>,
    /// The version to take if uv has it or can get it, such as that of a function's caller.
    pub preferred_python: Option<String>,
}

impl Packages {
    /// The lines of the requirements.
    pub fn lines(&self) -> impl Iterator<Item = &str> {
        self.requirements.lines()
    }

    /// The requirements that may give another version on another day, without their markers.
    pub fn unpinned(&self) -> impl Iterator<Item = &str> {
        self.lines().filter(|line| !requirements::is_pinned(line)).map(name_and_version)
    }

    /// Approximate size in memory and in the log.
    #[must_use]
    pub fn weight_bytes(&self) -> usize {
        let versions: usize = self.python.iter().chain(&self.preferred_python).map(String::len).sum();
        self.requirements.len() + versions + size_of::<Self>()
    }
}

/// The first of these stored lines and the versions of Python, for people: `numpy==2.4.6, six and 3 more; Python >=3.11`.
#[must_use]
pub fn summary<'a>(lines: impl Iterator<Item = &'a str>, python: Option<&str>) -> String {
    let mut named = lines.filter(|line| !line.starts_with('-'));
    let first: Vec<&str> = named.by_ref().take(SUMMARY_NAMES).map(name_and_version).collect();
    let mut summary = if first.is_empty() { "none".to_string() } else { first.join(", ") };
    let more = named.count();
    if more > 0 {
        summary.push_str(&format!(" and {more} more"));
    }
    if let Some(python) = python {
        summary.push_str(&format!("; Python {python}"));
    }
    summary
}

/// A requirement without its address, marker and hashes, and so without a password.
fn name_and_version(line: &str) -> &str {
    let requirement = line.split(['@', ';']).next().unwrap_or_default();
    if requirement.contains("://") {
        return "an address";
    }
    text::truncated(requirement.split(" -").next().unwrap_or_default().trim_end(), NAME_BYTES)
}

impl fmt::Debug for Packages {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Packages")
            .field("requirements", &without_credentials(&self.requirements))
            .field("python", &self.python)
            .field("preferred_python", &self.preferred_python)
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_summary_is_short_and_has_no_address() {
        let lines = "--index-url https://s3cret@host\na==1 --hash=sha256:aa\nb ; os_name == 'nt'\n\
            c @ https://s3cret@host/c.whl\ngit+https://ann:s3cret@host/d.git\ne>=1\nf\ng\n";
        assert_eq!(
            summary(lines.lines(), Some(">=3.11")),
            "a==1, b, c, an address, e>=1 and 2 more; Python >=3.11"
        );
        assert_eq!(summary("--no-index".lines(), None), "none");
    }
}
