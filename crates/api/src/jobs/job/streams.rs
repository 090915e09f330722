//! `GET /jobs/{id}/streams`: standard output and standard error of one attempt in their order. The result of a job has them of the
//! attempt that decided; of any other attempt only its node has them.

use api_types::{StreamPart, Streams};
use axum::http::header;
use axum::response::IntoResponse as _;
use http_service::{Problem, ProblemKind};
use node::CapturedOutput;
use protocol::limits::{OUTPUT_HEAD_BYTES, STDERR_TAIL_BYTES};
use protocol::{AttemptRef, Member};

use super::{decides, named};
use crate::context::ApiContext;
use crate::http::call::Call;
use crate::http::response::Reply;
use crate::http::{peers, response};
use crate::limits::{STREAMS_ANSWER_BYTES, STREAMS_PATIENCE};

pub(crate) async fn get(context: ApiContext, call: Call) -> Reply {
    let wanted = call.number("attempt")?.map(|number| number as u32);
    if let Some(attempt) = wanted.filter(|_| peers::is_forwarded(call.headers())) {
        return own(&context, AttemptRef { job: call.id()?, attempt });
    }
    let found = named(&context, &call).await?;
    let job = &found.job;
    let deciding = job.attempts.iter().rev().find(|attempt| attempt.state.name() == job.state.name());
    let attempt = match wanted {
        Some(number) => {
            let attempt = job.attempts.iter().find(|attempt| attempt.number == number);
            Some(attempt.ok_or_else(|| Problem::new(ProblemKind::NotFound, "the job has no such attempt"))?)
        }
        None => deciding.filter(|_| job.result.is_some()).or(job.attempts.last()),
    };
    // A job without attempts can have the result of an earlier one.
    let recorded = job.result.as_deref().filter(|_| attempt.is_none_or(|one| decides(job, one.number)));
    let response = match (attempt, recorded) {
        (Some(attempt), None) => {
            let wanted = AttemptRef { job: job.id, attempt: attempt.number };
            match found.view.ledger.member(attempt.node).filter(|_| attempt.node != found.view.node) {
                Some(member) => from_peer(&context, member, wanted).await?,
                None => own(&context, wanted)?,
            }
        }
        (attempt, recorded) => {
            let output = recorded.map(CapturedOutput::from).unwrap_or_default();
            response::json(&streams(attempt.map(|attempt| attempt.number), &output))
        }
    };
    Ok(found.answer(response))
}

pub(super) fn not_kept() -> Problem {
    Problem::new(ProblemKind::NotFound, "the output of this attempt was not kept")
}

fn own(context: &ApiContext, attempt: AttemptRef) -> Reply {
    let output = context.node.handle.outputs.read(attempt).ok_or_else(not_kept)?;
    Ok(response::json(&streams(Some(attempt.attempt), &output)))
}

async fn from_peer(context: &ApiContext, member: &Member, AttemptRef { job, attempt }: AttemptRef) -> Reply {
    let path = format!("/api/v1/jobs/{job}/streams?attempt={attempt}");
    let ask = async {
        let answer = peers::follow(context, &member.http, &path).await.ok()?;
        match answer.status().as_u16() {
            200 => http_service::read_body(answer, STREAMS_ANSWER_BYTES).await.ok()?.map(Ok),
            404 => Some(Err(not_kept())),
            _ => None,
        }
    };
    let Ok(Some(body)) = tokio::time::timeout(STREAMS_PATIENCE, ask).await else {
        let detail = format!("only {} can have the output of this attempt, and does not answer", member.name);
        return Err(Problem::new(ProblemKind::OutcomeUnknown, detail));
    };
    Ok(([(header::CONTENT_TYPE, "application/json")], body?).into_response())
}

fn streams(attempt: Option<u32>, captured: &CapturedOutput) -> Streams {
    let part = |(stream, bytes): (&str, &[u8])| StreamPart {
        stream: stream.into(),
        text: String::from_utf8_lossy(bytes).into_owned(),
    };
    Streams {
        attempt,
        ordered: !captured.stderr_runs.is_empty() || captured.output.is_empty() || captured.stderr.is_empty(),
        output_bytes: captured.output_bytes,
        truncated: captured.truncated,
        stderr_truncated: captured.stderr.len() >= STDERR_TAIL_BYTES,
        parts: in_order(captured).into_iter().filter(|(_, bytes)| !bytes.is_empty()).map(part).collect(),
    }
}

/// Cuts both streams into parts of whole lines. A line stands where it began.
fn in_order(captured: &CapturedOutput) -> Vec<(&'static str, &[u8])> {
    let (output, stderr) = (&captured.output[..], &captured.stderr[..]);
    let (mut parts, mut output_from, mut stderr_from, mut printed_bytes) = (Vec::new(), 0, 0, 0_u64);
    let mut later_bytes = captured.stderr_runs.iter().map(|run| run.bytes).fold(0, u64::saturating_add);
    for run in &captured.stderr_runs {
        printed_bytes = printed_bytes.saturating_add(run.after_output_bytes);
        later_bytes = later_bytes.saturating_sub(run.bytes);
        let run_end = (stderr.len() as u64).saturating_sub(later_bytes) as usize;
        if run_end <= stderr_from {
            continue;
        }
        let output_to = line_end(output, kept_offset(captured, printed_bytes).max(output_from));
        let stderr_to = line_end(stderr, run_end);
        parts.push(("stdout", &output[output_from..output_to]));
        parts.push(("stderr", &stderr[stderr_from..stderr_to]));
        (output_from, stderr_from) = (output_to, stderr_to);
    }
    parts.extend([("stdout", &output[output_from..]), ("stderr", &stderr[stderr_from..])]);
    parts
}

/// Where a byte of the whole standard output is in its kept part. One of the missing middle is at the end of the first part.
fn kept_offset(captured: &CapturedOutput, offset: u64) -> usize {
    let (kept_bytes, head_bytes) = (captured.output.len() as u64, OUTPUT_HEAD_BYTES as u64);
    let in_tail = kept_bytes.saturating_sub(captured.output_bytes.saturating_sub(offset)).max(head_bytes);
    (if captured.truncated && offset > head_bytes { in_tail } else { offset }).min(kept_bytes) as usize
}

/// The end of the line that has begun before `at`.
fn line_end(text: &[u8], at: usize) -> usize {
    let Some(last) = at.checked_sub(1) else { return 0 };
    text[last..].iter().position(|byte| *byte == b'\n').map_or(text.len(), |distance| at + distance)
}

#[cfg(test)]
mod tests {
    use protocol::StderrRun;

    use super::*;

    fn captured(output: &str, stderr: &str, runs: &[(u64, u64)]) -> CapturedOutput {
        let run = |&(after_output_bytes, bytes)| StderrRun { after_output_bytes, bytes };
        CapturedOutput {
            output: output.to_owned().into(),
            output_bytes: output.len() as u64,
            truncated: false,
            stderr: stderr.to_owned().into(),
            stderr_runs: runs.iter().map(run).collect(),
        }
    }

    fn text(captured: &CapturedOutput) -> String {
        streams(None, captured).parts.into_iter().map(|part| part.text).collect::<Vec<_>>().join("|")
    }

    #[test]
    fn lines_are_whole_and_stand_where_they_began() {
        assert_eq!(text(&captured("a\nb\nc", "X\nY\n", &[(0, 2), (4, 2)])), "X\n|a\nb\n|Y\n|c");
        assert_eq!(text(&captured("copy… ok\nb\n", "XY\n", &[(2, 1), (11, 2)])), "copy… ok\n|XY\n|b\n");
    }

    #[test]
    fn without_a_recorded_order_standard_output_comes_first() {
        let unordered = captured("a\n", "X\n", &[]);
        assert_eq!((text(&unordered).as_str(), streams(None, &unordered).ordered), ("a\n|X\n", false));
        assert!(streams(None, &captured("", "X\n", &[])).ordered);
    }

    #[test]
    fn runs_are_counted_from_the_end_of_what_is_kept() {
        assert_eq!(text(&captured("a\nb\n", "X\nY\n", &[(2, 900), (2, 2)])), "a\n|X\n|b\n|Y\n");
        assert_eq!(text(&captured("a\nb\n", "X\nY\n", &[(2, 2)])), "a\n|X\nY\n|b\n");
        let head = "h".repeat(OUTPUT_HEAD_BYTES);
        let (gap, total) = (OUTPUT_HEAD_BYTES as u64 + 50, OUTPUT_HEAD_BYTES as u64 + 1_000);
        let cut = captured(&format!("{head}\na\nb\n"), "X\nY\n", &[(gap, 2), (total - 2 - gap, 2)]);
        let cut = CapturedOutput { output_bytes: total, truncated: true, ..cut };
        assert_eq!(&text(&cut)[OUTPUT_HEAD_BYTES..], "\n|X\n|a\n|Y\n|b\n");
    }
}
