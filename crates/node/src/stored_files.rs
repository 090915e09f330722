//! Connects the file store of a run with its node: the link for questions to other nodes, and ledger and history for what is named.

mod names;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use file_policy::{FileNode, FileNodes, FileOwner, Question, Reply};
use file_store::{Cluster, FileStore};
use futures_util::future::BoxFuture;
use http_service::progress::MAX_EXTENSION;
use parking_lot::Mutex;
use protocol::{FileSum, Member, NodeId, codec};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::timeout;
use transport::FilesClient;

pub use names::kept_files;

use crate::error::NodeError;
use crate::handle::NodeContext;
use crate::requests::{NodeRequest, NodeView};

/// How long the list of file nodes is used again.
const NODES_KEPT: Duration = Duration::from_millis(250);
/// Time limit for the state of this node, and for the list of file nodes from a replica.
const VIEW_PATIENCE: Duration = Duration::from_secs(3);
/// Time limit for an answer for which a replica searches ledger and history.
const NAMES_PATIENCE: Duration = Duration::from_secs(30);
/// A node that has left a question open for so long is not asked again for as long, so that each of many files does not wait for it.
const SILENT_AFTER: Duration = Duration::from_secs(1);

/// The file store for HTTP handlers. Holds `None` while the node is stopped.
#[derive(Clone, Debug, Default)]
pub struct CurrentFiles(Arc<Mutex<Option<FileStore>>>);

impl CurrentFiles {
    /// The store, or `None` while the node is stopped.
    #[must_use]
    pub fn now(&self) -> Option<FileStore> {
        self.0.lock().clone()
    }

    /// Replaces it.
    pub fn set(&self, store: Option<FileStore>) {
        *self.0.lock() = store;
    }
}

/// The store of one run. Dropping it ends all transfers.
pub(crate) struct StoredFiles {
    pub(crate) store: FileStore,
    access: Arc<ClusterAccess>,
}

impl StoredFiles {
    pub(crate) fn open(context: &NodeContext, handle: &Handle, me: &Member) -> Result<Self, NodeError> {
        let access = Arc::new(ClusterAccess {
            context: context.clone(),
            client: Mutex::default(),
            nodes: tokio::sync::Mutex::default(),
            silent: Mutex::default(),
            search: tokio::sync::Mutex::default(),
        });
        let settings = context.settings.files.clone();
        let reading = format!("reading the file store {}", settings.folder.display());
        let store = FileStore::open(handle, settings, file_node(me, true), Arc::clone(&access) as _);
        Ok(Self { store: store.map_err(|cause| system::StepError::new(reading, cause))?, access })
    }

    /// Lets the store ask other nodes, and HTTP handlers use it.
    pub(crate) fn connect(&self, client: FilesClient) {
        *self.access.client.lock() = Some(client);
        self.access.context.handle.files.set(Some(self.store.clone()));
    }
}

impl Drop for StoredFiles {
    fn drop(&mut self) {
        self.store.close();
        self.access.context.handle.files.set(None);
        // The link holds the store, so this would keep both alive.
        *self.access.client.lock() = None;
    }
}

fn file_node(member: &Member, is_alive: bool) -> FileNode {
    FileNode { id: member.id, name: member.name.clone(), link: member.link.clone(), is_alive }
}

struct ClusterAccess {
    context: NodeContext,
    client: Mutex<Option<FilesClient>>,
    nodes: tokio::sync::Mutex<Option<(Instant, FileNodes)>>,
    /// Nodes that are not asked until this time.
    silent: Mutex<BTreeMap<NodeId, Instant>>,
    /// Held while ledger and history are searched.
    search: tokio::sync::Mutex<()>,
}

impl ClusterAccess {
    async fn view(&self, linearizable: bool) -> Option<NodeView> {
        let (reply, view) = oneshot::channel();
        let ask = async {
            self.context.handle.requests.send(NodeRequest::View { linearizable, reply }).await.ok()?;
            view.await.ok()
        };
        timeout(VIEW_PATIENCE, ask).await.ok()?
    }

    /// On a worker: asks one replica after the other.
    async fn ask_replica(&self, question: Question, patience: Duration) -> Option<Reply> {
        let view = self.view(false).await?;
        for replica in view.summary?.cluster.replicas.iter().filter(|replica| replica.id != view.node) {
            if let Some(reply) = self.ask(&file_node(replica, true), question.clone(), patience).await {
                return Some(reply);
            }
        }
        None
    }

    async fn find_nodes(&self) -> Option<FileNodes> {
        if self.context.handle.routing.forwards() {
            let Reply::Nodes(nodes) = self.ask_replica(Question::Nodes, VIEW_PATIENCE).await? else {
                return None;
            };
            return Some(nodes);
        }
        let view = self.view(false).await?;
        let is_replica =
            |member: &&Member| view.replicas.as_ref().is_none_or(|replicas| replicas.contains(&member.id));
        let is_alive =
            |id: NodeId| id == view.node || view.roster.iter().all(|node| node.id != id || node.alive);
        let nodes =
            view.ledger.members().filter(is_replica).map(|member| file_node(member, is_alive(member.id)));
        // Older programs would not understand the questions.
        let is_ready = view.ledger.level() >= protocol::stored_file::LEVEL && !view.voters.is_empty();
        is_ready.then(|| FileNodes { nodes: nodes.collect(), voters: view.voters.clone() })
    }
}

impl Cluster for ClusterAccess {
    fn ask<'a>(
        &'a self,
        node: &'a FileNode,
        question: Question,
        patience: Duration,
    ) -> BoxFuture<'a, Option<Reply>> {
        Box::pin(async move {
            let (client, began) = (self.client.lock().clone()?, Instant::now());
            if self.silent.lock().get(&node.id).is_some_and(|until| began < *until) {
                return None;
            }
            // A piece may take long on a slow link, as long as its bytes keep coming.
            let limit = if matches!(question, Question::Read { .. }) { MAX_EXTENSION } else { patience };
            let request = codec::encode(&question);
            let answer = timeout(limit, client.request(node.id, &node.link, &request, patience)).await;
            if let Ok(Ok(bytes)) = answer {
                return codec::decode(&bytes).ok();
            }
            if began.elapsed() >= SILENT_AFTER && matches!(question, Question::Have(_)) {
                let mut silent = self.silent.lock();
                silent.retain(|_, until| began < *until);
                silent.insert(node.id, Instant::now() + began.elapsed());
            }
            None
        })
    }

    fn nodes(&self) -> BoxFuture<'_, Option<FileNodes>> {
        Box::pin(async move {
            let mut kept = timeout(VIEW_PATIENCE, self.nodes.lock()).await.ok()?;
            if kept.as_ref().is_none_or(|(at, _)| at.elapsed() >= NODES_KEPT) {
                *kept = self.find_nodes().await.map(|nodes| (Instant::now(), nodes));
            }
            kept.as_ref().map(|(_, nodes)| nodes.clone())
        })
    }

    fn named(&self, sums: Vec<FileSum>) -> BoxFuture<'_, Option<Vec<FileSum>>> {
        Box::pin(async move {
            let Some(_ledger) = self.context.handle.routing.read_ledger() else {
                let Reply::Named(named) = self.ask_replica(Question::Named(sums), NAMES_PATIENCE).await?
                else {
                    return None;
                };
                return Some(named);
            };
            let _search = self.search.lock().await;
            names::named(self.view(true).await?.ledger, &self.context.handle.history.now()?, sums).await
        })
    }

    fn owners(&self) -> BoxFuture<'_, Option<Vec<FileOwner>>> {
        Box::pin(async move {
            let Some(_ledger) = self.context.handle.routing.read_ledger() else {
                let Reply::Owners(owners) = self.ask_replica(Question::Owners, NAMES_PATIENCE).await? else {
                    return None;
                };
                return Some(owners);
            };
            let _search = self.search.lock().await;
            let retention = self.context.settings.retention;
            names::owners(self.view(false).await?.ledger, &self.context.handle.history.now()?, retention)
                .await
        })
    }
}
