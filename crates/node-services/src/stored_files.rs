//! Reads the file store, and says why a stored file is not there.

use std::io::{self, Read};
use std::pin::Pin;

use bytes::Bytes;
use file_store::{FileStore, PlaceError};
use futures_util::{Stream, StreamExt as _};
use http_service::{Problem, ProblemKind};
use node::NodeView;
use protocol::{Job, StoredFile};
use tokio::runtime::Handle;

use crate::NodeClient;

/// The store, once all nodes know stored files.
pub async fn store(client: &NodeClient) -> Result<FileStore, Problem> {
    let store = client.node.handle.files.now().ok_or_else(|| client.no_view())?;
    if store.is_enabled() {
        return Ok(store);
    }
    let view = client.view().await?;
    // A request that reads the ledger of a worker would make it a replica.
    if !client.node.handle.routing.forwards() && client.allows(protocol::stored_file::LEVEL).await {
        return Ok(store);
    }
    let outdated = protocol::outdated_nodes(view.roster.iter(), view.ledger.level());
    if !view.has_quorum() || outdated.is_empty() {
        return Err(place_problem("files", &PlaceError::NoCluster));
    }
    let names: Vec<String> = outdated.into_iter().map(|node| view.ledger.name_of(node)).collect();
    let detail = format!(
        "over 1 MiB work only after all nodes are updated; not updated, or silent: {}",
        names.join(", ")
    );
    Err(Problem::invalid("files", detail).not_accepted())
}

/// The refusal for a file that has too few copies. `name` says which one.
pub fn place_problem(name: &str, error: &PlaceError) -> Problem {
    match error {
        PlaceError::NoCluster => Problem::new(ProblemKind::NoQuorum, error.to_string()),
        PlaceError::Missing { may_exist: true, silent, .. } => Problem::new(
            ProblemKind::Copying,
            format!("waiting for {name}: no node that answers has it; silent: {}", silent.join(", ")),
        ),
        PlaceError::Missing { .. } => Problem::new(ProblemKind::NotFound, format!("no node has {name}")),
        PlaceError::TooFew { lacks_room: true, states } => {
            Problem::new(ProblemKind::NoRoom, format!("no room for a further copy of {name}: {states}"))
        }
        PlaceError::TooFew { states, .. } => waiting(name, states),
    }
    .not_accepted()
}

pub(crate) fn waiting(name: &str, states: &str) -> Problem {
    Problem::new(ProblemKind::Copying, format!("waiting for a further copy of {name}: {states}"))
        .not_accepted()
}

/// The refusal for the stored file of a job with this name, if its retention is over.
pub fn check_kept(view: &NodeView, job: &Job, name: &str) -> Result<(), Problem> {
    if view.ledger.keeps_file(job, name) {
        return Ok(());
    }
    let ended = text::text_of_time(job.finished_wall_ms.unwrap_or_default());
    let detail = format!(
        "{name} is no longer kept: its job ended at {ended} (retention.files_days, or understudy disk clean)"
    );
    Err(Problem::new(ProblemKind::Forgotten, detail))
}

/// The same for all stored files of its result.
pub fn check_result(view: &NodeView, job: &Job) -> Result<(), Problem> {
    let mut files = job.result.iter().flat_map(|result| &result.stored_files);
    files.try_for_each(|file| check_kept(view, job, &file.name))
}

/// The content of a stored file. Reading blocks.
pub struct StoredReader {
    runtime: Handle,
    pieces: Pin<Box<dyn Stream<Item = io::Result<Bytes>> + Send>>,
    piece: Bytes,
}

impl StoredReader {
    /// Finds the file on this node or another one.
    pub fn open(runtime: &Handle, store: &FileStore, file: &StoredFile) -> io::Result<Self> {
        let found = runtime.block_on(store.find(file.sum)).map_err(io::Error::other)?;
        Ok(Self {
            runtime: runtime.clone(),
            pieces: store.read(found, 0..file.bytes).fuse().boxed(),
            piece: Bytes::new(),
        })
    }
}

impl Read for StoredReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.piece.is_empty() {
            self.piece = self.runtime.block_on(self.pieces.next()).transpose()?.unwrap_or_default();
        }
        let count = buffer.len().min(self.piece.len());
        buffer[..count].copy_from_slice(&self.piece.split_to(count));
        Ok(count)
    }
}
