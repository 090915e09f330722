//! Finds the secrets that this node's key does not decrypt, as after a restore with a new key.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use master::Ledger;
use node::SecretsKey;
use protocol::WarningCode;
use protocol::secret::{ALERTS, SecretName};
use tokio::time::timeout;

use crate::context::ApiContext;
use crate::context::state::UnusableSecrets;

/// Longest wait for the key file and the check. The status must come even if that file hangs.
const TIMEOUT: Duration = Duration::from_secs(2);
/// So much of a ciphertext is random, and tells it from all others.
const DISTINCT_BYTES: usize = 16;

/// The unusable secrets of one owner or of all, and the warnings about them.
#[derive(Default)]
pub(crate) struct Unusable {
    /// In order.
    pub(crate) names: Vec<SecretName>,
    pub(crate) warnings: Vec<api_types::Warning>,
}

pub(crate) async fn find(context: &ApiContext, ledger: &Ledger, owner: Option<&str>) -> Unusable {
    if ledger.secrets().next().is_none() {
        return Unusable::default();
    }
    let Ok(Some(all)) = timeout(TIMEOUT, of_all(context, ledger.clone())).await else {
        return Unusable::default();
    };
    let mut names = all.names;
    names.retain(|name| owner.is_none_or(|owner| owner == name.owner));
    let mut warnings = Vec::new();
    if names.contains(&SecretName::of_cluster(ALERTS)) {
        warnings.push(WarningCode::SecretUnusable.with(alerts::cannot_decrypt(context, &all.why)).into());
    }
    names.retain(|name| !name.is_of_cluster());
    if names.is_empty() {
        return Unusable { names, warnings };
    }
    let text = format!(
        "the node {} cannot decrypt {} ({}), and jobs wait for a node that can; add the old key to secrets.key_file on all nodes, \
         or set again what `understudy secret list` marks",
        context.node.settings.name,
        text::counted(names.len() as u64, "secret"),
        all.why
    );
    warnings.push(WarningCode::SecretUnusable.with(text).into());
    Unusable { names, warnings }
}

async fn of_all(context: &ApiContext, ledger: Ledger) -> Option<UnusableSecrets> {
    let mut known = Arc::clone(&context.state.unusable_secrets).lock_owned().await;
    let key_file = context.node.settings.secrets_key_file.clone();
    let checked = tokio::task::spawn_blocking(move || {
        update(&mut known, &ledger, key_file.as_deref());
        known.clone()
    });
    checked.await.ok()
}

/// Decrypts only after the key or a secret has changed, because pages ask for the status again and again.
fn update(known: &mut UnusableSecrets, ledger: &Ledger, key_file: Option<&Path>) {
    let key = SecretsKey::read(key_file);
    let mut hasher = DefaultHasher::new();
    key.as_ref().map(SecretsKey::text).hash(&mut hasher);
    for (_, secret) in ledger.secrets() {
        secret.ciphertext.get(..DISTINCT_BYTES).hash(&mut hasher);
    }
    let checked = Some(hasher.finish());
    if known.checked == checked {
        return;
    }
    let mut names = Vec::new();
    for (name, secret) in ledger.secrets() {
        if !key.as_ref().is_ok_and(|key| key.decrypts(name, &secret.ciphertext)) {
            names.push(name.clone());
        }
    }
    let why = key.err().unwrap_or_else(|| "it has another key".into());
    *known = UnusableSecrets { checked, names, why };
}
