//! One run of a node: everything that `/stop` closes and drops, and the event loop that drives the node core.

mod batching;
mod lag_log;
mod long_iteration;
mod restart;

use std::time::Duration;

use broker::LinkMessage;
use consensus::{Recovered, SnapshotMeta};
use master::Ledger;
use node_core::{Input, NodeCore, Output};
use protocol::{Boot, Member};
use storage::{ClosingWal, DataDir, DiskHealthState, History, Identity, Watchdog};
use system::clock::wall_ms;
use tokio::runtime::Handle;
use tokio::time::Instant;

use crate::driver::{Driver, DriverStart};
use crate::error::NodeError;
use crate::handle::NodeContext;
use crate::inbox::{EventReceivers, event_channels};
use crate::signals::{NodeSignals, Shutdown};
use crate::stop_warning;
use batching::BatchDeadline;
use lag_log::LagLog;
use restart::RestartProgress;

/// Limit of events of one kind in an iteration. The rest waits for the next iteration.
pub(crate) const ITERATION_EVENTS: usize = 512;
/// After this time, an iteration takes no more batches from the broker link, the lab's ports and ReCodEx's ports.
const ITERATION_TIME: Duration = Duration::from_millis(5);
/// Limit of rounds in an iteration in which attempts that need no time end and free their slots for others.
const IMMEDIATE_ROUNDS: usize = 128;
/// Time after the drain deadline in which a node ends its attempts and returns them.
const RETURN_TIME: Duration = Duration::from_secs(3);

/// Why a run ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum StopReason {
    /// `/stop` was called.
    Stopped,
    /// The process must exit, or execute the installed program.
    Exit,
    /// A write or sync failed. The text names the file and the error.
    DiskFailed(String),
}

/// Progress of a node that was told to exit.
struct DrainState {
    /// Drain deadline: attempts that still run are then ended.
    give_up_at: Instant,
    gave_up: bool,
}

/// The event loop of one run.
pub(crate) struct EventLoop {
    context: NodeContext,
    pub(crate) core: NodeCore,
    pub(crate) driver: Driver,
    receivers: EventReceivers,
    synced: u64,
    tick: Duration,
    /// Election timeout. If the loop is later than this, the others may have elected another leader.
    election: Duration,
    next_tick: Instant,
    /// Ticks for which the last wait was not to end ([`NodeCore::idle_ticks`]).
    idle_ticks: u32,
    lag_log: LagLog,
    watchdog: Watchdog,
    /// How long a leader waits for more commands in a log entry.
    batch_deadline: BatchDeadline,
    restart: RestartProgress,
}

impl EventLoop {
    /// Opens the sockets and the node core. The disk thread gets the data folder when the loop starts.
    pub(crate) fn open(
        context: &NodeContext,
        handle: &Handle,
        identity: Identity,
        boot: Boot,
        state: (Option<(SnapshotMeta, Ledger)>, Recovered),
        members: Vec<Member>,
        history: History,
    ) -> Result<Self, NodeError> {
        let settings = &context.settings;
        let is_worker = crate::lifecycle::begins_as_worker(settings, &state, &members);
        let (snapshot, recovered) = state;
        let (handed, handover) =
            context.handle.restarts.take_work().map(|work| (work.core, work.executor)).unzip();
        let watched: Vec<_> = handover.iter().flat_map(|handover| handover.attempts()).collect();
        let (senders, receivers) = event_channels(watched.len().max(settings.slots as usize));
        if let Some(cut) = &recovered.torn_tail {
            tracing::warn!(
                name: "torn-tail",
                "cut a torn tail of {} bytes at offset {} of log segment {}: it was never acknowledged",
                cut.bytes, cut.offset, cut.segment
            );
        }
        let snapshot_index = snapshot.as_ref().map_or(0, |(base, _)| base.index);
        let quiet_index = recovered.hard.map_or(0, |hard| hard.commit).max(snapshot_index);
        let start = DriverStart { members, quiet_index, history, is_worker, handover };
        let mut driver = Driver::open(context, handle, identity, boot, senders, start)?;
        let nonce =
            system::random_u64().map_err(|error| system::StepError::new("starting the node", error))?;
        let core_settings = driver.core_settings(identity, nonce as u32);
        let core = NodeCore::open_from(core_settings, snapshot, recovered.hard, recovered.entries)?;
        driver.begin_history(core.ledger());
        driver.keep_encoder(recovered.encoder);
        let tick = Duration::from_millis(settings.tick_ms());
        let election = Duration::from_millis(settings.election_ms);
        let watchdog = Watchdog::new(settings.disk.hangs_ms, settings.tick_ms());
        let next_tick = Instant::now() + tick;
        let mut event_loop = Self {
            context: context.clone(),
            core,
            driver,
            receivers,
            synced: 0,
            tick,
            election,
            next_tick,
            idle_ticks: 0,
            lag_log: LagLog::default(),
            watchdog,
            batch_deadline: BatchDeadline::default(),
            restart: RestartProgress::default(),
        };
        handed.into_iter().for_each(|handed| event_loop.adopt(handed, &watched));
        Ok(event_loop)
    }

    /// Runs until the node is stopped, told to exit or its disk fails. Returns the log writer, which gives the data folder back.
    pub(crate) async fn serve(
        mut self,
        signals: &mut NodeSignals,
        folder: DataDir,
        is_resumed: bool,
    ) -> Result<(ClosingWal, StopReason), NodeError> {
        self.driver.start_disk(folder)?;
        // Clears the disk state that an earlier run reported.
        self.context.handle.disk.set(None);
        self.context.handle.stop_switch.confirm(false);
        if is_resumed {
            self.driver.resumed();
        }
        self.driver.join_cluster(&self.core);
        let mut inputs = Vec::with_capacity(ITERATION_EVENTS);
        let mut drain: Option<DrainState> = None;
        loop {
            if signals.is_stopping() {
                self.driver.stopped();
                return Ok((self.close().await, StopReason::Stopped));
            }
            let shutdown = *signals.shutdown.borrow_and_update();
            if shutdown != Shutdown::No {
                let drain = drain.get_or_insert_with(|| self.start_drain());
                if !drain.gave_up && Instant::now() >= drain.give_up_at {
                    drain.gave_up = true;
                    self.give_up();
                }
                if self.core.is_ready_to_leave() {
                    // Under steady load some request is always open, and would end with an unknown outcome at the time limit.
                    signals.requests.close();
                }
                let is_over = Instant::now() >= drain.give_up_at + RETURN_TIME;
                if shutdown == Shutdown::AtOnce || is_over || self.core.may_exit() {
                    self.driver.left(self.core.worker().held().count());
                    return Ok((self.close().await, StopReason::Exit));
                }
            } else if self.advance_restart().await {
                self.driver.answer_accepted();
                return Ok((self.close().await, StopReason::Exit));
            }
            let mut result = self.wait(signals, &mut inputs).await;
            if result.is_ok() {
                let keep_alives = self.core.keep_alives_during(&inputs);
                if keep_alives.is_empty() {
                    result = self.process(&mut inputs);
                } else {
                    (self, result) =
                        Box::pin(self.process_aside(std::mem::take(&mut inputs), keep_alives)).await;
                }
            }
            if let Err(error) = result {
                let Some(why) = error.disk_failure() else { return Err(error) };
                // After a disk error memory proves nothing, so nothing more is sent. Peers see closed links, as after a crash.
                return Ok((self.close().await, StopReason::DiskFailed(why)));
            }
        }
    }

    /// Waits for the first event, then takes all waiting events: those of peers first, each kind up to its limit.
    async fn wait(&mut self, signals: &mut NodeSignals, inputs: &mut Vec<Input>) -> Result<(), NodeError> {
        let has_enough = self.core.has_enough_uncommitted();
        self.idle_ticks = u32::try_from(self.core.idle_ticks()).unwrap_or(0);
        let tick_due = self.next_tick + self.tick * self.idle_ticks;
        let due = self.driver.recodex_deadline().map_or(tick_due, |due| tick_due.min(due.into()));
        let due = self.batch_deadline.end_of(self.core.is_batching()).map_or(due, |end| due.min(end));
        let receivers = &mut self.receivers;
        let first = async {
            tokio::select! {
                biased;
                _ = signals.stopping.changed() => {}
                _ = signals.shutdown.changed(), if *signals.shutdown.borrow() != Shutdown::AtOnce => {}
                Some(event) = receivers.peers.recv() => self.driver.on_link_event(event, inputs),
                Ok(()) = receivers.disk.changed() => {}
                Some(batch) = receivers.broker.recv(), if !has_enough => on_broker_messages(batch, inputs),
                Some(event) = receivers.executor.recv() => self.driver.on_executor_event(event, &self.core, inputs),
                Some(request) = signals.requests.recv(), if !has_enough => {
                    self.restart.admit(request).into_iter().for_each(|request| self.driver.on_request(request, &self.core, inputs));
                }
                Some(batch) = receivers.lab.recv() => self.driver.on_lab_events(batch, inputs),
                Some(batch) = receivers.recodex.recv() => self.driver.on_recodex_events(batch, &self.core, inputs),
                Some(event) = receivers.snapshots.recv() => self.driver.on_snapshot_event(event, inputs),
                Ok(()) = receivers.load.changed() => {
                    let load = *receivers.load.borrow_and_update();
                    self.driver.on_load(load, self.core.level(), inputs);
                    let mut progress = self.context.handle.outputs.progress();
                    progress.extend(self.driver.recodex_progress(self.core.ledger()));
                    inputs.push(Input::Progress(progress));
                }
                Some(joined) = receivers.joined.recv() => self.driver.joined(joined?),
                () = tokio::time::sleep_until(due) => {}
            }
            Ok::<(), NodeError>(())
        };
        // The link's tasks run on this thread too. They get a chance to run before each iteration, however many events wait. If
        // the loop slept, they have had it.
        if !slept_for(first).await? {
            tokio::task::yield_now().await;
        }
        self.take_waiting(signals, inputs)?;
        if self.batch_deadline.is_over() {
            inputs.push(Input::BatchReady);
        }
        Ok(())
    }

    fn take_waiting(&mut self, signals: &mut NodeSignals, inputs: &mut Vec<Input>) -> Result<(), NodeError> {
        let began = Instant::now();
        let receivers = &mut self.receivers;
        while inputs.len() < ITERATION_EVENTS {
            let Ok(event) = receivers.peers.try_recv() else { break };
            self.driver.on_link_event(event, inputs);
        }
        let disk = receivers.disk.borrow_and_update().clone();
        if let Some(text) = disk.failed {
            return Err(NodeError::DiskFailed(text));
        }
        if disk.synced > self.synced {
            self.synced = disk.synced;
            inputs.push(Input::Synced(disk.synced));
        }
        for _ in 0..ITERATION_EVENTS {
            let Ok(batch) = receivers.broker.try_recv() else { break };
            on_broker_messages(batch, inputs);
            if began.elapsed() > ITERATION_TIME {
                break;
            }
        }
        for _ in 0..ITERATION_EVENTS {
            let Ok(event) = receivers.executor.try_recv() else { break };
            self.driver.on_executor_event(event, &self.core, inputs);
        }
        while began.elapsed() <= ITERATION_TIME {
            let Ok(batch) = receivers.lab.try_recv() else { break };
            self.driver.on_lab_events(batch, inputs);
        }
        while began.elapsed() <= ITERATION_TIME {
            let Ok(batch) = receivers.recodex.try_recv() else { break };
            self.driver.on_recodex_events(batch, &self.core, inputs);
        }
        for _ in 0..ITERATION_EVENTS {
            let Ok(request) = signals.requests.try_recv() else { break };
            if let Some(request) = self.restart.admit(request) {
                self.driver.on_request(request, &self.core, inputs);
            }
        }
        Ok(())
    }

    /// Runs one iteration: handles all inputs, then at most one tick, however late it is.
    fn process(&mut self, inputs: &mut Vec<Input>) -> Result<(), NodeError> {
        let wall_ms = wall_ms();
        self.deliver_idle_ticks(wall_ms);
        self.driver.reject_overdue(inputs);
        for input in inputs.drain(..) {
            self.driver.meter.on_input(&input);
            self.core.handle(input, wall_ms);
        }
        let now = Instant::now();
        if now >= self.next_tick {
            let late = now - self.next_tick;
            if late > self.election {
                self.core.handle(Input::LoopLate, wall_ms);
            }
            if self.lag_log.admits(late, now) {
                tracing::warn!(name: "lag", "the event loop was {} ms late", late.as_millis());
            }
            self.next_tick = now + self.tick.saturating_sub(late.min(self.tick / 2));
            self.watch_disk(wall_ms);
            self.driver.report_ledger_use(&mut self.core);
            // Before the tick, in which schedules become due.
            if let Some(tokens) = &self.context.settings.security.tokens {
                self.core.handle(Input::OwnNames(tokens.now().own_names()), wall_ms);
                self.core.handle(Input::OwnUnless(self.context.settings.security.own_unless()), wall_ms);
            }
            self.core.handle(Input::Tick, wall_ms);
            if self.core.is_transferring() {
                self.context.handle.transfers.note();
            }
            self.driver.retry_requests(&mut self.core, wall_ms);
        }
        self.core.watch(self.driver.begin_iteration());
        let outputs = self.outputs(wall_ms);
        if self.context.settings.idle_timeout_ms.is_some() {
            let worker = self.core.worker();
            self.context
                .handle
                .activity
                .set_busy(worker.held().next().is_some() || worker.has_unsettled_results());
        }
        self.driver.execute(&mut self.core, outputs)
    }

    /// Delivers the ticks that a worker has slept through, but for the last one that is due.
    fn deliver_idle_ticks(&mut self, wall_ms: u64) {
        for _ in 0..self.idle_ticks {
            if Instant::now() < self.next_tick + self.tick {
                return;
            }
            self.next_tick += self.tick;
            self.core.handle(Input::Tick, wall_ms);
        }
    }

    /// Reports to the core and the log when a write hangs and when it is done. A leader whose disk hangs transfers leadership.
    fn watch_disk(&mut self, wall_ms: u64) {
        let Some(hangs) = self.watchdog.check(self.driver.disk_waits_for()) else { return };
        if hangs {
            let limit_ms = self.context.settings.disk.hangs_ms;
            tracing::error!(
                name: "disk-hangs",
                "Disk hangs: a write takes over {limit_ms} ms. Nothing is acknowledged until it is done"
            );
        } else {
            tracing::info!(name: "disk-well", "Disk goes on: what hung is written");
        }
        self.context.handle.disk.set(hangs.then_some(DiskHealthState::Hangs));
        self.core.handle(Input::DiskHangs(hangs), wall_ms);
    }

    /// Returns the outputs of the core. An attempt that needs no time ends in the iteration in which it starts and frees its slot
    /// for the next one, so that many results are sent together.
    fn outputs(&mut self, wall_ms: u64) -> Vec<Output> {
        let mut outputs = Vec::new();
        for _ in 0..IMMEDIATE_ROUNDS {
            let mut ended = Vec::new();
            for output in self.core.process(wall_ms) {
                match output {
                    Output::Run(dispatch) => match self.driver.immediate_outcome(&dispatch) {
                        Some(outcome) => ended.push(Input::Ended { attempt: dispatch.attempt, outcome }),
                        None => outputs.push(Output::Run(dispatch)),
                    },
                    other => outputs.push(other),
                }
            }
            if ended.is_empty() {
                return outputs;
            }
            ended.into_iter().for_each(|ended| self.core.handle(ended, wall_ms));
        }
        outputs.extend(self.core.process(wall_ms));
        outputs
    }

    /// Starts the drain: no new attempts, leadership goes to another node, and running attempts get time to end.
    fn start_drain(&mut self) -> DrainState {
        self.core.handle(Input::Drain, wall_ms());
        let running = self.core.worker().held().count();
        let deadline_ms = self.context.settings.drain_deadline_ms;
        tracing::info!(
            name: "leaving",
            "is leaving: {running} attempts run here, they have {deadline_ms} ms"
        );
        let ages = self.driver.executor.ages();
        if let Some(text) = stop_warning::text(&self.context.settings.name, ages, deadline_ms) {
            tracing::warn!(name: "leaving", "{text}");
        }
        DrainState { give_up_at: Instant::now() + Duration::from_millis(deadline_ms), gave_up: false }
    }

    /// Ends the attempts that still run at the drain deadline.
    fn give_up(&mut self) {
        self.core.handle(Input::GiveUp, wall_ms());
        let running = self.core.worker().held().count();
        tracing::warn!(
            name: "leaving",
            "ends {running} attempts unfinished: their time is over, and they run elsewhere"
        );
    }

    /// Closes all sockets and kills all child processes at once. What is not on disk is dropped.
    async fn close(self) -> ClosingWal {
        drop(self.core);
        self.context.handle.activity.set_busy(false);
        self.driver.close().await
    }
}

/// Awaits `first`. Returns true if it was not ready at once.
async fn slept_for<E>(first: impl Future<Output = Result<(), E>>) -> Result<bool, E> {
    let mut first = std::pin::pin!(first);
    let mut slept = false;
    std::future::poll_fn(|context| {
        let polled = first.as_mut().poll(context);
        slept |= polled.is_pending();
        polled
    })
    .await
    .map(|()| slept)
}

fn on_broker_messages(batch: Vec<LinkMessage>, inputs: &mut Vec<Input>) {
    for message in batch {
        inputs.push(match message {
            LinkMessage::ToMaster { envelope } => Input::ToMaster(envelope),
            LinkMessage::ToNode { envelope } => Input::ToNode(envelope),
            LinkMessage::Arriving { from, session } => Input::BrokerArriving { from, session },
        });
    }
}
