//! `scontrol update`.

use std::collections::BTreeMap;

use api_types::{ChangedJobs, Job, NodeChange, ProblemKind, Warning};
use protocol::WarningCode;
use serde_json::Value;
use slurm::record::Record;
use slurm::update::{JobUpdate, Update, node_names};

use super::ask;
use super::queue::{NAMED_JOBS, open_jobs};
use crate::commands::change::check_confirmed;
use crate::commands::cluster::nodes::node_path;
use crate::requests::client::{self, Client};
use crate::requests::routes::{self, JOBS};
use crate::terminal::exit::{Exit, Failure, Outcome};
use crate::terminal::{output, warnings};

/// `words` are those after `update`.
pub(super) fn run(words: &[String]) -> Outcome {
    match Update::read(words)? {
        Update::Jobs(update) => ask(async |client| jobs(client, &update).await),
        Update::Nodes { list, drains } => ask(async |client| {
            let verb = if drains { "drain" } else { "undrain" };
            for name in node_names(&list, &routes::reported(client).await?)? {
                client.post::<NodeChange>(&format!("{}/{verb}", node_path(&name))).await?;
            }
            Ok(Exit::Ok)
        }),
    }
}

/// As in Slurm, a job that refuses does not keep the others from changing.
async fn jobs(client: &Client, update: &JobUpdate) -> Outcome {
    let records = open_jobs(client, &update.ids).await?;
    if !records.iter().all(Record::has_fields) {
        return Err(Failure::error("Jobs can be changed only after all nodes are updated."));
    }
    let nodes = if update.depends_on_nodes() { routes::reported(client).await? } else { Vec::new() };
    // The tasks of an array mostly get the same values.
    let mut groups: BTreeMap<String, (Value, Vec<&Record>)> = BTreeMap::new();
    for record in &records {
        let patch = update.patch(record, &nodes)?;
        groups.entry(patch.to_string()).or_insert((patch, Vec::new())).1.push(record);
    }
    if update.ignores_partition(&nodes) {
        warn(&[WarningCode::IgnoredOption.with("Partition has no effect, because no node names one").into()]);
    }
    let mut exit = Exit::Ok;
    for (patch, records) in groups.values() {
        for records in records.chunks(NAMED_JOBS) {
            for record in change_together(client, records, patch).await? {
                match change_one(client, record, patch).await {
                    Err(failure) if matches!(failure.exit, Exit::Error | Exit::Usage) => {
                        output::print_notice(&format!(
                            "scontrol: error: Job {}: {}",
                            record.id(),
                            failure.message
                        ));
                        exit = Exit::Error;
                    }
                    answer => answer?,
                }
            }
        }
    }
    Ok(exit)
}

/// Returns the jobs that must be asked singly. A bulk call passes over the jobs of others in silence, and does not name those that fail.
async fn change_together<'a>(
    client: &Client,
    records: &[&'a Record],
    patch: &Value,
) -> Result<Vec<&'a Record>, Failure> {
    let mut left = records.to_vec();
    if records.len() > 1 {
        let ids: Vec<&str> = records.iter().map(|record| &*record.job.id).collect();
        let mut changed: ChangedJobs =
            client.write(&format!("{JOBS}/update?id={}", ids.join(",")), Some(patch)).await?;
        if check_confirmed(&changed.warnings).is_ok() {
            left.retain(|record| !changed.ids.contains(&record.job.id));
            changed.warnings.retain(|warning| warning.code != WarningCode::UpdateSkipped.name());
            warn(&changed.warnings);
        }
    }
    Ok(left)
}

async fn change_one(client: &Client, record: &Record, patch: &Value) -> Result<(), Failure> {
    match client.write::<Job>(&format!("{JOBS}/{}/update", record.job.id), Some(patch)).await {
        // An array means its open tasks.
        Err(error) if record.task.is_some() && error.kind() == Some(ProblemKind::Ended) => Ok(()),
        Err(error) => Err(client::of_newer_route(error)),
        Ok(job) => check_confirmed(&job.warnings).map(|()| warn(&job.warnings)),
    }
}

fn warn(all: &[Warning]) {
    for warning in all.iter().filter(|warning| !warnings::is_silenced(&warning.code)) {
        output::print_notice(&format!("scontrol: warning: {}", slurm::warning_text(warning)));
    }
}
