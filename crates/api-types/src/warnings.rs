//! Sums up the warnings of many jobs.

use std::collections::BTreeMap;

use protocol::WarningCode;
use protocol::why::WhyCode;

use crate::Warning;

impl From<protocol::Warning> for Warning {
    fn from(warning: protocol::Warning) -> Self {
        Self { code: warning.code, text: warning.text, ..Self::default() }
    }
}

impl Warning {
    /// Says that no connected node could run a job.
    #[must_use]
    pub fn unsatisfiable(cause: WhyCode, text: String) -> Self {
        Self { cause: Some(cause.name().into()), ..WarningCode::Unsatisfiable.with(text).into() }
    }

    /// Whether it has this cause.
    #[must_use]
    pub fn is_caused_by(&self, cause: WhyCode) -> bool {
        self.cause.as_deref() == Some(cause.name())
    }
}

/// The first warning of each code, and the number of further jobs that have that code.
#[derive(Clone, Debug, Default)]
pub struct WarningCounts(BTreeMap<String, (Warning, u64)>);

impl WarningCounts {
    /// Adds the warnings of one job.
    pub fn add(&mut self, warnings: impl IntoIterator<Item = impl Into<Warning>>) {
        for warning in warnings {
            let warning: Warning = warning.into();
            match self.0.get_mut(&warning.code) {
                Some((_, further)) => *further += 1,
                None => drop(self.0.insert(warning.code.clone(), (warning, 0))),
            }
        }
    }

    /// One warning for each code.
    #[must_use]
    pub fn finish(self) -> Vec<Warning> {
        let mut warnings = Vec::new();
        for (mut warning, further) in self.0.into_values() {
            if further > 0 {
                let jobs = further + 1;
                warning.text = format!("{jobs} jobs: {}", warning.text);
                warning.jobs = Some(jobs);
            }
            warnings.push(warning);
        }
        warnings
    }
}

#[cfg(test)]
mod tests {
    use protocol::WarningCode::{CacheWorkdir, FilesIgnored};

    use super::*;

    #[test]
    fn many_jobs_warn_once_for_each_code_with_a_count() {
        let mut counts = WarningCounts::default();
        counts.add([CacheWorkdir.with("a"), FilesIgnored.with("b")]);
        counts.add([CacheWorkdir.with("c")]);
        let counted = Warning { jobs: Some(2), ..CacheWorkdir.with("2 jobs: a").into() };
        assert_eq!(counts.finish(), [counted, FilesIgnored.with("b").into()]);
    }
}
