//! Adapter of the `raft` engine: converts events to inputs, and its results to outputs.

mod keep_alive;
mod outside;
mod status;
mod window;

use bytes::Bytes;
use raft::eraftpb::{self, ConfChangeV2, ConfState, EntryType, MessageType};
use raft::{RawNode, StateRole};

use crate::outbox::Outbox;
use crate::raft_storage::RaftStorage;
use crate::snapshot_transfer::SnapshotTransfers;
use crate::{
    Config, Entry, Error, HardState, InitialState, LogWrite, Message, MessageKind, PeerId, ReadyAction,
    ReadyBatch, Refused, SnapshotMeta, limits, members, timeout, validate,
};

/// A read is sent as the node's id and its context, so that reads of different nodes never have the same key at the leader.
pub(crate) const READ_CONTEXT_BYTES: usize = 16;

/// Consensus of one node. The first page of this crate says how to drive it.
pub struct Consensus {
    pub(crate) raw: RawNode<RaftStorage>,
    pub(crate) config: Config,
    pub(crate) snapshots: SnapshotTransfers,
    outbox: Outbox,
    /// Number of the last round taken from the engine.
    last_round: u64,
    /// A new commit index without other changes, which was not written to disk yet.
    deferred: Option<DeferredCommit>,
    /// Pairs of index and context: reads that wait until their index is applied.
    reads: Vec<(u64, u64)>,
    /// The role that was last reported to the driver.
    reported: ReportedRole,
    /// Term and vote of the last write.
    voted: (u64, Option<PeerId>),
    /// Ticks until this node starts an election because the link to its leader closed.
    election_countdown: Option<usize>,
    /// Ticks since a leader said that this node is outside the configuration.
    outside_ticks: Option<u64>,
    /// The last term in which this node sent heartbeats to nodes outside.
    outside_term: u64,
    windows: window::AppendWindows,
    /// Index of the newest entry with [`limits::LARGE_ENTRY_BYTES`].
    last_large_index: u64,
}

struct DeferredCommit {
    number: u64,
    hard: HardState,
    ticks: usize,
}

#[derive(Default)]
struct ReportedRole {
    leading: Option<u64>,
    following: Option<(u64, Option<PeerId>)>,
    /// The last other leader, with its term.
    last_leader: Option<(u64, PeerId)>,
}

impl Consensus {
    /// Starts from the state on disk. The driver's state machine must be that of the snapshot at the base (empty
    /// without one). The first [`Consensus::ready`] returns each later entry that is known to be committed as `Apply`
    /// again.
    pub fn open(config: Config, initial: InitialState) -> Result<Self, Error> {
        let hard = initial.check(&config)?;
        let applied = initial.base.index;
        let entries = initial.entries.into_iter().map(Entry::into_engine).collect();
        let storage = RaftStorage::new(initial.base, hard.into_engine(), entries);
        let settings = raft::Config {
            id: config.id.0,
            election_tick: config.election_ticks,
            heartbeat_tick: config.heartbeat_ticks,
            applied,
            max_size_per_msg: limits::APPEND_BYTES_MAX,
            max_inflight_msgs: limits::APPENDS_IN_FLIGHT_MAX,
            check_quorum: true,
            pre_vote: true,
            max_uncommitted_size: limits::UNCOMMITTED_BYTES_MAX,
            max_committed_size_per_ready: limits::COMMITTED_BYTES_PER_ROUND,
            ..raft::Config::default()
        };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let raw =
            RawNode::new(&settings, storage, &logger).map_err(|error| Error::Settings(error.to_string()))?;
        let mut this = Self {
            raw,
            config,
            snapshots: SnapshotTransfers::default(),
            outbox: Outbox::default(),
            last_round: 0,
            deferred: None,
            reads: Vec::new(),
            reported: ReportedRole::default(),
            voted: (hard.term, hard.vote),
            election_countdown: None,
            outside_ticks: None,
            outside_term: 0,
            windows: window::AppendWindows::new(),
            last_large_index: 0,
        };
        this.fix_timeout();
        Ok(this)
    }

    /// Handles a message from a peer. Never panics, whatever the message holds: an invalid one is refused and changes nothing.
    pub fn step(&mut self, message: Message) -> Result<(), Error> {
        if self.yield_to_outside_term(&message) || !validate::admits(&message, &self.raw.raft)? {
            return Ok(());
        }
        self.note_outside(&message);
        self.update_commit(&message);
        self.end_empty_probe(&message);
        match message.kind() {
            MessageKind::Snapshot => return self.hold_snapshot(message),
            MessageKind::TimeoutNow if !self.may_start_election() => return Ok(()),
            // This node asks for votes only once its log is synced, so this answers an earlier request.
            MessageKind::VoteResponse | MessageKind::PreVoteResponse if !self.log_synced() => return Ok(()),
            _ => {}
        }
        #[cfg(feature = "mutants")]
        if message.kind() == MessageKind::Vote && self.config.mutant == Some(crate::Mutant::VotesTwice) {
            self.raw.raft.vote = raft::INVALID_ID;
        }
        if matches!(message.kind(), MessageKind::PreVote | MessageKind::Vote) {
            // Another node is a candidate already. Two candidates at once would split the votes.
            self.election_countdown =
                self.election_countdown.map(|left| left.max(self.config.heartbeat_ticks));
        }
        // All invalid messages were refused above. An error of the engine only means "not now", and peers repeat their messages.
        let _ = self.raw.step(message.into_engine());
        self.fix_timeout();
        Ok(())
    }

    /// One tick has passed.
    pub fn tick(&mut self) {
        if let Some(deferred) = &mut self.deferred {
            deferred.ticks += 1;
        }
        self.tick_election_countdown();
        self.tick_snapshots();
        let leads = self.raw.raft.state == StateRole::Leader;
        if !leads && (self.tick_outside() || self.raw.raft.promotable() && !self.may_start_election()) {
            return;
        }
        self.raw.tick();
        if self.raw.raft.state == StateRole::Leader && self.joint() && !self.raw.raft.has_pending_conf() {
            // The leader inherited a joint configuration without a pending change, so it has to end it.
            let _ = self.raw.propose_conf_change(Vec::new(), ConfChangeV2::default());
        }
        self.fix_timeout();
    }

    /// Proposes a command on the leader. `Ok` does not mean that the command will be committed: only its `Apply` means that.
    pub fn propose(&mut self, data: Bytes) -> Result<(), Refused> {
        if data.is_empty() || data.len() > limits::COMMAND_BYTES_MAX {
            return Err(Refused::Invalid);
        }
        self.require_leader()?;
        let entry = eraftpb::Entry { data, ..eraftpb::Entry::default() };
        let mut message = eraftpb::Message { from: self.config.id.0, ..eraftpb::Message::default() };
        message.set_msg_type(MessageType::MsgPropose);
        message.set_entries(vec![entry].into());
        self.raw.raft.step(message).map_err(|_| Refused::Busy)
    }

    /// Changes the members to exactly these, through a joint configuration if more than one changes. The change is
    /// complete when `ReadyAction::Members` reports them and `Status::joint` is false. `Busy`: another change is
    /// pending.
    pub fn change_members(&mut self, voters: &[PeerId], learners: &[PeerId]) -> Result<(), Refused> {
        self.require_leader()?;
        if self.raw.raft.has_pending_conf() || self.joint() || self.raw.raft.lead_transferee.is_some() {
            return Err(Refused::Busy);
        }
        let parts = members::plan(&self.conf(), voters, learners)?;
        if parts.is_empty() {
            return Ok(());
        }
        let bytes = members::encode(&parts);
        self.raw.propose_conf_change(bytes, members::change(&parts)).map_err(|_| Refused::Busy)
    }

    /// Requests a linearizable read, on any node. It may be lost without an error: repeat it under a new context. A
    /// node must never use a context twice, not even after a restart.
    pub fn read(&mut self, context: u64) -> Result<(), Refused> {
        let raft = &self.raw.raft;
        let leads = raft.state == StateRole::Leader;
        if raft.leader_id == raft::INVALID_ID {
            return Err(Refused::NotLeader);
        }
        let full = raft.pending_read_count() >= limits::READS_MAX || self.reads.len() >= limits::READS_MAX;
        if full || (leads && !raft.commit_to_current_term()) {
            return Err(Refused::Busy);
        }
        let mut key = Vec::with_capacity(READ_CONTEXT_BYTES);
        key.extend_from_slice(&self.config.id.0.to_le_bytes());
        key.extend_from_slice(&context.to_le_bytes());
        self.raw.read_index(key);
        Ok(())
    }

    /// The link to `peer` ended. Messages in flight count as lost.
    pub fn unreachable(&mut self, peer: PeerId) {
        self.raw.report_unreachable(peer.0);
        self.snapshot_lost(peer);
    }

    /// The kernel of `peer` closed or refused its link, so its process has probably ended. If `peer` is the leader,
    /// this node forgets it at once (so it may vote for others) and starts an election after `after_ticks` more ticks
    /// (0: now), unless a leader is heard before. A wrong report is harmless: nodes that still hear the leader refuse
    /// to vote.
    pub fn leader_gone(&mut self, peer: PeerId, after_ticks: usize) {
        let raft = &mut self.raw.raft;
        if raft.state == StateRole::Leader || raft.leader_id == raft::INVALID_ID || raft.leader_id != peer.0 {
            return;
        }
        raft.leader_id = raft::INVALID_ID;
        if after_ticks == 0 {
            self.start_election();
        } else {
            self.election_countdown = Some(after_ticks);
        }
    }

    /// Transfers leadership to a voter. Proposals are refused until that is done, or an election timeout has passed.
    pub fn transfer(&mut self, to: PeerId) -> Result<(), Refused> {
        self.require_leader()?;
        if to == self.config.id || !self.raw.raft.prs().conf().voters().contains(to.0) {
            return Err(Refused::Invalid);
        }
        self.raw.transfer_leader(to.0);
        Ok(())
    }

    /// The disk has synced the write `number` and all before it.
    pub fn persisted(&mut self, number: u64) {
        assert!(number <= self.outbox.last_written(), "only a write that was handed out can be synced");
        self.outbox.synced(number);
        // Rounds without a write depend on the last write. If no write is pending, they are complete too.
        let upto = if self.outbox.all_synced() { self.last_round } else { number };
        self.raw.on_persist_ready(upto);
        self.snapshot_synced(upto);
        self.fix_timeout();
    }

    /// Returns all outputs that are ready now.
    pub fn ready(&mut self) -> ReadyBatch {
        let mut batch = ReadyBatch::default();
        batch.actions.extend(self.snapshots.fetch.take());
        self.fix_timeout();
        while self.raw.has_ready() {
            self.round(&mut batch);
            self.fix_timeout();
        }
        self.release_reads(&mut batch);
        if self.deferred.as_ref().is_some_and(|deferred| deferred.ticks >= self.config.heartbeat_ticks)
            && let Some(deferred) = self.deferred.take()
        {
            self.outbox.wrote(deferred.number, false);
            let hard = Some(deferred.hard);
            batch.writes.push(LogWrite { number: deferred.number, hard, ..LogWrite::default() });
        }
        self.outbox.take(&mut batch.messages);
        batch
    }

    /// Processes one round. The engine must not be used between `ready` and `advance_append_async`.
    fn round(&mut self, batch: &mut ReadyBatch) {
        self.limit_appends();
        let mut ready = self.raw.ready();
        let number = ready.number();
        self.last_round = number;
        self.report_role(&mut batch.actions);
        for read in ready.take_read_states() {
            if let Some(context) = read.request_ctx.last_chunk::<8>() {
                self.reads.push((read.index, u64::from_le_bytes(*context)));
            }
        }
        let base = (!ready.snapshot().is_empty()).then(|| SnapshotMeta::from_engine(ready.snapshot()));
        if let Some(base) = &base {
            self.restored(number, base, &mut batch.actions);
        }
        let entries = ready.take_entries();
        let hard = ready.hs().map(HardState::from_engine);
        if ready.must_sync() {
            self.write((number, base), hard, &entries, &mut batch.writes);
        } else if let Some(hard) = hard {
            let ticks = self.deferred.as_ref().map_or(0, |deferred| deferred.ticks);
            self.deferred = Some(DeferredCommit { number, hard, ticks });
        }
        self.raw.mut_store().append(entries);
        let leads = self.raw.raft.state == StateRole::Leader;
        for message in ready.take_messages().into_iter().chain(ready.take_persisted_messages()) {
            if let Some(message) =
                Message::from_engine(message).filter(|sent| !outside::is_answer_from_outside(sent))
            {
                #[cfg(feature = "mutants")]
                if self.config.mutant == Some(crate::Mutant::MessagesBeforeSync) {
                    self.outbox.waiting.push((0, message));
                    continue;
                }
                self.outbox.put(message, leads);
            }
        }
        let committed = ready.take_committed_entries();
        self.raw.advance_append_async(ready);
        if self.outbox.all_synced() {
            // No write of this or an earlier round is pending.
            self.raw.on_persist_ready(number);
        }
        if let Some(last) = committed.last().map(|entry| entry.index) {
            self.committed_entries(committed, &mut batch.actions);
            self.raw.advance_apply_to(last);
        }
    }

    /// Creates a write for what must be on disk, including a deferred commit index.
    fn write(
        &mut self,
        (number, base): (u64, Option<SnapshotMeta>),
        hard: Option<HardState>,
        entries: &[eraftpb::Entry],
        writes: &mut Vec<LogWrite>,
    ) {
        let deferred = self.deferred.take().map(|deferred| deferred.hard);
        let hard = hard.or(deferred);
        let voted = hard.map_or(self.voted, |hard| (hard.term, hard.vote));
        self.outbox.wrote(number, voted != self.voted);
        self.voted = voted;
        if let Some(large) = entries.iter().rfind(|entry| entry.data.len() >= limits::LARGE_ENTRY_BYTES) {
            self.last_large_index = large.index;
        }
        let entries = entries.iter().cloned().map(Entry::from_engine).collect();
        writes.push(LogWrite { number, base, hard, entries });
    }

    /// Handles committed entries, in order.
    fn committed_entries(&mut self, committed: Vec<eraftpb::Entry>, actions: &mut Vec<ReadyAction>) {
        for entry in committed {
            match entry.get_entry_type() {
                EntryType::EntryNormal if entry.data.is_empty() => {
                    let raft = &self.raw.raft;
                    let own = raft.state == StateRole::Leader && entry.term == raft.term;
                    if own && self.reported.leading != Some(entry.term) {
                        self.reported.leading = Some(entry.term);
                        actions.push(ReadyAction::Leading { term: entry.term, index: entry.index });
                    }
                }
                EntryType::EntryNormal => {
                    self.snapshots.applied_bytes += entry.data.len() as u64;
                    actions.push(ReadyAction::Apply(Entry::from_engine(entry)));
                }
                EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => {
                    self.change(entry.index, &entry.context, actions);
                }
            }
        }
    }

    /// Applies a committed change of members. All nodes alike skip a change that is impossible.
    fn change(&mut self, index: u64, data: &[u8], actions: &mut Vec<ReadyAction>) {
        let Some(change) = members::decode(data) else { return };
        let Ok(conf) = self.raw.apply_conf_change(&change) else { return };
        let (voters, learners, _) = members::from_conf(&conf);
        actions.push(ReadyAction::Members { index, voters, learners });
        let is_voter = self.raw.raft.prs().conf().voters().contains(self.config.id.0);
        if self.raw.raft.state == StateRole::Leader && !is_voter {
            self.hand_over_and_step_down();
        }
    }

    /// Transfers leadership to the most complete voter when the leader is no voter any more. Steps down at once: the
    /// engine does not support a leader that is no member.
    fn hand_over_and_step_down(&mut self) {
        let raft = &mut self.raw.raft;
        let voters = raft.prs().conf().voters().clone();
        let progress = raft.prs().iter().filter(|(id, _)| voters.contains(**id));
        let candidate = progress.map(|(id, member)| (member.matched, std::cmp::Reverse(*id))).max();
        if let Some((_, std::cmp::Reverse(candidate))) = candidate {
            raft.bcast_append();
            raft.send_timeout_now(candidate);
        }
        let term = raft.term;
        raft.become_follower(term, raft::INVALID_ID);
    }

    /// Reports a change of the leader or of this node's role.
    fn report_role(&mut self, actions: &mut Vec<ReadyAction>) {
        let raft = &self.raw.raft;
        let leads = raft.state == StateRole::Leader;
        if leads && self.reported.leading == Some(raft.term) {
            return;
        }
        let current = (raft.term, if leads { None } else { PeerId::some(raft.leader_id) });
        if self.reported.leading.take().is_some() || self.reported.following != Some(current) {
            self.reported.following = Some(current);
            if let Some(leader) = current.1 {
                self.reported.last_leader = Some((raft.term, leader));
            }
            actions.push(ReadyAction::Following { term: current.0, leader: current.1 });
        }
        #[cfg(feature = "mutants")]
        if leads && self.config.mutant == Some(crate::Mutant::LeadBeforeOwnEntry) {
            self.reported.leading = Some(raft.term);
            actions.push(ReadyAction::Leading { term: raft.term, index: raft.raft_log.last_index() });
        }
    }

    /// Releases the reads whose index is applied.
    fn release_reads(&mut self, batch: &mut ReadyBatch) {
        let applied = self.raw.raft.raft_log.applied;
        let ready = self.reads.extract_if(.., |(index, _)| *index <= applied);
        batch.actions.extend(ready.map(|(_, context)| ReadyAction::Read { context }));
    }

    /// Takes over the commit index from a refused vote. The engine does that only for the same or a higher term, but
    /// a refused pre-vote may have a lower one. Otherwise a sole new voter that restarted before it learned of the
    /// end of a joint configuration could wait forever for votes of nodes that no longer are voters.
    fn update_commit(&mut self, message: &Message) {
        let raft = &mut self.raw.raft;
        let refused = matches!(message.kind, MessageKind::PreVoteResponse | MessageKind::VoteResponse)
            && message.reject;
        let is_candidate = matches!(raft.state, StateRole::PreCandidate | StateRole::Candidate);
        if !refused || !is_candidate || message.term >= raft.term || message.commit_term == 0 {
            return;
        }
        if raft.raft_log.maybe_commit(message.commit, message.commit_term) {
            // The commit may change the members, so this election ends.
            let term = raft.term;
            raft.become_follower(term, raft::INVALID_ID);
        }
    }

    fn tick_election_countdown(&mut self) {
        let Some(left) = self.election_countdown.take() else { return };
        if self.raw.raft.leader_id != raft::INVALID_ID {
            return;
        }
        if left > 1 {
            self.election_countdown = Some(left - 1);
        } else {
            self.start_election();
        }
    }

    fn start_election(&mut self) {
        if self.may_start_election() && self.raw.raft.state == StateRole::Follower {
            // Refused only while a committed change of members is not applied. The next timeout tries again.
            let _ = self.raw.campaign();
            self.fix_timeout();
        }
    }

    /// Whether this node may start an election. A sole voter wins at once, and the engine then assumes that its whole
    /// log is on disk. (With more voters, vote requests wait for the disk.) The engine also reads committed entries
    /// that are not applied, which are missing until a snapshot is synced.
    fn may_start_election(&self) -> bool {
        let raft = &self.raw.raft;
        raft.state != StateRole::Leader
            && self.snapshots.unsynced.is_none()
            && !self.waits_outside()
            && raft.promotable()
            && (self.log_synced() || !raft.prs().is_singleton())
    }

    fn log_synced(&self) -> bool {
        let log = &self.raw.raft.raft_log;
        log.persisted == log.last_index()
    }

    /// Replaces the election timeout, which the engine may just have drawn from the process's random source, by the seeded one.
    pub(crate) fn fix_timeout(&mut self) {
        let Config { seed, id, election_ticks, .. } = self.config;
        let raft = &mut self.raw.raft;
        raft.set_randomized_election_timeout(timeout::election(seed, id, raft.term, election_ticks));
    }

    fn require_leader(&self) -> Result<(), Refused> {
        if self.raw.raft.state == StateRole::Leader { Ok(()) } else { Err(Refused::NotLeader) }
    }

    pub(crate) fn conf(&self) -> ConfState {
        self.raw.raft.prs().conf().to_conf_state()
    }

    fn joint(&self) -> bool {
        !self.conf().voters_outgoing.is_empty()
    }
}
