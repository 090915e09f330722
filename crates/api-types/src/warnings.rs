//! Sums up the warnings of many jobs.

use std::collections::BTreeMap;

use crate::Warning;

impl From<protocol::Warning> for Warning {
    fn from(warning: protocol::Warning) -> Self {
        Self { code: warning.code, text: warning.text }
    }
}

/// The first text of each code, and the number of jobs that have that code.
#[derive(Clone, Debug, Default)]
pub struct WarningCounts(BTreeMap<String, (String, usize)>);

impl WarningCounts {
    /// Adds the warnings of one job.
    pub fn add(&mut self, warnings: impl IntoIterator<Item = impl Into<Warning>>) {
        for warning in warnings {
            let Warning { code, text } = warning.into();
            self.0.entry(code).or_insert((text, 0)).1 += 1;
        }
    }

    /// One warning for each code.
    #[must_use]
    pub fn finish(self) -> Vec<Warning> {
        let mut warnings = Vec::new();
        for (code, (first, jobs)) in self.0 {
            let text = if jobs > 1 { format!("{jobs} jobs: {first}") } else { first };
            warnings.push(Warning { code, text });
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
        assert_eq!(counts.finish(), [CacheWorkdir.with("2 jobs: a").into(), FilesIgnored.with("b").into()]);
    }
}
