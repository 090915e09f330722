//! Who led the cluster, out of the replicated record.

use alloc::sync::Arc;
use alloc::vec::Vec;

use protocol::{FactKind, LeaderTerm, NodeId};

use crate::ledger::Ledger;
use crate::ledger::apply::EntryApplier;
use crate::limits::LEADERS;

/// The last leaders, oldest first. A clone of the ledger shares them.
pub(crate) type Leaders = Arc<Vec<LeaderTerm>>;

impl Ledger {
    /// The last leaders, oldest first: at most [`LEADERS`].
    #[must_use]
    pub fn leaders(&self) -> &[LeaderTerm] {
        &self.leaders
    }

    /// Adds leaders from a snapshot. Returns false if they are not in order, or too many.
    pub(crate) fn restore_leaders(&mut self, leaders: Vec<LeaderTerm>) -> bool {
        let in_order = leaders.is_sorted_by(|one, next| one.term < next.term) && leaders.len() <= LEADERS;
        self.leaders = Arc::new(leaders);
        in_order
    }
}

impl EntryApplier<'_> {
    /// Records a leader, unless its term or a later one has one already.
    pub(crate) fn lead(&mut self, node: NodeId, silent_ms: Option<u64>) -> Option<()> {
        let term = self.term;
        self.ledger.leaders.last().is_none_or(|last| last.term < term).then_some(())?;
        let name = self.ledger.name_of(node);
        let leader = LeaderTerm { node, name, term, since_ms: self.ledger.wall_ms, silent_ms };
        let leaders = Arc::make_mut(&mut self.ledger.leaders);
        if leaders.len() == LEADERS {
            leaders.remove(0);
        }
        leaders.push(leader.clone());
        self.add_fact(FactKind::Led(leader));
        Some(())
    }
}
