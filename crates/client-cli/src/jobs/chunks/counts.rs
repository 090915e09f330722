//! Counts the items of chunks by state, for `wait` and `batch show`.

use std::collections::BTreeMap;

use api_types::{Job, WarningCounts};
use futures_util::{StreamExt as _, stream};
use protocol::{JobId, JobState};

use super::{Detail, Item, items};
use crate::client::Client;
use crate::exit::Failure;
use crate::jobs::results;
use crate::jobs::selection::Filters;

/// Chunks that are read at the same time.
const CONCURRENCY: usize = 8;

/// The items of some chunks, without their output.
#[derive(Default)]
pub(crate) struct ItemEnds(Vec<Item>);

impl ItemEnds {
    /// Reads chunks, which are given oldest first. An item that was retried counts as its newest run.
    pub(crate) async fn of_jobs(client: &Client, jobs: Vec<Job>) -> Result<Self, Failure> {
        let read = async |job| {
            items(client, &results::items::complete(client, job, false).await?, Detail::Ends).await
        };
        let mut chunks = stream::iter(jobs).map(read).buffered(CONCURRENCY);
        let mut newest = BTreeMap::new();
        while let Some(items) = chunks.next().await.transpose()? {
            for item in items {
                let list = item.job.batch.clone().unwrap_or_else(|| item.job.id.clone());
                newest.insert(
                    (list, item.number),
                    Item { record: api_types::chunk::Record::default(), ..item },
                );
            }
        }
        Ok(Self(newest.into_values().collect()))
    }

    /// `None` if the batch is not one of chunks.
    pub(crate) async fn of_batch(client: &Client, batch: &str) -> Result<Option<Self>, Failure> {
        let Ok(id) = batch.parse::<JobId>() else { return Ok(None) };
        if !super::is_chunked(client, id).await? {
            return Ok(None);
        }
        let mut jobs = results::all_jobs(client, &Filters::of_batch(id)).await?;
        jobs.reverse();
        Self::of_jobs(client, jobs).await.map(Some)
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// The state of the item, if there is only one.
    pub(crate) fn only_state(&self) -> Option<&str> {
        if let [item] = &self.0[..] { Some(&item.job.state) } else { None }
    }

    pub(crate) fn unsuccessful(&self) -> impl Iterator<Item = &Item> {
        self.0.iter().filter(|item| !item.job.has_succeeded())
    }

    /// The counts by state, without zeros: `397 succeeded, 3 failed`.
    pub(crate) fn counts(&self) -> String {
        let mut counts = Vec::new();
        for state in JobState::ALL.map(JobState::name) {
            let items = self.0.iter().filter(|item| item.job.state == state).count();
            if items > 0 {
                counts.push(format!("{items} {state}"));
            }
        }
        counts.join(", ")
    }

    pub(crate) fn add_warnings(&self, counts: &mut WarningCounts) {
        for item in &self.0 {
            counts.add(item.job.warnings.iter().cloned());
        }
    }
}
