//! The [limits of submitters](protocol::quota), and the numbers of their jobs. Without limits nothing is counted.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::sync::Arc;

use protocol::quota::{GRACE_LEVEL, shown};
use protocol::{JobSpec, JobState, Quotas, Refusal};
use text::{count, counted};

use super::Ledger;
use super::sharded_map::ShardedMap;

/// The jobs of one submitter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SubmitterJobs {
    open: u64,
    pub(crate) running: u64,
}

impl SubmitterJobs {
    fn count(&mut self, state: JobState, added: bool) {
        let step = |number: &mut u64| *number = if added { *number + 1 } else { *number - 1 };
        step(&mut self.open);
        if state == JobState::Running {
            step(&mut self.running);
        }
    }
}

impl Ledger {
    /// The limits in force.
    #[must_use]
    pub fn quotas(&self) -> &Quotas {
        &self.quotas
    }

    /// Replaces the limits. Reads all jobs if there were none before.
    pub(crate) fn set_quotas(&mut self, quotas: Arc<Quotas>) {
        if core::mem::replace(&mut self.quotas, quotas).is_empty() != self.quotas.is_empty() {
            let mut all = ShardedMap::default();
            self.jobs_by_submitter().into_iter().for_each(|(name, jobs)| all.insert(name.to_string(), jobs));
            self.submitter_jobs = all;
        }
    }

    fn jobs_by_submitter(&self) -> BTreeMap<&str, SubmitterJobs> {
        let mut all: BTreeMap<&str, SubmitterJobs> = BTreeMap::new();
        if !self.quotas.is_empty() {
            for (_, stored) in self.jobs.iter().filter(|(_, stored)| !stored.state().is_terminal()) {
                all.entry(stored.spec().turn()).or_default().count(stored.state(), true);
            }
        }
        all
    }

    pub(crate) fn jobs_of_submitter(&self, name: &str) -> SubmitterJobs {
        self.submitter_jobs.get(&name.to_string()).copied().unwrap_or_default()
    }

    /// Counts a job in this state for its submitter, or stops that.
    pub(super) fn count_for_submitter(&mut self, job: &JobSpec, state: JobState, added: bool) {
        if self.quotas.is_empty() || state.is_terminal() {
            return;
        }
        let name = job.turn().to_string();
        let mut jobs = self.submitter_jobs.get(&name).copied().unwrap_or_default();
        jobs.count(state, added);
        if jobs.open == 0 {
            self.submitter_jobs.remove(&name);
        } else {
            self.submitter_jobs.insert(name, jobs);
        }
    }

    /// Keeps the `kill_grace` of a new job from extending its submitter's time limit. A retry may bring the bound of an earlier limit.
    pub(super) fn bound_grace(&self, job: &mut Arc<JobSpec>) {
        let kill_after_ms = self.quotas.kill_after_ms(job);
        if self.level >= GRACE_LEVEL && job.extensions.kill_after_ms != kill_after_ms {
            Arc::make_mut(job).extensions.kill_after_ms = kill_after_ms;
        }
    }

    /// Why the limits do not allow these new jobs now.
    pub(super) fn quota_refusal(&self, jobs: &[Arc<JobSpec>]) -> Option<Refusal> {
        self.quota_excess(jobs)
            .map(Refusal::Impossible)
            .or_else(|| self.lack_of_room(jobs).map(Refusal::Short))
    }

    /// Says why the limits never allow these jobs together.
    pub(super) fn quota_excess(&self, jobs: &[Arc<JobSpec>]) -> Option<String> {
        jobs.iter().find_map(|job| self.quotas.excess(job)).or_else(|| {
            self.limited_submitters(jobs).into_iter().find_map(|(name, added)| {
                let most = self.quotas.of(name).open.filter(|most| added > *most)?;
                let (added, name, most) = (count(added), shown(name), counted(most, "open job"));
                Some(format!(
                    "these are {added} jobs, and the limit for {name} is {most}; submit fewer at once"
                ))
            })
        })
    }

    /// Says which submitter has too many open jobs for these new ones.
    #[must_use]
    pub fn lack_of_room(&self, jobs: &[Arc<JobSpec>]) -> Option<String> {
        self.limited_submitters(jobs).into_iter().find_map(|(name, added)| self.lack_of_room_for(name, added))
    }

    pub(super) fn lack_of_room_for(&self, name: &str, added: u64) -> Option<String> {
        let most = self.quotas.of(name).open.filter(|_| added > 0)?;
        let open = self.jobs_of_submitter(name).open;
        (open + added > most).then(|| {
            let (name, open, added, most) =
                (shown(name), counted(open, "open job"), count(added), count(most));
            format!("{name} has {open}, and {added} more would exceed the limit of {most}")
        })
    }

    /// The submitters of these jobs that have a limit of open jobs, each with its number of them.
    fn limited_submitters<'a>(&self, jobs: &'a [Arc<JobSpec>]) -> BTreeMap<&'a str, u64> {
        let mut added = BTreeMap::new();
        for name in jobs.iter().map(|job| job.turn()).filter(|name| self.quotas.of(name).open.is_some()) {
            *added.entry(name).or_default() += 1;
        }
        added
    }

    /// Says that a queued job waits because its submitter runs as many as it may.
    pub(crate) fn running_limit_text(&self, job: &JobSpec) -> Option<String> {
        let (name, most) = (job.turn(), self.quotas.of(job.turn()).running?);
        let running = self.jobs_of_submitter(name).running;
        (running >= most).then(|| {
            format!(
                "waits: {} has {}, and the limit is {}",
                shown(name),
                counted(running, "running job"),
                count(most)
            )
        })
    }

    /// Asserts that the jobs of each submitter are counted correctly.
    pub(super) fn check_submitters(&self) {
        let kept: BTreeMap<_, _> =
            self.submitter_jobs.iter().map(|(name, jobs)| (name.as_str(), *jobs)).collect();
        assert!(kept == self.jobs_by_submitter(), "jobs of each submitter are counted right");
    }
}
