//! The result cache: a job with `cache` can be answered with the result of an earlier, identical job, and then never runs.
//!
//! The gateway finds the earlier result and sends it along with the job. Applying the submission ends the job with it, unless it has
//! become too old. Otherwise the job runs.

use core::mem::take;

use sha2::{Digest, Sha256};

use crate::codec;
use crate::ids::JobId;
use crate::job::cache_rule::{CacheKey, CacheRule};
use crate::job::states::JobState;
use crate::job::{Job, JobSpec};
use crate::job_extensions::JobExtensions;

impl JobExtensions {
    /// The rule by which an earlier result is looked for. `None` if the job runs in any case. That includes jobs that wait for anything
    /// but their files, because what they depend on may have changed by then.
    #[must_use]
    pub fn answer_rule(&self) -> Option<&CacheRule> {
        let rule = self.cache.as_deref().filter(|rule| rule.max_age_ms > 0)?;
        let waits = self.after.len() > self.source_parents().len()
            || self.step.as_ref().is_some_and(|step| !step.after.is_empty());
        (self.start.is_none() && !waits).then_some(rule)
    }

    /// The same if the gateway looks for it. For other jobs that happens when they are [resolved](crate::inputs).
    #[must_use]
    pub fn lookup_rule(&self) -> Option<&CacheRule> {
        self.answer_rule().filter(|_| !self.needs_resolution() && !self.held)
    }

    /// In a [forced](crate::forced) retry: the key whose earlier results answer no job any more.
    #[must_use]
    pub fn withdrawn_key(&self) -> Option<CacheKey> {
        self.forced.as_ref()?.cache_key
    }
}

impl JobSpec {
    /// SHA-256 of all that the result depends on, and of the submitter: nobody gets the results of others.
    #[must_use]
    pub fn cache_key(&self) -> CacheKey {
        let Self { class, payload, args, env, stdin, requires, submitter, .. } = self;
        let mut later = self.extensions.cached();
        crate::file_metadata::clear(&mut later.file_metadata, &mut later.stored_files);
        let (files, executables) = (take(&mut later.files), take(&mut later.executables));
        let (workdir, outputs) = (take(&mut later.workdir), take(&mut later.outputs));
        let program = (class, payload, args, env, stdin, files, executables);
        let mut hash =
            Sha256::new_with_prefix(codec::encode(&(program, requires, workdir, outputs, submitter)));
        // Fields that came after the cache count only if they are set, so that stored keys stay valid.
        if later != JobExtensions::default() {
            hash.update(codec::encode(&later));
        }
        hash.finalize().into()
    }

    /// Computes the key in `cache` again, after a change of the job.
    pub(crate) fn update_cache_key(&mut self) {
        if let Some(mut rule) = self.extensions.cache.take() {
            rule.key = self.cache_key();
            self.extensions.cache = Some(rule);
        }
    }
}

impl Job {
    /// The earlier job whose result answered this one.
    #[must_use]
    pub fn answered_by(&self) -> Option<JobId> {
        self.spec.extensions.cache.as_ref()?.answer.as_ref().map(|answer| answer.job)
    }

    /// The key under which the job's result can answer later jobs. `None` if it cannot: the job must have run with `cache`, and
    /// succeeded with its whole output.
    #[must_use]
    pub fn answers_key(&self) -> Option<CacheKey> {
        let rule = self.spec.extensions.cache.as_ref().filter(|rule| rule.answer.is_none())?;
        let is_whole = self.result.as_ref().is_some_and(|outcome| !outcome.truncated);
        (self.state == JobState::Succeeded && is_whole).then_some(rule.key)
    }

    /// The keys for which this ended job replaces earlier results: its own, and the one that it has [withdrawn](JobExtensions::withdrawn_key).
    pub fn replaced_keys(&self) -> impl Iterator<Item = CacheKey> + use<> {
        self.answers_key().into_iter().chain(self.spec.extensions.withdrawn_key())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::start_time::StartTime;
    use crate::submit::defaults;
    use alloc::string::ToString;
    use alloc::vec;
    use bytes::Bytes;

    #[test]
    fn the_key_is_of_all_that_the_result_depends_on() {
        let job = || {
            let mut job = defaults("sh");
            job.payload = Bytes::from_static(b"make");
            job.extensions.files.insert("a".to_string(), Bytes::from_static(b"1"));
            job
        };
        let key_with = |change: fn(&mut JobSpec)| {
            let mut job = job();
            change(&mut job);
            job.cache_key()
        };
        let changes: [fn(&mut JobSpec); 12] = [
            |job| job.class = "python".to_string(),
            |job| job.payload = Bytes::from_static(b"make "),
            |job| job.args = vec!["-j".to_string()],
            |job| drop(job.env.insert("A".to_string(), "1".to_string())),
            |job| job.stdin = Some(Bytes::new()),
            |job| drop(job.extensions.files.insert("a".to_string(), Bytes::from_static(b"2"))),
            |job| job.extensions.executables = vec!["a".to_string()],
            |job| job.extensions.outputs = vec!["a".to_string()],
            |job| job.extensions.workdir = Some("/srv".to_string()),
            |job| drop(job.requires.insert("os".to_string(), "linux".to_string())),
            |job| job.submitter = "anna".to_string(),
            |_| {},
        ];
        let keys: alloc::collections::BTreeSet<CacheKey> = changes.into_iter().map(key_with).collect();
        assert_eq!(keys.len(), changes.len(), "each of these is another job");
        let same = key_with(|job| {
            (job.priority, job.timeout_ms, job.max_attempts, job.cpu_milli) = (9, Some(5), 1, 500);
            job.labels.insert("run".to_string(), "7".to_string());
            job.extensions.expires = Some(StartTime::After(5));
            job.extensions.user = "bert".to_string();
            job.extensions.client_env.insert("VIRTUAL_ENV".to_string(), "/srv".to_string());
            job.extensions.node_home = true;
            job.extensions.whole_output = true;
            job.extensions.client_shell = Some(crate::client_shell::ClientShell { umask: 2, stack_bytes: 1 });
        });
        assert_eq!(same, job().cache_key(), "none of this changes the result");
    }

    #[test]
    fn a_result_answers_up_to_its_greatest_age() {
        let rule = |max_age_ms| CacheRule { key: [0; 32], max_age_ms, answer: None };
        assert_eq!([100, 150, 151].map(|now_ms| rule(50).accepts_age(100, now_ms)), [true, true, false]);
        assert!(rule(50).accepts_age(100, 90), "a clock was set back");
        assert!(!rule(0).accepts_age(100, 100));
    }
}
