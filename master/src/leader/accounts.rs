//! A cluster has accounts from when one node reports them until all have reported without. Meanwhile a node without them gets no
//! programs, which could read its keys. The ledger keeps this for a leader that has not heard such a node yet.

use protocol::{ClusterChange, Command, accounts};

use crate::leader::Master;
use crate::leader::roster::RosterNode;
use crate::ledger::Ledger;

impl Master {
    /// Called when the offer of a node has changed, and regularly, because nodes leave. `has_accounts` is ahead of the ledger.
    pub(crate) fn update_accounts(&mut self, ledger: &Ledger) {
        if ledger.level() < accounts::LEVEL {
            return;
        }
        let has_setting = |peer: &RosterNode| peer.status.offer.accounts_group().is_some();
        let is_unheard = |peer: &RosterNode| !peer.status.is_complete(ledger.level());
        let has_accounts = self.peers.values().any(has_setting)
            || (self.has_accounts && self.peers.values().any(is_unheard));
        if has_accounts == self.has_accounts {
            return;
        }
        self.has_accounts = has_accounts;
        self.queue.wake();
        for peer in self.peers.values_mut() {
            peer.status.offer.mark_accounts(has_accounts);
        }
        self.push(Command::Configure(ClusterChange::Accounts(has_accounts)));
    }
}
