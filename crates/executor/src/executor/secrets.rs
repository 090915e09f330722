//! Encrypts secrets, and decrypts those of a job. A ciphertext is a random nonce followed by the result of XChaCha20-Poly1305, with
//! owner and name as associated data, so that it is of no use under another name.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use chacha20poly1305::aead::{Aead as _, Payload};
use chacha20poly1305::{KeyInit as _, XChaCha20Poly1305};
use protocol::secret::SecretName;
use protocol::{FailureReason, JobSpec, Outcome, codec};

use crate::runner::run_error::{NotStarted, RunError};

const KEY_BYTES: usize = 32;
const NONCE_BYTES: usize = 24;
/// Size limit of a key file.
const FILE_BYTES: u64 = 16 << 10;

/// The lines of a key file. The first encrypts, and all decrypt.
pub struct SecretsKey(Vec<[u8; KEY_BYTES]>);

impl SecretsKey {
    /// Reads the file of the setting `secrets.key_file`. This is done for each use, so a change needs no restart.
    ///
    /// # Errors
    /// There is no file, or what is wrong with it.
    pub fn read(file: Option<&Path>) -> Result<Self, String> {
        let file = file.ok_or("secrets.key_file is not set")?;
        let mut bytes = Vec::new();
        let keys = match File::open(file).and_then(|open| open.take(FILE_BYTES + 1).read_to_end(&mut bytes)) {
            Ok(read) if read as u64 > FILE_BYTES => Err(format!("it has more than {FILE_BYTES} bytes")),
            Ok(_) => Self::parse(&bytes),
            Err(error) => Err(format!("reading it: {error}")),
        };
        keys.map_err(|why| format!("{}: {why}", file.display()))
    }

    fn parse(bytes: &[u8]) -> Result<Self, String> {
        let text = text::file::text(bytes).map_err(|error| error.to_string())?;
        let keys: Option<Vec<_>> =
            text.split_whitespace().map(|line| STANDARD.decode(line).ok()?.try_into().ok()).collect();
        let form =
            || format!("each line must be {KEY_BYTES} bytes in base64: head -c 32 /dev/urandom | base64");
        keys.filter(|keys| !keys.is_empty()).map(Self).ok_or_else(form)
    }

    /// The lines as in a file.
    #[must_use]
    pub fn text(&self) -> String {
        self.0.iter().map(|key| STANDARD.encode(key) + "\n").collect()
    }

    /// Returns `None` if the system has no random numbers.
    #[must_use]
    pub fn encrypt(&self, name: &SecretName, value: &str) -> Option<Bytes> {
        let mut nonce = [0; NONCE_BYTES];
        getrandom::fill(&mut nonce).ok()?;
        let payload = Payload { msg: value.as_bytes(), aad: &codec::encode(name) };
        let encrypted =
            XChaCha20Poly1305::new(self.0.first()?.into()).encrypt(&nonce.into(), payload).ok()?;
        Some([&nonce[..], &encrypted].concat().into())
    }

    /// Whether a line of the key decrypts this secret.
    #[must_use]
    pub fn decrypts(&self, name: &SecretName, ciphertext: &[u8]) -> bool {
        self.decrypt(name, ciphertext).is_some()
    }

    /// Returns `None` if no line of the key fits.
    #[must_use]
    pub fn decrypt(&self, name: &SecretName, ciphertext: &[u8]) -> Option<String> {
        let ((nonce, msg), aad) = (ciphertext.split_first_chunk::<NONCE_BYTES>()?, &codec::encode(name));
        let mut ciphers = self.0.iter().map(|key| XChaCha20Poly1305::new(key.into()));
        String::from_utf8(ciphers.find_map(|cipher| cipher.decrypt(nonce.into(), Payload { msg, aad }).ok())?)
            .ok()
    }
}

/// Adds the secrets of a job to its variables.
pub(super) fn decrypt_into(job: &mut Arc<JobSpec>, key_file: Option<&Path>) -> Result<(), RunError> {
    for name in &job.extensions.secrets.clone() {
        let Some(ciphertext) = job.extensions.ciphertexts.get(name) else {
            let error = format!("its secret {name} has been removed");
            return Err(RunError::Failed(Box::new(Outcome::failure(FailureReason::Input, error))));
        };
        let secret = SecretName::new(&job.submitter, name);
        let other_key = || "no line of secrets.key_file decrypts it".to_string();
        let value =
            SecretsKey::read(key_file).and_then(|key| key.decrypt(&secret, ciphertext).ok_or_else(other_key));
        let value = value.map_err(|why| RunError::NotStarted(NotStarted::Secret(secret, why)))?;
        Arc::make_mut(job).env.insert(name.clone(), value);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ciphertext_of_libsodium_is_read_with_an_older_line_and_only_under_its_name() {
        // crypto_aead_xchacha20poly1305_ietf_encrypt with a key of ones and a nonce of twos.
        let stored = STANDARD
            .decode("AgICAgICAgICAgICAgICAgICAgICAgICv1VVnc8D3DvBDRT06IhDvYFF0EsGSIrgVqSkcw==")
            .unwrap();
        let [old, new] = [1, 3].map(|byte| STANDARD.encode([byte; KEY_BYTES]));
        let both = SecretsKey::parse(format!("\u{feff}{new}\r\n\r\n{old}\r\n").as_bytes()).unwrap();
        let name = SecretName::new("anna", "DB");
        assert_eq!(both.decrypt(&name, &stored).as_deref(), Some("s3cret value"));
        assert_eq!(both.decrypt(&SecretName::new("ann", "aDB"), &stored), None);
        let only_new = SecretsKey::parse(new.as_bytes()).unwrap();
        assert_eq!(only_new.decrypt(&name, &stored), None);
        assert_eq!(only_new.decrypt(&name, &both.encrypt(&name, "next").unwrap()).as_deref(), Some("next"));
        assert!(SecretsKey::parse(b"\n").is_err() && SecretsKey::parse(b"c2hvcnQ=").is_err());
    }
}
