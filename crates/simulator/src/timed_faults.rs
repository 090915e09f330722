//! Faults that hit a moment of a few milliseconds, which random ones hardly ever meet. Both make a voter a node outside the
//! configuration that does not know it.

use crate::clients::ClientOperation;
use crate::invariants::{CheckResult, must};
use crate::limits::{
    CALM_AFTER_US, ELECTION_US, FOLLOW_US, HISTORY_FILL_US, ISOLATION_US, MS, SECOND, TIMED_FAULT_PERCENT,
};
use crate::process_faults::{Fault, FaultEnd};
use crate::world::World;

/// A fault that waits for its next moment. No other one begins meanwhile.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TimedFault {
    leader: usize,
    voter: usize,
    phase: Phase,
    /// When the phase is given up.
    until_us: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The leader transfers to the voter, which is isolated as soon as it has begun its term.
    Transfer,
    /// The voter is isolated until the leader has removed it.
    Removal,
    /// Only the former voter still hears the leader. The others do not know that the removal is committed.
    LastHeartbeat,
    /// The leader is isolated, and the others need the vote of the former voter.
    Election,
}

impl World<'_> {
    /// Now and then begins a timed fault, in a whole cluster with workers. Returns true while one lasts.
    pub(crate) fn begin_timed_fault(&mut self) -> bool {
        if self.timed_fault.is_some() {
            return true;
        }
        let all_run = self.nodes.iter().all(|node| node.running.is_some());
        if !self.has_workers()
            || !all_run
            || self.checker.has_faults()
            || !self.rng.percent(TIMED_FAULT_PERCENT)
        {
            return false;
        }
        let phase = if self.rng.percent(50) { Phase::Transfer } else { Phase::Removal };
        self.begin_phase(phase)
    }

    /// Adds one fault to a cluster with workers that has settled. Earlier, the next election or the next worker that wants a ledger
    /// would hide what a fault has left behind.
    pub(crate) fn add_last_fault(&mut self) -> CheckResult {
        let replicas = self.replica_hosts();
        let mut length_us = ISOLATION_US + CALM_AFTER_US + FOLLOW_US + SECOND;
        match self.rng.below(4) {
            0 => _ = self.begin_phase(Phase::Transfer),
            1 => {
                // With one replica too many, a lost voter leaves in the same change in which it loses its vote.
                let Some(worker) = (0..self.nodes.len()).find(|host| !replicas.contains(host)) else {
                    return Ok(());
                };
                self.nodes[worker].wants_until_us = self.now_us + HISTORY_FILL_US + ISOLATION_US;
                self.run(self.now_us + HISTORY_FILL_US + SECOND)?;
                self.begin_phase(Phase::Removal);
            }
            2 => {
                let host = replicas[self.rng.index(replicas.len())];
                self.lose_for_good(host);
                length_us = SECOND;
            }
            _ => return Ok(()),
        }
        self.run(self.now_us + length_us)
    }

    fn begin_phase(&mut self, phase: Phase) -> bool {
        let Some((leader, running)) =
            self.leader().and_then(|host| Some((host, self.nodes[host].running.as_ref()?)))
        else {
            return false;
        };
        let status = running.core.status();
        let is_other_voter = |host: &usize| {
            *host != leader && status.voters.iter().any(|peer| peer.0 == self.nodes[*host].id.0)
        };
        let others: Vec<usize> = (0..self.nodes.len()).filter(is_other_voter).collect();
        if status.joint || others.len() < 2 || others.len() + 1 < status.voters.len() {
            return false;
        }
        let voter = others[self.rng.index(others.len())];
        self.log(|| format!("a timed fault of n{} and n{} begins: {phase:?}", leader + 1, voter + 1));
        self.checker.disturbed(self.now_us, 1);
        let mut patience_us = SECOND;
        if phase == Phase::Transfer {
            self.ask(
                leader,
                ClientOperation::Transfer,
                protocol::Request::Transfer { to: Some(self.nodes[voter].id) },
            );
        } else {
            self.counts.fault(Fault::Isolation);
            self.set_cut(&self.links_of(voter, None), true);
            patience_us = ISOLATION_US;
        }
        self.timed_fault = Some(TimedFault { leader, voter, phase, until_us: self.now_us + patience_us });
        true
    }

    /// Called after a step of a node, before its messages leave.
    ///
    /// `leader_returns`: with three voters or more, the loss of one node leaves no cluster without a leader for long.
    pub(crate) fn advance_timed_fault(&mut self, host: usize) -> CheckResult {
        let Some(fault @ TimedFault { leader, voter, phase, until_us }) = self.timed_fault else {
            return Ok(());
        };
        let Some(core) = self.nodes[host].running.as_ref().map(|running| &running.core) else {
            return Ok(());
        };
        let is_late = self.now_us >= until_us;
        let is_removed = || {
            let status = core.status();
            !status.voters.iter().chain(&status.learners).any(|peer| peer.0 == self.nodes[voter].id.0)
        };
        match phase {
            Phase::Transfer if host == voter && core.status().role == consensus::Role::Candidate => {
                self.end_timed_fault();
                let links = self.links_of(voter, None);
                self.set_cut(&links, true);
                self.begin_fault(ISOLATION_US, FaultEnd::Reconnect(links));
            }
            Phase::Removal if host == leader && core.is_master() && is_removed() => {
                self.set_cut(&self.links_of(voter, None), false);
                self.set_cut(&self.links_of(leader, Some(voter)), true);
                self.timed_fault = Some(TimedFault {
                    phase: Phase::LastHeartbeat,
                    until_us: self.now_us + 300 * MS,
                    ..fault
                });
            }
            Phase::LastHeartbeat if is_late => {
                self.log(|| format!("n{} has removed n{}, and is isolated", leader + 1, voter + 1));
                self.set_cut(&[(leader, voter), (voter, leader)], true);
                self.timed_fault =
                    Some(TimedFault { phase: Phase::Election, until_us: self.now_us + ELECTION_US, ..fault });
            }
            Phase::Election if host != leader && core.is_master() => self.end_timed_fault(),
            Phase::Election => {
                return must(!is_late, "leader_returns", || {
                    format!("only n{} is lost, and no other node has taken over", leader + 1)
                });
            }
            Phase::Transfer | Phase::Removal if is_late => self.end_timed_fault(),
            Phase::Transfer | Phase::Removal | Phase::LastHeartbeat => {}
        }
        Ok(())
    }

    /// Restores the links that a timed fault has cut.
    pub(crate) fn end_timed_fault(&mut self) {
        let Some(TimedFault { leader, voter, phase, .. }) = self.timed_fault.take() else { return };
        let links = match phase {
            Phase::Transfer => Vec::new(),
            Phase::Removal => self.links_of(voter, None),
            Phase::LastHeartbeat => self.links_of(leader, Some(voter)),
            Phase::Election => self.links_of(leader, None),
        };
        self.set_cut(&links, false);
        self.checker.disturbed(self.now_us, -1);
    }

    /// Both directions between a node and every other one but `except`.
    fn links_of(&self, host: usize, except: Option<usize>) -> Vec<(usize, usize)> {
        let others = (0..self.nodes.len()).filter(|other| *other != host && Some(*other) != except);
        others.flat_map(|other| [(host, other), (other, host)]).collect()
    }
}
