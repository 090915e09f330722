//! New tokens, and the hashes by which a cluster knows secrets.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use protocol::people::SecretHash;
use sha2::{Digest as _, Sha256};

pub(crate) fn random<const BYTES: usize>() -> Result<[u8; BYTES], String> {
    let mut bytes = [0; BYTES];
    getrandom::fill(&mut bytes).map_err(|cause| format!("the system gives no random numbers: {cause}"))?;
    Ok(bytes)
}

/// Generates a token.
///
/// # Errors
/// The system gives no random numbers.
pub fn new_token() -> Result<String, String> {
    random::<32>().map(|bytes| STANDARD.encode(bytes))
}

/// The SHA-256 of a secret. Secrets are random, so a slow hash would add nothing.
#[must_use]
pub fn hash(secret: &[u8]) -> SecretHash {
    Sha256::digest(secret).into()
}

/// The same in hexadecimal.
#[must_use]
pub fn hash_text(secret: &[u8]) -> String {
    hex::encode(hash(secret))
}
