//! Finds the patterns of `--exclude` that the jobs of a retry have stored. All of these jobs get the same new folder.

use std::collections::{BTreeMap, BTreeSet};

use api_types::{Batch, Job};
use protocol::WarningCode;
use protocol::level::EXCLUDE_LEVEL;
use protocol::stored_file::overlap;
use serde_json::Value;

use crate::requests::client::Client;
use crate::requests::routes::{self, JobOrBatch};
use crate::selection::lookup::parse_id;
use crate::selection::{Filters, SomeJobs};
use crate::submission::files::{FileFlags, exclude};
use crate::terminal::exit::Failure;
use crate::terminal::warnings;

/// A job that is still open may fail while the folder is sent, and then be retried too.
const STATES: &str = "scheduled,blocked,queued,running,failed,cancelled";

/// Whether the cluster stores patterns.
pub(super) async fn is_known(client: &Client) -> Result<bool, Failure> {
    Ok(client.status().await?.level >= EXCLUDE_LEVEL)
}

/// The patterns of all jobs that the retry may reach, followed by the new ones.
pub(super) async fn combined(
    client: &Client,
    jobs: &SomeJobs,
    new: &FileFlags,
) -> Result<Vec<String>, Failure> {
    let mut found = Found::default();
    if jobs.are_named() {
        for id in jobs.ids(client).await? {
            match routes::of_job_or_batch::<Batch>(client, id, None).await? {
                JobOrBatch::Job(job) => found.add(Job::clone(&job)),
                JobOrBatch::Batch(_) => drop(found.batches.insert(id.to_string())),
            }
        }
    } else {
        found.add_matching(client, jobs.filters.with_batch_id(client).await?).await?;
    }
    for id in found.batches.clone() {
        found.add_matching(client, Filters::of_batch(parse_id(&id)?)).await?;
    }
    let inputs = new.input_names()?;
    for ((_, patterns), id) in std::mem::take(&mut found.steps) {
        let fields: Value = client.fields(id).await?;
        let mut own = fields["files"].as_object().into_iter().flat_map(|files| files.keys());
        if own.any(|own| inputs.iter().any(|input| overlap(own, input))) {
            found.lists.insert(patterns);
        }
    }
    if found.lists.len() > 1 {
        let text = "the jobs differ in --exclude, and what one of them has excluded is left out for all";
        warnings::warn(WarningCode::ExcludeDiffers, text);
    }
    Ok(exclude::combined(&found.lists, &new.exclude))
}

#[derive(Default)]
struct Found {
    lists: BTreeSet<Vec<String>>,
    /// Batches whose other jobs may get the folder too.
    batches: BTreeSet<String>,
    /// A job for each step and its patterns. Those count only if the step has one of the new inputs.
    steps: BTreeMap<(String, Vec<String>), String>,
}

impl Found {
    fn add(&mut self, job: Job) {
        // The steps that follow in a pipeline get the new inputs too.
        if let Some((step, batch)) = job.labels.get("step").zip(job.batch) {
            self.batches.insert(batch);
            self.steps.insert((step.clone(), job.exclude), job.id);
        } else {
            self.lists.insert(job.exclude);
        }
    }

    async fn add_matching(&mut self, client: &Client, filters: Filters) -> Result<(), Failure> {
        let add = |job: Job| {
            self.add(job);
            false
        };
        client.scan(&filters.or_states(STATES).path("/api/v1/jobs"), usize::MAX, add).await?;
        Ok(())
    }
}
