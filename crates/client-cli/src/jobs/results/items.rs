//! The results of the items of a chunk: from all its runs, since a retry repeats only some items.

use std::collections::BTreeSet;

use api_types::Job;

use super::folder::stopped;
use super::{Run, whole};
use crate::client::Client;
use crate::exit::Failure;
use crate::jobs::chunks::{self, Detail, Item, ItemFilter};

/// One run of a chunk, and the items of which no later run has a result.
pub(super) struct ChunkRun {
    pub(super) job: Job,
    pub(super) items: Vec<Item>,
}

/// The job with all of its result. With `follow`, after its end.
pub(crate) async fn complete(client: &Client, job: Job, follow: bool) -> Result<Job, Failure> {
    stopped(client, whole(client, job, follow).await?).await
}

/// Reads the runs of a chunk, oldest first.
pub(super) async fn read(
    client: &Client,
    run: Run,
    filter: &ItemFilter,
    follow: bool,
) -> Result<Vec<ChunkRun>, Failure> {
    let (mut runs, mut seen) = (Vec::new(), BTreeSet::new());
    for job in [run.job].into_iter().chain(run.earlier) {
        let job = complete(client, job, follow).await?;
        let mut items = chunks::items(client, &job, Detail::Output).await?;
        items.retain(|item| filter.matches(&item.job) && seen.insert(item.number));
        runs.push(ChunkRun { job, items });
    }
    runs.reverse();
    Ok(runs)
}
