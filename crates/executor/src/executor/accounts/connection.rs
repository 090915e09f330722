//! The node's connection to one runner, from the starter's answer to the end of its last process.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::net::UnixStream;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::timeout;

use super::ends::{cut_lack, is_path};
use super::{NoRunner, Runners};
use crate::os::search::OWN_PROGRAM;
use crate::runner::process::MAX_HUNG_FOLDERS;
use crate::runner::process::messages::{self, MessageReader, RunnerStatus};
use crate::runner::process::socket::Socket;

/// Longest time until a new runner is ready. It may have to end the containers of an earlier one.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Longest time for a runner to take a task.
const TASK_TIMEOUT: Duration = Duration::from_secs(30);
/// Longest wait for the starter to end all processes of a runner.
const END_TIMEOUT: Duration = Duration::from_secs(15);
/// Pause after each message on the connection, so that a runner cannot flood the node with changes.
const STATUS_PAUSE: Duration = Duration::from_millis(500);
/// Longest answer of the starter.
const LINE_BYTES: usize = 1_024;

/// Dropping it ends the runner, unless it is handed over.
#[derive(Debug)]
pub(super) struct Connection {
    runners: Arc<Runners>,
    pub(super) account: String,
    pub(super) starter_pid: i32,
    socket: Arc<Socket>,
    is_ending: AtomicBool,
    /// Its sender is dropped when the other side has ended the connection.
    ended: watch::Receiver<()>,
    reader: AbortHandle,
}

/// The error is what the node lacks.
pub(super) async fn connect(starter: &Path) -> Result<Arc<Socket>, String> {
    let connected =
        UnixStream::connect(starter).await.and_then(UnixStream::into_std).and_then(Socket::in_node);
    connected.map_err(|error| format!("the starter of accounts ({}: {error})", starter.display()))
}

/// Asks the starter for a name that it must refuse, to see that it works.
pub(super) async fn probe(starter: &Path) -> Result<(), NoRunner> {
    let socket = connect(starter).await.map_err(NoRunner::ForAll)?;
    let ask = async {
        messages::write(&socket, b"?\n", None).await?;
        read_line(&socket).await
    };
    let lack = match timeout(START_TIMEOUT, ask).await {
        Ok(Ok(answer)) if answer.contains("\"?\"") => return Ok(()),
        Ok(Ok(answer)) => cut_lack(answer.trim_start_matches("lacks ").to_owned()),
        _ => "a starter that answers (see `journalctl -u 'understudy-starter@*'`)".to_owned(),
    };
    Err(NoRunner::ForAccount(lack))
}

impl Connection {
    /// Starts a runner, and waits until it is ready.
    pub(super) async fn open(
        runners: &Arc<Runners>,
        starter: &Path,
        account: &str,
    ) -> Result<Arc<Self>, NoRunner> {
        let socket = connect(starter).await.map_err(NoRunner::ForAll)?;
        let started = async {
            messages::write(&socket, format!("{account}\n").as_bytes(), None).await?;
            let answer = read_line(&socket).await?;
            let Some(starter_pid) = answer.strip_prefix("ok ").and_then(|pid| pid.parse().ok()) else {
                return Ok(Err(answer.trim_start_matches("lacks ").to_owned()));
            };
            messages::write(&socket, &[0], Some(File::open(OWN_PROGRAM)?.as_fd())).await?;
            messages::write(&socket, &runners.setup, None).await?;
            let mut reader = MessageReader::in_node(socket);
            match reader.next().await? {
                RunnerStatus::Ready => Ok(Ok(Self::new(runners, account, starter_pid, reader))),
                RunnerStatus::Failed(why) => Err(io::Error::other(why)),
                RunnerStatus::Hung(_) => Err(io::ErrorKind::InvalidData.into()),
            }
        };
        let started = timeout(START_TIMEOUT, started).await.map_err(io::Error::from).flatten();
        let started = started.unwrap_or_else(|error| Err(format!("a runner ({error})")));
        started.map_err(|what| NoRunner::ForAccount(cut_lack(what)))
    }

    /// Takes a connection from before a restart. Its runner may be of another release, so only the end of it is read.
    pub(super) fn adopt(
        runners: &Arc<Runners>,
        account: &str,
        starter_pid: i32,
        socket: OwnedFd,
    ) -> io::Result<Arc<Self>> {
        let socket = Socket::in_node(socket)?;
        let read = read_to_end(Arc::clone(&socket));
        Ok(Self::with_reader(runners, account, starter_pid, socket, read))
    }

    fn new(runners: &Arc<Runners>, account: &str, starter_pid: i32, mut reader: MessageReader) -> Arc<Self> {
        let socket = Arc::clone(&reader.socket);
        let (hung, key) = (runners.hung.clone(), (account.to_owned(), starter_pid));
        let read = async move {
            while let Ok(RunnerStatus::Hung(folders)) = reader.next().await {
                let folders: BTreeSet<String> =
                    folders.into_iter().filter(|folder| is_path(folder)).take(MAX_HUNG_FOLDERS).collect();
                hung.send_modify(|all| drop(all.insert(key.clone(), folders)));
                tokio::time::sleep(STATUS_PAUSE).await;
            }
            hung.send_if_modified(|all| all.remove(&key).is_some());
            reader.socket.hang_up();
            read_to_end(reader.socket).await;
        };
        Self::with_reader(runners, account, starter_pid, socket, read)
    }

    fn with_reader(
        runners: &Arc<Runners>,
        account: &str,
        starter_pid: i32,
        socket: Arc<Socket>,
        read: impl Future<Output = ()> + Send + 'static,
    ) -> Arc<Self> {
        let (is_open, ended) = watch::channel(());
        let reader = tokio::spawn(async move {
            read.await;
            drop(is_open);
        });
        runners.starters.lock().push(starter_pid);
        Arc::new(Self {
            runners: Arc::clone(runners),
            account: account.to_owned(),
            starter_pid,
            socket,
            is_ending: AtomicBool::new(false),
            ended,
            reader: reader.abort_handle(),
        })
    }

    pub(super) fn is_usable(&self) -> bool {
        !self.is_ending.load(Ordering::Relaxed) && self.ended.has_changed().is_ok()
    }

    /// Sends an encoded task on a new socket. After an error or a cancel, the runner has not got all of it.
    pub(super) async fn begin(&self, task: &[u8]) -> io::Result<MessageReader> {
        let (ours, theirs) = Socket::pair()?;
        // The runner wakes once if the task is there before the socket.
        let (first, rest) = task.split_at(task.len().min(32 << 10));
        let send = async {
            messages::write(&ours, first, None).await?;
            messages::write(&self.socket, &messages::encode(&()), Some(theirs.as_fd())).await?;
            drop(theirs);
            messages::write(&ours, rest, None).await
        };
        let sent = timeout(TASK_TIMEOUT, send).await.map_err(io::Error::from).flatten();
        if sent.is_err() {
            // It retires, and its attempts may still end well.
            self.is_ending.store(true, Ordering::Relaxed);
        }
        sent.map(|()| MessageReader::in_node(ours))
    }

    /// Ends the runner with all its attempts, and waits until the starter has found no process left.
    pub(super) async fn end(&self) {
        self.is_ending.store(true, Ordering::Relaxed);
        self.socket.hang_up();
        let _ = timeout(END_TIMEOUT, self.ended.clone().changed()).await;
    }

    /// A copy of the socket, which keeps the runner alive through a restart.
    pub(super) fn hand_over(&self) -> io::Result<OwnedFd> {
        self.socket.hand_over()
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.reader.abort();
        let mut starters = self.runners.starters.lock();
        if let Some(place) = starters.iter().position(|pid| *pid == self.starter_pid) {
            starters.swap_remove(place);
        }
        let key = (std::mem::take(&mut self.account), self.starter_pid);
        self.runners.hung.send_if_modified(|all| all.remove(&key).is_some());
    }
}

/// Discards what arrives, at a pace that costs the node little.
pub(super) async fn read_to_end(socket: Arc<Socket>) {
    let mut buffer = vec![0; 64 << 10];
    while socket.read(&mut buffer).await.is_ok_and(|read| read > 0) {
        tokio::time::sleep(STATUS_PAUSE).await;
    }
}

/// Byte by byte, because what follows is from the runner.
async fn read_line(socket: &Socket) -> io::Result<String> {
    let mut line = Vec::new();
    while line.len() < LINE_BYTES {
        let mut byte = [0];
        match socket.read(&mut byte).await? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            _ if byte == *b"\n" => break,
            _ => line.extend(byte),
        }
    }
    Ok(String::from_utf8_lossy(&line).into_owned())
}
