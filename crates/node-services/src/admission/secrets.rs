//! Checks that the secrets of jobs exist.

use std::sync::Arc;

use http_service::Problem;
use master::Ledger;
use protocol::JobSpec;
use protocol::secret::{LEVEL, SecretName};

use crate::NodeClient;
use crate::limits::APPLY_PATIENCE;

/// Refuses jobs that name a secret that their submitter does not have.
pub(super) async fn check(client: &NodeClient, jobs: &[Arc<JobSpec>]) -> Result<(), Problem> {
    match missing(&confirmed_ledger(client).await?, jobs) {
        Some(why) => Err(Problem::invalid("secrets", format!("is invalid: {why}")).not_accepted()),
        None => Ok(()),
    }
}

/// Says which secret of these jobs does not exist.
pub fn missing(ledger: &Ledger, jobs: &[Arc<JobSpec>]) -> Option<String> {
    let mut names = jobs
        .iter()
        .flat_map(|job| job.extensions.secrets.iter().map(|name| SecretName::new(&job.submitter, name)));
    names.find(|name| ledger.secret(name).is_none()).map(|name| unknown(ledger, &name))
}

/// The newest ledger, once all nodes know secrets.
pub async fn confirmed_ledger(client: &NodeClient) -> Result<Ledger, Problem> {
    let view = client.majority_view(APPLY_PATIENCE, "no majority can be reached; repeating is safe").await;
    let ledger = view.map_err(Problem::not_accepted)?.ledger;
    if ledger.level() < LEVEL {
        return Err(Problem::invalid("secrets", "work only after all nodes are updated").not_accepted());
    }
    Ok(ledger)
}

/// Says that a secret does not exist, and names a similar one.
pub fn unknown(ledger: &Ledger, SecretName { owner, name }: &SecretName) -> String {
    let known = ledger.secrets().map(|(known, _)| known).filter(|known| known.owner == *owner);
    let near = known.map(|known| {
        (protocol::submit::distance(&name.to_uppercase(), &known.name.to_uppercase()), &known.name)
    });
    let meant =
        near.min().filter(|(edits, _)| *edits <= 2).map(|(_, meant)| format!("; did you mean {meant}?"));
    let subject = if owner.is_empty() { "there is".to_string() } else { format!("{owner} has") };
    format!("{subject} no secret {name}{}", meant.unwrap_or_default())
}
