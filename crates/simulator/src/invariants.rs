//! Invariants that are checked after every step. Each check's comment defines the invariant that it names.
//!
//! The *agreed history* consists of all facts in the order of their numbers, each taken from the first node that reports it. All
//! answers to clients, and the later reports of other nodes, are compared with it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use master::Ledger;
use protocol::{AttemptRef, Boot, Dispatch, Fact, Job, JobId, NodeId};

use crate::batches::BatchHistory;
use crate::history::JobHistory;
use crate::history_digest::HistoryDigest;
use crate::job_history::SimHistory;
use crate::limits::{CALM_AFTER_US, CLOCK_TOLERANCE_MS, MS, READ_RESULTS, STARVE_US, WALL_MS};
use crate::schedules::ScheduleHistory;
use crate::webhooks::WebhookHistory;

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct InvariantViolation {
    pub(crate) invariant: &'static str,
    pub(crate) detail: String,
}

pub(crate) type CheckResult = Result<(), InvariantViolation>;

/// Returns a violation of `invariant` if `holds` is false.
pub(crate) fn must(holds: bool, invariant: &'static str, detail: impl FnOnce() -> String) -> CheckResult {
    if holds { Ok(()) } else { Err(InvariantViolation { invariant, detail: detail() }) }
}

/// The time by a right clock, in milliseconds since 1970.
pub(crate) fn right_wall_ms(now_us: u64) -> u64 {
    WALL_MS + now_us / MS
}

/// A client's request, stored under the job id that its gateway has chosen.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClientRequest {
    pub(crate) key: Option<String>,
    pub(crate) payload: Bytes,
    /// Whether the request reuses a key with different content.
    pub(crate) misuse: bool,
    /// Id of the evaluation, given by a front end.
    pub(crate) evaluation: Option<String>,
    /// Whether only attached workers can run the job.
    pub(crate) is_lab: bool,
}

/// The state of all checks.
#[derive(Default)]
pub(crate) struct InvariantChecker {
    pub(crate) requests: BTreeMap<JobId, ClientRequest>,
    /// The agreed history by job.
    pub(crate) jobs: BTreeMap<JobId, JobHistory>,
    /// The job that each key has created.
    pub(crate) keys: BTreeMap<String, JobId>,
    /// Keys that were deleted with the history of their jobs.
    pub(crate) old_keys: BTreeSet<(String, JobId)>,
    /// Digest of each fact. The first one has number 1.
    facts: Vec<u64>,
    /// Digest of the ledger at each index after which a step ended.
    digests: BTreeMap<u64, u64>,
    /// Highest index that any node has applied.
    pub(crate) highest_applied: u64,
    /// The leader of each term, and the highest index that was applied before anybody knew it.
    leaders: BTreeMap<u64, (NodeId, u64)>,
    /// Wall time of the last fact.
    pub(crate) wall_ms: u64,
    /// Node and run in which each attempt started.
    pub(crate) starts: BTreeMap<AttemptRef, (NodeId, Boot)>,
    /// Nodes and runs that received a ReCodEx worker's result for a job. The worker knows only the job, so the node decides which
    /// attempt it was.
    pub(crate) received_results: BTreeSet<(JobId, NodeId, Boot)>,
    /// Jobs by the key whose limits they share. Ended ones are removed when the next job starts.
    pub(crate) running_by_key: BTreeMap<String, BTreeSet<JobId>>,
    /// Acknowledged jobs, in the order of their acknowledgement.
    pub(crate) acknowledged: Vec<JobId>,
    /// Jobs whose end was reported to a client, in this order.
    pub(crate) ended: Vec<JobId>,
    /// Ids of requests that were answered as having no effect.
    pub(crate) rejected: BTreeSet<JobId>,
    /// Jobs whose front end no longer waits, and those whose withdrawal is confirmed.
    pub(crate) withdrawing: BTreeSet<JobId>,
    pub(crate) withdrawn: BTreeSet<JobId>,
    /// Jobs that a client has asked to cancel.
    pub(crate) cancelling: BTreeSet<JobId>,
    /// Attempts that a lab or ReCodEx worker lost or did not finish in time.
    pub(crate) lost_attempts: BTreeSet<AttemptRef>,
    pub(crate) schedules: ScheduleHistory,
    pub(crate) webhooks: WebhookHistory,
    pub(crate) steps: crate::pipelines::StepHistory,
    pub(crate) replicas: crate::replicas::ReplicaHistory,
    pub(crate) handovers: crate::handovers::HandoverHistory,
    pub(crate) updates: crate::updates::UpdateHistory,
    pub(crate) batches: BTreeMap<JobId, BatchHistory>,
    /// Jobs that were held, and not released since.
    pub(crate) held: BTreeSet<JobId>,
    /// Nodes that are drained.
    pub(crate) draining: BTreeSet<NodeId>,
    /// Runs of nodes that ended their attempts because they were told to exit.
    pub(crate) exiting: BTreeSet<(NodeId, Boot)>,
    /// Number of jobs that have not ended.
    pub(crate) open: usize,
    starving: BTreeMap<JobId, u64>,
    /// Blocked jobs that may go on, with the time since when.
    pub(crate) due_children: BTreeMap<JobId, u64>,
    /// Number of current faults, and the time when the last one began or ended.
    faults: usize,
    disturbed_us: u64,
}

impl InvariantChecker {
    /// Records that a fault began (1), ended (-1) or happened in an instant (0).
    pub(crate) fn disturbed(&mut self, now_us: u64, change: isize) {
        self.faults = self.faults.saturating_add_signed(change);
        self.disturbed_us = now_us;
        self.starving.clear();
        self.due_children.clear();
    }

    pub(crate) fn has_faults(&self) -> bool {
        self.faults > 0
    }

    pub(crate) fn all_faults_ended(&mut self) {
        self.faults = 0;
    }

    /// Returns the time since which there is *calm*, or `None`. Calm means that no fault is present, and that elections, liveness
    /// and links have had time to settle since the last one.
    pub(crate) fn calm_since(&self, now_us: u64) -> Option<u64> {
        let since = self.disturbed_us + CALM_AFTER_US;
        (self.faults == 0 && now_us >= since).then_some(since)
    }

    /// `same_ledger`: a fact with the same number is equal on every node. `logs_complete`: the numbers of the facts have no gaps.
    /// (Whether each node reports them without gaps is checked where it does.)
    pub(crate) fn fact(&mut self, now_us: u64, fact: &Fact, job: Option<&Arc<Job>>) -> CheckResult {
        let digest = HistoryDigest::of(fact);
        let position = (fact.number - 1) as usize;
        must(position <= self.facts.len(), "logs_complete", || {
            format!("fact {} leaves a hole", fact.number)
        })?;
        match self.facts.get(position) {
            Some(known) => {
                must(*known == digest, "same_ledger", || {
                    format!("fact {} differs: {:?}", fact.number, fact.kind)
                })?;
            }
            None => {
                self.facts.push(digest);
                self.apply_fact(now_us, fact, job)?;
            }
        }
        // The job is shown as after the whole entry, so its end may be reported only by a later fact of that entry.
        let ended = job.filter(|job| self.jobs.get(&job.id).is_some_and(|known| known.state.is_terminal()));
        ended.map_or(Ok(()), |job| self.ended_job_is_as_it_ended(job))
    }

    /// `same_ledger`: after the same index, every node's ledger has the same digest.
    pub(crate) fn ledger(&mut self, name: usize, ledger: &Ledger) -> CheckResult {
        let (index, digest) = (ledger.applied(), ledger.digest());
        let known = *self.digests.entry(index).or_insert(digest);
        must(known == digest, "same_ledger", || format!("n{name} differs from others after index {index}"))
    }

    /// `one_leader_a_term`: a term has one leader. `acked_survives`: a node that starts to act as leader has applied all that any
    /// node has applied before a later term began. A paused node may learn that it has won after another has taken over.
    pub(crate) fn promoted(&mut self, name: NodeId, term: u64, applied: u64) -> CheckResult {
        let (first, _) = *self.leaders.entry(term).or_insert((name, self.highest_applied));
        must(first == name, "one_leader_a_term", || format!("{first:?} and {name:?} both lead term {term}"))?;
        let later_terms = self.leaders.range(term + 1..).map(|(_, (_, applied))| *applied);
        let highest_applied = later_terms.fold(self.highest_applied, u64::min);
        must(applied >= highest_applied, "acked_survives", || {
            format!(
                "{name:?} acts as leader of term {term} at index {applied}, index {highest_applied} was applied elsewhere"
            )
        })
    }

    /// `one_leader_a_term`: all followers in a term follow the same leader.
    pub(crate) fn followed(&mut self, name: usize, term: u64, leader: Option<NodeId>) -> CheckResult {
        let Some(leader) = leader else { return Ok(()) };
        let (first, _) = *self.leaders.entry(term).or_insert((leader, self.highest_applied));
        must(first == leader, "one_leader_a_term", || {
            format!("n{name} follows {leader:?} in term {term}, which {first:?} leads")
        })
    }

    pub(crate) fn elections(&self) -> u64 {
        self.leaders.len() as u64
    }

    /// Checks the start of an attempt.
    /// - `no_run_while_held`: an applied `Assign` gave the attempt to this run of the worker, which has not returned it.
    /// - `result_is_of_its_payload`: the payload is the one that the client submitted.
    /// - `no_repeat_in_calm`: an attempt starts only once.
    pub(crate) fn started(&mut self, on: (NodeId, Boot), dispatch: &Dispatch) -> CheckResult {
        let attempt = dispatch.attempt;
        let job = self.jobs.get(&attempt.job);
        let assigned = job.and_then(|job| job.attempts.get(attempt.attempt as usize - 1));
        must(
            assigned.is_some_and(|assigned| (assigned.node, assigned.boot) == on),
            "no_run_while_held",
            || format!("{attempt:?} starts on {on:?}, the ledger gave it to {assigned:?}"),
        )?;
        must(!assigned.is_some_and(|assigned| assigned.given_back), "no_run_while_held", || {
            format!("{attempt:?} starts on {on:?}, which gave it back")
        })?;
        let payload = job.map(|job| &job.payload);
        must(payload == Some(&dispatch.spec.payload), "result_is_of_its_payload", || {
            format!("{attempt:?} starts with {:?} instead of {payload:?}", dispatch.spec.payload)
        })?;
        let before = self.starts.insert(attempt, on);
        must(before.is_none(), "no_repeat_in_calm", || {
            format!("{attempt:?} starts on {on:?} and ran on {before:?}")
        })
    }

    /// `no_repeat_in_calm`: a worker never kills an attempt that is current and assigned to it, unless the worker exits and waits
    /// no longer.
    pub(crate) fn killed(&self, on: (NodeId, Boot), attempt: AttemptRef) -> CheckResult {
        let Some(job) = self.jobs.get(&attempt.job) else { return Ok(()) };
        let counts = job.current().is_some_and(|(number, assigned)| {
            number == attempt.attempt && (assigned.node, assigned.boot) == on
        });
        must(!counts || self.exiting.contains(&on), "no_repeat_in_calm", || {
            format!("{on:?} ends {attempt:?}, which the ledger still wants there")
        })
    }

    /// `ack_names_its_job`: an acknowledgement names the job that was sent, or an earlier one with its key or its evaluation's id.
    pub(crate) fn names_its_job(&self, job: JobId, requested: JobId) -> CheckResult {
        let name_of = |job| {
            let request = self.requests.get(&job)?;
            request.key.as_ref().or(request.evaluation.as_ref())
        };
        let is_repeat = name_of(requested).is_some() && name_of(requested) == name_of(job);
        must(job == requested || is_repeat, "ack_names_its_job", || {
            format!("{requested} was sent, and {job} is acknowledged")
        })
    }

    /// `acked_survives`: clients hear only of jobs that are applied. `key_is_one_job`: a key always returns the same job.
    pub(crate) fn acknowledged(
        &mut self,
        now_us: u64,
        job: JobId,
        requested: JobId,
        key: Option<&str>,
    ) -> CheckResult {
        let Some(known) = self.jobs.get_mut(&job) else {
            return must(false, "acked_survives", || {
                format!("{job} was acknowledged before any node applied it")
            });
        };
        if known.acknowledged_us.is_none() {
            known.acknowledged_us = Some(now_us);
            self.acknowledged.push(job);
        }
        let id_of = |job: &JobId| self.requests.get(job).and_then(|request| request.evaluation.clone());
        let same_id = id_of(&requested).is_some() && id_of(&requested) == id_of(&job);
        let created = key.map_or(requested == job || same_id, |key| self.created(key, job));
        must(created, "key_is_one_job", || {
            format!("{job} was acknowledged for key {key:?}, which did not make it")
        })
    }

    /// Returns true if this key created this job, even if both are deleted from history.
    pub(crate) fn created(&self, key: &str, job: JobId) -> bool {
        self.keys.get(key) == Some(&job) || self.old_keys.contains(&(key.to_string(), job))
    }

    /// `acked_survives`: a read sees every job that was acknowledged before it began, and ended jobs with their final state and
    /// result, in the ledger or in the job history, until they are deleted. (Each read compares only some results.) A history
    /// fetched from a peer may be ahead of the ledger and have deleted more. That is allowed, because the agreed history has
    /// deleted those jobs too.
    pub(crate) fn read(
        &self,
        name: usize,
        ledger: &Ledger,
        history: &SimHistory,
        mark: ReadMark,
    ) -> CheckResult {
        let forgotten = ledger.retention_floor().upto.max(history.forgotten());
        let find = |id: &JobId| ledger.job(*id).or_else(|| history.get(*id).cloned());
        let is_forgotten = |id: &JobId| self.jobs.get(id).is_some_and(|known| known.is_among(forgotten));
        let known = &self.acknowledged[..mark.acknowledged];
        let gone = known.iter().find(|id| find(id).is_none() && !is_forgotten(id));
        must(gone.is_none(), "acked_survives", || format!("a read at n{name} does not see {gone:?}"))?;
        let open = |id: &&JobId| find(id).is_some_and(|job| !job.state.is_terminal());
        let open = self.ended[..mark.ended].iter().find(open);
        must(open.is_none(), "acked_survives", || {
            format!("a read at n{name} does not see the end of {open:?}")
        })?;
        let every = known.len() / READ_RESULTS + 1;
        let some = known.iter().rev().step_by(every).filter_map(find);
        for job in some {
            self.ended_job_is_as_it_ended(&job)?;
        }
        Ok(())
    }

    /// Returns a mark for all that clients have been told so far.
    pub(crate) fn read_mark(&self) -> ReadMark {
        ReadMark { acknowledged: self.acknowledged.len(), ended: self.ended.len() }
    }

    /// `acked_survives`: if a request is answered as having no effect, its job never exists, now or later.
    pub(crate) fn check_rejected(&mut self, requested: JobId) -> CheckResult {
        self.rejected.insert(requested);
        must(!self.jobs.contains_key(&requested), "acked_survives", || {
            format!("{requested} was refused, and is there")
        })
    }

    /// `queue_moves`: in calm, no job waits long while a free slot could run it.
    pub(crate) fn queue(&mut self, now_us: u64, queues: [(&Vec<JobId>, usize); 4]) -> CheckResult {
        let moving = self.calm_since(now_us).is_some();
        let can_run = |(_, free): &&(&Vec<JobId>, usize)| moving && *free > 0;
        let waiting: BTreeSet<JobId> =
            queues.iter().filter(can_run).flat_map(|(jobs, _)| jobs.iter().copied()).collect();
        self.starving.retain(|job, _| waiting.contains(job));
        for job in waiting {
            let since = *self.starving.entry(job).or_insert(now_us);
            must(now_us - since < STARVE_US, "queue_moves", || {
                format!("{job} waits beside a free place since {} ms", (now_us - since) / 1_000)
            })?;
        }
        Ok(())
    }

    /// The wall time before which everything that was due must have happened. `None` unless it has been calm since.
    pub(crate) fn overdue_ms(&self, now_us: u64) -> Option<u64> {
        let overdue_us = now_us.checked_sub(STARVE_US)?;
        self.calm_since(overdue_us).map(|_| right_wall_ms(overdue_us))
    }

    /// `not_too_early`: nothing starts or expires before its time by the median of the voters' clocks. That one is right, because
    /// at most one clock is wrong.
    pub(crate) fn time_has_come(now_us: u64, job: JobId, time_ms: Option<u64>) -> CheckResult {
        let latest_ms = right_wall_ms(now_us) + CLOCK_TOLERANCE_MS;
        must(time_ms.is_none_or(|time_ms| time_ms <= latest_ms), "not_too_early", || {
            format!("{job} was to wait until {time_ms:?}, and it is at most {latest_ms}")
        })
    }

    /// `nobody_forgotten`: in calm, a job is queued, or expires, soon after its time has come.
    pub(crate) fn nobody_is_forgotten(&self, now_us: u64, ledger: &Ledger) -> CheckResult {
        let Some(overdue_ms) = self.overdue_ms(now_us) else { return Ok(()) };
        let waiting = ledger.scheduled().chain(ledger.queued()).filter_map(|id| ledger.job(id));
        let mut unstarted = waiting.filter(|job| job.attempts.is_empty());
        let forgotten = unstarted.find(|job| {
            [job.not_before_wall_ms, job.expires_wall_ms()].into_iter().flatten().any(|ms| ms < overdue_ms)
        });
        let forgotten = forgotten.map(|job| (job.id, job.state));
        must(forgotten.is_none(), "nobody_forgotten", || {
            format!("the time of {forgotten:?} came before {overdue_ms}")
        })
    }
}

/// How much clients had been told when a read began.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadMark {
    /// Number of acknowledged jobs.
    acknowledged: usize,
    /// Number of jobs reported as ended.
    ended: usize,
}
