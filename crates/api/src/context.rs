//! State that the request handlers share.

pub(crate) mod state;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use http_service::proxy::{CONNECT_PATIENCE, Forwarder};
use http_service::{AccessRules, Caller, ClusterClient};
use node::RefusalLog;
use node::webhooks::WebhookClient;
use node_services::NodeClient;
use parking_lot::Mutex;
use protocol::NodeId;
use tokio::sync::{OnceCell, Semaphore};

use self::state::{
    Contact, FailureAnswers, OverflowIndexes, Recent, SeriesSums, ShrinkState, UnusableSecrets, UsageAnswers,
};
use super::limits::{BACKUPS, EVENT_STREAMS, PEER_PATIENCE, WEBHOOK_TESTS};

/// What a handler works with: the client of its node, and the state of the HTTP side.
#[derive(Clone)]
pub(super) struct ApiContext {
    node_client: NodeClient,
    pub(super) state: Arc<ApiState>,
}

pub(super) struct ApiState {
    /// Access rules for every request; they also stop and resume the node.
    pub(super) access_rules: AccessRules,
    /// HTTP client for other nodes.
    pub(super) client: ClusterClient,
    /// Sends requests to a replica while this node is a worker.
    pub(super) forwarder: Forwarder,
    /// Client for the log store, if one is configured.
    pub(super) log_store: Option<logdb::LogStoreClient>,
    /// The log store in this node, or why it could not be opened.
    pub(super) embedded_store: OnceCell<Result<logdb::EmbeddedStore, String>>,
    /// Searches in the log lines of all nodes that may run at once.
    pub(super) merged_searches: Semaphore,
    pub(super) streams: Arc<Semaphore>,
    /// What this node has noticed of each member.
    pub(super) contacts: Mutex<BTreeMap<NodeId, Contact>>,
    /// Recently refused requests to join, so that repetitions are not logged.
    pub(super) refusals: Mutex<RefusalLog>,
    pub(super) failures: tokio::sync::Mutex<FailureAnswers>,
    pub(super) series: tokio::sync::Mutex<SeriesSums>,
    pub(super) webhook_client: OnceCell<WebhookClient>,
    /// Tests of webhooks that may run at once.
    pub(super) webhook_tests: Semaphore,
    /// Backups that may be made at once.
    pub(super) backups: Arc<Semaphore>,
    /// Archives of result files that may be made at once.
    pub(super) result_archives: Arc<Semaphore>,
    pub(super) overflow_indexes: Mutex<OverflowIndexes>,
    pub(super) table_scans: Mutex<state::TableScans>,
    /// Whether room is being given back to the disk.
    pub(super) shrink: Mutex<ShrinkState>,
    /// What was seen in the last minutes.
    pub(super) recent: Mutex<Recent>,
    pub(super) usage: Mutex<UsageAnswers>,
    pub(super) unusable_secrets: Arc<tokio::sync::Mutex<UnusableSecrets>>,
    /// The kinds of receivers of alerts that fail. They are kept here, so that a status decrypts nothing.
    pub(super) failing_receivers: Mutex<Vec<String>>,
    /// By the name of the schedule.
    pub(super) schedule_outcomes: Mutex<BTreeMap<String, state::ScheduleOutcome>>,
}

impl std::ops::Deref for ApiContext {
    type Target = NodeClient;

    fn deref(&self) -> &NodeClient {
        &self.node_client
    }
}

impl ApiContext {
    pub(super) fn new(node_client: NodeClient, access_rules: AccessRules) -> Self {
        let node = &node_client.node;
        let security = &node.settings.security;
        let client = ClusterClient::new(security, |limits| {
            limits.connect_timeout(Duration::from_secs(2)).timeout(PEER_PATIENCE)
        });
        // The address is valid: the settings were checked at the start.
        let log_store = node.settings.logdb.as_deref();
        let log_store = log_store
            .and_then(|url| logdb::LogStoreClient::new(url, security, node.handle.stop_switch.watch()).ok());
        let to_replicas = ClusterClient::new(security, |limits| limits.connect_timeout(CONNECT_PATIENCE));
        let state = Arc::new(ApiState {
            forwarder: Forwarder::new(to_replicas, Arc::clone(&node.handle.stop_switch)),
            access_rules,
            log_store,
            embedded_store: OnceCell::new(),
            merged_searches: Semaphore::new(super::limits::MERGED_SEARCHES),
            client,
            streams: Arc::new(Semaphore::new(EVENT_STREAMS)),
            contacts: Mutex::default(),
            refusals: Mutex::default(),
            failures: tokio::sync::Mutex::default(),
            series: tokio::sync::Mutex::default(),
            webhook_client: OnceCell::new(),
            webhook_tests: Semaphore::new(WEBHOOK_TESTS),
            backups: Arc::new(Semaphore::new(BACKUPS)),
            result_archives: Arc::new(Semaphore::new(super::limits::RESULT_ARCHIVES)),
            overflow_indexes: Mutex::default(),
            table_scans: Mutex::default(),
            shrink: Mutex::default(),
            recent: Mutex::default(),
            usage: Mutex::default(),
            unusable_secrets: Arc::default(),
            failing_receivers: Mutex::default(),
            schedule_outcomes: Mutex::default(),
        });
        Self { node_client, state }
    }

    /// The context for a request of this caller.
    pub(super) fn for_caller(self, caller: &Caller) -> Self {
        Self { node_client: self.node_client.for_caller(caller), ..self }
    }
}
