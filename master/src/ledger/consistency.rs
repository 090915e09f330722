//! Consistency check of the whole ledger: every counter, index and invariant.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::ledger::{Ledger, Totals, state_index};
use protocol::{AttemptState, Job, JobId, JobState};

impl Ledger {
    /// Asserts that the ledger is consistent. Reads all jobs, so it is meant for tests and the simulator.
    pub fn check(&self) {
        let mut found = Totals::default();
        let (mut running, mut ended, mut ended_bytes, mut open_keys) = (0, 0, 0, 0);
        for (id, stored) in self.jobs.iter() {
            let state = stored.state();
            assert!(self.order.get(stored.order()) == Some(*id), "acked_survives: {id} has its place");
            found.by_state[state_index(state)] += 1;
            found.bytes += stored.bytes();
            if state.is_terminal() {
                ended += 1;
                ended_bytes += stored.bytes();
            }
            running += u64::from(state == JobState::Running);
            if let Some(key) = &stored.key {
                let known = self.keys.get(key).is_some_and(|record| record.job == *id);
                assert!(known || state.is_terminal(), "key_is_one_job: an open job's key is remembered");
                open_keys += usize::from(!state.is_terminal());
            }
            // The compact form of an unchanged job has no fields that could be wrong.
            if let Some(job) = stored.changed() {
                assert!(job.id == *id, "acked_survives: {id} has its place");
                check_job(job, self.is_mutant());
            }
        }
        self.check_ends(&found, ended, ended_bytes);
        assert!(self.order.len() as usize == self.jobs.len(), "acked_survives: every held job has a place");
        assert!(open_keys + self.keys.ended_len() == self.keys.len(), "keys and jobs match");
        let in_state = |state: JobState, id: JobId| self.state(id) == Some(state);
        let queued: Vec<JobId> = self.queued().collect();
        assert!(
            queued.len() as u64 == found.by_state[state_index(JobState::Queued)],
            "every queued job is indexed"
        );
        assert!(queued.iter().all(|id| in_state(JobState::Queued, *id)), "the queue holds queued jobs");
        let scheduled: Vec<JobId> = self.scheduled().collect();
        assert!(
            scheduled.len() as u64 == found.by_state[state_index(JobState::Scheduled)],
            "every wait is indexed"
        );
        assert!(scheduled.iter().all(|id| in_state(JobState::Scheduled, *id)), "waits are of scheduled jobs");
        let attempts = self.busy_nodes().flat_map(|node| self.attempts_on(node).map(move |a| (node, a)));
        let on_nodes: Vec<_> = attempts.collect();
        assert!(on_nodes.len() as u64 == running, "every running attempt is indexed");
        for (node, (attempt, boot)) in on_nodes {
            let current = self.changed_job(attempt.job).and_then(|job| job.current());
            assert!(current.is_some_and(|a| a.node == node && a.boot == boot), "it is on the node it is on");
        }
        assert!(
            self.blocked().count() as u64 == found.by_state[state_index(JobState::Blocked)],
            "every blocked job is indexed"
        );
        assert!(self.blocked().all(|id| in_state(JobState::Blocked, id)), "only blocked jobs are indexed so");
        self.check_awaited();
        self.check_key_usage();
        self.check_submitters();
        let open = self.jobs.iter().filter(|(_, stored)| !stored.state().is_terminal());
        self.recodex.check(open.map(|(id, stored)| (*id, &**stored.spec(), stored.state())));
        self.schedules.check();
        self.check_batches();
        self.check_pipelines();
        self.check_withdrawn();
        self.owed_calls.check();
        self.members.check();
        assert!(self.absences.nodes().all(|node| self.member(node).is_some()), "only members are waited for");
        self.gateways.check();
    }

    /// Asserts that the running jobs of each key are counted correctly.
    fn check_key_usage(&self) {
        let mut running: BTreeMap<&str, u32> = BTreeMap::new();
        let jobs = self.jobs.iter().filter(|(_, stored)| stored.state() == JobState::Running);
        for limits in jobs.filter_map(|(_, stored)| stored.spec().extensions.limits.as_ref()) {
            *running.entry(&limits.key).or_default() += 1;
        }
        assert!(running == self.key_usage.all_running(), "running jobs of each key are counted right");
    }

    /// Asserts that every accepted job is open, kept as ended, or history: none is lost.
    fn check_ends(&self, found: &Totals, ended: u64, ended_bytes: u64) {
        let mut total_ended = 0;
        for (index, state) in JobState::ALL.iter().enumerate() {
            if state.is_terminal() {
                total_ended += self.totals.by_state[index];
            } else {
                let same = found.by_state[index] == self.totals.by_state[index];
                assert!(same, "counts match the jobs that are {}", state.name());
            }
        }
        assert!(found.bytes == self.totals.bytes, "bytes match the jobs");
        assert!(
            (ended, ended_bytes) == (self.ended_jobs.len(), self.ended_jobs.bytes()),
            "ended jobs are counted right"
        );
        assert!(
            total_ended == self.ended_jobs.last() || self.is_mutant(),
            "terminal_is_final: every job ends once"
        );
        let accepted = self.open_jobs() + self.ended_jobs.last();
        assert!(
            accepted == self.order.last() || self.is_mutant(),
            "acked_survives: every job is open or ended"
        );
        assert!(self.retention_floor.upto <= self.ended_jobs.last(), "only what has ended is forgotten");
    }
}

fn check_job(job: &Job, is_mutant: bool) {
    let id = job.id;
    // With mutants, the simulator must find this fault itself.
    assert!(
        is_mutant || !job.spec.extensions.at_most_once || job.attempts.len() <= 1,
        "at_most_once: {id} has one attempt at most"
    );
    let waits = !job.state.is_terminal() && job.state != JobState::Running;
    assert!(
        is_mutant || waits || !job.spec.extensions.held,
        "held_never_starts: {id} is held only while it waits"
    );
    let count = |state: AttemptState| job.attempts.iter().filter(|a| a.state == state).count();
    for (index, attempt) in job.attempts.iter().enumerate() {
        assert!(attempt.number as usize == index + 1, "attempts of {id} are numbered from 1");
    }
    let running = usize::from(job.state == JobState::Running);
    assert!(
        count(AttemptState::Running) == running,
        "no_run_while_held: {id} runs once while running, else never"
    );
    let is_answered = job.answered_by().is_some();
    assert!(!is_answered || job.attempts.is_empty(), "{id} is answered, and never ran");
    let succeeded = usize::from(job.state == JobState::Succeeded && !is_answered);
    assert!(count(AttemptState::Succeeded) == succeeded, "one_result: one attempt made the success of {id}");
    assert!(
        job.finished_wall_ms.is_some() == job.state.is_terminal(),
        "{id} has one end, and then a time of it"
    );
    assert!(
        job.spec.extensions.carried.is_none() || !job.state.is_terminal(),
        "{id} carries only while open"
    );
    assert!(job.ending.is_some() == job.state.is_terminal(), "{id} has one place among the ends");
    assert!(job.reason.is_some() == (job.state == JobState::Failed), "{id} has a reason when it failed");
    let is_scheduled = job.state == JobState::Scheduled;
    // A blocked job may have a time to start too.
    let has_time = is_scheduled || job.state == JobState::Blocked;
    assert!(job.not_before_wall_ms.is_some() || !is_scheduled, "{id} waits for a named time");
    assert!(job.not_before_wall_ms.is_none() || has_time, "{id} waits for no time");
    let is_paused = is_scheduled && !job.attempts.is_empty();
    assert!(job.not_before_ms.is_some() == is_paused, "{id} pauses only after an attempt");
    match job.state {
        JobState::Succeeded => assert!(job.result.is_some(), "one_result: {id} succeeded with a result"),
        // A cancelled or failed job may have a result.
        JobState::Failed | JobState::Cancelled => {}
        _ => assert!(job.result.is_none(), "one_result: {id} has none before its end"),
    }
}
