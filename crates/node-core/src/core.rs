//! The core of one node.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use consensus::{Config, Consensus, InitialState, PeerId, SnapshotMeta};
use master::{Ledger, Master, MemberRetentions};
use protocol::copies::Reach;
use protocol::limits::{LIVENESS_MS, REJOIN_MS};
use protocol::{CommandBatch, Envelope, Mutant, NodeId, NodeLoad, ToMaster, ToNode};
use worker::{Gateway, Worker};

use crate::attached::PendingReassignments;
use crate::batching::BatchTarget;
use crate::digests::LedgerDigests;
use crate::leadership::{LEADERSHIP_CHECK_ID, LeaveState};
use crate::links::Links;
use crate::payloads::SharedPayloads;
use crate::replica::ReplicaState;
use crate::requests::PendingReads;
use crate::restart::RestartState;
use crate::transfers::Transfers;
use crate::{CoreSettings, Input, Output, SessionOrder};

/// Maximum number of rounds of one iteration. A message of the node to itself is delivered in the next round. What is
/// left after the last round waits for the next iteration, so that each iteration ends.
const ROUNDS: usize = 64;

/// Interval at which a leader with a hanging disk tries to transfer leadership.
const TRANSFER_INTERVAL_MS: u64 = 1_000;

/// Workers without a leader ask to join again within so much time for each member.
const REJOIN_SPREAD_MS: u64 = 200;

/// The state machines of one node. Created in each run from the data on disk; dropped by `/stop`.
pub struct NodeCore {
    pub(crate) settings: CoreSettings,
    pub(crate) consensus: Consensus,
    pub(crate) ledger: Ledger,
    /// The index and ledger of a fetched snapshot, until consensus accepts it or no longer needs it.
    pub(crate) fetched: Option<(u64, Box<Ledger>)>,
    pub(crate) master: Option<Master>,
    pub(crate) worker: Worker,
    pub(crate) gateway: Gateway,
    pub(crate) reads: PendingReads,
    /// The leader that worker and gateway send to.
    pub(crate) following: Option<LeaderSession>,
    /// The newest session number of this node as a sender.
    pub(crate) last_session: u64,
    /// As a leader: the newest session of each node.
    pub(crate) sessions: BTreeMap<NodeId, SessionOrder>,
    /// Messages of this node to itself, as its own leader or its own worker.
    pub(crate) local_messages: VecDeque<LocalMessage>,
    /// Entries that this node proposed and has not applied, with their encoded bytes and the wall time. They need not be
    /// decoded again.
    pub(crate) proposed: VecDeque<(Bytes, CommandBatch, u64)>,
    pub(crate) batch_target: BatchTarget,
    pub(crate) shared_payloads: SharedPayloads,
    pub(crate) roster: Arc<[NodeLoad]>,
    pub(crate) replica: ReplicaState,
    pub(crate) links: Links,
    /// See [`NodeCore::set_reaches`].
    pub(crate) reaches: Option<BTreeMap<NodeId, Reach>>,
    pub(crate) transfers: Transfers,
    /// Index of the newest entry that may take long to apply.
    pub(crate) last_heavy_index: u64,
    pub(crate) leaderless_ms: u64,
    /// Time since the leader's last answer, or data that answers wait behind. A leader without a majority answers nobody.
    pub(crate) leader_silent_ms: u64,
    /// Time since the last message of a leader, or since this node stopped leading. `None`: this run has known no leader.
    pub(crate) unled_ms: Option<u64>,
    /// The queue of unwritten job history is too long.
    pub(crate) overloaded: bool,
    /// The join request of this run is pending.
    pub(crate) joining: bool,
    /// This node was the leader and is checking whether it still is.
    pub(crate) checking_leadership: bool,
    pub(crate) leaving: Option<LeaveState>,
    /// This node is ephemeral and about to exit, so it must not join again.
    pub(crate) has_asked_for_removal: bool,
    pub(crate) restart: RestartState,
    pub(crate) reassignments: PendingReassignments,
    pub(crate) digests: LedgerDigests,
    /// The roster comes from the current leader.
    pub(crate) roster_is_new: bool,
    pub(crate) retentions: MemberRetentions,
    /// While the disk hangs: milliseconds since the last attempt to transfer leadership.
    pub(crate) disk_hangs: Option<u64>,
    /// All jobs are watched ([`NodeCore::watch`]).
    pub(crate) watched: bool,
    pub(crate) wall_ms: u64,
    pub(crate) outputs: Vec<Output>,
}

/// The current leader for worker and gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LeaderSession {
    pub(crate) node: NodeId,
    pub(crate) term: u64,
    pub(crate) session: u64,
}

/// A message from this node to itself.
#[derive(Clone, Debug)]
pub(crate) enum LocalMessage {
    Master(Envelope<ToMaster>),
    Node(Envelope<ToNode>),
}

impl NodeCore {
    /// Creates a core from the data on disk. The ledger fills as the log is applied again.
    ///
    /// # Errors
    /// The log contradicts itself, or a setting is out of range.
    pub fn open(
        settings: CoreSettings,
        hard: Option<consensus::HardState>,
        entries: Vec<consensus::Entry>,
    ) -> Result<Self, consensus::Error> {
        Self::open_from(settings, None, hard, entries)
    }

    /// Creates a core from a snapshot (its position and ledger) and a log. The entries may begin before the end of the snapshot.
    ///
    /// # Errors
    /// As [`NodeCore::open`].
    pub fn open_from(
        settings: CoreSettings,
        snapshot: Option<(SnapshotMeta, Ledger)>,
        hard: Option<consensus::HardState>,
        entries: Vec<consensus::Entry>,
    ) -> Result<Self, consensus::Error> {
        let config = Config {
            id: PeerId(settings.member.id.0),
            seed: settings.seed,
            heartbeat_ticks: settings.heartbeat_ticks,
            election_ticks: settings.election_ticks,
            mutant: settings.mutant.and_then(consensus_mutant),
        };
        let (base, ledger) = snapshot.unwrap_or_else(|| {
            (SnapshotMeta::initial(PeerId(settings.founder.0)), Ledger::with_mutant(settings.mutant))
        });
        let restored = InitialState { base, hard, entries };
        let salt = mix(settings.member.id.0 ^ mix(settings.member.boot.0 ^ settings.run().session_base()));
        let mut core = Self {
            consensus: Consensus::open(config, restored)?,
            ledger: ledger.replace_limits(settings.ledger_limits),
            fetched: None,
            master: None,
            worker: Worker::new(settings.offer.clone())
                .with_mutant(settings.mutant)
                .with_ephemeral(settings.is_ephemeral)
                .with_answer_timeouts(settings.answer_timeouts.clone())
                .with_recodex_workers(
                    settings.recodex_timeout_ms,
                    settings.master.policy == master::Policy::Multi,
                ),
            gateway: settings.new_gateway(),
            reads: PendingReads::new(salt),
            following: None,
            // Session numbers of earlier runs are never used again, so their messages are not mistaken for new ones.
            last_session: settings.run().session_base(),
            sessions: BTreeMap::new(),
            local_messages: VecDeque::new(),
            proposed: VecDeque::new(),
            batch_target: BatchTarget::default(),
            shared_payloads: SharedPayloads::default(),
            roster: Arc::default(),
            replica: ReplicaState::new(settings.is_ephemeral),
            links: Links::default(),
            reaches: None,
            transfers: Transfers::default(),
            last_heavy_index: 0,
            leaderless_ms: 0,
            leader_silent_ms: 0,
            unled_ms: None,
            overloaded: false,
            joining: false,
            checking_leadership: false,
            leaving: None,
            has_asked_for_removal: false,
            restart: RestartState::default(),
            reassignments: PendingReassignments::default(),
            digests: LedgerDigests::default(),
            roster_is_new: false,
            retentions: MemberRetentions::default(),
            disk_hangs: None,
            watched: true,
            wall_ms: 0,
            outputs: Vec::new(),
            settings,
        };
        // Of the log before the snapshot, only a margin for peers that are slightly behind stays in memory.
        core.consensus.compact(core.consensus.snapshot().clone(), consensus::limits::MARGIN_BYTES);
        if core.ledger.applied() > 0 {
            core.digests = LedgerDigests::from(core.ledger.applied(), core.ledger.digest());
            // No fact reports members who joined before the snapshot.
            core.outputs.push(Output::Members);
        }
        core.knows_level(core.ledger.level());
        core.update_draining();
        // Comes before all other requests, because the founder has to be the first member.
        core.request_join();
        Ok(core)
    }

    /// Handles one input. `wall_ms` (since 1970) is for display, and goes into entries that this node writes as the leader.
    pub fn handle(&mut self, input: Input, wall_ms: u64) {
        self.wall_ms = wall_ms;
        match input {
            Input::Tick => self.tick(),
            Input::Peer(message) => self.on_peer_message(message),
            Input::PeerArriving(peer) => self.on_peer_arriving(peer),
            Input::BrokerArriving { from, session } => self.on_broker_arriving(from, session),
            Input::LinkClosed { peer, process_ended } => self.link_closed(peer, process_ended),
            Input::ToMaster(envelope) => self.on_message_to_leader(envelope),
            Input::ToNode(envelope) => self.on_message_from_leader(envelope),
            Input::Synced(number) => self.consensus.persisted(number),
            Input::Request { request_id, request } => self.request(request_id, request),
            Input::Read { request_id } => self.read(request_id),
            Input::Ended { attempt, outcome } => self.worker.on_end(attempt, outcome),
            Input::Returned { attempt, cause } => self.worker.return_attempt(attempt, cause),
            Input::Lacks(lacks) => self.worker.set_missing_resources(lacks),
            Input::Attached(worker, event) => self.on_attached(worker, event),
            Input::CallsSettled { delivered, lost } => {
                // Another leader makes the calls again.
                if let Some(master) = &mut self.master {
                    master.on_calls_settled(&delivered, &lost);
                }
            }
            Input::LateResult { attempt, outcome } => self.worker.on_late_result(attempt, outcome, false),
            Input::Withdraw { request_id, submission_id, job } => {
                self.withdraw(request_id, submission_id, job)
            }
            Input::SnapshotSafe { base, margin_bytes } => self.consensus.compact(base, margin_bytes),
            Input::SnapshotFetched { index, ledger } => self.snapshot_fetched(index, ledger),
            Input::SnapshotLost { index } => self.consensus.snapshot_failed(index),
            Input::BatchReady => self.batch_ready(),
            Input::Images(images) => self.worker.set_images(images),
            Input::Uv(has_uv) => self.worker.set_uv(has_uv),
            Input::Hints(hints) => self.worker.set_hints(hints),
            Input::Load(load) => self.worker.set_load(load),
            Input::CertificateExpiry(expiry_ms) => self.worker.set_certificate_expiry(expiry_ms),
            Input::OwnNames(names) => {
                self.settings.master.own_names = Arc::clone(&names);
                if let Some(master) = &mut self.master {
                    master.set_own_names(&self.ledger, names);
                }
            }
            Input::OwnUnless(names) => {
                self.settings.master.own_unless.clone_from(&names);
                if let Some(master) = &mut self.master {
                    master.set_own_unless(names);
                }
            }
            Input::Progress(progress) => self.worker.set_progress(progress),
            Input::Overloaded(overloaded) => {
                self.overloaded = overloaded;
                if let Some(master) = &mut self.master {
                    master.set_overloaded(overloaded);
                }
            }
            Input::LoopLate => self.on_late(),
            Input::Drain => self.leave(),
            Input::GiveUp => self.give_up(),
            Input::Restart => self.prepare_restart(),
            Input::DiskHangs(hangs) => self.disk_hangs(hangs),
            Input::SessionLost => {
                let leader = self.following.map(|f| (f.node, f.term));
                self.follow(None);
                self.follow(leader);
            }
        }
    }

    /// Delivers local messages between the state machines until none is pending. Returns the outputs for the driver.
    pub fn process(&mut self, wall_ms: u64) -> Vec<Output> {
        self.wall_ms = wall_ms;
        for _ in 0..ROUNDS {
            self.collect_actions();
            self.deliver_local();
            self.propose();
            let ready = self.consensus.ready();
            if ready.is_empty() && self.local_messages.is_empty() {
                break;
            }
            // Sends entries to the followers before this node's own sync begins.
            self.outputs.extend(ready.messages.into_iter().map(Output::Peer));
            self.note_heavy_entries(&ready.writes);
            self.outputs.extend(ready.writes.into_iter().map(Output::Write));
            for action in ready.actions {
                self.execute(action);
            }
        }
        self.collect_actions();
        self.retire_unwanted();
        self.update_links();
        std::mem::take(&mut self.outputs)
    }

    /// Sets whether all jobs are watched (at first: yes). If not, [`Output::Fact`] has no job for an accepted job,
    /// except at its gateway.
    pub fn watch(&mut self, watched: bool) {
        self.watched = watched;
    }

    /// The replicated state, as far as this node has applied it.
    #[must_use]
    pub fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// The state of consensus on this node.
    #[must_use]
    pub fn status(&self) -> consensus::Status {
        self.consensus.status()
    }

    /// The current term, as far as this node knows.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.consensus.term()
    }

    /// Whether this node is the leader and may act.
    #[must_use]
    pub fn is_master(&self) -> bool {
        self.master.is_some()
    }

    /// The newest roster from the leader.
    #[must_use]
    pub fn roster(&self) -> &Arc<[NodeLoad]> {
        &self.roster
    }

    /// Whether the roster comes from the leader that this node follows now.
    #[must_use]
    pub fn roster_is_new(&self) -> bool {
        self.roster_is_new
    }

    /// The worker, for reading its state.
    #[must_use]
    pub fn worker(&self) -> &Worker {
        &self.worker
    }

    /// The digest of the ledger after all entries up to `index`. `None` if it is no longer kept. The index must have
    /// been applied.
    #[must_use]
    pub fn digest_at(&self, index: u64) -> Option<u64> {
        self.digests.at(index)
    }

    /// Time since there was a leader with a majority, as far as this node can tell. 0 while there is one.
    #[must_use]
    pub fn leaderless_ms(&self) -> u64 {
        self.leaderless_ms
    }

    /// Whether this node has been without a leader for so long that it may have been removed without hearing of it.
    /// The driver then asks for it to be admitted, as at its start. If it is still a member, that changes nothing.
    #[must_use]
    pub fn may_be_removed(&self) -> bool {
        // Without any leader all workers come to this point, and the replicas have to answer each of them.
        let members = self.summary().map_or(0, |summary| u64::from(summary.cluster.members));
        let spread_ms = mix(self.me().0).checked_rem(members * REJOIN_SPREAD_MS).unwrap_or(0);
        self.leaderless_ms >= REJOIN_MS + spread_ms && !self.has_asked_for_removal
    }

    pub(crate) fn me(&self) -> NodeId {
        self.settings.member.id
    }

    fn tick(&mut self) {
        let tick_ms = self.settings.master.tick_ms;
        self.batch_ready();
        self.consensus.tick();
        self.tick_outside();
        self.update_outside();
        self.links.tick(tick_ms);
        if self.level() >= protocol::quota::LEVEL {
            self.worker.announce_quotas(&self.settings.master.quotas);
        }
        self.tick_transfers(tick_ms);
        self.worker.tick(tick_ms);
        self.gateway.tick(tick_ms);
        self.leader_silent_ms = self.leader_silent_ms.saturating_add(tick_ms);
        self.unled_ms = self.unled_ms.map(|passed_ms| passed_ms.saturating_add(tick_ms));
        let has_leader = self.following.is_some() && self.leader_silent_ms < LIVENESS_MS;
        self.leaderless_ms = match self.leaderless_ms {
            _ if has_leader => 0,
            0 if self.following.is_some() => self.leader_silent_ms,
            passed_ms => passed_ms.saturating_add(tick_ms),
        };
        let due = self.reads.tick(tick_ms, self.is_transferring(), self.settings.mutant);
        for request_id in due.timed_out {
            match request_id {
                LEADERSHIP_CHECK_ID => self.on_leadership_unconfirmed(),
                _ => self.outputs.push(Output::ReadLost { request_id }),
            }
        }
        for context in due.retry {
            self.request_quorum_read(context);
        }
        self.check_own_past();
        self.join();
        self.send_restart_requests();
        self.match_unknown_jobs();
        self.transfer_while_disk_hangs(tick_ms);
        if let Some(master) = self.master.as_mut().filter(|_| !self.checking_leadership) {
            master.tick(&self.ledger);
            self.update_members();
        }
        self.tick_leaving();
        self.ask_for_removal();
        self.shared_payloads.check(&mut self.ledger);
    }

    /// The other nodes may have data that this node's disk lacks, and the leader needs a working disk.
    fn disk_hangs(&mut self, hangs: bool) {
        self.disk_hangs = hangs.then_some(TRANSFER_INTERVAL_MS);
        self.worker.pause(hangs);
        if let Some(master) = &mut self.master {
            master.pause_assignments(hangs);
        }
        self.transfer_while_disk_hangs(0);
    }

    /// Repeated each second: a transfer fails without an error if the other node is unreachable.
    fn transfer_while_disk_hangs(&mut self, passed_ms: u64) {
        let Some(since_ms) = &mut self.disk_hangs else { return };
        *since_ms = since_ms.saturating_add(passed_ms);
        if *since_ms >= TRANSFER_INTERVAL_MS && self.master.is_some() {
            *since_ms = 0;
            self.transfer_leadership();
        }
    }

    fn on_peer_message(&mut self, message: consensus::Message) {
        if self.following.is_some_and(|leader| PeerId(leader.node.0) == message.from()) {
            self.unled_ms = Some(0);
        }
        self.links.on_message(NodeId(message.from().0));
        self.check_rival_leader(&message);
        self.exchange_keep_alives(&message);
        // Other invalid or late messages are dropped. They do not change the engine, and peers repeat their messages.
        if let Err(error @ consensus::Error::BeyondLog { .. }) = self.consensus.step(message) {
            self.stop_with_old_disk(&error.to_string());
        }
        self.update_outside();
    }

    fn link_closed(&mut self, peer: NodeId, process_ended: bool) {
        self.consensus.unreachable(PeerId(peer.0));
        if process_ended {
            // Different delays of 0 to 2 ticks (0–100 ms), so that not all followers start an election at once.
            let term = self.consensus.term();
            let after_ticks = mix(self.settings.seed ^ mix(self.me().0 ^ term)) % 3;
            self.consensus.leader_gone(PeerId(peer.0), usize::try_from(after_ticks).unwrap_or(0));
        }
    }
}

/// Mixes the bits of a number (the finaliser of SplitMix64, Steele and others, 2014).
pub(crate) fn mix(number: u64) -> u64 {
    let mut z = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// The same rule in `consensus`, which does not know `protocol`.
fn consensus_mutant(mutant: Mutant) -> Option<consensus::Mutant> {
    match mutant {
        Mutant::MessagesBeforeSync => Some(consensus::Mutant::MessagesBeforeSync),
        Mutant::VotesTwice => Some(consensus::Mutant::VotesTwice),
        Mutant::LeadBeforeOwnEntry => Some(consensus::Mutant::LeadBeforeOwnEntry),
        Mutant::OutsiderStands => Some(consensus::Mutant::OutsiderStands),
        Mutant::IgnoresHigherTerm => Some(consensus::Mutant::IgnoresHigherTerm),
        Mutant::LeaseStays => Some(consensus::Mutant::LeaseStays),
        Mutant::NoLogWindow => Some(consensus::Mutant::NoLogWindow),
        Mutant::ProbesWithEntries => Some(consensus::Mutant::ProbesWithEntries),
        _ => None,
    }
}
