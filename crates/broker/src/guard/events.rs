//! Events that the guard reports to the program, and its metrics.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::AtomicU64;
use std::time::Instant;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::guard::connections::ConnectionId;
use crate::guard::limits;
use crate::guard::rules::{Refusal, SocketType};

/// An event of a connection. For one connection the order is: opened, refused, closed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GuardEvent {
    /// A peer has identified itself. Reported before any byte of its messages can reach libzmq.
    Opened {
        /// The connection. libzmq knows it by [`ConnectionId::routing_id`].
        conn: ConnectionId,
        /// The identity that the peer gave itself. May be empty; at most 255 bytes.
        identity: Bytes,
        /// The peer's address.
        address: SocketAddr,
        /// The peer's socket type.
        kind: SocketType,
    },
    /// The connection has ended. Reported once for each opened connection. Earlier messages may still arrive afterwards.
    Closed {
        /// The connection.
        conn: ConnectionId,
    },
    /// The guard closed a peer. Reported once per address and reason, then only counted for some minutes.
    Refused {
        /// The peer's address.
        address: SocketAddr,
        /// The reason.
        why: Refusal,
    },
}

/// Recently reported refusals, with the time of their report.
#[derive(Debug, Default)]
pub(crate) struct RefusalLog {
    reported: Mutex<HashMap<(IpAddr, Refusal), Instant>>,
}

impl RefusalLog {
    /// Whether a refusal has to be reported. Records the report.
    pub(crate) fn should_report(&self, address: IpAddr, why: Refusal, now: Instant) -> bool {
        let mut reported = self.reported.lock();
        let is_recent =
            |reported_at: &Instant| now.saturating_duration_since(*reported_at) < limits::REPEAT_AFTER;
        if reported.get(&(address, why)).is_some_and(is_recent) {
            return false;
        }
        if reported.len() >= limits::MAX_REPORTED {
            reported.retain(|_, reported_at| is_recent(reported_at));
            if reported.len() >= limits::MAX_REPORTED {
                return false;
            }
        }
        reported.insert((address, why), now);
        true
    }
}

/// Counters of a guard since it was opened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GuardStats {
    /// Current connections, including peers that have not identified themselves, and closed connections with unread messages.
    pub connections: usize,
    /// Peers that have identified themselves.
    pub opened: u64,
    /// Bytes of frame bodies passed to libzmq.
    pub bytes: u64,
    /// Those of them that the program has not received yet. 0 if they are not counted.
    pub unread_bytes: usize,
    /// Bytes of closed connections that were given up because the program did not receive them for too long.
    pub given_up_bytes: u64,
    /// Connections closed by the guard, for every reason, in the order of [`Refusal::ALL`].
    pub refused: Vec<(Refusal, u64)>,
}

/// The counters of [`GuardStats`].
#[derive(Debug, Default)]
pub(crate) struct GuardCounters {
    pub(crate) opened: AtomicU64,
    pub(crate) bytes: AtomicU64,
    pub(crate) given_up_bytes: AtomicU64,
    pub(crate) refused: [AtomicU64; Refusal::ALL.len()],
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn address(number: usize) -> IpAddr {
        Ipv4Addr::from_bits(u32::try_from(number).unwrap()).into()
    }

    #[test]
    fn a_refusal_is_told_once_an_address_and_reason_until_some_minutes_passed() {
        let (log, start) = (RefusalLog::default(), Instant::now());
        assert!(log.should_report(address(1), Refusal::Http, start));
        assert!(!log.should_report(address(1), Refusal::Http, start));
        assert!(log.should_report(address(1), Refusal::Tls, start));
        assert!(log.should_report(address(2), Refusal::Http, start));
        assert!(log.should_report(address(1), Refusal::Http, start + limits::REPEAT_AFTER));
    }

    #[test]
    fn what_is_remembered_as_told_is_bounded_and_forgotten_in_time() {
        let (log, start) = (RefusalLog::default(), Instant::now());
        for number in 0..limits::MAX_REPORTED {
            assert!(log.should_report(address(number), Refusal::Http, start));
        }
        assert!(
            !log.should_report(address(limits::MAX_REPORTED), Refusal::Http, start),
            "no room, only counted"
        );
        assert!(log.should_report(
            address(limits::MAX_REPORTED),
            Refusal::Http,
            start + limits::REPEAT_AFTER
        ));
        assert_eq!(log.reported.lock().len(), 1, "the old ones went");
    }
}
