//! Messages between the node and the runner of an account ([decision 32](../../../../../docs/adr/0032-accounts.md)).
//!
//! ```text
//! socket               node ──▶ runner                                runner ──▶ node
//! the connection       its program, Setup, a socket for each Task     RunnerStatus
//! Task::Run            Order                                          Report
//! Task::Check, Measure                                                CheckAnswer, FolderSize
//! a FileRequest        FileAnswer                                     the bytes of a result
//! ```
//! A message is its length in 4 bytes, little-endian, and its postcard encoding. The node makes all sockets, and closing one ends
//! what it is for. A runner repeats a [`FileRequest`] whose socket ends without an answer, so a restart need not hand those over.
//!
//! Compatibility: after a restart, the next release reads [`Report`] and writes [`Order`] and [`FileAnswer`]. Only the node's own
//! program meets the other types.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, ErrorKind};
use std::os::fd::{BorrowedFd, OwnedFd};
use std::sync::Arc;

use bytes::{Buf as _, Bytes, BytesMut};
use protocol::{FileLack, FileSum, LossCause, Outcome, codec};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::Interest;

use super::socket::{Socket, read_without_files};
use crate::os::descriptors;
use crate::os::usage::ProgramUsage;
use crate::output::progress::ReportedProgress;
use crate::plan::Variables;
use crate::plan::channel::Entry;
use crate::plan::gpu_settings::GpuSettings;
use crate::plan::launcher::IsolationSettings;
use crate::runner::Assignment;
use crate::runner::checks::Check;
use crate::runner::run_error::NotStarted;
use crate::runner::running::NewLimit;
use crate::runner::settings::ProgramClass;
use crate::supervisor::docker::setup::DockerSettings;

/// Longest message that the node reads. The end of an attempt with the most files takes about half of it.
const FROM_RUNNER_BYTES: usize = 4 << 20;
/// Longest message that a runner reads: a job with the results of its earlier rounds and its secrets.
const FROM_NODE_BYTES: usize = 2 * protocol::limits::MESSAGE_BYTES;
pub(crate) const LENGTH_BYTES: usize = 4;
/// The least and the most that one read asks for.
const FIRST_READ_BYTES: usize = 2 << 10;
const LARGE_READ_BYTES: usize = 256 << 10;

/// What a runner says on its connection.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum RunnerStatus {
    /// It has removed what earlier runners of the account have left, and takes tasks.
    Ready,
    /// It cannot start, for this reason.
    Failed(String),
    /// These folders do not answer now.
    Hung(BTreeSet<String>),
}

/// The first message on the socket of a task.
#[derive(Serialize, Deserialize)]
pub(crate) enum Task {
    Run {
        job: Assignment,
        has_store: bool,
    },
    Check(Check),
    /// Measure the account's folder. If it `cleans`, remove the unused environments first.
    Measure {
        cleans: bool,
    },
}

/// What the folder of an account takes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FolderSize {
    /// The folders of attempts.
    pub scratch_bytes: u64,
    /// The environments of packages, with their caches.
    pub environments_bytes: u64,
    /// Their number.
    pub environments: u64,
    /// Not all could be counted in time.
    pub is_incomplete: bool,
}

/// From the node to a running attempt.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Order {
    Cancel,
    /// Comes with the socket for the oldest [`FileRequest`] that has none.
    FileSocket,
    /// Comes with the socket for its answer. A runner before 0.8.0 kills the attempt at this order.
    Enter(Entry),
    /// A changed time limit. A runner before 0.8.0 kills the attempt at this order too.
    TimeLimit(NewLimit),
}

/// From a running attempt to the node.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Report {
    /// Its secrets are masked.
    Output {
        is_stderr: bool,
        bytes: Bytes,
    },
    /// Sent every second, also as a sign of life.
    Status {
        progress: Option<ReportedProgress>,
        usage: Option<ProgramUsage>,
    },
    File(FileRequest),
    /// It lacks the two streams, which the node has already.
    Ended(Box<Outcome>),
    NotStarted(NotStarted),
    Killed(LossCause),
    /// This [`Order::TimeLimit`] has come in time.
    TimeLimit(NewLimit),
}

/// What an attempt wants of the node's file store.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum FileRequest {
    Obtain(FileSum),
    Keep { bytes: u64 },
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum FileAnswer {
    /// So many bytes have reached the node.
    Fetching(u64),
    /// Comes with the file, open for reading.
    Found,
    Lacks(FileLack),
    /// The node has room, and reads the bytes of the result now.
    Send,
    Waiting {
        lacks_room: bool,
        states: String,
    },
    Kept(FileSum),
    Failed(String),
}

/// All that a runner gets of the node's settings and variables. Its account can read it, so it has no key.
#[derive(Serialize, Deserialize)]
pub(crate) struct Setup {
    pub(crate) node_name: String,
    pub(crate) allow: BTreeSet<String>,
    pub(crate) classes: BTreeMap<String, ProgramClass>,
    pub(crate) inherit_env: Vec<String>,
    pub(crate) isolation: IsolationSettings,
    pub(crate) gpus: GpuSettings,
    pub(crate) docker: Option<DockerSettings>,
    pub(crate) environments_bytes: u64,
    pub(crate) is_ephemeral: bool,
    pub(crate) variables: Variables,
}

/// Appends a message with its length.
pub(crate) fn append(message: &impl Serialize, mut buffer: Vec<u8>) -> Vec<u8> {
    let start = buffer.len();
    buffer.extend([0; LENGTH_BYTES]);
    let mut buffer = codec::append(message, buffer);
    let length = u32::try_from(buffer.len() - start - LENGTH_BYTES).unwrap_or(u32::MAX);
    buffer[start..start + LENGTH_BYTES].copy_from_slice(&length.to_le_bytes());
    buffer
}

pub(crate) fn encode(message: &impl Serialize) -> Vec<u8> {
    append(message, Vec::new())
}

/// Writes bytes, with an open file if there is one. The kernel takes a small message whole, so several tasks can share a socket.
pub(crate) async fn write(socket: &Socket, mut bytes: &[u8], file: Option<BorrowedFd<'_>>) -> io::Result<()> {
    let mut files = file.as_slice();
    while !bytes.is_empty() {
        let send = |socket: BorrowedFd<'_>| descriptors::send(socket, bytes, files);
        // The runtime knows only after its next turn that a new socket has room.
        let sent = match socket.now(send) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                socket.when_ready(Interest::WRITABLE, send).await?
            }
            sent => sent?,
        };
        bytes = &bytes[sent..];
        files = &[];
    }
    Ok(())
}

/// Writes a small message without waiting. Fails if the other side has not read for long.
pub(crate) fn write_now(
    socket: &Socket,
    message: &impl Serialize,
    file: Option<BorrowedFd<'_>>,
) -> io::Result<()> {
    let bytes = encode(message);
    if socket.now(|socket| descriptors::send(socket, &bytes, file.as_slice()))? < bytes.len() {
        return Err(ErrorKind::WriteZero.into());
    }
    Ok(())
}

/// Reads the messages on one socket.
#[derive(Debug)]
pub(crate) struct MessageReader {
    pub(crate) socket: Arc<Socket>,
    /// What has arrived of the next messages.
    pub(crate) received: BytesMut,
    read_bytes: usize,
    /// The files that came with messages. `None` in the node, which takes none.
    files: Option<VecDeque<OwnedFd>>,
}

impl MessageReader {
    pub(crate) fn in_node(socket: Arc<Socket>) -> Self {
        Self { socket, received: BytesMut::new(), read_bytes: FIRST_READ_BYTES, files: None }
    }

    pub(crate) fn in_runner(socket: Arc<Socket>) -> Self {
        Self { files: Some(VecDeque::new()), ..Self::in_node(socket) }
    }

    /// Returns the next message. The end of the socket is an error too. May be cancelled.
    pub(crate) async fn next<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        let limit = if self.files.is_some() { FROM_NODE_BYTES } else { FROM_RUNNER_BYTES };
        loop {
            if let Some((length, rest)) = self.received.split_first_chunk::<LENGTH_BYTES>() {
                let length = u32::from_le_bytes(*length) as usize;
                if length > limit {
                    return Err(io::Error::other(format!("a message has {length} bytes")));
                }
                if let Some(body) = rest.get(..length) {
                    let message = postcard::from_bytes(body).map_err(io::Error::other);
                    self.received.advance(LENGTH_BYTES + length);
                    return message;
                }
            }
            let socket = Arc::clone(&self.socket);
            if socket.when_ready(Interest::READABLE, |socket| self.read(socket)).await? == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
        }
    }

    /// The file that came with the last message. It is missing if this process has no descriptor left.
    pub(crate) fn take_file(&mut self) -> io::Result<OwnedFd> {
        let file = self.files.as_mut().and_then(VecDeque::pop_front);
        file.ok_or_else(|| io::Error::other("a message came without its file"))
    }

    fn read(&mut self, socket: BorrowedFd<'_>) -> io::Result<usize> {
        let start = self.received.len();
        self.received.resize(start + self.read_bytes, 0);
        let buffer = &mut self.received[start..];
        let read = match &mut self.files {
            None => read_without_files(socket, buffer),
            Some(files) => descriptors::receive(socket, buffer).map(|(bytes, new)| {
                files.extend(new);
                bytes
            }),
        };
        let bytes = *read.as_ref().unwrap_or(&0);
        self.received.truncate(start + bytes);
        if bytes > 0 {
            self.read_bytes = (4 * bytes).clamp(FIRST_READ_BYTES, LARGE_READ_BYTES);
        }
        read
    }
}
