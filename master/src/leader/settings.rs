//! Settings of the leader.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::sync::Arc;

use protocol::level::WORKERS_LEVEL;
use protocol::{LostAfter, Mutant, NodeId, Quotas};

use crate::leader::disk_shortage::DiskThresholds;
use crate::leader::due_slots::SlotFunctions;
use crate::leader::placement::{Policy, RunsJobs};
use crate::leader::retention::Retention;
use crate::ledger::Ledger;

/// Default of [`MasterSettings::replace_after_ms`].
const REPLACE_AFTER_MS: u64 = 10_000;

/// Settings of a [`crate::Master`].
#[derive(Clone, Debug)]
pub struct MasterSettings {
    /// This node.
    pub me: NodeId,
    /// Voters that must have been in sync once before jobs are accepted. Values above `voters` count as `voters`.
    pub expected_voters: usize,
    /// Desired number of voters: 1, 3 or 5.
    pub voters: usize,
    /// Desired number of members that keep the log. Values below `voters` count as `voters`.
    pub replicas: usize,
    /// A voter that is silent for this long is replaced by a learner that has caught up, and a replica by a worker.
    pub replace_after_ms: u64,
    /// For jobs without a `lost_after` of their own. `None`: their attempts are not waited for.
    pub lost_after: Option<LostAfter>,
    /// The limits of submitters.
    pub quotas: Arc<Quotas>,
    /// The names that have the role `own` in this node's token file.
    pub own_names: Arc<BTreeSet<String>>,
    /// See [`protocol::accounts::AccountRules::own_unless`].
    pub own_unless: Option<Arc<BTreeSet<String>>>,
    /// Length of one [`crate::Master::tick`].
    pub tick_ms: u64,
    /// Whether the leader runs jobs itself.
    pub runs_jobs: RunsJobs,
    /// How jobs are distributed to workers.
    pub policy: Policy,
    /// Most attempts of one job that may be held at the same time when lab workers are late with them.
    pub max_offers: u32,
    /// When a voter's disk counts as nearly full.
    pub disk: DiskThresholds,
    /// The newest level that this program knows ([`protocol::level`]). Lower than [`protocol::LEVEL`] only in tests.
    pub level: u16,
    /// When schedules are due.
    pub calendar: SlotFunctions,
    /// How much of history is kept.
    pub retention: Retention,
    /// A log entry takes no further command beyond this size.
    pub entry_full_bytes: usize,
    /// Test hook: suppresses all dispatches.
    pub hold_dispatch: bool,
    /// A rule that is broken on purpose.
    pub mutant: Option<Mutant>,
}

impl MasterSettings {
    /// Whether the cluster of this ledger has ephemeral members or more members than it needs replicas, and a level that allows
    /// workers.
    #[must_use]
    pub fn has_workers(&self, ledger: &Ledger) -> bool {
        ledger.level() >= WORKERS_LEVEL
            && (ledger.members.has_ephemeral() || ledger.members().nth(self.wanted_replicas()).is_some())
    }

    pub(crate) fn wanted_replicas(&self) -> usize {
        self.replicas.max(self.voters)
    }

    /// Settings of a cluster with one voter, with the usual limits.
    #[must_use]
    pub fn new(me: NodeId, tick_ms: u64) -> Self {
        Self {
            me,
            expected_voters: 1,
            voters: 1,
            replicas: protocol::limits::REPLICAS,
            replace_after_ms: REPLACE_AFTER_MS,
            lost_after: None,
            quotas: Arc::default(),
            own_names: Arc::default(),
            own_unless: None,
            tick_ms,
            runs_jobs: RunsJobs::Auto,
            policy: Policy::Single,
            max_offers: protocol::limits::MAX_OFFERS,
            disk: DiskThresholds::default(),
            level: protocol::LEVEL,
            calendar: SlotFunctions::never(),
            retention: Retention::default(),
            entry_full_bytes: crate::limits::ENTRY_FULL_BYTES,
            hold_dispatch: false,
            mutant: None,
        }
    }
}
