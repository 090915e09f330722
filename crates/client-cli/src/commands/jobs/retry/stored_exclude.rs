//! Finds the patterns of `--exclude` that the jobs of a retry have stored. All of these jobs get the same new folder.

use std::collections::{BTreeMap, BTreeSet};

use api_types::Job;
use protocol::level::EXCLUDE_LEVEL;
use protocol::stored_file::overlap;
use protocol::{JobState, WarningCode};
use serde_json::Value;

use crate::requests::client::Client;
use crate::selection::filter::Filter;
use crate::selection::lookup::parse_id;
use crate::selection::{Part, Selection};
use crate::submission::files::{FileFlags, exclude};
use crate::terminal::exit::Failure;
use crate::terminal::warnings;

/// Whether the cluster stores patterns.
pub(super) async fn is_known(client: &Client) -> Result<bool, Failure> {
    Ok(client.status().await?.level >= EXCLUDE_LEVEL)
}

/// The patterns of all jobs that the retry may reach, followed by the new ones.
pub(super) async fn combined(
    client: &Client,
    jobs: &Selection,
    new: &FileFlags,
) -> Result<Vec<String>, Failure> {
    // A job that is still open may fail while the folder is sent, and then be retried too.
    let states = [&JobState::OPEN[..], &JobState::UNSUCCESSFUL].concat();
    let mut found = Found::default();
    for part in &jobs.parts {
        part.visit(client, &states, usize::MAX, |job| found.add(job)).await?;
    }
    for id in found.batches.clone() {
        let id = parse_id(&id)?;
        if !jobs.parts.contains(&Part::Id(id)) {
            let batch = Part::Filter(Box::new(Filter::of_batch(id)));
            batch.visit(client, &states, usize::MAX, |job| found.add(job)).await?;
        }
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
}
