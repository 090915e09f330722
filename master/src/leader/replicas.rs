//! Decides which members keep the log beside the voters. All others are workers, outside the consensus configuration.
//!
//! ```text
//!   worker ── a replica is lost, or it wants a ledger ──▶ fills ──▶ complete ──▶ may become a voter
//!      ▲                                                               │ enough others are complete
//!      └── its open requests have ended ── surplus: forwards requests ◀┘
//! ```
//! While there are no more members than replicas, and below [`WORKERS_LEVEL`], every member is a replica. An ephemeral
//! member is always a worker.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use protocol::level::WORKERS_LEVEL;
use protocol::limits::{REPLICAS_MAX, WORKER_HEARTBEAT_MS};
use protocol::{LedgerStatus, Mutant, NodeId};

use crate::leader::roster::RosterNode;
use crate::leader::voters::Configuration;
use crate::leader::{Action, Master};
use crate::ledger::Ledger;
use crate::limits::{FILLS, SILENT_HEARTBEAT_MS};

/// The leader's state about replicas.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReplicaPlanner {
    /// The nodes of the configuration, each with the ledger's index at which this leader first saw it there.
    entered_index: BTreeMap<NodeId, u64>,
    /// Learners that leave the configuration once no request reads their ledger.
    surplus: BTreeSet<NodeId>,
    /// Cluster time of the last heartbeats to all workers, and to those that do not report.
    heartbeat_ms: Option<u64>,
    silent_heartbeat_ms: Option<u64>,
}

impl ReplicaPlanner {
    pub(crate) fn update(&mut self, current: &Configuration, index: u64) {
        let nodes = current.voters.iter().chain(&current.learners);
        self.entered_index.retain(|node, _| nodes.clone().any(|other| other == node));
        for node in nodes {
            self.entered_index.entry(*node).or_insert(index);
        }
    }

    pub(crate) fn is_replica(&self, node: NodeId) -> bool {
        self.entered_index.contains_key(&node)
    }
}

impl Master {
    /// Whether some members need not be replicas.
    pub(crate) fn has_workers(&self, ledger: &Ledger) -> bool {
        self.settings.has_workers(ledger) && !self.breaks(Mutant::LearnsAll)
    }

    /// The desired learners beside these voters.
    pub(crate) fn target_learners(&mut self, ledger: &Ledger, voters: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        self.replica_planner.surplus.clear();
        let others = ledger
            .members()
            .map(|member| member.id)
            .filter(|id| !voters.contains(id) && !ledger.is_ephemeral(*id));
        let (mut learners, mut workers): (Vec<_>, Vec<_>) =
            others.partition(|id| self.replica_planner.is_replica(*id));
        if self.has_workers(ledger) {
            learners.extend(workers.extract_if(.., |id| self.ledger_status(*id).is_wanted));
            self.remove_surplus(voters, &mut learners);
            self.fill_vacancies(voters, &mut learners, &workers);
        } else {
            learners.extend(workers);
        }
        learners.into_iter().take(REPLICAS_MAX.saturating_sub(voters.len())).collect()
    }

    /// Removes learners as long as enough other replicas are complete: first those that are not, then those that joined last.
    fn remove_surplus(&mut self, voters: &BTreeSet<NodeId>, learners: &mut Vec<NodeId>) {
        let mut complete = voters.iter().chain(&*learners).filter(|id| self.is_complete(**id)).count();
        let mut candidates: Vec<NodeId> =
            learners.iter().rev().copied().filter(|id| !self.ledger_status(*id).is_wanted).collect();
        candidates.sort_by_key(|id| self.is_complete(*id));
        for id in candidates {
            let others = complete - usize::from(self.is_complete(id));
            if others < self.settings.wanted_replicas().max(voters.len()) {
                break;
            }
            complete = others;
            self.replica_planner.surplus.insert(id);
            let status = self.ledger_status(id);
            if self.is_lost(id) || (status.forwards && !status.is_in_use) {
                learners.retain(|learner| *learner != id);
            }
        }
    }

    /// Adds workers, in the order of joining, until enough replicas are alive.
    fn fill_vacancies(&self, voters: &BTreeSet<NodeId>, learners: &mut Vec<NodeId>, workers: &[NodeId]) {
        let is_live = |id: &&NodeId| {
            !self.is_lost(**id) || (self.breaks(Mutant::ForgetsVacancy) && !voters.contains(id))
        };
        let live = voters.iter().chain(&*learners).filter(is_live).count();
        let filling = learners.iter().filter(|id| !self.is_lost(**id) && !self.is_complete(**id)).count();
        let added = self.settings.wanted_replicas().saturating_sub(live).min(FILLS.saturating_sub(filling));
        if added == 0 {
            return;
        }
        let is_present = |peer: &&RosterNode| peer.is_available() && !peer.is_leaving();
        let mut fitting: Vec<&RosterNode> =
            workers.iter().filter_map(|id| self.peers.get(id)).filter(is_present).collect();
        // A drained node is often about to be switched off.
        fitting.sort_by_key(|peer| {
            (self.settings.disk.is_nearly_full(&peer.status.load), peer.status.offer.draining)
        });
        learners.extend(fitting.iter().take(added).map(|peer| peer.status.id));
    }

    /// What a node has reported about its ledger in its current run. Nothing if it is silent.
    fn ledger_status(&self, id: NodeId) -> LedgerStatus {
        self.peers.get(&id).filter(|peer| peer.is_available()).map(|peer| peer.ledger).unwrap_or_default()
    }

    fn is_lost(&self, id: NodeId) -> bool {
        self.voter_planner.silence_ms(id, self.now_ms) >= self.settings.replace_after_ms
    }

    /// Whether a node is a live replica with the whole log and history. A report from before it entered proves nothing: a snapshot
    /// may have left gaps in its history since.
    pub(crate) fn is_complete(&self, id: NodeId) -> bool {
        let Some(entered_index) = self.replica_planner.entered_index.get(&id) else { return false };
        let has_history = self.ledger_status(id).complete_index >= Some(*entered_index);
        self.is_healthy(id) && (has_history || self.breaks(Mutant::LeavesEarly))
    }

    /// Whether a node is to forward requests instead of reading its own ledger.
    pub(crate) fn must_forward(&self, ledger: &Ledger, id: NodeId) -> bool {
        let forwards = self.peers.get(&id).is_some_and(|peer| peer.ledger.forwards);
        ledger.level() >= WORKERS_LEVEL
            && !self.voter_planner.is_voter(id)
            && (ledger.is_ephemeral(id)
                || self.replica_planner.surplus.contains(&id)
                || (forwards && !self.is_complete(id)))
    }

    /// Tells the workers who leads. One that does not report may not know it yet, and is told more often.
    pub(crate) fn send_heartbeats(&mut self, ledger: &Ledger) {
        let (now_ms, planner) = (self.now_ms, &self.replica_planner);
        let is_due = |at_ms: Option<u64>, every_ms| at_ms.is_none_or(|at_ms| now_ms - at_ms >= every_ms);
        if !is_due(planner.silent_heartbeat_ms, SILENT_HEARTBEAT_MS)
            || !self.has_workers(ledger)
            || (self.breaks(Mutant::GreetsOnce) && self.term > 2)
        {
            return;
        }
        let to_all = is_due(planner.heartbeat_ms, WORKER_HEARTBEAT_MS);
        let is_told = |peer: &&RosterNode| {
            peer.member_boot.is_some() && (to_all || !peer.is_available() || !peer.ledger.forwards)
        };
        let told = self.peers.values().filter(is_told).map(|peer| peer.status.id);
        let to: Vec<NodeId> = told.filter(|id| !planner.is_replica(*id)).collect();
        self.replica_planner.silent_heartbeat_ms = Some(now_ms);
        if to_all {
            self.replica_planner.heartbeat_ms = Some(now_ms);
        }
        if !to.is_empty() {
            self.outputs.push(Action::Heartbeats { to });
        }
    }
}
