//! The ZeroMQ core: the ports for other programs with their guard, and the broker link between nodes.
//!
//! ```text
//!   other programs ══tcp══▶ guard ───────────────▶ ROUTER ports ──PortEvent──▶ node
//!   other programs ══tcp══▶ guard ══unix socket══▶ PULL and XPUB sockets of other packages
//!   other nodes    ══════════════════════════════▶ broker link  ──messages───▶ node
//! ```
//!
//! **Decides:** which connections and messages a port accepts, and which waiting messages are dropped when a queue is full.
//! **May not touch:** the meaning of messages.

mod dialing_context;
mod guard;
mod link;
mod ports;

pub use dialing_context::DialingContext;
pub use guard::connections::ConnectionId;
pub use guard::events::{GuardEvent, GuardStats};
pub use guard::limits::{SUBSCRIPTION_CHANGES, SUBSCRIPTION_PERIOD};
pub use guard::private_socket::{PRIVATE_SOCKET_FOLDER, PrivateSocket};
pub use guard::probe::{PortKind, probe_pull_port};
pub use guard::rules::{GuardError, PortRules, Refusal, SocketType};
pub use guard::{Guard, ReadAck, StatsReader};
pub use link::session_key::{KEY_BYTES, SessionKey, SessionKeySink};
pub use link::{
    BrokerLink, BrokerLinkError, BrokerLinkStats, DropReason, LeaderEndpoint, LinkMessage, RecipientFull,
};
pub use ports::{
    Decoded, OutgoingMessage, PORT_BATCHES, PortBatch, PortCodec, PortError, PortEvent, PortOptions,
    PortSide, RouterPorts, RoutingId,
};
