//! The schedules in the ledger.

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use protocol::limits::{SUBMITTER_SCHEDULES, SUBMITTER_SCHEDULES_BYTES, WAITING_SLOTS};
use protocol::people::OWN_LEVEL;
use protocol::quota::shown;
use protocol::schedule::OWNER_LEVEL;
use protocol::{JobId, JobState, Quota, Schedule, ScheduleSpec};
use text::{count, exact_size};

use crate::ledger::Ledger;
use crate::ledger::sharded_map::ShardedMap;

/// All schedules, by name.
#[derive(Clone, Debug, Default)]
pub(crate) struct Schedules {
    by_name: ShardedMap<String, Arc<Schedule>>,
    /// Approximate size of all schedules.
    bytes: u64,
}

impl Schedules {
    pub(crate) fn get(&self, name: &str) -> Option<&Arc<Schedule>> {
        self.by_name.get(&String::from(name))
    }

    /// Adds a schedule, or replaces the one with its name.
    pub(crate) fn insert(&mut self, schedule: Schedule) {
        self.remove(&schedule.spec.name);
        self.bytes += schedule.spec.weight_bytes();
        self.by_name.insert(schedule.spec.name.clone(), Arc::new(schedule));
    }

    /// Removes a schedule. Returns false if there is none with this name.
    pub(crate) fn remove(&mut self, name: &str) -> bool {
        let removed = self.by_name.remove(&String::from(name));
        self.bytes -= removed.as_ref().map_or(0, |schedule| schedule.spec.weight_bytes());
        removed.is_some()
    }

    /// Returns the state of a schedule for writing. Its definition must stay.
    pub(crate) fn get_mut(&mut self, name: &str) -> Option<&mut Schedule> {
        self.by_name.get_mut(&String::from(name)).map(Arc::make_mut)
    }

    /// Adds a schedule from a snapshot. Returns false if its name is taken.
    pub(crate) fn restore(&mut self, schedule: Arc<Schedule>) -> bool {
        let is_new = self.get(&schedule.spec.name).is_none();
        self.insert(Arc::unwrap_or_clone(schedule));
        is_new
    }

    /// Adds the ends of pauses from a snapshot. Returns false if one names no paused schedule, or comes twice.
    pub(crate) fn restore_pause_ends(&mut self, ends: Vec<(String, u64)>) -> bool {
        ends.into_iter().all(|(name, until_ms)| {
            let paused = self.get_mut(&name).filter(|schedule| schedule.paused);
            paused.is_some_and(|schedule| schedule.paused_until_ms.replace(until_ms).is_none())
        })
    }

    pub(crate) fn len(&self) -> usize {
        self.by_name.len()
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Asserts that sizes and limits are right.
    pub(crate) fn check(&self) {
        let bytes: u64 = self.by_name.iter().map(|(_, schedule)| schedule.spec.weight_bytes()).sum();
        assert!(bytes == self.bytes, "bytes match the schedules");
        for (name, schedule) in self.by_name.iter() {
            assert!(*name == schedule.spec.name, "a schedule is found by its name");
            assert!(schedule.waiting.len() <= WAITING_SLOTS, "{name} has too many waiting slots");
            assert!(schedule.waiting.is_sorted(), "the slots of {name} wait in order");
            assert!(
                schedule.paused || schedule.paused_until_ms.is_none(),
                "only a pause of {name} has an end"
            );
        }
    }
}

impl Ledger {
    /// A schedule by its name.
    #[must_use]
    pub fn schedule(&self, name: &str) -> Option<&Arc<Schedule>> {
        self.schedules.get(name)
    }

    /// All schedules, sorted by name.
    #[must_use]
    pub fn schedules(&self) -> Vec<&Arc<Schedule>> {
        let mut all: Vec<_> = self.schedules.by_name.iter().map(|(_, schedule)| schedule).collect();
        all.sort_unstable_by(|one, other| one.spec.name.cmp(&other.spec.name));
        all
    }

    /// The definition with the isolation that the role of its submitter demands. `None` if it lacks none. Accounts take its place.
    pub(crate) fn with_isolation(&self, spec: &ScheduleSpec) -> Option<Arc<ScheduleSpec>> {
        let must_isolate =
            self.level >= OWN_LEVEL && !self.accounts.is_on && self.has_role_own(&spec.job.submitter);
        if !must_isolate || !spec.jobs().iter().any(|job| job.lacks_isolation()) {
            return None;
        }
        let mut isolated = spec.clone();
        for job in isolated.jobs_mut() {
            Arc::make_mut(job).isolate();
        }
        Some(Arc::new(isolated))
    }

    /// Says why a submitter with limits or the role `own` has no room for this definition.
    pub(crate) fn share_excess(&self, spec: &ScheduleSpec) -> Option<String> {
        let owner = spec.turn();
        let is_own = self.has_role_own(&spec.job.submitter) || self.is_own_by_default(&spec.job.submitter);
        let is_bounded = *self.quotas.of(owner) != Quota::default() || is_own;
        if self.level < OWNER_LEVEL || !is_bounded {
            return None;
        }
        let replaced = self.schedule(&spec.name).filter(|known| known.spec.turn() == owner);
        // Whoever has more from earlier times can still change it.
        if replaced.is_some_and(|known| spec.job.weight_bytes() <= known.spec.job.weight_bytes()) {
            return None;
        }
        let (mut schedules, mut bytes) = (1, spec.weight_bytes());
        for (name, other) in self.schedules.by_name.iter() {
            if other.spec.turn() == owner && *name != spec.name {
                schedules += 1;
                bytes += other.spec.weight_bytes();
            }
        }
        let owner = shown(owner);
        if replaced.is_none() && schedules > SUBMITTER_SCHEDULES {
            let most = count(SUBMITTER_SCHEDULES as u64);
            return Some(format!("the limit for {owner} is {most} schedules; remove one first"));
        }
        if bytes > SUBMITTER_SCHEDULES_BYTES {
            let most = exact_size(SUBMITTER_SCHEDULES_BYTES);
            return Some(format!(
                "the schedules of {owner} together have at most {most}; remove one, or keep large payloads in files"
            ));
        }
        None
    }

    /// The pauses that end by themselves, with the names of their schedules, sorted by name.
    pub(crate) fn pause_ends(&self) -> impl Iterator<Item = (String, u64)> + '_ {
        let end = |schedule: &Arc<Schedule>| Some((schedule.spec.name.clone(), schedule.paused_until_ms?));
        self.schedules().into_iter().filter_map(end)
    }

    /// The job of a slot, or all that may be open in the run that began with it.
    #[must_use]
    pub fn jobs_of_slot(&self, job: JobId) -> Vec<JobId> {
        self.run_of(job).map_or_else(|| alloc::vec![job], |run| run.newest_jobs().collect())
    }

    /// The newest job of a schedule that later slots must not overlap, unless it has ended.
    pub fn open_job_of(&self, schedule: &Schedule) -> Option<JobId> {
        schedule.last_job.filter(|job| self.is_open_run(*job))
    }

    /// Whether the job of a slot, or the run that began with it, has not ended.
    #[must_use]
    pub fn is_open_run(&self, job: JobId) -> bool {
        match self.run_of(job) {
            Some(run) => run.end().is_none(),
            None => self.state(job).is_some_and(|state| !JobState::is_terminal(state)),
        }
    }
}
