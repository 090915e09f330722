//! Handles voters that run out of disk space or memory. If a majority had a full disk, the cluster would stop. So new
//! jobs are refused before that, and a leader with too little space transfers leadership. Commands that end or requeue
//! jobs are always accepted.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use crate::leader::roster::RosterNode;
use crate::leader::{Action, Master};
use crate::ledger::Ledger;
use crate::limits::MEMORY_DIVISOR;
use protocol::{Load, NodeId};

/// Limits below which a disk counts as nearly full. Both must be undercut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskThresholds {
    /// Free bytes.
    pub low_bytes: u64,
    /// Free space in percent of the disk.
    pub low_percent: u8,
}

impl Default for DiskThresholds {
    fn default() -> Self {
        use protocol::limits::{DISK_LOW_BYTES, DISK_LOW_PERCENT};
        Self { low_bytes: DISK_LOW_BYTES, low_percent: DISK_LOW_PERCENT }
    }
}

impl DiskThresholds {
    /// Returns true if the node's disk is nearly full. Returns false if the node does not report its disk.
    #[must_use]
    pub fn is_nearly_full(&self, load: &Load) -> bool {
        let share_bytes = load.disk_total_bytes / 100 * u64::from(self.low_percent);
        load.disk_total_bytes > 0 && load.disk_free_bytes < self.low_bytes.min(share_bytes)
    }
}

/// What the voters are short of, with the explanation for users.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Shortage {
    /// No majority of the voters has enough disk space.
    Disks(String),
    /// The open jobs take too much of the memory of a voter.
    Memory(String),
}

impl Shortage {
    /// Finds out why no new jobs can be accepted with these voters and their loads. Returns `None` if they can.
    pub fn find(
        ledger: &Ledger,
        voters: impl Iterator<Item = (NodeId, Load)> + Clone,
        thresholds: DiskThresholds,
    ) -> Option<Self> {
        let disks = disks(ledger, voters.clone(), thresholds);
        disks.map(Self::Disks).or_else(|| memory(ledger, voters).map(Self::Memory))
    }
}

impl Master {
    /// Explains why no new jobs can be accepted now. Returns `None` if they can.
    pub(crate) fn shortage(&self, ledger: &Ledger) -> Option<String> {
        self.find_shortage(ledger).map(|(Shortage::Disks(why) | Shortage::Memory(why))| why)
    }

    pub(crate) fn find_shortage(&self, ledger: &Ledger) -> Option<Shortage> {
        let load = |id: &NodeId| self.peers.get(id).map(|peer| peer.status.load).unwrap_or_default();
        let voters = self.voter_planner.voters().iter().map(|id| (*id, load(id)));
        Shortage::find(ledger, voters, self.settings.disk)
    }

    /// Transfers leadership from a node with a nearly full disk to the voter with the most free space, if one has enough.
    pub(crate) fn transfer_from_full_disk(&mut self) {
        let me = self.settings.me;
        let low = |peer: &RosterNode| self.settings.disk.is_nearly_full(&peer.status.load);
        if !self.voter_planner.is_voter(me) || !self.peers.get(&me).is_some_and(low) {
            return;
        }
        let others =
            self.voter_planner.voters().iter().filter(|id| **id != me).filter_map(|id| self.peers.get(id));
        let available = others.filter(|peer| peer.is_available() && !low(peer));
        let best = available.max_by_key(|peer| (peer.status.load.disk_free_bytes, peer.status.id));
        if let Some(to) = best.map(|peer| peer.status.id) {
            self.outputs.push(Action::Transfer { to: [to].into() });
        }
    }
}

/// Checks that a majority of the voters has enough disk space. Voters that have not reported yet count as having enough.
fn disks(
    ledger: &Ledger,
    voters: impl Iterator<Item = (NodeId, Load)> + Clone,
    thresholds: DiskThresholds,
) -> Option<String> {
    let all = voters.clone().count();
    let low: Vec<(NodeId, Load)> = voters.filter(|(_, load)| thresholds.is_nearly_full(load)).collect();
    if 2 * (all - low.len()) > all || low.is_empty() {
        return None;
    }
    let describe = |(id, load): &(NodeId, Load)| {
        let (free, total) = (load.disk_free_bytes >> 20, load.disk_total_bytes >> 20);
        format!("{} has {free} MiB free of {total} MiB", ledger.name_of(*id))
    };
    let lines: Vec<String> = low.iter().map(describe).collect();
    Some(format!("the disks of too many voters are nearly full: {}", lines.join(", ")))
}

/// Checks the size of the open jobs, because every voter holds all of them in memory.
fn memory(ledger: &Ledger, voters: impl Iterator<Item = (NodeId, Load)>) -> Option<String> {
    let sizes = voters.map(|(id, load)| (load.memory_total_bytes, id));
    let (total_bytes, smallest) = sizes.filter(|(bytes, _)| *bytes > 0).min()?;
    (ledger.live_bytes() > total_bytes / MEMORY_DIVISOR).then(|| {
        format!(
            "the open jobs take {} MiB, more than one part in {MEMORY_DIVISOR} of the memory of {} ({} MiB)",
            ledger.live_bytes() >> 20,
            ledger.name_of(smallest),
            total_bytes >> 20
        )
    })
}
