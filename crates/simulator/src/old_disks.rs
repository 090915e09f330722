//! Histories that end with machines going back to a snapshot, and the invariant `old_disk_ends`.
//!
//! An old disk has forgotten votes and entries, which consensus does not tolerate in general. So a disk goes back only while the
//! other voters hold all that it has confirmed, and no other fault happens until it has caught up or is repaired.

use node_core::NodeCore;
use protocol::founding::SettingsOrigin;
use protocol::{Boot, Request};

use crate::clients::{ClientOperation, WantedJob};
use crate::disk::Disk;
use crate::executor::SimProgram;
use crate::invariants::{CheckResult, must};
use crate::job_history::SimHistory;
use crate::limits::{CHECK_US, CLIENTS, CONVERGE_US, MS, SECOND, has_old_disks};
use crate::node;
use crate::process_faults::Fault;
use crate::world::{Event, World};

/// Disks that go back in one history.
const ACCIDENTS: usize = 3;
/// Time in which a node with an old disk ends or catches up.
const NOTICE_US: u64 = 6 * SECOND;

/// A snapshot of a machine's disk.
struct DiskImage {
    disk: Disk,
    history: SimHistory,
    boot: Boot,
}

impl World<'_> {
    /// Takes some disks back, one after the other. Then wipes that of the founder.
    pub(crate) fn revert_disks(&mut self) -> CheckResult {
        if !has_old_disks(self.config.seed) {
            return Ok(());
        }
        for _ in 0..ACCIDENTS {
            let Some(host) = self.pick_node().filter(|host| self.may_lose(*host)) else { continue };
            self.checker.disturbed(self.now_us, 1);
            self.revert_disk(host)?;
            self.checker.disturbed(self.now_us, -1);
            self.clients_until_us = self.now_us;
            self.settle(CONVERGE_US)?;
            self.settle_replicas()?;
        }
        self.wipe_founder()
    }

    /// The machine of `init` starts with an empty disk. If it founds no cluster, an operator gives it the address of another machine.
    fn wipe_founder(&mut self) -> CheckResult {
        if !self.may_lose(0) {
            return Ok(());
        }
        self.counts.fault(Fault::NewDisk);
        self.crash(0);
        self.renew(0);
        if SettingsOrigin::Init.may_found(self.config.mutant) {
            self.nodes[0].founder = self.nodes[0].id;
        }
        self.start(0)?;
        self.submit_through(0, true);
        self.run(self.now_us + NOTICE_US)?;
        self.settle(CONVERGE_US)?;
        self.settle_replicas()
    }

    fn revert_disk(&mut self, host: usize) -> CheckResult {
        let Some(core) = self.core(host) else { return Ok(()) };
        let is_voter = core.status().voters.iter().any(|voter| voter.0 == self.nodes[host].id.0);
        let records_runs = core.level() >= protocol::runs::LEVEL;
        if !is_voter && !records_runs {
            return Ok(());
        }
        let node = &self.nodes[host];
        let image = DiskImage { disk: node.disk.copy(), history: node.history.clone(), boot: node.boot };
        let starts = [0, 1, 1, 1, 3][self.rng.index(5)];
        // A snapshot with the machine's memory repeats the random numbers of a run too.
        let has_memory = starts == 1 && is_voter && self.rng.percent(30);
        if !has_memory && self.rng.percent(50) {
            self.resume_clients();
        }
        for _ in 0..starts {
            self.crash(host);
            self.after(MS, Event::Start(host));
            self.run(self.now_us + 3 * SECOND)?;
        }
        self.submit_through(host, !has_memory);
        self.run(self.now_us + SECOND)?;
        self.switch_off(host, has_memory || !records_runs)?;
        if let Some(leader) = self.leader()
            && self.rng.percent(75)
        {
            // The next leader remembers neither the node's sessions nor the length of its log.
            self.ask(leader, ClientOperation::Unchecked, Request::Transfer { to: None });
            self.run(self.now_us + CHECK_US)?;
        }
        self.put_back(host, image, has_memory);
        self.start(host)?;
        self.submit_through(host, !has_memory);
        self.run(self.now_us + NOTICE_US)?;
        self.nodes[host].has_old_disk = false;
        let forwards = self.core(host).is_some_and(NodeCore::forwards);
        if forwards && (has_memory || !records_runs) {
            // The voter was replaced while it was off. Only its own ledger could show what has happened, so an operator steps in.
            self.crash(host);
        }
        if self.nodes[host].running.is_none() {
            self.renew(host);
            self.after(0, Event::Start(host));
            return self.run(self.now_us + NOTICE_US);
        }
        // `old_disk_ends`: a boot number is not used twice. A node that may go on has to serve, as every other one.
        let may_go_on = starts == 0 || has_memory || (starts == 1 && !records_runs);
        must(may_go_on, "old_disk_ends", || format!("n{} runs on a disk from {starts} starts ago", host + 1))
    }

    fn resume_clients(&mut self) {
        self.clients_until_us = u64::MAX;
        for client in 0..CLIENTS {
            self.after(MS, Event::Client(client));
        }
    }

    /// Submits three jobs. Those with a key also go to any other node, so that the ledger records both kinds of acknowledgement.
    fn submit_through(&mut self, host: usize, has_keys: bool) {
        for _ in 0..3 {
            let program = SimProgram { number: self.clients.new_job_number(), run_ms: 2_500, fails: 0 };
            let mut wanted = WantedJob::plain(program);
            if has_keys {
                wanted.key = Some(format!("job-{}", wanted.program.number));
                self.clients.uncertain += 2;
                self.send_request(ClientOperation::Submit(wanted.clone()));
            }
            self.send_request_to(host, ClientOperation::Submit(wanted));
        }
    }

    /// Crashes a node, and waits until the other voters hold all that it has confirmed. If `until_lost`, also until the leader has
    /// taken its attempts back: without a record of the run, or with the same nonce, they would be sent again.
    fn switch_off(&mut self, host: usize, until_lost: bool) -> CheckResult {
        self.crash(host);
        let down_us = self.down_us();
        // What the node has sent may still be on its way.
        self.run(self.now_us + down_us.max(CHECK_US))?;
        let (confirmed, until_us) = (self.checker.highest_applied, self.now_us + CONVERGE_US);
        while !self.other_voters_hold(host, confirmed) || (until_lost && self.has_attempts(host)) {
            must(self.now_us < until_us, "queue_moves", || {
                format!("a voter lacks index {confirmed}, or attempts stay on a lost node")
            })?;
            self.run(self.now_us + CHECK_US)?;
        }
        Ok(())
    }

    /// Whether the node has attempts, or may still get some.
    fn has_attempts(&self, host: usize) -> bool {
        let Some(leader) = self.leader().and_then(|leader| self.core(leader)) else { return true };
        let id = self.nodes[host].id;
        let is_alive = leader.roster().iter().any(|node| node.id == id && node.alive);
        is_alive || leader.ledger().attempts_on(id).next().is_some()
    }

    fn other_voters_hold(&self, host: usize, index: u64) -> bool {
        let Some(leader) = self.leader().and_then(|leader| self.core(leader)) else { return false };
        for voter in leader.status().voters {
            let other = node::host_of(protocol::NodeId(voter.0));
            if other != host && self.core(other).is_none_or(|core| core.ledger().applied() < index) {
                return false;
            }
        }
        true
    }

    fn put_back(&mut self, host: usize, image: DiskImage, has_memory: bool) {
        self.counts.fault(Fault::OldDisk);
        self.log(|| format!("n{} goes back to boot {}, with memory: {has_memory}", host + 1, image.boot.0));
        self.drop_events_of(host);
        let node = &mut self.nodes[host];
        node.disk = image.disk;
        node.history = image.history;
        node.boot = image.boot;
        node.has_old_disk = true;
        if has_memory {
            node.starts -= 1;
        }
    }

    /// Events name a run by its boot number, which is about to be used again.
    fn drop_events_of(&mut self, host: usize) {
        self.events.retain(|_, event| match event {
            Event::Step(of, ..)
            | Event::Tick(of, ..)
            | Event::Probe(of, ..)
            | Event::Join(of, ..)
            | Event::Synced(of, ..)
            | Event::Snapshot(of, ..)
            | Event::DiskHangs(of, ..)
            | Event::LabWorker(of, ..)
            | Event::BatchTimeout(of, ..)
            | Event::FrontEndTimeout(of, ..)
            | Event::AttemptEnd(of, ..)
            | Event::Webhook(of, ..)
            | Event::Resolve(of, ..) => *of != host,
            _ => true,
        });
    }

    /// `old_disk_ends`: only a node whose disk has gone back says so.
    pub(crate) fn end_with_old_disk(&mut self, host: usize, why: &str) -> CheckResult {
        self.log(|| format!("n{} ends: {why}", host + 1));
        self.crash(host);
        must(self.nodes[host].has_old_disk, "old_disk_ends", || format!("n{} ends: {why}", host + 1))
    }
}
