//! A log store in the process of a node. It opens no port: it fetches all lines, and the node answers searches from it.

use std::path::Path;
use std::sync::Arc;

use axum::extract::{Query as Pairs, State};
use http_service::{HttpSecurity, Problem};
use protocol::JobId;
use serde_json::{Value, json};
use system::StepError;
use tokio::sync::{mpsc, watch};

use super::fetch::{Directory, Fetcher, base};
use super::input::StoreInput;
use super::routes::StoreReader;
use super::tables::{self, LineFilter, PartSizes};
use super::writer::{StoreHealth, StoreWriter};
use super::{NodeAddress, search_routes};
use crate::limits;
use crate::record::Record;

/// Its database, in the folder of the node's log files.
const FILE: &str = "store.sqlite";

/// A running store. It needs no orderly end: what it has not written, it fetches again.
pub struct EmbeddedStore {
    reader: StoreReader,
    directory: Arc<Directory>,
    nodes: watch::Sender<Vec<NodeAddress>>,
    /// Writer and fetcher end when this is dropped.
    _lines: mpsc::Sender<Vec<StoreInput>>,
}

impl EmbeddedStore {
    /// Opens the database in `folder`, and starts to fetch lines. Nothing is fetched while `stopped` is true.
    ///
    /// # Errors
    /// [`StepError`], naming the file that cannot be used.
    pub async fn open(
        folder: &Path,
        security: &HttpSecurity,
        stopped: watch::Receiver<bool>,
    ) -> Result<Self, StepError> {
        let sizes = PartSizes { full_parts: limits::EMBEDDED_PARTS, ..PartSizes::default() };
        let (tables, appender) = tables::open(&folder.join(FILE), sizes).await.map_err(StepError::of)?;
        let health = Arc::new(StoreHealth::default());
        let directory = Arc::new(Directory::default());
        let (lines, inbox) = mpsc::channel(limits::PULL_BATCHES);
        let (last, last_receiver) = watch::channel(appender.last());
        let nodes = watch::Sender::new(Vec::new());
        let writer = StoreWriter {
            appender,
            file: None,
            console: None,
            directory: Some(Arc::clone(&directory)),
            stopped: stopped.clone(),
            last,
            health: Arc::clone(&health),
        };
        tokio::spawn(writer.serve(inbox));
        let fetcher = Fetcher::new(&[], security, tables.clone(), lines.downgrade(), Arc::clone(&directory));
        tokio::spawn(fetcher.of_nodes(nodes.subscribe()).serve(stopped));
        // Without a name, because it has no lines of its own.
        let reader = StoreReader::new("", tables, last_receiver, health, Some(Arc::clone(&directory)));
        Ok(Self { reader, directory, nodes, _lines: lines })
    }

    /// Sets the nodes whose lines are fetched. The members that these name are asked too.
    pub fn set_nodes(&self, nodes: Vec<NodeAddress>) {
        self.nodes.send_replace(nodes);
    }

    /// Says why lines cannot be written now, as on a full disk.
    #[must_use]
    pub fn trouble(&self) -> Option<String> {
        self.reader.health.trouble.lock().clone()
    }

    /// Answers `GET /api/v1/logs`.
    ///
    /// # Errors
    /// A parameter is invalid, or the database cannot be read in time.
    pub async fn search(&self, parameters: Vec<(String, String)>) -> Result<Value, Problem> {
        let mut page = search_routes::logs(State(self.reader.clone()), Pairs(parameters)).await?.0;
        let mut unanswered = Vec::new();
        for node in self.nodes.borrow().iter() {
            if base(&node.url).is_some_and(|base| self.directory.is_silent(&base)) {
                unanswered.push(node.name.clone());
            }
        }
        if !unanswered.is_empty() {
            page["unanswered"] = json!(unanswered);
        }
        Ok(page)
    }

    /// Returns the newest `limit` lines of a job, newest first, or `None` if the database cannot be read.
    pub async fn of_job(&self, job: JobId, limit: usize) -> Option<Vec<Record>> {
        let mut filter = LineFilter { limit, ..LineFilter::default() };
        filter.matches.job = Some(job);
        let found = self.reader.tables.find(&filter).await.ok()?;
        Some(found.lines.into_iter().map(|line| line.record).collect())
    }
}
