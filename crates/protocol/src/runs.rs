//! Tells the runs of a node apart. The boot number alone cannot: it repeats after a disk has gone back to a snapshot.

use serde::{Deserialize, Serialize};

use crate::ids::Boot;

/// From this level on, the ledger records the newest run of each node, and the leader tells other runs that their disk is old.
pub const LEVEL: u16 = 6;
/// A session number has the run's nonce in its upper bits, and a counter in this many lower bits.
const SESSION_BITS: u32 = 32;
/// Runs with neighbouring nonces begin their request numbers this far apart. A longer distance would make each command larger.
const REQUEST_DISTANCE: u64 = 1 << 16;

/// A run of a node, from a start to its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunId {
    /// Its boot number.
    pub boot: Boot,
    /// A random number, drawn at the start. Programs before 0.7.0 send the boot number in its place.
    pub nonce: u32,
}

impl RunId {
    /// The run that has sent a message in this session.
    #[must_use]
    pub fn of_session(boot: Boot, session: u64) -> Self {
        Self { boot, nonce: (session >> SESSION_BITS) as u32 }
    }

    /// The number before the run's first session.
    #[must_use]
    pub fn session_base(self) -> u64 {
        u64::from(self.nonce) << SESSION_BITS
    }

    /// The number before the run's first request.
    #[must_use]
    pub fn request_base(self) -> u64 {
        u64::from(self.nonce) * REQUEST_DISTANCE
    }

    /// Whether this run has happened without the disk of `other` knowing of it.
    #[must_use]
    pub fn supersedes(self, other: Self) -> bool {
        self.boot >= other.boot && self != other
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ClusterChange, NodeId, ToNode, codec};

    #[test]
    fn the_messages_of_level_6_stay_as_they_are() {
        let change = ClusterChange::Run { node: NodeId(2), run: RunId { boot: Boot(3), nonce: 300 } };
        assert_eq!(codec::encode(&change), [9, 2, 3, 0xac, 2]);
        assert_eq!(change.level(), 6);
        assert_eq!(codec::encode(&ToNode::OldDisk), [9]);
    }
}
