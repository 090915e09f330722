//! Stores on disk which lab workers registered here. A lab worker registers only once and then waits, even while the node
//! restarts. The file is never synced, so a crash may lose it. Only a limited number is kept. A
//! thread of its own writes the file, so that a slow disk delays no other thread.

use std::collections::VecDeque;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::limits::LAB_WORKERS;
use serde::{Deserialize, Serialize};

/// Name of the file in the data folder.
const FILE: &str = "lab-workers";
/// Most bytes of a worker's tags that are stored. `ZMQ_REQ_CORRELATE` needs four.
const STORED_TAG_BYTES: usize = 32;

/// What is needed to give a worker its next job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct WaitingWorker {
    pub(super) identity: Bytes,
    pub(super) class: String,
    /// The frames before the first empty one of its last message. A socket with `ZMQ_REQ_CORRELATE` drops a job without them. In the
    /// file they follow the list of workers, where versions before 0.4.0 do not read.
    #[serde(skip)]
    pub(super) tags: Vec<Bytes>,
}

impl WaitingWorker {
    fn stored_tags(&self) -> &[Bytes] {
        if self.tags.iter().map(Bytes::len).sum::<usize>() <= STORED_TAG_BYTES { &self.tags } else { &[] }
    }
}

fn decode(bytes: &[u8]) -> Option<Vec<WaitingWorker>> {
    let (mut workers, rest) = postcard::take_from_bytes::<Vec<WaitingWorker>>(bytes).ok()?;
    let tags: Vec<Vec<Bytes>> = postcard::from_bytes(rest).unwrap_or_default();
    workers.iter_mut().zip(tags).for_each(|(worker, tags)| worker.tags = tags);
    Some(workers)
}

/// All registrations.
#[derive(Debug)]
pub(super) struct WorkerRegistry {
    /// `None` if the writer's thread could not be started. Then nothing is stored.
    writer: Option<RegistryWriter>,
    /// Registrations of connected workers.
    connected: VecDeque<WaitingWorker>,
    /// Registrations of disconnected workers, oldest first. The oldest is dropped if there are too many.
    disconnected: VecDeque<WaitingWorker>,
}

impl WorkerRegistry {
    /// Loads the registrations of an earlier run. Starts empty if the file cannot be read.
    pub(super) fn open(data: &Path) -> Self {
        let file = data.join(FILE);
        let disconnected = fs::read(&file).ok().and_then(|bytes| decode(&bytes)).unwrap_or_default();
        let writer = RegistryWriter::start(&file)
            .inspect_err(|error| tracing::warn!(%error, "the names of lab workers are not kept"))
            .ok();
        Self {
            writer,
            connected: VecDeque::new(),
            disconnected: disconnected.into_iter().take(LAB_WORKERS).collect(),
        }
    }

    /// Removes and returns the registration of the worker with this identity that has disconnected last.
    pub(super) fn take_disconnected(&mut self, identity: &Bytes) -> Option<WaitingWorker> {
        let position = self.disconnected.iter().rposition(|worker| worker.identity == *identity)?;
        self.disconnected.remove(position)
    }

    /// Stores the registration of a worker that is free, in place of its `previous` one.
    pub(super) fn remember(&mut self, worker: &WaitingWorker, previous: Option<&WaitingWorker>) {
        if worker.identity.is_empty() || previous == Some(worker) {
            return;
        }
        if let Some(position) = previous.and_then(|previous| self.position(previous)) {
            self.connected.remove(position);
        }
        self.connected.push_back(worker.clone());
        self.connected.truncate(LAB_WORKERS);
        self.save();
    }

    /// Marks the worker as disconnected. When it reconnects, it keeps its class and need not register again.
    pub(super) fn disconnected(&mut self, worker: &WaitingWorker) {
        if let Some(position) = self.position(worker) {
            self.disconnected.extend(self.connected.remove(position));
            while self.disconnected.len() > LAB_WORKERS {
                self.disconnected.pop_front();
            }
        }
    }

    fn position(&self, worker: &WaitingWorker) -> Option<usize> {
        self.connected.iter().position(|connected| connected == worker)
    }

    fn save(&self) {
        let all: Vec<&WaitingWorker> = self.disconnected.iter().chain(&self.connected).collect();
        let tags: Vec<&[Bytes]> = all.iter().map(|worker| worker.stored_tags()).collect();
        match (postcard::to_allocvec(&(all, tags)), &self.writer) {
            (Ok(bytes), Some(writer)) => writer.put(bytes),
            (Ok(_), None) => {}
            (Err(error), _) => tracing::warn!(%error, "keeping the names of lab workers"),
        }
    }
}

/// Longest wait for the last content to be written when the writer is dropped.
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);

type LatestRegistry = Arc<Mutex<Option<Vec<u8>>>>;

/// The writing thread. Dropping this handle waits up to [`WRITE_TIMEOUT`] until the last content is written.
#[derive(Debug)]
pub(super) struct RegistryWriter {
    newest: LatestRegistry,
    wake: Option<SyncSender<()>>,
    done: Receiver<()>,
}

impl RegistryWriter {
    /// Starts a writer that replaces the whole `file` each time. It never syncs, so a crash may lose content.
    pub(super) fn start(file: &Path) -> std::io::Result<Self> {
        let newest = LatestRegistry::default();
        let (wake, woken) = sync_channel(1);
        let (done_sender, done) = sync_channel(1);
        let (file, shared) = (file.to_path_buf(), Arc::clone(&newest));
        std::thread::Builder::new().name("lab-workers".to_owned()).spawn(move || {
            while woken.recv().is_ok() {
                write(&file, &shared);
            }
            write(&file, &shared);
            // The receiver may have stopped waiting.
            let _ = done_sender.send(());
        })?;
        Ok(Self { newest, wake: Some(wake), done })
    }

    /// Schedules this content to be written soon. It replaces content that is not written yet.
    pub(super) fn put(&self, content: Vec<u8>) {
        *self.newest.lock() = Some(content);
        if let Some(wake) = &self.wake {
            // If the channel is full, the thread wakes up anyway and finds the newest content.
            let _ = wake.try_send(());
        }
    }
}

impl Drop for RegistryWriter {
    fn drop(&mut self) {
        self.wake = None;
        // The thread may still finish later. The content is not essential.
        let _ = self.done.recv_timeout(WRITE_TIMEOUT);
    }
}

fn write(file: &PathBuf, newest: &LatestRegistry) {
    let Some(content) = newest.lock().take() else { return };
    let new = file.with_extension("new");
    if let Err(error) = fs::write(&new, content).and_then(|()| fs::rename(&new, file)) {
        tracing::warn!(%error, file = %file.display(), "keeping the names of lab workers");
    }
}

#[cfg(test)]
mod writer_tests {
    use super::*;

    #[test]
    fn tags_survive_a_restart_in_a_file_that_earlier_versions_read_too() {
        let dir = tempfile::tempdir().unwrap();
        let worker = WaitingWorker { identity: "W".into(), class: "B".into(), tags: vec!["1234".into()] };
        WorkerRegistry::open(dir.path()).remember(&worker, None);
        let earlier: Vec<(Bytes, String)> =
            postcard::from_bytes(&fs::read(dir.path().join(FILE)).unwrap()).unwrap();
        let untagged = WaitingWorker { tags: Vec::new(), ..worker.clone() };
        assert_eq!(decode(&postcard::to_allocvec(&earlier).unwrap()), Some(vec![untagged]));
        assert_eq!(WorkerRegistry::open(dir.path()).take_disconnected(&worker.identity), Some(worker));
    }

    #[test]
    fn the_last_content_is_there_at_the_end() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("names");
        let writer = RegistryWriter::start(&file).unwrap();
        for n in 0..100 {
            writer.put(format!("{n}").into_bytes());
        }
        drop(writer);
        assert_eq!(fs::read(&file).unwrap(), b"99");
    }

    #[test]
    fn a_file_that_cannot_be_written_hurts_nobody() {
        let dir = tempfile::tempdir().unwrap();
        let writer = RegistryWriter::start(&dir.path().join("no/such/folder")).unwrap();
        writer.put(b"lost".to_vec());
        drop(writer);
    }
}
