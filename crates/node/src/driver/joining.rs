//! Announces this node to its cluster, and collects the addresses of its peers.

use std::sync::Arc;

use node_core::NodeCore;
use protocol::Member;

use super::Driver;
use crate::membership::{self, ReturningMember};

impl Driver {
    /// Announces this run over HTTP to the `--join` addresses and known members, in case the links cannot do so.
    pub(crate) fn join_cluster(&mut self, core: &NodeCore) {
        let mut addresses = self.settings.join.clone();
        let replicas = core.summary().into_iter().flat_map(|summary| &summary.cluster.replicas);
        addresses.extend(
            replicas.chain(core.ledger().members()).filter(|m| m.id != self.me.id).map(|m| m.http.clone()),
        );
        if addresses.is_empty() {
            return;
        }
        let (member, identity, settings) = (self.me.clone(), self.identity, Arc::clone(&self.settings));
        let (results, former) = (
            self.senders.joined.clone(),
            core.summary()
                .map_or(core.ledger().former_clusters(), |summary| &summary.cluster.former_clusters)
                .to_vec(),
        );
        self.joining = Some(self.handle.spawn(async move {
            let returning_member = ReturningMember { member, identity, former, settings: &settings };
            let joined = membership::join(returning_member, &addresses).await;
            // An error means that the event loop has ended.
            let _ = results.send(joined).await;
        }));
    }

    pub(crate) fn joined(&mut self, members: Vec<Member>) {
        for member in members {
            if member.id != self.me.id {
                self.announced.entry(member.id).or_insert(member.into());
            }
        }
        self.observer.peers_changed();
    }
}
