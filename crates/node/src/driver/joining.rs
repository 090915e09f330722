//! Announces this node to its cluster, and collects the addresses of its peers.

use std::sync::Arc;

use node_core::NodeCore;
use protocol::copies::Reach;

use super::Driver;
use crate::membership::{self, JoinNews, ReturningMember};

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
            let joined = membership::join(returning_member, &addresses, &results).await;
            // An error means that the event loop has ended.
            let _ = results.send(joined.map(JoinNews::Joined)).await;
        }));
    }

    pub(crate) fn joined(&mut self, news: JoinNews) {
        match news {
            JoinNews::Joined(members) => {
                for member in members.into_iter().filter(|member| member.id != self.me.id) {
                    self.announced.entry(member.id).or_insert(member.into());
                }
            }
            JoinNews::Moved(members) => {
                let links = self.link.peers();
                for member in members {
                    // The handshake shows whether the member is really there.
                    if links.get(&member.id).is_some_and(|link| link.reach == Reach::Silent) {
                        self.add_announced(member.id, member.into());
                    }
                }
            }
        }
        self.observer.peers_changed();
    }

    /// Ends the announcements once the ledger has this run, and records where a node with a guessed address runs.
    pub(super) fn note_admission(&mut self, core: &NodeCore) {
        let Some(member) = core.own_member() else { return };
        if member.boot != self.me.boot || core.may_be_removed() {
            return;
        }
        if let Some(joining) = self.joining.take() {
            joining.abort();
            self.log.set_number(member.number);
        }
        if !std::mem::replace(&mut self.was_admitted, true) && self.settings.advertise_is_guessed {
            let (settings, identity) = (Arc::clone(&self.settings), self.identity);
            self.handle.spawn_blocking(move || crate::home::remember(&settings, identity));
        }
    }
}
