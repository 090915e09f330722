//! Why an attempt does not start, or ends without an outcome.

use std::io::Error;

use nix::libc;
use protocol::secret::SecretName;
use protocol::{FileLack, FileSum, LossCause};

/// What a node with a full disk lacks.
pub const DISK_SPACE: &str = "room on its disk";

/// Why a program could not be started, for reasons that are not the job's fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum NotStarted {
    /// The node lacks something that every program needs.
    Lacks(String),
    /// The job's working directory does not exist on this node.
    Folder(String),
    /// The node cannot get a stored input of the job.
    File(NeededFile),
    /// The node cannot decrypt this secret, for this reason.
    Secret(SecretName, String),
    /// The node lacks the isolation or the image that the job asks for. Its offer says so already.
    Protection(String),
}

/// A stored input that a node cannot get.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NeededFile {
    pub(crate) sum: FileSum,
    /// What cannot be fetched: the same file, or one that this manifest lists.
    pub(crate) content: FileSum,
    pub(crate) name: String,
    pub(crate) lack: FileLack,
    /// Size of all inputs of the job.
    pub(crate) folder_bytes: u64,
}

/// Why an attempt has no outcome, for reasons that are not the job's fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum NoOutcome {
    /// The attempt has not started.
    NotStarted(NotStarted),
    /// The program was killed.
    Killed(LossCause),
    /// The attempt goes on in the program that the node executes next.
    HandedOver,
}

/// Why a folder could not be prepared.
pub(crate) enum InputError {
    /// Another node, or this one later, may be able to.
    Lacks(NotStarted),
    /// The fault of the job. The text is its error.
    Invalid(String),
}

/// Returns what a node lacks that could not start a supervisor. This is always the node's fault.
pub(crate) fn without_supervisor(error: &Error) -> String {
    lacking(error).map_or_else(|| format!("a supervisor ({error})"), str::to_owned)
}

/// Returns what the node lacks when a system call fails with this error. Returns `None` if the error has another cause.
pub(crate) fn lacking(error: &Error) -> Option<&'static str> {
    match error.raw_os_error() {
        Some(libc::EMFILE | libc::ENFILE) => Some("file handles"),
        Some(libc::EAGAIN) => Some("room for another process"),
        Some(libc::ENOMEM) => Some("memory"),
        Some(libc::ENOSPC | libc::EDQUOT) => Some(DISK_SPACE),
        Some(libc::EIO | libc::EROFS) => Some("a disk that can be written"),
        _ => None,
    }
}
