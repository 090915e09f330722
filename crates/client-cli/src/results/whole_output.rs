//! Passes on everything that an ended job has printed, byte for byte, however slow the reader. The record has only the beginning and
//! the end of a long output; the node that ran the job keeps the rest for a while.

use std::time::Duration;

use api_types::{Job, ProblemKind};
use futures_util::StreamExt as _;
use http_service::{ApiError, ApiRequest};
use protocol::JobId;
use protocol::limits::STDERR_TAIL_BYTES;

use crate::requests::client::{self, Client};
use crate::terminal::exit::Failure;
use crate::terminal::output;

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
    // Nodes before 0.5.0 do not say whether there is any.
    if ended.result.as_ref().is_some_and(|result| result.has_stderr == Some(false)) {
        return Ok(());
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

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn standard_error_is_asked_for_unless_the_result_says_that_there_is_none() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = Client::new(vec![listener.local_addr().unwrap().to_string()], None, false).unwrap();
        let requests = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&requests);
        let node = axum::Router::new().fallback(async move || {
            counted.fetch_add(1, Ordering::Relaxed);
        });
        tokio::spawn(async move { axum::serve(listener, node).await });
        for (has_stderr, expected) in [(Some(false), 0), (Some(true), 1), (None, 1)] {
            let job = json!({"state": "succeeded", "result": {"output": "", "has_stderr": has_stderr}});
            print(&client, JobId(1), &serde_json::from_value(job).unwrap()).await.unwrap();
            assert_eq!(requests.swap(0, Ordering::Relaxed), expected, "{has_stderr:?}");
        }
    }
}
