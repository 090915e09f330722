//! The encrypted secrets of all submitters.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use protocol::JobSpec;
use protocol::secret::{ALL_BYTES, OWNER_SECRETS, Secret, SecretChange, SecretName};

use super::Ledger;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Secrets(Arc<BTreeMap<SecretName, Secret>>);

impl Secrets {
    /// Makes a change, or returns why it is refused.
    pub(super) fn change(&mut self, change: &SecretChange, now_ms: u64) -> Result<(), String> {
        let Some(ciphertext) = &change.ciphertext else {
            Arc::make_mut(&mut self.0).remove(&change.name);
            return Ok(());
        };
        let secret = Secret { ciphertext: ciphertext.clone(), set_ms: now_ms };
        let others = || self.0.iter().filter(|(name, _)| **name != change.name);
        if others().filter(|(name, _)| name.owner == change.name.owner).count() >= OWNER_SECRETS {
            return Err(format!(
                "this submitter has {OWNER_SECRETS} secrets, which is the limit; remove one"
            ));
        }
        if others().map(|(_, other)| other).chain([&secret]).map(Secret::weight_bytes).sum::<usize>()
            > ALL_BYTES
        {
            return Err(format!("the secrets of the cluster are at their limit of {} MiB", ALL_BYTES >> 20));
        }
        Arc::make_mut(&mut self.0).insert(change.name.clone(), secret);
        Ok(())
    }

    /// Returns false if one comes twice.
    pub(super) fn restore(&mut self, all: Vec<(SecretName, Secret)>) -> bool {
        all.into_iter().all(|(name, secret)| Arc::make_mut(&mut self.0).insert(name, secret).is_none())
    }
}

impl Ledger {
    /// All secrets, by owner and name.
    pub fn secrets(&self) -> impl Iterator<Item = (&SecretName, &Secret)> + Clone {
        self.secrets.0.iter()
    }

    /// The same without the cluster's own.
    pub fn user_secrets(&self) -> impl Iterator<Item = (&SecretName, &Secret)> {
        self.secrets().filter(|(name, _)| !name.is_of_cluster())
    }

    /// The secret with this name.
    #[must_use]
    pub fn secret(&self, name: &SecretName) -> Option<&Secret> {
        self.secrets.0.get(name)
    }

    /// The job as its worker gets it: with the present values of its secrets.
    pub(crate) fn with_secrets(&self, job: &Arc<JobSpec>) -> Arc<JobSpec> {
        let mut sent = Arc::clone(job);
        for name in &job.extensions.secrets {
            if let Some(secret) = self.secret(&SecretName::new(&job.submitter, name)) {
                Arc::make_mut(&mut sent)
                    .extensions
                    .ciphertexts
                    .insert(name.clone(), secret.ciphertext.clone());
            }
        }
        sent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(secrets: &mut Secrets, owner: &str, name: usize, bytes: usize) -> bool {
        let (name, ciphertext) =
            (SecretName::new(owner, &format!("S{name}")), Some(alloc::vec![0; bytes].into()));
        secrets.change(&SecretChange { name, ciphertext }, 0).is_ok()
    }

    #[test]
    fn at_a_limit_a_secret_can_be_replaced_but_not_added() {
        let secrets = &mut Secrets::default();
        assert!((0..OWNER_SECRETS).all(|name| set(secrets, "anna", name, 1)));
        assert!(!set(secrets, "anna", OWNER_SECRETS, 1) && set(secrets, "anna", 0, 2));
        assert!(set(secrets, "bert", 0, ALL_BYTES / 2) && set(secrets, "bert", 0, ALL_BYTES / 2));
        assert!(!set(secrets, "carl", 0, ALL_BYTES / 2));
    }
}
