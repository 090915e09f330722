//! Runs of pipelines, and jobs that wait to be [resolved](protocol::inputs).

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use protocol::limits::{BATCH_JOBS, STEP_BYTES};
use protocol::step::StepRecord;
use protocol::{BatchRecord, JobId, JobSpec, JobState, ParentsVerdict};

use super::Ledger;
use crate::limits::SOURCE_CLOCK_MS;

impl Ledger {
    /// The run that began with this job.
    #[must_use]
    pub fn run_of(&self, first: JobId) -> Option<&Arc<BatchRecord>> {
        self.batch(JobId(first.0.wrapping_sub(1))).filter(|record| !record.steps.is_empty())
    }

    /// The steps that a job of a run waits for, and that have not succeeded.
    pub fn awaited_steps<'a>(&'a self, job: &JobSpec) -> impl Iterator<Item = &'a StepRecord> + use<'a> {
        let parents = job.extensions.step.as_ref().and_then(|step| {
            let steps = &self.batch(job.extensions.batch?)?.steps;
            Some(steps.get(step.position)?.parents.iter().filter_map(|parent| steps.get(*parent)))
        });
        parents.into_iter().flatten().filter(|step| step.counts.end() != Some(JobState::Succeeded))
    }

    /// Whether a job waits only to be resolved at this calendar time. A held one is not, so that one hold stops a whole step.
    pub(crate) fn is_resolvable(&self, id: JobId, wall_ms: u64) -> bool {
        self.jobs.get(&id).is_some_and(|stored| {
            let spec = stored.spec();
            spec.extensions.needs_resolution()
                && stored.state() == JobState::Blocked
                && !spec.extensions.held
                && stored.times().start_wall_ms.is_none_or(|start_ms| start_ms <= wall_ms)
                && self.parents_verdict(spec) == ParentsVerdict::Fulfilled
        })
    }

    /// The jobs that wait only to be resolved at this calendar time. `group` is a batch, or a job without one.
    pub fn resolvable(&self, group: JobId, wall_ms: u64) -> impl Iterator<Item = JobId> + '_ {
        let of_batch = self.batch(group).into_iter().flat_map(|record| record.newest_jobs());
        of_batch.chain([group]).filter(move |id| self.is_resolvable(*id, wall_ms))
    }

    /// The batches whose files a job takes, and that had succeeded, but of which a job has run again since. Each has its present end.
    #[must_use]
    pub fn reopened_sources(&self, job: &JobSpec) -> Vec<protocol::Parent> {
        let mut reopened = Vec::new();
        for parent in job.extensions.source_parents() {
            let Some(record) = self.batch(parent.job) else { continue };
            let is_final = job.extensions.batch == Some(record.id);
            let ended = if is_final { record.counts.end() } else { record.end() };
            if parent.ended == Some(JobState::Succeeded) && ended != parent.ended {
                reopened.push(protocol::Parent { ended, ..*parent });
            }
        }
        reopened
    }

    /// Says why the job of a step cannot become jobs for these items.
    #[must_use]
    pub fn expansion_error(&self, job: &JobSpec, items: &[String]) -> Option<String> {
        let Some(record) = job.extensions.batch.and_then(|batch| self.batch(batch)) else {
            return Some(
                "a step with each runs only as a part of its pipeline; retry the run, or start a new one"
                    .into(),
            );
        };
        let (count, others) = (items.len(), record.counts.items() as usize - 1);
        if count + others > BATCH_JOBS {
            return Some(format!(
                "each has {count} items, but a run has at most {BATCH_JOBS} jobs, {others} of them in other steps; make fewer, larger parts"
            ));
        }
        // Waiting could last for ever: the open jobs may be the later steps.
        if let Some(why) = self.lack_of_room_for(job.turn(), count.saturating_sub(1) as u64) {
            return Some(format!(
                "each has {count} items, but {why}; make fewer, larger parts, or retry later"
            ));
        }
        if let Some(packages) = &job.extensions.packages
            && let Err(error) = protocol::submit::check_packages_bytes(packages.weight_bytes() * count)
        {
            return Some(format!("each has {count} items, whose packages {}", error.detail));
        }
        let longest = items.iter().max_by_key(|item| item.len())?;
        let bytes = protocol::item::ItemJobs::of(job).job(longest).weight_bytes() * count as u64;
        (bytes > STEP_BYTES).then(|| format!("the {count} jobs of each would have {bytes} bytes, the limit is {STEP_BYTES}; send its script and inputs as stored files"))
    }

    /// Counts an open job as a reader of the results of its sources, or stops that.
    pub(super) fn count_reader(&mut self, job: &JobSpec, added: bool) {
        let Some(oldest) = oldest_source(job) else { return };
        let readers = Arc::make_mut(&mut self.readers);
        let count = readers.entry(oldest).or_default();
        *count = if added { *count + 1 } else { *count - 1 };
        if *count == 0 {
            readers.remove(&oldest);
        }
    }

    /// No open job needs the results of the ends up to this one.
    pub(crate) fn unneeded_ends(&self) -> u64 {
        let Some((oldest, _)) = self.readers.first_key_value() else { return u64::MAX };
        // An id begins with the time of its submission.
        let since_ms = ((oldest.0 >> 80) as u64).saturating_sub(SOURCE_CLOCK_MS);
        self.end_times.newest(|mark| mark.wall_ms < since_ms).map_or(0, |mark| mark.number)
    }

    /// The steps of all runs, for a snapshot.
    pub(crate) fn all_steps(&self) -> impl Iterator<Item = (JobId, Vec<StepRecord>)> + '_ {
        self.batches
            .in_order()
            .filter(|record| !record.steps.is_empty())
            .map(|record| (record.id, record.steps.clone()))
    }

    /// Restores them. Returns false if a run is unknown, or comes twice.
    pub(crate) fn restore_steps(&mut self, runs: Vec<(JobId, Vec<StepRecord>)>) -> bool {
        runs.into_iter().all(|(id, steps)| {
            self.batches.change(id, |record| core::mem::replace(&mut record.steps, steps).is_empty())
                == Some(true)
        })
    }

    /// Asserts that readers and the jobs of steps are counted correctly.
    pub(super) fn check_pipelines(&self) {
        let (mut readers, mut open) = (BTreeMap::new(), BTreeMap::new());
        for (_, stored) in self.jobs.iter().filter(|(_, stored)| !stored.state().is_terminal()) {
            let spec = stored.spec();
            oldest_source(spec).into_iter().for_each(|oldest| *readers.entry(oldest).or_default() += 1);
            if let Some((batch, step)) = spec.extensions.batch.zip(spec.extensions.step.as_ref()) {
                *open.entry((batch, step.position)).or_default() += 1;
            }
        }
        assert!(readers == *self.readers, "readers match the open jobs");
        for record in self.batches.in_order().filter(|record| !record.steps.is_empty()) {
            let fits = |(position, step): (usize, &StepRecord)| {
                step.counts.open == open.get(&(record.id, position)).copied().unwrap_or(0)
            };
            let items: u32 = record.steps.iter().map(|step| step.counts.items()).sum();
            assert!(
                items == record.counts.items() && record.steps.iter().enumerate().all(fits),
                "batch_counts: the steps of {record:?}"
            );
        }
    }
}

fn oldest_source(job: &JobSpec) -> Option<JobId> {
    job.extensions.sources().map(|(id, _)| id).chain(job.extensions.step.as_ref().map(|step| step.run)).min()
}
