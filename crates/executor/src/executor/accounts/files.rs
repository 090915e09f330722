//! Serves the requests of a runner for stored files. An input leaves the node as a file that is open for reading, and a result
//! arrives as bytes. The node computes its checksum itself.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::fd::AsFd as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use file_store::{FileStore, PacedWriter, ResultFile};
use parking_lot::Mutex;
use protocol::{FileLack, FileSum};
use tokio::task::spawn_blocking;

use super::connection::read_to_end;
use super::ends::MAX_STORED_FILES;
use crate::executor::ExecutorShared;
use crate::os::shortage::has_room;
use crate::runner::process::messages::{self, FileAnswer, FileRequest};
use crate::runner::process::socket::Socket;

/// Pause before the room for a result is looked at again.
const ROOM_PAUSE: Duration = Duration::from_secs(1);
/// Most bytes of a result that are written at once.
const PIECE_BYTES: u64 = 1 << 20;

/// Returns when the request is answered, or the runner has closed its socket.
pub(super) async fn serve(
    executor: &ExecutorShared,
    request: FileRequest,
    socket: Arc<Socket>,
    kept: &Mutex<BTreeSet<(FileSum, u64)>>,
) {
    let store = executor.settings.files.as_ref();
    // After an error the socket ends. A runner that still waits asks again.
    let _ = match (request, store) {
        (FileRequest::Obtain(sum), Some(store)) => obtain(store, sum, &socket).await,
        (FileRequest::Obtain(_), None) => send(&socket, &FileAnswer::Lacks(FileLack::Missing)).await,
        (FileRequest::Keep { bytes }, Some(store)) if kept.lock().len() < MAX_STORED_FILES => {
            match keep(executor, store, bytes, &socket).await {
                Ok(Some(sum)) => {
                    kept.lock().insert((sum, bytes));
                    send(&socket, &FileAnswer::Kept(sum)).await
                }
                Ok(None) => Ok(()),
                Err(error) => send(&socket, &FileAnswer::Failed(error.to_string())).await,
            }
        }
        (FileRequest::Keep { .. }, _) => {
            send(&socket, &FileAnswer::Failed("its node stores no further file for it".into())).await
        }
    };
}

async fn send(socket: &Socket, answer: &FileAnswer) -> io::Result<()> {
    messages::write(socket, &messages::encode(answer), None).await
}

/// For an answer that a later one replaces, so that it may be lost.
fn note(socket: &Socket, answer: &FileAnswer) {
    let _ = messages::write_now(socket, answer, None);
}

/// Whoever knows the checksum of a file may read it, as over HTTP.
async fn obtain(store: &FileStore, sum: FileSum, socket: &Arc<Socket>) -> io::Result<()> {
    let found = tokio::select! {
        found = store.obtain(sum, |bytes| note(socket, &FileAnswer::Fetching(bytes))) => found,
        () = read_to_end(Arc::clone(socket)) => return Ok(()),
    };
    match found {
        Ok(file) => messages::write(socket, &messages::encode(&FileAnswer::Found), Some(file.as_fd())).await,
        Err(lack) => send(socket, &FileAnswer::Lacks(lack)).await,
    }
}

/// `None` if the runner has gone or the disk has become full.
async fn keep(
    executor: &ExecutorShared,
    store: &FileStore,
    bytes: u64,
    socket: &Arc<Socket>,
) -> io::Result<Option<FileSum>> {
    let scratch = &executor.settings.scratch;
    while !has_room(scratch, bytes) {
        let states = "its node has no room for a copy".to_owned();
        if send(socket, &FileAnswer::Waiting { lacks_room: true, states }).await.is_err() {
            return Ok(None);
        }
        tokio::time::sleep(ROOM_PAUSE).await;
    }
    let folder = executor.runner.new_folder("result");
    let path = folder.0.join("content");
    let received = async {
        send(socket, &FileAnswer::Send).await?;
        receive(socket, bytes, &path).await
    };
    let file = match received.await {
        Ok(file) => file,
        Err(error) if is_temporary(&error) => return Ok(None),
        Err(error) => return Err(error),
    };
    let on_wait = |lacks_room, states| note(socket, &FileAnswer::Waiting { lacks_room, states });
    tokio::select! {
        kept = store.keep(ResultFile { file, movable: Some(path) }, &on_wait) => Ok(Some(kept?.0)),
        () = read_to_end(Arc::clone(socket)) => Ok(None),
    }
}

fn is_temporary(error: &io::Error) -> bool {
    use ErrorKind::{BrokenPipe, ConnectionReset, QuotaExceeded, StorageFull, UnexpectedEof};
    matches!(error.kind(), BrokenPipe | ConnectionReset | UnexpectedEof | StorageFull | QuotaExceeded)
}

/// Writes exactly `bytes` from the socket to a new file, and returns that open for reading.
async fn receive(socket: &Socket, bytes: u64, path: &Path) -> io::Result<File> {
    let own_path = path.to_path_buf();
    let create = move || {
        own_path.parent().map_or(Ok(()), fs::create_dir_all)?;
        File::create_new(own_path).map(|file| PacedWriter::new(file, 0))
    };
    let mut writer = spawn_blocking(create).await??;
    let mut left = bytes;
    while left > 0 {
        let mut piece = vec![0; PIECE_BYTES.min(left) as usize];
        read_exact(socket, &mut piece).await?;
        left -= piece.len() as u64;
        let folder = path.with_file_name("");
        let write = move || {
            // Other results may have taken the room meanwhile.
            if !has_room(&folder, piece.len() as u64) {
                return Err(ErrorKind::StorageFull.into());
            }
            writer.write_all(&piece).map(|()| writer)
        };
        writer = spawn_blocking(write).await??;
    }
    let path = path.to_path_buf();
    spawn_blocking(move || writer.flush().and_then(|()| File::open(path))).await?
}

async fn read_exact(socket: &Socket, mut buffer: &mut [u8]) -> io::Result<()> {
    while !buffer.is_empty() {
        match socket.read(buffer).await? {
            0 => return Err(ErrorKind::UnexpectedEof.into()),
            read => buffer = &mut buffer[read..],
        }
    }
    Ok(())
}
