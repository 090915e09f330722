//! Finds chunks: jobs that run several items.

use api_types::Job;
use http_service::ApiError;
use protocol::JobId;

use crate::requests::client::Client;
use crate::terminal::exit::Failure;

/// The job as a list shows it, if this is the id of a chunk.
pub(crate) async fn find(client: &Client, id: JobId) -> Result<Option<Job>, Failure> {
    newest(client, &format!("/api/v1/jobs?id={id}")).await
}

/// Whether this is the id of a batch of chunks. The id of its first job follows its own.
pub(crate) async fn is_chunked(client: &Client, batch: JobId) -> Result<bool, Failure> {
    let first = find(client, JobId(batch.0.wrapping_add(1))).await?;
    Ok(first.is_some_and(|job| job.batch == Some(batch.to_string())))
}

/// The first job of a list, if it is a chunk.
pub(crate) async fn newest(client: &Client, path: &str) -> Result<Option<Job>, Failure> {
    let mut found = None;
    let take = |job: Job| {
        found = job.chunk_size().map(|_| job);
        true
    };
    match client.scan(path, 1, take).await {
        // A node that does not know a filter has no chunks, and the command's own request reports an invalid one.
        Err(ApiError::Refused(problem)) if problem.is_invalid_request() => Ok(None),
        scanned => Ok(scanned.map(|_| found)?),
    }
}
