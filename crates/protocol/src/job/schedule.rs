//! Schedules: jobs that the cluster makes at the times of a cron expression, each time once.
//!
//! A *slot* is a moment that the cron text names. A span of time is *settled* once: by the same command that accepts the jobs of
//! its slots. So no slot is used twice, whatever happens to leaders and clocks. A schedule is stored in the log and in
//! snapshots, so these types must not change, and new variants are added at the end.

use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::ids::JobId;
use crate::job::JobSpec;
use crate::limits::{LABELS, RECENT_SLOTS, WAITING_SLOTS};
use crate::pipeline::Pipeline;
use text::text_of_time;

/// The label that names the schedule of a job.
pub const LABEL: &str = "schedule";
/// The label that names who has started a job of a schedule by hand: the name of the token, or else the user. It is empty if neither
/// is known.
pub const STARTED_BY_LABEL: &str = "understudy.started_by";
/// The environment variable with the slot of a job.
pub const TIME_VARIABLE: &str = "UNDERSTUDY_TIME";

/// The level of the cluster from which on the retry of a schedule's job takes the place of that job ([`crate::level`]).
pub const RETRY_LEVEL: u16 = 2;

/// The level of the cluster from which on a pause can have an end ([`ScheduleOrder::PauseUntil`]).
pub const PAUSE_END_LEVEL: u16 = 2;

/// From this level on, a submitter with limits or the role `own` gets only a share of all schedules, and only a retry of the same
/// submitter takes the place of a schedule's job.
pub const OWNER_LEVEL: u16 = 4;

/// The level of the cluster from which on a run by hand records who has started it ([`ScheduleOrder::RunBy`]).
pub const STARTED_BY_LEVEL: u16 = 5;

/// A schedule as a user defines it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleSpec {
    /// The name, unique in the cluster.
    pub name: String,
    /// When it is due. Only leaders and gateways read this text.
    pub cron: String,
    /// The time zone of `cron`.
    pub timezone: String,
    /// What happens to a slot while the previous job is still open.
    pub overlap: Overlap,
    /// What happens to slots that passed while no job could be made.
    pub catch_up: CatchUp,
    /// The job of each slot, without label and variable of the schedule.
    pub job: Arc<JobSpec>,
}

/// What happens to a slot while the previous job is still open.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Overlap {
    /// It gets no job.
    #[default]
    Skip,
    /// Its job is made after that one has ended.
    Queue,
    /// That job is cancelled, and the slot gets its own once no worker runs the old one.
    Replace,
}

/// What happens to slots that passed while no job could be made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum CatchUp {
    /// None gets a job, except the newest if it is at most [`crate::limits::SLOT_LATE_MS`] old.
    None,
    /// The newest gets a job.
    #[default]
    Last,
    /// Each gets a job, oldest first.
    All,
}

impl Overlap {
    /// All values, with the names that users write.
    pub const NAMES: [(&str, Self); 3] =
        [("skip", Self::Skip), ("queue", Self::Queue), ("replace", Self::Replace)];

    /// The name that users write.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Skip => "skip",
            Self::Queue => "queue",
            Self::Replace => "replace",
        }
    }
}

impl CatchUp {
    /// All values, with the names that users write.
    pub const NAMES: [(&str, Self); 3] = [("none", Self::None), ("last", Self::Last), ("all", Self::All)];

    /// The name that users write.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Last => "last",
            Self::All => "all",
        }
    }
}

/// A change of a schedule that a user asks for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScheduleOrder {
    /// Makes a schedule, or changes the one with this name.
    Put {
        /// The schedule.
        schedule: Arc<ScheduleSpec>,
        /// Whether the name must be free.
        is_new: bool,
        /// SHA-256 of the request and its idempotency key. The request may be repeated.
        request: Option<[u8; 32]>,
    },
    /// Makes no further jobs until `Resume`.
    Pause {
        /// The schedule.
        name: String,
    },
    /// Ends a pause. Slots within the pause get no job.
    Resume {
        /// The schedule.
        name: String,
    },
    /// Removes the schedule. Its jobs stay.
    Remove {
        /// The schedule.
        name: String,
    },
    /// Makes a job now, whether the schedule is paused or its previous job is open.
    Run {
        /// The schedule.
        name: String,
        /// The id of the job, chosen by the gateway.
        job: JobId,
        /// The user's idempotency key.
        key: Option<String>,
        /// SHA-256 of the request.
        fingerprint: [u8; 32],
    },
    /// Like `Pause`, but the pause ends by itself. Also changes the end of a pause that has begun.
    PauseUntil {
        /// The schedule.
        name: String,
        /// The end, in milliseconds since 1970. A slot at this moment gets its job.
        until_ms: u64,
    },
    /// Like `Run`, and the jobs get [`STARTED_BY_LABEL`].
    RunBy {
        /// The schedule.
        name: String,
        /// The id of the job, chosen by the gateway.
        job: JobId,
        /// The user's idempotency key.
        key: Option<String>,
        /// SHA-256 of the request.
        fingerprint: [u8; 32],
        /// The value of the label.
        started_by: String,
    },
}

impl ScheduleOrder {
    /// The schedule that this is about.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Put { schedule, .. } => &schedule.name,
            Self::Pause { name }
            | Self::PauseUntil { name, .. }
            | Self::Resume { name }
            | Self::Remove { name }
            | Self::Run { name, .. }
            | Self::RunBy { name, .. } => name,
        }
    }

    /// The job that this makes.
    #[must_use]
    pub fn job(&self) -> Option<JobId> {
        match self {
            Self::Run { job, .. } | Self::RunBy { job, .. } => Some(*job),
            _ => None,
        }
    }

    /// Approximate size in memory and in the log.
    #[must_use]
    pub fn weight_bytes(&self) -> u64 {
        match self {
            Self::Put { schedule, .. } => schedule.weight_bytes(),
            Self::Run { name, key, .. } => 256 + (name.len() + key.as_ref().map_or(0, String::len)) as u64,
            Self::RunBy { name, key, started_by, .. } => {
                256 + (name.len() + key.as_ref().map_or(0, String::len) + started_by.len()) as u64
            }
            Self::Pause { name }
            | Self::PauseUntil { name, .. }
            | Self::Resume { name }
            | Self::Remove { name } => 256 + name.len() as u64,
        }
    }
}

impl JobSpec {
    /// The name of the schedule that made this job, or the one that it repeats.
    #[must_use]
    pub fn schedule(&self) -> Option<&str> {
        // Users can give a job the label alone, to find it beside those of the schedule.
        let name = self
            .labels
            .get(LABEL)
            .filter(|_| self.env.contains_key(TIME_VARIABLE) || self.extensions.step.is_some());
        name.map(String::as_str)
    }

    /// Records who has started this job of a schedule by hand, if its labels leave room for that and for the item of a step.
    pub fn set_started_by(&mut self, name: &str) {
        if self.labels.len() + 1 < LABELS {
            self.labels.insert(STARTED_BY_LABEL.to_string(), name.to_string());
        }
    }
}

impl ScheduleSpec {
    /// Approximate size in memory, with the slots that the ledger keeps.
    #[must_use]
    pub fn weight_bytes(&self) -> u64 {
        let slots = size_of::<Schedule>() + RECENT_SLOTS * size_of::<RecentSlot>() + WAITING_SLOTS * 8;
        (self.name.len() + self.cron.len() + self.timezone.len() + slots) as u64 + self.job.weight_bytes()
    }

    /// A job or step with label and variable of the slot at `at_ms`.
    #[must_use]
    pub fn for_slot(&self, job: &JobSpec, at_ms: u64) -> JobSpec {
        let mut job = job.clone();
        job.labels.insert(LABEL.to_string(), self.name.clone());
        // With the time, a step would never be the same as in an earlier run.
        if job.extensions.step.is_none() || job.extensions.cache.is_none() {
            job.env.insert(TIME_VARIABLE.to_string(), text_of_time(at_ms));
        }
        job
    }

    /// The pipeline that each slot runs, if there is one. Then `job` only holds its steps, webhooks and submitter, and the job of a slot
    /// is that of the first step.
    #[must_use]
    pub fn pipeline(&self) -> Option<Pipeline> {
        let (steps, webhooks) = (&self.job.extensions.steps, &self.job.extensions.webhooks);
        (!steps.is_empty()).then(|| Pipeline {
            name: self.name.clone(),
            steps: steps.clone(),
            webhooks: webhooks.clone(),
        })
    }

    /// The job, or the steps of the pipeline.
    #[must_use]
    pub fn jobs(&self) -> &[Arc<JobSpec>] {
        if self.job.extensions.steps.is_empty() {
            core::slice::from_ref(&self.job)
        } else {
            &self.job.extensions.steps
        }
    }

    /// Whose [limits](crate::quota) count for it.
    #[must_use]
    pub fn turn(&self) -> &str {
        self.jobs().first().map_or("", |job| job.turn())
    }

    /// The same jobs as [`Self::jobs`], for changes.
    pub fn jobs_mut(&mut self) -> &mut [Arc<JobSpec>] {
        if self.job.extensions.steps.is_empty() {
            core::slice::from_mut(&mut self.job)
        } else {
            &mut Arc::make_mut(&mut self.job).extensions.steps
        }
    }
}

/// A schedule in the ledger. Times are calendar time, in milliseconds since 1970.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    /// What the user defined.
    pub spec: Arc<ScheduleSpec>,
    /// The request that made it ([`ScheduleOrder::Put`]), unless it has changed since.
    pub request: Option<[u8; 32]>,
    /// Index of the log entry that made, changed, paused or resumed it last.
    pub change: u64,
    /// Whether it makes no jobs.
    pub paused: bool,
    /// Slots up to this time are settled.
    pub settled_ms: u64,
    /// Settled slots that get a job after `last_job`, oldest first. At most [`WAITING_SLOTS`].
    pub waiting: Vec<u64>,
    /// The newest job that later slots must not overlap: that of a slot, its retry, or one that a user made by hand.
    pub last_job: Option<JobId>,
    /// Number of slots that passed without a job because none could be made.
    pub missed: u64,
    /// The newest slots, oldest first. At most [`RECENT_SLOTS`].
    pub recent: Vec<RecentSlot>,
    /// When the pause ends by itself. Snapshots have it in a piece of its own, so that a schedule keeps the bytes of level 1.
    #[serde(skip)]
    pub paused_until_ms: Option<u64>,
}

/// A slot, and what became of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecentSlot {
    /// The slot, or the time of a job that a user made by hand.
    pub at_ms: u64,
    /// What became of it.
    pub outcome: SlotOutcome,
}

/// What became of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SlotOutcome {
    /// It has this job.
    Job(JobId),
    /// A user made this job by hand. There is no such slot.
    ByHand(JobId),
    /// It gets a job when this one has ended.
    Waits(JobId),
    /// It got no job, because this one was still open.
    Overlapped(JobId),
    /// It waited for the previous job until a later slot replaced it, or the schedule was paused or changed.
    Dropped,
    /// This many slots before the next one in the list, or up to this time, passed without a job. Counted up to
    /// [`crate::limits::COUNTED_SLOTS`].
    Missed(u64),
}

impl SlotOutcome {
    /// The job that was made.
    #[must_use]
    pub fn job(self) -> Option<JobId> {
        match self {
            Self::Job(job) | Self::ByHand(job) => Some(job),
            Self::Waits(_) | Self::Overlapped(_) | Self::Dropped | Self::Missed(_) => None,
        }
    }
}

impl Schedule {
    /// A new schedule without slots.
    #[must_use]
    pub fn new(spec: Arc<ScheduleSpec>, request: Option<[u8; 32]>, change: u64, settled_ms: u64) -> Self {
        Self {
            spec,
            request,
            change,
            paused: false,
            settled_ms,
            waiting: Vec::new(),
            last_job: None,
            missed: 0,
            recent: Vec::new(),
            paused_until_ms: None,
        }
    }

    /// The time up to which slots are settled when the pause has ended by itself. `None` if there is no such pause.
    #[must_use]
    pub fn settled_by_pause_ms(&self) -> Option<u64> {
        self.paused_until_ms.map(|until_ms| until_ms.saturating_sub(1).max(self.settled_ms))
    }

    /// The id of a slot's job. It starts with the slot's time, like any other id with its time.
    #[must_use]
    pub fn job_id(&self, at_ms: u64) -> JobId {
        let mut hash = Sha256::new();
        hash.update(self.change.to_be_bytes());
        hash.update(at_ms.to_be_bytes());
        hash.update(self.spec.name.as_bytes());
        let hash = hash.finalize();
        let low = hash.iter().take(10).fold(0_u128, |low, byte| low << 8 | u128::from(*byte));
        JobId(u128::from(at_ms) << 80 | low)
    }

    /// Adds what became of a slot. It replaces what was known of the same slot.
    pub fn add_recent(&mut self, slot: RecentSlot) {
        if let SlotOutcome::Missed(slots) = slot.outcome {
            self.missed = self.missed.saturating_add(slots);
        }
        let waited =
            |known: &RecentSlot| known.at_ms == slot.at_ms && matches!(known.outcome, SlotOutcome::Waits(_));
        match self.recent.iter_mut().find(|known| waited(known)) {
            Some(known) => *known = slot,
            None => {
                if self.recent.len() >= RECENT_SLOTS {
                    self.recent.remove(0);
                }
                self.recent.push(slot);
            }
        }
    }
}

/// How a schedule was changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScheduleChange {
    /// It is new.
    Made,
    /// It has another definition.
    Changed,
    /// It makes no jobs.
    Paused,
    /// It makes jobs again.
    Resumed,
    /// It is gone.
    Removed,
    /// Nobody changed it: it was used while a clock was ahead, and begins anew at the right time.
    Corrected,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::submit;

    fn schedule() -> Schedule {
        let spec = ScheduleSpec {
            name: "backup".to_string(),
            cron: "30 2 * * *".to_string(),
            timezone: "UTC".to_string(),
            overlap: Overlap::Skip,
            catch_up: CatchUp::Last,
            job: Arc::new(submit::defaults("echo")),
        };
        Schedule::new(Arc::new(spec), None, 7, 0)
    }

    #[test]
    fn a_slot_has_its_own_job_id_until_the_schedule_changes() {
        let (slot, schedule) = (1_803_868_200_000, schedule());
        let changed = Schedule { change: 8, ..schedule.clone() };
        assert_eq!(schedule.job_id(slot), schedule.job_id(slot));
        assert_eq!((schedule.job_id(slot).0 >> 80) as u64, slot);
        assert_ne!(schedule.job_id(slot).0 as u64, schedule.job_id(slot + 1).0 as u64);
        assert_ne!(schedule.job_id(slot), changed.job_id(slot));
    }

    #[test]
    fn a_job_names_its_schedule_and_its_slot() {
        let job = schedule().spec.for_slot(&schedule().spec.job, 1_803_868_200_000);
        assert_eq!(job.labels[LABEL], "backup");
        assert_eq!(job.env[TIME_VARIABLE], "2027-03-01T02:30:00Z");
        assert_eq!(job.schedule(), Some("backup"));
        assert_eq!(JobSpec { env: Default::default(), ..job }.schedule(), None);
    }

    #[test]
    fn a_slot_that_waited_is_listed_once() {
        let (mut schedule, job) = (schedule(), JobId(5));
        let slot = |at_ms, outcome| RecentSlot { at_ms, outcome };
        schedule.add_recent(slot(1, SlotOutcome::Waits(job)));
        schedule.add_recent(slot(2, SlotOutcome::Waits(job)));
        schedule.add_recent(slot(1, SlotOutcome::Job(JobId(6))));
        assert_eq!(schedule.recent, [slot(1, SlotOutcome::Job(JobId(6))), slot(2, SlotOutcome::Waits(job))]);
        for at_ms in 3..100 {
            schedule.add_recent(slot(at_ms, SlotOutcome::Missed(2)));
        }
        assert_eq!((schedule.recent.len(), schedule.missed), (RECENT_SLOTS, 2 * 97));
        assert_eq!(schedule.recent.last(), Some(&slot(99, SlotOutcome::Missed(2))));
    }
}
