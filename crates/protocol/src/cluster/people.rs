//! The people who may use a cluster, and open invitations. Of tokens and invitations only the SHA-256 is stored.

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

/// The level of a cluster from which on it stores people and invitations.
pub const LEVEL: u16 = 3;
/// From this level on, the ledger knows who has the role `own`, and isolates their schedules.
pub const OWN_LEVEL: u16 = 4;
/// The word of the only role that the ledger interprets.
pub const OWN: &str = "own";
/// Most people in a cluster.
pub const PEOPLE: usize = 1_000;
/// Most tokens of one person. A further one replaces the oldest.
pub const PERSON_TOKENS: usize = 8;
/// Most invitations that have not expired.
pub const INVITATIONS: usize = 1_000;

/// The SHA-256 of a token, or of the secret of an invitation.
pub type SecretHash = [u8; 32];

/// Somebody who has tokens.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Person {
    /// The word of the role.
    pub role: String,
    /// One for each login, oldest first.
    pub tokens: Vec<SecretHash>,
}

/// What an invitation is good for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Grant {
    /// Any number of nodes.
    Nodes,
    /// Any number of ephemeral nodes.
    EphemeralNodes,
    /// One login of this person.
    Login {
        /// The name, which owns the person's jobs.
        name: String,
        /// The role that the person has afterwards.
        role: String,
    },
}

/// An invitation that has not been withdrawn or used up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invitation {
    /// What it is good for.
    pub grant: Grant,
    /// When it expires, in milliseconds since 1970.
    pub expires_ms: u64,
}

/// A change of people or invitations. Making one twice has no further effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeopleChange {
    /// Gives a person, who may be new, this role and one more token.
    Add {
        /// The person.
        name: String,
        /// The role of all tokens of the person.
        role: String,
        /// The new token.
        token: SecretHash,
    },
    /// Removes a person with all tokens and invitations.
    Remove {
        /// The person.
        name: String,
    },
    /// Adds an invitation.
    Invite(SecretHash, Invitation),
    /// Removes an invitation.
    Withdraw(SecretHash),
    /// Exchanges an invitation to log in for a token. Expects that the invitation exists and has not expired.
    Redeem {
        /// The invitation.
        invitation: SecretHash,
        /// The token that the person has chosen.
        token: SecretHash,
    },
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Boot, Command, ForwardId, NodeId, codec};

    #[test]
    fn changes_keep_their_bytes_and_need_level_3() {
        let (name, role, hash) = (|| String::from("a"), || String::from("b"), [7; 32]);
        let invite = |grant| PeopleChange::Invite(hash, Invitation { grant, expires_ms: 9 });
        let changes: [(PeopleChange, &[&[u8]]); 7] = [
            (PeopleChange::Add { name: name(), role: role(), token: hash }, &[&[0, 1, 97, 1, 98], &hash]),
            (PeopleChange::Remove { name: name() }, &[&[1, 1, 97]]),
            (invite(Grant::Nodes), &[&[2], &hash, &[0, 9]]),
            (invite(Grant::EphemeralNodes), &[&[2], &hash, &[1, 9]]),
            (invite(Grant::Login { name: name(), role: role() }), &[&[2], &hash, &[2, 1, 97, 1, 98, 9]]),
            (PeopleChange::Withdraw(hash), &[&[3], &hash]),
            (PeopleChange::Redeem { invitation: hash, token: [8; 32] }, &[&[4], &hash, &[8; 32]]),
        ];
        let origin = ForwardId { gateway: NodeId(1), boot: Boot(6), number: 3, floor: 2 };
        for (change, bytes) in changes {
            let command = Command::People { change, origin };
            assert_eq!(codec::encode(&command), [&[28], &bytes.concat()[..], &[1, 6, 3, 2]].concat());
            assert_eq!(command.level(), 3);
        }
    }
}
