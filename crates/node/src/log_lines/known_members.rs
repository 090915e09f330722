//! The members that this process has seen. The ledger forgets a member that leaves, but log lines still have to name it.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use protocol::limits::MEMBERS;
use protocol::{Boot, Member, NodeId};

/// Most members that are remembered. Those that joined first are dropped first.
const KNOWN: usize = 4 * MEMBERS;

/// Present and former members. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct KnownMembers {
    all: Arc<Mutex<Arc<BTreeMap<NodeId, Member>>>>,
    present: Arc<Mutex<Arc<Vec<Member>>>>,
}

impl KnownMembers {
    /// All that are known now.
    #[must_use]
    pub fn all(&self) -> Arc<BTreeMap<NodeId, Member>> {
        Arc::clone(&self.all.lock())
    }

    /// The members as this process knew them last, in the order of joining. Until it has heard of a leader, former ones may be
    /// among them.
    #[must_use]
    pub fn present(&self) -> Vec<Member> {
        let mut members = self.present.lock().to_vec();
        if members.is_empty() {
            members = self.all().values().filter(|member| member.number > 0).cloned().collect();
        }
        members.sort_by_key(|member| member.number);
        members
    }

    pub(super) fn set_present(&self, members: &Arc<Vec<Member>>) {
        *self.present.lock() = Arc::clone(members);
    }

    /// All that are known after these are added.
    #[must_use]
    pub fn with<'a>(&self, members: impl Iterator<Item = &'a Member>) -> Arc<BTreeMap<NodeId, Member>> {
        members.for_each(|member| self.add(member));
        self.all()
    }

    pub(crate) fn add(&self, member: &Member) {
        let mut known = self.all.lock();
        if known.get(&member.id) == Some(member) {
            return;
        }
        let known = Arc::make_mut(&mut known);
        known.insert(member.id, member.clone());
        if known.len() > KNOWN
            && let Some(first) = known.values().min_by_key(|member| member.number).map(|member| member.id)
        {
            known.remove(&first);
        }
    }

    /// Adds a member of which only the name is known, unless it is known already.
    pub(super) fn add_name(&self, id: NodeId, name: &str) {
        if self.all().contains_key(&id) {
            return;
        }
        let (http, link, broker) = Default::default();
        self.add(&Member { id, number: 0, boot: Boot(0), name: name.to_owned(), http, link, broker });
    }
}
