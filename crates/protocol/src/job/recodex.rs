//! Jobs and workers of ReCodEx. Its front ends request evaluations, and its workers register with headers. An
//! evaluation is a normal job of the class [`CLASS`]; its additional data is an extension of the job
//! ([`Evaluation`]).
//!
//! ```text
//!   eval, id, headers…, '', frames… ──▶ Evaluation + payload ──▶ JobSpec
//!   init, hwgroup, headers…, ''…    ──▶ Headers ──▶ a HeaderPool of the node's offer (workers of the same headers)
//!   done, id, OK|FAILED|INTERNAL_ERROR ──▶ Outcome
//! ```
//! Requests that concern the whole cluster and are not jobs (a freeze, a worker that reconnects to another node, a
//! pending call to the front end) are a [`RecodexCommand`]. They go through the log and are answered like a
//! submission.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::{String, ToString};
use alloc::vec;
use alloc::vec::Vec;
use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use crate::ids::{AttemptRef, Boot, JobId, NodeId};
use crate::job::JobSpec;
pub use crate::job::evaluation::Evaluation;
use crate::job::outcome::Outcome;
use crate::job::states::{AttemptEnd, FailureReason};
use crate::job_extensions::{JobExtensions, RetryRule};
use crate::limits::RECODEX_MESSAGE_BYTES;
use crate::submit;

/// The class of every evaluation.
pub const CLASS: &str = "recodex";
/// The label with the front end's id of a job.
pub const LABEL: &str = "recodex";
/// Exit code that represents `FAILED`: the job itself is faulty and is not tried again.
const BAD_JOB: i32 = 1;
/// Prefix of a pool's number when it is used in place of a class. No class contains a control character.
const POOL: char = '\u{1}';

/// Capabilities of a worker: each header with its values. The hardware group is the header `hwgroup`.
pub type Headers = BTreeMap<String, BTreeSet<String>>;

/// Creates the job of an evaluation. It has failed after a total of `max_failures` failures and lost workers.
#[must_use]
pub fn job(
    id: String,
    headers: Vec<(String, String)>,
    frames: &[Bytes],
    notify: bool,
    max_failures: u32,
) -> JobSpec {
    let mut payload = BytesMut::new();
    for (index, frame) in frames.iter().enumerate() {
        if index > 0 {
            payload.extend_from_slice(b"\n");
        }
        payload.extend_from_slice(frame);
    }
    // Lossless: a frame is far smaller than 4 GiB.
    let lengths = frames.iter().map(|frame| frame.len() as u32).collect();
    let labels = BTreeMap::from([(LABEL.to_string(), id.clone())]);
    let extensions = JobExtensions {
        retry: Some(RetryRule { on: vec![FailureReason::Exit], not_exit_codes: vec![BAD_JOB] }),
        recodex: Some(Evaluation { id, headers, frames: lengths, notify }.into()),
        ..JobExtensions::default()
    };
    JobSpec {
        payload: payload.freeze(),
        submitter: CLASS.to_string(),
        max_attempts: max_failures.max(1),
        max_lost: max_failures.max(1),
        retry_base_ms: 0,
        labels,
        extensions,
        ..submit::defaults(CLASS)
    }
}

/// Converts a worker's `done` message. `None` if the status is unknown.
#[must_use]
pub fn outcome(status: &str, message: &str) -> Option<Outcome> {
    let failed = |exit_code| {
        let failure = Outcome::failure(FailureReason::Exit, message.to_string());
        Some(Outcome { exit_code, ..failure })
    };
    match status {
        "OK" => {
            let output = Bytes::copy_from_slice(message.as_bytes());
            Some(Outcome { exit_code: Some(0), ..Outcome::success(output) })
        }
        "FAILED" => failed(Some(BAD_JOB)),
        "INTERNAL_ERROR" => failed(None),
        _ => None,
    }
}

/// Whether the job itself was faulty, so that it is not tried again.
#[must_use]
pub fn is_bad_job(outcome: &Outcome) -> bool {
    outcome.end != AttemptEnd::Success && outcome.exit_code == Some(BAD_JOB)
}

/// Whether a worker with these headers can run a job that requires `required`. Each required header must match one
/// value: `hwgroup` may list alternatives (`a|b`), `threads` is a minimum, and all others must be equal.
#[must_use]
pub fn matches_headers(required: &[(String, String)], available: &Headers) -> bool {
    required.iter().all(|(name, required_value)| {
        let Some(values) = available.get(name) else { return false };
        match name.as_str() {
            "hwgroup" => required_value.split('|').any(|one| values.contains(one)),
            "threads" => {
                let minimum = required_value.parse::<u64>();
                let is_enough = |value: &String| {
                    matches!((&minimum, value.parse::<u64>()), (Ok(minimum), Ok(value)) if value >= *minimum)
                };
                values.iter().any(is_enough)
            }
            _ => values.contains(required_value),
        }
    })
}

/// Workers of a node with equal headers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeaderPool {
    /// Number of workers, busy or not.
    pub workers: u32,
    /// The headers of each of them.
    pub headers: Headers,
}

/// The text that is used in place of a class to count the workers of a pool.
#[must_use]
pub fn pool_class(number: u32) -> String {
    alloc::format!("{POOL}{number}")
}

/// The number of the pool in such a text. `None` for a normal class.
#[must_use]
pub fn pool_number(class: &str) -> Option<u32> {
    class.strip_prefix(POOL)?.parse().ok()
}

/// A ReCodEx request that concerns the whole cluster. It goes through the log and is answered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecodexCommand {
    /// Stops or resumes the acceptance of evaluations. Always succeeds.
    Freeze {
        /// Whether acceptance is stopped.
        frozen: bool,
    },
    /// Reassigns an attempt whose worker connected to this node, coming from another node or from an earlier run of
    /// this one. Expects the attempt to have no result yet. A lost attempt becomes current again if no other one
    /// followed.
    Adopt {
        /// The attempt that the worker is running.
        attempt: AttemptRef,
        /// The node that the worker is connected to now.
        node: NodeId,
        /// The boot number of that node.
        boot: Boot,
    },
    /// Withdraws a submission without a known outcome. Its request number at the same gateway is recorded as refused.
    /// If the job was accepted already, it is cancelled without reporting that to its front end. Always succeeds.
    Withdraw {
        /// The request number of the submission. 0: it has been decided already.
        number: u64,
        /// The job of the submission.
        job: JobId,
    },
    /// Adds a pending call that reports an error of the backend to the front end.
    Notify {
        /// The text, at most [`RECODEX_MESSAGE_BYTES`].
        text: String,
    },
    /// A call has reached the front end. Expects it to be pending.
    Delivered {
        /// The number of the call ([`FrontEndCall::number`]).
        number: u64,
    },
}

/// A pending call to the front end, until [`RecodexCommand::Delivered`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FrontEndCall {
    /// Number assigned by the ledger, from 1.
    pub number: u64,
    /// The content.
    pub content: CallContent,
}

/// The content of a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CallContent {
    /// The end of a job.
    Status {
        /// The front end's id of the job.
        id: String,
        /// The reason of a failure. `None`: the job was successful.
        failed: Option<String>,
    },
    /// An error of the backend.
    Error {
        /// The text.
        message: String,
    },
}

/// Cuts a text for a front end to its maximum length, at a character boundary.
#[must_use]
pub fn truncate(text: &str) -> String {
    text::truncated(text, RECODEX_MESSAGE_BYTES).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers_of(headers: &[(&str, &str)]) -> Headers {
        let mut all = Headers::new();
        for (name, value) in headers {
            all.entry(name.to_string()).or_default().insert(value.to_string());
        }
        all
    }

    fn required_headers(headers: &[(&str, &str)]) -> Vec<(String, String)> {
        headers.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
    }

    #[test]
    fn every_header_must_fit_and_groups_and_threads_have_rules_of_their_own() {
        let worker = headers_of(&[
            ("hwgroup", "group1"),
            ("env", "c"),
            ("env", "python3"),
            ("threads", "8"),
            ("plain", "plain"),
        ]);
        let table: &[(&[(&str, &str)], bool)] = &[
            (&[], true),
            (&[("hwgroup", "group2|group1"), ("env", "c"), ("threads", "4")], true),
            (&[("env", "c"), ("env", "python3")], true),
            (&[("env", "c"), ("env", "rust")], false),
            (&[("hwgroup", "group2|group3")], false),
            (&[("hwgroup", "group")], false),
            (&[("threads", "8")], true),
            (&[("threads", "9")], false),
            (&[("threads", "abc")], false),
            (&[("threads", "")], false),
            (&[("env", "c|rust")], false),
            (&[("memory", "1")], false),
            (&[("plain", "plain")], true),
        ];
        for (wanted, is_fit) in table {
            assert_eq!(matches_headers(&required_headers(wanted), &worker), *is_fit, "{wanted:?}");
        }
        assert!(
            !matches_headers(&required_headers(&[("threads", "1")]), &headers_of(&[("threads", "many")])),
            "a worker with no number"
        );
    }

    #[test]
    fn frames_come_back_out_of_the_payload_as_they_were() {
        let table: &[&[&[u8]]] =
            &[&[], &[b""], &[b"http://f/a.zip", b"http://f/r.zip"], &[b"two\nlines", b"", b"\n", b"end"]];
        for frames in table {
            let frames: Vec<Bytes> = frames.iter().map(|frame| Bytes::from_static(frame)).collect();
            let spec = job("j".to_string(), Vec::new(), &frames, true, 3);
            let split =
                spec.extensions.recodex.as_ref().map(|evaluation| evaluation.frames_of(&spec.payload));
            assert_eq!(split, Some(frames));
        }
    }

    #[test]
    fn an_ended_job_is_tried_again_after_an_internal_error_alone() {
        let rule = job("j".to_string(), Vec::new(), &[], true, 3).extensions.retry.expect("it has a rule");
        let [bad, internal] =
            ["FAILED", "INTERNAL_ERROR"].map(|status| outcome(status, "why").expect("known"));
        assert!(
            !rule.covers(FailureReason::Exit, bad.exit_code)
                && rule.covers(FailureReason::Exit, internal.exit_code)
        );
        assert!(is_bad_job(&bad) && !is_bad_job(&internal));
        assert_eq!(outcome("OK", "").map(|good| good.end), Some(AttemptEnd::Success));
        assert_eq!(outcome("PERHAPS", ""), None);
    }

    #[test]
    fn a_pool_is_no_class_and_a_long_text_is_cut_at_a_character() {
        assert_eq!(pool_number(&pool_class(17)), Some(17));
        assert!(submit::raw(&pool_class(17), Bytes::new()).is_err(), "nobody submits to a pool");
        assert_eq!((pool_number("17"), pool_number("recodex")), (None, None));
        let long = "ü".repeat(RECODEX_MESSAGE_BYTES);
        assert!(truncate(&long).len() <= RECODEX_MESSAGE_BYTES && long.starts_with(&truncate(&long)));
        assert_eq!(truncate("short"), "short");
    }
}
