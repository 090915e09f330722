//! Snapshots in the simulated cluster. They have the same bytes as real ones. Nodes make them from time to time, and others fetch
//! them with the delays and losses of the network.

use consensus::{LogOwner, SnapshotDecoder, SnapshotEncoder, SnapshotMeta, SnapshotSection};
use master::{Ledger, LedgerBuilder};
use node_core::Input;
use protocol::{Boot, NodeId};

use crate::disk::CLUSTER;
use crate::invariants::{CheckResult, must};
use crate::limits::{LARGE_SNAPSHOT_BYTES, MS, SNAPSHOT_BYTES, SNAPSHOT_MARGIN_BYTES, has_slow_links};
use crate::node;
use crate::world::{Event, World};

/// A snapshot file.
#[derive(Clone)]
pub(crate) struct SnapshotFile {
    pub(crate) base: SnapshotMeta,
    bytes: Vec<u8>,
}

/// The end of an operation with a snapshot.
pub(crate) enum SnapshotStep {
    /// The node has written its own snapshot.
    Written(SnapshotFile),
    /// A fetch from a peer has ended, successfully or not.
    Fetched { from: NodeId, base: SnapshotMeta },
}

impl SnapshotFile {
    fn of(node: NodeId, base: SnapshotMeta, ledger: &Ledger) -> Self {
        let (mut encoder, mut bytes) =
            SnapshotEncoder::new(LogOwner { cluster: CLUSTER, node: node.0 }, &base);
        ledger.pieces().for_each(|piece| bytes.extend(encoder.piece(&piece)));
        bytes.extend(encoder.end());
        Self { base, bytes }
    }

    /// Restores the ledger from the snapshot, like a starting or fetching node.
    pub(crate) fn ledger(&self, mutant: Option<node_core::Mutant>) -> Result<Ledger, String> {
        let (mut decoder, mut builder) =
            (SnapshotDecoder::new(), LedgerBuilder::new(Ledger::with_mutant(mutant)));
        decoder.feed(&self.bytes);
        while let Some(section) = decoder.take().map_err(|error| error.to_string())? {
            match section {
                SnapshotSection::Header { .. } => {}
                SnapshotSection::Piece(piece) => {
                    builder.add_piece(&piece).map_err(|error| error.to_string())?
                }
                SnapshotSection::End => return builder.finish().map_err(|error| error.to_string()),
            }
        }
        Err(decoder.truncated().to_string())
    }
}

impl World<'_> {
    /// Starts a snapshot if one is due or requested.
    pub(crate) fn maybe_snapshot(&mut self, host: usize) {
        let node = &mut self.nodes[host];
        let (boot, id) = (node.boot, node.id);
        let Some(running) = node.running.as_mut() else { return };
        running.snapshot_wanted |= running.core.newer_snapshot_wanted();
        let due_bytes = if has_slow_links(self.config.seed) { LARGE_SNAPSHOT_BYTES } else { SNAPSHOT_BYTES };
        let due = running.snapshot_wanted || running.core.bytes_after_snapshot() > due_bytes;
        if running.snapshotting || !due {
            return;
        }
        let (base, ledger) = running.core.begin_snapshot();
        if base.index <= running.core.snapshot().index {
            return;
        }
        (running.snapshotting, running.snapshot_wanted) = (true, false);
        let snapshot = SnapshotFile::of(id, base, &ledger);
        self.digest.bytes(&snapshot.bytes);
        let time_us = self.rng.between(MS, 300 * MS);
        self.after(time_us, Event::Snapshot(host, boot, Box::new(SnapshotStep::Written(snapshot))));
    }

    pub(crate) fn fetch(&mut self, host: usize, from: NodeId, base: SnapshotMeta) {
        let boot = self.nodes[host].boot;
        self.log(|| format!("n{} fetches the snapshot at {} from {from:?}", host + 1, base.index));
        let time_us = self.rng.between(2 * MS, 400 * MS) + self.network.delay(&mut self.rng);
        self.after(time_us, Event::Snapshot(host, boot, Box::new(SnapshotStep::Fetched { from, base })));
    }

    pub(crate) fn snapshot(&mut self, host: usize, boot: Boot, step: SnapshotStep) -> CheckResult {
        if !self.is_running(host, boot) {
            return Ok(());
        }
        match step {
            SnapshotStep::Written(snapshot) => self.written(host, snapshot),
            SnapshotStep::Fetched { from, base } => return self.fetched(host, from, &base),
        }
        Ok(())
    }

    fn written(&mut self, host: usize, snapshot: SnapshotFile) {
        let node = &mut self.nodes[host];
        if let Some(running) = &mut node.running {
            running.snapshotting = false;
        }
        if node.disk.fault.is_some() {
            return;
        }
        let base = snapshot.base.clone();
        if node.disk.keep(snapshot) {
            self.push_input(host, Input::SnapshotSafe { base, margin_bytes: SNAPSHOT_MARGIN_BYTES });
        }
    }

    /// Completes a fetch. The peer's job history comes with the ledger, because it holds the jobs that have left the ledger.
    fn fetched(&mut self, host: usize, from: NodeId, base: &SnapshotMeta) -> CheckResult {
        let (index, peer) = (base.index, node::host_of(from));
        let cut = self.network.is_cut(host, peer) || self.network.is_cut(peer, host);
        let lost = cut || self.rng.permille(self.network.conditions.lost_permille);
        let there = self.nodes[peer].id == from && self.nodes[peer].running.is_some();
        let snapshot =
            self.nodes[peer].disk.snapshot(index).filter(|snapshot| snapshot.base == *base).cloned();
        let Some(snapshot) = snapshot.filter(|_| there && !lost && self.nodes[host].disk.fault.is_none())
        else {
            self.push_input(host, Input::SnapshotLost { index });
            return Ok(());
        };
        let ledger = match snapshot.ledger(self.config.mutant) {
            Ok(ledger) => Box::new(ledger),
            Err(error) => {
                return must(false, "same_ledger", || format!("a snapshot cannot be read: {error}"));
            }
        };
        let history = self.nodes[peer].history.clone();
        let node = &mut self.nodes[host];
        node.history.take_over(history);
        node.disk.keep(snapshot);
        self.push_input(host, Input::SnapshotFetched { index, ledger });
        Ok(())
    }

    /// Handles a node whose log was replaced by a fetched snapshot. The node never reports the facts in between.
    pub(crate) fn restored(&mut self, host: usize, index: u64, last_fact: u64) {
        self.log(|| format!("n{} goes on to index {index} by a snapshot", host + 1));
        self.begin_history_fill(host);
        if let Some(running) = &mut self.nodes[host].running {
            running.last_fact = last_fact;
        }
    }
}
