//! Disk faults. A node whose disk fails stops at once and stays stopped until the disk has recovered. A node with a damaged log
//! refuses to start and is replaced by a new one.

use node_core::Input;
use protocol::Boot;

use crate::disk::DiskFault;
use crate::limits::{MS, RETRY_US, SECOND};
use crate::process_faults::{Fault, FaultEnd};
use crate::world::{Event, World};

impl World<'_> {
    pub(crate) fn slow_disk(&mut self) {
        let Some(host) = self.pick_node() else { return };
        self.counts.fault(Fault::SlowDisk);
        let before_us = self.nodes[host].sync_us.min(8 * MS);
        let sync_us = self.rng.between(20 * MS, SECOND);
        self.nodes[host].sync_us = sync_us;
        let length_us = self.rng.between(SECOND, 6 * SECOND);
        self.log(|| format!("n{}'s disk needs up to {} ms", host + 1, sync_us / MS));
        self.begin_fault(length_us, FaultEnd::FastDisk(host, before_us));
    }

    pub(crate) fn fail_disk(&mut self, disk_fault: DiskFault) {
        let (fault, length_us) = match disk_fault {
            DiskFault::Hangs => (Fault::HungDisk, self.rng.between(300 * MS, 8 * SECOND)),
            DiskFault::Full => (Fault::FullDisk, self.rng.between(100 * MS, 6 * SECOND)),
            DiskFault::FailsOnce => (Fault::FailedSync, self.rng.between(100 * MS, 2 * SECOND)),
        };
        let Some(host) = self.pick_node().filter(|host| self.nodes[*host].disk.fault.is_none()) else {
            return;
        };
        self.counts.fault(fault);
        self.log(|| format!("n{}'s disk for {} ms: {disk_fault:?}", host + 1, length_us / MS));
        self.nodes[host].disk.fault = Some(disk_fault);
        self.begin_fault(length_us, FaultEnd::RecoveredDisk(host));
    }

    pub(crate) fn recover_disk(&mut self, host: usize) {
        let node = &mut self.nodes[host];
        let hung = node.disk.fault.take() == Some(DiskFault::Hangs);
        if hung && node.disk.pending_bytes().next().is_some() {
            let boot = node.boot;
            self.after(MS, Event::Synced(host, boot));
        }
    }

    /// Reports a hanging disk if the same write is still unfinished, like the driver of a real node.
    pub(crate) fn disk_hangs(&mut self, host: usize, boot: Boot, number: u64) {
        let node = &mut self.nodes[host];
        let Some(running) = node.running.as_mut().filter(|_| node.boot == boot) else { return };
        if node.disk.waits_for() == Some(number) {
            running.disk_hangs = true;
            self.push_input(host, Input::DiskHangs(true));
        }
    }

    /// Handles a failed write or sync: the run ends, and the node tries to restart from its disk.
    pub(crate) fn disk_failed(&mut self, host: usize, boot: Boot) {
        if !self.is_running(host, boot) {
            return;
        }
        self.log(|| format!("n{}'s disk has failed", host + 1));
        self.nodes[host].disk.fail(&mut self.rng);
        self.end(host);
        self.after(RETRY_US, Event::Start(host));
    }

    /// Returns true if this node's disk may be lost for good: the other voters must still form a majority. Returns false while
    /// that is unknown, because there is no leader or a membership change is in progress.
    pub(crate) fn may_lose(&self, host: usize) -> bool {
        let leading = self.leader().and_then(|leader| self.nodes[leader].running.as_ref());
        let Some(status) = leading.map(|running| running.core.status()) else { return false };
        let here = |id: u64| self.nodes.iter().any(|node| node.id.0 == id && !node.disk.damaged);
        let others = status.voters.iter().filter(|voter| voter.0 != self.nodes[host].id.0 && here(voter.0));
        status.voters.len() >= 3 && !status.joint && 2 * others.count() > status.voters.len()
    }

    /// Picks a node that the cluster can do without. It may be a voter.
    fn dispensable(&mut self) -> Option<usize> {
        let host = self.rng.index(self.nodes.len());
        let node = &self.nodes[host];
        let idle = node.running.is_some() && node.disk.fault.is_none();
        (idle && self.may_lose(host)).then_some(host)
    }

    /// Changes a byte in the middle of a log and restarts the node.
    pub(crate) fn damage_disk(&mut self) {
        let Some(host) = self.dispensable() else { return };
        self.crash(host);
        let down_us = self.down_us();
        let damage = self.nodes[host].disk.damage(&mut self.rng);
        self.begin_fault(down_us, FaultEnd::Restart(host));
        let Some((segment, offset)) = damage else { return };
        self.counts.fault(Fault::Damage);
        self.log(|| format!("a byte of n{}'s log changes: segment {segment}, offset {offset}", host + 1));
        let repaired_us = down_us + self.rng.between(100 * MS, 6 * SECOND);
        self.begin_fault(repaired_us, FaultEnd::Repair(host));
    }

    /// Restarts a node with an empty disk, which makes it a new node.
    pub(crate) fn new_disk(&mut self) {
        let Some(host) = self.dispensable() else { return };
        self.counts.fault(Fault::NewDisk);
        self.crash(host);
        self.renew(host);
        let down_us = self.down_us();
        self.begin_fault(down_us, FaultEnd::Restart(host));
    }

    /// Replaces a node by one with another name, so that it stays a member and never returns.
    pub(crate) fn lose_for_good(&mut self, host: usize) {
        if self.may_lose(host) {
            self.counts.fault(Fault::NewDisk);
            self.crash(host);
            self.nodes[host].renew(false);
            self.begin_fault(MS, FaultEnd::Restart(host));
        }
    }

    /// Acts like `understudy repair`: removes the damaged log and starts a new node in its place.
    pub(crate) fn repair(&mut self, host: usize) {
        if self.nodes[host].disk.damaged && self.nodes[host].running.is_none() {
            self.renew(host);
            self.after(0, Event::Start(host));
        }
    }

    /// Replaces the node by a new one. The name of a voter stays reserved, so its successor gets another one.
    pub(crate) fn renew(&mut self, host: usize) {
        let id = self.nodes[host].id.0;
        let votes = |running: &crate::node::RunningNode| {
            running.core.status().voters.iter().any(|voter| voter.0 == id)
        };
        let known = self.nodes.iter().filter_map(|node| node.running.as_ref()).any(votes);
        self.nodes[host].renew(!known);
        let new = self.nodes[host].id.0;
        self.log(|| format!("n{} is node {new} from here on", host + 1));
    }
}
