//! What requests may know of the cluster without asking the event loop each time.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::http::{HeaderName, HeaderValue};
use node::NodeView;
use parking_lot::Mutex;
use protocol::{JobSpec, NodeId, NodeLoad};

/// Parts of a [`NodeView`] that many requests need.
#[derive(Clone, Debug)]
pub struct CachedView {
    /// Response headers: this node, the leader, the term, and the applied index.
    pub headers: Vec<(HeaderName, HeaderValue)>,
    /// Hosts of the members, for checking the `Host` header.
    pub hosts: Vec<String>,
    /// What the nodes can run. May be slightly older than the rest.
    pub(crate) nodes: Arc<KnownNodes>,
    pub(crate) accounts: master::AccountRecord,
}

/// The nodes as this node last knew them.
#[derive(Debug)]
pub(crate) struct KnownNodes {
    pub(crate) roster: Arc<[NodeLoad]>,
    pub(crate) names: BTreeMap<NodeId, String>,
    pub(crate) leader: Option<NodeId>,
    is_complete: bool,
    /// The last job that was checked, and its warning. Most jobs demand the same as the one before.
    pub(crate) last: Mutex<Option<(JobSpec, Option<api_types::Warning>)>>,
}

impl KnownNodes {
    pub(crate) fn of(view: &NodeView) -> Self {
        let names = view.ledger.members().map(|member| (member.id, member.name.clone())).collect();
        let is_complete = !view.roster.is_empty() && super::reports::missing(view).is_empty();
        Self { roster: view.roster.clone(), names, leader: view.leader, is_complete, last: Mutex::default() }
    }

    /// Whether every live node has reported what it can run.
    pub(crate) fn is_complete(&self) -> bool {
        self.is_complete
    }
}

/// The hosts under which the members can be reached.
pub(crate) fn member_hosts(view: &NodeView) -> Vec<String> {
    let mut hosts = Vec::new();
    for member in view.members() {
        hosts.push(member.name.clone());
        hosts.push(member.http.rsplit_once(':').map_or(member.http.as_str(), |(host, _)| host).to_string());
    }
    hosts
}
