//! The token of a Unix account: `account.UNTIL.ROLE.NAME.PROOF`, with the name in hexadecimal. A node signs it like the token of an
//! [attempt](super::attempt), so every process can check it and nothing is stored.

use super::{NONCE_BYTES, PROOF_BYTES, Token};
use crate::role::Role;
use crate::token_list::TokenList;

/// How long it is valid, in seconds.
pub(crate) const LIFETIME_S: u64 = 3_600;

/// What a node has vouched for.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct AccountToken {
    pub(crate) name: String,
    /// Holds unless the name has a role as a person or in the token file.
    pub(crate) default_role: Role,
    /// Wall time in seconds.
    pub(crate) until_s: u64,
}

impl AccountToken {
    /// `None` if the system has no random numbers.
    pub(crate) fn signed_by(&self, signer: &Token) -> Option<String> {
        let claim =
            format!("account.{}.{}.{}", self.until_s, self.default_role.word(), hex::encode(&self.name));
        Some(format!("{claim}.{}", signer.prove(&claim)?))
    }

    /// `None` unless an admin in the list has signed this text. It may have expired.
    pub(crate) fn read(text: &[u8], signers: &TokenList) -> Option<Self> {
        let (claim, proof) = str::from_utf8(text).ok()?.rsplit_once('.')?;
        let mut parts = claim.strip_prefix("account.")?.split('.');
        let proof: [u8; NONCE_BYTES + PROOF_BYTES] = hex::decode(proof).ok()?.try_into().ok()?;
        if !signers.has_proved(claim, &proof) {
            return None;
        }
        let until_s = parts.next()?.parse().ok()?;
        let default_role = Role::parse(parts.next()?)?;
        let name = String::from_utf8(hex::decode(parts.next()?).ok()?).ok()?;
        Some(Self { name, default_role, until_s })
    }
}
