//! A cluster has accounts from when one node reports them until all have reported without. Meanwhile a node without them gets no
//! programs, which could read its keys. The ledger keeps this for a leader that has not heard such a node yet.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::sync::Arc;

use protocol::accounts::{self, AccountRules};
use protocol::{BUILT_IN_CLASSES, ClusterChange, Command};

use crate::leader::Master;
use crate::leader::roster::RosterNode;
use crate::ledger::Ledger;

/// Most classes in the [`AccountRules`].
const MAX_CLASSES: usize = 1_024;

impl Master {
    /// Takes the names of a token file that may have changed.
    pub fn set_own_unless(&mut self, names: Option<Arc<BTreeSet<String>>>) {
        self.settings.own_unless = names;
    }

    /// Called when the offer of a node has changed, and regularly, because nodes leave. `accounts` is ahead of the ledger.
    pub(crate) fn update_accounts(&mut self, ledger: &Ledger) {
        if ledger.level() < accounts::LEVEL {
            return;
        }
        let has_setting = |peer: &RosterNode| peer.status.offer.accounts_group().is_some();
        let has_unheard = self.peers.values().any(|peer| !peer.status.is_complete(ledger.level()));
        let has_accounts = self.peers.values().any(has_setting) || (self.accounts.is_on && has_unheard);
        if ledger.level() >= accounts::RULES_LEVEL {
            self.update_account_rules(has_unheard);
        }
        if has_accounts == self.accounts.is_on {
            return;
        }
        self.accounts.is_on = has_accounts;
        self.queue.wake();
        for peer in self.peers.values_mut() {
            peer.status.offer.mark_accounts(has_accounts);
        }
        self.push(Command::Configure(ClusterChange::Accounts(has_accounts)));
    }

    /// A class stays while an unheard node may have it.
    fn update_account_rules(&mut self, has_unheard: bool) {
        let mut classes: BTreeSet<&String> = BTreeSet::new();
        if has_unheard {
            classes.extend(&self.accounts.rules.classes);
        }
        for peer in self.peers.values() {
            if peer.status.offer.accounts_group().is_some() {
                classes.extend(&peer.status.offer.classes);
            }
        }
        classes.retain(|class| !BUILT_IN_CLASSES.contains(&class.as_str()));
        let classes = classes.into_iter().take(MAX_CLASSES).cloned().collect();
        let rules = AccountRules { classes, own_unless: self.settings.own_unless.clone() };
        if rules != *self.accounts.rules {
            self.accounts.rules = Arc::new(rules);
            self.push(Command::Configure(ClusterChange::AccountRules(Arc::clone(&self.accounts.rules))));
        }
    }
}
