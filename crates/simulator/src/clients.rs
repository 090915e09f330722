//! Simulated clients: they submit, cancel and read through any node, repeat unanswered requests, and check the answers.

use std::collections::BTreeMap;
use std::sync::Arc;

use node_core::Input;
use protocol::{Adjustment, Answer, Boot, JobId, NodeId, Refusal, Request, ScheduleOrder};
use worker::RequestOutcome;

use crate::executor::SimProgram;
use crate::invariants::{self, CheckResult, ClientRequest, must};
use crate::job_specs::job_spec;
use crate::limits::{
    BATCH_CHANGE_PERMILLE, BURST_JOBS, BURST_PERMILLE, CACHED_PERMILLE, FRONT_END_TIMEOUT_US, GRAPH_PERMILLE,
    MS, OPEN_JOBS, SECOND,
};
use crate::recodex_workers;
use crate::world::{Event, World};

/// How often a node is refused for its name before it gets another one.
const NAME_REFUSALS_MAX: u32 = 20;

/// A job that a client wants to submit.
#[derive(Clone, Debug)]
pub(crate) struct WantedJob {
    pub(crate) key: Option<String>,
    pub(crate) program: SimProgram,
    /// Whether only lab workers can run the job.
    pub(crate) is_lab: bool,
    /// Whether ReCodEx workers evaluate the job.
    pub(crate) is_evaluation: bool,
    /// Whether the request reuses a key with different content. It must be refused while the key is remembered.
    pub(crate) misuse: bool,
    /// Reserved thousandths of a core. Jobs with some have no further options.
    pub(crate) cpu_milli: u32,
}

impl WantedJob {
    pub(crate) fn plain(program: SimProgram) -> Self {
        Self { key: None, program, is_lab: false, is_evaluation: false, misuse: false, cpu_milli: 0 }
    }
}

/// A request to a node.
#[derive(Clone, Debug)]
pub(crate) enum ClientOperation {
    Submit(WantedJob),
    /// A submission, with the job id that its gateway has chosen.
    Submitted(JobId, WantedJob),
    /// Several jobs at once: the id of the first one and their number.
    Graph(JobId, usize),
    Cancel(JobId),
    /// A request whose answer does not matter.
    Unchecked,
    Adjust(JobId, Adjustment),
    /// Withdrawal of a job whose front end was told that it is rejected.
    Withdrawn(JobId),
    Transfer,
    /// Excludes a node from new attempts, or admits it again.
    Drain(NodeId, bool),
    /// Makes, changes or removes a schedule.
    Schedule(ScheduleOrder),
    /// A read, with all that clients had been told before it began.
    Read(invariants::ReadMark),
    Join {
        of: usize,
        boot: Boot,
    },
}

/// Open requests, with the node that received each.
#[derive(Default)]
pub(crate) struct Clients {
    last_request_id: u64,
    open: BTreeMap<u64, (ClientOperation, usize, Boot)>,
    last_job: u64,
    last_key: u64,
    /// Number of submissions with a key whose outcome is not certain yet.
    pub(crate) uncertain: usize,
    /// Acknowledged submissions, which are repeated later.
    acknowledged: Vec<WantedJob>,
}

impl Clients {
    pub(crate) fn new_request_id(&mut self, op: ClientOperation, at: usize, boot: Boot) -> u64 {
        self.last_request_id += 1;
        self.open.insert(self.last_request_id, (op, at, boot));
        self.last_request_id
    }

    /// Returns the number of a new job.
    pub(crate) fn new_job_number(&mut self) -> u64 {
        self.last_job += 1;
        self.last_job
    }

    pub(crate) fn is_open(&self, request_id: u64) -> bool {
        self.open.contains_key(&request_id)
    }

    pub(crate) fn forget(&mut self, request_id: u64) {
        self.open.remove(&request_id);
    }

    /// The jobs whose submission has no answer yet, the newest first.
    pub(crate) fn open_submissions(&self) -> impl Iterator<Item = JobId> + '_ {
        self.open.values().rev().filter_map(|(op, ..)| match op {
            ClientOperation::Submitted(job, _) => Some(*job),
            _ => None,
        })
    }

    /// Number of open client requests, including submissions with an uncertain outcome.
    pub(crate) fn waiting(&self) -> usize {
        let users = self.open.values().filter(|(op, ..)| !matches!(op, ClientOperation::Join { .. }));
        users.count() + self.uncertain
    }
}

impl World<'_> {
    /// Sends the next request of a client.
    pub(crate) fn send_client_request(&mut self, client: usize) {
        if self.now_us >= self.clients_until_us {
            return;
        }
        let pause_us = self.rng.between(20 * MS, 400 * MS);
        self.after(pause_us, Event::Client(client));
        let full = self.checker.open + self.clients.waiting() >= OPEN_JOBS;
        let op = match self.rng.below(100) {
            0..66 if full => return,
            0..66 if recodex_workers::is_enabled(self.config.seed) && self.rng.percent(25) => {
                ClientOperation::Submit(self.new_evaluation())
            }
            0..66 => ClientOperation::Submit(self.new_job()),
            66..78 => {
                let some: Vec<JobId> = self.checker.acknowledged.iter().rev().take(20).copied().collect();
                let Some(job) = self.rng.pick(&some) else { return };
                ClientOperation::Cancel(job)
            }
            78..79 => ClientOperation::Transfer,
            79..80 => {
                let target = self.rng.index(self.nodes.len());
                ClientOperation::Drain(self.nodes[target].id, true)
            }
            80..82 => ClientOperation::Schedule(self.new_schedule_order()),
            _ => ClientOperation::Read(self.checker.read_mark()),
        };
        if let ClientOperation::Submit(WantedJob { key: Some(_), .. }) = &op {
            self.clients.uncertain += 1;
            // Sometimes the same submission is sent twice at once, through the same node or two.
            if self.rng.percent(10) {
                self.clients.uncertain += 1;
                self.send_request(op.clone());
            }
        }
        self.send_request(op);
        if !full && self.rng.below(1_000) < BURST_PERMILLE {
            self.burst();
        }
        if !full && self.rng.below(1_000) < GRAPH_PERMILLE {
            self.submit_graph();
        }
        if !full && self.rng.below(1_000) < CACHED_PERMILLE {
            self.submit_cached();
        }
        if !full && self.rng.below(1_000) < BATCH_CHANGE_PERMILLE {
            self.change_batch();
        }
        if !full {
            self.submit_pipeline();
        }
        self.adjust_jobs();
        self.update_jobs();
    }

    /// Creates an evaluation for ReCodEx workers, sometimes the same one as before.
    fn new_evaluation(&mut self) -> WantedJob {
        if !self.rng.percent(10) {
            self.clients.last_job += 1;
        }
        let number = self.clients.last_job;
        let run_ms = self.rng.between(5, 1_500);
        let fails = if self.rng.percent(15) { self.rng.between(1, 3) } else { 0 };
        WantedJob { is_evaluation: true, ..WantedJob::plain(SimProgram { number, run_ms, fails }) }
    }

    /// Submits many short jobs and a few long ones at once, so that workers get prefetched attempts.
    fn burst(&mut self) {
        for _ in 0..BURST_JOBS {
            let quick_ms = self.rng.percent(96).then(|| self.rng.between(1, 4));
            let is_lab = self.rng.percent(20);
            // A working lab worker answers within its time limit.
            let slow_ms = if is_lab { 600.min(self.config.answer_timeout_ms / 2) } else { 600 };
            let run_ms = quick_ms.unwrap_or(slow_ms);
            let program = SimProgram { number: self.clients.new_job_number(), run_ms, fails: 0 };
            self.send_request(ClientOperation::Submit(WantedJob { is_lab, ..WantedJob::plain(program) }));
        }
    }

    /// Creates a new job, or sometimes repeats an earlier one with its key.
    fn new_job(&mut self) -> WantedJob {
        let clients = &mut self.clients;
        // If history is deleted, the key may be free again.
        let forgets = self.config.keep_jobs < u64::MAX;
        if !forgets && !clients.acknowledged.is_empty() && self.rng.percent(8) {
            let index = self.rng.index(clients.acknowledged.len());
            let mut wanted = clients.acknowledged[index].clone();
            wanted.misuse = self.rng.percent(30);
            return wanted;
        }
        let is_lab = self.rng.percent(25);
        let run_ms = match self.rng.below(100) {
            // A working lab worker answers within its time limit.
            _ if is_lab => self.rng.between(5, self.config.answer_timeout_ms / 2),
            0..80 => self.rng.between(5, 300),
            80..97 => self.rng.between(300, 1_500),
            _ => self.rng.between(1_500, 4_000),
        };
        let fails = if self.rng.percent(8) { self.rng.between(1, 4) } else { 0 };
        let program = SimProgram { number: clients.new_job_number(), run_ms, fails };
        let key = self.rng.percent(60).then(|| {
            clients.last_key += 1;
            format!("key-{}", clients.last_key)
        });
        WantedJob { key, is_lab, ..WantedJob::plain(program) }
    }

    /// Sends a request to a running node. Without one, submissions with a key are retried later.
    pub(crate) fn send_request(&mut self, op: ClientOperation) {
        match self.pick_wanting().or_else(|| self.pick_serving()) {
            Some(host) => self.send_request_to(host, op),
            None => self.retry(op),
        }
    }

    pub(crate) fn send_request_to(&mut self, host: usize, op: ClientOperation) {
        let boot = self.nodes[host].boot;
        match op {
            ClientOperation::Submit(wanted) => {
                let job = self.new_job_id();
                let (mut spec, fingerprint) = job_spec(&wanted);
                self.config.add_lost_after(&mut spec, wanted.program.number);
                let evaluation = spec.extensions.recodex.as_ref().map(|recodex| recodex.id.clone());
                let (key, payload, misuse) = (wanted.key.clone(), spec.payload.clone(), wanted.misuse);
                let client_request =
                    ClientRequest { key, payload, misuse, evaluation, is_lab: wanted.is_lab };
                self.checker.requests.insert(job, client_request);
                let request =
                    Request::Submit { job, spec: Arc::new(spec), key: wanted.key.clone(), fingerprint };
                let is_evaluation = wanted.is_evaluation;
                let request_id =
                    self.clients.new_request_id(ClientOperation::Submitted(job, wanted), host, boot);
                if is_evaluation {
                    self.after(FRONT_END_TIMEOUT_US, Event::FrontEndTimeout(host, boot, request_id, job));
                }
                self.push_input(host, Input::Request { request_id, request });
            }
            ClientOperation::Cancel(job) => {
                self.checker.cancelling.insert(job);
                self.ask(host, op, Request::Cancel { job });
            }
            ClientOperation::Transfer => {
                let target = self.rng.index(self.nodes.len());
                let to = self.rng.percent(60).then(|| self.nodes[target].id);
                self.ask(host, op, Request::Transfer { to });
            }
            ClientOperation::Drain(node, draining) => self.ask(host, op, Request::Drain { node, draining }),
            ClientOperation::Adjust(job, adjustment) => {
                self.ask(host, op, Request::Adjust { job, adjustment })
            }
            ClientOperation::Schedule(ref order) => {
                self.ask(host, op.clone(), Request::Schedule(order.clone()))
            }
            ClientOperation::Read(_) => {
                let request_id = self.clients.new_request_id(op, host, boot);
                self.push_input(host, Input::Read { request_id });
            }
            ClientOperation::Submitted(..)
            | ClientOperation::Graph(..)
            | ClientOperation::Unchecked
            | ClientOperation::Withdrawn(_)
            | ClientOperation::Join { .. } => {}
        }
    }

    /// Sends a request to a node, and remembers what its answer belongs to.
    pub(crate) fn ask(&mut self, host: usize, op: ClientOperation, request: Request) {
        let request_id = self.clients.new_request_id(op, host, self.nodes[host].boot);
        self.push_input(host, Input::Request { request_id, request });
    }

    /// Processes the answer to a request.
    pub(crate) fn on_outcome(
        &mut self,
        host: usize,
        request_id: u64,
        outcome: RequestOutcome,
    ) -> CheckResult {
        let Some((op, ..)) = self.clients.open.remove(&request_id) else { return Ok(()) };
        match (op, outcome) {
            (ClientOperation::Submitted(job, wanted), outcome) => {
                return self.on_submitted(host, job, wanted, outcome);
            }
            (ClientOperation::Graph(first, jobs), outcome) => return self.on_graph(first, jobs, &outcome),
            (ClientOperation::Cancel(job), RequestOutcome::Answer(answer)) => {
                return self.on_cancelled(job, &answer);
            }
            (ClientOperation::Withdrawn(job), RequestOutcome::Answer(Answer::Done)) => {
                return self.on_withdrawn(job);
            }
            (ClientOperation::Drain(node, draining), outcome) => self.on_drained(node, draining, &outcome),
            (ClientOperation::Join { of, boot }, RequestOutcome::Answer(Answer::Done)) => {
                if let Some(running) = self.nodes[of].run(boot) {
                    running.joined = true;
                }
            }
            (
                ClientOperation::Join { of, boot },
                RequestOutcome::Answer(Answer::Refused(Refusal::NameTaken { .. })),
            ) => {
                self.on_name_taken(of, boot);
            }
            _ => {}
        }
        Ok(())
    }

    /// `acked_survives`, the other way round: a job that a front end was told is rejected is not open and never will be.
    fn on_withdrawn(&mut self, job: JobId) -> CheckResult {
        let state = self.checker.jobs.get(&job).map(|known| known.state);
        self.checker.withdrawn.insert(job);
        self.checker.rejected.insert(job);
        must(state.is_none_or(protocol::JobState::is_terminal), "acked_survives", || {
            format!("{job} was taken back and is {state:?}")
        })
    }

    /// Ends the drain of a node after a while, and repeats that until it has taken effect.
    fn on_drained(&mut self, node: NodeId, draining: bool, outcome: &RequestOutcome) {
        if draining {
            let pause_us = self.rng.between(SECOND / 2, 4 * SECOND);
            self.after(pause_us, Event::Retry(Box::new(ClientOperation::Drain(node, false))));
        } else if !matches!(
            outcome,
            RequestOutcome::Answer(Answer::Done | Answer::Refused(Refusal::Impossible(_)))
        ) {
            self.retry(ClientOperation::Drain(node, false));
        }
    }

    fn on_submitted(
        &mut self,
        host: usize,
        requested: JobId,
        wanted: WantedJob,
        outcome: RequestOutcome,
    ) -> CheckResult {
        match outcome {
            RequestOutcome::Answer(Answer::Accepted { job, replayed }) => {
                self.checker.names_its_job(job, requested)?;
                let same = self.checker.requests.get(&job).is_some_and(|first| first.misuse == wanted.misuse);
                must(same, "key_is_one_job", || {
                    format!("another request than {requested} got {job} under {:?}", wanted.key)
                })?;
                self.checker.acknowledged(self.now_us, job, requested, wanted.key.as_deref())?;
                self.log(|| {
                    format!("n{} acknowledges {job}{}", host + 1, if replayed { " again" } else { "" })
                });
                self.digest.word(job.0 as u64);
                if wanted.key.is_some() {
                    self.clients.uncertain -= 1;
                    self.clients.acknowledged.push(wanted);
                }
            }
            RequestOutcome::Answer(Answer::Refused(Refusal::KeyReused { job })) => {
                let created = wanted.key.as_ref().is_some_and(|key| self.checker.created(key, job));
                let other =
                    self.checker.requests.get(&job).is_some_and(|first| first.misuse != wanted.misuse);
                must(other && created, "key_is_one_job", || {
                    format!("{:?} is refused as used for {job}, which it did not make", wanted.key)
                })?;
                self.clients.uncertain -= 1;
            }
            // The job has a field that needs all nodes to be updated. A user is told so, and does not repeat it.
            RequestOutcome::Answer(Answer::Refused(Refusal::NotNow(_))) => {
                self.checker.check_rejected(requested)?;
                self.clients.uncertain -= usize::from(wanted.key.is_some());
            }
            RequestOutcome::Answer(_)
            | RequestOutcome::Busy
            | RequestOutcome::NoQuorum { handed_over: false } => {
                self.checker.check_rejected(requested)?;
                self.retry(ClientOperation::Submit(wanted));
            }
            // The outcome is unknown. With a key, the submission can be repeated safely.
            RequestOutcome::NoQuorum { handed_over: true } => self.retry(ClientOperation::Submit(wanted)),
        }
        Ok(())
    }

    /// `acked_survives`: cancelling an open, acknowledged job never answers that it does not exist. (An ended one may have left
    /// the ledger.) A job reported as cancelled or ended is so.
    fn on_cancelled(&mut self, job: JobId, answer: &Answer) -> CheckResult {
        let state = self.checker.jobs.get(&job).map(|known| known.state);
        if matches!(answer, Answer::Done | Answer::Refused(Refusal::Ended { .. })) {
            self.checker.ended.push(job);
        }
        let right = match answer {
            Answer::Done => state == Some(protocol::JobState::Cancelled),
            Answer::Refused(Refusal::Ended { .. } | Refusal::NotFound) => {
                state.is_some_and(protocol::JobState::is_terminal)
            }
            _ => true,
        };
        must(right, "acked_survives", || {
            format!("cancelling {job}, which is {state:?}, was answered {answer:?}")
        })
    }

    pub(crate) fn on_read_ready(&mut self, host: usize, request_id: u64) -> CheckResult {
        let Some((ClientOperation::Read(mark), ..)) = self.clients.open.remove(&request_id) else {
            return Ok(());
        };
        self.counts.reads += 1;
        let node = &self.nodes[host];
        let Some(running) = &node.running else { return Ok(()) };
        self.checker.read(host + 1, running.core.ledger(), &node.history, mark)
    }

    /// Handles a refused name. A node with a new disk cannot use the name of its predecessor while that is still a member, so it
    /// gets another one after a while.
    fn on_name_taken(&mut self, host: usize, boot: Boot) {
        let node = &mut self.nodes[host];
        if node.boot != boot || node.running.is_none() {
            return;
        }
        node.refused += 1;
        if node.refused >= NAME_REFUSALS_MAX {
            node.refused = 0;
            node.name.push('x');
            self.crash(host);
            self.after(SECOND, Event::Start(host));
        }
    }

    /// Handles the end of a node's run: its open requests get no answer.
    pub(crate) fn on_requests_lost(&mut self, host: usize, boot: Boot) {
        let of_it = |(_, at, its): &(ClientOperation, usize, Boot)| (*at, *its) == (host, boot);
        let lost: Vec<u64> = self.clients.open.iter().filter(|(_, o)| of_it(o)).map(|(t, _)| *t).collect();
        for request_id in lost {
            match self.clients.open.remove(&request_id) {
                Some((ClientOperation::Submitted(_, wanted), ..)) => {
                    self.retry(ClientOperation::Submit(wanted))
                }
                Some((ClientOperation::Drain(node, draining), ..)) => {
                    self.on_drained(node, draining, &RequestOutcome::NoQuorum { handed_over: true });
                }
                _ => {}
            }
        }
    }

    /// Repeats submissions with a key and ends of drains. The outcome of other requests stays unknown.
    fn retry(&mut self, op: ClientOperation) {
        if matches!(
            &op,
            ClientOperation::Submit(WantedJob { key: Some(_), .. }) | ClientOperation::Drain(_, false)
        ) {
            let pause_us = self.rng.between(20 * MS, SECOND / 2);
            self.after(pause_us, Event::Retry(Box::new(op)));
        }
    }

    /// Submits a last job with a key through this node.
    pub(crate) fn submit_last_job(&mut self, host: usize) {
        let program = SimProgram { number: self.clients.new_job_number(), run_ms: 50, fails: 0 };
        let key = Some(format!("last-{}", host + 1));
        self.clients.uncertain += 1;
        self.send_request_to(host, ClientOperation::Submit(WantedJob { key, ..WantedJob::plain(program) }));
    }
}
