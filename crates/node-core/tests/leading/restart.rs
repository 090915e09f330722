//! A cluster of one node that restarts while its attempt goes on. The simulator has larger clusters.

use std::sync::Arc;

use node_core::{HandedAttempts, Input, NodeCore, Output};
use protocol::{AttemptRef, Boot, JobId, JobState, Outcome, Request, submit};

use crate::late::settings;

const ATTEMPT: AttemptRef = AttemptRef { job: JobId(1), attempt: 1 };

struct Node {
    core: NodeCore,
    boot: Boot,
    hard: Option<consensus::HardState>,
    log: Vec<consensus::Entry>,
    started: Vec<AttemptRef>,
}

impl Node {
    /// A node that runs [`ATTEMPT`], and has prepared its restart.
    fn prepared() -> Self {
        let core = NodeCore::open(settings(1), None, Vec::new()).unwrap();
        let mut node = Self { core, boot: Boot(1), hard: None, log: Vec::new(), started: Vec::new() };
        node.run_until(|node| node.core.level() == protocol::LEVEL);
        let spec = Arc::new(submit::defaults("echo"));
        let request = Request::Submit { job: ATTEMPT.job, spec, key: None, fingerprint: [0; 32] };
        node.core.handle(Input::Request { request_id: 1, request }, 0);
        node.run_until(|node| node.started == [ATTEMPT]);
        assert!(!node.core.may_restart(), "nobody said that it should");
        node.core.handle(Input::Restart, 0);
        assert!(!node.core.may_restart(), "the ledger does not know of it");
        node.run_until(|node| node.core.may_restart());
        node
    }

    fn restart(&mut self, handed: HandedAttempts) {
        self.boot.0 += 1;
        let mut settings = settings(1);
        settings.member.boot = self.boot;
        self.core = NodeCore::open(settings, self.hard, self.log.clone()).unwrap();
        self.core.adopt(handed);
    }

    fn run_until(&mut self, condition: impl Fn(&Self) -> bool) {
        for _ in 0..1_000 {
            if condition(self) {
                return;
            }
            self.core.handle(Input::Tick, 0);
            for output in self.core.process(0) {
                match output {
                    Output::Write(write) => {
                        self.hard = write.hard.or(self.hard);
                        self.log.extend(write.entries);
                        self.core.handle(Input::Synced(write.number), 0);
                    }
                    Output::Run(dispatch) => self.started.push(dispatch.attempt),
                    Output::Kill(attempt) => panic!("{attempt:?} is stopped"),
                    _ => {}
                }
            }
        }
        panic!("it did not come within 1,000 ticks");
    }
}

#[test]
fn an_attempt_outlasts_two_restarts_in_quick_succession() {
    let mut node = Node::prepared();
    node.restart(node.core.handed_attempts());
    node.restart(node.core.handed_attempts());
    node.run_until(|node| node.core.roster_is_new());
    assert!(node.core.handed_attempts().running().eq([ATTEMPT]));
    assert!(node.core.ledger().attempts_on(protocol::NodeId(1)).eq([(ATTEMPT, Boot(3))]));
}

#[test]
fn a_result_that_comes_before_the_adoption_ends_the_only_attempt() {
    let mut node = Node::prepared();
    node.restart(node.core.handed_attempts());
    node.core.handle(Input::Ended { attempt: ATTEMPT, outcome: Outcome::success("ok".into()) }, 0);
    node.run_until(|node| node.core.ledger().state(ATTEMPT.job) == Some(JobState::Succeeded));
    assert_eq!((node.core.ledger().job(ATTEMPT.job).unwrap().attempts.len(), node.started.len()), (1, 1));
}

#[test]
fn a_run_that_is_handed_nothing_starts_the_job_again_although_a_restart_was_announced() {
    let mut node = Node::prepared();
    node.restart(HandedAttempts::default());
    node.run_until(|node| node.started.len() == 2);
    assert!(node.core.ledger().clock_ms() < protocol::absence::RESTART_WAIT_MS / 2);
}
