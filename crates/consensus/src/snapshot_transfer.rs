//! Snapshots by reference. The engine's message carries only position and members; the content is transferred
//! separately. So a follower *holds* the message and asks its driver to fetch the content. The engine gets the
//! message when the content is durable.
//!
//! ```text
//!   leader ──Snapshot(base)──▶ held ─────Fetch─────▶ driver: bytes, checked, on disk
//!                               │◀────────────── snapshot_ready(index) ──┘
//!                               └──▶ engine ──▶ LogWrite(base), Restored(base)
//! ```
//!
//! A snapshot holds only committed entries, so it stays valid if the leader changes during the transfer.

use std::collections::BTreeMap;

use raft::{ProgressState, SnapshotStatus, StateRole};

use crate::{Consensus, Error, Message, PeerId, ReadyAction, SnapshotMeta, limits, members};

#[derive(Default)]
pub(crate) struct SnapshotTransfers {
    held: Option<HeldMessage>,
    /// Write number and index of a snapshot that replaced the log and may not be synced yet.
    pub(crate) unsynced: Option<(u64, u64)>,
    /// On a leader: ticks since each peer was sent a snapshot message.
    sent: BTreeMap<PeerId, usize>,
    /// Bytes of all applied commands, and how many of them are in a snapshot.
    pub(crate) applied_bytes: u64,
    snapshot_bytes: u64,
    /// Index of a snapshot that is being created, and the applied bytes at that point.
    begun: Option<(u64, u64)>,
    /// To be returned by the next `ready`.
    pub(crate) fetch: Option<ReadyAction>,
}

/// A leader's message that waits for the content of its snapshot.
struct HeldMessage {
    message: Message,
    base: SnapshotMeta,
    ready: bool,
}

impl Consensus {
    /// Returns the position after all steps returned so far: a snapshot of the driver's state machine, taken now, has
    /// this position. Pass it to [`Consensus::compact`] when the snapshot is durable.
    pub fn begin_snapshot(&mut self) -> SnapshotMeta {
        let base = self.applied_base();
        self.snapshots.begun = Some((base.index, self.snapshots.applied_bytes));
        base
    }

    fn applied_base(&self) -> SnapshotMeta {
        let log = &self.raw.raft.raft_log;
        let index = log.applied;
        // The term of an applied index is always known: the log never starts after it.
        let term = log.term(index).unwrap_or_default();
        SnapshotMeta::of(index, term, &self.conf())
    }

    /// Records that a snapshot of everything up to `base` is durable on this node. Drops earlier entries from memory,
    /// except for about `margin_bytes` for peers that are slightly behind. A snapshot older than the current one
    /// changes nothing.
    pub fn compact(&mut self, base: SnapshotMeta, margin_bytes: u64) {
        if base.index < self.raw.store().snapshot_base().index || base.index > self.raw.raft.raft_log.applied
        {
            return;
        }
        if let Some((_, applied_bytes)) = self.snapshots.begun.take_if(|(index, _)| *index == base.index) {
            self.snapshots.snapshot_bytes = applied_bytes;
        }
        self.raw.mut_store().compact(base, margin_bytes);
    }

    /// Bytes of commands applied since the newest snapshot.
    pub fn bytes_after_snapshot(&self) -> u64 {
        self.snapshots.applied_bytes - self.snapshots.snapshot_bytes
    }

    /// Position of the newest snapshot that peers may fetch from this node; without a real one, the start of the log.
    pub fn snapshot(&self) -> &SnapshotMeta {
        self.raw.store().snapshot_base()
    }

    /// Whether a member needs a newer snapshot than the existing one to catch up. Returns true once per need.
    pub fn newer_snapshot_wanted(&self) -> bool {
        self.raw.store().take_wanted()
    }

    /// The index of the snapshot that is being fetched, or that was fetched and not yet used.
    pub fn awaited_snapshot(&self) -> Option<u64> {
        self.snapshots.held.as_ref().map(|held| held.base.index)
    }

    /// The snapshot requested by `ReadyAction::Fetch` is on this node's disk: complete, checked and synced. If it is
    /// still needed, `ReadyAction::Restored` follows.
    pub fn snapshot_ready(&mut self, index: u64) {
        if let Some(held) = self.snapshots.held.as_mut().filter(|held| held.base.index == index) {
            held.ready = true;
            self.release_snapshot();
        }
    }

    /// The snapshot could not be fetched. The leader offers one again after a timeout.
    pub fn snapshot_failed(&mut self, index: u64) {
        self.snapshots.held.take_if(|held| held.base.index == index);
    }

    /// Handles a leader's snapshot message.
    pub(crate) fn hold_snapshot(&mut self, message: Message) -> Result<(), Error> {
        let raft = &self.raw.raft;
        let Some(base) = message.base.as_deref().cloned() else { return Ok(()) };
        let stale = message.term < raft.term || raft.state == StateRole::Leader && message.term == raft.term;
        if stale || !base.has_member(self.config.id) {
            return Ok(());
        }
        let log = &raft.raft_log;
        if base.index <= log.committed || log.match_term(base.index, base.term) {
            // Nothing to fetch. The engine reports to the leader how far the log is.
            let _ = self.raw.step(message.into_engine());
            self.fix_timeout();
            return Ok(());
        }
        match &mut self.snapshots.held {
            // The fetch is already active. Switching to a newer snapshot would only start it again.
            Some(held) => {
                if held.base.index == base.index && held.message.term < message.term {
                    held.message = message;
                }
            }
            None => {
                self.snapshots.fetch = Some(ReadyAction::Fetch { from: message.from, base: base.clone() });
                self.snapshots.held = Some(HeldMessage { message, base, ready: false });
            }
        }
        Ok(())
    }

    /// Passes the held message to the engine once its content is durable and a leader is known.
    fn release_snapshot(&mut self) {
        let raft = &self.raw.raft;
        let Some(held) = self.snapshots.held.as_ref() else { return };
        if raft.state == StateRole::Leader || held.base.index <= raft.raft_log.committed {
            self.snapshots.held = None;
            return;
        }
        let newer = raft.term > held.message.term;
        let leader = PeerId::some(raft.leader_id);
        let has_leader = raft.state == StateRole::Follower && leader.is_some();
        if !held.ready || (newer && !has_leader) {
            return;
        }
        let Some(HeldMessage { mut message, .. }) = self.snapshots.held.take() else { return };
        if let (true, Some(leader)) = (newer, leader) {
            // Every later leader has the committed entries, so the message is valid as if the new leader had sent it.
            (message.from, message.term) = (leader, raft.term);
        }
        let _ = self.raw.step(message.into_engine());
        self.fix_timeout();
    }

    /// The engine replaced its log by a snapshot.
    pub(crate) fn restored(&mut self, number: u64, base: &SnapshotMeta, actions: &mut Vec<ReadyAction>) {
        self.raw.mut_store().replace(base.clone());
        self.snapshots.unsynced = Some((number, base.index));
        self.snapshots.snapshot_bytes = self.snapshots.applied_bytes;
        self.snapshots.begun = None;
        actions.push(ReadyAction::Restored { base: base.clone() });
        let (voters, learners, _) = members::from_conf(&self.conf());
        actions.push(ReadyAction::Members { index: base.index, voters, learners });
    }

    /// All writes up to `number` are synced. If one of them recorded a snapshot, it counts as applied.
    pub(crate) fn snapshot_synced(&mut self, number: u64) {
        let synced = self.snapshots.unsynced.take_if(|(written, _)| *written <= number);
        if let Some((_, index)) = synced
            && index > self.raw.raft.raft_log.applied
        {
            self.raw.advance_apply_to(index);
        }
    }

    /// Detects lost snapshot messages by a timeout. Otherwise their receivers would wait forever.
    pub(crate) fn tick_snapshots(&mut self) {
        self.release_snapshot();
        if self.raw.raft.state != StateRole::Leader {
            self.snapshots.sent.clear();
            return;
        }
        let waiting =
            self.raw.raft.prs().iter().filter(|(_, member)| member.state == ProgressState::Snapshot);
        let mut waiting: Vec<PeerId> = waiting.map(|(id, _)| PeerId(*id)).collect();
        waiting.sort_unstable();
        self.snapshots.sent.retain(|peer, _| waiting.contains(peer));
        let timeout_ticks = limits::SNAPSHOT_TIMEOUT_ELECTIONS * self.config.election_ticks;
        for peer in waiting {
            let ticks = self.snapshots.sent.entry(peer).or_insert(0);
            *ticks += 1;
            if *ticks > timeout_ticks {
                self.snapshots.sent.remove(&peer);
                self.snapshot_lost(peer);
            }
        }
    }

    /// Reports the snapshot message to `peer` as lost.
    pub(crate) fn snapshot_lost(&mut self, peer: PeerId) {
        self.raw.report_snapshot(peer.0, SnapshotStatus::Failure);
    }
}
