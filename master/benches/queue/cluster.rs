//! The real leader and ledger in virtual time. Entries commit at once, and workers do what they are told.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use master::{Action, Ledger, Master, MasterSettings};
use protocol::{
    AttemptRef, Batch, BatchRound, Boot, ClusterChange, Command, CommandBatch, Forward, JobId, JobSpec, Load,
    Member, NodeId, Offer, Outcome, Request, RoundStart, ToMaster, ToNode, WorkerReport,
};

/// Virtual time between two ticks, and between two reports of a worker.
pub(crate) const TICK_MS: u64 = 1_000;
pub(crate) const CLASS: &str = "sh";
const WALL_MS: u64 = 1_700_000_000_000;

struct Worker {
    /// The next report, with the attempts that the worker holds.
    report: WorkerReport,
    held: BTreeSet<AttemptRef>,
}

pub(crate) struct Cluster {
    ledger: Ledger,
    master: Master,
    workers: BTreeMap<NodeId, Worker>,
    pub(crate) now_ms: u64,
    /// Attempts that have started since the caller last took them.
    pub(crate) started: Vec<(NodeId, AttemptRef)>,
    requests: u64,
}

impl Cluster {
    /// Workers with as many slots as cores. The leader is a further node without slots.
    pub(crate) fn new(nodes: u64, cores: u32) -> Self {
        let ids = || (1..=nodes).map(NodeId);
        let member = |id: NodeId| {
            let (name, address) = (format!("node{id}"), || format!("node{id}:1"));
            Member { id, number: 0, boot: Boot(1), name, http: address(), link: address(), broker: address() }
        };
        let changes = ids()
            .map(|id| ClusterChange::Member(member(id)))
            .chain([ClusterChange::Open, ClusterChange::Level(protocol::LEVEL)]);
        let commands = changes.map(Command::Configure).collect();
        let mut ledger = Ledger::new();
        ledger.apply(1, &CommandBatch { clock_ms: 0, wall_ms: WALL_MS, term: 1, commands });
        let report = WorkerReport {
            number: 0,
            last_answer: 0,
            held: Vec::new(),
            waiting: Vec::new(),
            unsettled: Vec::new(),
            returned: Vec::new(),
            offer: Offer { slots: cores, classes: [CLASS.to_string()].into(), ..Offer::default() },
            load: Load { cpu_total_milli: cores * 1_000, memory_total_bytes: 1 << 40, ..Load::default() },
            checkpoint: None,
            progress: Vec::new(),
            pools: Vec::new(),
            level: protocol::LEVEL,
            wall_ms: WALL_MS,
        };
        let workers =
            ids().map(|id| (id, Worker { report: report.clone(), held: BTreeSet::new() })).collect();
        let master = Master::take_over(MasterSettings::new(NodeId(nodes + 1), TICK_MS), &ledger, 1);
        Self { ledger, master, workers, now_ms: 0, started: Vec::new(), requests: 0 }
    }

    /// Submits jobs whose ids count up from `first`.
    pub(crate) fn submit(&mut self, first: usize, specs: Vec<Arc<JobSpec>>) {
        let batch = Batch { first: JobId(first as u128 + 1), specs, key: None, fingerprint: [0; 32] };
        self.request(Request::SubmitAll(batch));
    }

    /// Submits a batch of equal jobs, whose ids follow its own.
    pub(crate) fn submit_batch(&mut self, id: usize, mut spec: JobSpec, jobs: usize) {
        let batch = JobId(id as u128 + 1);
        spec.extensions.batch = Some(batch);
        let spec = Arc::new(spec);
        let jobs =
            Batch { first: JobId(batch.0 + 1), specs: vec![spec; jobs], key: None, fingerprint: [0; 32] };
        let start = RoundStart::First { name: String::new(), webhooks: Vec::new() };
        self.request(Request::SubmitBatch(BatchRound { batch, start, has_final: false, jobs }));
    }

    fn request(&mut self, request: Request) {
        self.requests += 1;
        let forward = Forward { number: self.requests, floor: self.requests, request };
        self.send(NodeId(1), ToMaster::Forward(forward));
    }

    pub(crate) fn finish(&mut self, node: NodeId, attempt: AttemptRef) {
        if let Some(worker) = self.workers.get_mut(&node) {
            worker.held.remove(&attempt);
        }
        self.send(
            node,
            ToMaster::Result { attempt, outcome: Arc::new(Outcome::success(Default::default())) },
        );
    }

    pub(crate) fn tick(&mut self) {
        self.now_ms += TICK_MS;
        self.master.tick(&self.ledger);
        for (id, Worker { report, held }) in &mut self.workers {
            report.number += 1;
            let held = held.iter().copied().collect();
            let report = WorkerReport { held, wall_ms: WALL_MS + self.now_ms, ..report.clone() };
            self.master.on_message(&self.ledger, *id, Boot(1), 1, ToMaster::Report(report.into()));
        }
        self.commit();
    }

    /// Applies what the leader proposes, and delivers its messages.
    pub(crate) fn commit(&mut self) {
        while let Some(entry) = self.master.proposal(&self.ledger, WALL_MS + self.now_ms) {
            let effects = self.ledger.apply(self.ledger.applied() + 1, &entry);
            self.master.on_applied(&self.ledger, &effects);
        }
        for action in self.master.drain() {
            let Action::Send { to, body } = action else { continue };
            let Some(worker) = self.workers.get_mut(&to) else { continue };
            match body {
                ToNode::Dispatch(dispatch) if worker.held.insert(dispatch.attempt) => {
                    self.started.push((to, dispatch.attempt));
                }
                ToNode::Expected(answer) | ToNode::ExpectedWithSummary(answer, _) => {
                    worker.report.last_answer = answer.number;
                }
                _ => {}
            }
        }
    }

    fn send(&mut self, from: NodeId, message: ToMaster) {
        self.master.on_message(&self.ledger, from, Boot(1), 1, message);
    }
}

/// The number under which the job of an attempt was submitted.
pub(crate) fn index_of(attempt: AttemptRef) -> usize {
    attempt.job.0 as usize - 1
}
