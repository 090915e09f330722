//! Clusters with workers: what the driver of a real node tells its core about the ledger, and the invariants of replicas.

use std::collections::{BTreeMap, BTreeSet};

use node_core::{LedgerUse, NodeCore};
use protocol::NodeId;
use protocol::level::WORKERS_LEVEL;

use crate::invariants::{CheckResult, must};
use crate::limits::{
    CHECK_US, FOLLOW_US, HISTORY_FILL_US, NODES_WITHOUT_WORKERS, SECOND, SERVE_US, WANT_PERMILLE,
};
use crate::world::World;
use crate::{node, recodex_workers};

/// What the checks know about replicas.
#[derive(Default)]
pub(crate) struct ReplicaHistory {
    /// The newest configuration that a leader has applied, and its applied index then. For each node: an index that the ledger had
    /// reached before the node entered.
    entered_index: BTreeMap<NodeId, u64>,
    configuration_index: u64,
    /// Nodes that some leader's configuration has named.
    named: BTreeSet<NodeId>,
    /// The highest index at which each node had its whole history.
    complete_index: BTreeMap<NodeId, u64>,
    /// Nodes that were removed from the members at some time.
    pub(crate) left: BTreeSet<NodeId>,
    /// The newest term with a leader, since when it has one, and the nodes that were seen not to follow it.
    led: (u64, u64),
    strayed: BTreeSet<usize>,
}

impl World<'_> {
    pub(crate) fn has_workers(&self) -> bool {
        self.nodes.len() > NODES_WITHOUT_WORKERS
    }

    pub(crate) fn core(&self, host: usize) -> Option<&NodeCore> {
        self.nodes[host].running.as_ref().map(|running| &running.core)
    }

    /// Picks the node that handles a user's request. A worker forwards it.
    pub(crate) fn pick_serving(&mut self) -> Option<usize> {
        let serves = |host: &usize| self.core(*host).is_some_and(|core| !core.forwards());
        let serving: Vec<usize> = (0..self.nodes.len()).filter(serves).collect();
        self.rng.pick(&serving)
    }

    /// Now and then picks any node for a request, as a lab client does. That node wants a ledger for a while.
    pub(crate) fn pick_wanting(&mut self) -> Option<usize> {
        if !self.has_workers() || self.now_us >= self.faults_until_us || !self.rng.permille(WANT_PERMILLE) {
            return None;
        }
        let host = self.pick_running()?;
        self.nodes[host].wants_until_us = self.now_us + self.rng.below(4 * SECOND);
        Some(host)
    }

    /// Called before each step of a node.
    pub(crate) fn report_ledger_use(&mut self, host: usize) {
        let node = &mut self.nodes[host];
        let Some(running) = &mut node.running else { return };
        // A ReCodEx worker may connect to any node.
        let is_wanted = self.now_us < node.wants_until_us || recodex_workers::is_enabled(self.config.seed);
        running.core.set_ledger_use(LedgerUse { is_wanted, is_in_use: false });
        let is_complete = self.now_us >= node.has_gaps_until_us;
        running.core.set_history_complete(is_complete);
        if is_complete {
            let index = self.checker.replicas.complete_index.entry(node.id).or_default();
            *index = running.core.ledger().applied().max(*index);
        }
    }

    /// A snapshot has replaced the ledger. The history that it has skipped takes a while to arrive.
    pub(crate) fn begin_history_fill(&mut self, host: usize) {
        if self.has_workers() {
            self.nodes[host].has_gaps_until_us = self.now_us + self.rng.below(HISTORY_FILL_US);
        }
    }

    /// `copies_kept`: a member leaves the configuration only if as many others remain as there are to be replicas, and each of
    /// them has had the whole log and history since it entered. `index_before`: that of the ledger before this step.
    /// `worker_is_empty`: no configuration names an ephemeral node.
    pub(crate) fn check_configuration(&mut self, host: usize, index_before: u64) -> CheckResult {
        let Some(running) = self.nodes[host].running.as_ref().filter(|running| running.core.is_master())
        else {
            return Ok(());
        };
        let (status, known) = (running.core.status(), &mut self.checker.replicas);
        let nodes: BTreeSet<NodeId> =
            status.voters.iter().chain(&status.learners).map(|peer| NodeId(peer.0)).collect();
        known.named.extend(&nodes);
        let ephemeral = nodes.iter().find(|id| self.config.is_ephemeral(**id));
        must(ephemeral.is_none(), "worker_is_empty", || {
            format!("the configuration of n{} names the ephemeral node {ephemeral:?}", host + 1)
        })?;
        if status.applied <= known.configuration_index {
            return Ok(());
        }
        known.configuration_index = status.applied;
        let is_member =
            |id: &&NodeId| running.core.ledger().member(**id).is_some() && !known.left.contains(id);
        let removed: Vec<NodeId> =
            known.entered_index.keys().filter(|id| !nodes.contains(id)).filter(is_member).copied().collect();
        known.entered_index.retain(|id, _| nodes.contains(id));
        let was_complete = |(id, entered): &(&NodeId, &u64)| known.complete_index.get(id) >= Some(entered);
        let copies = known.entered_index.iter().filter(was_complete).count();
        for id in nodes {
            known.entered_index.entry(id).or_insert(index_before);
        }
        must(removed.is_empty() || copies >= self.config.replicas, "copies_kept", || {
            format!(
                "n{} removes {removed:?} while {copies} of {} replicas are complete",
                host + 1,
                self.config.replicas
            )
        })
    }

    /// Notes the replicas that a node knows of. Once it is elected, it sends them entries before it can act as the leader.
    pub(crate) fn note_replicas(&mut self, host: usize) {
        let Some(status) = self.core(host).map(NodeCore::status) else { return };
        let replicas = status.voters.iter().chain(&status.learners);
        self.checker.replicas.named.extend(replicas.map(|peer| NodeId(peer.0)));
    }

    /// `worker_is_empty`: a node that no configuration has named writes no entry.
    pub(crate) fn check_receiver(&self, host: usize, write: &consensus::LogWrite) -> CheckResult {
        let is_named = host == 0 || self.checker.replicas.named.contains(&self.nodes[host].id);
        let is_empty = write.entries.is_empty() && write.base.is_none();
        must(is_named || is_empty || !self.has_workers(), "worker_is_empty", || {
            format!("n{} gets entries, and was never a replica", host + 1)
        })
    }

    /// `leader_is_followed`: in calm, every node follows a leader that has led for a moment. One look may meet a transfer, so it
    /// takes two in one term.
    pub(crate) fn check_followers(&mut self, leader: usize) -> CheckResult {
        let Some(term) = self.core(leader).filter(|_| self.has_workers()).map(NodeCore::term) else {
            return Ok(());
        };
        if self.checker.replicas.led.0 != term {
            self.checker.replicas.led = (term, self.now_us);
            self.checker.replicas.strayed.clear();
        }
        if self.checker.calm_since(self.now_us).is_none()
            || self.now_us < self.checker.replicas.led.1 + FOLLOW_US
        {
            return Ok(());
        }
        for host in 0..self.nodes.len() {
            let Some(status) = self.core(host).map(NodeCore::status) else { continue };
            let follows = status.leader.is_some_and(|peer| peer.0 == self.nodes[leader].id.0);
            must(follows || self.checker.replicas.strayed.insert(host), "leader_is_followed", || {
                format!(
                    "n{} leads term {term}, and n{} follows {:?} in term {}",
                    leader + 1,
                    host + 1,
                    status.leader,
                    status.term
                )
            })?;
        }
        Ok(())
    }

    /// The hosts of the nodes that get the log from the leader. Without workers or without a leader: all.
    pub(crate) fn replica_hosts(&self) -> Vec<usize> {
        let status = self
            .leader()
            .filter(|_| self.has_workers())
            .and_then(|leader| self.core(leader))
            .map(NodeCore::status);
        let is_replica = |host: &usize| {
            let is_it = |peer: &consensus::PeerId| peer.0 == self.nodes[*host].id.0;
            status.as_ref().is_none_or(|status| status.voters.iter().chain(&status.learners).any(is_it))
        };
        (0..self.nodes.len()).filter(is_replica).collect()
    }

    /// Runs until there are as many replicas as there are to be.
    /// - `vacancy_filled`: after the last fault that many nodes get the log, have their whole history, and answer requests.
    /// - `worker_is_empty`: no further one gets it, unless all want it or the level allows no workers.
    pub(crate) fn settle_replicas(&mut self) -> CheckResult {
        let (until_us, wanted) = (self.now_us + SERVE_US, self.config.replicas);
        while self.has_workers() {
            let hosts = self.replica_hosts();
            let is_complete = |host: &&usize| {
                self.now_us >= self.nodes[**host].has_gaps_until_us
                    && self.core(**host).is_some_and(|core| !core.forwards())
            };
            let complete = hosts.iter().filter(is_complete).count();
            let level = self.leader().and_then(|leader| self.core(leader)).map(NodeCore::level);
            let all_stay = recodex_workers::is_enabled(self.config.seed)
                || level.is_some_and(|level| level < WORKERS_LEVEL);
            if level.is_some() && complete >= wanted && (hosts.len() == wanted || all_stay) {
                break;
            }
            let invariant = if complete < wanted { "vacancy_filled" } else { "worker_is_empty" };
            must(self.now_us < until_us, invariant, || {
                let names: Vec<NodeId> = hosts.iter().map(|host| node::first_id(*host)).collect();
                format!(
                    "there are to be {wanted} replicas; {complete} are complete, and {names:?} get the log"
                )
            })?;
            self.run(self.now_us + CHECK_US)?;
        }
        Ok(())
    }
}
