//! Commands that change the cluster itself. The rules of compatibility in [`crate::command`] hold here too.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::accounts::AccountRules;
use crate::ids::NodeId;
use crate::member::Member;
use crate::quota::Quotas;
use crate::runs::RunId;

/// A change of the cluster itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClusterChange {
    /// A node joins, or has a new boot number or address.
    Member(Member),
    /// The number of voters required by `--expect` was in sync once. From now on jobs are accepted, permanently.
    Open,
    /// A node is removed from the members.
    Leave(NodeId),
    /// Starts or ends the draining of a member, which gets no new attempts meanwhile. Expects that this changes its state.
    Drain {
        /// The member.
        node: NodeId,
        /// Whether it is draining.
        draining: bool,
    },
    /// Raises the level of the cluster. Expects a lower one. A program that does not know the new level ends here.
    Level(u16),
    /// Records a new leader. Expects that no later term has one.
    Lead {
        /// The leader of the entry's term.
        node: NodeId,
        /// Time between the last message of the leader before it and the beginning of its work. `None`: it has heard none.
        silent_ms: Option<u64>,
    },
    /// Like [`ClusterChange::Member`], for an ephemeral node. Expects that the node is not an ordinary member.
    Ephemeral(Member),
    /// Replaces the limits of all submitters. Jobs that were accepted before stay as they are.
    Quotas(Arc<Quotas>),
    /// Replaces the names that have the role `own` in the leader's token file. The limit of that file bounds their number.
    OwnNames(Arc<BTreeSet<String>>),
    /// Records a run of a member. Expects that the member has its boot number, and that no other run is recorded for that.
    Run {
        /// The member.
        node: NodeId,
        /// The run.
        run: RunId,
    },
    /// Sets whether programs run only on nodes with [accounts](crate::accounts).
    Accounts(bool),
    /// Replaces these rules.
    AccountRules(Arc<AccountRules>),
}

impl ClusterChange {
    pub(crate) fn level(&self) -> u16 {
        match self {
            // The change to a level precedes everything that needs it.
            Self::Member(_) | Self::Open | Self::Leave(_) | Self::Drain { .. } | Self::Level(_) => 0,
            Self::Lead { .. } => 1,
            Self::Ephemeral(_) => crate::level::EPHEMERAL_LEVEL,
            Self::Quotas(_) => crate::quota::LEVEL,
            Self::OwnNames(_) => crate::people::OWN_LEVEL,
            Self::Run { .. } => crate::runs::LEVEL,
            Self::Accounts(_) => crate::accounts::LEVEL,
            Self::AccountRules(_) => crate::accounts::RULES_LEVEL,
        }
    }
}
