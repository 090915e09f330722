//! Histories in which machines get new addresses and are cloned. Nodes dial each other by address, and [`protocol::copies`] decides
//! whom they believe.

use std::collections::BTreeMap;

use protocol::copies::{Connections, Home, Process, RIVAL_MS, Reach, Verdict, is_newer_address};
use protocol::{Boot, Member, NodeId, Request};

use crate::clients::ClientOperation;
use crate::disk::Disk;
use crate::invariants::{CheckResult, must};
use crate::limits::{MS, has_moves};
use crate::node::{self, RunningNode};
use crate::process_faults::{Fault, FaultEnd};
use crate::world::{Event, World};

/// Time between two rounds of dialling.
const DIAL_US: u64 = 100 * MS;
/// The network cards of a machine and of its clone.
const OWN_CARD: [u8; 6] = [1; 6];
const CLONE_CARD: [u8; 6] = [2; 6];

/// What a run knows about the addresses of its peers.
#[derive(Default)]
pub(crate) struct PeerAddresses {
    announced: BTreeMap<NodeId, Member>,
    dialled: BTreeMap<NodeId, String>,
    reaches: BTreeMap<NodeId, Reach>,
}

impl PeerAddresses {
    /// Whether messages for this member go to an address that it does not have.
    pub(crate) fn misses(&self, member: &Member) -> bool {
        self.dialled.get(&member.id).is_some_and(|address| *address != member.link)
    }

    fn judge(&self, caller: &Member, waited_ms: u64, mutant: Option<node_core::Mutant>) -> Verdict {
        let connections = Connections {
            address: self.dialled.get(&caller.id).map(String::as_str),
            reach: self.reaches.get(&caller.id).unwrap_or(&Reach::Untried),
            incoming: None,
        };
        connections.judge_caller(&Process::of(caller, 0), waited_ms, mutant)
    }
}

/// A clone of a machine, which is switched off.
pub(crate) struct MachineCopy {
    node: NodeId,
    disk: Disk,
    home: Home,
}

impl World<'_> {
    /// Lets every node dial its peers, and schedules the next round.
    pub(crate) fn dial_all(&mut self) -> CheckResult {
        self.after(DIAL_US, Event::Dial);
        for host in 0..self.nodes.len() {
            self.dial(host);
            self.check_boots(host)?;
        }
        Ok(())
    }

    fn dial(&mut self, host: usize) {
        let answering: Vec<Member> = (0..self.nodes.len())
            .filter(|other| *other != host && self.nodes[*other].running.is_some())
            .filter(|other| !self.network.is_cut(host, *other) && !self.network.is_cut(*other, host))
            .map(|other| self.nodes[other].member())
            .collect();
        let me = self.nodes[host].member();
        let Some(running) = &mut self.nodes[host].running else { return };
        let reached = dial_peers(running, &answering);
        for peer in reached {
            let Some(running) = &mut self.nodes[node::host_of(peer)].running else { continue };
            if running.addresses.judge(&me, 0, self.config.mutant) == Verdict::Accept {
                running.addresses.announced.insert(me.id, me.clone());
            }
        }
    }

    /// `copy_is_refused`: no ledger has a run that the member has not begun. It would shut the member out.
    fn check_boots(&self, host: usize) -> CheckResult {
        let Some(running) = &self.nodes[host].running else { return Ok(()) };
        for member in running.core.ledger().members() {
            let node = &self.nodes[node::host_of(member.id)];
            must(member.boot <= node.boot, "copy_is_refused", || {
                format!("{} has boot {}, and the ledger {}", member.name, node.boot.0, member.boot.0)
            })?;
        }
        Ok(())
    }

    /// Begins a fault of addresses in some of the histories that have them. Returns true if it has.
    pub(crate) fn begin_address_fault(&mut self) -> bool {
        if !has_moves(self.config.seed) {
            return false;
        }
        self.clone_machines();
        if !self.rng.percent(40) {
            return false;
        }
        let Some(host) = self.pick_node() else { return false };
        match self.rng.below(3) {
            0 => self.move_machine(host),
            1 => self.start_clone_beside(host),
            _ => self.start_clone_instead(host),
        }
        true
    }

    /// Clones each machine that has no clone with its present node.
    fn clone_machines(&mut self) {
        for host in 0..self.nodes.len() {
            let home = self.home(host, OWN_CARD);
            let node = &mut self.nodes[host];
            if node.copy.as_ref().is_none_or(|copy| copy.node != node.id) {
                node.copy = Some(MachineCopy { node: node.id, disk: node.disk.copy(), home });
            }
        }
    }

    /// The machine gets another address while it is off.
    fn move_machine(&mut self, host: usize) {
        self.counts.fault(Fault::Move);
        self.crash(host);
        let last = self.home(host, OWN_CARD);
        self.nodes[host].moves += 1;
        self.log(|| format!("n{} gets another address", host + 1));
        let follows = last.may_start_at(&self.home(host, OWN_CARD), &[OWN_CARD], self.config.mutant);
        assert!(follows, "queue_moves: n{} does not start at its new address", host + 1);
        let down_us = self.down_us();
        self.begin_fault(down_us, FaultEnd::Restart(host));
    }

    /// A clone with a set address has been started several times. It calls all nodes, and announces itself at one of them.
    fn start_clone_beside(&mut self, host: usize) {
        let original = self.nodes[host].member();
        // Before a node is admitted, the leader cannot tell it from its clone.
        let mut running_nodes = self.nodes.iter().filter_map(|node| node.running.as_ref());
        if !running_nodes.any(|running| running.core.ledger().member(original.id).is_some()) {
            return;
        }
        self.counts.fault(Fault::Clone);
        self.log(|| format!("a clone of n{} starts beside it", host + 1));
        let clone = Member { boot: Boot(original.boot.0 + self.rng.between(1, 5)), ..original.clone() };
        let elsewhere = Member { link: "clone:9991".to_owned(), ..clone.clone() };
        for running in self.nodes.iter().filter_map(|node| node.running.as_ref()) {
            if running.addresses.reaches.get(&original.id) != Some(&Reach::Answers(Process::of(&original, 0)))
            {
                continue;
            }
            for caller in [&clone, &elsewhere] {
                let verdict = running.addresses.judge(caller, RIVAL_MS, self.config.mutant);
                assert!(verdict == Verdict::Copy, "copy_is_refused: {verdict:?} for {caller:?}");
            }
        }
        let Some(via) = self.pick_running() else { return };
        let level = node::level(self.config, &self.nodes[host]);
        let request = Request::join(clone, level, self.config.is_ephemeral(original.id));
        self.ask(via, ClientOperation::Unchecked, request);
    }

    /// The machine is switched off, and an earlier clone of it starts with a guessed address. If that is let in, its old disk votes.
    fn start_clone_instead(&mut self, host: usize) {
        let Some(copy) = self.nodes[host].copy.take() else { return };
        self.counts.fault(Fault::Clone);
        self.crash(host);
        self.log(|| format!("an old clone of n{} starts in its place", host + 1));
        let now = Home { address: "clone".to_owned(), ..self.home(host, CLONE_CARD) };
        if copy.home.may_start_at(&now, &[CLONE_CARD], self.config.mutant) {
            self.nodes[host].disk = copy.disk;
            self.nodes[host].moves += 1;
        }
        let down_us = self.down_us();
        self.begin_fault(down_us, FaultEnd::Restart(host));
    }

    fn home(&self, host: usize, card: [u8; 6]) -> Home {
        let node = &self.nodes[host];
        Home { machine: node.name.clone(), card: Some(card), address: node.member().link }
    }
}

/// Dials the peers of a run, as its driver does. Returns those that answer.
fn dial_peers(running: &mut RunningNode, answering: &[Member]) -> Vec<NodeId> {
    let is_announcing = !running.joined || running.core.may_be_removed();
    let addresses = &mut running.addresses;
    let earlier_reaches = std::mem::take(&mut addresses.reaches);
    addresses.dialled.clear();
    let mut reached = Vec::new();
    for (peer, stored) in running.core.peers() {
        let there = answering.iter().find(|member| member.id == peer);
        if let Some(member) = there
            && is_announcing
            && earlier_reaches.get(&peer) == Some(&Reach::Silent)
        {
            // A node from `cluster.join` names the new address.
            addresses.announced.insert(peer, member.clone());
        }
        let known = running.core.ledger().member(peer);
        let announced = addresses.announced.get(&peer).filter(|member| is_newer_address(member.boot, known));
        let Some(address) = announced.map(|member| member.link.clone()).or(stored) else { continue };
        let reach = match there.filter(|member| member.link == address) {
            Some(member) => {
                addresses.announced.insert(peer, member.clone());
                reached.push(peer);
                Reach::Answers(Process::of(member, 0))
            }
            None => Reach::Silent,
        };
        addresses.dialled.insert(peer, address);
        addresses.reaches.insert(peer, reach);
    }
    running.core.set_reaches(addresses.reaches.clone());
    reached
}
