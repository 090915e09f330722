//! The answer to a report: with the roster for a replica, with a summary of the cluster for a node that forwards requests.

use alloc::boxed::Box;
use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec::Vec;

use protocol::level::{DIGEST_LEVEL, RESERVATION_LEVEL};
use protocol::limits::{REPORT_MS, SUMMARY_REPLICAS};
use protocol::{
    ClusterSummary, ExpectedAttempts, Member, NodeId, NodeLoad, RESERVED_FOR_HEADER, ToNode, WorkerSummary,
};

use crate::leader::Master;
use crate::leader::disk_shortage::Shortage;
use crate::leader::placement::ResourceUse;
use crate::leader::roster::RosterNode;
use crate::ledger::Ledger;

/// A node's line in the roster, with what its attempts have reserved.
fn line_with_resources(peer: &RosterNode, ledger: &Ledger) -> NodeLoad {
    let mut line = peer.load();
    if ledger.level() >= protocol::leader_headers::LEVEL {
        ResourceUse::add_to(&mut line.offer, &peer.usage().reserved);
    }
    line
}

impl Master {
    /// The load of each member, by id. A new member counts as alive only after its first report.
    #[must_use]
    pub fn roster(&self, ledger: &Ledger) -> Vec<NodeLoad> {
        let members = self.peers.values().filter(|peer| ledger.member(peer.status.id).is_some());
        let shows_reasons = ledger.level() >= protocol::leader_headers::LEVEL;
        let line = |peer: &RosterNode| {
            let mut line = line_with_resources(peer, ledger);
            let holder = self.reservations.holder_of(line.id).filter(|_| ledger.level() >= RESERVATION_LEVEL);
            line.offer
                .headers
                .extend(holder.map(|job| (RESERVED_FOR_HEADER.into(), [job.to_string()].into())));
            if shows_reasons && line.alive && line.has_reported() && !peer.is_available() {
                line.offer.set_not_admitted();
            }
            if ledger.level() >= DIGEST_LEVEL && self.digest_comparison.differs(line.id) {
                line.offer.set_diverged();
            }
            line
        };
        let mut roster: Vec<NodeLoad> = members.map(line).collect();
        self.batch_health.add_pauses(&mut roster);
        roster
    }

    /// Completes the answer to a node's report.
    pub(crate) fn report_answer(&mut self, ledger: &Ledger, to: NodeId, answer: ExpectedAttempts) -> ToNode {
        if !self.must_forward(ledger, to) {
            return ToNode::Expected(ExpectedAttempts { roster: self.roster(ledger), ..answer });
        }
        let member = ledger.member(to).cloned();
        let peer = self.peers.get(&to).filter(|_| member.is_some());
        let roster = peer.map(|peer| line_with_resources(peer, ledger)).into_iter().collect();
        let summary = WorkerSummary {
            cluster: self.recent_summary(ledger),
            member,
            is_drained: ledger.is_draining(to),
        };
        ToNode::ExpectedWithSummary(ExpectedAttempts { roster, ..answer }, Box::new(summary))
    }

    /// Making a summary takes a look at every node, so many answers share one.
    fn recent_summary(&mut self, ledger: &Ledger) -> Arc<ClusterSummary> {
        match &self.summary {
            Some((at_ms, summary)) if self.now_ms - at_ms < REPORT_MS => Arc::clone(summary),
            _ => Arc::clone(&self.summary.insert((self.now_ms, Arc::new(self.summarize(ledger)))).1),
        }
    }

    fn summarize(&self, ledger: &Ledger) -> ClusterSummary {
        let members = self.peers.values().filter(|peer| ledger.member(peer.status.id).is_some());
        let answers = |member: &&Member| {
            self.replica_planner.is_replica(member.id)
                && self.peers.get(&member.id).is_some_and(RosterNode::counts_as_alive)
                && !self.must_forward(ledger, member.id)
        };
        let mut replicas: Vec<&Member> = ledger.members().filter(answers).collect();
        replicas
            .sort_by_key(|member| (member.id != self.settings.me, !self.voter_planner.is_voter(member.id)));
        let count = |nodes: usize| u32::try_from(nodes).unwrap_or(u32::MAX);
        let shortage = self.find_shortage(ledger);
        ClusterSummary {
            index: ledger.applied(),
            level: ledger.level(),
            is_open: ledger.is_open(),
            jobs: ledger.counts(),
            webhook_calls: ledger.owed_calls_len() as u64,
            members: count(ledger.members().count()),
            members_alive: count(members.clone().filter(|peer| peer.counts_as_alive()).count()),
            voters: self.voter_planner.voters().to_vec(),
            replicas: replicas.into_iter().take(SUMMARY_REPLICAS).cloned().collect(),
            lacks_disk_space: matches!(shortage, Some(Shortage::Disks(_))),
            lacks_memory: matches!(shortage, Some(Shortage::Memory(_))),
            closed_classes: protocol::closed_classes(members.map(|peer| &peer.status.offer)),
            former_clusters: ledger.former_clusters().to_vec(),
        }
    }
}
