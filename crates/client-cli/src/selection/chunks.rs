//! Finds chunks: jobs that run several items.

use api_types::Job;
use http_service::ApiError;
use protocol::JobId;

use crate::requests::client::Client;
use crate::requests::routes::JOBS;
use crate::terminal::exit::Failure;

/// The job as a list shows it.
pub(crate) async fn listed(client: &Client, id: JobId) -> Result<Option<Job>, Failure> {
    newest(client, &format!("{JOBS}?id={id}")).await
}

pub(crate) fn is_chunk(job: Option<Job>) -> bool {
    job.is_some_and(|job| job.chunk_size().is_some())
}

/// Whether this is the id of a batch of chunks. The id of its first job follows its own.
pub(crate) async fn is_chunked(client: &Client, batch: JobId) -> Result<bool, Failure> {
    let first = listed(client, JobId(batch.0.wrapping_add(1))).await?;
    Ok(is_chunk(first.filter(|job| job.batch == Some(batch.to_string()))))
}

/// The first job of a list.
pub(super) async fn newest(client: &Client, path: &str) -> Result<Option<Job>, Failure> {
    match client.first_job(path).await {
        // A node that does not know a filter has no chunks, and the command's own request reports an invalid one.
        Err(ApiError::Refused(problem)) if problem.is_invalid_request() => Ok(None),
        first => Ok(first?),
    }
}
