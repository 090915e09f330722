//! Stores what was received from each node, by kind, with the time of reception.
//!
//! ```text
//! topic, body ──update──▶ node ─▶ run ─▶ kind ─▶ (number, body, since)
//! ```
//! Only newer values are stored. A later run of a node replaces its whole entry. Within a run, the higher number wins. So
//! repeated messages, detours and loops between relays change nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use protocol::limits::MEMBERS;

use super::limits::{MESSAGES_A_NODE, MESSAGES_BYTES, MIN_SHARING_NODES, STALE, VALUE_BYTES};
use super::topics::{REPEATED, Topic, info};
use crate::messages::PubSubMessage;
use crate::topics::InfoKind;

/// Result of an update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UpdateResult {
    /// The value was stored.
    New,
    /// The cache already has this value or a newer one.
    Old,
    /// The message is a job or a leader change, which views do not store.
    Event,
    /// The message is invalid or too large, or its node is not watched.
    Refused,
}

/// Node whose information is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WatchedNode {
    /// Id of the node, in hexadecimal.
    pub(crate) id: String,
    /// Latest known run of the node.
    pub(crate) boot: u64,
}

/// Everything received. Accepts information of any node until [`NodeInfoCache::watch`] limits it to some nodes.
#[derive(Debug, Default)]
pub(crate) struct NodeInfoCache {
    nodes: BTreeMap<String, CachedRun>,
    watched: Option<BTreeMap<String, WatchedNode>>,
}

/// Values received from one run of one node.
#[derive(Debug)]
struct CachedRun {
    id: String,
    boot: u64,
    /// Time of the newest message, by the sender's clock.
    at: String,
    /// When a new value last arrived.
    since: Instant,
    infos: BTreeMap<InfoKind, CachedValue>,
    messages: BTreeMap<String, CachedValue>,
    /// Keys of the agents' messages by number, oldest first.
    order: BTreeSet<(u64, String)>,
    message_bytes: usize,
}

/// One value.
#[derive(Clone, Debug)]
struct CachedValue {
    number: u64,
    body: Arc<str>,
    /// Position of the value in the body.
    value: Range<usize>,
    since: Instant,
}

/// One value for output.
#[derive(Clone, Debug)]
pub struct CachedValueJson {
    /// Key in the view of its node: `common`, …, `msg/KIND/NAME`.
    pub kind: String,
    body: Arc<str>,
    value: Range<usize>,
    /// Time since the value arrived here.
    pub age: Duration,
}

impl CachedValueJson {
    /// Returns the value as JSON text.
    #[must_use]
    pub fn value(&self) -> &str {
        self.body.get(self.value.clone()).unwrap_or("null")
    }
}

impl CachedRun {
    fn new(message: &PubSubMessage<'_>, now: Instant) -> Self {
        Self {
            id: message.id.to_string(),
            boot: message.boot,
            at: message.at.to_string(),
            since: now,
            infos: BTreeMap::new(),
            messages: BTreeMap::new(),
            order: BTreeSet::new(),
            message_bytes: 0,
        }
    }

    /// Returns true if `message` belongs to a later run than this entry, false if to an earlier one, and `None` if to the same
    /// run.
    fn is_older_run(&self, message: &PubSubMessage<'_>) -> Option<bool> {
        match (self.id == message.id, self.boot == message.boot) {
            (true, true) => None,
            (true, false) => Some(message.boot > self.boot),
            // Another node has the same name. Only the senders' clocks can tell which is newer.
            (false, _) => Some(*message.at > *self.at),
        }
    }

    fn add_message(&mut self, key: &str, cached: CachedValue) {
        self.message_bytes += cached.body.len();
        let number = cached.number;
        if let Some(before) = self.messages.insert(key.to_string(), cached) {
            self.message_bytes -= before.body.len();
            self.order.remove(&(before.number, key.to_string()));
        }
        self.order.insert((number, key.to_string()));
    }

    fn remove_oldest(&mut self, bytes: usize) {
        while self.messages.len() > MESSAGES_A_NODE || self.message_bytes > bytes {
            let Some((_, key)) = self.order.pop_first() else { return };
            if let Some(removed) = self.messages.remove(&key) {
                self.message_bytes -= removed.body.len();
            }
        }
    }

    fn all(&self, now: Instant) -> impl Iterator<Item = CachedValueJson> {
        let infos = self.infos.iter().map(|(kind, cached)| (kind.word(), cached));
        let messages = self.messages.iter().map(|(key, cached)| (key.as_str(), cached));
        infos.chain(messages).map(move |(kind, cached)| cached.to_json(kind, now))
    }
}

impl CachedValue {
    fn to_json(&self, kind: &str, now: Instant) -> CachedValueJson {
        CachedValueJson {
            kind: kind.to_string(),
            body: Arc::clone(&self.body),
            value: self.value.clone(),
            age: now.saturating_duration_since(self.since),
        }
    }
}

impl NodeInfoCache {
    /// Limits the cache to these nodes. Removes all others, and what earlier runs of these nodes sent.
    pub(crate) fn watch(&mut self, watched: BTreeMap<String, WatchedNode>) {
        self.nodes.retain(|name, entry| {
            watched.get(name).is_some_and(|watched| watched.id == entry.id && watched.boot <= entry.boot)
        });
        self.watched = Some(watched);
    }

    /// Stores the value of a message if it is new.
    pub(crate) fn update(&mut self, topic: &str, body: &str, now: Instant) -> UpdateResult {
        let topic = match Topic::read(topic) {
            None => return UpdateResult::Refused,
            Some(Topic::Event) => return UpdateResult::Event,
            Some(topic) => topic,
        };
        let Some(message) = PubSubMessage::read(body).filter(|_| body.len() <= VALUE_BYTES) else {
            return UpdateResult::Refused;
        };
        let value = match topic {
            Topic::Info { node, .. } if node == message.node => Some(0..body.len()),
            Topic::Message { .. } => message.value(body),
            Topic::Info { .. } | Topic::Event => None,
        };
        let Some(value) = value.filter(|_| self.is_watched(&message)) else { return UpdateResult::Refused };
        let entry = match self.entry(&message, now) {
            Some(entry) => entry,
            None => return UpdateResult::Old,
        };
        let known = match topic {
            Topic::Info { kind, .. } => entry.infos.get(&kind),
            Topic::Message { key } => entry.messages.get(key),
            Topic::Event => None,
        };
        if known.is_some_and(|known| known.number >= message.number) {
            return UpdateResult::Old;
        }
        (entry.since, entry.at) = (now, message.at.to_string());
        let cached = CachedValue { number: message.number, body: body.into(), value, since: now };
        match topic {
            Topic::Info { kind, .. } => drop(entry.infos.insert(kind, cached)),
            Topic::Message { key } => entry.add_message(key, cached),
            Topic::Event => {}
        }
        let part = MESSAGES_BYTES / self.nodes.len().max(MIN_SHARING_NODES);
        if let Some(entry) = self.nodes.get_mut(message.node.as_ref()) {
            entry.remove_oldest(part);
        }
        UpdateResult::New
    }

    fn is_watched(&self, message: &PubSubMessage<'_>) -> bool {
        let Some(watched) = &self.watched else {
            return Topic::read(&info(InfoKind::Common, &message.node)).is_some();
        };
        watched
            .get(message.node.as_ref())
            .is_some_and(|watched| watched.id == message.id && watched.boot <= message.boot)
    }

    /// Returns the entry for the message's sender. Replaces it if the message belongs to a later run, and
    /// returns `None` if it belongs to an earlier one.
    fn entry(&mut self, message: &PubSubMessage<'_>, now: Instant) -> Option<&mut CachedRun> {
        let name = message.node.as_ref();
        let replaces = match self.nodes.get(name) {
            None => Some(true),
            Some(entry) => entry
                .is_older_run(message)
                .map(|later| later || now.saturating_duration_since(entry.since) > STALE),
        };
        match replaces {
            Some(false) => return None,
            Some(true) => {
                self.evict_silent(name);
                self.nodes.insert(name.to_string(), CachedRun::new(message, now));
            }
            None => {}
        }
        self.nodes.get_mut(name)
    }

    /// Removes the node that has been silent for the longest time, if the cache is full and this node is new.
    fn evict_silent(&mut self, name: &str) {
        if self.nodes.len() < MEMBERS || self.nodes.contains_key(name) {
            return;
        }
        let silent = self.nodes.iter().min_by_key(|(_, entry)| entry.since).map(|(name, _)| name.clone());
        if let Some(silent) = silent {
            self.nodes.remove(&silent);
        }
    }

    /// Returns all values by node.
    pub(crate) fn all(&self, now: Instant) -> Vec<(String, Vec<CachedValueJson>)> {
        self.nodes.iter().map(|(name, entry)| (name.clone(), entry.all(now).collect())).collect()
    }

    /// Returns one value. Returns `None` if it is unknown.
    pub(crate) fn one(&self, node: &str, kind: &str, now: Instant) -> Option<CachedValueJson> {
        let entry = self.nodes.get(node)?;
        let cached = match InfoKind::named(kind) {
            Some(kind) => entry.infos.get(&kind),
            None => entry.messages.get(kind),
        };
        cached.map(|cached| cached.to_json(kind, now))
    }

    /// Returns the topics and bodies to repeat for a new subscriber, of one node or of all. Includes agents' messages only if
    /// `messages` is true, under topics that begin with [`REPEATED`]. For all nodes, leaves out information older than [`STALE`].
    pub(crate) fn repeats(
        &self,
        node: Option<&str>,
        messages: bool,
        now: Instant,
    ) -> Vec<(String, Arc<str>)> {
        let fresh =
            |cached: &&CachedValue| node.is_some() || now.saturating_duration_since(cached.since) <= STALE;
        let mut repeats = Vec::new();
        for (name, entry) in self.nodes.iter().filter(|(name, _)| node.is_none_or(|node| node == **name)) {
            let infos = entry.infos.iter().filter(|(_, cached)| fresh(cached));
            repeats.extend(infos.map(|(kind, cached)| (info(*kind, name), Arc::clone(&cached.body))));
            if messages {
                let old = entry.order.iter().filter_map(|(_, key)| entry.messages.get_key_value(key));
                repeats
                    .extend(old.map(|(key, cached)| (format!("{REPEATED}{key}"), Arc::clone(&cached.body))));
            }
        }
        repeats
    }
}

#[cfg(test)]
mod tests;
