//! Changes of schedules, and the jobs that they make. A span of time is settled by the command that accepts the jobs of its slots.
//! So a second command for the same span finds it settled and does nothing.

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use protocol::level::CORRECTION_LEVEL;
use protocol::limits::{SCHEDULES, SCHEDULES_BYTES, WAITING_SLOTS};
use protocol::{
    Answer, FactKind, Fire, ForwardId, JobId, JobSpec, Mutant, NodeId, Overlap, RecentSlot, Refusal,
    Schedule, ScheduleChange, ScheduleOrder, ScheduleSpec, SlotOutcome, schedule,
};

use super::EntryApplier;

/// Stands for the gateway of a job that a schedule made.
const NO_GATEWAY: NodeId = NodeId(0);

impl EntryApplier<'_> {
    /// Executes a user's order. Like a submission, a repeated request gets the recorded answer.
    pub(super) fn apply_order(&mut self, order: &ScheduleOrder, origin: &ForwardId) {
        let jobs = order.job().map_or((JobId(0), 0), |job| (job, 1));
        self.decide_once(origin, jobs, |this| {
            this.execute_order(order, origin).unwrap_or_else(Answer::Refused)
        });
    }

    fn execute_order(&mut self, order: &ScheduleOrder, origin: &ForwardId) -> Result<Answer, Refusal> {
        let name = order.name();
        match order {
            ScheduleOrder::Put { schedule, is_new, request } => {
                self.put_schedule(schedule, *is_new, *request)?;
            }
            ScheduleOrder::Pause { .. } => self.pause_schedule(name, true, None)?,
            ScheduleOrder::PauseUntil { until_ms, .. } => self.pause_schedule(name, true, Some(*until_ms))?,
            ScheduleOrder::Resume { .. } => self.pause_schedule(name, false, None)?,
            ScheduleOrder::Remove { .. } => {
                if !self.ledger.schedules.remove(name) {
                    return Err(Refusal::NotFound);
                }
                self.schedule_changed(name, ScheduleChange::Removed);
            }
            ScheduleOrder::Run { job, key, fingerprint, .. } => {
                return self.run_schedule(name, *job, (key.as_deref(), fingerprint), None, origin);
            }
            ScheduleOrder::RunBy { job, key, fingerprint, started_by, .. } => {
                let started_by = Some(started_by.as_str());
                return self.run_schedule(name, *job, (key.as_deref(), fingerprint), started_by, origin);
            }
        }
        Ok(Answer::Done)
    }

    fn schedule_changed(&mut self, name: &str, change: ScheduleChange) {
        self.add_fact(FactKind::ScheduleChanged { name: String::from(name), change });
    }

    /// Makes a schedule or replaces its definition. Slots before this entry get no job, even if the earlier definition had them.
    fn put_schedule(
        &mut self,
        spec: &Arc<ScheduleSpec>,
        is_new: bool,
        request: Option<[u8; 32]>,
    ) -> Result<(), Refusal> {
        // The gateway may not have heard of a new role yet.
        let isolated = self.ledger.with_isolation(spec);
        let spec = isolated.as_ref().unwrap_or(spec);
        let schedules = &self.ledger.schedules;
        let known = schedules.get(&spec.name).cloned();
        if let Some(known) = known.as_ref().filter(|_| is_new) {
            let is_repeated = request.is_some() && known.request == request;
            return if is_repeated { Ok(()) } else { Err(Refusal::NameTaken { name: spec.name.clone() }) };
        }
        if known.as_ref().is_some_and(|known| known.spec == *spec) {
            return Ok(());
        }
        if let Some(why) = self.ledger.quota_excess(spec.jobs()) {
            return Err(Refusal::Impossible(why));
        }
        if let Some(why) = self.ledger.share_excess(spec) {
            return Err(Refusal::Impossible(why));
        }
        let bytes_before = known.as_ref().map_or(0, |known| known.spec.weight_bytes());
        if known.is_none() && schedules.len() >= SCHEDULES {
            return Err(Refusal::Impossible(format!(
                "there are {SCHEDULES} schedules, which is the limit; remove one first"
            )));
        }
        if schedules.bytes() - bytes_before + spec.weight_bytes() > SCHEDULES_BYTES {
            return Err(Refusal::Impossible(format!(
                "the jobs of all schedules together have at most {SCHEDULES_BYTES} bytes; keep large payloads in files"
            )));
        }
        let (change, settled_ms) = (self.ledger.applied, self.wall_ms);
        match known {
            Some(known) => {
                self.drop_waiting(&spec.name);
                let known = self.ledger.schedules.get(&spec.name).map_or(known, Arc::clone);
                let spec = Arc::clone(spec);
                let changed = Schedule { spec, request: None, change, settled_ms, ..Schedule::clone(&known) };
                self.ledger.schedules.insert(changed);
                self.schedule_changed(&known.spec.name, ScheduleChange::Changed);
            }
            None => {
                self.ledger.schedules.insert(Schedule::new(Arc::clone(spec), request, change, settled_ms));
                self.schedule_changed(&spec.name, ScheduleChange::Made);
            }
        }
        Ok(())
    }

    /// Isolates the schedules of all who have the role `own` now. Unlike a user's change, this loses no slot.
    pub(super) fn isolate_schedules(&mut self) {
        let mut changed = Vec::new();
        for schedule in self.ledger.schedules() {
            if let Some(spec) = self.ledger.with_isolation(&schedule.spec) {
                changed.push(Schedule { spec, ..Schedule::clone(schedule) });
            }
        }
        for schedule in changed {
            self.schedule_changed(&schedule.spec.name, ScheduleChange::Changed);
            self.ledger.schedules.insert(schedule);
        }
    }

    /// Begins or ends a pause. Slots within it are settled without a job and do not count as missed.
    fn pause_schedule(&mut self, name: &str, paused: bool, until_ms: Option<u64>) -> Result<(), Refusal> {
        let schedule = self.ledger.schedules.get(name).ok_or(Refusal::NotFound)?;
        if (schedule.paused, schedule.paused_until_ms) == (paused, until_ms) {
            return Ok(());
        }
        self.drop_waiting(name);
        let (change, settled_ms) = (self.ledger.applied, self.wall_ms);
        if let Some(schedule) = self.ledger.schedules.get_mut(name) {
            (schedule.paused, schedule.change, schedule.settled_ms) = (paused, change, settled_ms);
            schedule.paused_until_ms = until_ms;
        }
        let what = if paused { ScheduleChange::Paused } else { ScheduleChange::Resumed };
        self.schedule_changed(name, what);
        Ok(())
    }

    /// Ends a pause whose time is over. Slots from then on are due as usual, however late this entry is.
    fn end_pause(&mut self, schedule: &Schedule, fire: &Fire) -> Option<()> {
        let Fire { name, upto_ms, slots, missed, .. } = fire;
        let is_over = schedule.paused_until_ms? <= self.wall_ms;
        let is_pause = schedule.settled_by_pause_ms() == Some(*upto_ms) && slots.is_empty() && *missed == 0;
        (is_over && is_pause).then_some(())?;
        let change = self.ledger.applied;
        let schedule = self.ledger.schedules.get_mut(name)?;
        (schedule.paused, schedule.paused_until_ms) = (false, None);
        (schedule.settled_ms, schedule.change) = (*upto_ms, change);
        self.schedule_changed(name, ScheduleChange::Resumed);
        Some(())
    }

    /// Makes a job by hand. It does not care for pause and overlap, but later slots care for it.
    fn run_schedule(
        &mut self,
        name: &str,
        job: JobId,
        (key, fingerprint): (Option<&str>, &[u8; 32]),
        started_by: Option<&str>,
        origin: &ForwardId,
    ) -> Result<Answer, Refusal> {
        let key: Option<Arc<str>> = key.map(Arc::from);
        let repeated = self.repeated_answer(job, key.as_ref(), fingerprint, origin.gateway);
        if let Some(answer) = repeated {
            return Ok(answer);
        }
        let schedule = self.ledger.schedules.get(name).cloned().ok_or(Refusal::NotFound)?;
        if let Some(answer) = self.refusal(1) {
            return Ok(answer);
        }
        if let Some(why) = self.ledger.lack_of_room(schedule.spec.jobs()) {
            return Err(Refusal::Short(why));
        }
        self.start_run(&schedule.spec, (job, self.wall_ms), (key, fingerprint), started_by, origin.gateway);
        self.add_run(&schedule, job);
        self.slot_decided(name, self.wall_ms, SlotOutcome::ByHand(job));
        Ok(Answer::Accepted { job, replayed: false })
    }

    /// Accepts the job of a schedule for a time, or a run of its pipeline that begins with this job.
    fn start_run(
        &mut self,
        schedule: &ScheduleSpec,
        (first, at_ms): (JobId, u64),
        (mut key, fingerprint): (Option<Arc<str>>, &[u8; 32]),
        started_by: Option<&str>,
        gateway: NodeId,
    ) {
        let run = schedule.pipeline().map(|pipeline| pipeline.run(JobId(first.0.wrapping_sub(1))));
        if run.as_ref().is_some_and(|run| self.begin_round(run).is_err()) {
            return;
        }
        let jobs = run.as_ref().map_or(schedule.jobs(), |run| &run.jobs.specs);
        for (id, job) in first.following(jobs.len()).zip(jobs) {
            let mut job = schedule.for_slot(job, at_ms);
            if let Some(name) = started_by {
                job.set_started_by(name);
            }
            self.accept(id, &Arc::new(job), key.take(), fingerprint, gateway);
        }
    }

    /// Lets later slots care for a job that no slot made, unless an earlier job is open.
    fn add_run(&mut self, schedule: &Schedule, job: JobId) {
        if self.ledger.open_job_of(schedule).is_none()
            && let Some(schedule) = self.ledger.schedules.get_mut(&schedule.spec.name)
        {
            schedule.last_job = Some(job);
        }
    }

    /// Lets the retry of a schedule's job take the place of that job, from level 2 of the cluster on.
    pub(super) fn repeat_run(&mut self, id: JobId, spec: &JobSpec) {
        if spec.extensions.retry_of.is_none() || self.ledger.level() < schedule::RETRY_LEVEL {
            return;
        }
        let Some(schedule) = spec.schedule().and_then(|name| self.ledger.schedule(name)).cloned() else {
            return;
        };
        // Anybody can give a job the label and the variable, and would then hold up the schedule of somebody else.
        if self.ledger.level() >= schedule::OWNER_LEVEL && spec.submitter != schedule.spec.job.submitter {
            return;
        }
        let run = spec.extensions.batch.filter(|_| spec.extensions.step.is_some());
        self.add_run(&schedule, run.map_or(id, |run| JobId(run.0.wrapping_add(1))));
    }

    /// Settles a span of time, gives the first waiting slot its job, or ends a pause.
    pub(super) fn fire(&mut self, fire: &Fire) -> Option<()> {
        let Fire { name, change, after_ms, upto_ms, slots, missed } = fire;
        let schedule = Arc::clone(self.ledger.schedules.get(name)?);
        let is_next = schedule.settled_ms == *after_ms;
        let is_next = is_next || self.ledger.breaks(Mutant::FiresAgain);
        (schedule.change == *change && is_next).then_some(())?;
        if schedule.paused {
            return self.end_pause(&schedule, fire);
        }
        if upto_ms < after_ms {
            return self.correct_schedule(fire);
        }
        if after_ms == upto_ms {
            return if slots.is_empty() && *missed == 0 { self.fire_waiting(&schedule) } else { None };
        }
        let is_within = |slot: &u64| after_ms < slot && slot <= upto_ms;
        let is_ordered = slots.iter().all(is_within) && slots.is_sorted_by(|one, next| one < next);
        (after_ms < upto_ms && *upto_ms <= self.wall_ms && is_ordered).then_some(())?;
        let has_room =
            schedule.spec.overlap != Overlap::Queue || schedule.waiting.len() + slots.len() <= WAITING_SLOTS;
        // The first slot may get a job at once. It must not get lost when the queue is full.
        (has_room && (slots.is_empty() || self.may_fire(&schedule))).then_some(())?;
        self.ledger.schedules.get_mut(name)?.settled_ms = *upto_ms;
        if *missed > 0 {
            let at_ms = slots.first().copied().unwrap_or(*upto_ms);
            self.slot_decided(name, at_ms, SlotOutcome::Missed(*missed));
        }
        slots.iter().try_for_each(|slot_ms| self.fire_slot(name, *slot_ms))
    }

    /// Whether the queue and the submitter have room for a slot. Beside an open job of the schedule, the slot makes none yet.
    fn may_fire(&self, schedule: &Schedule) -> bool {
        self.refusal(1).is_none()
            && (self.ledger.lack_of_room(schedule.spec.jobs()).is_none()
                || self.ledger.open_job_of(schedule).is_some())
    }

    /// Lets a schedule begin anew that was used while a clock was ahead. As after any change, its slots get jobs of their own, also
    /// those whose time had come by the wrong clock.
    fn correct_schedule(&mut self, fire: &Fire) -> Option<()> {
        let Fire { name, upto_ms, slots, missed, .. } = fire;
        let is_allowed = self.ledger.level() >= CORRECTION_LEVEL && *upto_ms <= self.wall_ms;
        (is_allowed && slots.is_empty() && *missed == 0).then_some(())?;
        let change = self.ledger.applied;
        let schedule = self.ledger.schedules.get_mut(name)?;
        (schedule.settled_ms, schedule.change) = (*upto_ms, change);
        self.schedule_changed(name, ScheduleChange::Corrected);
        Some(())
    }

    /// Decides about one slot, after those before it.
    fn fire_slot(&mut self, name: &str, slot_ms: u64) -> Option<()> {
        let schedule = Arc::clone(self.ledger.schedules.get(name)?);
        let open_job = self.ledger.open_job_of(&schedule);
        let Some(job) = open_job.or(schedule.last_job.filter(|_| !schedule.waiting.is_empty())) else {
            self.start_slot(&schedule, slot_ms);
            return Some(());
        };
        let outcome = match schedule.spec.overlap {
            Overlap::Skip => SlotOutcome::Overlapped(job),
            Overlap::Queue => SlotOutcome::Waits(job),
            Overlap::Replace => {
                self.drop_waiting(name);
                for job in self.ledger.jobs_of_slot(job) {
                    self.cancel(job);
                }
                SlotOutcome::Waits(job)
            }
        };
        if matches!(outcome, SlotOutcome::Waits(_)) {
            self.ledger.schedules.get_mut(name)?.waiting.push(slot_ms);
        }
        self.slot_decided(name, slot_ms, outcome);
        Some(())
    }

    fn fire_waiting(&mut self, schedule: &Schedule) -> Option<()> {
        let slot_ms = *schedule.waiting.first()?;
        (self.ledger.open_job_of(schedule).is_none() && self.may_fire(schedule)).then_some(())?;
        self.ledger.schedules.get_mut(&schedule.spec.name)?.waiting.remove(0);
        self.start_slot(schedule, slot_ms);
        Some(())
    }

    /// Makes the job of a slot.
    fn start_slot(&mut self, schedule: &Schedule, slot_ms: u64) {
        let name = &schedule.spec.name;
        let id = schedule.job_id(slot_ms);
        let id = if self.ledger.breaks(Mutant::FiresAgain) {
            Schedule { change: self.rev().index << 32 | u64::from(self.rev().n), ..schedule.clone() }
                .job_id(slot_ms)
        } else {
            id
        };
        self.start_run(&schedule.spec, (id, slot_ms), (None, &[0; 32]), None, NO_GATEWAY);
        if let Some(schedule) = self.ledger.schedules.get_mut(name) {
            schedule.last_job = Some(id);
        }
        self.slot_decided(name, slot_ms, SlotOutcome::Job(id));
    }

    /// Gives up the slots that wait for the previous job.
    fn drop_waiting(&mut self, name: &str) {
        let Some(schedule) = self.ledger.schedules.get_mut(name) else { return };
        for slot_ms in core::mem::take(&mut schedule.waiting) {
            self.slot_decided(name, slot_ms, SlotOutcome::Dropped);
        }
    }

    /// Records what became of a slot.
    fn slot_decided(&mut self, name: &str, at_ms: u64, outcome: SlotOutcome) {
        let slot = RecentSlot { at_ms, outcome };
        if let Some(schedule) = self.ledger.schedules.get_mut(name) {
            schedule.add_recent(slot);
        }
        self.add_fact(FactKind::Slot { schedule: String::from(name), slot });
    }
}
