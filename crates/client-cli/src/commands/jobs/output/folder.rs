//! `output --files`: writes the result files of jobs to a folder. No file replaces a different one of another job.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::Path;

use api_types::{Item, Job};
use futures_util::{StreamExt as _, TryStreamExt as _};
use protocol::WarningCode;
use text::counted;
use tokio::sync::{Mutex, watch};

use super::ResultFlags;
use crate::requests::client::Client;
use crate::results::items::Items;
use crate::results::target::{ChunkFiles, ResultFiles, Target};
use crate::results::{CONCURRENCY, no_match, stopped, whole};
use crate::terminal::exit::{Exit, Failure, Outcome};
use crate::terminal::output::{self, safe};
use crate::terminal::warnings;

/// Writes the files of all items that have succeeded. Fails afterwards if others are among them.
pub(super) async fn write(
    client: &Client,
    mut items: Items<'_>,
    path: &Path,
    flags: &ResultFlags,
) -> Outcome {
    let (batch, follow) = (items.batch(), items.follow);
    // What a failed job has left is not mixed with the results of others.
    let takes_failed = match items.look_ahead(2).await? {
        0 => return Err(no_match()),
        count => flags.by_job || count == 1,
    };
    let target = Target::collection(path, flags.overwrite);
    let writer = Mutex::new(Writer {
        target,
        chunks: BTreeMap::new(),
        first_run: String::new(),
        gaps: Gaps::default(),
    });
    let (turn, is_waiting) = (watch::Sender::new(0), Cell::new(false));
    let write = async |(index, item): (usize, Result<Item, Failure>)| {
        let mut item = item?;
        let name = item.file_name(batch);
        if !item.in_chunk {
            is_waiting.set(is_waiting.get() || (follow && !item.job.has_ended()));
            item.job = whole(client, item.job, follow).await?;
            if takes_failed {
                item.job = stopped(client, item.job).await?;
            }
        }
        let is_wanted = item.job.has_succeeded() || (takes_failed && item.job.has_ended());
        let mut files = ResultFiles::default();
        if is_wanted && item.files_in.is_none() {
            files = files_of(client, &item.job, &name, flags.by_job).await?;
        }
        // In the order of submission, or once a job is awaited in that of their ends. The sender lives as long as this.
        let _ = turn.subscribe().wait_for(|turn| is_waiting.get() || *turn == index).await;
        let mut writer = writer.lock().await;
        if is_wanted && item.files_in.is_some() {
            writer.add_of_chunk(client, &item, if flags.by_job { &name } else { "" }).await?;
        } else {
            writer.target.add(client, &item.job, files).await?;
        }
        writer.gaps.add(index, &item);
        turn.send_modify(|turn| *turn += 1);
        Ok::<_, Failure>(())
    };
    items.into_stream().enumerate().map(write).buffer_unordered(CONCURRENCY).try_collect::<()>().await?;
    let Writer { target, gaps, .. } = writer.into_inner();
    target.print_summary(client.json)?;
    gaps.report(takes_failed)
}

struct Writer {
    target: Target,
    /// The files of the runs of one chunk, by their ids, and the first of these runs.
    chunks: BTreeMap<String, ChunkFiles>,
    first_run: String,
    gaps: Gaps,
}

impl Writer {
    async fn add_of_chunk(&mut self, client: &Client, item: &Item, folder: &str) -> Result<(), Failure> {
        if self.first_run != item.job.first_id() {
            self.first_run = item.job.first_id().to_string();
            self.chunks.clear();
        }
        if !self.chunks.contains_key(&item.job.id) {
            let job = client.job(&item.job.id).await?;
            self.chunks.insert(item.job.id.clone(), self.target.fetch_chunk(client, &job).await?);
        }
        self.target.add_item(client, &self.chunks[&item.job.id], item, folder).await
    }
}

/// Which files are missing. Texts are those of the first item in the selection, which stands beside them.
#[derive(Default)]
struct Gaps {
    left_behind: Option<(usize, String)>,
    open: u64,
    failed: u64,
    first_failed: Option<(usize, String)>,
    failed_have_files: bool,
}

impl Gaps {
    fn add(&mut self, index: usize, item: &Item) {
        let keep_first = |first: &mut Option<(usize, String)>, text: &str| {
            if first.as_ref().is_none_or(|(earlier, _)| index < *earlier) {
                *first = Some((index, safe(text)));
            }
        };
        let result = item.job.result.as_ref();
        if let Some(name) = result.and_then(|result| result.left_behind.first())
            && item.job.has_succeeded()
        {
            keep_first(&mut self.left_behind, name);
        }
        if !item.job.has_ended() {
            self.open += 1;
        } else if !item.job.has_succeeded() {
            self.failed += 1;
            keep_first(&mut self.first_failed, &item.job.id);
            let files = result.and_then(|result| result.files.as_ref());
            self.failed_have_files |= item.files_in.is_some() || files.is_some_and(|files| !files.is_empty());
        }
    }

    fn report(self, takes_failed: bool) -> Outcome {
        if let Some((_, name)) = self.left_behind {
            warnings::warn(
                WarningCode::FilesDiscarded,
                format!("{name} was not kept: submit the job with --output {}", output::quoted(&name)),
            );
        }
        if self.open > 0 {
            return Err(Failure::error(format!(
                "no files yet of {}; --follow waits",
                counted(self.open, "job")
            )));
        }
        let Some((_, first)) = self.first_failed else { return Ok(Exit::Ok) };
        let jobs = counted(self.failed, "job");
        let message = match self.failed_have_files {
            true if takes_failed => {
                format!("{jobs} did not succeed, so files may be incomplete; see understudy job {first}")
            }
            true => format!(
                "no files of {jobs} that did not succeed; see understudy job {first}. --by-job writes what is left of them"
            ),
            false => format!("no files of {jobs} that did not succeed; see understudy job {first}"),
        };
        Err(Failure { exit: Exit::JobFailed, message })
    }
}

/// The files of a job that has ended. One that has succeeded without files gives its output.
async fn files_of(client: &Client, job: &Job, job_name: &str, by_job: bool) -> Result<ResultFiles, Failure> {
    let mut files = ResultFiles::of(client, job, if by_job { job_name } else { "" }).await?;
    let Some(result) = job.result.as_ref().filter(|_| files.is_empty() && job.has_succeeded()) else {
        return Ok(files);
    };
    let bytes = result.bytes().map_err(|cause| Failure::error(format!("reading the output: {cause}")))?;
    let name = if by_job { format!("{job_name}/stdout") } else { format!("{job_name}.out") };
    if result.truncated {
        let bytes = result.output_bytes;
        warnings::warn(
            WarningCode::ResultMissing,
            format!("{}: the middle of {bytes} bytes of output is missing", safe(&name)),
        );
    }
    files.add_small(name.into(), bytes, None);
    Ok(files)
}
