//! Waits for the first reports of nodes, so that an answer just after a start, a join or an election does not lack what they offer.

use std::collections::BTreeMap;
use std::time::Duration;

use http_service::Problem;
use node::NodeView;
use protocol::{Boot, FactKind, NodeId, NodeLoad};
use tokio::time::{Instant, sleep};

use super::NodeClient;
use crate::limits::{PARTIAL_REPORT_TIMEOUT, REPORT_PAUSE};

/// How many of the last facts are searched for the join of a member.
const RECENT_FACTS: u64 = 256;

/// Since when a report is waited for. A node that stays without one delays answers only for a moment.
pub(super) type AwaitedSince = BTreeMap<MissingReport, Instant>;

/// A report that one run of a member owes to one leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MissingReport {
    node: NodeId,
    boot: Boot,
    term: u64,
    /// The node has joined or reported, so the rest is about to come. Otherwise the node may be down.
    is_partial: bool,
}

/// The members that count as alive or have just joined, and whose whole report this node does not have.
pub(super) fn missing(view: &NodeView) -> Vec<MissingReport> {
    let roster: BTreeMap<NodeId, &NodeLoad> = view.roster.iter().map(|entry| (entry.id, entry)).collect();
    let is_outdated = view.has_quorum() && !view.roster_is_new;
    let mut found = Vec::new();
    for member in view.ledger.members() {
        let is_partial = match roster.get(&member.id) {
            _ if is_outdated => false,
            // The leader counts a new member as alive only after its first report.
            Some(entry) if !entry.alive && !entry.has_reported() && has_just_joined(view, member.id) => true,
            Some(entry) if !entry.alive || entry.is_complete(view.ledger.level()) => continue,
            Some(entry) => entry.has_reported(),
            // It has joined since the leader sent the roster.
            None => true,
        };
        found.push(MissingReport { node: member.id, boot: member.boot, term: view.term, is_partial });
    }
    found
}

/// Whether the node has joined under the present leader, among the last facts.
fn has_just_joined(view: &NodeView, id: NodeId) -> bool {
    let mut has_joined = false;
    for fact in view.ledger.facts_after(view.ledger.last_fact().saturating_sub(RECENT_FACTS)) {
        match fact.kind {
            FactKind::Joined { node, .. } if node == id => has_joined = true,
            FactKind::Led { .. } => has_joined = false,
            _ => {}
        }
    }
    has_joined
}

impl NodeClient {
    /// Like [`Self::view`], but first waits for missing reports: up to `unheard_timeout` for members that a new leader has not heard at
    /// all, which may be down, and a little while for the others.
    pub async fn view_with_reports(&self, unheard_timeout: Duration) -> Result<NodeView, Problem> {
        // Nodes that join one after another must not add up.
        let deadline = Instant::now() + unheard_timeout.max(PARTIAL_REPORT_TIMEOUT);
        loop {
            let view = self.view().await?;
            // A node that forwards gets no reports but its own.
            let may_wait = view.has_quorum() && view.summary.is_none() && Instant::now() < deadline;
            if !may_wait || !self.expects_report(&view, unheard_timeout) {
                return Ok(view);
            }
            sleep(REPORT_PAUSE).await;
        }
    }

    fn expects_report(&self, view: &NodeView, unheard_timeout: Duration) -> bool {
        let missing = missing(view);
        let mut awaited = self.awaited_reports.lock();
        let before = std::mem::take(&mut *awaited);
        let mut is_expected = false;
        for report in missing {
            let since = before.get(&report).copied().unwrap_or_else(Instant::now);
            awaited.insert(report, since);
            let timeout = if report.is_partial { PARTIAL_REPORT_TIMEOUT } else { unheard_timeout };
            is_expected |= since.elapsed() < timeout;
        }
        is_expected
    }
}
