//! Test fixtures: a small cluster of simulated workers around one leader.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;

pub(super) use super::book::Book;
use crate::limits::PREFETCHED;
use crate::{Action, Effect, Ledger, LedgerLimits, Master, MasterSettings};
use protocol::limits::REPORT_MS;
use protocol::recodex::Evaluation;
use protocol::{
    Answer, AttemptRef, Boot, ClusterChange, Command, CommandBatch, FactKind, FailureReason, Forward, JobId,
    JobSpec, JobState, Load, LossCause, Member, NodeId, Offer, Outcome, Request, ResultVerdict, ToMaster,
    ToNode, WorkerReport, submit,
};

pub(super) const ANNA: NodeId = NodeId(1);
pub(super) const BERT: NodeId = NodeId(2);
pub(super) const CARL: NodeId = NodeId(3);
pub(super) const DORA: NodeId = NodeId(4);

/// Wall time of all nodes at the start.
pub(super) const WALL_MS: u64 = 1_000_000;

pub(super) fn member(id: NodeId, boot: u64) -> Member {
    let known = ["nobody", "anna", "bert", "carl", "dora"].get(id.0 as usize);
    let name = known.map_or_else(|| std::format!("node{id}"), ToString::to_string);
    let addr = |port: u16| std::format!("{name}:{port}");
    Member { id, number: 0, boot: Boot(boot), http: addr(3002), link: addr(9991), broker: addr(9990), name }
}

/// The request of a node to join, whose program knows no level above 0.
pub(super) fn join(member: Member) -> Request {
    Request::Join { member, level: 0 }
}

pub(super) fn spec(class: &str) -> JobSpec {
    submit::defaults(class)
}

pub(super) fn success(output: &'static str) -> Arc<Outcome> {
    Arc::new(Outcome {
        exit_code: Some(0),
        cpu_ms: Some(7),
        ..Outcome::success(Bytes::from_static(output.as_bytes()))
    })
}

pub(super) fn failure() -> Arc<Outcome> {
    Arc::new(Outcome {
        exit_code: Some(3),
        ..Outcome::failure(FailureReason::Exit, "exit code 3".to_string())
    })
}

/// The facts among the effects.
pub(super) fn facts(effects: &[Effect]) -> Vec<FactKind> {
    let fact = |effect: &Effect| match effect {
        Effect::Fact(fact) => Some(fact.kind.clone()),
        _ => None,
    };
    effects.iter().filter_map(fact).collect()
}

pub(super) fn is_void(effects: &[Effect]) -> bool {
    matches!(effects, [Effect::NoEffect { .. }])
}

/// A simulated worker and gateway. It follows the leader's messages like the real one.
#[derive(Clone, Debug)]
pub(super) struct Worker {
    pub(super) boot: u64,
    pub(super) session: u64,
    pub(super) offer: Offer,
    pub(super) load: Load,
    pub(super) progress: Vec<protocol::Progress>,
    /// The newest level that its program knows.
    pub(super) level: u16,
    /// What it reports about its ledger, and the summary that it got last.
    pub(super) ledger: protocol::LedgerStatus,
    pub(super) summary: Option<protocol::WorkerSummary>,
    /// The checkpoint at which the leader reported this node's ledger as diverged.
    pub(super) diverged: Option<u64>,
    pub(super) held: BTreeSet<AttemptRef>,
    /// Prefetched attempts, in order.
    pub(super) waiting: Vec<AttemptRef>,
    pub(super) unsettled: BTreeMap<AttemptRef, Arc<Outcome>>,
    /// Attempts that the leader must assign again.
    pub(super) returned: BTreeMap<AttemptRef, LossCause>,
    /// The pool of the ReCodEx worker that has the attempt.
    pub(super) pools: BTreeMap<AttemptRef, u32>,
    evaluations: BTreeMap<AttemptRef, Evaluation>,
    /// All received dispatches, in order.
    pub(super) dispatched: Vec<AttemptRef>,
    /// The job of the last one.
    pub(super) last_spec: Option<Arc<JobSpec>>,
    pub(super) limits: Vec<(AttemptRef, protocol::TimeLimit)>,
    pub(super) settled: Vec<(AttemptRef, ResultVerdict)>,
    /// Answers of the leader.
    pub(super) answers: BTreeMap<u64, Answer>,
    /// Answers that the node found in its own ledger.
    pub(super) decided: BTreeMap<u64, Answer>,
    /// The node neither sends nor receives messages.
    pub(super) cut: bool,
    /// How far the node's clock is ahead of the right time.
    pub(super) clock_ahead_ms: i64,
    /// The node receives no dispatches.
    pub(super) drops_dispatches: bool,
    last_report: u64,
    echo: u64,
    number: u64,
}

impl Worker {
    pub(super) fn new(slots: u32) -> Self {
        let classes = ["echo", "sleep"].map(ToString::to_string).into();
        let load = Load {
            cpu_used_milli: 0,
            cpu_total_milli: 4_000,
            memory_used_bytes: 1 << 30,
            memory_total_bytes: 8 << 30,
            disk_free_bytes: 8 << 30,
            disk_total_bytes: 16 << 30,
            ..Load::default()
        };
        Self {
            boot: 1,
            session: 1,
            offer: Offer { slots, classes, ..Offer::default() },
            load,
            progress: Vec::new(),
            level: 0,
            ledger: protocol::LedgerStatus::default(),
            summary: None,
            diverged: None,
            limits: Vec::new(),
            held: BTreeSet::new(),
            waiting: Vec::new(),
            unsettled: BTreeMap::new(),
            returned: BTreeMap::new(),
            pools: BTreeMap::new(),
            evaluations: BTreeMap::new(),
            dispatched: Vec::new(),
            last_spec: None,
            settled: Vec::new(),
            answers: BTreeMap::new(),
            decided: BTreeMap::new(),
            cut: false,
            clock_ahead_ms: 0,
            drops_dispatches: false,
            last_report: 0,
            echo: 0,
            number: 0,
        }
    }

    /// Simulates a crash and a restart: all held attempts are gone.
    pub(super) fn restart(&mut self) {
        self.boot += 1;
        self.reconnect();
        self.held.clear();
        self.waiting.clear();
        self.unsettled.clear();
    }

    pub(super) fn reconnect(&mut self) {
        self.session += 1;
        (self.last_report, self.echo) = (0, 0);
    }

    pub(super) fn set_echo(&mut self, echo: u64) {
        self.echo = echo;
    }

    fn on_message(&mut self, body: ToNode) {
        match body {
            ToNode::Dispatch(dispatch) if !self.drops_dispatches => {
                self.dispatched.push(dispatch.attempt);
                self.last_spec = Some(Arc::clone(&dispatch.spec));
                let evaluation = dispatch.spec.extensions.recodex.as_deref().cloned();
                self.evaluations.extend(evaluation.map(|evaluation| (dispatch.attempt, evaluation)));
                self.waiting.push(dispatch.attempt);
                self.fill_slots();
                assert!(self.waiting.len() <= PREFETCHED as usize, "no more spare attempts than may be");
            }
            ToNode::Recall { attempts } => {
                let (recalled, waiting) =
                    self.waiting.iter().copied().partition(|attempt| attempts.contains(attempt));
                self.waiting = waiting;
                let recalled: Vec<AttemptRef> = recalled;
                self.returned.extend(recalled.into_iter().map(|attempt| (attempt, LossCause::NotStarted)));
            }
            ToNode::Dispatch(_) => {}
            ToNode::Settled { attempt, verdict } => {
                self.unsettled.remove(&attempt);
                self.settled.push((attempt, verdict));
            }
            ToNode::TimeLimits { limits, .. } => self.limits = limits,
            ToNode::Pending { .. } | ToNode::Transferring | ToNode::OldDisk => {}
            ToNode::Diverged { index } => self.diverged = Some(index),
            ToNode::Forwarded { number, answer } => {
                self.answers.insert(number, answer);
            }
            ToNode::ExpectedWithSummary(answered, summary) => {
                self.on_message(ToNode::Expected(answered));
                self.summary = Some(*summary);
            }
            ToNode::Expected(answered) => {
                self.summary = None;
                self.echo = answered.number;
                // Attempts on attached workers cannot be stopped. They stay until the worker answers.
                let attached = self.offer.attached_workers() > 0;
                self.held.retain(|attempt| attached || answered.expected.contains(attempt));
                self.waiting.retain(|attempt| answered.expected.contains(attempt));
                self.returned.retain(|attempt, cause| {
                    *cause != LossCause::NotStarted || answered.expected.contains(attempt)
                });
                self.fill_slots();
            }
        }
    }

    /// Gives waiting evaluations to free ReCodEx workers that accept them.
    fn fill_pools(&mut self) {
        let waiting: Vec<AttemptRef> = self.waiting.clone();
        for attempt in waiting {
            let Some(evaluation) = self.evaluations.get(&attempt) else { continue };
            let busy =
                |pool: &u32| self.held.iter().filter(|held| self.pools.get(held) == Some(pool)).count();
            let mut fit = self.offer.pools_for(evaluation).into_iter();
            if let Some(pool) = fit.find(|pool| busy(pool) < self.offer.pools[pool].workers as usize) {
                self.pools.insert(attempt, pool);
                self.held.insert(attempt);
                self.waiting.retain(|waits| *waits != attempt);
            }
        }
    }

    fn fill_slots(&mut self) {
        self.fill_pools();
        let most = self.offer.slots + self.offer.lab_workers.values().sum::<u32>();
        let own = |worker: &Self| worker.held.iter().filter(|held| !worker.pools.contains_key(held)).count();
        let is_own = |worker: &Self, attempt: &AttemptRef| !worker.evaluations.contains_key(attempt);
        while own(self) < most as usize
            && let Some(index) = self.waiting.iter().position(|attempt| is_own(self, attempt))
        {
            self.held.insert(self.waiting.remove(index));
        }
    }
}

/// A leader with its ledger, and workers around it.
pub(super) struct Scene {
    pub(super) ledger: Ledger,
    pub(super) master: Master,
    pub(super) workers: BTreeMap<NodeId, Worker>,
    /// Outputs that are not addressed to a node.
    pub(super) outputs: Vec<Action>,
    pub(super) settings: MasterSettings,
    /// The right time. It stands still unless `clocks_run`, so that most tests can compare times.
    pub(super) wall_ms: u64,
    pub(super) clocks_run: bool,
    /// How far the leader's clock is ahead of the right time.
    pub(super) leader_ahead_ms: u64,
    term: u64,
    next_job: u128,
}

impl Scene {
    /// Creates an open cluster of workers with these numbers of slots. All are members and have reported. Node 9 leads
    /// and runs no jobs.
    pub(super) fn with_slots(slots: &[u32]) -> Self {
        Self::with_limits(slots, LedgerLimits::default())
    }

    pub(super) fn with_limits(slots: &[u32], limits: LedgerLimits) -> Self {
        let mut book = Book { ledger: Ledger::with_limits(limits), clock_ms: 0, number: 0 };
        let mut workers = BTreeMap::new();
        for (index, slots) in slots.iter().enumerate() {
            let id = NodeId(index as u64 + 1);
            book.apply(Command::Configure(ClusterChange::Member(member(id, 1))));
            workers.insert(id, Worker::new(*slots));
        }
        book.apply(Command::Configure(ClusterChange::Open));
        let settings = MasterSettings { voters: 3, level: 0, ..MasterSettings::new(NodeId(9), 50) };
        let master = Master::take_over(settings.clone(), &book.ledger, 5);
        let ledger = book.ledger;
        let mut scene = Self {
            ledger,
            master,
            workers,
            outputs: Vec::new(),
            settings,
            wall_ms: WALL_MS,
            clocks_run: false,
            leader_ahead_ms: 0,
            term: 5,
            next_job: 0,
        };
        scene.advance(REPORT_MS * 2);
        scene
    }

    /// Another leader takes over, and all nodes open new sessions.
    pub(super) fn promote(&mut self) {
        self.term += 1;
        self.master = Master::take_over(self.settings.clone(), &self.ledger, self.term);
        self.workers.values_mut().for_each(Worker::reconnect);
    }

    /// Proposes, applies and delivers until nothing is left to do.
    pub(super) fn process(&mut self) {
        loop {
            self.deliver();
            let own_ms = self.wall_ms + self.leader_ahead_ms;
            let Some(entry) = self.master.proposal(&self.ledger, own_ms) else { break };
            self.apply(&entry);
        }
    }

    pub(super) fn apply(&mut self, entry: &CommandBatch) -> Vec<Effect> {
        let effects = self.ledger.apply(self.ledger.applied() + 1, entry);
        self.ledger.check();
        self.master.on_applied(&self.ledger, &effects);
        for effect in &effects {
            if let Effect::Decided { origin, answer, .. } = effect
                && let Some(gateway) = self.workers.get_mut(&origin.gateway)
                && gateway.boot == origin.boot.0
            {
                gateway.decided.insert(origin.number, answer.clone());
            }
        }
        effects
    }

    pub(super) fn deliver(&mut self) {
        for output in self.master.drain() {
            match output {
                Action::Send { to, body } => {
                    if let Some(worker) = self.workers.get_mut(&to).filter(|worker| !worker.cut) {
                        worker.on_message(body);
                    }
                }
                other => self.outputs.push(other),
            }
        }
    }

    pub(super) fn report(&mut self, id: NodeId) {
        let right_ms = self.wall_ms;
        let worker = self.workers.get_mut(&id).expect("a worker of the scene");
        if worker.cut {
            return;
        }
        worker.last_report += 1;
        let report = WorkerReport {
            number: worker.last_report,
            last_answer: worker.echo,
            held: worker.held.iter().chain(&worker.waiting).copied().collect(),
            waiting: worker.waiting.clone(),
            unsettled: worker.unsettled.keys().copied().collect(),
            returned: worker.returned.iter().map(|(attempt, cause)| (*attempt, *cause)).collect(),
            offer: worker.offer.clone(),
            load: worker.load,
            checkpoint: None,
            progress: worker.progress.clone(),
            pools: worker.held.iter().filter_map(|held| Some((*held, *worker.pools.get(held)?))).collect(),
            level: worker.level,
            wall_ms: right_ms.saturating_add_signed(worker.clock_ahead_ms),
        };
        let (boot, session) = (Boot(worker.boot), worker.session);
        let report = ToMaster::ReportWithLedger(report.into(), worker.ledger);
        self.master.on_message(&self.ledger, id, boot, session, report);
        self.process();
    }

    pub(super) fn report_all(&mut self) {
        let ids: Vec<NodeId> = self.workers.keys().copied().collect();
        ids.into_iter().for_each(|id| self.report(id));
    }

    /// Advances cluster time, with a report of each worker at every interval.
    pub(super) fn advance(&mut self, ms: u64) {
        for tick in 1..=ms / self.settings.tick_ms {
            self.wall_ms += if self.clocks_run { self.settings.tick_ms } else { 0 };
            self.master.tick(&self.ledger);
            self.process();
            if (tick * self.settings.tick_ms).is_multiple_of(REPORT_MS) {
                self.report_all();
            }
        }
    }

    /// Forwards a request through `gateway` without letting the leader process it yet. Returns its number.
    pub(super) fn forward(&mut self, gateway: NodeId, request: Request) -> u64 {
        let worker = self.workers.get_mut(&gateway).expect("a gateway of the scene");
        worker.number += 1;
        let number = worker.number;
        self.forward_again(gateway, number, request);
        number
    }

    pub(super) fn forward_again(&mut self, gateway: NodeId, number: u64, request: Request) {
        let worker = &self.workers[&gateway];
        let (boot, session) = (Boot(worker.boot), worker.session);
        let forward = Forward { number, floor: 1, request };
        self.master.on_message(&self.ledger, gateway, boot, session, ToMaster::Forward(forward));
    }

    /// Creates a request for a new job. Returns the job's id as well.
    pub(super) fn request(&mut self, spec: JobSpec) -> (JobId, Request) {
        self.next_job += 1;
        let job = JobId(self.next_job);
        (job, Request::Submit { job, spec: Arc::new(spec), key: None, fingerprint: [0; 32] })
    }

    /// Submits a job through node anna without letting the leader process it yet.
    pub(super) fn forward_job(&mut self, spec: JobSpec) -> JobId {
        let (job, request) = self.request(spec);
        self.forward(ANNA, request);
        job
    }

    /// Submits a job through node anna and lets the leader process it.
    pub(super) fn submit(&mut self, spec: JobSpec) -> JobId {
        let job = self.forward_job(spec);
        self.process();
        job
    }

    /// Sends a request and lets the leader process it. Returns the answer from the leader or from the gateway's own ledger.
    pub(super) fn call(&mut self, gateway: NodeId, request: Request) -> Option<Answer> {
        let number = self.forward(gateway, request);
        self.process();
        let gateway = &self.workers[&gateway];
        gateway.answers.get(&number).or(gateway.decided.get(&number)).cloned()
    }

    /// Ends an attempt on a worker and sends the result.
    pub(super) fn finish(&mut self, id: NodeId, attempt: AttemptRef, outcome: Arc<Outcome>) {
        let worker = self.workers.get_mut(&id).expect("a worker of the scene");
        worker.held.remove(&attempt);
        worker.fill_slots();
        worker.unsettled.insert(attempt, outcome);
        self.send_result(id, attempt);
    }

    /// Sends a result that a worker keeps.
    pub(super) fn send_result(&mut self, id: NodeId, attempt: AttemptRef) {
        let worker = &self.workers[&id];
        let (boot, session) = (Boot(worker.boot), worker.session);
        let outcome = Arc::clone(&worker.unsettled[&attempt]);
        if !worker.cut {
            self.master.on_message(&self.ledger, id, boot, session, ToMaster::Result { attempt, outcome });
            self.process();
        }
    }

    pub(super) fn state(&self, job: JobId) -> JobState {
        self.ledger.job(job).expect("the job is in the ledger").state
    }

    pub(super) fn held(&self) -> Vec<usize> {
        self.workers.values().map(|worker| worker.held.len()).collect()
    }

    /// The worker that holds an attempt of this job, with the attempt.
    pub(super) fn holder(&self, job: JobId) -> Option<(NodeId, AttemptRef)> {
        let held =
            self.workers.iter().flat_map(|(id, worker)| worker.held.iter().map(|attempt| (*id, *attempt)));
        held.into_iter().find(|(_, attempt)| attempt.job == job)
    }
}

/// The ledger after a transfer as a snapshot.
pub(super) fn through_snapshot(ledger: &Ledger, empty: Ledger) -> Ledger {
    let mut builder = crate::LedgerBuilder::new(empty);
    for piece in ledger.pieces() {
        builder.add_piece(&piece).expect("its own pieces");
    }
    builder.finish().expect("a whole ledger")
}
