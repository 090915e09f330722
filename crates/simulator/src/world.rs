//! The simulated cluster: processes events in the order of virtual time and checks the invariants after each.

use std::collections::BTreeMap;

use node_core::{Input, NodeCore, WorkerId};
use protocol::{AttemptRef, Boot, Load, NodeId, Request};

use crate::Plan;
use crate::bandwidth::{Bandwidth, Connection};
use crate::clients::{ClientOperation, Clients};
use crate::contact_times::ContactTimes;
use crate::disk::DiskFault;
use crate::history_digest::HistoryDigest;
use crate::invariants::{CheckResult, InvariantChecker, InvariantViolation, must};
use crate::lab_workers::LabWorkerStep;
use crate::limits::{
    CHECK_US, CLIENTS, EVENTS_MAX, FOUNDER_AHEAD_MS, FOUNDERS_AHEAD, JOIN_US, KEEP_JOBS, MS,
    NODES_WITHOUT_WORKERS, PROBE_US, RETRY_US, SECOND, TICK_MS, has_moves, has_slow_links,
};
use crate::network::{Network, SessionDirection};
use crate::node::{self, ClusterConfig, Node, RunningNode};
use crate::process_faults::{Fault, FaultEnd};
use crate::recodex_workers::{self, SimRecodexWorkers};
use crate::rng::Rng;
use crate::snapshots;

/// A scheduled event.
pub(crate) enum Event {
    Start(usize),
    /// A step of a node. Events of earlier runs are dropped.
    Step(usize, Boot),
    Tick(usize, Boot),
    Probe(usize, Boot),
    Join(usize, Boot),
    Synced(usize, Boot),
    Snapshot(usize, Boot, Box<snapshots::SnapshotStep>),
    DiskFailed(usize, Boot),
    /// The disk write with this number has taken too long.
    DiskHangs(usize, Boot, u64),
    LabWorker(usize, Boot, WorkerId, LabWorkerStep),
    /// The end of a leader's wait for a fuller entry.
    BatchTimeout(usize, Boot, u64),
    RecodexWorker(usize, recodex_workers::RecodexStep),
    /// The front end that requested this job from a node stops waiting. The number is the request id.
    FrontEndTimeout(usize, Boot, u64, protocol::JobId),
    AttemptEnd(usize, Boot, AttemptRef, bool),
    /// A receiver answers the call with this number, which the node made as the leader of this term.
    Webhook(usize, Boot, u64, u64),
    /// A leader's node looks at the jobs of a group that are due at this time.
    Resolve(usize, Boot, protocol::JobId, u64),
    /// A consensus message from one node to another, in this session of their link.
    Peer(usize, usize, u64, Box<consensus::Message>),
    /// A node in a long step gives a sign of life.
    KeepAlive(usize, Box<consensus::Message>),
    /// So many bytes of a connection have passed the links.
    Segment(Connection, u64),
    /// The first message of a broker session is due.
    BrokerMessage(SessionDirection),
    /// The first node notices that its link to the second one is closed.
    LinkClosed(usize, usize, NodeId, bool),
    /// All nodes dial their peers.
    Dial,
    Client(usize),
    Retry(Box<ClientOperation>),
    Fault,
    EndFault(FaultEnd),
    Check,
}

/// The cluster, its environment and the state of all checks.
pub(crate) struct World<'a> {
    pub(crate) config: ClusterConfig,
    pub(crate) rng: Rng,
    pub(crate) now_us: u64,
    pub(crate) steps: u64,
    sequence: u64,
    pub(crate) events: BTreeMap<(u64, u64), Event>,
    pub(crate) nodes: Vec<Node>,
    pub(crate) network: Network,
    pub(crate) bandwidth: Bandwidth,
    /// Set while `sent_once` is checked.
    pub(crate) sent_data: Option<crate::slow_links::SentData>,
    pub(crate) clients: Clients,
    pub(crate) recodex: SimRecodexWorkers,
    pub(crate) checker: InvariantChecker,
    pub(crate) contacts: ContactTimes,
    pub(crate) digest: HistoryDigest,
    pub(crate) counts: Counts,
    pub(crate) timed_fault: Option<crate::timed_faults::TimedFault>,
    /// Time since which all clocks are right, except for small differences.
    pub(crate) clocks_right_us: u64,
    /// End of the phase with faults.
    pub(crate) faults_until_us: u64,
    /// End of the phase with client requests.
    pub(crate) clients_until_us: u64,
    verbose: bool,
    logger: &'a mut dyn FnMut(&str),
}

/// Counters for [`crate::Summary`].
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    pub(crate) crashes: u64,
    pub(crate) faults: [u64; Fault::ALL.len()],
    pub(crate) reads: u64,
}

impl Counts {
    pub(crate) fn fault(&mut self, fault: Fault) {
        self.faults[fault as usize] += 1;
    }
}

impl<'a> World<'a> {
    pub(crate) fn new(plan: &Plan, logger: &'a mut dyn FnMut(&str)) -> Self {
        let mut rng = Rng::new(plan.seed);
        let mut nodes: Vec<Node> = (0..plan.nodes).map(|host| Node::new(host, &mut rng)).collect();
        // The clock of the node that founds the cluster may be ahead until the first fault that changes clocks.
        if plan.seed.is_multiple_of(FOUNDERS_AHEAD) {
            nodes[0].jump_ms = FOUNDER_AHEAD_MS;
        }
        // At least one lab worker exists, so that lab jobs can run.
        nodes[1].lab_workers += 1;
        let has_workers = nodes.len() > NODES_WITHOUT_WORKERS;
        let replicas = if has_workers { rng.between(3, 5) as usize } else { NODES_WITHOUT_WORKERS };
        let voters = if replicas.min(nodes.len()) == 5 && rng.percent(50) { 5 } else { 3 };
        let runs_jobs = match rng.percent(25) {
            true => master::RunsJobs::Always,
            false if plan.seed % 5 == 4 => master::RunsJobs::WhenFull,
            false => master::RunsJobs::Auto,
        };
        let keep_jobs = if rng.percent(25) { KEEP_JOBS } else { u64::MAX };
        let answer_timeout_ms = rng.between(500, 2_000);
        let policy = if rng.percent(20) { master::Policy::Multi } else { master::Policy::Single };
        let config = ClusterConfig {
            seed: plan.seed,
            voters,
            replicas,
            runs_jobs,
            policy,
            keep_jobs,
            answer_timeout_ms,
            mutant: plan.mutant,
        };
        // On slow links, the usual clients and faults begin later.
        let length_us = if has_slow_links(plan.seed) { 0 } else { plan.minutes * 60 * SECOND };
        let mut this = Self {
            config,
            rng,
            now_us: 0,
            steps: 0,
            sequence: 0,
            events: BTreeMap::new(),
            network: Network::new(nodes.len()),
            nodes,
            bandwidth: Bandwidth::default(),
            sent_data: None,
            clients: Clients::default(),
            recodex: SimRecodexWorkers::default(),
            checker: InvariantChecker::default(),
            contacts: ContactTimes::default(),
            digest: HistoryDigest::new(),
            counts: Counts::default(),
            timed_fault: None,
            clocks_right_us: 0,
            faults_until_us: length_us / 100 * crate::limits::FAULT_SHARE_PERCENT,
            clients_until_us: length_us,
            verbose: plan.verbose,
            logger,
        };
        this.checker.handovers.lost_after = config.lost_after();
        this.begin();
        this
    }

    /// Schedules the start of the founding node, the other nodes and the clients.
    fn begin(&mut self) {
        self.after(0, Event::Start(0));
        for host in 1..self.nodes.len() {
            let late = host >= node::FIRST_NODES && self.faults_until_us > 0 && self.rng.percent(50);
            let latest_us = if late { self.faults_until_us * 2 / 3 } else { 2 * SECOND };
            let after_us = self.rng.below(latest_us);
            self.after(after_us, Event::Start(host));
        }
        for client in 0..CLIENTS {
            self.after(SECOND, Event::Client(client));
        }
        if recodex_workers::is_enabled(self.config.seed) {
            self.connect_recodex_workers();
        }
        if has_moves(self.config.seed) {
            self.after(0, Event::Dial);
        }
        let first_us = self.rng.between(3 * SECOND, 12 * SECOND);
        self.after(first_us, Event::Fault);
        self.after(CHECK_US, Event::Check);
    }

    /// Processes all events until `until_us`.
    pub(crate) fn run(&mut self, until_us: u64) -> CheckResult {
        while let Some(entry) = self.events.first_entry() {
            if entry.key().0 > until_us {
                break;
            }
            let ((at_us, _), event) = entry.remove_entry();
            self.now_us = at_us;
            self.steps += 1;
            self.digest.word(at_us);
            self.handle(event)?;
        }
        self.now_us = until_us;
        must(self.events.len() <= EVENTS_MAX, "queue_moves", || {
            format!("{} events are under way", self.events.len())
        })
    }

    fn handle(&mut self, event: Event) -> CheckResult {
        match event {
            Event::Start(host) => return self.start(host),
            Event::Step(host, boot) => return self.step_node(host, boot),
            Event::Tick(host, boot) => self.tick(host, boot),
            Event::Probe(host, boot) => self.probe(host, boot),
            Event::Join(host, boot) => self.join(host, boot),
            Event::Synced(host, boot) => self.synced(host, boot),
            Event::Snapshot(host, boot, step) => return self.snapshot(host, boot, *step),
            Event::AttemptEnd(host, boot, attempt, by_itself) => {
                self.end_attempt(host, boot, attempt, by_itself)
            }
            Event::Resolve(host, boot, group, wall_ms) => self.resolve(host, boot, group, wall_ms),
            Event::Webhook(host, boot, term, call) => self.answer_webhook(host, boot, term, call),
            Event::DiskHangs(host, boot, number) => self.disk_hangs(host, boot, number),
            Event::DiskFailed(host, boot) => self.disk_failed(host, boot),
            Event::LabWorker(host, boot, worker, step) => self.lab_worker_step(host, boot, worker, step),
            Event::BatchTimeout(host, boot, wait) => self.end_batching(host, boot, wait),
            Event::RecodexWorker(number, step) => self.recodex_step(number, step),
            Event::FrontEndTimeout(host, boot, of, job) => self.on_front_end_timeout(host, boot, of, job),
            Event::Peer(from, to, session, message) => {
                if !self.network.is_cut(from, to) && self.network.link(from, to) == session {
                    self.push_input(to, Input::Peer(*message));
                }
            }
            Event::KeepAlive(host, message) => return self.send_peer(host, *message),
            Event::Segment(connection, bytes) => self.end_segment(connection, bytes),
            Event::BrokerMessage(direction) => self.deliver_broker_message(direction),
            Event::LinkClosed(at, peer, id, gone) => self.link_closed(at, peer, id, gone),
            Event::Dial => return self.dial_all(),
            Event::Client(client) => self.send_client_request(client),
            Event::Retry(op) => self.send_request(*op),
            Event::Fault => self.fault(),
            Event::EndFault(fault_end) => self.end_fault(fault_end),
            Event::Check => return self.check_queues(),
        }
        Ok(())
    }

    /// Starts a node from its disk with a new boot number.
    pub(crate) fn start(&mut self, host: usize) -> CheckResult {
        let node = &mut self.nodes[host];
        if node.running.is_some() {
            return Ok(());
        }
        if matches!(node.disk.fault, Some(DiskFault::Full | DiskFault::FailsOnce)) {
            // The disk cannot even store the new boot number.
            if node.disk.fault == Some(DiskFault::FailsOnce) {
                node.disk.fault = None;
            }
            self.after(RETRY_US, Event::Start(host));
            return Ok(());
        }
        node.boot.0 += 1;
        node.starts += 1;
        let boot = node.boot;
        let name = host + 1;
        let opened = node.disk.open(node.id.0, self.config.mutant);
        if node.disk.damaged {
            self.log(|| format!("n{name} refuses to start: {:?}", opened.as_ref().err()));
            return must(opened.is_err(), "acked_survives", || {
                format!("n{name} starts from a log that was changed")
            });
        }
        let (snapshot, hard, entries) = opened.map_err(|error| cannot_start(name, &error))?;
        let settings = node::settings(self.config, node);
        let core = NodeCore::open_from(settings, snapshot, hard, entries)
            .map_err(|error| cannot_start(name, &error))?;
        node.running = Some(RunningNode::new(core));
        self.take_over(host);
        self.checker.disturbed(self.now_us, 0);
        self.log(|| format!("n{name} starts, boot {}", boot.0));
        let first_us = self.rng.below(TICK_MS * MS);
        self.after(first_us, Event::Tick(host, boot));
        self.after(first_us, Event::Probe(host, boot));
        self.after(first_us, Event::Join(host, boot));
        self.connect_lab_workers(host, boot);
        self.wake(host);
        Ok(())
    }

    fn tick(&mut self, host: usize, boot: Boot) {
        let jitter_us = self.rng.below(2 * MS);
        let node = &mut self.nodes[host];
        let Some(running) = node.running.as_mut().filter(|_| node.boot == boot) else { return };
        running.inbox.tick_due = true;
        let next_us = node.tick_us + jitter_us;
        self.after(next_us, Event::Tick(host, boot));
        self.wake(host);
    }

    fn probe(&mut self, host: usize, boot: Boot) {
        if self.nodes[host].boot != boot {
            return;
        }
        let load = Load {
            cpu_used_milli: self.rng.below(1_000) as u32,
            cpu_total_milli: 4_000,
            memory_used_bytes: self.rng.below(1 << 30),
            memory_total_bytes: 4 << 30,
            cpu_pressure_permille: self.rng.below(1_000) as u32,
            ..Load::default()
        };
        self.push_input(host, Input::Load(load));
        self.after(PROBE_US, Event::Probe(host, boot));
    }

    /// Asks a reachable node to let this one join, as `--join` does. Repeats that until it succeeds, and again after a long time
    /// without a leader.
    fn join(&mut self, host: usize, boot: Boot) {
        let node = &self.nodes[host];
        let Some(running) = node.running.as_ref().filter(|_| node.boot == boot) else { return };
        let is_in = running.joined && !running.core.may_be_removed();
        self.after(JOIN_US, Event::Join(host, boot));
        if is_in {
            return;
        }
        let is_reachable =
            |to: &usize| *to != host && !self.network.is_cut(host, *to) && !self.network.is_cut(*to, host);
        let others: Vec<usize> = (0..self.nodes.len()).filter(is_reachable).collect();
        if let Some(via) = self.rng.pick(&others) {
            let node = &self.nodes[host];
            let request = Request::join(
                node.member(),
                node::level(self.config, node),
                self.config.is_ephemeral(node.id),
            );
            self.ask(via, ClientOperation::Join { of: host, boot }, request);
        }
    }

    fn synced(&mut self, host: usize, boot: Boot) {
        let node = &mut self.nodes[host];
        if node.boot != boot || node.running.is_none() || node.disk.fault == Some(DiskFault::Hangs) {
            return;
        }
        if let Some(number) = node.disk.finish() {
            let hung = node.running.as_mut().is_some_and(|running| std::mem::take(&mut running.disk_hangs));
            self.push_input(host, Input::Synced(number));
            if hung {
                self.push_input(host, Input::DiskHangs(false));
            }
        }
        self.flush(host);
    }

    fn end_attempt(&mut self, host: usize, boot: Boot, attempt: AttemptRef, by_itself: bool) {
        let node = &mut self.nodes[host];
        let executor = match (&mut node.running, &mut node.handover) {
            _ if boot < node.first_boot => return,
            (Some(running), _) => &mut running.executor,
            (None, Some(handover)) => &mut handover.executor,
            (None, None) => return,
        };
        let Some(outcome) = executor.end(attempt, by_itself) else { return };
        executor.ended(self.now_us);
        let outcome = self.outcome_on(host, outcome);
        match &mut self.nodes[host].handover {
            Some(handover) => handover.ends.push(Input::Ended { attempt, outcome }),
            None => self.push_input(host, Input::Ended { attempt, outcome }),
        }
    }

    fn link_closed(&mut self, at: usize, peer: usize, id: NodeId, process_ended: bool) {
        if process_ended || self.network.is_cut(at, peer) || self.network.is_cut(peer, at) {
            if !process_ended {
                self.network.end_link(at, peer);
            }
            self.push_input(at, Input::LinkClosed { peer: id, process_ended });
            let follows =
                self.nodes[at].running.as_ref().and_then(|running| running.broker_link).map(|link| link.0)
                    == Some(id);
            if !process_ended && follows && self.rng.percent(50) {
                self.push_input(at, Input::SessionLost);
            }
        }
    }

    /// Returns the acting leader. If there are several, returns the one with the highest term.
    pub(crate) fn leader(&self) -> Option<usize> {
        let leading = |(host, node): (usize, &Node)| {
            let core = &node.running.as_ref()?.core;
            core.is_master().then(|| (core.term(), host))
        };
        self.nodes.iter().enumerate().filter_map(leading).max().map(|(_, host)| host)
    }

    /// Whether this run of a node still lasts.
    pub(crate) fn is_running(&self, host: usize, boot: Boot) -> bool {
        self.nodes[host].boot == boot && self.nodes[host].running.is_some()
    }

    pub(crate) fn pick_running(&mut self) -> Option<usize> {
        let running: Vec<usize> =
            (0..self.nodes.len()).filter(|host| self.nodes[*host].running.is_some()).collect();
        self.rng.pick(&running)
    }

    pub(crate) fn wall_ms(&self, host: usize) -> u64 {
        let node = &self.nodes[host];
        crate::invariants::right_wall_ms(self.now_us).saturating_add_signed(node.skew_ms + node.jump_ms)
    }

    /// Adds an input to a node's inbox, if it runs, and schedules a step.
    pub(crate) fn push_input(&mut self, host: usize, input: Input) {
        if let Some(running) = self.nodes[host].running.as_mut() {
            running.inbox.put(input);
            self.wake(host);
        }
    }

    /// Schedules a step after a short delay, so that it can process several inputs.
    pub(crate) fn wake(&mut self, host: usize) {
        let mut delay_us = self.rng.below(200 + self.nodes[host].lag_us);
        let boot = self.nodes[host].boot;
        let Some(running) = self.nodes[host].running.as_mut() else { return };
        if !running.woken && !running.paused {
            running.woken = true;
            delay_us += running.busy_until_us.saturating_sub(self.now_us);
            self.after(delay_us, Event::Step(host, boot));
        }
    }

    pub(crate) fn after(&mut self, delay_us: u64, event: Event) {
        self.at(self.now_us + delay_us, event);
    }

    pub(crate) fn at(&mut self, at_us: u64, event: Event) {
        self.sequence += 1;
        self.events.insert((at_us, self.sequence), event);
    }

    /// Removes and returns all scheduled ends of faults.
    pub(crate) fn take_fault_ends(&mut self) -> Vec<FaultEnd> {
        let mut ends = Vec::new();
        self.events.retain(|_, event| {
            let Event::EndFault(fault_end) = event else { return true };
            ends.push(fault_end.clone());
            false
        });
        ends
    }

    /// Reports an event if the simulation is verbose.
    pub(crate) fn log(&mut self, line: impl FnOnce() -> String) {
        if self.verbose {
            let (s, ms) = (self.now_us / SECOND, self.now_us % SECOND / MS);
            (self.logger)(&format!("{s:>4}.{ms:03} s  {}", line()));
        }
    }
}

/// `acked_survives`: after any crash, a node can start from its synced data.
fn cannot_start(name: usize, error: &dyn std::fmt::Display) -> InvariantViolation {
    InvariantViolation {
        invariant: "acked_survives",
        detail: format!("n{name} cannot start from its disk: {error}"),
    }
}
