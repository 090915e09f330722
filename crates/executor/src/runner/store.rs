//! The file store as an attempt reaches it: directly, or from the runner of an account through the node.

use std::fs::{File, Metadata};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::sync::Arc;
use std::time::Duration;

use file_store::{FileStore, ResultFile};
use protocol::{FileLack, FileSum};
use tokio::sync::{mpsc, oneshot};

use super::process::messages::{self, FileAnswer, FileRequest, MessageReader};
use super::process::shared_copies::HeldCopies;
use super::process::socket::Socket;
use super::shares::threads::on_own_thread;

/// Pause before a request is repeated whose socket has ended, as it does when the node restarts.
const REPEAT_PAUSE: Duration = Duration::from_millis(200);
/// Most bytes of a result that are read at once.
const PIECE_BYTES: u64 = 1 << 20;

#[derive(Clone, Debug)]
pub(crate) enum Store {
    Own(FileStore),
    OfNode(Arc<NodeStore>),
}

/// A request that waits for its socket.
pub(crate) struct OpenRequest {
    pub(crate) request: FileRequest,
    pub(crate) socket: oneshot::Sender<OwnedFd>,
}

/// The way of one attempt to the store of its node.
#[derive(Debug)]
pub(crate) struct NodeStore {
    pub(crate) requests: mpsc::Sender<OpenRequest>,
    pub(crate) copies: HeldCopies,
}

impl Store {
    /// False until all nodes know stored files. Accounts need a later level than that.
    pub(crate) fn is_enabled(&self) -> bool {
        match self {
            Self::Own(store) => store.is_enabled(),
            Self::OfNode(_) => true,
        }
    }

    /// See [`FileStore::obtain`].
    pub(crate) async fn obtain(&self, sum: FileSum, on_progress: impl Fn(u64)) -> Result<File, FileLack> {
        match self {
            Self::Own(store) => store.obtain(sum, on_progress).await,
            Self::OfNode(node) => node.obtain(sum, on_progress).await,
        }
    }

    /// See [`FileStore::keep`].
    pub(crate) async fn keep(
        &self,
        result: ResultFile,
        on_wait: &(dyn Fn(bool, String) + Sync),
    ) -> io::Result<(FileSum, u64)> {
        match self {
            Self::Own(store) => store.keep(result, on_wait).await,
            Self::OfNode(node) => node.keep(Arc::new(result.file), on_wait).await,
        }
    }
}

impl NodeStore {
    async fn ask(&self, request: FileRequest) -> io::Result<MessageReader> {
        let (socket, answer) = oneshot::channel();
        self.requests.send(OpenRequest { request, socket }).await.map_err(io::Error::other)?;
        let socket = answer.await.map_err(io::Error::other)?;
        Ok(MessageReader::in_runner(Socket::in_runner(socket)?))
    }

    pub(super) async fn obtain(&self, sum: FileSum, on_progress: impl Fn(u64)) -> Result<File, FileLack> {
        loop {
            let mut answers = self.ask(FileRequest::Obtain(sum)).await.map_err(|_| FileLack::Missing)?;
            while let Ok(answer) = answers.next().await {
                match answer {
                    FileAnswer::Fetching(bytes) => on_progress(bytes),
                    FileAnswer::Found => {
                        return answers.take_file().map(File::from).map_err(|_| FileLack::NoRoom);
                    }
                    FileAnswer::Lacks(lack) => return Err(lack),
                    _ => return Err(FileLack::Missing),
                }
            }
            tokio::time::sleep(REPEAT_PAUSE).await;
        }
    }

    async fn keep(
        &self,
        file: Arc<File>,
        on_wait: &(dyn Fn(bool, String) + Sync),
    ) -> io::Result<(FileSum, u64)> {
        let before = metadata(&file).await?;
        loop {
            let mut answers = self.ask(FileRequest::Keep { bytes: before.len() }).await?;
            while let Ok(answer) = answers.next().await {
                match answer {
                    FileAnswer::Send => send_content(&file, &before, &answers.socket).await?,
                    FileAnswer::Waiting { lacks_room, states } => on_wait(lacks_room, states),
                    FileAnswer::Kept(sum) => return Ok((sum, before.len())),
                    FileAnswer::Failed(why) => return Err(io::Error::other(why)),
                    other => return Err(io::Error::other(format!("its node has answered {other:?}"))),
                }
            }
            tokio::time::sleep(REPEAT_PAUSE).await;
        }
    }
}

/// The error is one of the file. If the socket ends, the next read of it shows that.
async fn send_content(file: &Arc<File>, before: &Metadata, socket: &Socket) -> io::Result<()> {
    let mut offset = 0;
    while offset < before.len() {
        let mut piece = vec![0; PIECE_BYTES.min(before.len() - offset) as usize];
        let file = Arc::clone(file);
        // The file may lie on a share.
        let piece = on_own_thread(move || file.read_exact_at(&mut piece, offset).map(|()| piece)).await??;
        if messages::write(socket, &piece, None).await.is_err() {
            return Ok(());
        }
        offset += piece.len() as u64;
    }
    let version = |file: &Metadata| (file.len(), file.mtime(), file.mtime_nsec());
    if version(&metadata(file).await?) != version(before) {
        return Err(io::Error::other("it has changed while it was copied"));
    }
    Ok(())
}

async fn metadata(file: &Arc<File>) -> io::Result<Metadata> {
    let file = Arc::clone(file);
    on_own_thread(move || file.metadata()).await?
}
