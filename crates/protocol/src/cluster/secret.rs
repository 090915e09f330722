//! Secrets: values that jobs get as variables. The log, the ledger and messages have them only encrypted.

use alloc::format;
use alloc::string::String;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// The level of a cluster from which on it stores secrets.
pub const LEVEL: u16 = 3;
/// Most secrets of one owner.
pub const OWNER_SECRETS: usize = 100;
/// Most secrets of one job.
pub const JOB_SECRETS: usize = 32;
/// Longest name.
pub const NAME_BYTES: usize = 100;
/// Shortest value. A shorter one would occur in output by chance, and masking it would change results.
pub const LEAST_VALUE_BYTES: usize = 6;
/// Longest value.
pub const VALUE_BYTES: usize = 16 << 10;
/// Size limit of all secrets of a cluster.
pub const ALL_BYTES: usize = 64 << 20;
/// Header of a node with the [`SecretName::digest`] of each secret that it cannot decrypt.
pub const LACKS_SECRET_HEADER: &str = "lacks-secret";

/// The level of a cluster from which on it stores and sends alerts.
pub const ALERTS_LEVEL: u16 = 6;
/// The level from which on their stored data may have what 0.8.0 has added.
pub const ALERTS_FORMAT_2_LEVEL: u16 = 7;
/// The cluster's own secret with the receivers of alerts.
pub const ALERTS: &str = "UNDERSTUDY_ALERTS";
/// The cluster's own secret with the alerts that are open or not delivered yet.
pub const ALERT_RECORD: &str = "UNDERSTUDY_ALERT_RECORD";
/// Begins the names that users can neither set nor give to a job.
const RESERVED_PREFIX: &str = "UNDERSTUDY_";

/// Identifies a secret.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SecretName {
    /// The submitter whose jobs can use it.
    pub owner: String,
    /// The name of its variable.
    pub name: String,
}

impl SecretName {
    /// Creates a name without checking it.
    #[must_use]
    pub fn new(owner: &str, name: &str) -> Self {
        Self { owner: owner.into(), name: name.into() }
    }

    /// The name of one of the cluster's own secrets. No token has the name of their owner.
    #[must_use]
    pub fn of_cluster(name: &str) -> Self {
        Self::new(":cluster", name)
    }

    /// Whether it is one of the cluster's own, which no list shows.
    #[must_use]
    pub fn is_of_cluster(&self) -> bool {
        self.name.starts_with(RESERVED_PREFIX)
    }

    /// Stands for the name where everybody can read it.
    #[must_use]
    pub fn digest(&self) -> String {
        hex::encode(&Sha256::digest(crate::codec::encode(self))[..8])
    }
}

/// A stored secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret {
    /// The encrypted value.
    pub ciphertext: Bytes,
    /// When it was set, in milliseconds since 1970.
    pub set_ms: u64,
}

impl Secret {
    /// Its size in bytes, with the longest owner and name.
    #[must_use]
    pub fn weight_bytes(&self) -> usize {
        self.ciphertext.len() + 512
    }
}

/// Sets or removes a secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretChange {
    /// The secret.
    pub name: SecretName,
    /// The encrypted value. `None` removes it.
    pub ciphertext: Option<Bytes>,
}

/// Checks the name of a secret.
///
/// # Errors
/// What a name must look like. It does not repeat the text, which may be a value given by mistake.
pub fn check_name(name: &str) -> Result<(), String> {
    let is_variable = name.starts_with(|c: char| !c.is_ascii_digit())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    if !is_variable || name.len() > NAME_BYTES {
        return Err(format!(
            "must be the name of a variable, such as DB_PASSWORD: up to {NAME_BYTES} letters, digits and _"
        ));
    }
    if name.starts_with(RESERVED_PREFIX) {
        return Err("must not begin with UNDERSTUDY_".into());
    }
    Ok(())
}
