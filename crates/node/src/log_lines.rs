//! Turns facts into log lines for people. The wording is public: scripts search for it.
//!
//! ```text
//!   client    Created payload: J ─▶ Sent payload: J for execution to port: P (the leader's)
//!   leader    Received payload: J ─▶ Sent payload: J for execution to port: P (the worker's)
//!   worker    Received payload: J ─▶ Sent result: J for leader to port: P
//!   leader    Received result: J ─▶ Sent result: J for client to port: P
//!   client    Received result: J
//! ```
//! The client is client-web, or else the gateway. Lines of the leader that only repeat a fact are marked so.

mod client_ports;
mod fact_lines;
mod fact_text;
mod known_members;
mod steps;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use logdb::record::now_ms;
use logdb::{Level, LineKind, Log};
use master::Ledger;
use protocol::{Fact, FactKind, JobId, JobState, Load, NodeId};

pub use client_ports::ClientPorts;
pub use fact_lines::FactLines;
use fact_text::{line_of, loss_level, lost_sentence};
pub use known_members::KnownMembers;
use steps::{Members, Step};

/// Limit of open jobs whose gateway is remembered. For further jobs, the line that names the gateway's port says `?`.
const GATEWAYS: usize = 100_000;
/// Loads are logged at most once in this time.
const LOADS_INTERVAL: Duration = Duration::from_secs(1);
/// Limit of kinds of routine lines that are kept for the next job.
const KINDS: usize = 4_096;

/// Writes the events of one node into its log.
#[derive(Debug)]
pub struct EventLogger {
    me: NodeId,
    log: Log,
    gateways: BTreeMap<JobId, NodeId>,
    loads_at: Option<Instant>,
    known: KnownMembers,
    client_ports: ClientPorts,
    /// The routine lines so far. They name members, so they are dropped when those change.
    kinds: BTreeMap<Step, Arc<LineKind>>,
}

impl EventLogger {
    /// Creates a logger for node `me`. It remembers members in `known`, where others can look them up too.
    #[must_use]
    pub fn new(me: NodeId, log: Log, known: KnownMembers, client_ports: ClientPorts) -> Self {
        Self {
            me,
            log,
            gateways: BTreeMap::new(),
            loads_at: None,
            known,
            client_ports,
            kinds: BTreeMap::new(),
        }
    }

    /// Remembers the members of this ledger, and the former ones that its facts still name.
    pub fn remember(&mut self, ledger: &Ledger) {
        ledger.members().for_each(|member| self.known.add(member));
        for fact in ledger.facts_after(0) {
            if let FactKind::Joined { node, name } = &fact.kind {
                self.known.add_name(*node, name);
            }
        }
        self.kinds.clear();
    }

    /// Remembers members that this node knows without a ledger.
    pub fn remember_members(&mut self, members: &[protocol::Member]) {
        for member in members {
            self.known.add(member);
            if member.id == self.me {
                self.log.set_number(member.number);
            }
        }
        self.kinds.clear();
    }

    /// Remembers who is a member now, for the links between the logs.
    pub(crate) fn set_present(&self, members: &Arc<Vec<protocol::Member>>) {
        self.known.set_present(members);
    }

    /// Marks a new leader on the page of the log.
    pub(crate) fn leader_changed(&self, leader: NodeId, term: u64) {
        if let Some(member) = self.known.all().get(&leader) {
            self.log.note_leader(&member.name, term);
        }
    }

    /// Handles a fact of the ledger. Only the leader logs it (`leading`). Other nodes remember what later lines need.
    pub fn fact(&mut self, fact: &Fact, ledger: &Ledger, leading: bool) {
        if let FactKind::Joined { node, name } = &fact.kind {
            match ledger.member(*node) {
                Some(member) => self.known.add(member),
                None => self.known.add_name(*node, name),
            }
            self.kinds.clear();
        }
        self.process_fact(fact, leading);
        if let FactKind::Requeued { attempt, cause: protocol::LossCause::Silent, .. } = fact.kind
            && let Some(job) = ledger.changed_job(attempt.job).filter(|_| leading)
            && let Some(lost) = job.attempts.iter().find(|known| known.number == attempt.attempt)
            && let Some(advice) = crate::silence::advice(lost)
        {
            self.log.record_at(
                fact.wall_ms,
                Level::Warn,
                "lost-after",
                Some(job.id),
                format!("{}: {advice}", job.id),
            );
        }
    }

    fn process_fact(&mut self, fact: &Fact, leading: bool) {
        match &fact.kind {
            FactKind::Accepted { job, gateway } if self.gateways.len() < GATEWAYS => {
                self.gateways.insert(*job, *gateway);
            }
            FactKind::Joined { node, .. } if *node == self.me => {
                if let Some(member) = self.known.all().get(node).filter(|member| member.number > 0) {
                    self.log.set_number(member.number);
                }
            }
            _ => {}
        }
        if leading {
            self.log_fact(fact);
        }
        if let Some(job) = ended_job(&fact.kind) {
            let (gateway, client_port) = (self.gateways.remove(&job), self.client_ports.take(job));
            if leading && matches!(fact.kind, FactKind::Finished { .. }) {
                self.step(client_port.map_or(Step::Answered(gateway), Step::AnsweredClient), job);
            }
        }
    }

    fn log_fact(&mut self, fact: &Fact) {
        let step = match fact.kind {
            FactKind::Accepted { job, .. } => Some((Step::Received, job)),
            FactKind::Assigned { attempt, node } => Some((Step::Dispatched(node), attempt.job)),
            FactKind::Finished { attempt, state: JobState::Succeeded, .. } => {
                Some((Step::Result, attempt.job))
            }
            _ => None,
        };
        if let Some((step, job)) = step {
            return self.step(step, job);
        }
        let members = self.known.all();
        if let FactKind::Requeued { attempt, node, cause, .. } = fact.kind
            && cause != protocol::LossCause::Requested
        {
            // The cause has the time of the fact, because it stands before it.
            let lost = lost_sentence(attempt, &name_of(node, &members), cause);
            self.log.record_at(fact.wall_ms, loss_level(cause), "lost", Some(attempt.job), lost);
        }
        let line = line_of(&fact.kind, &members);
        let event =
            if matches!(fact.kind, FactKind::Finished { .. }) { Step::Result.event() } else { line.event };
        self.log.record_fact(line.level, event, fact.kind.job(), &line.message);
    }

    /// Logs a step that every job goes through.
    fn step(&mut self, step: Step, job: JobId) {
        if self.kinds.len() >= KINDS {
            self.kinds.clear();
        }
        let kind = self.kinds.entry(step).or_insert_with(|| {
            let kind = step.kind(step.event(), self.log.name(), &self.known.all());
            let is_fact = matches!(step, Step::Received | Step::Dispatched(_) | Step::Result);
            Arc::new(if is_fact { kind.redundant() } else { kind })
        });
        self.log.record_step(now_ms(), kind, job);
    }

    /// Logs that this node accepted a user's request. A job of client-web is created there, and a leader logs it with its fact.
    pub fn created(&mut self, job: JobId, leader: Option<NodeId>) {
        if !self.client_ports.has(job) {
            self.step(Step::Created, job);
        } else if leader != Some(self.me) {
            self.step(Step::RelayReceived, job);
        }
    }

    /// Logs that this node accepted a user's batch.
    pub fn created_all(&self, first: JobId, last: JobId, jobs: usize) {
        self.info("accepted", Some(first), format!("Created payloads: {first} to {last} ({jobs})"));
    }

    /// Logs that the request was sent to the leader.
    pub fn sent_to_leader(&mut self, job: JobId, leader: NodeId) {
        if !self.client_ports.has(job) {
            self.step(Step::Forwarded(leader), job);
        } else if leader != self.me {
            self.step(Step::Relayed(leader), job);
        }
    }

    /// Logs that an attempt of the job starts on this node.
    pub fn started(&mut self, job: JobId) {
        self.step(Step::Started, job);
    }

    /// Logs that an attempt of the job ended on this node. The result goes to the leader.
    pub fn finished(&mut self, job: JobId, leader: Option<NodeId>) {
        self.step(Step::Finished(leader), job);
    }

    /// Logs the loads that the leader compared to place a job. At most once a second, so that other lines stay visible.
    pub fn loads<Name: AsRef<str>>(&mut self, loads: &[(Name, Load)]) {
        if self.is_time_for_loads() {
            for (name, load) in loads {
                for line in load_lines(load) {
                    match name.as_ref() {
                        name if name == self.log.name() => self.info("load", None, line),
                        name => self.log.record_of(name, Level::Info, "load", &line),
                    }
                }
            }
        }
    }

    /// Logs this node's load after the leader has placed a job. At most once a second.
    pub fn own_load(&mut self, load: &Load) {
        if self.is_time_for_loads() {
            load_lines(load).into_iter().for_each(|line| self.info("load", None, line));
        }
    }

    fn is_time_for_loads(&mut self) -> bool {
        let now = Instant::now();
        let is_time = self.loads_at.is_none_or(|at| now.duration_since(at) >= LOADS_INTERVAL);
        if is_time {
            self.loads_at = Some(now);
        }
        is_time
    }

    /// Logs that this node became the leader.
    pub fn promoted(&self, term: u64) {
        self.info("promoted", None, "Is master container");
        self.log.record(Level::Debug, "promoted", None, format!("Leads in term {term}"));
    }

    /// Logs that this node is no longer the leader.
    pub fn demoted(&self) {
        self.info("demoted", None, "Is master container no longer");
    }

    /// Logs that `/stop` stopped this node.
    pub fn stopped(&self) {
        self.log.record(Level::Warn, "stopped", None, "CRASH :(");
    }

    /// Logs that this node was resumed after `/stop`.
    pub fn resumed(&self) {
        self.info("resumed", None, "RECOVERED :)");
    }

    fn info<'m>(&self, event: &'static str, job: Option<JobId>, message: impl Into<Cow<'m, str>>) {
        self.log.record(Level::Info, event, job, message);
    }
}

fn load_lines(load: &Load) -> [String; 2] {
    let cpu = percent(load.cpu_used_milli.into(), load.cpu_total_milli.into());
    let memory = percent(load.memory_used_bytes, load.memory_total_bytes);
    [format!("The CPU usage is: {cpu}"), format!("RAM memory /%/ used: {memory}")]
}

/// Returns the job that this fact ended for good, or `None` if no job ended.
fn ended_job(what: &FactKind) -> Option<JobId> {
    match what {
        FactKind::Finished { .. }
        | FactKind::Cancelled { .. }
        | FactKind::Expired { .. }
        | FactKind::Answered { .. }
        | FactKind::Requeued { state: JobState::Failed, .. } => what.job(),
        _ => None,
    }
}

fn name_of(node: NodeId, members: &Members) -> Cow<'_, str> {
    members
        .get(&node)
        .map_or_else(|| format!("a former member ({node})").into(), |member| member.name.as_str().into())
}

/// Returns `used` as a percentage of `total` with one decimal, in integer arithmetic.
fn percent(used: u64, total: u64) -> String {
    let tenths = (u128::from(used) * 1_000 + u128::from(total) / 2).checked_div(total.into()).unwrap_or(0);
    format!("{}.{}", tenths / 10, tenths % 10)
}

#[cfg(test)]
mod tests;
