//! The items, streams and files of jobs.

pub(crate) mod causes;
pub(crate) mod chunks;
pub mod download;
pub(crate) mod ends;
pub(crate) mod follow;
pub(crate) mod items;
pub(crate) mod missing_file;
pub(crate) mod target;
pub(crate) mod whole_output;

use std::time::{Duration, Instant};

use api_types::Job;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use protocol::WarningCode;

use self::target::{ResultFiles, Target};
use crate::requests::client::Client;
use crate::selection::filter::Filter;
use crate::selection::lookup::parse_id;
use crate::selection::runs::newest_jobs;
use crate::terminal::exit::Failure;
use crate::terminal::output::safe;
use crate::terminal::warnings;

/// Jobs whose results are read at the same time.
pub(crate) const CONCURRENCY: usize = 16;
/// How long the files of a cancelled job are awaited, and the pause between questions.
const STOP_PATIENCE: Duration = Duration::from_secs(10);
const STOP_POLL: Duration = Duration::from_millis(100);

pub(crate) fn no_match() -> Failure {
    Failure::error("no job matches")
}

/// Writes the files of the jobs that match.
pub(crate) async fn write_to(client: &Client, filters: &Filter, target: &mut Target) -> Result<(), Failure> {
    let read = async |job: Job| {
        let job = whole(client, job, true).await?;
        ResultFiles::of(client, &job, "").await.map(|files| (job, files))
    };
    let jobs = newest_jobs(client, filters).await?;
    if jobs.is_empty() {
        return Err(no_match());
    }
    // In groups, so that no request stays open during a long download.
    let mut groups = stream::iter(jobs).chunks(CONCURRENCY);
    while let Some(jobs) = groups.next().await {
        for (job, files) in stream::iter(jobs).map(read).buffered(CONCURRENCY).try_collect::<Vec<_>>().await?
        {
            target.add(client, &job, files).await?;
        }
    }
    Ok(())
}

/// The job with all of its result, which lists show only in part. With `follow`, after its end.
pub(crate) async fn whole(client: &Client, job: Job, follow: bool) -> Result<Job, Failure> {
    let first_run = job.first_run.clone();
    let job = if !job.has_ended() && follow {
        let ended = client.api.wait_for_end(parse_id(&job.id)?, None).await?;
        ended.map_or(job, |ended| Job::clone(&ended))
    } else if job.result.as_ref().is_some_and(|result| result.files.is_none()) {
        client.job(&job.id).await?
    } else {
        job
    };
    Ok(Job { first_run, ..job })
}

/// A job is cancelled at once, and what its program has saved follows. Waits for that, unless it is long overdue.
pub(crate) async fn stopped(client: &Client, mut job: Job) -> Result<Job, Failure> {
    let began = Instant::now();
    while job.is_stopping() {
        if began.elapsed() > STOP_PATIENCE {
            warn_of_late_result(&job.id);
            break;
        }
        tokio::time::sleep(STOP_POLL).await;
        job = client.job(&job.id).await?;
    }
    Ok(job)
}

pub(crate) fn warn_of_late_result(job: &str) {
    let text = format!("the node of job {} has not reported its end; files may follow", safe(job));
    warnings::warn(WarningCode::ResultMissing, text);
}
