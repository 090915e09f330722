//! Schedules of simulated clients, and the invariant that they are kept. A cron text is here the number of milliseconds between
//! two slots.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use master::{Ledger, SlotFunctions};
use protocol::{CatchUp, JobId, Overlap, RecentSlot, ScheduleOrder, ScheduleSpec, SlotOutcome};

use crate::clients::ClientOperation;
use crate::executor::SimProgram;
use crate::invariants::{CheckResult, ClientRequest, InvariantChecker, must};
use crate::world::World;

/// Number of names that clients give to schedules.
const NAMES: u64 = 3;

/// When schedules are due.
pub(crate) const CALENDAR: SlotFunctions = SlotFunctions { next, newest };

fn next(cron: &str, _: &str, after_ms: u64) -> Option<u64> {
    let period_ms: u64 = cron.parse().ok()?;
    Some((after_ms / period_ms + 1) * period_ms)
}

fn newest(cron: &str, _: &str, (after_ms, upto_ms): (u64, u64), most: usize) -> Vec<u64> {
    let Ok(period_ms) = cron.parse::<u64>() else { return Vec::new() };
    let slots = (after_ms / period_ms + 1..=upto_ms / period_ms).rev();
    slots.take(most).map(|slot| slot * period_ms).collect()
}

/// What the agreed history tells of schedules.
#[derive(Default)]
pub(crate) struct ScheduleHistory {
    /// The payloads of all jobs that schedules may make.
    payloads: BTreeSet<Bytes>,
    /// Slots with a job, by schedule, since its last change.
    used: BTreeMap<String, BTreeSet<u64>>,
}

impl InvariantChecker {
    /// `result_is_of_its_payload`: a schedule makes only jobs that a client defined.
    pub(crate) fn made_by_schedule(&mut self, id: JobId, payload: Bytes) -> CheckResult {
        must(self.schedules.payloads.contains(&payload), "result_is_of_its_payload", || {
            format!("a schedule makes {id} with {payload:?}")
        })?;
        self.requests.insert(id, ClientRequest { payload, ..ClientRequest::default() });
        Ok(())
    }

    /// A changed schedule begins anew at the time of the change, which may be earlier if a wrong clock was corrected.
    pub(crate) fn schedule_changed(&mut self, name: &str) -> CheckResult {
        self.schedules.used.remove(name);
        Ok(())
    }

    /// `fires_once`: a slot makes at most one job.
    pub(crate) fn slot_decided(&mut self, name: &str, slot: RecentSlot) -> CheckResult {
        let SlotOutcome::Job(job) = slot.outcome else { return Ok(()) };
        let is_new = self.schedules.used.entry(name.to_string()).or_default().insert(slot.at_ms);
        must(is_new, "fires_once", || format!("slot {} of {name} makes {job} after another job", slot.at_ms))
    }

    /// `fires_once`: in calm, every slot is decided soon after its time.
    pub(crate) fn slots_are_decided(&self, now_us: u64, ledger: &Ledger) -> CheckResult {
        let Some(overdue_ms) = self.overdue_ms(now_us) else { return Ok(()) };
        let schedules = ledger.schedules();
        let forgotten = schedules.into_iter().find(|schedule| {
            let next_ms = next(&schedule.spec.cron, "", schedule.settled_ms);
            !schedule.paused && schedule.waiting.is_empty() && next_ms.is_some_and(|ms| ms < overdue_ms)
        });
        must(forgotten.is_none(), "fires_once", || {
            format!("a slot before {overdue_ms} is not decided: {forgotten:?}")
        })
    }
}

impl World<'_> {
    /// A random change of a schedule.
    pub(crate) fn new_schedule_order(&mut self) -> ScheduleOrder {
        let name = format!("schedule-{}", self.rng.below(NAMES));
        match self.rng.below(10) {
            0 => ScheduleOrder::Remove { name },
            1 => ScheduleOrder::Pause { name },
            2 | 3 => ScheduleOrder::Resume { name },
            _ => ScheduleOrder::Put {
                schedule: Arc::new(self.new_schedule(name)),
                is_new: false,
                request: None,
            },
        }
    }

    fn new_schedule(&mut self, name: String) -> ScheduleSpec {
        let program =
            SimProgram { number: self.clients.new_job_number(), run_ms: self.rng.between(5, 900), fails: 0 };
        self.checker.schedules.payloads.insert(program.payload());
        let job = self.new_pipeline(60).map_or_else(|| program.spec(), protocol::Pipeline::into_job);
        self.checker.schedules.payloads.extend(job.extensions.steps.iter().map(|step| step.payload.clone()));
        let overlaps = Overlap::NAMES.map(|(_, overlap)| overlap);
        let catch_ups = CatchUp::NAMES.map(|(_, catch_up)| catch_up);
        ScheduleSpec {
            name,
            cron: (1_000 * self.rng.between(1, 5)).to_string(),
            timezone: String::new(),
            overlap: overlaps[self.rng.index(overlaps.len())],
            catch_up: catch_ups[self.rng.index(catch_ups.len())],
            job: Arc::new(job),
        }
    }

    /// Removes the remaining schedules, because they would make jobs for ever. Returns the name of one that is still there.
    pub(crate) fn remove_schedules(&mut self) -> Option<String> {
        let leader = self.leader()?;
        let ledger = self.nodes[leader].running.as_ref()?.core.ledger();
        let name = ledger.schedules().first()?.spec.name.clone();
        if self.clients.waiting() == 0 {
            let order = ScheduleOrder::Remove { name: name.clone() };
            self.send_request_to(leader, ClientOperation::Schedule(order));
        }
        Some(name)
    }
}
