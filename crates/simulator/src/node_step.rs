//! One step of a node: passes the inbox to the node core, then executes and checks the outputs.

use std::sync::Arc;

use node_core::{AttachedAction, Input, Output, WorkerId};
use protocol::limits::DISK_HANGS_MS;
use protocol::{Boot, Command, CommandBatch, Dispatch, Envelope, Fact, Job, NodeId, ToMaster, ToNode, codec};

use crate::bandwidth::Connection;
use crate::disk::DiskFault;
use crate::executor::SimProgram;
use crate::invariants::{CheckResult, must};
use crate::limits::{
    BATCH_WAIT_US, LEDGER_CHECK_ENTRIES, MS, NODES_WITHOUT_WORKERS, SLOW_DISK_BYTES_A_US, SPEED_WINDOWS_US,
};
use crate::network::SessionDirection;
use crate::node::{self, RESOURCE_MILLI};
use crate::world::{Event, World};

impl World<'_> {
    pub(crate) fn step_node(&mut self, host: usize, boot: Boot) -> CheckResult {
        let wall_ms = self.wall_ms(host);
        let is_newest_leader = self.leader() == Some(host);
        self.report_ledger_use(host);
        let Some(running) = self.nodes[host].run(boot).filter(|running| !running.paused) else {
            return Ok(());
        };
        running.woken = false;
        let inputs = running.inbox.take();
        let keep_alives = running.core.keep_alives_during(&inputs);
        let applied_bytes = running.core.bytes_after_snapshot();
        let more = !running.inbox.is_empty();
        let leads = running.core.is_master().then(|| running.core.term());
        let (mut dispatched, index_before) = (false, running.core.ledger().applied());
        for input in inputs {
            if let (Some(term), Input::ToMaster(envelope)) = (leads, &input)
                && let (true, ToMaster::Report(report) | ToMaster::ReportWithLedger(report, _)) =
                    (envelope.term == term, &envelope.body)
                && self.contacts.report(host, envelope, report, self.now_us)
                && is_newest_leader
                && running.core.ledger().silence_of(envelope.from).is_none()
            {
                self.checker.handovers.heard_us.insert(envelope.from, self.now_us);
            }
            dispatched |= matches!(&input, Input::ToNode(Envelope { body: ToNode::Dispatch(_), .. }));
            running.core.handle(input, wall_ms);
        }
        let outputs = running.core.process(wall_ms);
        let applied_bytes = running.core.bytes_after_snapshot().saturating_sub(applied_bytes);
        let batching = running.core.is_batching();
        let begun = batching.filter(|_| std::mem::replace(&mut running.batching, batching) != batching);
        if let Some(wait) = begun {
            let delay_us = self.rng.between(MS, BATCH_WAIT_US);
            self.after(delay_us, Event::BatchTimeout(host, boot, wait));
        }
        self.take_time_to_apply(host, applied_bytes, &keep_alives);
        if more {
            self.wake(host);
        }
        self.digest.word(outputs.len() as u64);
        let members_changed = outputs.iter().any(|output| matches!(output, Output::Members));
        if members_changed {
            self.note_replicas(host);
        }
        if members_changed || leads.is_none() {
            self.check_configuration(host, index_before)?;
        }
        self.advance_timed_fault(host)?;
        for output in outputs {
            self.execute(host, output)?;
            if self.nodes[host].running.is_none() {
                return Ok(());
            }
        }
        self.flush(host);
        self.maybe_snapshot(host);
        if dispatched {
            self.check_capacity(host)?;
        }
        self.check_ledger(host, members_changed)
    }

    /// Ends a leader's wait for a fuller entry.
    pub(crate) fn end_batching(&mut self, host: usize, boot: Boot, wait: u64) {
        if self.nodes[host].run(boot).is_some_and(|running| running.core.is_batching() == Some(wait)) {
            self.push_input(host, Input::BatchReady);
        }
    }

    fn execute(&mut self, host: usize, output: Output) -> CheckResult {
        match output {
            Output::Peer(message) => return self.send_peer(host, message),
            Output::Write(write) => return self.write(host, write),
            Output::Follow(leader) => {
                // A real node without a current ledger has the address from the leader's hello.
                let is_announced = self.has_workers()
                    || self.nodes[host].running.as_ref().is_some_and(|running| running.core.forwards());
                if let Some(running) = &mut self.nodes[host].running {
                    running.broker_link =
                        leader.map(|leader| (leader.node, is_announced || leader.address.is_some()));
                }
            }
            Output::ToMaster(envelope) => return self.send_to_master(host, envelope),
            Output::ToNode { to, envelope } => return self.send_to_node(host, to, envelope),
            Output::Run(dispatch) => return self.run_attempt(host, &dispatch),
            Output::Kill(attempt) => {
                let boot = self.nodes[host].boot;
                self.checker.killed((self.nodes[host].id, boot), attempt)?;
                if self.nodes[host].running.as_mut().is_some_and(|running| running.executor.kill(attempt)) {
                    let grace_us = self.rng.between(MS, 500 * MS);
                    self.after(grace_us, Event::AttemptEnd(host, boot, attempt, false));
                }
            }
            Output::TimeLimit(attempt, limit) => {
                self.nodes[host]
                    .running
                    .iter_mut()
                    .for_each(|running| running.executor.set_limit(attempt, limit));
            }
            Output::Reply { request_id, outcome } => {
                return self.on_outcome(host, request_id, outcome);
            }
            Output::ReadReady { request_id } => return self.on_read_ready(host, request_id),
            Output::ReadLost { request_id } => self.clients.forget(request_id),
            Output::Fact { fact, job } => return self.on_fact(host, &fact, job.as_ref()),
            Output::Promoted { term } => return self.promoted(host, term),
            Output::Demoted => self.log(|| format!("n{} leads no longer", host + 1)),
            Output::NotAdmitted(refusal) => {
                return must(false, "acked_survives", || format!("n{} is not let in: {refusal:?}", host + 1));
            }
            Output::Diverged { node, index } => {
                return must(false, "same_ledger", || {
                    format!("{node} differs from n{} at index {index}", host + 1)
                });
            }
            Output::NeedsRepair(why) => return self.end_with_old_disk(host, &why),
            Output::Fatal(text) => {
                return must(false, "same_ledger", || format!("n{} must stop: {text}", host + 1));
            }
            Output::Attached(worker, action) => return self.on_attached(host, worker, action),
            Output::Fetch { from, base } => self.fetch(host, from, base),
            Output::Restored { index, last_fact } => self.restored(host, index, last_fact),
            Output::LeaderChanged { term, leader } => return self.checker.followed(host + 1, term, leader),
            Output::Resolve(group, wall_ms) => self.begin_resolving(host, group, wall_ms),
            Output::Call(call) => self.call_webhook(host, &call),
            Output::Links => {
                if let Some(running) = &mut self.nodes[host].running {
                    running.links = running.core.peers().into_iter().map(|(node, _)| node).collect();
                }
            }
            Output::Forwarding
            | Output::LoadsCompared(_)
            | Output::Members
            | Output::Outdated(_)
            | Output::Roster
            | Output::Retired(_) => {}
        }
        Ok(())
    }

    fn on_attached(&mut self, host: usize, worker: WorkerId, action: AttachedAction) -> CheckResult {
        match (action, worker) {
            (AttachedAction::Assign(dispatch), WorkerId::Lab(_)) => {
                self.run_on_lab_worker(host, worker, &dispatch)
            }
            (AttachedAction::Assign(dispatch), _) => self.run_on_recodex_worker(host, worker, &dispatch),
            (AttachedAction::Late(attempt), _) => self.on_lab_worker_late(host, worker, attempt),
            (AttachedAction::Lost(attempt), _) => {
                self.on_recodex_worker_lost(host, worker, attempt);
                Ok(())
            }
            (AttachedAction::Refused, _) => {
                must(false, "queue_moves", || format!("n{} has no room for {worker:?}", host + 1))
            }
        }
    }

    fn on_fact(&mut self, host: usize, fact: &Arc<Fact>, job: Option<&Arc<Job>>) -> CheckResult {
        self.digest.word(fact.number);
        if let Some(running) = &mut self.nodes[host].running {
            let before = std::mem::replace(&mut running.last_fact, fact.number);
            must(fact.number == before + 1, "logs_complete", || {
                format!("n{} tells fact {} after fact {before}", host + 1, fact.number)
            })?;
        }
        self.nodes[host].history.add_fact(fact, job);
        self.checker.fact(self.now_us, fact, job)
    }

    fn promoted(&mut self, host: usize, term: u64) -> CheckResult {
        self.log(|| format!("n{} leads term {term}", host + 1));
        self.contacts.promoted(host, self.now_us);
        let applied = self.nodes[host].running.as_ref().map_or(0, |running| running.core.ledger().applied());
        self.checker.promoted(self.nodes[host].id, term, applied)
    }

    fn write(&mut self, host: usize, write: consensus::LogWrite) -> CheckResult {
        self.check_proposals(host, &write)?;
        self.check_receiver(host, &write)?;
        self.nodes[host].disk.write(write);
        Ok(())
    }

    /// Checks the commands that a leader adds to its log.
    fn check_proposals(&self, host: usize, write: &consensus::LogWrite) -> CheckResult {
        let leads = self.nodes[host].running.as_ref().filter(|running| running.core.is_master());
        let Some(term) = leads.map(|running| running.core.term()) else { return Ok(()) };
        for entry in write.entries.iter().filter(|e| e.term == term && e.kind == consensus::Kind::Normal) {
            let Ok(entry) = codec::decode::<CommandBatch>(&entry.data) else { continue };
            for command in &entry.commands {
                if let Command::Requeue { job, attempt, cause } = command {
                    let attempt = protocol::AttemptRef { job: *job, attempt: *attempt };
                    // A node whose disk is lost never starts again.
                    let boot_now = |id: NodeId| {
                        let node = &self.nodes[node::host_of(id)];
                        if node.id == id { node.boot } else { Boot(u64::MAX) }
                    };
                    let leader = (host, self.nodes[host].id);
                    self.contacts.check_requeue(
                        &self.checker,
                        leader,
                        attempt,
                        (*cause, boot_now, self.now_us),
                    )?;
                }
            }
        }
        Ok(())
    }

    /// Starts to write the waiting data if the disk is idle.
    pub(crate) fn flush(&mut self, host: usize) {
        let node = &mut self.nodes[host];
        let Some(bytes) = node.disk.begin() else { return };
        for piece in node.disk.pending_bytes() {
            self.digest.bytes(piece);
        }
        let (boot, sync_us, disk_fault) = (node.boot, node.sync_us, node.disk.fault);
        let bytes_a_us = if self.sent_data.is_some() { SLOW_DISK_BYTES_A_US } else { 100 };
        let time_us = self.rng.between(200, sync_us) + bytes as u64 / bytes_a_us;
        let fails = matches!(disk_fault, Some(DiskFault::Full | DiskFault::FailsOnce));
        let ended = if fails { Event::DiskFailed(host, boot) } else { Event::Synced(host, boot) };
        self.after(time_us, ended);
        if let Some(number) = self.nodes[host].disk.waits_for() {
            self.after(DISK_HANGS_MS * MS, Event::DiskHangs(host, boot, number));
        }
    }

    /// Checks the ledger after a step that has applied entries.
    /// - `same_ledger`: the ledger equals that of any other node after the same index.
    /// - `acked_survives`: before an entry is applied anywhere, a majority of the voters has synced it. A voter whose disk was
    ///   lost later still counts with its old content: its confirmations were valid when it sent them. It never votes again, so
    ///   every later majority includes one of the others.
    fn check_ledger(&mut self, host: usize, members_changed: bool) -> CheckResult {
        let Some(running) = &self.nodes[host].running else { return Ok(()) };
        let ledger = running.core.ledger();
        let applied = ledger.applied();
        self.checker.ledger(host + 1, ledger)?;
        self.checker.calls_are_owed_once(ledger)?;
        self.check_calls(host)?;
        let Some(running) = &self.nodes[host].running else { return Ok(()) };
        let ledger = running.core.ledger();
        if applied <= self.checker.highest_applied {
            return Ok(());
        }
        self.checker.highest_applied = applied;
        if applied % LEDGER_CHECK_ENTRIES == 0 {
            ledger.check();
        }
        let status = running.core.status();
        if members_changed || status.joint {
            return Ok(());
        }
        let term = self.nodes[host].disk.term(applied);
        let safe = status.voters.iter().filter(|voter| {
            let id = NodeId(voter.0);
            let disk = self.nodes[node::host_of(id)].disk_of(id);
            disk.zip(term).is_some_and(|(disk, term)| disk.holds(applied, term))
        });
        let (safe, voters) = (safe.count(), status.voters.len());
        must(2 * safe > voters, "acked_survives", || {
            format!("n{} applies index {applied} while {safe} of {voters} voters have synced it", host + 1)
        })
    }

    /// `never_over_capacity`: a worker never holds more attempts than it has slots, including those whose job has already ended.
    /// Prefetched attempts are allowed in addition, as many as the worker's speed permits, or any number if each worker has its
    /// own queue. Attempts also never exceed a resource.
    fn check_capacity(&self, host: usize) -> CheckResult {
        let node = &self.nodes[host];
        let Some(running) = &node.running else { return Ok(()) };
        let own = |attempt: &protocol::AttemptRef| {
            self.checker.jobs.get(&attempt.job).is_some_and(|job| !job.is_lab)
        };
        let held = running.core.worker().held().filter(own).count();
        let needs_resource = |attempt: &protocol::AttemptRef| {
            let job = self.checker.jobs.get(&attempt.job);
            job.and_then(|job| job.attempts.get(attempt.attempt as usize - 1))
                .is_some_and(|one| one.has_resource)
        };
        let resource_users = running.core.worker().held().filter(needs_resource).count() as u64;
        must(resource_users * RESOURCE_MILLI <= 1_000, "never_over_capacity", || {
            format!("n{} holds {resource_users} attempts of which two have room", host + 1)
        })?;
        if held <= node.slots as usize || self.config.policy == master::Policy::Multi {
            return Ok(());
        }
        if crate::limits::has_slow_links(self.config.seed) && self.checker.calm_since(self.now_us).is_none() {
            // The leader measures the speed by the arrival of results, which may have waited for any time.
            return Ok(());
        }
        let [calm_us, late_us] = SPEED_WINDOWS_US;
        let within_us = if self.checker.calm_since(self.now_us).is_some() { calm_us } else { late_us };
        // Members that have lost their disks count too.
        let prefetch_ms = if self.nodes.len() + self.nodes.iter().map(node::Node::lost_disks).sum::<usize>()
            > NODES_WITHOUT_WORKERS
        {
            master::limits::PREFETCH_MOST_MS
        } else {
            master::limits::PREFETCH_MS
        };
        let prefetched = running.executor.prefetched(self.now_us, within_us, prefetch_ms);
        must(held <= node.slots as usize + prefetched, "never_over_capacity", || {
            format!("n{} holds {held} attempts for {} slots and {prefetched} spares", host + 1, node.slots)
        })
    }

    fn run_attempt(&mut self, host: usize, dispatch: &Dispatch) -> CheckResult {
        let node = &mut self.nodes[host];
        let (id, boot, slots) = (node.id, node.boot, node.slots);
        let Some(running) = node.running.as_mut() else { return Ok(()) };
        let program = SimProgram::read(&dispatch.spec.payload);
        let Some(program) = program else {
            return must(false, "result_is_of_its_payload", || format!("{dispatch:?} is of nobody"));
        };
        let runs_us =
            running.executor.start(dispatch.attempt, program, protocol::TimeLimit::of(&dispatch.spec));
        let count = running.executor.len();
        let runs_us = self.run_time_us(host, runs_us);
        self.digest.add(&dispatch.attempt);
        must(count <= slots as usize, "never_over_capacity", || {
            format!("n{} runs {count} attempts in {slots} slots", host + 1)
        })?;
        self.checker.started((id, boot), dispatch)?;
        self.after(runs_us, Event::AttemptEnd(host, boot, dispatch.attempt, true));
        Ok(())
    }

    pub(crate) fn send_peer(&mut self, from: usize, message: consensus::Message) -> CheckResult {
        self.digest.add(&message);
        let id = NodeId(message.to().0);
        let to = node::host_of(id);
        // The handshake of a real link detects that another node is there.
        if self.nodes[to].id != id {
            return Ok(());
        }
        let is_dialled = self.nodes[from].running.as_ref().is_some_and(|running| running.links.contains(&id));
        if self.has_workers() && !is_dialled {
            return Ok(());
        }
        if self.nodes[to].moves > 0
            && let Some(running) = &self.nodes[from].running
            && running.addresses.misses(&self.nodes[to].member())
        {
            return Ok(());
        }
        let session = self.network.link(from, to);
        self.transmit(Connection::Consensus { from, to, session }, Input::Peer(message))
    }

    fn send_to_master(&mut self, from: usize, envelope: Envelope<ToMaster>) -> CheckResult {
        self.digest.add(&envelope);
        let broker_link = self.nodes[from].running.as_ref().and_then(|running| running.broker_link);
        if let Some((id, true)) = broker_link
            && self.nodes[node::host_of(id)].id == id
        {
            let to = node::host_of(id);
            let direction = SessionDirection { from, to, session: envelope.session, to_leader: true };
            self.transmit(Connection::Broker(direction), Input::ToMaster(envelope))?;
        }
        Ok(())
    }

    fn send_to_node(&mut self, from: usize, id: NodeId, envelope: Envelope<ToNode>) -> CheckResult {
        self.digest.add(&envelope);
        let to = node::host_of(id);
        if self.nodes[to].id != id {
            return Ok(());
        }
        let direction = SessionDirection { from, to, session: envelope.session, to_leader: false };
        self.transmit(Connection::Broker(direction), Input::ToNode(envelope))
    }

    pub(crate) fn deliver_broker_message(&mut self, direction: SessionDirection) {
        let (message, next) = self.network.deliver(direction, self.now_us, &mut self.rng);
        // If the node has restarted, the new run receives the message and must ignore it.
        message.into_iter().for_each(|message| self.push_input(direction.to, message));
        if let Some(at_us) = next {
            self.at(at_us, Event::BrokerMessage(direction));
        }
    }
}
