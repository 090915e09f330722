//! The leader's part of schedules: it notices that slots are due and proposes to settle their span. Applying that decides.
//!
//! Nothing is written while nothing is due. The leader computes the next slot of each schedule itself, and looks again after a
//! day: zone data may change meanwhile.

use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;

use protocol::level::CORRECTION_LEVEL;
use protocol::limits::{CAUGHT_UP_SLOTS, COUNTED_SLOTS, FIRED_SLOTS, SLOT_LATE_MS, WAITING_SLOTS};
use protocol::{AttemptRef, CatchUp, Command, Fire, JobId, Overlap, Schedule, schedule};

use crate::leader::Master;
use crate::leader::delayed_jobs::TimeIndex;
use crate::ledger::Ledger;
use crate::limits::{
    CALENDAR_STEPS, CLOCK_STEP_WAIT_MS, REPEAT_MS, SCHEDULE_AHEAD_MS, SCHEDULE_CHECK_MS, SCHEDULE_STEPS,
};

/// Computes the slots of schedules, from cron text and time zone. All times are in milliseconds since 1970.
#[derive(Clone, Copy, Debug)]
pub struct SlotFunctions {
    /// The first slot after a moment. `None`: there is none.
    pub next: fn(&str, &str, u64) -> Option<u64>,
    /// The newest slots after the first moment and up to the second, newest first, but no more than the number.
    pub newest: fn(&str, &str, (u64, u64), usize) -> Vec<u64>,
}

impl SlotFunctions {
    /// No schedule is ever due.
    #[must_use]
    pub fn never() -> Self {
        Self { next: |_, _, _| None, newest: |_, _, _, _| Vec::new() }
    }
}

/// When the leader looks at each schedule again.
#[derive(Clone, Debug, Default)]
pub(crate) struct DueSlots {
    /// The next slots, in calendar time.
    slots: TimeIndex<String>,
    /// Times to look at a schedule in any case, in cluster time.
    checks: TimeIndex<String>,
}

impl DueSlots {
    /// Looks at a schedule in the next tick.
    pub(crate) fn wake(&mut self, name: &str) {
        self.checks.set(name.to_string(), Some(0));
    }
}

impl Master {
    /// Proposes to settle what is due by calendar time, for a limited number of schedules a tick.
    pub(crate) fn propose_slots(&mut self, ledger: &Ledger, wall_ms: u64) {
        if self.early_quotas(ledger).is_some() {
            return;
        }
        let now_ms = self.now_ms;
        if self.calendar.take_step() {
            ledger.schedules().iter().for_each(|schedule| self.due_slots.wake(&schedule.spec.name));
        }
        let mut steps = CALENDAR_STEPS;
        while steps > 0 {
            let due = self.due_slots.checks.pop(now_ms).or_else(|| self.due_slots.slots.pop(wall_ms));
            let Some(name) = due else { break };
            steps = steps.saturating_sub(SCHEDULE_STEPS);
            // A pause ends with a fact, which wakes the schedule.
            let Some(schedule) = ledger.schedule(&name).filter(|schedule| !schedule.paused) else {
                self.propose_pause_end(ledger, name, wall_ms);
                continue;
            };
            let is_ahead_of = |wall_ms: u64| schedule.settled_ms > wall_ms.saturating_add(SCHEDULE_AHEAD_MS);
            let is_ahead = ledger.level() >= CORRECTION_LEVEL && is_ahead_of(wall_ms);
            let (command, next_ms) = match self.waiting_slot(ledger, schedule) {
                Some(fire) => (Some(fire), None),
                None if is_ahead => {
                    let is_sure =
                        self.calendar.is_steady(now_ms) && self.majority_wall_ms().is_some_and(is_ahead_of);
                    (is_sure.then(|| fire(schedule, wall_ms, Vec::new(), 0)), None)
                }
                None => self.due_span(schedule, wall_ms, &mut steps),
            };
            let pause_ms = match &command {
                None if is_ahead => CLOCK_STEP_WAIT_MS,
                // If the command does nothing, because the queue is full or the schedule has changed, the leader asks again.
                Some(_) => REPEAT_MS,
                None if schedule.waiting.is_empty() => SCHEDULE_CHECK_MS,
                None if ledger.open_job_of(schedule).is_some() => REPEAT_MS,
                // Only a worker's report is missing, which wakes no schedule. Looks again in the next tick.
                None => 1,
            };
            self.due_slots.slots.set(name.clone(), next_ms);
            self.due_slots.checks.set(name, Some(now_ms + pause_ms));
            command.into_iter().for_each(|fire| self.push(Command::Fire(fire)));
        }
    }

    /// Proposes the end of a pause whose time is over, or looks at it again then. Forgets other paused schedules, and removed ones.
    fn propose_pause_end(&mut self, ledger: &Ledger, name: String, wall_ms: u64) {
        let schedule = ledger.schedule(&name);
        let until_ms = schedule.and_then(|schedule| schedule.paused_until_ms);
        let over = schedule.filter(|_| until_ms.is_some_and(|until_ms| until_ms <= wall_ms));
        let end =
            over.and_then(|schedule| Some(fire(schedule, schedule.settled_by_pause_ms()?, Vec::new(), 0)));
        self.due_slots.slots.set(name.clone(), until_ms.filter(|_| end.is_none()));
        // If the command does nothing, the leader asks again.
        self.due_slots.checks.set(name, end.is_some().then_some(self.now_ms + REPEAT_MS));
        end.into_iter().for_each(|fire| self.push(Command::Fire(fire)));
    }

    /// Looks at the schedule of an ended job in the next tick, if a slot waits for that job.
    pub(crate) fn wake_schedule_of(&mut self, ledger: &Ledger, job: JobId) {
        let name = ledger.spec(job).and_then(|spec| spec.labels.get(schedule::LABEL));
        let schedule = name.and_then(|name| ledger.schedule(name));
        let is_awaited = |schedule: &&Arc<Schedule>| {
            !schedule.waiting.is_empty()
                && schedule.last_job == Some(job)
                && ledger.open_job_of(schedule).is_none()
        };
        if let Some(schedule) = schedule.filter(is_awaited) {
            self.due_slots.wake(&schedule.spec.name);
        }
    }

    /// Gives the first waiting slot its job, if the previous job has ended and no worker runs it any more.
    fn waiting_slot(&self, ledger: &Ledger, schedule: &Schedule) -> Option<Fire> {
        schedule.waiting.first()?;
        let is_free = ledger.open_job_of(schedule).is_none()
            && schedule
                .last_job
                .is_none_or(|job| !ledger.jobs_of_slot(job).into_iter().any(|job| self.is_held(ledger, job)));
        is_free.then(|| fire(schedule, schedule.settled_ms, Vec::new(), 0))
    }

    /// Returns true while a live worker may run an attempt of this job.
    fn is_held(&self, ledger: &Ledger, job: JobId) -> bool {
        let attempts = ledger.changed_job(job).map_or(&[][..], |known| &known.attempts);
        attempts.iter().any(|attempt| {
            let Some(peer) = self.peers.get(&attempt.node) else { return false };
            let attempt_ref = AttemptRef { job, attempt: attempt.number };
            let may_run = !peer.reported || peer.slots().contains_key(&attempt_ref);
            peer.status.alive && peer.boot == attempt.boot && may_run
        })
    }

    /// The span that is due, or else the time of the next slot. Uses up `steps` for each slot that the calendar computes.
    fn due_span(&self, schedule: &Schedule, wall_ms: u64, steps: &mut usize) -> (Option<Fire>, Option<u64>) {
        let spec = &schedule.spec;
        let room = match spec.overlap {
            Overlap::Queue => WAITING_SLOTS.saturating_sub(schedule.waiting.len()),
            Overlap::Skip | Overlap::Replace => FIRED_SLOTS,
        };
        if room == 0 {
            return (None, None);
        }
        let calendar = self.settings.calendar;
        let span = (schedule.settled_ms, wall_ms);
        let due = (calendar.newest)(&spec.cron, &spec.timezone, span, COUNTED_SLOTS);
        *steps = steps.saturating_sub(due.len());
        let Some(newest_ms) = due.first().copied() else {
            let after_ms = wall_ms.max(schedule.settled_ms);
            return (None, (calendar.next)(&spec.cron, &spec.timezone, after_ms));
        };
        let is_late = wall_ms.saturating_sub(newest_ms) > SLOT_LATE_MS;
        let caught_up = match spec.catch_up {
            CatchUp::None => usize::from(!is_late),
            CatchUp::Last => 1,
            CatchUp::All => due.len().min(CAUGHT_UP_SLOTS),
        };
        let missed = (due.len() - caught_up) as u64;
        let slots: Vec<u64> = due[..caught_up].iter().rev().take(room.min(FIRED_SLOTS)).copied().collect();
        let upto_ms = slots.last().copied().unwrap_or(newest_ms);
        (Some(fire(schedule, upto_ms, slots, missed)), None)
    }
}

fn fire(schedule: &Schedule, upto_ms: u64, slots: Vec<u64>, missed: u64) -> Fire {
    let (name, change) = (schedule.spec.name.clone(), schedule.change);
    Fire { name, change, after_ms: schedule.settled_ms, upto_ms, slots, missed }
}
