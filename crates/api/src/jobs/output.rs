//! `GET /jobs/{id}/output?follow=1`: sends what a job prints while it runs, from any node.
//!
//! ```text
//!   read the job ─┬─ an attempt runs here ───────▶ its captured output ───┐ until the attempt has ended,
//!        ▲        ├─ an attempt runs elsewhere ──▶ that node, over HTTP ──┤ then read the job again
//!        │        ├─ no attempt runs ────────────▶ wait for an event ─────┤
//!        │        └─ the job has ended ─▶ send the rest of its result     │
//!        └────────────────────────────────────────────────────────────────┘
//! ```
//! Output is sent from one attempt at a time. A line announces each further attempt: `::attempt 2 on NODE; attempt 1 is lost`.
//! Attempts that were given back before the first one that starts need none.
//! The program never waits for a client. A client that reads too slowly misses the middle, which long recorded outputs lack too.

use std::io;
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderValue, header};
use axum::response::IntoResponse;
use bytes::Bytes;
use http_service::{Problem, ProblemKind};
use node::{NodeEvent, NodeView, OutputFollower, json};
use protocol::limits::OUTPUT_HEAD_BYTES;
use protocol::{Attempt, AttemptRef, AttemptState, Job, JobId, LossCause, Member, Outcome};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{OwnedSemaphorePermit, broadcast, watch};
use tokio::time::{Instant, sleep_until};

use super::job::decides;
use super::loss_causes;
use crate::context::ApiContext;
use crate::http::peers;
use crate::http::response::Reply;
use crate::limits::{FOLLOW_LIMIT, FOLLOW_REST, FOLLOW_RETRY_PAUSE};

/// What a client wants to follow.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OutputQuery {
    pub(crate) job: JobId,
    pub(crate) is_stderr: bool,
    /// Follow only this attempt. `None`: the latest one, and those after it.
    pub(crate) attempt: Option<u32>,
    /// Bytes of that attempt that the client already has.
    pub(crate) from: u64,
    /// Whether another node forwarded the request, to read an attempt that runs here.
    pub(crate) is_forwarded: bool,
    /// Only what one attempt prints while it runs: the stream ends with the job, or before the output of another attempt.
    pub(crate) is_exact: bool,
    /// No line announces further attempts.
    pub(crate) is_raw: bool,
}

/// Takes one of the streams that may be open.
pub(crate) fn permit(context: &ApiContext) -> Result<OwnedSemaphorePermit, Problem> {
    context
        .state
        .streams
        .clone()
        .try_acquire_owned()
        .map_err(|_| Problem::new(ProblemKind::Full, "too many streams are open already"))
}

/// Answers with the output stream.
pub(crate) fn answer(context: ApiContext, query: OutputQuery) -> Reply {
    let permit = permit(&context)?;
    let reader = OutputReader::new(context, query, permit);
    let chunks = futures_util::stream::unfold(reader, |mut reader| async move {
        let context = reader.context.clone();
        let chunk = tokio::select! {
            () = context.until_stopped() => None,
            chunk = reader.next() => chunk,
        };
        // A stream that ended in order would look complete.
        let is_cut = std::mem::take(&mut reader.is_cut) && !context.is_stopped();
        let cut = is_cut.then(|| Err(io::Error::other("the node does not answer")));
        chunk.map(Ok).or(cut).map(|chunk| (chunk, reader))
    });
    let content_type = HeaderValue::from_static("application/octet-stream");
    let mut response = ([(header::CONTENT_TYPE, content_type)], Body::from_stream(chunks)).into_response();
    response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    Ok(response)
}

/// The output stream of one client.
pub(crate) struct OutputReader {
    context: ApiContext,
    query: OutputQuery,
    events: broadcast::Receiver<NodeEvent>,
    /// Changes when an attempt starts on this node.
    started: watch::Receiver<u64>,
    source: OutputSource,
    /// Number of the attempt that is read; 0 before the first one.
    attempt: u32,
    /// Number of bytes of this attempt that were read.
    sent: u64,
    /// Whether this attempt's output was read to its end.
    is_over: bool,
    /// Whether an attempt was announced.
    has_announced: bool,
    /// Whether the last bytes sent do not end with a newline.
    line_open: bool,
    /// Whether the stream has ended because the node gave no view, as while it restarts.
    is_cut: bool,
    _permit: OwnedSemaphorePermit,
    _ledger: Option<node::LedgerGuard>,
}

/// Source of the next bytes.
enum OutputSource {
    /// Unknown until the job is read.
    Unknown,
    /// An attempt on this node.
    Own(OutputFollower),
    /// An attempt on another node. The time is set once the attempt has ended: until then the rest of its output is awaited.
    Peer(reqwest::Response, Option<Instant>),
    /// The stream has ended.
    End,
}

/// The next step, after the job was read.
enum ReadStep {
    Announce(Bytes),
    Read(OutputSource),
    /// Wait for an event. A time limit is set if another node did not answer.
    Wait(Option<Duration>),
    End(Bytes),
}

impl OutputReader {
    pub(crate) fn new(context: ApiContext, query: OutputQuery, permit: OwnedSemaphorePermit) -> Self {
        Self {
            // Subscribes before reading the job, so that no event is missed in between.
            events: context.events(),
            started: context.node.handle.outputs.started(),
            _ledger: (!query.is_forwarded).then(|| context.node.handle.routing.keep_ledger()),
            context,
            query,
            source: OutputSource::Unknown,
            attempt: query.attempt.unwrap_or(0),
            sent: query.from,
            is_over: false,
            has_announced: false,
            line_open: false,
            is_cut: false,
            _permit: permit,
        }
    }

    /// The attempt that was read last.
    pub(crate) fn attempt(&self) -> u32 {
        self.attempt
    }

    /// Returns the next bytes, or `None` at the end of the stream.
    pub(crate) async fn next(&mut self) -> Option<Bytes> {
        loop {
            let chunk = match &mut self.source {
                OutputSource::Unknown => match self.next_step().await? {
                    ReadStep::Announce(line) => return Some(line),
                    ReadStep::Read(source) => {
                        self.source = source;
                        continue;
                    }
                    ReadStep::Wait(most) => {
                        self.wait_for_change(most).await?;
                        continue;
                    }
                    ReadStep::End(rest) => {
                        self.source = OutputSource::End;
                        Some(rest)
                    }
                },
                OutputSource::Own(follower) => match follower.next().await {
                    Some((upto, chunk)) => {
                        self.sent = upto;
                        self.line_open = !chunk.ends_with(b"\n");
                        return Some(chunk);
                    }
                    None => None,
                },
                OutputSource::Peer(..) => match self.next_from_peer().await {
                    Some(chunk) => Some(chunk),
                    None => continue,
                },
                OutputSource::End => return None,
            };
            match chunk {
                Some(chunk) if chunk.is_empty() => {}
                Some(chunk) => {
                    self.sent += chunk.len() as u64;
                    self.line_open = !chunk.ends_with(b"\n");
                    return Some(chunk);
                }
                None => (self.source, self.is_over) = (OutputSource::Unknown, true),
            }
        }
    }

    /// Returns the next bytes from another node. `None`: there are none yet, or `source` has changed.
    async fn next_from_peer(&mut self) -> Option<Bytes> {
        let OutputSource::Peer(answer, deadline) = &mut self.source else { return None };
        let latest = Instant::now() + FOLLOW_LIMIT;
        let received = tokio::select! {
            biased;
            chunk = answer.chunk() => Some(chunk),
            () = sleep_until(deadline.unwrap_or(latest)) => Some(Ok(None)),
            job = next_job_event(&mut self.events, self.query.job), if deadline.is_none() => {
                let has_ended = job.is_none_or(|job| !is_running(&job, self.attempt));
                if has_ended {
                    *deadline = Some(Instant::now() + FOLLOW_REST);
                }
                None
            }
        };
        match received? {
            Ok(Some(chunk)) => return Some(chunk),
            Ok(None) => self.is_over = true,
            // The node or the connection failed. The job shows how to continue.
            Err(_) => {}
        }
        self.source = OutputSource::Unknown;
        None
    }

    /// Reads the job and decides on the next step. Returns `None` if the stream must end.
    async fn next_step(&mut self) -> Option<ReadStep> {
        let view = self.context.view().await.inspect_err(|_| self.is_cut = true).ok()?;
        let outputs = self.context.node.handle.outputs.clone();
        if self.query.is_forwarded {
            let attempt_ref = AttemptRef { job: self.query.job, attempt: self.attempt };
            if let Some(follower) =
                outputs.follow(attempt_ref, self.query.is_stderr, self.sent).filter(|_| !self.is_over)
            {
                return Some(ReadStep::Read(OutputSource::Own(follower)));
            }
            if self.context.node.handle.routing.forwards() {
                // The node that asks knows whether the attempt is still to begin, and closes the stream otherwise.
                return Some(if self.is_over { ReadStep::End(Bytes::new()) } else { ReadStep::Wait(None) });
            }
        }
        let Some(job) = self.context.job(&view, self.query.job).await.ok()? else {
            // The node that forwarded the request may be ahead of this one.
            return self.query.is_forwarded.then_some(ReadStep::Wait(None));
        };
        if job.state.is_terminal() && !self.query.is_forwarded {
            return if self.query.is_exact { None } else { Some(self.remaining_output(&job, &view).await) };
        }
        let wanted = match self.query.attempt {
            Some(number) => job.attempts.iter().find(|attempt| attempt.number == number),
            None => job.attempts.last(),
        };
        let Some(attempt) = wanted else { return Some(ReadStep::Wait(None)) };
        if self.query.is_exact && self.sent > 0 && self.attempt != attempt.number {
            return None;
        }
        if let Some(line) = self.switch_attempt(&job, attempt, &view).await {
            return Some(ReadStep::Announce(line));
        }
        if attempt.state != AttemptState::Running {
            return Some(end_or_wait(self.query.attempt.is_some()));
        }
        if self.is_over {
            return Some(end_or_wait(self.query.is_forwarded));
        }
        let attempt_ref = AttemptRef { job: job.id, attempt: attempt.number };
        if attempt.node == view.node {
            let follower = outputs.follow(attempt_ref, self.query.is_stderr, self.sent);
            return Some(
                follower.map_or(ReadStep::Wait(None), |follower| ReadStep::Read(OutputSource::Own(follower))),
            );
        }
        if self.query.is_forwarded {
            return Some(ReadStep::End(Bytes::new()));
        }
        let Some(member) = view.ledger.member(attempt.node).cloned() else {
            return Some(ReadStep::Wait(None));
        };
        Some(match self.request_output(&member).await {
            Some(answer) => ReadStep::Read(OutputSource::Peer(answer, None)),
            None => ReadStep::Wait(Some(FOLLOW_RETRY_PAUSE)),
        })
    }

    /// Switches to `attempt`. Returns the line that announces it, if it needs one.
    async fn switch_attempt(&mut self, job: &Job, attempt: &Attempt, view: &NodeView) -> Option<Bytes> {
        if self.attempt == attempt.number {
            return None;
        }
        let previous = std::mem::replace(&mut self.attempt, attempt.number);
        if previous == 0 {
            // What the client has already is of the first attempt that is read.
            return None;
        }
        (self.sent, self.is_over) = (0, false);
        if self.query.is_raw {
            return None;
        }
        let earlier = job.attempts.iter().find(|earlier| earlier.number == previous)?;
        let losses = loss_causes::of(&self.context, job, view).await;
        let has_started = losses.get(&previous).is_none_or(|loss| loss.cause != LossCause::NotStarted);
        if !has_started && !self.has_announced {
            return None;
        }
        self.has_announced = true;
        let newline = if std::mem::take(&mut self.line_open) { "\n" } else { "" };
        let node = json::node_name(&view.ledger, attempt.node);
        let state = if has_started { earlier.state.name() } else { "not started" };
        Some(Bytes::from(format!(
            "{newline}::attempt {} on {node}; attempt {previous} is {state}\n",
            attempt.number
        )))
    }

    /// Returns the part of an ended job's result that was not sent yet.
    async fn remaining_output(&mut self, job: &Job, view: &NodeView) -> ReadStep {
        if let Some(outcome) =
            job.result.as_ref().filter(|_| self.query.attempt.is_none() && job.answered_by().is_some())
        {
            return ReadStep::End(rest(outcome, self.query.is_stderr, self.sent));
        }
        let decisive = job.attempts.iter().find(|attempt| decides(job, attempt.number));
        let (Some(outcome), Some(decisive)) = (&job.result, decisive) else {
            return ReadStep::End(Bytes::new());
        };
        if self.query.attempt.is_some_and(|wanted| wanted != decisive.number) {
            return ReadStep::End(Bytes::new());
        }
        match self.switch_attempt(job, decisive, view).await {
            Some(line) => ReadStep::Announce(line),
            None => ReadStep::End(rest(outcome, self.query.is_stderr, self.sent)),
        }
    }

    async fn request_output(&self, member: &Member) -> Option<reqwest::Response> {
        let stream = if self.query.is_stderr { "stderr" } else { "stdout" };
        let (job, attempt, from) = (self.query.job, self.attempt, self.sent);
        let path =
            format!("/api/v1/jobs/{job}/output?follow=1&stream={stream}&attempt={attempt}&from={from}");
        let answer = peers::follow(&self.context, &member.http, &path).await.ok()?;
        answer.status().is_success().then_some(answer)
    }

    /// Waits for an event of the job, a new attempt on this node, or the time limit. Returns `None` if the node is exiting.
    async fn wait_for_change(&mut self, limit: Option<Duration>) -> Option<()> {
        let deadline = Instant::now() + limit.unwrap_or(FOLLOW_LIMIT);
        tokio::select! {
            _ = next_job_event(&mut self.events, self.query.job) => Some(()),
            started = self.started.changed() => started.ok(),
            () = sleep_until(deadline) => Some(()),
        }
    }
}

/// Waits for the next event of a job and returns the job. Returns `None` if events were missed and the job must be read again.
async fn next_job_event(
    events: &mut broadcast::Receiver<NodeEvent>,
    id: JobId,
) -> Option<std::sync::Arc<Job>> {
    loop {
        match events.recv().await {
            Ok(NodeEvent::Job { job, .. }) if job.id == id => return Some(job),
            Ok(NodeEvent::Restored) | Err(RecvError::Lagged(_)) => return None,
            Ok(_) => {}
            // The process is exiting, and this stream ends with it.
            Err(RecvError::Closed) => std::future::pending().await,
        }
    }
}

fn end_or_wait(is_end: bool) -> ReadStep {
    if is_end { ReadStep::End(Bytes::new()) } else { ReadStep::Wait(None) }
}

fn is_running(job: &Job, attempt: u32) -> bool {
    job.current().is_some_and(|current| current.number == attempt)
}

/// Returns the part of a recorded output that follows the first `sent` bytes of the complete output.
fn rest(outcome: &Outcome, is_stderr: bool, sent: u64) -> Bytes {
    if is_stderr {
        // Only the end of standard error is recorded, and its full length is unknown.
        return if sent == 0 { outcome.stderr.clone() } else { Bytes::new() };
    }
    let output = &outcome.output;
    let head = if outcome.truncated { OUTPUT_HEAD_BYTES.min(output.len()) } else { output.len() };
    if sent < head as u64 {
        return output.slice(sent as usize..);
    }
    let tail_at = outcome.output_bytes.saturating_sub((output.len() - head) as u64);
    let skip = sent.saturating_sub(tail_at).min((output.len() - head) as u64);
    output.slice(head + skip as usize..)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_not_sent_of_a_recorded_output_is_its_rest_also_where_the_middle_is_missing() {
        let whole = Outcome::success(Bytes::from_static(b"0123456789"));
        for (sent, expected) in [(0, "0123456789"), (4, "456789"), (10, ""), (99, "")] {
            assert_eq!(rest(&whole, false, sent), expected.as_bytes());
        }
        let head = vec![b'h'; OUTPUT_HEAD_BYTES];
        let output = [&head[..], b"tail"].concat();
        let true_bytes = OUTPUT_HEAD_BYTES as u64 + 1_000;
        let cut = Outcome { output_bytes: true_bytes, truncated: true, ..Outcome::success(output.into()) };
        assert_eq!(rest(&cut, false, 10).len(), OUTPUT_HEAD_BYTES - 10 + 4);
        for (sent, expected) in [
            (OUTPUT_HEAD_BYTES as u64, "tail"),
            (true_bytes - 4, "tail"),
            (true_bytes - 1, "l"),
            (true_bytes, ""),
        ] {
            assert_eq!(rest(&cut, false, sent), expected.as_bytes(), "{sent}");
        }
    }
}
