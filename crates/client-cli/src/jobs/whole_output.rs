//! Passes on everything that an ended job has printed, byte for byte, however slow the reader. The record has only the beginning and
//! the end of a long output; the node that ran the job keeps the rest for a while.

use std::time::Duration;

use api_types::{Job, ProblemKind};
use futures_util::StreamExt as _;
use http_service::{ApiError, ApiRequest};
use protocol::JobId;
use protocol::limits::STDERR_TAIL_BYTES;

use crate::client::Client;
use crate::exit::Failure;
use crate::{client, output};

/// Pause before a broken transfer goes on.
const PAUSE: Duration = Duration::from_millis(200);
/// Transfers in a row that brought nothing, after which the output counts as lost.
const MAX_EMPTY_TRANSFERS: u32 = 50;

/// Prints both streams of an ended job.
pub(crate) async fn print(client: &Client, id: JobId, ended: &Job) -> Result<(), Failure> {
    if ended.result.as_ref().is_some_and(|result| result.truncated) {
        print_stream(client, id, "stdout", output::bytes).await?;
    } else {
        output::bytes(
            &ended.output().map_err(|cause| Failure::error(format!("reading the output: {cause}")))?,
        )?;
    }
    let path = format!("/api/v1/jobs/{id}/output?stream=stderr");
    let recorded = client.api.send(ApiRequest::get(&path)).await?.bytes().await;
    let recorded = recorded.map_err(|cause| Failure::error(format!("reading standard error: {cause}")))?;
    if recorded.len() < STDERR_TAIL_BYTES
        || print_stream(client, id, "stderr", output::error_bytes).await.is_err()
    {
        // Without the rest, the end of the messages is better than nothing.
        output::error_bytes(&recorded)?;
    }
    Ok(())
}

/// Prints a long stream. A transfer that breaks, because a node on its way is gone, goes on where it stopped.
async fn print_stream(
    client: &Client,
    id: JobId,
    stream: &str,
    print: fn(&[u8]) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let (mut printed, mut empty_transfers) = (0_u64, 0);
    loop {
        let path = format!("/api/v1/jobs/{id}/output?whole=1&stream={stream}&from={printed}");
        let request = ApiRequest::get(&path).without_timeout().with_patience(client::PATIENCE);
        let answer = client.api.send(request).await.map_err(|error| lost(id, &error))?;
        let before = printed;
        let mut chunks = answer.bytes_stream();
        loop {
            match chunks.next().await {
                Some(Ok(chunk)) => {
                    print(&chunk)?;
                    printed += chunk.len() as u64;
                }
                Some(Err(_)) => break,
                None => return Ok(()),
            }
        }
        empty_transfers = if printed > before { 0 } else { empty_transfers + 1 };
        if empty_transfers == MAX_EMPTY_TRANSFERS {
            let text = format!(
                "the output of job {id} breaks off after {printed} bytes; once more: understudy output {id}"
            );
            return Err(Failure::error(text));
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn lost(id: JobId, error: &ApiError) -> Failure {
    match error {
        // Nodes of earlier versions do not know the parameter.
        ApiError::Refused(problem)
            if problem.kind() == Some(ProblemKind::NotFound) || problem.is_invalid_request() =>
        {
            Failure::error(format!(
                "the whole output of job {id} is not kept, only its beginning and end (understudy output {id}). Let the command write \
             a file: understudy exec sh -c 'COMMAND > FILE'"
            ))
        }
        other => Failure::error(format!("reading the output: {other}")),
    }
}
