//! Pub/sub: publishes information about this node and its jobs (port 9997), and collects that of other nodes. Uses ZeroMQ.
//!
//! ```text
//! event loop ─ NodeStatus ─────▶ reporter ─┐
//! events (jobs, leadership) ───▶ reporter ─┼─▶ queue ─▶ publisher: XPUB ─ guard ════▶ subscribers
//! agents (HTTP) ──▶ PubSubState ───────────┘   PubSubState ◀── subscriber: SUB ◀════ the other nodes' XPUB
//!                   PubSubState ─▶ views (HTTP)
//! ```
//!
//! Delivery is not guaranteed: a slow subscriber loses messages, and a disconnected node gets none. So the four kinds of node
//! information are repeated every 30 seconds and whenever a client subscribes.
//!
//! **Leaves out:** who may subscribe, and encryption.

mod cache;
mod event;
mod guarded_socket;
mod limits;
mod messages;
mod node_info;
mod publisher;
mod queue;
mod relay;
mod reporter;
mod state;
mod subscriber;
mod topics;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use node_core::NodeCore;
use protocol::limits::MEMBERS;
use protocol::{Boot, ClusterId, Job, JobState, Load, Member, NodeId};
use system::StepError;
use tokio::runtime::Handle;
use tokio::sync::{broadcast, watch};
use tokio::task::JoinHandle;

pub use cache::CachedValueJson;
pub use event::NodeEvent;
pub use limits::{MESSAGE_VALUE_BYTES, NAME_BYTES, URLS};
pub use relay::{RelaySettings, run as run_station};
pub use state::{PubSubState, PublishError};
pub use topics::{InfoKind, SharedKinds, is_valid_name, share_all};

use limits::{LOAD_INTERVAL, STATUS_INTERVAL};
use messages::MessageSource;
use node_info::{ClusterRoleInfo, LocalInfo, NodeStatus, PublisherAddresses};
use publisher::Publisher;
use queue::PublishQueue;
use reporter::StatusReporter;
use state::PublisherHandle;
use subscriber::Subscriber;

/// Converts what is published as the HTTP interface shows it.
#[derive(Clone)]
pub struct JsonFormats {
    /// Whether jobs are private now. Only their ids, classes and states are published then.
    pub is_private: Arc<dyn Fn() -> bool + Send + Sync>,
    /// A job as JSON text.
    pub job: Arc<JobFormat>,
    /// Resources, which are given in thousandths.
    pub amounts: fn(&BTreeMap<String, u64>) -> serde_json::Value,
}

/// Writes a job.
pub type JobFormat = dyn Fn(&Job, NodeNames<'_>) -> Option<String> + Send + Sync;

/// Returns the name of a node.
pub type NodeNames<'a> = &'a dyn Fn(NodeId) -> String;

/// What pub/sub needs of its node.
pub struct PubSubOptions<'a> {
    /// The state that outlives the run.
    pub state: PubSubState,
    /// `HOST:PORT` to bind.
    pub listen: String,
    /// `HOST:PORT` at which others can subscribe.
    pub address: String,
    /// The node's data folder.
    pub data: &'a Path,
    /// What the node publishes about itself.
    pub share: SharedKinds,
    /// The node's cluster.
    pub cluster: ClusterId,
    /// The node.
    pub member: Member,
    /// Its load.
    pub load: watch::Receiver<Load>,
    /// Its events.
    pub events: broadcast::Receiver<NodeEvent>,
    /// Log entries up to this index are not published, because they are older than this run.
    pub quiet_index: u64,
    /// How jobs and resources are shown.
    pub formats: JsonFormats,
}

/// Pub/sub during one run of the node.
pub struct PubSub {
    state: PubSubState,
    me: LocalInfo,
    status: watch::Sender<NodeStatus>,
    addresses: Arc<PublisherAddresses>,
    next_status: Instant,
    next_counts: Instant,
    queue: Arc<PublishQueue>,
    reporter: JoinHandle<()>,
    subscriber: Subscriber,
    publisher: Publisher,
}

impl PubSub {
    /// Binds the port and starts to subscribe.
    ///
    /// # Errors
    /// [`StepError`], which names the step.
    pub fn open(handle: &Handle, options: PubSubOptions<'_>) -> Result<Self, StepError> {
        let PubSubOptions { state, member, load, events, quiet_index, formats, .. } = options;
        let (queue, repeats) = (Arc::new(PublishQueue::new()?), state.clone());
        let (endpoint, sockets) =
            (format!("tcp://{}", options.listen), options.data.join(broker::PRIVATE_SOCKET_FOLDER));
        let repeats = move |messages| repeats.repeats(messages);
        let publisher = Publisher::start(handle, &sockets, &endpoint, Arc::clone(&queue), repeats)?;
        tracing::debug!(address = publisher.address(), "news: told here");
        let receiver = state.clone();
        let subscriber =
            Subscriber::start(&[topics::INFO, topics::MESSAGE, topics::REPEATED], move |topic, body| {
                receiver.receive(topic, body);
            })?;
        let source =
            MessageSource { node: member.name.clone(), id: member.id.to_string(), boot: member.boot.0 };
        let me = LocalInfo { cluster: options.cluster, member, pubsub_address: options.address };
        state.open(PublisherHandle::new(source, options.share, Arc::clone(&queue)));
        let (status, status_receiver) = watch::channel(NodeStatus::default());
        let reporter = StatusReporter {
            state: state.clone(),
            queue: Arc::clone(&queue),
            commands: subscriber.commands(),
            me: me.clone(),
            status: status_receiver,
            load,
            events,
            quiet_index,
            formats,
        };
        let reporter = handle.spawn(reporter.run());
        let (addresses, next_status) = (Arc::default(), Instant::now());
        Ok(Self {
            state,
            queue,
            me,
            status,
            addresses,
            next_status,
            next_counts: next_status,
            reporter,
            subscriber,
            publisher,
        })
    }

    /// Returns true if a client here has subscribed to jobs.
    #[must_use]
    pub fn jobs_wanted(&self) -> bool {
        self.queue.jobs_wanted()
    }

    /// Stores the pub/sub address that a peer has reported. Ignores reports from earlier runs of the peer.
    pub fn on_address(&mut self, peer: NodeId, boot: Boot, address: String) {
        if self.addresses.get(&peer).is_some_and(|(known, _)| *known > boot) {
            return;
        }
        let addresses = Arc::make_mut(&mut self.addresses);
        if addresses.len() >= MEMBERS && !addresses.contains_key(&peer) {
            let status = self.status.borrow();
            addresses.retain(|id, _| status.members.iter().any(|member| member.id == *id));
        }
        addresses.insert(peer, (boot, address));
    }

    /// Runs after each iteration of the event loop. At most every [`STATUS_INTERVAL`], it passes the node's current status to the
    /// reporter.
    pub fn on_iteration_end(&mut self, core: &NodeCore, leader: Option<NodeId>, members: &Arc<Vec<Member>>) {
        let now = Instant::now();
        if now < self.next_status {
            return;
        }
        self.next_status = now + STATUS_INTERVAL;
        let (core_status, offer) = (core.status(), core.worker().offer());
        let summary = core.summary().map(|summary| &summary.cluster);
        // Under load these numbers change all the time, and each change wakes threads here and on the leader.
        let counts_are_due = !core.has_workers() || now >= self.next_counts;
        if counts_are_due {
            self.next_counts = now + LOAD_INTERVAL;
        }
        self.status.send_if_modified(|status| {
            let same_offer = *status.offer == *offer;
            let mut new = NodeStatus {
                leader,
                term: core_status.term,
                voter: !core.forwards() && core_status.voters.contains(&core_status.id),
                subscribes: !core.has_workers() || core.is_master(),
                offer: if same_offer { Arc::clone(&status.offer) } else { Arc::new(offer.clone()) },
                members: Arc::clone(members),
                addresses: Arc::clone(&self.addresses),
                ..*status
            };
            if counts_are_due {
                let jobs = summary.map_or_else(|| core.ledger().counts(), |summary| summary.jobs.clone());
                let index = summary.map_or(0, |summary| summary.index);
                (new.commit, new.applied) = (core_status.commit.max(index), core_status.applied);
                (new.running, new.queued) =
                    (core.worker().running(), jobs.get(&JobState::Queued).copied().unwrap_or(0));
                // A subscriber makes a worker read the log, whose older jobs are no news.
                if !self.queue.jobs_wanted() {
                    new.quiet_index = new.quiet_index.max(index);
                }
            }
            let changed = *status != new;
            *status = new;
            changed
        });
    }

    /// Publishes that this node stops. Nothing else is published in this run.
    pub fn publish_stopping(&self) {
        self.state
            .publish_last_info(InfoKind::State, &ClusterRoleInfo::of(&self.status.borrow(), &self.me, true));
    }

    /// Closes all sockets. When this returns, the port is free.
    pub fn close(self) {
        self.reporter.abort();
        self.state.close();
        drop(self.subscriber);
        drop(self.publisher);
    }
}
