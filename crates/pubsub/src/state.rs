//! State of pub/sub, shared by the reporter, agents, the subscriber and HTTP.
//!
//! The value survives `/stop`. Its content does not.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use serde::Serialize;
use serde_json::value::RawValue;
use system::clock::{time_text, wall_ms};

use super::limits::{KEYS, VALUE_BYTES};
use super::queue::{Publication, PublishQueue};
use super::topics;
use crate::cache::{CachedValueJson, NodeInfoCache, UpdateResult, WatchedNode};
use crate::messages::{AgentMessage, MessageSource, body};
use crate::topics::{InfoKind, SharedKinds};

/// Information about all nodes, and the means to publish. Cheap to clone.
#[derive(Clone, Default)]
pub struct PubSubState(Arc<Mutex<PubSubTables>>);

impl fmt::Debug for PubSubState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PubSubState").finish_non_exhaustive()
    }
}

#[derive(Default)]
struct PubSubTables {
    cache: NodeInfoCache,
    publisher: Option<PublisherHandle>,
    keys: KeyedMessages,
    /// Messages dropped by publishers of earlier runs.
    dropped: u64,
}

/// Publishes for this node while it is not stopped.
pub(crate) struct PublisherHandle {
    source: MessageSource,
    share: SharedKinds,
    queue: Arc<PublishQueue>,
    /// Last numbers used for node information and for agents' messages.
    last_info: u64,
    last_message: u64,
}

/// Confirmation of a published message for the agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PublishReceipt {
    node: String,
    topic: String,
    number: u64,
    at: String,
}

/// Why a message was not published.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PublishError {
    /// The node is stopped or has not found its cluster yet.
    NotPublishing,
    /// The queue is full.
    Full,
    /// The key was used for another message.
    KeyReused,
}

/// The newest published messages, by the idempotency key of their request.
#[derive(Default)]
struct KeyedMessages {
    known: BTreeMap<String, (String, PublishReceipt)>,
    order: VecDeque<String>,
}

impl KeyedMessages {
    fn add(&mut self, key: String, what: String, receipt: PublishReceipt) {
        self.order.push_back(key.clone());
        self.known.insert(key, (what, receipt));
        if self.order.len() > KEYS
            && let Some(oldest) = self.order.pop_front()
        {
            self.known.remove(&oldest);
        }
    }
}

impl PublisherHandle {
    pub(crate) fn new(source: MessageSource, share: SharedKinds, queue: Arc<PublishQueue>) -> Self {
        Self { source, share, queue, last_info: 0, last_message: 0 }
    }
}

impl PubSubTables {
    fn publish_info(&mut self, kind: InfoKind, what: &impl Serialize) -> bool {
        let Some(publisher) = self.publisher.as_mut().filter(|publisher| publisher.share.contains(&kind))
        else {
            return false;
        };
        publisher.last_info += 1;
        let topic = topics::info(kind, &publisher.source.node);
        let Some(text) = body(&publisher.source, publisher.last_info, &time_text(wall_ms()), what) else {
            return false;
        };
        if text.len() > VALUE_BYTES {
            publisher.queue.count_dropped(1);
            return false;
        }
        self.publish(topic, text)
    }

    /// Publishes a text and stores it in this node's own view. Returns false if nothing was published.
    fn publish(&mut self, topic: String, text: String) -> bool {
        let Some(publisher) = &self.publisher else { return false };
        let body: Arc<str> = text.into();
        let is_sent = publisher.queue.put(topic.clone(), Arc::clone(&body)).is_ok();
        if is_sent {
            self.cache.update(&topic, &body, Instant::now());
        }
        is_sent
    }
}

impl PubSubState {
    /// Creates a state that publishes as `node` to no subscriber, for tests.
    #[must_use]
    pub fn without_port(node: &str) -> Self {
        let state = Self::default();
        let source = MessageSource { node: node.to_string(), id: "1".to_string(), boot: 1 };
        if let Ok(queue) = PublishQueue::new() {
            state.open(PublisherHandle::new(source, super::share_all(), Arc::new(queue)));
        }
        state
    }

    /// Starts a run. Forgets everything received before and watches only this node.
    pub(crate) fn open(&self, publisher: PublisherHandle) {
        let mut tables = self.0.lock();
        let MessageSource { node, id, boot } = publisher.source.clone();
        tables.cache = NodeInfoCache::default();
        tables.cache.watch([(node, WatchedNode { id, boot })].into());
        (tables.publisher, tables.keys) = (Some(publisher), KeyedMessages::default());
    }

    /// Ends a run.
    pub(crate) fn close(&self) {
        let mut tables = self.0.lock();
        tables.dropped += tables.publisher.take().map_or(0, |publisher| publisher.queue.dropped());
        tables.cache = NodeInfoCache::default();
    }

    /// Sets the other nodes whose information is kept.
    pub(crate) fn watch(&self, mut watched: BTreeMap<String, WatchedNode>) {
        let mut tables = self.0.lock();
        let Some(publisher) = &tables.publisher else { return };
        let MessageSource { node, id, boot } = publisher.source.clone();
        watched.insert(node, WatchedNode { id, boot });
        tables.cache.watch(watched);
    }

    /// Publishes node information. Returns false if the operator does not share this kind, the
    /// information is too large, or the queue is full.
    pub(crate) fn publish_info(&self, kind: InfoKind, what: &impl Serialize) -> bool {
        self.0.lock().publish_info(kind, what)
    }

    /// Publishes the last node information of this run.
    pub(crate) fn publish_last_info(&self, kind: InfoKind, what: &impl Serialize) {
        let mut tables = self.0.lock();
        tables.publish_info(kind, what);
        if let Some(publisher) = &mut tables.publisher {
            publisher.share.clear();
        }
    }

    /// Publishes an agent's message. A repeated request with the same `key` returns the first receipt and publishes nothing.
    pub fn publish_message(
        &self,
        kind: &str,
        name: &str,
        value: &RawValue,
        key: Option<String>,
    ) -> Result<PublishReceipt, PublishError> {
        let mut tables = self.0.lock();
        let topic = topics::message(kind, name);
        let what = format!("{topic} {value}");
        if let Some((known, receipt)) = key.as_ref().and_then(|key| tables.keys.known.get(key)) {
            return if *known == what { Ok(receipt.clone()) } else { Err(PublishError::KeyReused) };
        }
        let publisher = tables.publisher.as_mut().ok_or(PublishError::NotPublishing)?;
        let (number, at) = (publisher.last_message + 1, time_text(wall_ms()));
        let receipt =
            PublishReceipt { node: publisher.source.node.clone(), topic: topic.clone(), number, at };
        let message = AgentMessage { kind, name, value };
        let text = body(&publisher.source, number, &receipt.at, &message).ok_or(PublishError::Full)?;
        if !tables.publish(topic, text) {
            return Err(PublishError::Full);
        }
        if let Some(publisher) = &mut tables.publisher {
            publisher.last_message = number;
        }
        if let Some(key) = key {
            tables.keys.add(key, what, receipt.clone());
        }
        Ok(receipt)
    }

    /// Handles a message from another node.
    pub(crate) fn receive(&self, topic: &str, body: &str) -> UpdateResult {
        self.0.lock().cache.update(topic, body, Instant::now())
    }

    /// Returns what is repeated for a new subscriber: this node's own information, or that of all nodes in a relay.
    pub(crate) fn repeats(&self, messages: bool) -> Vec<Publication> {
        let tables = self.0.lock();
        let own = tables.publisher.as_ref().map(|publisher| publisher.source.node.as_str());
        tables.cache.repeats(own, messages, Instant::now())
    }

    /// Returns `{node: {kind: value}}` as JSON text.
    #[must_use]
    pub fn page(&self) -> String {
        let all = self.0.lock().cache.all(Instant::now());
        // Built as text, because the values are JSON already and must stay unchanged.
        let field = |name: &str, value: &str| format!("{}:{value}", serde_json::Value::from(name));
        let object = |fields: Vec<String>| format!("{{{}}}", fields.join(","));
        let node = |kinds: &[CachedValueJson]| {
            object(kinds.iter().map(|one| field(&one.kind, one.value())).collect())
        };
        object(all.iter().map(|(name, kinds)| field(name, &node(kinds))).collect())
    }

    /// Returns one value. Returns `None` if it is unknown.
    #[must_use]
    pub fn one(&self, node: &str, kind: &str) -> Option<CachedValueJson> {
        self.0.lock().cache.one(node, kind, Instant::now())
    }

    /// Returns how many messages were dropped before they were published, since the process started.
    #[must_use]
    pub fn dropped(&self) -> u64 {
        let tables = self.0.lock();
        tables.dropped + tables.publisher.as_ref().map_or(0, |publisher| publisher.queue.dropped())
    }
}

#[cfg(test)]
mod tests;
