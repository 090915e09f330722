//! Messages between the node and a supervisor process, over the supervisor's standard input, which is a socket.
//!
//! ```text
//! node ── START, length, StartPlan, with the ends of two pipes ──────────────────────▶ supervisor
//! node ── TERM_REQUEST, number of the start ─────────────────────────────────────────▶ supervisor     end of file: kill everything
//! node ── ENTER, length, Enter, with a socket and for a new channel two more files ──▶ supervisor     since 0.8.0
//! node ── LIMIT, length, TimeLimit ──────────────────────────────────────────────────▶ supervisor     since 0.8.0
//! node ◀────────────────────────────────────────────── length, AttemptReport ───────── supervisor     end of file: it is gone
//! ```
//! Lengths and numbers have 4 bytes, little-endian. Requests and reports are encoded with postcard.

use std::io::{Error, ErrorKind, Result};

use protocol::{FailureReason, TimeLimit};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::StartPlan;
use super::channel::Enter;
use crate::os::remaining::KilledProcesses;

/// Longest message. The limits for a job's payload, standard input and texts keep start requests well below this.
pub(crate) const FRAME_BYTES: usize = 8 << 20;

/// Beginning of the error of an attempt whose launcher did not get as far as the program.
pub(crate) const NOT_LAUNCHED: &str = "its program could not be started in isolation";

/// Name of the program's folder within the attempt's folder.
pub(crate) const WORK: &str = "work";

/// Name of the standard input in a prepared folder.
pub(crate) const STDIN: &str = "stdin";

/// Message byte: start a program.
const START: u8 = b'S';
/// Message byte: send TERM to the program's process group now, and KILL after the grace period.
const TERM_REQUEST: u8 = b'T';
/// Message byte: a client wants a channel. An earlier supervisor kills its program at this byte.
const ENTER: u8 = b'E';
/// Message byte: the time limit of the program has changed. The same holds for an earlier supervisor.
const LIMIT: u8 = b'L';

/// Length of the first part of each message to a supervisor.
pub(crate) const HEADER_BYTES: usize = 5;

/// First part of a message to a supervisor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Header {
    /// A start request of this length follows.
    Start {
        /// Length of the encoded plan.
        body_bytes: usize,
    },
    /// Ends the program of this start, counted from 1. Has no effect if the program has ended already.
    Term {
        /// Number of the start.
        start_number: u32,
    },
    /// An [`Enter`] of this length follows.
    Enter { body_bytes: usize },
    /// A [`TimeLimit`] of this length follows.
    Limit { body_bytes: usize },
}

/// Report of a supervisor on one attempt.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AttemptReport {
    /// How the program ended.
    pub(crate) exit: ExitReport,
    /// True if the program left its folder as it was. Otherwise the node removes the folder.
    pub(crate) is_folder_clean: bool,
    /// True if the supervisor is ready for the next attempt. Otherwise it exits.
    pub(crate) is_reusable: bool,
    /// What the program had left running. A supervisor of version 0.4.0 does not send this field.
    pub(crate) killed: Option<KilledProcesses>,
}

/// Result of an attempt. The supervisor sends it after it has killed all remaining processes.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ExitReport {
    /// The program could not be started.
    NotStarted {
        /// Reason.
        error: String,
    },
    /// The program has ended.
    Ended {
        /// Exit code, if the program exited by itself.
        exit_code: Option<i32>,
        /// Signal that ended the program.
        signal: Option<i32>,
        /// True if the supervisor had sent TERM before the program ended.
        term_sent: bool,
        /// Processor time of all processes.
        cpu_ms: u64,
        /// Resident memory of the largest process. A few MiB of it belong to the supervisor.
        memory_peak_bytes: u64,
        /// Set if the program was killed because of memory.
        memory: Option<MemoryKill>,
        /// True if some processes could not be killed, or some containers not be ended.
        left: bool,
    },
    /// The program could not be started because the node lacks something.
    Lacks {
        /// What the node lacks.
        what: String,
    },
    /// Its launcher did not get as far as the program. It is sent as `NotStarted`, which earlier releases know.
    NotLaunched { error: String },
}

/// Which memory limit a program was killed for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum MemoryKill {
    /// The attempt's own limit: all its processes together took more.
    Limit {
        /// The limit.
        bytes: u64,
    },
    /// The memory of the node's container or of the machine was exhausted, and the kernel chose this program.
    Kernel,
}

pub(crate) fn memory_text(memory: MemoryKill) -> String {
    match memory {
        MemoryKill::Limit { bytes } => format!("killed: it took more than its memory limit of {bytes} bytes"),
        MemoryKill::Kernel => {
            "killed by the kernel: no memory was left for it in its node's container".into()
        }
    }
}

fn signal_text(signal: i32) -> String {
    match nix::sys::signal::Signal::try_from(signal) {
        Ok(name) => format!("ended by signal {signal} ({name})"),
        Err(_) => format!("ended by signal {signal}"),
    }
}

/// The reason and the error of a program that has ended by itself. `None` after a success.
pub(crate) fn failure(exit_code: Option<i32>, signal: Option<i32>) -> Option<(FailureReason, String)> {
    match (exit_code, signal) {
        (Some(0), _) => None,
        (Some(code), _) => Some((FailureReason::Exit, format!("exit code {code}"))),
        (None, Some(signal)) => Some((FailureReason::Signal, signal_text(signal))),
        (None, None) => Some((FailureReason::Signal, "it ended in a way unknown here".into())),
    }
}

/// Encodes a message with its length in front.
pub(crate) fn frame<T: Serialize>(value: &T) -> Result<Vec<u8>> {
    let body = postcard::to_allocvec(value).map_err(Error::other)?;
    let length = u32::try_from(body.len()).map_err(Error::other)?.to_le_bytes();
    body_bytes(length)?;
    Ok([&length[..], &body].concat())
}

/// Encodes a start request for a supervisor.
pub(crate) fn start_message(plan: &StartPlan) -> Result<Vec<u8>> {
    let mut bytes = vec![START];
    bytes.extend(frame(plan)?);
    Ok(bytes)
}

/// Encodes the request to end a program of a supervisor.
pub(crate) fn term_message(start_number: u32) -> [u8; HEADER_BYTES] {
    let [a, b, c, d] = start_number.to_le_bytes();
    [TERM_REQUEST, a, b, c, d]
}

/// Encodes the request for a channel.
pub(crate) fn enter_message(enter: &Enter) -> Result<Vec<u8>> {
    Ok([vec![ENTER], frame(enter)?].concat())
}

/// Encodes a changed time limit.
pub(crate) fn limit_message(limit: TimeLimit) -> Result<Vec<u8>> {
    Ok([vec![LIMIT], frame(&limit)?].concat())
}

/// Decodes the first part of a message to a supervisor.
pub(crate) fn parse_header([kind, number @ ..]: [u8; HEADER_BYTES]) -> Result<Header> {
    match kind {
        START => Ok(Header::Start { body_bytes: body_bytes(number)? }),
        TERM_REQUEST => Ok(Header::Term { start_number: u32::from_le_bytes(number) }),
        ENTER => Ok(Header::Enter { body_bytes: body_bytes(number)? }),
        LIMIT => Ok(Header::Limit { body_bytes: body_bytes(number)? }),
        _ => Err(Error::from(ErrorKind::InvalidData)),
    }
}

/// Decodes the length in front of a message and checks it against [`FRAME_BYTES`].
fn body_bytes(length: [u8; 4]) -> Result<usize> {
    let length = u32::from_le_bytes(length) as usize;
    if length > FRAME_BYTES {
        return Err(Error::new(
            ErrorKind::InvalidData,
            format!("a message of {length} bytes, more than {FRAME_BYTES}"),
        ));
    }
    Ok(length)
}

/// Returns the body of the message with which `received` begins, or `None` if it is not complete yet.
pub(crate) fn framed(received: &[u8]) -> Result<Option<&[u8]>> {
    let Some((length, rest)) = received.split_first_chunk() else { return Ok(None) };
    Ok(rest.get(..body_bytes(*length)?))
}

/// Decodes the body of a message.
pub(crate) fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T> {
    postcard::from_bytes(body).map_err(Error::other)
}

/// Decodes a report, also that of an older supervisor that the node has taken over in a restart.
pub(crate) fn parse_report(body: &[u8]) -> Result<AttemptReport> {
    // A zero is `None` for the field that such a report lacks. After a whole report, it is not read.
    let mut report: AttemptReport = parse(&[body, &[0]].concat())?;
    if let ExitReport::NotStarted { error } = &report.exit
        && error.starts_with(NOT_LAUNCHED)
    {
        report.exit = ExitReport::NotLaunched { error: error.clone() };
    }
    Ok(report)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::channel::{Action, ChannelKey, Entry};

    #[test]
    fn a_report_reads_back_and_a_huge_length_is_refused() {
        let report = ExitReport::NotStarted { error: "no such file".into() };
        let bytes = frame(&report).unwrap();
        assert_eq!(parse::<ExitReport>(framed(&bytes).unwrap().unwrap()).unwrap(), report);
        assert_eq!(framed(&bytes[..bytes.len() - 1]).unwrap(), None);
        assert!(framed(&[255_u8; 64]).is_err());
    }

    #[test]
    fn the_report_of_an_earlier_version_names_no_killed_processes() {
        let exit = || ExitReport::NotStarted { error: "no such file".into() };
        let mut report =
            AttemptReport { exit: exit(), is_folder_clean: true, is_reusable: true, killed: None };
        assert_eq!(parse_report(&postcard::to_allocvec(&(exit(), true, true)).unwrap()).unwrap(), report);
        report.killed = Some(KilledProcesses { count: 2, name: "work".into() });
        assert_eq!(parse_report(&postcard::to_allocvec(&report).unwrap()).unwrap(), report);
    }

    #[test]
    fn an_entry_keeps_its_bytes() {
        for (action, number) in [(Action::Open, 0), (Action::Claim, 1), (Action::Connect, 2)] {
            let entry = Entry { key: ChannelKey([7; 16]), action };
            let of_entry = [&[7; 16][..], &[number]].concat();
            let message = enter_message(&Enter { entry, is_isolated: true }).unwrap();
            assert_eq!(message, [&b"E\x12\0\0\0"[..], &of_entry, &[1]].concat());
        }
    }

    #[test]
    fn a_limit_keeps_its_bytes() {
        let message = limit_message(TimeLimit { timeout_ms: Some(7), kill_after_ms: None }).unwrap();
        assert_eq!(message, b"L\x03\0\0\0\x01\x07\0");
    }

    #[test]
    fn messages_to_a_supervisor_begin_with_their_kind() {
        assert_eq!(parse_header(term_message(7)).unwrap(), Header::Term { start_number: 7 });
        assert_eq!(parse_header([START, 7, 0, 0, 0]).unwrap(), Header::Start { body_bytes: 7 });
        assert!(parse_header([START, 255, 255, 255, 255]).is_err(), "too long");
        assert!(parse_header([0; HEADER_BYTES]).is_err());
    }
}
