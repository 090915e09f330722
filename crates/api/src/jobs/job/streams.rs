//! `GET /jobs/{id}/streams`: standard output and standard error of one attempt in their order.

use api_types::{StreamPart, Streams};
use node::CapturedOutput;
use protocol::limits::{OUTPUT_HEAD_BYTES, STDERR_TAIL_BYTES};

use super::attempt_output;
use crate::context::ApiContext;
use crate::http::call::Call;
use crate::http::response::{self, Reply};

pub(crate) async fn get(context: ApiContext, call: Call) -> Reply {
    let answer = async |attempt, output| Ok(response::json(&streams(attempt, &output)));
    attempt_output::answer(&context, &call, "streams?", answer).await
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
