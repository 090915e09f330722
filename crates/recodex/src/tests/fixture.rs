//! A ledger, front ends and workers for the tests.

use std::sync::Arc;

use broker::{OutgoingMessage, RoutingId};
use bytes::Bytes;
use master::{Effect, Ledger};
use node_core::{AttachedEvent, Input, WorkerId};
use protocol::recodex;
use protocol::{
    AttemptRef, Boot, ClusterChange, Command, CommandBatch, Dispatch, Fact, ForwardId, JobId, JobSpec,
    LossCause, Member, NodeId, Outcome,
};

use crate::actions::{PortActions, RecodexLog};
use crate::wire;
use crate::workers::RecodexWorkerSessions;

pub(super) const HERE: NodeId = NodeId(1);
pub(super) const ELSEWHERE: NodeId = NodeId(2);
pub(super) const BOOT: Boot = Boot(7);

pub(super) fn logs() -> (RecodexLog, logdb::Log) {
    let log = logdb::Log::in_memory("n1");
    (RecodexLog(log.clone()), log)
}

pub(super) fn peer(name: &'static str) -> RoutingId {
    RoutingId(Bytes::from_static(name.as_bytes()))
}

pub(super) fn frames(parts: &[&str]) -> Vec<Bytes> {
    parts.iter().map(|part| Bytes::copy_from_slice(part.as_bytes())).collect()
}

/// Returns the frames and the receiver of each message.
pub(super) fn sent(messages: &[OutgoingMessage]) -> Vec<(RoutingId, Vec<Bytes>)> {
    messages.iter().map(|message| (message.to.clone(), message.frames.clone())).collect()
}

/// A ledger with two members.
pub(super) struct TestLedger(pub(super) Ledger);

impl TestLedger {
    pub(super) fn new() -> Self {
        let mut ledger = Self(Ledger::new());
        let member = |id, boot| {
            let (http, link, broker) =
                ("127.0.0.1:1".to_owned(), "127.0.0.1:1".to_owned(), "127.0.0.1:1".to_owned());
            ClusterChange::Member(Member {
                id,
                number: 0,
                boot,
                name: format!("n{}", id.0),
                http,
                link,
                broker,
            })
        };
        let changes = [member(HERE, BOOT), member(ELSEWHERE, Boot(1)), ClusterChange::Open];
        ledger.apply(changes.into_iter().map(Command::Configure).collect());
        ledger
    }

    fn apply(&mut self, commands: Vec<Command>) -> Vec<Fact> {
        let index = self.0.applied() + 1;
        let effects =
            self.0.apply(index, &CommandBatch { clock_ms: index, wall_ms: index, term: 1, commands });
        let facts = effects.into_iter().filter_map(|effect| match effect {
            Effect::Fact(fact) => Some(Fact::clone(&fact)),
            _ => None,
        });
        facts.collect()
    }

    /// Submits a job. Job 1 is the evaluation `j1`, job 2 is `j2`, and so on.
    pub(super) fn submit(&mut self, job: u128) {
        self.submit_other(job, recodex::job(format!("j{job}"), Vec::new(), &frames(&["a", "r"]), true, 2));
    }

    pub(super) fn submit_other(&mut self, job: u128, spec: JobSpec) {
        let origin = ForwardId { gateway: HERE, boot: BOOT, number: job as u64, floor: 1 };
        let spec = Arc::new(spec);
        self.apply(vec![Command::Submit { job: JobId(job), spec, key: None, fingerprint: [0; 32], origin }]);
    }

    pub(super) fn assign(&mut self, job: u128, attempt: u32, node: NodeId, boot: Boot) -> Dispatch {
        let id = JobId(job);
        self.apply(vec![Command::Assign { job: id, attempt, node, boot }]);
        let spec = Arc::clone(&self.0.job(id).expect("it is there").spec);
        Dispatch { attempt: AttemptRef { job: id, attempt }, term: 1, spec }
    }

    pub(super) fn lose(&mut self, job: u128, attempt: u32, cause: LossCause) -> Vec<Fact> {
        self.apply(vec![Command::Requeue { job: JobId(job), attempt, cause }])
    }

    pub(super) fn finish(&mut self, job: u128, attempt: u32, outcome: Outcome) -> Vec<Fact> {
        let outcome = Arc::new(outcome);
        self.apply(vec![Command::FinishByRule { job: JobId(job), attempt, node: HERE, outcome }])
    }

    /// Ends the pause after a failure.
    pub(super) fn release(&mut self, job: u128) {
        self.apply(vec![Command::Release { job: JobId(job) }]);
    }

    pub(super) fn expire(&mut self, job: u128) -> Vec<Fact> {
        self.apply(vec![Command::Expire { job: JobId(job), reason: protocol::FailureReason::Unsatisfiable }])
    }
}

/// The workers' sessions with their ledger and log.
pub(super) struct Fixture {
    pub(super) ledger: TestLedger,
    pub(super) workers: RecodexWorkerSessions,
    pub(super) log: logdb::Log,
}

impl Fixture {
    pub(super) fn new() -> Self {
        let (recodex_log, log) = logs();
        let workers = RecodexWorkerSessions::new(recodex_log, true);
        Self { ledger: TestLedger::new(), workers, log }
    }

    pub(super) fn send(&mut self, name: &'static str, parts: &[&str]) -> PortActions {
        let mut actions = PortActions::default();
        self.workers.on_message(
            &peer(name),
            wire::parse_worker_message(&frames(parts)),
            &self.ledger.0,
            &mut actions,
        );
        actions
    }

    /// Connects and registers a worker that can run job 1.
    pub(super) fn register(&mut self, name: &'static str, more: &[&str]) -> PortActions {
        self.workers.opened(peer(name));
        let parts: Vec<&str> =
            ["init", "group1", "env=c", "", "description=w one"].iter().chain(more).copied().collect();
        self.send(name, &parts)
    }

    pub(super) fn disconnect(&mut self, name: &'static str) -> PortActions {
        let mut actions = PortActions::default();
        self.workers.closed(&peer(name), &mut actions);
        actions
    }

    /// Submits job 1 and assigns it to the worker `worker` of this node.
    pub(super) fn assign_job_1(&mut self, worker: u64) -> OutgoingMessage {
        self.ledger.submit(1);
        let dispatch = self.ledger.assign(1, 1, HERE, BOOT);
        self.workers.assign(WorkerId::Recodex(worker), &dispatch).expect("a letter")
    }

    pub(super) fn warnings(&self) -> usize {
        self.log.after(0, 1_000).iter().filter(|line| line.level == logdb::Level::Warn).count()
    }
}

/// Returns the worker of the only `Welcome` among these inputs, and the evaluation it is working on.
pub(super) fn registered(inputs: &[Input]) -> Option<(WorkerId, Option<&str>)> {
    let mut all = inputs.iter().filter_map(|input| match input {
        Input::Attached(worker, AttachedEvent::Registered { current_job, .. }) => {
            Some((*worker, current_job.as_deref()))
        }
        _ => None,
    });
    all.next().filter(|_| all.next().is_none())
}

pub(super) fn attempt(job: u128, attempt: u32) -> AttemptRef {
    AttemptRef { job: JobId(job), attempt }
}
