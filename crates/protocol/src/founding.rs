//! Whether a node that starts with an empty data folder may found a cluster.

use crate::Mutant;

/// Where the settings of a `master` come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettingsOrigin {
    /// The operator has chosen the rule for founding.
    ByHand,
    /// `init` has founded a cluster with them, which may still run on other machines.
    Init,
}

impl SettingsOrigin {
    /// Whether the node founds a cluster if it finds none.
    #[must_use]
    pub fn may_found(self, mutant: Option<Mutant>) -> bool {
        self == Self::ByHand || Mutant::FoundsAgain.is(mutant)
    }
}
