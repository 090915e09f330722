//! What the ledger knows of [accounts](protocol::accounts).

use alloc::sync::Arc;

use protocol::accounts::AccountRules;

use crate::ledger::Ledger;

/// The record of accounts. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct AccountRecord {
    /// Programs run only on nodes with accounts.
    pub is_on: bool,
    /// Empty below [`protocol::accounts::RULES_LEVEL`].
    pub rules: Arc<AccountRules>,
}

impl Ledger {
    /// What the cluster has recorded of accounts.
    #[must_use]
    pub fn accounts(&self) -> &AccountRecord {
        &self.accounts
    }

    /// Whether this name has the role `own` as the default of members.
    pub(crate) fn is_own_by_default(&self, name: &str) -> bool {
        let Some(in_file) = &self.accounts.rules.own_unless else { return false };
        !name.is_empty() && !in_file.contains(name) && !self.people.persons.contains_key(name)
    }
}
