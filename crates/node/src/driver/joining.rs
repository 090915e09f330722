//! Announces this node to its cluster, and collects the addresses of its peers.

use std::sync::Arc;

use node_core::NodeCore;
use protocol::copies::Reach;
use tokio::time::Instant;
use transport::OTHER_IS_MEMBER;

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
            JoinNews::Foreign { address, error } => {
                if !self.foreign.contains_key(&address) {
                    tracing::warn!(name: "join-refused", "{error}; skipping this address");
                }
                self.foreign.insert(address, error);
            }
            JoinNews::Moved(members) => {
                let links = self.link.peers();
                for member in members {
                    // The handshake shows whether the member is really there.
                    let is_silent = links.get(&member.id).is_some_and(|link| link.reach == Reach::Silent);
                    if is_silent
                        && self.announced.get(&member.id).is_none_or(|known| known.boot < member.boot)
                    {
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
        // The only member of a cluster may start anywhere, as in a new container: no other node could take a copy for it.
        let has_peers = || core.summary().is_some() || core.ledger().members().nth(1).is_some();
        if self.settings.advertise_is_guessed && !self.has_noted_home && has_peers() {
            self.has_noted_home = true;
            let (settings, identity) = (Arc::clone(&self.settings), self.identity);
            self.handle.spawn_blocking(move || crate::home::remember(&settings, identity));
        }
        // A node without peers was meant to join the other cluster. Only now is the ledger new enough to tell.
        if let Some((_, error)) = std::mem::take(&mut self.foreign).pop_first()
            && !has_peers()
        {
            let results = self.senders.joined.clone();
            self.handle.spawn(async move { results.send(Err(error)).await });
        }
    }

    /// Ends the copy of a sole voter, which leads itself, so that no leader refuses it. Called once a second.
    pub(super) fn check_sole_voter(&mut self, core: &NodeCore) {
        if !matches!(core.status().voters[..], [only] if only.0 == self.me.id.0) {
            return;
        }
        for (peer, link) in self.link.peers() {
            let Some(member) = core.ledger().member(peer) else { continue };
            let refusal = link.refusal.filter(|text| !link.is_unreachable && text.ends_with(OTHER_IS_MEMBER));
            let Some(why) = refusal else {
                self.link_refusals.forget(&member.http);
                continue;
            };
            if self.link_refusals.is_final(&member.http, Instant::now()) {
                let (settings, identity) = (Arc::clone(&self.settings), self.identity);
                let (address, results) = (member.http.clone(), self.senders.joined.clone());
                self.handle.spawn(async move {
                    let error = membership::end_as_copy(&settings, identity, &address, &why).await;
                    // An error means that the event loop has ended.
                    let _ = results.send(Err(error)).await;
                });
                return;
            }
        }
    }
}
