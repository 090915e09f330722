//! The ledger decides by the role `own`, but cannot read token files. So the leader writes to the log who has that role in its own.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::sync::Arc;

use protocol::people::OWN_LEVEL;
use protocol::{ClusterChange, Command};

use crate::leader::Master;
use crate::ledger::Ledger;

impl Master {
    /// Takes the names of a token file that may have changed.
    pub fn set_own_names(&mut self, ledger: &Ledger, names: Arc<BTreeSet<String>>) {
        let is_same = self.settings.own_names == names;
        self.settings.own_names = names;
        // Also if the ledger has these names: others may be on their way to it.
        if !is_same {
            self.push_own_names(ledger);
        }
    }

    /// Called when this node begins to lead and when the level rises, so the names precede the jobs that schedules make.
    pub(crate) fn propose_own_names(&mut self, ledger: &Ledger) {
        if ledger.own_names != self.settings.own_names {
            self.push_own_names(ledger);
        }
    }

    fn push_own_names(&mut self, ledger: &Ledger) {
        if ledger.level() >= OWN_LEVEL {
            self.push(Command::Configure(ClusterChange::OwnNames(Arc::clone(&self.settings.own_names))));
        }
    }
}
