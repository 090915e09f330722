//! Faults of processes and clocks, and the end of all faults. Every fault ends, so only unsynced data and a few disks are lost
//! for good. See `network_faults`, `disk_faults` and `lab_workers` for other faults.

use node_core::Input;
use protocol::Boot;

use crate::disk::DiskFault;
use crate::limits::{CLOCK_PAUSE_US, LINK_SILENCE_US, MS, SECOND};
use crate::world::{Event, World};

/// Kinds of faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// A process crashes and loses what is not synced.
    Crash,
    /// A node is stopped in an orderly way and resumes later.
    SoftStop,
    /// A process is told to exit: running attempts get some time, then they are returned, and the process exits.
    Farewell,
    /// All nodes crash at once.
    PowerCut,
    /// A process is paused and then continues as if nothing had happened.
    Pause,
    /// Each step of a node is delayed.
    Lag,
    /// A wall clock is changed.
    ClockJump,
    /// A node loses the connection to all others.
    Isolation,
    /// The network splits into two parts.
    Split,
    /// The connection between two nodes is cut. All other nodes still reach both.
    PartialCut,
    /// One or all connections of a node are cut in one direction.
    OneWayCut,
    /// Messages are lost, duplicated, reordered and delayed.
    Weather,
    /// A disk is slow.
    SlowDisk,
    /// A sync hangs.
    HungDisk,
    /// A disk is full.
    FullDisk,
    /// A sync fails.
    FailedSync,
    /// A synced byte changes. The node must refuse to start, and is replaced by a new one.
    Damage,
    /// A node comes back with an empty disk.
    NewDisk,
    /// A machine comes back with another address.
    Move,
    /// A clone of a machine starts, beside it or in its place.
    Clone,
    /// A lab or ReCodEx worker answers late.
    LateWorker,
    /// A lab or ReCodEx worker loses its connection or forgets its job.
    LostWorker,
    /// A node restarts and hands its attempts to its next run.
    Handover,
    /// A machine goes back to a snapshot.
    OldDisk,
}

impl Fault {
    /// All kinds.
    pub const ALL: [Self; 24] = [
        Self::Crash,
        Self::SoftStop,
        Self::Farewell,
        Self::PowerCut,
        Self::Pause,
        Self::Lag,
        Self::ClockJump,
        Self::Isolation,
        Self::Split,
        Self::PartialCut,
        Self::OneWayCut,
        Self::Weather,
        Self::SlowDisk,
        Self::HungDisk,
        Self::FullDisk,
        Self::FailedSync,
        Self::Damage,
        Self::NewDisk,
        Self::Move,
        Self::Clone,
        Self::LateWorker,
        Self::LostWorker,
        Self::Handover,
        Self::OldDisk,
    ];
}

/// The action that ends a fault.
#[derive(Clone, Debug)]
pub(crate) enum FaultEnd {
    /// The fault ends by itself.
    Nothing,
    Restart(usize),
    /// Replaces a node with a damaged log by a new one.
    Repair(usize),
    Resume(usize, Boot),
    /// The node stops waiting for its attempts and returns them.
    GiveUp(usize, Boot),
    /// The process exits.
    Leave(usize, Boot),
    /// The node is told to restart.
    PrepareRestart(usize, Boot),
    /// The node restarts if it may, or if this time has come.
    HandOver(usize, Boot, u64),
    NoLag(usize),
    Reconnect(Vec<(usize, usize)>),
    GoodNetwork,
    FastDisk(usize, u64),
    /// The disk has recovered.
    RecoveredDisk(usize),
}

impl World<'_> {
    /// Starts a random fault and schedules the next one.
    pub(crate) fn fault(&mut self) {
        if self.now_us >= self.faults_until_us {
            return;
        }
        let pause_us = match self.rng.below(100) {
            0..10 => self.rng.between(11 * SECOND, 16 * SECOND),
            10..40 => self.rng.between(20 * MS, 500 * MS),
            _ => self.rng.between(500 * MS, 5 * SECOND),
        };
        self.after(pause_us, Event::Fault);
        if self.begin_timed_fault() || self.begin_address_fault() {
            return;
        }
        self.maybe_restart_one();
        match self.rng.below(100) {
            0..18 => self.crash_one(),
            18..21 => self.stop_one(),
            21..23 => self.shut_down_one(),
            23..28 => self.power_cut(),
            28..39 => self.pause_one(),
            39..43 => self.lag_one(),
            43..47 => self.change_clock(),
            47..57 => self.isolate_one(),
            57..63 => self.split(),
            63..68 => self.cut_one_connection(),
            68..76 => self.cut_one_way(),
            76..84 => self.worsen_network(),
            84..88 => self.slow_disk(),
            88..91 => self.fail_disk(DiskFault::Hangs),
            91..94 => self.fail_disk(DiskFault::Full),
            94..97 => self.fail_disk(DiskFault::FailsOnce),
            97..98 => self.damage_disk(),
            _ => self.new_disk(),
        }
    }

    /// Picks a running node, in half of the cases the leader.
    pub(crate) fn pick_node(&mut self) -> Option<usize> {
        match self.leader() {
            Some(leader) if self.rng.percent(50) => Some(leader),
            _ => self.pick_running(),
        }
    }

    pub(crate) fn begin_fault(&mut self, after_us: u64, fault_end: FaultEnd) {
        self.checker.disturbed(self.now_us, 1);
        self.after(after_us, Event::EndFault(fault_end));
    }

    pub(crate) fn down_us(&mut self) -> u64 {
        match self.rng.below(4) {
            0 => self.rng.between(5 * MS, 300 * MS),
            1 => self.rng.between(3 * SECOND, 9 * SECOND),
            _ => self.rng.between(300 * MS, 3 * SECOND),
        }
    }

    fn crash_one(&mut self) {
        let Some(host) = self.pick_node() else { return };
        self.counts.fault(Fault::Crash);
        let down_us = self.down_us();
        self.crash(host);
        self.begin_fault(down_us, FaultEnd::Restart(host));
    }

    /// Stops a node as `/stop` does, and resumes it later.
    fn stop_one(&mut self) {
        let Some(host) = self.pick_node() else { return };
        self.counts.fault(Fault::SoftStop);
        self.log(|| format!("n{} is stopped", host + 1));
        self.exit(host, self.nodes[host].boot);
    }

    /// Tells a process to exit, like SIGTERM.
    fn shut_down_one(&mut self) {
        let Some(host) = self.pick_node() else { return };
        self.counts.fault(Fault::Farewell);
        self.log(|| format!("n{} is told to end", host + 1));
        let boot = self.nodes[host].boot;
        self.push_input(host, Input::Drain);
        let wait_us = self.rng.between(100 * MS, 2 * SECOND);
        self.begin_fault(wait_us, FaultEnd::GiveUp(host, boot));
    }

    fn give_up(&mut self, host: usize, boot: Boot) {
        if self.is_running(host, boot) {
            self.checker.exiting.insert((self.nodes[host].id, boot));
            self.push_input(host, Input::GiveUp);
            let exit_us = self.rng.between(50 * MS, SECOND);
            self.begin_fault(exit_us, FaultEnd::Leave(host, boot));
        }
    }

    fn exit(&mut self, host: usize, boot: Boot) {
        if self.is_running(host, boot) {
            let down_us = self.down_us();
            self.nodes[host].disk.close(&mut self.rng);
            self.end(host);
            self.begin_fault(down_us, FaultEnd::Restart(host));
        }
    }

    fn power_cut(&mut self) {
        self.counts.fault(Fault::PowerCut);
        for host in 0..self.nodes.len() {
            if self.nodes[host].running.is_some() {
                self.crash(host);
                let down_us = self.rng.between(50 * MS, 3 * SECOND);
                self.begin_fault(down_us, FaultEnd::Restart(host));
            }
        }
    }

    /// Ends a run like `kill -9` or a power failure. The current disk write may be incomplete.
    pub(crate) fn crash(&mut self, host: usize) {
        self.log(|| format!("n{} crashes", host + 1));
        self.nodes[host].disk.crash(&mut self.rng);
        self.end(host);
    }

    /// Ends a run. The node core, its attempts and all link messages to and from the node are lost.
    pub(crate) fn end(&mut self, host: usize) {
        let node = &mut self.nodes[host];
        let boot = node.boot;
        let applied = node.running.take().map_or(0, |running| running.core.ledger().applied());
        node.history.crash(applied, node.disk.in_snapshot(), &mut self.rng);
        node.lag_us = 0;
        self.checker.programs_ended(node.id);
        self.counts.crashes += 1;
        self.on_requests_lost(host, boot);
        for peer in (0..self.nodes.len()).filter(|peer| *peer != host) {
            let cut = self.network.is_cut(host, peer);
            let notice_us = if cut { LINK_SILENCE_US } else { self.rng.between(100, 3 * MS) };
            let id = self.nodes[host].id;
            self.network.end_link(host, peer);
            self.after(notice_us, Event::LinkClosed(peer, host, id, !cut));
        }
    }

    /// Pauses a process. It then continues as if nothing had happened.
    fn pause_one(&mut self) {
        let Some(host) = self.pick_node() else { return };
        let boot = self.nodes[host].boot;
        let Some(running) = self.nodes[host].running.as_mut().filter(|running| !running.paused) else {
            return;
        };
        running.paused = true;
        running.woken = false;
        self.counts.fault(Fault::Pause);
        let length_us = match self.rng.below(3) {
            0 => self.rng.between(100 * MS, 900 * MS),
            1 => self.rng.between(900 * MS, 2 * SECOND),
            _ => self.rng.between(2 * SECOND, 6 * SECOND),
        };
        self.log(|| format!("n{} is paused for {} ms", host + 1, length_us / MS));
        self.begin_fault(length_us, FaultEnd::Resume(host, boot));
    }

    /// Delays each step of a node. Ticks come late, and several that are due count as one.
    fn lag_one(&mut self) {
        let Some(host) = self.pick_node() else { return };
        self.counts.fault(Fault::Lag);
        let lag_us = self.rng.between(20 * MS, 400 * MS);
        let length_us = self.rng.between(SECOND, 6 * SECOND);
        self.log(|| format!("n{}'s loop lags by up to {} ms", host + 1, lag_us / MS));
        self.nodes[host].lag_us = lag_us;
        self.begin_fault(length_us, FaultEnd::NoLag(host));
    }

    /// Makes one wall clock wrong by seconds or hours, or corrects it. Never two at a time: the cluster relies on the majority.
    fn change_clock(&mut self) {
        let running = self.nodes.iter().filter_map(|node| node.running.as_ref());
        let has_majority =
            running.map(|running| running.core.status().voters.len()).max() >= Some(crate::limits::NODES_MIN);
        let (host, jump_ms) = match self.nodes.iter().position(|node| node.jump_ms != 0) {
            Some(wrong) => {
                self.clocks_right_us = self.now_us;
                (wrong, 0)
            }
            None if has_majority && self.now_us >= self.clocks_right_us + CLOCK_PAUSE_US => {
                let most_ms = if self.rng.percent(50) { 10_000 } else { 2 * 3_600_000 };
                (self.rng.index(self.nodes.len()), self.rng.between(1, 2 * most_ms) as i64 - most_ms as i64)
            }
            None => return,
        };
        self.counts.fault(Fault::ClockJump);
        self.log(|| format!("n{}'s wall clock is wrong by {jump_ms} ms", host + 1));
        self.nodes[host].jump_ms = jump_ms;
        self.checker.disturbed(self.now_us, 0);
    }

    pub(crate) fn end_fault(&mut self, fault_end: FaultEnd) {
        self.checker.disturbed(self.now_us, -1);
        match fault_end {
            FaultEnd::Nothing => {}
            FaultEnd::Restart(host) => self.after(0, Event::Start(host)),
            FaultEnd::Repair(host) => self.repair(host),
            FaultEnd::Resume(host, boot) => {
                if let Some(running) = self.nodes[host].run(boot) {
                    running.paused = false;
                    self.push_input(host, Input::LoopLate);
                }
            }
            FaultEnd::GiveUp(host, boot) => self.give_up(host, boot),
            FaultEnd::Leave(host, boot) => self.exit(host, boot),
            FaultEnd::PrepareRestart(host, boot) => self.prepare_restart(host, boot),
            FaultEnd::HandOver(host, boot, until_us) => self.hand_over(host, boot, until_us),
            FaultEnd::NoLag(host) => self.nodes[host].lag_us = 0,
            FaultEnd::Reconnect(directions) => {
                directions.into_iter().for_each(|(from, to)| self.network.cut(from, to, false))
            }
            FaultEnd::GoodNetwork => self.network.conditions = crate::network::NetworkConditions::FAIR,
            FaultEnd::FastDisk(host, sync_us) => self.nodes[host].sync_us = sync_us,
            FaultEnd::RecoveredDisk(host) => self.recover_disk(host),
        }
    }

    /// Ends all faults.
    pub(crate) fn end_all_faults(&mut self) {
        self.log(|| "no more faults".to_string());
        self.end_timed_fault();
        for fault_end in self.take_fault_ends() {
            self.end_fault(fault_end);
        }
        self.checker.all_faults_ended();
    }
}
