//! The Python packages that a job asks for. Its node builds an environment of them with uv
//! ([decision 29](../../../docs/adr/0029-packages-follow-the-job.md)).

mod addresses;
pub mod requirements;

use alloc::string::String;
use core::fmt;

use serde::{Deserialize, Serialize};

pub use addresses::{credentials, without_credentials};

/// The level from which on a job can have packages, and nodes say whether they have uv.
pub const LEVEL: u16 = 5;
/// The name of the field in a submission.
pub const FIELD: &str = "packages";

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

    /// The lines that may give another version on another day.
    pub fn unpinned(&self) -> impl Iterator<Item = &str> {
        self.lines().filter(|line| !requirements::is_pinned(line))
    }

    /// Approximate size in memory and in the log.
    #[must_use]
    pub fn weight_bytes(&self) -> usize {
        let versions: usize = self.python.iter().chain(&self.preferred_python).map(String::len).sum();
        self.requirements.len() + versions + size_of::<Self>()
    }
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
