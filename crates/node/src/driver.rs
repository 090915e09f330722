//! Driver of one run: executes the outputs of the node core and converts I/O events into its inputs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Instant;

use broker::{BrokerLink, LeaderEndpoint};
use consensus::{LogEncoder, PeerId};
use executor::{Executor, ExecutorHandover};
use node_core::{Input, NodeCore, Output};
use protocol::{Boot, Member, NodeId, Outcome};
use pubsub::PubSub;
use recodex::RecodexPorts;
use recodex::callbacks::CallbackFeed;
use storage::{ClosingWal, DataDir, DiskEvent, History, Identity, SnapshotDir, WalWriter};
use system::clock::wall_ms;
use tokio::runtime::Handle;
use transport::{ConsensusLink, LinkServices};
use zmq_ports::LabPorts;

use crate::bulk::BulkSources;
use crate::error::NodeError;
use crate::handle::NodeContext;
use crate::inbox::{DiskSignals, EventSenders};
use crate::link_notes::LinkNotes;
use crate::log_lines::EventLogger;
use crate::membership;
use crate::observer::Observer;
use crate::settings::Settings;
use crate::snapshots::{RecentReads, SnapshotEvent, SnapshotManager};
use crate::stored_files::StoredFiles;
use crate::webhooks::WebhookFeed;
use dialing::Announced;
use history_feed::HistoryFeed;
use ledger_use::RouteState;
use outbox::Outbox;
use ports::{LAB_REQUESTS, RECODEX_REQUESTS};
use replies::PendingReplies;
use start::{core_settings, open_broker_link, open_executor, open_link, open_pubsub, own_member, watch_load};

mod credential;
mod dialing;
mod executor_events;
mod history_feed;
mod joining;
mod ledger_use;
mod one_way;
mod outbox;
mod ports;
mod replies;
mod requests;
mod start;

/// Sockets, disk, child processes and pending requests of one run.
pub(crate) struct Driver {
    settings: Arc<Settings>,
    handle: Handle,
    identity: Identity,
    me: Member,
    log: logdb::Log,
    pub(crate) link: ConsensusLink,
    broker: BrokerLink,
    /// Where the broker link leads.
    broker_leader: Option<LeaderEndpoint>,
    link_notes: LinkNotes,
    pub(crate) executor: Executor,
    stored_files: StoredFiles,
    pubsub: PubSub,
    disk: Option<WalWriter>,
    encoder: Option<LogEncoder>,
    snapshots: SnapshotManager,
    senders: EventSenders,
    observer: Observer,
    pub(crate) meter: crate::metrics::WorkMeter,
    lab: LabPorts,
    /// `None` without settings for ReCodEx.
    recodex: Option<RecodexPorts>,
    last_retry: Instant,
    replies: PendingReplies,
    last_request_id: u64,
    /// The last term in which this node was the leader.
    led_term: u64,
    /// The disk is nearly full, and a log line has said so.
    disk_low: bool,
    /// Addresses that peers announced themselves. They replace the ledger's, unless the ledger knows this run of the peer or a later one.
    announced: BTreeMap<NodeId, Announced>,
    route: RouteState,
    /// This node is a worker without attempts, so its load is measured less often.
    is_idle: Arc<AtomicBool>,
    joining: Option<tokio::task::JoinHandle<()>>,
    /// This run has recorded on which machine it is.
    has_noted_home: bool,
    /// How long each member has refused this node as a copy.
    link_refusals: crate::membership::Refusals,
    /// The addresses at which another cluster has answered while this run was being announced.
    foreign: BTreeMap<String, system::StepError>,
    history_feed: HistoryFeed,
    /// `None` without a front end to tell.
    callbacks: Option<CallbackFeed>,
    webhooks: WebhookFeed,
    numbering: crate::handle::CurrentNumbering,
    unresolved: Arc<crate::unresolved::Unresolved>,
}

/// What is known before the driver opens.
pub(crate) struct DriverStart {
    /// Members that a new node learned of while it looked for its cluster.
    pub(crate) members: Vec<Member>,
    /// Entries up to this index are not published: they were committed before this run.
    pub(crate) quiet_index: u64,
    /// The job history.
    pub(crate) history: History,
    /// See [`crate::lifecycle::begins_as_worker`].
    pub(crate) is_worker: bool,
    /// The attempts of the run before, after a restart.
    pub(crate) handover: Option<ExecutorHandover>,
}

impl Driver {
    pub(crate) fn open(
        context: &NodeContext,
        handle: &Handle,
        identity: Identity,
        boot: Boot,
        senders: EventSenders,
        start: DriverStart,
    ) -> Result<Self, NodeError> {
        let DriverStart { members, quiet_index, history, is_worker, handover } = start;
        let settings = Arc::clone(&context.settings);
        let me = own_member(&settings, identity.node, boot);
        let (files, reads) = (SnapshotDir::of(&settings.data, identity), Arc::<RecentReads>::default());
        let stored_files = StoredFiles::open(context, handle, &me)?;
        let sources = BulkSources {
            snapshots: files.clone(),
            recent_reads: Arc::clone(&reads),
            history: history.clone(),
            files: Some(stored_files.store.clone()),
        };
        let events = senders.snapshots.clone();
        let snapshots = SnapshotManager::new(handle, files, events, settings.snapshot_bytes, reads);
        let broker = open_broker_link(&settings, &senders, context.handle.broker.clone())?;
        let services =
            LinkServices { bulk: Arc::new(sources), keys: broker.keys(), bulk_runtime: handle.clone() };
        // The link runs on the event loop's thread, so sending or receiving a message does not wake another thread.
        let link = open_link(&Handle::current(), &settings, identity, &me, &senders, services)?;
        stored_files.connect(link.files());
        let executor = open_executor(context, handle, identity, &stored_files.store, &senders, handover)?;
        let is_idle = watch_load(&senders, &settings, &executor)?;
        let pubsub = open_pubsub(context, handle, identity, &me, &senders, quiet_index)?;
        let (known, client_ports) = (context.handle.members.clone(), context.handle.client_ports.clone());
        let logger = EventLogger::new(identity.node, context.log.clone(), known, client_ports);
        let observer = Observer::new(context.handle.events.clone(), logger);
        // One of them may be the node that this one replaces, which its ledger will never have.
        members.iter().for_each(|member| context.handle.members.add(member));
        let lab = ports::open_lab(context, handle, &senders)?;
        let recodex = ports::open_recodex(context, handle, &senders)?;
        let driver = Self {
            history_feed: HistoryFeed::new(history, context.handle.history.clone(), handle, link.bulk()),
            settings,
            handle: handle.clone(),
            identity,
            me,
            log: context.log.clone(),
            link,
            broker,
            broker_leader: None,
            link_notes: context.handle.links.clone(),
            executor,
            stored_files,
            pubsub,
            disk: None,
            encoder: None,
            snapshots,
            senders,
            observer,
            meter: crate::metrics::WorkMeter::new(Arc::clone(&context.handle.metrics)),
            lab,
            recodex,
            last_retry: Instant::now(),
            replies: PendingReplies::default(),
            last_request_id: 0,
            led_term: 0,
            disk_low: false,
            announced: members.into_iter().map(|member| (member.id, member.into())).collect(),
            route: RouteState::new(context.handle.routing.clone(), is_worker),
            is_idle,
            joining: None,
            has_noted_home: false,
            link_refusals: crate::membership::Refusals::default(),
            foreign: BTreeMap::new(),
            callbacks: ports::open_callbacks(context, handle),
            webhooks: WebhookFeed::new(handle, context),
            numbering: context.handle.numbering.clone(),
            unresolved: Arc::clone(&context.handle.unresolved),
        };
        if identity.founder == identity.node {
            // The founder always gets number 1. Its first log lines need the number before the ledger has it.
            driver.log.set_number(1);
        }

        Ok(driver)
    }

    pub(crate) fn core_settings(&self, identity: Identity, nonce: u32) -> node_core::CoreSettings {
        core_settings(self.me.clone(), &self.settings, identity, nonce)
    }

    /// Starts the job history and the names of members with the ledger that was read from disk.
    pub(crate) fn begin_history(&mut self, ledger: &master::Ledger) {
        self.observer.logger.remember(ledger);
        self.history_feed.begin(ledger);
    }

    /// Keeps the log's encoder until the disk thread starts.
    pub(crate) fn keep_encoder(&mut self, encoder: LogEncoder) {
        self.encoder = Some(encoder);
    }

    pub(crate) fn start_disk(&mut self, folder: DataDir) -> Result<(), NodeError> {
        let Some(encoder) = self.encoder.take() else { return Ok(()) };
        let signals = self.senders.disk.clone();
        let disk = WalWriter::start(folder, encoder, move |event| {
            signals.send_modify(|state: &mut DiskSignals| match event {
                DiskEvent::Synced { number } => state.synced = number,
                DiskEvent::Failed { text } => state.failed = Some(text),
            });
        })?;
        self.disk = Some(disk);
        Ok(())
    }

    /// Returns the number of the oldest write that is not durable yet. `None` if there is none, or after a disk error.
    pub(crate) fn disk_waits_for(&self) -> Option<u64> {
        self.disk.as_ref().and_then(WalWriter::pending_write)
    }

    /// Handles an event of a snapshot thread or task.
    pub(crate) fn on_snapshot_event(&mut self, event: SnapshotEvent, inputs: &mut Vec<Input>) {
        // A draft is published only when the history is durable up to its last command.
        if matches!(event, SnapshotEvent::Drafted(_)) {
            self.history_feed.request_checkpoint();
        }
        self.snapshots.on_event(event, self.disk.as_ref(), inputs);
    }

    /// Returns the outcome of an attempt that needs no time, or `None` if the attempt must be run.
    pub(crate) fn immediate_outcome(&mut self, dispatch: &protocol::Dispatch) -> Option<Outcome> {
        let outcome = Executor::immediate_outcome(dispatch)?;
        self.observer.ran_at_once(dispatch.attempt.job);
        self.meter.ran_at_once(&outcome);
        Some(outcome)
    }

    /// Announces that `/stop` ends this run.
    pub(crate) fn stopped(&self) {
        self.pubsub.publish_stopping();
        self.observer.logger.stopped();
    }

    /// Gives the last answers of this run.
    pub(crate) fn answer_accepted(&mut self) {
        self.replies.answer_accepted();
    }

    /// Gives the last answers, and logs that the process exits while `running` attempts are unfinished.
    pub(crate) fn left(&mut self, running: usize) {
        self.answer_accepted();
        match running {
            0 => tracing::info!(name: "left", "has left"),
            _ => {
                tracing::warn!(name: "left", "has left; {running} attempts end unfinished and will run again")
            }
        }
    }

    /// Logs that this run follows a `/stop`.
    pub(crate) fn resumed(&self) {
        self.observer.logger.resumed();
    }

    /// Starts an iteration. Returns true if the events of all jobs have a reader.
    pub(crate) fn begin_iteration(&mut self) -> bool {
        self.observer.begin_iteration(self.pubsub.jobs_wanted())
    }

    /// Executes the outputs of one iteration in order. Messages are batched for each recipient; log writes come last.
    pub(crate) fn execute(&mut self, core: &mut NodeCore, outputs: Vec<Output>) -> Result<(), NodeError> {
        self.numbering.follow(core.ledger());
        self.broker.set_level(core.level());
        let mut messages: BTreeMap<PeerId, Vec<consensus::Message>> = BTreeMap::new();
        let mut outbox = Outbox::default();
        let mut writes = Vec::new();
        for output in outputs {
            self.meter.on_output(core, &output);
            match output {
                Output::Peer(message) => messages.entry(message.to()).or_default().push(message),
                Output::Write(write) => writes.push(write),
                Output::Follow(leader) => {
                    // This batch is for the previous leader, whose session ends here. So a full link loses nothing.
                    let _ = outbox.send_to_master(&self.broker);
                    self.follow(leader);
                }
                Output::ToMaster(envelope) => {
                    if outbox.add_for_master(&self.broker, &envelope).is_err() {
                        core.handle(Input::SessionLost, wall_ms());
                    }
                }
                Output::ToNode { to, envelope } => outbox.add_for_node(&self.broker, to, &envelope),
                Output::Run(dispatch) => {
                    if core.forwards() {
                        self.observer.logger.own_load(core.worker().load());
                    }
                    self.observer.logger.started(dispatch.attempt.job);
                    self.stored_files.store.set_level(core.level());
                    self.executor.run(&credential::added_to(dispatch, &self.settings));
                }
                Output::Kill(attempt) => self.executor.kill(attempt),
                Output::TimeLimit(attempt, limit) => self.executor.set_time_limit(attempt, limit),
                Output::Attached(worker, action) => self.execute_attached(worker, action),
                Output::Reply { request_id: id, outcome } => match id {
                    ..LAB_REQUESTS => {
                        self.replies.on_outcome(id, outcome, core.ledger(), self.observer.members())
                    }
                    LAB_REQUESTS..RECODEX_REQUESTS => self.lab.on_outcome(id, &outcome),
                    RECODEX_REQUESTS.. => {
                        self.recodex.iter_mut().for_each(|recodex| recodex.on_outcome(id, &outcome))
                    }
                },
                Output::Fetch { from, base } => self.snapshots.fetch(self.link.bulk(), from, base),
                Output::Retired(ledger) => drop(self.handle.spawn_blocking(move || drop(ledger))),
                Output::ReadReady { request_id: LAB_REQUESTS.. } => self.lab.on_read(true),
                Output::ReadLost { request_id: LAB_REQUESTS.. } => self.lab.on_read(false),
                Output::ReadReady { request_id } => self.observer.want_view(request_id),
                Output::ReadLost { request_id } => drop(self.replies.take_view(request_id)),
                Output::NotAdmitted(refusal) => {
                    return Err(NodeError::NotAdmitted(membership::describe_refusal(&refusal)));
                }
                Output::NeedsRepair(why) => {
                    return Err(crate::home::end_until_repaired(&self.settings, self.identity, why));
                }
                Output::Fatal(text) => return Err(NodeError::Fatal(text)),
                Output::Resolve(group, wall_ms) => self.unresolved.add(group, wall_ms),
                Output::Call(call) => self.webhooks.add(call),
                other => self.observe(core, other),
            }
        }
        self.observer.log_immediate();
        self.send_messages(core, messages);
        if outbox.send_all(&self.broker).is_err() {
            core.handle(Input::SessionLost, wall_ms());
        }
        self.write(writes)?;
        self.snapshots.on_iteration_end(core, self.history_feed.durable_upto());
        self.end_iteration(core);
        Ok(())
    }

    fn observe(&mut self, core: &NodeCore, output: Output) {
        match &output {
            Output::Fact { fact, job } => {
                self.history_feed.add_fact(fact, job.as_ref());
                if let Some(recodex) = self.recodex.as_mut().filter(|_| core.is_master()) {
                    recodex.on_fact(&fact.kind, core.ledger());
                }
                self.webhooks.on_fact(&fact.kind);
                if let Some(job) = job {
                    self.lab.on_job_changed(job);
                    self.replies.on_job_changed(job, self.observer.members());
                }
            }
            Output::Promoted { term } => {
                self.led_term = *term;
                self.webhooks.clear();
            }
            Output::Demoted => {
                self.webhooks.clear();
                // This node has lost its majority. While the rest of its entry arrives, the followers would elect nobody.
                if core.term() == self.led_term && core.has_large_unapplied() {
                    self.link.reconnect();
                }
            }
            Output::Roster => {
                self.lab.set_closed_classes(match core.summary() {
                    Some(summary) => summary.cluster.closed_classes.clone(),
                    None => protocol::closed_classes(core.roster().iter().map(|node| &node.offer)),
                });
                self.update_route(core);
            }
            Output::Forwarding | Output::Members => self.update_route(core),
            Output::Restored { index, .. } => {
                self.snapshots.restored(*index);
                self.lab.recheck_jobs(core.ledger());
                self.replies.recheck_jobs(core.ledger(), self.observer.members());
            }
            _ => {}
        }
        self.observer.on_output(core, output);
    }

    fn send_messages(&mut self, core: &mut NodeCore, messages: BTreeMap<PeerId, Vec<consensus::Message>>) {
        for (peer, messages) in messages {
            let to = NodeId(peer.0);
            if !self.link.send(to, messages) {
                core.handle(Input::LinkClosed { peer: to, process_ended: false }, wall_ms());
            }
        }
    }

    fn write(&mut self, writes: Vec<consensus::LogWrite>) -> Result<(), NodeError> {
        match &self.disk {
            Some(disk) if !writes.is_empty() => {
                disk.write(writes).map_err(|full| NodeError::DiskFailed(full.to_string()))
            }
            _ => Ok(()),
        }
    }

    fn end_iteration(&mut self, core: &mut NodeCore) {
        // Runs before any view is made: a job that has left the ledger must be found in the job history.
        if let Some(overloaded) = self.history_feed.queue_results(core.ledger()) {
            core.handle(Input::Overloaded(overloaded), wall_ms());
        }
        self.lab.take_retries().into_iter().for_each(|input| core.handle(input, wall_ms()));
        if self.observer.redial_wanted() {
            self.dial_peers(core);
        }
        let core = &*core;
        self.observer.on_iteration_end(core);
        self.callbacks.iter_mut().for_each(|feed| feed.on_iteration_end(core.ledger(), core.is_master()));
        self.webhooks.on_iteration_end(self.observer.members());
        self.pubsub.on_iteration_end(core, self.observer.leader(), self.observer.members());
        let wanted = self.observer.views_wanted();
        self.replies.send_views(wanted, || self.observer.view(core, self.identity));
        self.replies.on_iteration_end(core);
        self.note_admission(core);
    }

    /// Closes everything, the links to other nodes first. Returns the log writer, which gives the data folder back.
    pub(crate) async fn close(mut self) -> ClosingWal {
        if let Some(joining) = self.joining.take() {
            joining.abort();
        }
        self.link.close().await;
        self.broker.close();
        drop((self.lab, self.recodex, self.stored_files));
        self.pubsub.close();
        self.replies.clear();
        self.executor.kill_all();
        self.history_feed.close().await;
        match self.disk.take() {
            Some(disk) => disk.close(),
            None => unreachable!("the loop starts with the disk and ends with it"),
        }
    }
}
