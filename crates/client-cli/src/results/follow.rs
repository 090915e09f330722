//! Prints the output of a job as a node sends it. A stream that is followed goes on when that node restarts or fails.
//!
//! A node announces a further attempt in both streams, unless it is asked for the raw bytes. Of two streams, only standard output is read
//! with these lines: a reader of it must see where the output of a failed attempt ends.

use std::time::Duration;

use api_types::{Job, PRINTED_BYTES_HEADER};
use futures_util::StreamExt as _;
use http_service::{ApiError, ApiRequest};
use protocol::JobId;

use crate::requests::client::{Client, PATIENCE};
use crate::terminal::exit::Failure;
use crate::terminal::output;

/// Pause before a broken stream goes on.
const PAUSE: Duration = Duration::from_millis(200);
/// The header with the whole length of a recorded output whose middle is missing.
const TRUNCATED_HEADER: &str = "x-understudy-truncated-from";

/// One stream of a job.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stream {
    pub(crate) job: JobId,
    pub(crate) is_stderr: bool,
    /// `None`: the last one.
    pub(crate) attempt: Option<u32>,
    /// Whether to wait for more until the job has ended.
    pub(crate) follows: bool,
    /// Of what is there already, only so many lines of the end.
    pub(crate) tail: Option<usize>,
}

/// What is kept of a stream now, and the offset at which it goes on.
struct SoFar {
    kept: Vec<u8>,
    offset: u64,
}

/// Prints a running job's output until the job has ended, with standard output and standard error kept apart.
pub(crate) async fn both_streams(client: &Client, job: JobId, tail: Option<usize>) -> Result<(), Failure> {
    crate::terminal::interrupt::waits_for(&[job]);
    let stream = |is_stderr| Stream { job, is_stderr, attempt: None, follows: true, tail };
    let printed = tokio::join!(
        stream(false).print(client, output::bytes),
        stream(true).print_as(client, output::error_bytes, true)
    );
    printed.0.and(printed.1)
}

impl Stream {
    pub(crate) async fn print(
        self,
        client: &Client,
        print: fn(&[u8]) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.print_as(client, print, false).await
    }

    /// `is_raw`: without the lines that announce further attempts.
    async fn print_as(
        self,
        client: &Client,
        print: fn(&[u8]) -> Result<(), Failure>,
        is_raw: bool,
    ) -> Result<(), Failure> {
        let Some(lines) = self.tail else {
            return self.print_from(client, print, is_raw, None).await.map(drop);
        };
        let before = self.so_far(client).await?;
        print(last_lines(&before.kept, lines))?;
        if !self.follows {
            return Ok(());
        }
        let end = self.print_from(client, print, is_raw, Some(before.offset)).await?;
        // The job may have ended between the two requests. Its result has no offsets in standard error, so the node has sent nothing.
        if self.is_stderr && end == before.offset && end > 0 {
            print(added_since(&before.kept, &self.so_far(client).await?.kept))?;
        }
        Ok(())
    }

    /// Prints the stream from the offset `printed` on. Returns the offset of its end.
    async fn print_from(
        self,
        client: &Client,
        print: fn(&[u8]) -> Result<(), Failure>,
        mut is_raw: bool,
        mut printed: Option<u64>,
    ) -> Result<u64, Failure> {
        loop {
            let path = self.path(printed, is_raw);
            let request = ApiRequest::get(&path).without_timeout();
            let request = if printed.is_some() { request.with_patience(PATIENCE) } else { request };
            let response = match client.api.send(request).await {
                // Nodes of earlier versions do not know the parameter.
                Err(ApiError::Refused(problem)) if is_raw && problem.is_invalid_request() => {
                    is_raw = false;
                    continue;
                }
                response => response?,
            };
            check_reached(&response)?;
            if let Some(total_bytes) = number_in(&response, TRUNCATED_HEADER) {
                output::print_notice(&format!("the middle of {total_bytes} bytes of output is missing"));
            }
            let (mut chunks, printed) = (response.bytes_stream(), printed.get_or_insert(0));
            let cause = loop {
                match chunks.next().await {
                    Some(Ok(chunk)) => {
                        print(&chunk)?;
                        *printed += chunk.len() as u64;
                    }
                    Some(Err(cause)) => break cause,
                    None => return Ok(*printed),
                }
            };
            if !self.can_go_on(client).await {
                return Err(Failure::error(format!("reading the output: {cause}")));
            }
        }
    }

    async fn so_far(self, client: &Client) -> Result<SoFar, Failure> {
        let path = Self { follows: false, ..self }.path(None, false);
        let response = client.api.send(ApiRequest::get(&path).without_timeout()).await?;
        check_reached(&response)?;
        let total_bytes =
            number_in(&response, PRINTED_BYTES_HEADER).or(number_in(&response, TRUNCATED_HEADER));
        let kept =
            response.bytes().await.map_err(|cause| Failure::error(format!("reading the output: {cause}")))?;
        // A node before 0.8.0 does not tell the length, so a long stream of it is repeated in part.
        Ok(SoFar { offset: total_bytes.unwrap_or(kept.len() as u64), kept: kept.into() })
    }

    fn path(self, from: Option<u64>, is_raw: bool) -> String {
        let mut query = vec![format!("stream={}", if self.is_stderr { "stderr" } else { "stdout" })];
        query.extend(self.attempt.map(|attempt| format!("attempt={attempt}")));
        query.extend(self.follows.then(|| "follow=1".to_string()));
        query.extend(is_raw.then(|| "raw=1".to_string()));
        query.extend(from.map(|from| format!("from={from}")));
        format!("/api/v1/jobs/{}/output?{}", self.job, query.join("&"))
    }

    /// Whether the printed bytes are an offset in one attempt. After a second attempt, they include the first one's.
    async fn can_go_on(self, client: &Client) -> bool {
        if !self.follows {
            return false;
        }
        tokio::time::sleep(PAUSE).await;
        let path = format!("/api/v1/jobs/{}", self.job);
        let job = client.api.json::<Job>(ApiRequest::get(&path).with_patience(PATIENCE)).await;
        job.is_ok_and(|job| self.attempt.is_some() || job.attempts.len() <= 1)
    }
}

fn check_reached(response: &reqwest::Response) -> Result<(), Failure> {
    if response.headers().contains_key("x-understudy-unreachable") {
        return Err(Failure::error("cannot read the output: the node that runs the job does not answer"));
    }
    Ok(())
}

fn number_in(response: &reqwest::Response, header: &str) -> Option<u64> {
    response.headers().get(header)?.to_str().ok()?.parse().ok()
}

/// What the `later` end of a stream has after its longest overlap with the `earlier` one.
fn added_since<'a>(earlier: &[u8], later: &'a [u8]) -> &'a [u8] {
    (0..earlier.len()).find_map(|start| later.strip_prefix(&earlier[start..])).unwrap_or(later)
}

/// The end of an output, as `tail -n` prints it.
pub(crate) fn last_lines(output: &[u8], lines: usize) -> &[u8] {
    let bytes: usize = output.split_inclusive(|byte| *byte == b'\n').rev().take(lines).map(<[u8]>::len).sum();
    &output[output.len() - bytes..]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_follows_the_overlap_is_added() {
        for (later, added) in [("1\n2\n", ""), ("1\n2\n3\n", "3\n"), ("2\n3\n", "3\n"), ("8\n9\n", "8\n9\n")]
        {
            assert_eq!(added_since(b"1\n2\n", later.as_bytes()), added.as_bytes());
        }
    }

    #[test]
    fn the_last_lines_are_those_of_tail() {
        for (output, lines, expected) in
            [("a\nb\nc\n", 2, "b\nc\n"), ("a\n\nc", 2, "\nc"), ("a\n", 9, "a\n"), ("a", 0, ""), ("", 1, "")]
        {
            assert_eq!(last_lines(output.as_bytes(), lines), expected.as_bytes());
        }
    }
}
