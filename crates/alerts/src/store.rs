//! Keeps the receivers and the record as JSON in the cluster's own secrets, which a replica reads without a leader.

use bytes::Bytes;
use http_service::{Problem, ProblemKind};
use master::Ledger;
use node::SecretsKey;
use node_services::NodeClient;
use protocol::Request;
use protocol::secret::{ALERT_RECORD, SecretChange, SecretName};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::record::Record;

/// The file in the data folder with the record of a lost majority, encrypted like the leader's record.
const FILE: &str = "open-alert";

/// Returns the default if nothing is stored.
pub(crate) async fn read<T: DeserializeOwned + Default>(
    client: &NodeClient,
    ledger: &Ledger,
    name: &str,
) -> Result<T, Problem> {
    let name = SecretName::of_cluster(name);
    let Some(secret) = ledger.secret(&name) else { return Ok(T::default()) };
    let unusable = |why: &str| Problem::new(ProblemKind::Invalid, cannot_decrypt(client, why));
    let key = key(client).await.map_err(|why| unusable(&why))?;
    let json = key.decrypt(&name, &secret.ciphertext).ok_or_else(|| unusable("it has another key"))?;
    serde_json::from_str(&json).map_err(|_| unusable("their format is unknown"))
}

/// Says that this node cannot send alerts.
pub fn cannot_decrypt(client: &NodeClient, why: &str) -> String {
    format!(
        "the node {} cannot decrypt the addresses for alerts ({why}); add the old key to secrets.key_file on all nodes, \
         or run `understudy alert remove` and set them again",
        client.node.settings.name
    )
}

pub(crate) async fn write(client: &NodeClient, name: &str, value: &impl Serialize) -> Result<(), Problem> {
    let name = SecretName::of_cluster(name);
    let ciphertext = Some(encrypt(client, &name, value).await?);
    client.request(Request::Secret(SecretChange { name, ciphertext })).await?;
    Ok(())
}

pub(crate) async fn remove(client: &NodeClient, ledger: &Ledger, name: &str) -> Result<(), Problem> {
    let name = SecretName::of_cluster(name);
    if ledger.secret(&name).is_some() {
        client.request(Request::Secret(SecretChange { name, ciphertext: None })).await?;
    }
    Ok(())
}

pub(crate) async fn read_file(client: &NodeClient) -> Option<Record> {
    let ciphertext = tokio::fs::read(client.node.settings.data.join(FILE)).await.ok()?;
    let json = key(client).await.ok()?.decrypt(&SecretName::of_cluster(ALERT_RECORD), &ciphertext)?;
    serde_json::from_str(&json).ok()
}

/// Writes the file, or removes it. Returns whether that has worked.
pub(crate) async fn write_file(client: &NodeClient, record: Option<&Record>) -> bool {
    let file = client.node.settings.data.join(FILE);
    let Some(record) = record else { return tokio::fs::remove_file(file).await.is_ok() };
    let Ok(ciphertext) = encrypt(client, &SecretName::of_cluster(ALERT_RECORD), record).await else {
        return false;
    };
    let written =
        tokio::task::spawn_blocking(move || system::folders::write_private(&file, &ciphertext)).await;
    matches!(written, Ok(Ok(())))
}

async fn encrypt(client: &NodeClient, name: &SecretName, value: &impl Serialize) -> Result<Bytes, Problem> {
    let key = key(client).await.map_err(|why| {
        let node = &client.node.settings.name;
        Problem::new(
            ProblemKind::Invalid,
            format!("the node {node} cannot encrypt the addresses for alerts: {why}"),
        )
    })?;
    let ciphertext = key.encrypt(name, &api_types::to_json(value).to_string());
    ciphertext.ok_or_else(|| Problem::new(ProblemKind::Internal, "the system gives no random numbers"))
}

async fn key(client: &NodeClient) -> Result<SecretsKey, String> {
    let file = client.node.settings.secrets_key_file.clone();
    let read = tokio::task::spawn_blocking(move || SecretsKey::read(file.as_deref())).await;
    read.map_err(|error| error.to_string())?
}
