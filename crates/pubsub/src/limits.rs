//! Limits of pub/sub.

use std::time::Duration;

/// Body of one piece of node information, and of one agent's message with its envelope.
pub(crate) const VALUE_BYTES: usize = 64 << 10;
/// Value of an agent's message, as JSON text.
pub const MESSAGE_VALUE_BYTES: usize = 16 << 10;
/// Kind and name of an agent's message, each.
pub const NAME_BYTES: usize = 64;
/// Body of any published message. A longer job record is not published. HTTP still returns it.
pub(crate) const BODY_BYTES: usize = 256 << 10;
/// Agents' messages kept for each node. The oldest are dropped first.
pub(crate) const MESSAGES_A_NODE: usize = 1_000;
/// Bytes of all agents' messages together. Each node may use an equal part.
pub(crate) const MESSAGES_BYTES: usize = 64 << 20;
/// Least number of nodes among which [`MESSAGES_BYTES`] is divided.
pub(crate) const MIN_SHARING_NODES: usize = 4;
/// Messages waiting to be published. Beyond this or [`QUEUE_BYTES`], new ones are dropped and counted.
pub(crate) const QUEUE_ITEMS: usize = 8_192;
/// See [`QUEUE_ITEMS`].
pub(crate) const QUEUE_BYTES: usize = 8 << 20;
/// Messages that ZeroMQ holds for one slow subscriber. Further messages are lost for this subscriber only.
pub(crate) const HIGH_WATER: i32 = 1_000;
/// Bytes of one subscription. A longer one ends its connection.
pub(crate) const SUBSCRIPTION_BYTES: usize = 4 << 10;
/// Subscriptions of one connection at a time. One more ends the connection.
pub(crate) const SUBSCRIPTIONS: usize = 1_000;
/// Connections of the port, and from one address.
pub(crate) const CONNECTIONS: usize = 4_096;
/// See [`CONNECTIONS`].
pub(crate) const CONNECTIONS_AN_ADDRESS: usize = 1_024;
/// Subscriptions processed in one iteration.
pub(crate) const ITERATION_SUBSCRIPTIONS: usize = 256;
/// Messages published in one iteration.
pub(crate) const ITERATION_PUBLICATIONS: usize = 512;
/// Messages received in one iteration.
pub(crate) const ITERATION_MESSAGES: usize = 512;
/// Tracked subscriptions to jobs. With more, jobs are published until the end of the run.
pub(crate) const JOB_SUBSCRIPTIONS: usize = 1_024;
/// Remembered idempotency keys of agents' messages.
pub(crate) const KEYS: usize = 1_024;
/// Relayed events that a relay remembers, so that it does not send them twice.
pub(crate) const RELAYED: usize = 8_192;
/// URLs that a relay accepts.
pub const URLS: usize = 1_000;

/// Longest time for a connection's handshake.
pub(crate) const HANDSHAKE: Duration = Duration::from_secs(5);
/// Longest time for a subscription that has begun to arrive.
pub(crate) const SUBSCRIPTION: Duration = Duration::from_secs(10);
/// Interval at which load is published.
pub(crate) const LOAD_INTERVAL: Duration = Duration::from_secs(1);
/// Number of these intervals after which all four kinds of information are repeated.
pub(crate) const REPEAT_INTERVALS: u32 = 30;
/// Shortest time between two publications of the cluster role. Only the newest change in between is published.
pub(crate) const ROLE_PAUSE: Duration = Duration::from_millis(100);
/// Interval at which the event loop reports the node's status.
pub(crate) const STATUS_INTERVAL: Duration = Duration::from_millis(50);
/// Age after which a stored value yields to one that seems older, and after which a relay does not repeat it.
pub(crate) const STALE: Duration = Duration::from_secs(60);

const _: () =
    assert!(MESSAGE_VALUE_BYTES < VALUE_BYTES && VALUE_BYTES < BODY_BYTES && BODY_BYTES < QUEUE_BYTES);
