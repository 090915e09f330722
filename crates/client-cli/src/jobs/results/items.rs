//! The results of the items of a chunk: from all its runs, since a retry repeats only some items.

use std::collections::BTreeSet;

use api_types::Job;
use protocol::WarningCode;
use text::counted;

use super::folder::stopped;
use super::{Run, whole};
use crate::client::Client;
use crate::exit::Failure;
use crate::jobs::chunks::{self, Detail, Item, ItemFilter};
use crate::jobs::run::print_failure;
use crate::{output, warnings};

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

/// Which streams `output` prints.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Streams {
    pub(crate) is_stderr: bool,
    pub(crate) follows: bool,
}

/// Prints the output of the items of one chunk as `output` prints that of jobs. Returns the items.
pub(crate) async fn print_output(
    client: &Client,
    id: protocol::JobId,
    filter: &ItemFilter,
    Streams { is_stderr, follows }: Streams,
) -> Result<Vec<Item>, Failure> {
    filter.check_exact()?;
    if follows {
        crate::interrupt::waits_for(&[id]);
    }
    let job = complete(client, client.get(&format!("/api/v1/jobs/{id}")).await?, follows).await?;
    let mut items = chunks::items(client, &job, Detail::Output).await?;
    items.retain(|item| filter.matches(&item.job));
    if !job.has_ended() && !items.is_empty() {
        let text =
            format!("no output yet of {} of chunk {id}; --follow waits", counted(items.len() as u64, "item"));
        warnings::warn(WarningCode::ResultMissing, text);
    }
    for item in &items {
        if let Some(bytes) = item.record.truncated_from.filter(|_| !is_stderr) {
            output::print_notice(&format!("the middle of {bytes} bytes of output is missing"));
        }
        output::bytes(if is_stderr { &item.record.stderr } else { &item.record.stdout })?;
        if follows && !is_stderr {
            output::error_bytes(&item.record.stderr)?;
        }
        if follows {
            print_failure(&item.job, &format!("job {}", item.name()));
        }
    }
    Ok(items)
}
