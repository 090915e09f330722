//! Keeps the receivers and the record as JSON in the cluster's own secrets, which a replica reads without a leader.

use bytes::Bytes;
use http_service::{Problem, ProblemKind};
use master::Ledger;
use node::SecretsKey;
use protocol::Request;
use protocol::secret::{ALERT_RECORD, SecretChange, SecretName};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::record::Record;
use crate::context::ApiContext;
use crate::people::unusable_secrets;

/// The file in the data folder with the record of a lost majority, encrypted like the leader's record.
const FILE: &str = "open-alert";

/// Returns the default if nothing is stored.
pub(super) async fn read<T: DeserializeOwned + Default>(
    context: &ApiContext,
    ledger: &Ledger,
    name: &str,
) -> Result<T, Problem> {
    let name = SecretName::of_cluster(name);
    let Some(secret) = ledger.secret(&name) else { return Ok(T::default()) };
    let unusable = |why: &str| Problem::new(ProblemKind::Invalid, unusable_secrets::of_alerts(context, why));
    let key = key(context).await.map_err(|why| unusable(&why))?;
    let json = key.decrypt(&name, &secret.ciphertext).ok_or_else(|| unusable("it has another key"))?;
    serde_json::from_str(&json).map_err(|_| unusable("their format is unknown"))
}

pub(super) async fn write(context: &ApiContext, name: &str, value: &impl Serialize) -> Result<(), Problem> {
    let name = SecretName::of_cluster(name);
    let ciphertext = Some(encrypt(context, &name, value).await?);
    context.request(Request::Secret(SecretChange { name, ciphertext })).await?;
    Ok(())
}

pub(super) async fn remove(context: &ApiContext, ledger: &Ledger, name: &str) -> Result<(), Problem> {
    let name = SecretName::of_cluster(name);
    if ledger.secret(&name).is_some() {
        context.request(Request::Secret(SecretChange { name, ciphertext: None })).await?;
    }
    Ok(())
}

pub(super) async fn read_file(context: &ApiContext) -> Option<Record> {
    let ciphertext = tokio::fs::read(context.node.settings.data.join(FILE)).await.ok()?;
    let json = key(context).await.ok()?.decrypt(&SecretName::of_cluster(ALERT_RECORD), &ciphertext)?;
    serde_json::from_str(&json).ok()
}

/// Writes the file, or removes it. Returns whether that has worked.
pub(super) async fn write_file(context: &ApiContext, record: Option<&Record>) -> bool {
    let file = context.node.settings.data.join(FILE);
    let Some(record) = record else { return tokio::fs::remove_file(file).await.is_ok() };
    let Ok(ciphertext) = encrypt(context, &SecretName::of_cluster(ALERT_RECORD), record).await else {
        return false;
    };
    let written =
        tokio::task::spawn_blocking(move || system::folders::write_private(&file, &ciphertext)).await;
    matches!(written, Ok(Ok(())))
}

async fn encrypt(context: &ApiContext, name: &SecretName, value: &impl Serialize) -> Result<Bytes, Problem> {
    let key = key(context).await.map_err(|why| {
        let node = &context.node.settings.name;
        Problem::new(
            ProblemKind::Invalid,
            format!("the node {node} cannot encrypt the addresses for alerts: {why}"),
        )
    })?;
    let ciphertext = key.encrypt(name, &api_types::to_json(value).to_string());
    ciphertext.ok_or_else(|| Problem::new(ProblemKind::Internal, "the system gives no random numbers"))
}

async fn key(context: &ApiContext) -> Result<SecretsKey, String> {
    let file = context.node.settings.secrets_key_file.clone();
    let read = tokio::task::spawn_blocking(move || SecretsKey::read(file.as_deref())).await;
    read.map_err(|error| error.to_string())?
}
