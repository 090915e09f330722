//! Shows the state of one node: log lines, events for subscribers, and views for requests.

use std::sync::Arc;
use std::time::Instant;

use node_core::{NodeCore, Output};
use protocol::{Batch, Fact, FactKind, Job, JobId, Load, Member, NodeId};
use storage::Identity;
use tokio::sync::broadcast;

use crate::log_lines::EventLogger;
use crate::requests::{NodeEvent, NodeView};

/// Limit of accepted jobs whose line `Sent payload` waits until a leader is known. Further jobs get no such line.
const UNSENT: usize = 1_024;

/// After this time without a leader, the majority counts as lost.
const LOSS_MS: u64 = 1_000;

/// Log lines, events and views of one run.
pub(crate) struct Observer {
    pub(crate) logger: EventLogger,
    events: broadcast::Sender<NodeEvent>,
    /// Events of jobs have a reader. Otherwise they are not created.
    jobs_watched: bool,
    views_wanted: Vec<u64>,
    redial: bool,
    /// The current leader, for log lines.
    leader: Option<NodeId>,
    previous: Option<NodeId>,
    leaderless_since: Instant,
    /// The last reported state. `None` before the first contact with a leader.
    reported_quorum: Option<bool>,
    unsent: Vec<JobId>,
    /// Jobs whose attempts began and ended in this iteration.
    immediate: Vec<JobId>,
    members: Arc<Vec<Member>>,
    voters: Vec<consensus::PeerId>,
}

impl Observer {
    pub(crate) fn new(events: broadcast::Sender<NodeEvent>, logger: EventLogger) -> Self {
        Self {
            logger,
            events,
            jobs_watched: false,
            views_wanted: Vec::new(),
            redial: true,
            leader: None,
            previous: None,
            leaderless_since: Instant::now(),
            reported_quorum: None,
            unsent: Vec::new(),
            immediate: Vec::new(),
            members: Arc::default(),
            voters: Vec::new(),
        }
    }

    /// Returns the leader, as last reported by this node.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    /// Returns the members according to the ledger. On a node that forwards: those that the summary names.
    pub(crate) fn members(&self) -> &Arc<Vec<Member>> {
        &self.members
    }

    /// Starts an iteration. Returns true if events of jobs have a reader: a pub/sub subscriber (`jobs_wanted`) or another one.
    /// The pub/sub reporter always reads events and does not count. A reader that comes during an iteration first reads the
    /// state, and sees it as it is after the iteration.
    pub(crate) fn begin_iteration(&mut self, jobs_wanted: bool) -> bool {
        self.jobs_watched = jobs_wanted || self.events.receiver_count() > 1;
        self.jobs_watched
    }

    /// Ends an iteration. Reports when this node finds or loses a leader with a majority. A normal election is no loss.
    pub(crate) fn on_iteration_end(&mut self, core: &NodeCore) {
        let quorum = match core.leaderless_ms() {
            0 if self.leader.is_some() => true,
            LOSS_MS.. => false,
            _ => return,
        };
        let before = self.reported_quorum;
        if before == Some(quorum) || (before.is_none() && !quorum) {
            return;
        }
        self.reported_quorum = Some(quorum);
        if before.is_some() {
            if quorum {
                tracing::info!(name: "quorum", "In contact with a leader that has a majority");
            } else {
                tracing::warn!(name: "quorum", "No contact with a leader that has a majority: writes wait");
            }
            // An error means that events have no reader.
            let _ = self.events.send(NodeEvent::Quorum { quorum });
        }
    }

    pub(crate) fn want_view(&mut self, request_id: u64) {
        self.views_wanted.push(request_id);
    }

    pub(crate) fn views_wanted(&mut self) -> Vec<u64> {
        std::mem::take(&mut self.views_wanted)
    }

    pub(crate) fn peers_changed(&mut self) {
        self.redial = true;
    }

    pub(crate) fn redial_wanted(&mut self) -> bool {
        std::mem::take(&mut self.redial)
    }

    /// Reports that this node accepted a user's job.
    pub(crate) fn created(&mut self, job: JobId) {
        self.logger.created(job, self.leader);
        match self.known_leader() {
            Some(leader) => self.logger.sent_to_leader(job, leader),
            None if self.unsent.len() < UNSENT => self.unsent.push(job),
            None => {}
        }
    }

    /// Reports that this node accepted a user's batch. One log line covers all its jobs.
    pub(crate) fn created_all(&self, batch: &Batch) {
        let jobs = batch.specs.len();
        let last = batch.first.following(jobs).last().unwrap_or(batch.first);
        self.logger.created_all(batch.first, last, jobs);
    }

    /// Reports that an attempt ended on this node, and its result is on its way.
    pub(crate) fn finished(&mut self, job: JobId) {
        self.logger.finished(job, self.leader);
    }

    /// Reports an attempt that needs no time. It is logged after the outputs of this iteration, among which may be its assignment.
    pub(crate) fn ran_at_once(&mut self, job: JobId) {
        self.immediate.push(job);
    }

    /// Logs those attempts, before their results leave.
    pub(crate) fn log_immediate(&mut self) {
        for job in self.immediate.drain(..) {
            self.logger.started(job);
            self.logger.finished(job, self.leader);
        }
    }

    /// Writes the log lines and sends the events of one output.
    pub(crate) fn on_output(&mut self, core: &NodeCore, output: Output) {
        match output {
            Output::Fact { fact, job } => self.fact(core, fact, job),
            Output::Promoted { term } => {
                self.logger.leader_changed(node_id(core), term);
                self.logger.promoted(term);
                self.on_leader_changed(core, term, Some(node_id(core)));
            }
            Output::Demoted => self.logger.demoted(),
            Output::LeaderChanged { term, leader } => self.on_leader_changed(core, term, leader),
            Output::LoadsCompared(loads) => {
                let named: Vec<(String, Load)> =
                    loads.into_iter().map(|(id, load)| (name_of(core, id), load)).collect();
                self.logger.loads(&named);
            }
            Output::Links => self.redial = true,
            Output::Members | Output::Forwarding => {
                if core.summary().is_none() {
                    self.set_members(core.ledger().members().cloned().collect());
                }
                self.logger.remember(core.ledger());
                self.redial = true;
                self.voters(core);
                self.nodes(core);
            }
            Output::Restored { .. } => {
                self.logger.remember(core.ledger());
                // An error means that events have no reader.
                let _ = self.events.send(NodeEvent::Restored);
            }
            Output::Diverged { node, index } => {
                let name = name_of(core, node);
                tracing::error!(
                    name: "differs",
                    "The ledger of {name} differs from this leader's at index {index}"
                );
            }
            Output::Outdated(nodes) => {
                let names: Vec<String> = nodes.into_iter().map(|node| name_of(core, node)).collect();
                tracing::info!(
                    name: "outdated",
                    "Not all nodes are updated, or some are silent: {}",
                    names.join(", ")
                );
            }
            Output::Roster => {
                self.on_summary(core);
                self.nodes(core);
            }
            _ => {}
        }
    }

    fn set_members(&mut self, members: Vec<Member>) {
        self.members = Arc::new(members);
        self.logger.set_present(&self.members);
    }

    /// Takes from a summary what a replica takes from facts.
    fn on_summary(&mut self, core: &NodeCore) {
        let Some(summary) = core.summary() else { return };
        if !summary.members().eq(self.members.iter()) {
            self.set_members(summary.members().cloned().collect());
            self.logger.remember_members(&self.members);
        }
    }

    /// Returns a complete view of the node's current state.
    pub(crate) fn view(&self, core: &NodeCore, identity: Identity) -> NodeView {
        let status = core.status();
        let ids = |peers: &[consensus::PeerId]| peers.iter().map(|peer| NodeId(peer.0)).collect();
        NodeView {
            ledger: core.ledger().clone(),
            cluster: identity.cluster,
            node: identity.node,
            founder: identity.founder,
            leader: self.leader,
            term: status.term,
            commit: status.commit,
            applied: status.applied,
            // Until a change of voters is complete, the cluster also needs a majority of the old ones.
            voters: match core.summary() {
                Some(summary) => summary.cluster.voters.clone(),
                None if status.joint => ids(&self.voters),
                None => ids(&status.voters),
            },
            replicas: core.has_workers().then(|| ids(&[&status.voters[..], &status.learners[..]].concat())),
            summary: core.summary().cloned(),
            is_outside: core.is_outside(),
            learners: ids(&status.learners),
            roster: Arc::clone(core.roster()),
            roster_is_new: core.roster_is_new(),
            load: *core.worker().load(),
            leaderless_ms: core.leaderless_ms(),
            leaving: core.is_leaving(),
        }
    }

    fn fact(&mut self, core: &NodeCore, fact: Arc<Fact>, job: Option<Arc<Job>>) {
        if matches!(fact.kind, FactKind::Assigned { .. }) && !core.is_master() {
            // The leader logs the loads of all nodes. This node logs its own, so that its page shows why it got no job.
            self.logger.own_load(core.worker().load());
        }
        self.logger.fact(&fact, core.ledger(), core.is_master());
        if let FactKind::BatchEnded { batch, .. } = fact.kind {
            let _ = self.events.send(NodeEvent::BatchEnded { batch });
        }
        // One entry can change a job in several steps. Only one event is sent for them, with the revision of the last step.
        if let Some(job) = job.filter(|job| self.jobs_watched && job.rev == fact.rev) {
            // An error means that events have no reader.
            let _ = self.events.send(NodeEvent::Job { fact, job });
        }
    }

    fn on_leader_changed(&mut self, core: &NodeCore, term: u64, leader: Option<NodeId>) {
        if leader == self.leader {
            return;
        }
        if leader.is_none() {
            self.leaderless_since = Instant::now();
            self.previous = self.leader;
        }
        let before = self.leader.or(self.previous);
        let gap_ms = if self.leader.is_some() {
            0
        } else {
            u64::try_from(self.leaderless_since.elapsed().as_millis()).unwrap_or(u64::MAX)
        };
        self.leader = leader;
        let Some(leader) = leader else { return };
        if self.members.is_empty() {
            self.set_members(core.ledger().members().cloned().collect());
        }
        self.logger.leader_changed(leader, term);
        let _ = self.events.send(NodeEvent::Leader { term, leader, previous: before, gap_ms });
        let unsent = std::mem::take(&mut self.unsent);
        match self.known_leader() {
            Some(leader) => unsent.into_iter().for_each(|job| self.logger.sent_to_leader(job, leader)),
            None => self.unsent = unsent,
        }
    }

    /// Records the voters once a change is complete. The leader logs them.
    fn voters(&mut self, core: &NodeCore) {
        let status = core.status();
        if status.joint || status.voters == self.voters {
            return;
        }
        self.voters = status.voters;
        if core.is_master() {
            let names: Vec<String> = self.voters.iter().map(|peer| name_of(core, NodeId(peer.0))).collect();
            tracing::info!(name: "voters", "Voters are: {}", names.join(", "));
        }
    }

    /// The leader, if its address is known.
    fn known_leader(&self) -> Option<NodeId> {
        self.leader.filter(|leader| self.members.iter().any(|member| member.id == *leader))
    }

    fn nodes(&self, core: &NodeCore) {
        // The pub/sub reporter, which always reads events, has no use for this one.
        if self.events.receiver_count() <= 1 {
            return;
        }
        let roster = Arc::new(core.roster().to_vec());
        let _ = self.events.send(NodeEvent::Nodes { roster, members: Arc::clone(&self.members) });
    }
}

/// The name of a node, or its id if it is no member.
fn name_of(core: &NodeCore, node: NodeId) -> String {
    core.ledger().member(node).map_or_else(|| node.to_string(), |member| member.name.clone())
}

fn node_id(core: &NodeCore) -> NodeId {
    NodeId(core.status().id.0)
}
