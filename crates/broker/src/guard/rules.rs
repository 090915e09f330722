//! Rules for a port, set by the program, and the reasons for closing a connection that breaks them.

use std::path::PathBuf;
use std::time::Duration;
use std::{fmt, io};

use crate::guard::limits;

/// The socket type that a peer reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SocketType {
    /// Sends requests and waits for each answer.
    Req,
    /// Sends requests without waiting.
    Dealer,
    /// Routes by identity.
    Router,
    /// Only sends.
    Push,
    /// Only subscribes.
    Sub,
    /// Forwards subscriptions of others.
    Xsub,
    /// Connects to a single peer.
    Pair,
}

impl SocketType {
    const ALL: [Self; 7] =
        [Self::Req, Self::Dealer, Self::Router, Self::Push, Self::Sub, Self::Xsub, Self::Pair];

    /// The name of the type in the protocol.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Req => "REQ",
            Self::Dealer => "DEALER",
            Self::Router => "ROUTER",
            Self::Push => "PUSH",
            Self::Sub => "SUB",
            Self::Xsub => "XSUB",
            Self::Pair => "PAIR",
        }
    }

    /// Parses the name of a type. `None` for types that no guard serves (REP, PULL, PUB, …).
    pub(crate) fn parse(name: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.as_str().as_bytes() == name)
    }

    /// Whether such a peer sends only subscriptions.
    pub(crate) fn only_subscribes(self) -> bool {
        matches!(self, Self::Sub | Self::Xsub)
    }
}

/// Which connections and messages a port accepts.
#[derive(Clone, Debug)]
pub struct PortRules {
    /// Accepted socket types. Other peers are closed.
    pub socket_types: &'static [SocketType],
    /// Maximum size of one frame's body.
    pub frame_bytes: usize,
    /// Maximum size of all bodies of one message.
    pub message_bytes: usize,
    /// Maximum number of frames of one message.
    pub message_frames: usize,
    /// Maximum number of connections.
    pub connections: usize,
    /// Maximum number of connections per address (IPv6: per /64 network).
    pub connections_per_address: usize,
    /// Bytes of frame bodies of all connections that may have been passed to libzmq and not yet
    /// [acknowledged](super::ReadAck::acknowledge) by the program. `usize::MAX`: they are not counted, and the program need not
    /// report what it receives.
    pub unread_bytes: usize,
    /// Time from the start of a connection until the peer has identified itself.
    pub handshake_timeout: Duration,
    /// Time from a message's first byte until it is complete, without the time in which the program kept the peer waiting.
    pub message_timeout: Duration,
    /// Maximum number of topics that a SUB or XSUB peer may be subscribed to at once. libzmq needs about 50 bytes for
    /// each byte of a topic, and a topic has at most `frame_bytes`.
    pub subscriptions: usize,
}

impl PortRules {
    /// Whether unread bytes are counted.
    pub(crate) fn counts_unread(&self) -> bool {
        self.unread_bytes != usize::MAX
    }

    /// Refuses rules under which an allowed message could never arrive.
    pub(crate) fn check(&self) -> Result<(), GuardError> {
        let positive = [
            ("frame_bytes", self.frame_bytes),
            ("message_bytes", self.message_bytes),
            ("message_frames", self.message_frames),
            ("connections", self.connections),
            ("connections_an_address", self.connections_per_address),
            ("kinds", self.socket_types.len()),
        ];
        if let Some((field, _)) = positive.iter().find(|(_, value)| *value == 0) {
            return Err(GuardError::Rules { field, why: "is zero, so nothing could pass".to_string() });
        }
        let share = self.unread_bytes / limits::CONNECTION_SHARE;
        if self.message_bytes > share {
            let why = format!("is {}, more than the {share} one connection may hold", self.message_bytes);
            return Err(GuardError::Rules { field: "message_bytes", why });
        }
        Ok(())
    }
}

/// A guard, or the private socket behind it, could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum GuardError {
    /// The public address is invalid or cannot be bound.
    #[error("binding {address}: {cause}")]
    Bind {
        /// The address.
        address: String,
        /// The cause.
        cause: io::Error,
    },
    /// The folder for the private socket is not usable.
    #[error("private socket {name} in folder {}: {cause}", folder.display())]
    Folder {
        /// The folder.
        folder: PathBuf,
        /// The socket's name.
        name: String,
        /// The cause.
        cause: io::Error,
    },
    /// Invalid rules: no message could satisfy them.
    #[error("rules of a gate: {field} {why}")]
    Rules {
        /// The field.
        field: &'static str,
        /// What is wrong.
        why: String,
    },
}

macro_rules! refusals {
    ($($name:ident $word:literal $sentence:literal)+) => {
        /// Why the guard closed a connection. `Display` gives a sentence for people, [`Refusal::as_str`] a word for metrics.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub enum Refusal {
            $(#[doc = $sentence] $name,)+
        }

        impl Refusal {
            /// All reasons, in the order in which they are counted.
            pub const ALL: &[Self] = &[$(Self::$name,)+];

            /// The word for metrics.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$name => $word,)+
                }
            }
        }

        impl fmt::Display for Refusal {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(match self {
                    $(Self::$name => $sentence,)+
                })
            }
        }
    };
}

refusals! {
    Connections "connections" "too many connections to this port"
    ConnectionsAnAddress "connections_an_address" "too many connections from this address"
    Descriptors "descriptors" "this process may not open more files"
    Evicted "pushed_out" "had not introduced itself when others needed its place"
    SlowHandshake "slow_handshake" "did not introduce itself in time"
    Http "http" "speaks HTTP or another text protocol, not ZeroMQ"
    Tls "tls" "speaks TLS, not plain ZeroMQ"
    Version "version" "speaks a ZeroMQ protocol older than 3.0"
    Garbage "garbage" "does not speak ZeroMQ"
    Mechanism "mechanism" "wants a security mechanism other than NULL"
    Ready "ready" "introduced itself with a broken READY command"
    Kind "kind" "is a kind of socket that this port does not serve"
    Flags "flags" "sent a frame with flags that mean nothing"
    Command "command" "sent a command that is broken, unknown or out of place"
    FrameBytes "frame_bytes" "announced a frame that is too large"
    MessageBytes "message_bytes" "sent a message that is too large"
    MessageFrames "message_frames" "sent a message of too many frames"
    SlowMessage "slow_message" "began a message and did not complete it in time"
    Subscription "subscription" "sent something other than subscriptions"
    Subscriptions "subscriptions" "has too many subscriptions"
    Upstream "upstream" "could not be served, because the program behind the port does not listen"
}

#[cfg(test)]
mod refusal_tests {
    use super::*;

    #[test]
    fn each_has_its_own_word_and_its_own_place() {
        for (index, refusal) in Refusal::ALL.iter().enumerate() {
            assert_eq!(*refusal as usize, index);
            assert_eq!(Refusal::ALL.iter().filter(|other| other.as_str() == refusal.as_str()).count(), 1);
        }
    }
}
