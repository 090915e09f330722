//! What lists of jobs do not tell: a time limit that `sbatch` has not set, and that no node has the folder of a job.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use api_types::{Job, Page, Warning, Why};
use futures_util::{StreamExt as _, stream};
use protocol::WarningCode;
use serde_json::Value;
use slurm::record::{Details, Record};

use super::user;
use crate::requests::client::{Client, with_query};
use crate::requests::routes;
use crate::terminal::exit::Failure;

/// Most requests for time limits at once.
const CONCURRENCY: usize = 16;
/// Most kinds of waiting jobs whose reason is asked for.
const EXPLAINED_KINDS: usize = 20;
/// So many jobs of the user are searched for one in the same folder.
const RECENT_JOBS: &str = "20";
/// A node finds out that it lacks a folder when it gets the job. `sbatch` waits this long for that.
const FOLDER_TIMEOUT: Duration = Duration::from_secs(1);
const FOLDER_PAUSE: Duration = Duration::from_millis(100);

pub(super) async fn add(client: &Client, records: &mut [Record], details: Details) -> Result<(), Failure> {
    if details.limits {
        add_limits(client, records).await?;
    }
    if details.reasons {
        add_reasons(client, records).await;
    }
    Ok(())
}

/// Asks a node before 0.8.0 once for each job or array without `--time`.
async fn add_limits(client: &Client, records: &mut [Record]) -> Result<(), Failure> {
    let mut asked = BTreeMap::new();
    for record in records.iter().filter(|record| record.limit_seconds.is_none() && !record.has_fields()) {
        asked.insert(record.batch_or_id().to_string(), record.job.id.clone());
    }
    let ask = |(key, id): (String, String)| async move { (key, client.fields::<Value>(id).await) };
    let mut answers = stream::iter(asked).map(ask).buffer_unordered(CONCURRENCY);
    let mut limits = BTreeMap::new();
    while let Some((key, answer)) = answers.next().await {
        let fields = match answer {
            // It was deleted meanwhile.
            Err(error) if routes::is_unknown(&error) => continue,
            answer => answer?,
        };
        if let Some(Ok(ms)) = fields["timeout"].as_str().map(text::parse_seconds_or_duration_ms) {
            limits.insert(key, ms.div_ceil(1_000));
        }
    }
    for record in records {
        if let Some(seconds) = limits.get(record.batch_or_id()) {
            record.limit_seconds = Some(*seconds);
        }
    }
    Ok(())
}

async fn add_reasons(client: &Client, records: &mut [Record]) {
    let mut known = BTreeMap::new();
    for record in records {
        let job = &record.job;
        if job.state != "queued" || job.held || job.workdir.is_none() {
            continue;
        }
        let kind = (job.workdir.clone(), job.requires.clone());
        if known.len() < EXPLAINED_KINDS && !known.contains_key(&kind) {
            let Some(why) = why(client, &job.id).await else { return };
            known.insert(kind.clone(), (lacks_folder(client, &why).await, why.folder_advice));
        }
        (record.lacks_folder, record.folder_advice) = known.get(&kind).cloned().unwrap_or_default();
    }
}

/// The command works without this answer.
async fn why(client: &Client, id: &str) -> Option<Why> {
    client.why(id).await.ok()
}

async fn lacks_folder(client: &Client, why: &Why) -> bool {
    // Most answers make the list of nodes unnecessary.
    if !why.nodes.iter().flat_map(|node| &node.reasons).any(|reason| reason.code == "workdir") {
        return false;
    }
    routes::reported(client).await.is_ok_and(|nodes| slurm::nodes::all_lack_folder(why, &nodes))
}

/// The warning if no node turns out to have the folder of the new job with this number, or the rights for it. Only the first job that
/// could start in a folder waits for the answer: for later ones the nodes know it.
pub(super) async fn folder_warning(client: &Client, number: u64, folder: &str) -> Option<Warning> {
    let path = with_query("/api/v1/jobs", [("user", Some(&*user())), ("limit", Some(RECENT_JOBS))]);
    let Page::<Job> { items: mut jobs, .. } = client.get(&path).await.ok()?;
    jobs.retain(|job| job.workdir.as_deref() == Some(folder) && !job.held);
    let newest = jobs.first().filter(|job| job.number >= Some(number))?;
    let is_first = jobs.iter().all(|job| job.number >= Some(number) || was_denied(job));
    let began = Instant::now();
    while let Some(why) = why(client, &newest.id).await {
        if why.folder_advice.is_some() {
            return Some(WarningCode::Unsatisfiable.with(format!("the job {}", why.text)).into());
        }
        if lacks_folder(client, &why).await {
            return Some(slurm::scontrol::folder_warning(folder));
        }
        let may_be_returned = why.state == "queued" || why.state == "running";
        if !is_first || !may_be_returned || began.elapsed() > FOLDER_TIMEOUT {
            break;
        }
        tokio::time::sleep(FOLDER_PAUSE).await;
    }
    None
}

/// Whether a job has failed because the node lacked the rights for its folder.
fn was_denied(job: &Job) -> bool {
    job.result.as_ref().is_some_and(|result| result.folder_advice.is_some())
}
