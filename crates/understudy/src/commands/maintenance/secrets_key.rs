//! Finds the key for the secrets in data that a new cluster takes over.

use std::path::{Path, PathBuf};

use client_cli::exit::Failure;
use client_cli::{output, warnings};
use node::SecretsKey;
use protocol::WarningCode;

/// The name that `init`, `join` and `up` give the key.
const FILE: &str = "secrets.key";
/// The folders that are searched, from the source upwards. `up` has its key two above each data folder.
const SEARCHED_FOLDERS: usize = 3;

/// Returns the text of the key near `source` that decrypts most of the secrets in `data`, and warns of those that it does not. If the
/// user has `named` a key, only that one is tried. A key that decrypts nothing is never taken, since anybody may have put it there.
pub(crate) fn find(source: &Path, data: &Path, named: Option<&Path>) -> Result<Option<String>, Failure> {
    let ledger = storage::read_ledger(data).map_err(|error| Failure::error(error.to_string()))?;
    let mut unusable = ledger.secrets().count();
    let mut best = None;
    for file in named.map_or_else(|| beside(source), |file| vec![file.into()]) {
        let Ok(key) = SecretsKey::read(Some(&file)) else { continue };
        let left = ledger.secrets().filter(|(name, secret)| !key.decrypts(name, &secret.ciphertext)).count();
        if left < unusable {
            unusable = left;
            best = Some((file, key));
        }
    }
    if let Some((file, _)) = &best {
        output::print_notice(&format!("took the key of secrets from {}", file.display()));
    }
    // `status` warns of the addresses for alerts.
    let mut unusable = 0;
    for (name, secret) in ledger.user_secrets() {
        if best.as_ref().is_none_or(|(_, key)| !key.decrypts(name, &secret.ciphertext)) {
            unusable += 1;
        }
    }
    if unusable > 0 {
        let tried = match named {
            Some(file) => format!("in {}", file.display()),
            None => format!("in a {FILE} beside {}", source.display()),
        };
        warnings::warn(
            WarningCode::SecretUnusable,
            format!(
                "the key for {} of the old cluster is not {tried}, so jobs with these wait; add the old key as a line to the new cluster's {FILE} \
                 before other nodes join, or set again what `understudy secret list` marks",
                text::counted(unusable, "secret")
            ),
        );
    }
    Ok(best.map(|(_, key)| key.text()))
}

fn beside(source: &Path) -> Vec<PathBuf> {
    let Ok(source) = source.canonicalize() else { return Vec::new() };
    let files = source.ancestors().take(SEARCHED_FOLDERS).map(|folder| folder.join(FILE));
    files.filter(|file| file.is_file()).collect()
}
