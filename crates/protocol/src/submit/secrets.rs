//! Reads `secrets`: the names of stored values that the program gets as variables.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::reader::FieldReader;
use crate::JobSpec;
use crate::secret::{JOB_SECRETS, check_name};

impl FieldReader<'_> {
    /// `job` has its variables.
    pub(super) fn secrets(&mut self, job: &JobSpec) -> Vec<String> {
        let mut names = self.list("secrets");
        for (position, name) in names.iter().enumerate() {
            let twice = || job.env.contains_key(name).then(|| format!("names {name}, which env sets too"));
            if let Some(detail) = check_name(name).err().or_else(twice) {
                self.add_error(&format!("secrets[{position}]"), detail, None);
            }
        }
        names.sort();
        names.dedup();
        if names.len() > JOB_SECRETS {
            let detail = format!("has {} names, the limit is {JOB_SECRETS}", names.len());
            self.add_error("secrets", detail, Some(JOB_SECRETS as u64));
        }
        if !names.is_empty() && self.get("cache").is_some_and(|cache| cache != false) {
            let detail = "cannot be given together with cache, which would not notice a changed value";
            self.add_error("secrets", detail.into(), None);
        }
        names
    }
}
