//! Which stored files the ledger names. It does not know where they lie: nodes ask each other.

use alloc::sync::Arc;

use protocol::{Job, JobSpec, Mutant, StoredFile};

use crate::ledger::Ledger;

impl Ledger {
    /// Jobs that ended up to this number no longer keep their stored files, except the lasting ones.
    #[must_use]
    pub fn files_floor(&self) -> u64 {
        self.files_floor.max(self.retention_floor.upto)
    }

    /// Returns true if the job is open, or the retention of its files is not over.
    #[must_use]
    pub fn keeps_files(&self, job: &Job) -> bool {
        job.ending.is_none_or(|ending| ending.number > self.files_floor())
    }

    /// Returns true if the job keeps the stored file with this name.
    #[must_use]
    pub fn keeps_file(&self, job: &Job, name: &str) -> bool {
        self.keeps_files(job) || (job.is_lasting(name) && !self.has_forgotten(job))
    }

    /// The stored files that the job keeps.
    pub fn kept_files<'a>(&'a self, job: &'a Job) -> impl Iterator<Item = &'a StoredFile> {
        // An input may have the name of a lasting result.
        let all = job.stored_files().filter(move |_| self.keeps_files(job));
        let is_past = !self.keeps_files(job) && !self.has_forgotten(job);
        all.chain(job.lasting_files().filter(move |_| is_past))
    }

    /// The jobs in the ledger that keep stored files, newest first. Older ones are in the job history.
    pub fn jobs_with_files(&self) -> impl Iterator<Item = Arc<Job>> + '_ {
        self.newest(None).filter(|job| self.kept_files(job).next().is_some())
    }

    /// The schedules with stored files: the name of each, and its job or each step.
    pub fn schedules_with_files(&self) -> impl Iterator<Item = (&str, &JobSpec)> {
        let all = self.schedules().into_iter().filter(|_| !self.breaks(Mutant::ForgetsSchedules));
        let jobs = all.flat_map(|schedule| {
            schedule.spec.jobs().iter().map(|job| (schedule.spec.name.as_str(), &**job))
        });
        jobs.filter(|(_, job)| !job.extensions.stored_files.is_empty())
    }

    /// Returns false, without effect, if the command's expectation does not hold.
    pub(crate) fn forget_files(&mut self, upto: u64) -> bool {
        let fits = upto > self.files_floor() && upto <= self.last_end();
        if fits {
            self.files_floor = upto;
        }
        fits
    }
}
