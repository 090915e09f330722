//! Applies log entries to the ledger and proposes new ones. Facts leave the node only from here.

use std::collections::BTreeSet;

use bytes::Bytes;
use consensus::{PeerId, ReadyAction, Refused};
use master::{Effect, Master};
use protocol::{Command, CommandBatch, Fact, FactKind, Mutant, NodeId, codec};

use crate::Output;
use crate::core::NodeCore;
use crate::leadership::LEADERSHIP_CHECK_ID;
use crate::payloads::SharedPayloads;

/// A member counts as caught up when its log lacks at most this many entries.
const CAUGHT_UP_ENTRIES: u64 = 1_000;
/// A member keeps up with the log when it lacks at most this many entries.
const KEEPS_UP_ENTRIES: u64 = 16;
/// Maximum number of uncommitted entries of a leader. While one is being written, new commands are collected for the
/// next: a second entry would only wait behind the first on every disk, and each entry costs every node wake-ups.
/// Only a full entry follows at once, so that the links transfer it while the disks write the one before.
const UNCOMMITTED_ENTRIES: u64 = 8;
/// A full entry does not follow either while this many bytes are uncommitted.
const UNCOMMITTED_BYTES: usize = 4 << 20;
/// Uncommitted entries of this many bytes count as large: a full entry may soon follow them.
const LARGE_BYTES: usize = 256 << 10;

const _: () = assert!(protocol::limits::REPLICAS_MAX <= consensus::limits::MEMBERS_MAX);

/// Which entry the leader may propose in addition to the uncommitted ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ProposalWindow {
    Any,
    FullOnly,
    Closed,
}

impl NodeCore {
    pub(crate) fn execute(&mut self, action: ReadyAction) {
        match action {
            ReadyAction::Apply(entry) => self.apply(&entry),
            ReadyAction::Members { .. } => {
                self.links.mark_changed();
                self.outputs.push(Output::Members);
                self.update_members();
            }
            ReadyAction::Following { term, leader } => {
                self.cancel_leadership_check();
                // Each of these entries may or may not get committed.
                self.proposed.clear();
                self.batch_target.reset();
                if self.master.take().is_some() {
                    // If this node is elected again, it is itself the leader before.
                    self.unled_ms = Some(0);
                    self.links.mark_changed();
                    self.outputs.push(Output::Demoted);
                }
                let leader = leader.map(|peer| NodeId(peer.0)).filter(|node| *node != self.me());
                self.follow(leader.map(|node| (node, term)));
                self.outputs.push(Output::LeaderChanged { term, leader });
            }
            ReadyAction::Leading { term, .. } => self.become_master(term),
            ReadyAction::Fetch { from, base } => {
                self.outputs.push(Output::Fetch { from: NodeId(from.0), base })
            }
            ReadyAction::Restored { base } => self.restore(base.index),
            ReadyAction::Read { context } => match self.reads.on_confirmed(context) {
                Some(LEADERSHIP_CHECK_ID) => self.on_leadership_confirmed(),
                Some(request_id) => self.outputs.push(Output::ReadReady { request_id }),
                None => {}
            },
        }
    }

    /// Creates the `Master` when this node becomes the leader. Its state comes only from the ledger and the workers'
    /// reports; nothing survives from earlier terms.
    fn become_master(&mut self, term: u64) {
        let settings =
            master::MasterSettings { mutant: self.settings.mutant, ..self.settings.master.clone() };
        let mut master = Master::take_over(settings, &self.ledger, term);
        master.set_overloaded(self.overloaded);
        master.pause_assignments(self.disk_hangs.is_some());
        // Time is counted in ticks, so the last one may have begun before: rounded up, it is not too short.
        let tick_ms = self.settings.master.tick_ms;
        master.announce(&self.ledger, self.unled_ms.map(|passed_ms| passed_ms.saturating_add(tick_ms)));
        self.master = Some(master);
        self.sessions.clear();
        self.links.mark_changed();
        self.set_summary(None);
        self.outputs.push(Output::Promoted { term });
        self.follow(Some((self.me(), term)));
        self.update_members();
    }

    fn apply(&mut self, committed: &consensus::Entry) {
        let entry = match self.own_proposal(&committed.data) {
            Some(entry) => Ok(entry),
            None => self.shared_payloads.read(&committed.data),
        };
        let entry = match entry {
            Ok(entry) => entry,
            // Probably a command of a newer version, which other nodes can apply. Stops before the ledger diverges.
            Err(error) => {
                let text = format!(
                    "applying entry {}: {error}; is this program older than the cluster?",
                    committed.index
                );
                self.outputs.push(Output::Fatal(text));
                return;
            }
        };
        let level = entry.commands.iter().filter_map(Command::raised_level).max().unwrap_or(0);
        if !self.knows_level(level) {
            return;
        }
        if let Some(master) = &self.master {
            self.batch_target.on_answered(awaited_commands(&entry), master.waiting_commands());
        }
        let before = (self.ledger.applied(), self.ledger.digest());
        let wall_ms = if Mutant::OwnWallTime.is(self.settings.mutant) { self.wall_ms } else { entry.wall_ms };
        let entry = CommandBatch { wall_ms, ..entry };
        let effects = self.ledger.apply(committed.index, &entry);
        let passed = self.digests.applied(before, committed.index, self.ledger.digest());
        let me = self.me();
        for effect in &effects {
            match effect {
                Effect::Fact(fact) => {
                    self.on_fact(fact);
                    let job = fact.kind.job().filter(|_| self.reports_job(&fact.kind));
                    let job = job.and_then(|id| self.ledger.job(id));
                    self.outputs.push(Output::Fact { fact: fact.clone(), job });
                }
                Effect::Decided { origin, answer, .. } => {
                    if origin.gateway == me && origin.boot == self.settings.member.boot {
                        self.check_own_request(origin.number);
                        self.gateway.on_answer(origin.number, answer.clone());
                    }
                }
                Effect::NoEffect { .. } | Effect::NotAssigned { .. } => {}
            }
        }
        if let Some(master) = &mut self.master {
            master.on_applied(&self.ledger, &effects);
        }
        if let Some(checkpoint) = passed {
            self.worker.on_checkpoint(checkpoint);
        }
    }

    /// Whether this program knows the level. Otherwise stops this node, because it could not apply what follows.
    pub(crate) fn knows_level(&mut self, needed: u16) -> bool {
        let checked = protocol::level::check(needed, self.settings.master.level);
        self.outputs.extend(checked.err().map(|error| Output::Fatal(error.to_string())));
        checked.is_ok()
    }

    /// Returns the decoded entry if this node proposed it: the bytes are the same memory, not only equal.
    fn own_proposal(&mut self, data: &Bytes) -> Option<CommandBatch> {
        let (bytes, _, proposed_ms) = self.proposed.front()?;
        if (bytes.as_ptr(), bytes.len()) != (data.as_ptr(), data.len()) {
            return None;
        }
        if let Some(master) = &mut self.master {
            master.on_commit_time(self.wall_ms.saturating_sub(*proposed_ms));
        }
        let (_, entry, _) =
            self.proposed.pop_front().filter(|(_, entry, _)| !SharedPayloads::has_long_payload(entry))?;
        debug_assert_eq!(codec::decode(data).as_ref(), Ok(&entry), "others read what this node meant");
        Some(entry)
    }

    /// Whether the job is reported with a fact. For an accepted job that is so only at its gateway, or while all jobs
    /// are watched.
    fn reports_job(&self, fact: &FactKind) -> bool {
        match fact {
            FactKind::Accepted { gateway, .. } => self.watched || *gateway == self.me(),
            _ => true,
        }
    }

    /// Reacts to facts about members: the driver has to connect to them, and the leader's address may have changed.
    fn on_fact(&mut self, fact: &Fact) {
        if let FactKind::Drained { .. } | FactKind::Left { .. } = &fact.kind {
            self.update_draining();
        }
        if let (FactKind::Joined { node, .. }, Some(master)) = (&fact.kind, &mut self.master) {
            master.record_run(&self.ledger, *node);
        }
        if let FactKind::Upgraded { .. } = &fact.kind {
            self.links.mark_changed();
        }
        if let FactKind::Joined { node, .. } | FactKind::Left { node } = &fact.kind {
            self.links.mark_changed();
            self.outputs.push(Output::Members);
            if self.following.is_some_and(|f| f.node == *node) {
                self.announce_leader();
            }
        }
    }

    /// Reports voters, learners and their progress to the master.
    pub(crate) fn update_members(&mut self) {
        let Some(master) = self.master.as_mut().filter(|_| !self.checking_leadership) else { return };
        let status = self.consensus.status();
        let node = |peer: &PeerId| NodeId(peer.0);
        let near = |entries: u64| status.last_index.saturating_sub(entries);
        let nodes_where = |is_wanted: &dyn Fn(u64, bool) -> bool| {
            let progress = status.progress.iter().filter(|(_, matched, active)| is_wanted(*matched, *active));
            let mut nodes: BTreeSet<NodeId> = progress.map(|(peer, _, _)| node(peer)).collect();
            nodes.insert(self.settings.member.id);
            nodes
        };
        let configuration = master::Configuration {
            reachable: nodes_where(&|_, active| active),
            caught_up: nodes_where(&|matched, _| matched > 0 && matched >= near(CAUGHT_UP_ENTRIES)),
            nearly_caught_up: nodes_where(&|matched, active| active && matched >= near(KEEPS_UP_ENTRIES)),
            voters: status.voters.iter().map(node).collect(),
            learners: status.learners.iter().map(node).collect(),
            joint: status.joint,
        };
        master.on_configuration(&self.ledger, &configuration);
    }

    /// Proposes waiting commands as an entry. They keep waiting while enough is uncommitted (the next commit checks
    /// again), and during a delay of [`crate::batching`], unless they fill an entry.
    pub(crate) fn propose(&mut self) {
        // Applies committed entries first, in this same iteration: they determine how long to wait for more commands.
        if self.consensus.has_unapplied() {
            return;
        }
        let window = self.proposal_window();
        let Some(master) = self.master.as_mut().filter(|_| !self.checking_leadership) else { return };
        if window == ProposalWindow::Closed || window == ProposalWindow::FullOnly && !master.has_whole_entry()
        {
            return;
        }
        if master.must_propose() {
            self.batch_target.cancel();
        } else if self.batch_target.holds_back(master.waiting_commands()) {
            return;
        }
        let Some(entry) = master.proposal(&self.ledger, self.wall_ms) else { return };
        let bytes = Bytes::from(codec::encode(&entry));
        match self.consensus.propose(bytes.clone()) {
            Ok(()) => self.proposed.push_back((bytes, entry, self.wall_ms)),
            // This node is no longer the leader. The next step of consensus drops the master.
            Err(Refused::NotLeader) => {}
            Err(Refused::Busy) => master.restore_proposal(entry),
            Err(error @ Refused::Invalid) => {
                self.outputs.push(Output::Fatal(format!(
                    "proposing an entry of {} commands: {error}",
                    entry.commands.len()
                )));
            }
        }
    }

    /// Whether this node leads and proposes nothing more before the next commit, whatever commands arrive.
    #[must_use]
    pub fn has_enough_uncommitted(&self) -> bool {
        let few_bytes = self.consensus.uncommitted_bytes() < LARGE_BYTES;
        self.master.is_some()
            && match self.proposal_window() {
                ProposalWindow::Any => false,
                ProposalWindow::FullOnly => few_bytes,
                ProposalWindow::Closed => true,
            }
    }

    /// The number of the active delay, while this node leads and waits for more commands before it proposes. The
    /// driver reports [`crate::Input::BatchReady`] when the delay has been long enough. The next tick ends it at the
    /// latest.
    #[must_use]
    pub fn is_batching(&self) -> Option<u64> {
        self.batch_target.delay_number()
    }

    /// Ends the delay for more commands.
    pub(crate) fn batch_ready(&mut self) {
        self.batch_target.on_timeout(self.master.as_ref().map_or(0, Master::waiting_commands));
    }

    fn proposal_window(&self) -> ProposalWindow {
        match (self.consensus.uncommitted(), self.consensus.uncommitted_bytes()) {
            (0, _) => ProposalWindow::Any,
            (1..UNCOMMITTED_ENTRIES, 0..UNCOMMITTED_BYTES) => ProposalWindow::FullOnly,
            _ => ProposalWindow::Closed,
        }
    }

    pub(crate) fn drain_master(&mut self) {
        let Some(master) = self.master.as_mut().filter(|_| !self.checking_leadership) else { return };
        let actions = master.drain();
        let term = self.consensus.term();
        for action in actions {
            match action {
                master::Action::Send { to, body } => {
                    if let Some((_, session)) = self.sessions.get(&to).copied() {
                        self.send_to_node(to, session, term, body);
                    }
                }
                master::Action::Members { voters, learners } => {
                    let peers = |nodes: &[NodeId]| nodes.iter().map(|n| PeerId(n.0)).collect::<Vec<_>>();
                    // Refused while another change is pending. The master gets the current state each tick and asks again.
                    let changed = self.consensus.change_members(&peers(&voters), &peers(&learners));
                    debug_assert_ne!(
                        changed,
                        Err(Refused::Invalid),
                        "the master plans within the limits of consensus"
                    );
                }
                master::Action::Heartbeats { to } => {
                    to.iter().for_each(|node| self.consensus.heartbeat_outside(PeerId(node.0)));
                }
                master::Action::Transfer { to } => self.transfer_to_best(&to),
                master::Action::Diverged { node, index } => {
                    self.outputs.push(Output::Diverged { node, index });
                }
                master::Action::LeaderDiverged { index } => self.stop_diverged(index),
                master::Action::Outdated { nodes } => self.outputs.push(Output::Outdated(nodes)),
                master::Action::Resolve { group, wall_ms } => {
                    self.outputs.push(Output::Resolve(group, wall_ms))
                }
                master::Action::Call(call) => self.outputs.push(Output::Call(call)),
                master::Action::Loads { loads } => self.outputs.push(Output::LoadsCompared(loads)),
            }
        }
    }

    /// Transfers leadership to the candidate with the most complete log.
    pub(crate) fn transfer_to_best(&mut self, to: &[NodeId]) {
        let status = self.consensus.status();
        let candidates = status.progress.iter().filter(|(peer, _, _)| to.contains(&NodeId(peer.0)));
        if let Some((candidate, _, _)) = candidates.max_by_key(|(_, matched, _)| *matched) {
            // Refused if the candidate is no voter any more, or this node no longer leads. The master sees that at
            // the next update.
            let _ = self.consensus.transfer(*candidate);
        }
    }
}

/// Counts the commands that a client or a worker waits for. The leader's own commands answer nobody.
fn awaited_commands(entry: &CommandBatch) -> usize {
    let is_awaited = |command: &&Command| {
        matches!(
            command,
            Command::Submit { .. }
                | Command::SubmitAll { .. }
                | Command::SubmitBatch { .. }
                | Command::CancelBatch { .. }
                | Command::Cancel { .. }
                | Command::Adjust { .. }
                | Command::Update { .. }
                | Command::Finish { .. }
                | Command::FinishByRule { .. }
                | Command::FinishFinal { .. }
                | Command::Recodex { .. }
                | Command::Schedule { .. }
        )
    };
    entry.commands.iter().filter(is_awaited).count()
}
