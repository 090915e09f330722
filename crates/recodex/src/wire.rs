//! Messages of the ReCodEx protocol in both directions: frames with plain text, without an empty frame in front.
//! Unknown messages have their own variants, so an invalid message has no effect on other peers.

use bytes::Bytes;

use protocol::limits::{HEADERS_BYTES, PAYLOAD_BYTES, RECODEX_HEADERS, RECODEX_ID_BYTES};
use protocol::recodex::{Headers, truncate};

/// A message of a worker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecodexWorkerMessage {
    /// The worker is connected.
    Init {
        /// Its headers.
        headers: Headers,
        /// Its description for display; may be empty.
        description: String,
        /// The job that it is running, if any.
        current_job: Option<String>,
    },
    /// The worker is still connected.
    Ping,
    /// Progress of a job.
    Progress {
        /// The job.
        id: String,
        /// The frames for the monitor after the id: a state, or `TASK`, a task and its state.
        states: Vec<Bytes>,
    },
    /// The worker has finished a job.
    Done {
        /// The job.
        id: String,
        /// `OK`, `FAILED` or `INTERNAL_ERROR`.
        status: String,
        /// The reason.
        message: String,
    },
    /// An unknown message. It still shows that the worker is connected.
    Nothing,
}

/// A message of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FrontEndMessage {
    /// A new job.
    Eval(EvaluationRequest),
    /// An invalid job, and the reason. It is still acknowledged as received.
    InvalidEval(EvaluationError),
    /// A request for the broker's statistics.
    Stats,
    /// Stop or resume the acceptance of jobs.
    Freeze(bool),
    /// An unknown message.
    Nothing,
}

/// A job from a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EvaluationRequest {
    /// The client's id of the job.
    pub(crate) id: String,
    /// Required headers of the worker. Headers that begin with `meta.` are left out.
    pub(crate) headers: Vec<(String, String)>,
    /// The frames for the worker after the id.
    pub(crate) frames: Vec<Bytes>,
}

/// Why a job cannot be accepted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EvaluationError {
    /// The id is missing, or the empty frame after the headers. (In these cases the original ReCodEx broker ends or
    /// stops answering.)
    #[error("an eval needs an id, and an empty frame behind its headers")]
    Incomplete,
    /// It exceeds a limit.
    #[error("{0}")]
    TooMuch(String),
}

/// Parses a message of a worker.
pub(crate) fn parse_worker_message(frames: &[Bytes]) -> RecodexWorkerMessage {
    let Some((word, rest)) = frames.split_first() else { return RecodexWorkerMessage::Nothing };
    match (&word[..], rest) {
        (b"init", [group, rest @ ..]) => init(group, rest),
        (b"ping", _) => RecodexWorkerMessage::Ping,
        (b"progress", [id, states @ ..]) if !states.is_empty() => {
            RecodexWorkerMessage::Progress { id: text(id), states: states.to_vec() }
        }
        (b"done", [id, status]) if &status[..] == b"OK" => done(id, status, b""),
        (b"done", [id, status, message]) => done(id, status, message),
        _ => RecodexWorkerMessage::Nothing,
    }
}

fn done(id: &[u8], status: &[u8], message: &[u8]) -> RecodexWorkerMessage {
    RecodexWorkerMessage::Done { id: text(id), status: text(status), message: truncate(&text(message)) }
}

fn init(group: &[u8], rest: &[Bytes]) -> RecodexWorkerMessage {
    let mut headers = Headers::new();
    headers.entry("hwgroup".to_string()).or_default().insert(text(group));
    let mut frames = rest.iter();
    let mut bytes = group.len();
    for frame in frames.by_ref().take(RECODEX_HEADERS + 1).take_while(|frame| !frame.is_empty()) {
        let (name, value) = header(frame);
        bytes += frame.len();
        headers.entry(name).or_default().insert(value);
    }
    if bytes > HEADERS_BYTES || rest.len() > 2 * RECODEX_HEADERS {
        return RecodexWorkerMessage::Nothing;
    }
    let (mut description, mut current_job) = (String::new(), None);
    for frame in frames {
        let (name, value) = header(frame);
        match name.as_str() {
            "description" => description = truncate(&value),
            "current_job" if value.len() <= RECODEX_ID_BYTES => current_job = Some(value),
            _ => {}
        }
    }
    RecodexWorkerMessage::Init { headers, description, current_job }
}

/// Parses a message of a client.
pub(crate) fn parse_front_end_message(frames: &[Bytes]) -> FrontEndMessage {
    let Some((word, rest)) = frames.split_first() else { return FrontEndMessage::Nothing };
    match &word[..] {
        b"eval" => eval(rest).map_or_else(FrontEndMessage::InvalidEval, FrontEndMessage::Eval),
        b"get-runtime-stats" => FrontEndMessage::Stats,
        b"freeze" => FrontEndMessage::Freeze(true),
        b"unfreeze" => FrontEndMessage::Freeze(false),
        _ => FrontEndMessage::Nothing,
    }
}

fn eval(rest: &[Bytes]) -> Result<EvaluationRequest, EvaluationError> {
    let (id, rest) =
        rest.split_first().filter(|(id, _)| !id.is_empty()).ok_or(EvaluationError::Incomplete)?;
    let end = rest.iter().position(Bytes::is_empty).ok_or(EvaluationError::Incomplete)?;
    let (headers, frames) = (&rest[..end], &rest[end + 1..]);
    let header_bytes: usize = headers.iter().map(Bytes::len).sum();
    let payload_bytes: usize = frames.iter().map(|frame| frame.len() + 1).sum();
    let bounds = [
        ("the id", id.len(), RECODEX_ID_BYTES, "bytes"),
        ("the headers", headers.len(), RECODEX_HEADERS, "frames"),
        ("the headers", header_bytes, HEADERS_BYTES, "bytes"),
        ("the frames behind the empty one", payload_bytes, PAYLOAD_BYTES, "bytes"),
    ];
    if let Some((part, actual, limit, unit)) = bounds.into_iter().find(|(_, actual, limit, _)| actual > limit)
    {
        return Err(EvaluationError::TooMuch(format!("{part}: {actual} {unit}, the limit is {limit}")));
    }
    let required = headers.iter().map(|frame| header(frame)).filter(|(name, _)| !name.starts_with("meta."));
    Ok(EvaluationRequest { id: text(id), headers: required.collect(), frames: frames.to_vec() })
}

/// Parses `name=value`. Without `=`, the whole text is both name and value.
fn header(frame: &[u8]) -> (String, String) {
    let text = text(frame);
    match text.split_once('=') {
        Some((name, value)) => (name.to_string(), value.to_string()),
        None => (text.clone(), text),
    }
}

/// Converts a frame to text. Replaces bytes that are not UTF-8.
fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Creates the message that gives a worker a job.
pub(crate) fn evaluation_message(id: &str, frames: Vec<Bytes>) -> Vec<Bytes> {
    let head = [Bytes::from_static(b"eval"), Bytes::copy_from_slice(id.as_bytes())];
    head.into_iter().chain(frames).collect()
}

/// Creates a message of one word.
pub(crate) fn one_word_message(word: &'static str) -> Vec<Bytes> {
    vec![Bytes::from_static(word.as_bytes())]
}

/// Creates a `reject` message with its reason.
pub(crate) fn reject(why: &str) -> Vec<Bytes> {
    vec![Bytes::from_static(b"reject"), Bytes::copy_from_slice(why.as_bytes())]
}

/// The reason for rejecting a job that no worker can run.
pub(crate) fn no_worker(headers: &[(String, String)]) -> String {
    let mut headers: Vec<&(String, String)> = headers.iter().collect();
    headers.sort();
    let headers: String = headers.iter().map(|(name, value)| format!("{name}={value}; ")).collect();
    format!("No worker available for given headers: {headers}")
}

/// The reason for rejecting a job while acceptance is stopped.
pub(crate) const FROZEN: &str = "The broker is frozen.";

/// Statistics of the broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stats {
    /// Successful jobs.
    pub(crate) evaluated: u64,
    /// Failed attempts.
    pub(crate) failed: u64,
    /// Idle workers.
    pub(crate) idle: u64,
    /// Jobs that workers are running.
    pub(crate) in_progress: u64,
    /// Waiting jobs.
    pub(crate) queued: u64,
    /// All workers.
    pub(crate) workers: u64,
    /// Whether acceptance of jobs is stopped.
    pub(crate) frozen: bool,
}

impl Stats {
    /// Creates the answer to `get-runtime-stats`.
    pub(crate) fn frames(&self) -> Vec<Bytes> {
        let pairs = [
            ("evaluated-jobs", self.evaluated),
            ("failed-jobs", self.failed),
            ("idle-worker-count", self.idle),
            ("jobs-in-progress", self.in_progress),
            ("queued-jobs", self.queued),
            ("worker-count", self.workers),
            ("is-frozen", u64::from(self.frozen)),
        ];
        let frame = |(name, count): (&'static str, u64)| {
            [Bytes::from_static(name.as_bytes()), Bytes::from(count.to_string())]
        };
        pairs.into_iter().flat_map(frame).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frames(parts: &[&'static str]) -> Vec<Bytes> {
        parts.iter().map(|part| Bytes::from_static(part.as_bytes())).collect()
    }

    #[test]
    fn a_registration_is_read_with_all_that_follows_the_empty_frame() {
        let message = parse_worker_message(&frames(&[
            "init",
            "group1",
            "env=c",
            "env=python3",
            "threads=8",
            "",
            "description=w one",
            "current_job=j7",
        ]));
        let RecodexWorkerMessage::Init { headers, description, current_job } = message else {
            panic!("{message:?}")
        };
        assert_eq!((description.as_str(), current_job.as_deref()), ("w one", Some("j7")));
        let values = |name: &str| headers[name].iter().map(String::as_str).collect::<Vec<_>>();
        assert_eq!((values("hwgroup"), values("env")), (vec!["group1"], vec!["c", "python3"]));
        let bare = parse_worker_message(&frames(&["init", "g"]));
        assert!(matches!(bare, RecodexWorkerMessage::Init { current_job: None, .. }), "{bare:?}");
    }

    #[test]
    fn what_kills_the_original_is_read_as_nothing_or_as_bad() {
        for parts in
            [&["done", "j"][..], &["nonsense"], &[""], &["progress"], &["progress", "j"], &["init"], &[]]
        {
            assert_eq!(parse_worker_message(&frames(parts)), RecodexWorkerMessage::Nothing, "{parts:?}");
        }
        for parts in [&["eval"][..], &["eval", "j"], &["eval", "j", "env=c"], &["eval", "", "", "a"]] {
            assert_eq!(
                parse_front_end_message(&frames(parts)),
                FrontEndMessage::InvalidEval(EvaluationError::Incomplete),
                "{parts:?}"
            );
        }
        for parts in [&["hello"][..], &[""], &[]] {
            assert_eq!(parse_front_end_message(&frames(parts)), FrontEndMessage::Nothing, "{parts:?}");
        }
        let not_utf8 = parse_worker_message(&[
            Bytes::from_static(b"done"),
            Bytes::from_static(b"\xff\xfe"),
            Bytes::from_static(b"OK"),
        ]);
        assert!(matches!(not_utf8, RecodexWorkerMessage::Done { .. }));
    }

    #[test]
    fn an_eval_keeps_what_follows_its_empty_frame_and_leaves_metadata_out() {
        let message = parse_front_end_message(&frames(&[
            "eval",
            "j",
            "hwgroup=a|b",
            "meta.author=x",
            "plain",
            "",
            "u1",
            "",
            "u2",
        ]));
        let headers = [("hwgroup", "a|b"), ("plain", "plain")];
        let headers = headers.map(|(name, value)| (name.to_string(), value.to_string())).to_vec();
        let expected = EvaluationRequest { id: "j".to_string(), headers, frames: frames(&["u1", "", "u2"]) };
        assert_eq!(message, FrontEndMessage::Eval(expected));
        let long: &'static str = "x".repeat(RECODEX_ID_BYTES + 1).leak();
        assert!(matches!(
            parse_front_end_message(&frames(&["eval", long, ""])),
            FrontEndMessage::InvalidEval(EvaluationError::TooMuch(_))
        ));
    }

    #[test]
    fn answers_are_written_as_the_front_end_reads_them() {
        let headers = [("hwgroup", "group1"), ("env", "c")];
        let headers = headers.map(|(name, value)| (name.to_string(), value.to_string()));
        assert_eq!(no_worker(&headers), "No worker available for given headers: env=c; hwgroup=group1; ");
        let stats = Stats { evaluated: 1, failed: 4, idle: 1, frozen: true, workers: 1, ..Stats::default() };
        let expected = [
            "evaluated-jobs",
            "1",
            "failed-jobs",
            "4",
            "idle-worker-count",
            "1",
            "jobs-in-progress",
            "0",
            "queued-jobs",
            "0",
            "worker-count",
            "1",
            "is-frozen",
            "1",
        ];
        assert_eq!(stats.frames(), frames(&expected));
        assert_eq!(evaluation_message("j", frames(&["a", "r"])), frames(&["eval", "j", "a", "r"]));
    }
}
