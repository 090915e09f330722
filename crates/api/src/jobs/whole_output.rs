//! `GET /jobs/{id}/output?whole=1`: all that an ended attempt has printed, from the node that ran it. The record of a job has only the
//! beginning and the end of a long output.

use std::io;

use axum::body::Body;
use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http_service::{Problem, ProblemKind};
use node::OutputFollower;
use protocol::limits::STDERR_TAIL_BYTES;
use protocol::{AttemptRef, AttemptState, JobId, Member, Outcome};

use crate::context::ApiContext;
use crate::http::peers;
use crate::http::response::Reply;
use crate::jobs::job::{FoundJob, decides};

/// The part of an output that a client wants.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WholeOutput {
    pub(crate) job: JobId,
    /// `None`: the attempt that decided.
    pub(crate) attempt: Option<u32>,
    pub(crate) is_stderr: bool,
    /// Bytes that the client already has.
    pub(crate) from: u64,
}

/// Answers with the output of a job. `found` is `None` if another node has forwarded the request.
pub(crate) async fn of_job(context: &ApiContext, found: Option<FoundJob>, wanted: WholeOutput) -> Reply {
    let Some(found) = found else {
        let own = wanted.attempt.and_then(|number| own(context, wanted, number));
        return own.ok_or_else(not_kept);
    };
    let job = &found.job;
    let number = wanted.attempt.or_else(|| {
        let deciding = job.attempts.iter().rev().find(|attempt| decides(job, attempt.number));
        deciding.or(job.attempts.last()).map(|attempt| attempt.number)
    });
    let attempt = job.attempts.iter().find(|attempt| Some(attempt.number) == number);
    if !job.state.is_terminal() || attempt.is_some_and(|attempt| attempt.state == AttemptState::Running) {
        let detail = "is for attempts that have ended; follow=1 sends the output of a running one";
        return Err(Problem::invalid("whole", detail));
    }
    let is_recorded = attempt.is_none_or(|attempt| decides(job, attempt.number));
    if let Some(recorded) =
        job.result.as_ref().filter(|_| is_recorded).and_then(|result| recorded(result, wanted))
    {
        return Ok(response(recorded.len() as u64, Body::from(recorded)));
    }
    let Some(attempt) = attempt else { return Err(not_kept()) };
    if let Some(answer) = own(context, wanted, attempt.number) {
        return Ok(answer);
    }
    match found.view.ledger.member(attempt.node).filter(|_| attempt.node != found.view.node) {
        Some(member) => from_peer(context, wanted, attempt.number, member).await,
        None => Err(not_kept()),
    }
}

/// What the record has, if it has all of it.
fn recorded(result: &Outcome, wanted: WholeOutput) -> Option<Bytes> {
    let (printed, is_whole) = match wanted.is_stderr {
        true => (&result.stderr, result.stderr.len() < STDERR_TAIL_BYTES),
        false => (&result.output, !result.truncated),
    };
    is_whole.then(|| printed.slice(printed.len().min(usize::try_from(wanted.from).unwrap_or(usize::MAX))..))
}

/// The output of an attempt that ran on this node.
fn own(context: &ApiContext, wanted: WholeOutput, number: u32) -> Option<Response> {
    let attempt = AttemptRef { job: wanted.job, attempt: number };
    let follower = context.node.handle.outputs.follow(attempt, wanted.is_stderr, wanted.from)?;
    let length = follower.total_bytes().saturating_sub(wanted.from);
    Some(response(length, Body::from_stream(pieces(follower))))
}

async fn from_peer(context: &ApiContext, wanted: WholeOutput, number: u32, member: &Member) -> Reply {
    let WholeOutput { job, is_stderr, from, .. } = wanted;
    let stream = if is_stderr { "stderr" } else { "stdout" };
    let path = format!("/api/v1/jobs/{job}/output?whole=1&stream={stream}&attempt={number}&from={from}");
    let answer = peers::follow(context, &member.http, &path).await?;
    match answer.content_length().filter(|_| answer.status().is_success()) {
        Some(length) => Ok(response(length, Body::from_stream(answer.bytes_stream()))),
        None => Err(not_kept()),
    }
}

/// The rest of a stream. Ends with an error, and so before its announced length, if a part of it was lost.
fn pieces(follower: OutputFollower) -> impl stream::Stream<Item = io::Result<Bytes>> {
    stream::unfold(Some(follower), async |follower| {
        let mut follower = follower?;
        let (_, piece) = follower.next().await?;
        if follower.has_gap() {
            return Some((Err(io::Error::from(io::ErrorKind::UnexpectedEof)), None));
        }
        Some((Ok(piece), Some(follower)))
    })
    .boxed()
}

fn response(length: u64, body: Body) -> Response {
    let headers = [
        (header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream")),
        (header::CONTENT_LENGTH, HeaderValue::from(length)),
    ];
    (headers, body).into_response()
}

fn not_kept() -> Problem {
    let detail = "the whole output of this attempt is not kept: its node keeps it for 10 minutes, if the job asks for it";
    Problem::new(ProblemKind::NotFound, detail)
}
