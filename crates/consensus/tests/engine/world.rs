//! A simulated cluster: virtual time, a network that delays, loses and reorders messages, disks that lose unsynced
//! data, and a checker for every step. The seed determines the whole history.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Write as _;

use super::corruption::corrupt;
use super::rng::Rng;
use super::snapshots::{self, Snapshot};
use consensus::{
    Config, Consensus, Entry, FileWrite, InitialState, LogEncoder, LogOwner, Message, Mutant, PeerId,
    ReadyAction, ReadyBatch, Role, recover_after,
};

/// Time units per tick, for delays.
pub(crate) const TICK: u64 = 10;
pub(crate) const ELECTION_TICKS: usize = 10;
const SEGMENT_BYTES: u64 = 4096;
const CLUSTER: u128 = 77;

pub(crate) enum Event {
    Tick(u64),
    Snapshot(snapshots::Event),
    Deliver(Message),
    Synced { node: u64, boot: u64 },
}

/// Files, and writes that are not synced.
#[derive(Default)]
pub(crate) struct Disk {
    pub(crate) files: BTreeMap<u64, Vec<u8>>,
    unsynced: Vec<FileWrite>,
    /// The newest one is last.
    pub(crate) snapshots: Vec<Snapshot>,
}

impl Disk {
    fn put(&mut self, file_write: &FileWrite, length: usize) {
        if let Some(size) = file_write.create {
            self.files.insert(file_write.segment, vec![0; size as usize]);
        }
        if let Some(file) = self.files.get_mut(&file_write.segment) {
            let offset = file_write.offset as usize;
            file[offset..offset + length].copy_from_slice(&file_write.bytes[..length]);
        }
    }

    fn sync(&mut self) {
        for file_write in std::mem::take(&mut self.unsynced) {
            self.put(&file_write, file_write.bytes.len());
        }
    }

    /// Of each unsynced write, a random first part survives.
    fn crash(&mut self, rng: &mut Rng) {
        for file_write in std::mem::take(&mut self.unsynced) {
            let length = rng.below(file_write.bytes.len() as u64 + 1) as usize;
            self.put(&file_write, length);
            if length < file_write.bytes.len() {
                break;
            }
        }
    }
}

pub(crate) struct Node {
    pub(crate) consensus: Consensus,
    pub(crate) encoder: LogEncoder,
    waiting: VecDeque<consensus::LogWrite>,
    writing: Option<u64>,
    leading: Option<u64>,
    pub(crate) applied: Vec<Entry>,
    /// Whether a snapshot is being written.
    pub(crate) snapshotting: bool,
    /// For each read's context: the last index that was applied anywhere when the read was requested.
    reads: BTreeMap<u64, u64>,
    read_answers: u64,
}

pub(crate) struct World {
    pub(crate) rng: Rng,
    seed: u64,
    now: u64,
    sequence: u64,
    pub(crate) events: BTreeMap<(u64, u64), Event>,
    pub(crate) nodes: BTreeMap<u64, Node>,
    pub(crate) disks: BTreeMap<u64, Disk>,
    pub(crate) boots: BTreeMap<u64, u64>,
    /// Percentage of lost messages.
    pub(crate) loss: u64,
    /// Longest delay of a message, in time units.
    pub(crate) delay: u64,
    /// Longest sync, in time units.
    pub(crate) sync: u64,
    /// Nodes that can neither send nor receive.
    pub(crate) cut_off: Vec<u64>,
    pub(crate) mutant: Option<Mutant>,
    /// Entries applied by any node, by index.
    agreed_entries: BTreeMap<u64, Entry>,
    leaders: BTreeMap<u64, u64>,
    commands: u64,
    /// Percentage of messages that arrive with forged fields. If it is not 0, the promises of consensus are not checked.
    pub(crate) forged: u64,
    /// The first violation.
    pub(crate) violation: Option<String>,
    pub(crate) transcript: String,
    pub(crate) reads_answered: u64,
    pub(crate) crashes: u64,
    /// Bytes of commands after which a snapshot is due. `None`: the default.
    pub(crate) snapshot_bytes: Option<u64>,
    /// Whether all snapshot messages get lost.
    pub(crate) snapshots_lost: bool,
    /// Counters: removed segments, requested snapshots, and snapshots that replaced a log.
    pub(crate) recycled: u64,
    pub(crate) fetches: u64,
    pub(crate) restored: u64,
}

impl World {
    /// A cluster founded by node 1.
    pub(crate) fn new(seed: u64) -> Self {
        let mut this = World {
            rng: Rng::new(seed),
            seed,
            now: 0,
            sequence: 0,
            events: BTreeMap::new(),
            nodes: BTreeMap::new(),
            disks: BTreeMap::new(),
            boots: BTreeMap::new(),
            loss: 0,
            delay: 8,
            sync: 6,
            cut_off: Vec::new(),
            mutant: None,
            agreed_entries: BTreeMap::new(),
            leaders: BTreeMap::new(),
            commands: 0,
            forged: 0,
            violation: None,
            transcript: String::new(),
            reads_answered: 0,
            crashes: 0,
            snapshot_bytes: None,
            snapshots_lost: false,
            recycled: 0,
            fetches: 0,
            restored: 0,
        };
        this.start(1);
        this
    }

    /// A cluster of the voters 1, 2 and 3 with a leader.
    pub(crate) fn of_three(seed: u64) -> Self {
        let mut this = World::new(seed);
        this.start(2);
        this.start(3);
        this.run_until("three voters", |world| {
            if let Some(leader) = world.leader() {
                world.change_members(leader, &[1, 2, 3], &[]);
            }
            let at = [1, 2, 3].map(|id| world.status(id));
            at.iter().all(|status| status.voters.len() == 3 && !status.joint)
        });
        this
    }

    /// Starts a node from its disk.
    pub(crate) fn start(&mut self, id: u64) {
        let boot = self.boots.entry(id).or_default();
        *boot += 1;
        let disk = self.disks.entry(id).or_default();
        let files: Vec<(u64, Vec<u8>)> =
            disk.files.iter().map(|(number, bytes)| (*number, bytes.clone())).collect();
        let Snapshot { base, applied } = disk.newest_snapshot();
        let owner = Some(LogOwner { cluster: CLUSTER, node: id });
        let recovered = match recover_after(owner, &base, &files) {
            Ok(recovered) => recovered,
            Err(damage) => return self.violated(format!("node {id} cannot read its own log: {damage}")),
        };
        let mut encoder = recovered.encoder;
        encoder.set_segment_bytes(SEGMENT_BYTES);
        let config = Config {
            id: PeerId(id),
            seed: self.seed,
            heartbeat_ticks: 2,
            election_ticks: ELECTION_TICKS,
            mutant: self.mutant,
        };
        let initial = InitialState { base, hard: recovered.hard, entries: recovered.entries };
        let consensus = match Consensus::open(config, initial) {
            Ok(consensus) => consensus,
            Err(error) => return self.violated(format!("node {id} cannot start: {error}")),
        };
        let node = Node {
            consensus,
            encoder,
            waiting: VecDeque::new(),
            writing: None,
            leading: None,
            applied,
            snapshotting: false,
            reads: BTreeMap::new(),
            read_answers: 0,
        };
        self.nodes.insert(id, node);
        let _ = writeln!(self.transcript, "{} start {id}", self.now);
        self.process(id);
        let first = 1 + self.rng.below(TICK);
        self.after(first, Event::Tick(id));
    }

    /// Crashes a node: only synced data survives.
    pub(crate) fn crash(&mut self, id: u64) {
        if self.nodes.remove(&id).is_none() {
            return;
        }
        self.crashes += 1;
        let _ = writeln!(self.transcript, "{} crash {id}", self.now);
        if let Some(disk) = self.disks.get_mut(&id) {
            disk.crash(&mut self.rng);
        }
        self.events.retain(
            |_, event| !matches!(event, Event::Tick(node) | Event::Synced { node, .. } if *node == id),
        );
    }

    /// Drops the messages of a node that are still in transit. Without this, they arrive before its closed link is noticed.
    pub(crate) fn close_links(&mut self, id: u64) {
        self.events.retain(|_, event| !matches!(event, Event::Deliver(message) if message.from().0 == id));
    }

    pub(crate) fn runs(&self, id: u64) -> bool {
        self.nodes.contains_key(&id)
    }

    /// The node that was told that it is the leader, in the highest term.
    pub(crate) fn leader(&self) -> Option<u64> {
        let leading = self.nodes.iter().filter_map(|(id, node)| Some((node.leading?, *id)));
        leading.max().map(|(_, id)| id)
    }

    pub(crate) fn status(&self, id: u64) -> consensus::Status {
        self.nodes.get(&id).expect("the node runs").consensus.status()
    }

    pub(crate) fn consensus(&mut self, id: u64) -> &mut Consensus {
        &mut self.nodes.get_mut(&id).expect("the node runs").consensus
    }

    pub(crate) fn applied(&self, id: u64) -> &[Entry] {
        self.nodes.get(&id).map_or(&[], |node| &node.applied)
    }

    pub(crate) fn now_ticks(&self) -> u64 {
        self.now / TICK
    }

    /// Proposes one more command at `id`. Returns whether it was accepted.
    pub(crate) fn propose(&mut self, id: u64) -> bool {
        self.commands += 1;
        let data = format!("command {} of {}", self.commands, self.seed).into_bytes();
        let accepted = self.consensus(id).propose(data.into()).is_ok();
        self.process(id);
        accepted
    }

    pub(crate) fn change_members(&mut self, at: u64, voters: &[u64], learners: &[u64]) -> bool {
        let peers = |ids: &[u64]| ids.iter().copied().map(PeerId).collect::<Vec<_>>();
        let accepted = self.consensus(at).change_members(&peers(voters), &peers(learners)).is_ok();
        self.process(at);
        accepted
    }

    /// Requests a read at `id`. Returns whether it was accepted.
    pub(crate) fn read(&mut self, id: u64) -> bool {
        let applied = self.agreed_entries.keys().next_back().copied().unwrap_or(0);
        let boot = self.boots[&id];
        let node = self.nodes.get_mut(&id).expect("the node runs");
        node.read_answers += 1;
        let context = (boot << 32) | node.read_answers;
        node.reads.insert(context, applied);
        let accepted = node.consensus.read(context).is_ok();
        self.process(id);
        accepted
    }

    /// Runs for `ticks`.
    pub(crate) fn run(&mut self, ticks: u64) {
        let until = self.now + ticks * TICK;
        while let Some(entry) = self.events.first_entry() {
            if entry.key().0 > until || self.violation.is_some() {
                break;
            }
            let ((at, _), event) = entry.remove_entry();
            self.now = at;
            self.handle(event);
        }
        self.now = until;
    }

    /// Runs tick by tick until `done` returns true, for at most 600 ticks.
    pub(crate) fn run_until(&mut self, what: &str, mut done: impl FnMut(&mut World) -> bool) {
        for _ in 0..600 {
            self.run(1);
            assert_eq!(self.violation, None);
            if done(self) {
                return;
            }
        }
        panic!(
            "never came: {what}\n{}",
            self.transcript.lines().rev().take(40).collect::<Vec<_>>().join("\n")
        );
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Snapshot(event) => self.snapshot_event(event),
            Event::Tick(id) => {
                self.after(TICK, Event::Tick(id));
                self.consensus(id).tick();
                self.process(id);
            }
            Event::Deliver(message) => {
                let to = message.to().0;
                if self.cut_off.contains(&to) || self.cut_off.contains(&message.from().0) || !self.runs(to) {
                    return;
                }
                // Uses the bytes that a real link would carry.
                let bytes = postcard::to_allocvec(&message).unwrap();
                let message: Message = if self.rng.percent(self.forged) {
                    corrupt(&bytes, &mut self.rng)
                } else {
                    postcard::from_bytes(&bytes).unwrap()
                };
                if let Err(error) = self.consensus(to).step(message)
                    && matches!(
                        error,
                        consensus::Error::BeyondLog { .. } | consensus::Error::Malformed { .. }
                    )
                {
                    self.violated(format!("node {to}: {error}"));
                    return;
                }
                self.process(to);
            }
            Event::Synced { node: id, boot } => {
                if self.boots[&id] != boot {
                    return;
                }
                let Some(node) = self.nodes.get_mut(&id) else { return };
                if let (Some(number), Some(disk)) = (node.writing.take(), self.disks.get_mut(&id)) {
                    disk.sync();
                    node.encoder.synced();
                    node.consensus.persisted(number);
                }
                self.process(id);
            }
        }
    }

    pub(crate) fn process(&mut self, id: u64) {
        let batch = self.consensus(id).ready();
        if batch.is_empty() {
            self.flush(id);
            return;
        }
        self.record(id, &batch);
        for action in batch.actions {
            self.execute(id, action);
        }
        for message in batch.messages {
            let lost = self.snapshots_lost && message.kind() == consensus::MessageKind::Snapshot;
            if !self.rng.percent(self.loss) && !lost {
                let delay = 1 + self.rng.below(self.delay);
                self.after(delay, Event::Deliver(message));
            }
        }
        self.nodes.get_mut(&id).expect("the node runs").waiting.extend(batch.writes);
        self.flush(id);
        self.check_leader(id);
        self.maybe_snapshot(id);
    }

    /// Writes all waiting writes as one batch if the disk is free.
    fn flush(&mut self, id: u64) {
        let node = self.nodes.get_mut(&id).expect("the node runs");
        let Some(last) = node.waiting.back() else { return };
        if node.writing.is_some() {
            return;
        }
        node.writing = Some(last.number);
        let writes: Vec<_> = node.waiting.drain(..).collect();
        let file_writes = node.encoder.batch(&writes);
        if let Some(disk) = self.disks.get_mut(&id) {
            disk.unsynced.extend(file_writes);
        }
        let boot = self.boots[&id];
        let time = 1 + self.rng.below(self.sync);
        self.after(time, Event::Synced { node: id, boot });
    }

    fn execute(&mut self, id: u64, action: ReadyAction) {
        let node = self.nodes.get_mut(&id).expect("the node runs");
        match action {
            ReadyAction::Apply(entry) => {
                let rises = node.applied.last().is_none_or(|last| last.index < entry.index);
                node.applied.push(entry.clone());
                let agreed = self.agreed_entries.entry(entry.index).or_insert_with(|| entry.clone());
                if *agreed != entry || !rises {
                    let agreed = agreed.clone();
                    self.violated(format!("node {id} applied {entry:?}, another one {agreed:?}"));
                }
            }
            ReadyAction::Leading { term, index } => {
                node.leading = Some(term);
                // A leader must have everything that any node has applied, so that acknowledged commands survive.
                let known: Vec<u64> = node.applied.iter().map(|entry| entry.index).collect();
                let missing = self.agreed_entries.keys().find(|at| **at < index && !known.contains(at));
                if let Some(missing) = missing.copied() {
                    self.violated(format!("node {id} leads term {term} without entry {missing}"));
                }
            }
            ReadyAction::Following { .. } => node.leading = None,
            ReadyAction::Read { context } => {
                if context >> 32 != self.boots[&id] {
                    return; // requested before a crash
                }
                let required = node.reads.remove(&context).unwrap_or(u64::MAX);
                let applied = node.consensus.status().applied;
                self.reads_answered += 1;
                if applied < required {
                    self.violated(format!("node {id} read at {applied} after {required} was applied"));
                }
            }
            ReadyAction::Members { .. } => {}
            ReadyAction::Fetch { from, base } => self.fetch(id, from.0, base),
            ReadyAction::Restored { base } => self.restore(id, &base),
        }
    }

    fn check_leader(&mut self, id: u64) {
        let status = self.status(id);
        if status.role == Role::Leader {
            let first = *self.leaders.entry(status.term).or_insert(id);
            if first != id {
                self.violated(format!("nodes {first} and {id} both lead term {}", status.term));
            }
        }
    }

    /// Records all outputs of a node, in order.
    fn record(&mut self, id: u64, batch: &ReadyBatch) {
        let _ = writeln!(self.transcript, "{} node {id}", self.now);
        for message in &batch.messages {
            let _ = writeln!(self.transcript, "  send {message:?}");
        }
        for write in &batch.writes {
            let _ = writeln!(self.transcript, "  write {write:?}");
        }
        for action in &batch.actions {
            let _ = writeln!(self.transcript, "  step {action:?}");
        }
    }

    pub(crate) fn violated(&mut self, what: String) {
        if self.forged > 0 {
            return;
        }
        let _ = writeln!(self.transcript, "{} VIOLATION {what}", self.now);
        self.violation.get_or_insert(format!("seed {}, moment {}: {what}", self.seed, self.now));
    }

    pub(crate) fn after(&mut self, delay: u64, event: Event) {
        self.sequence += 1;
        self.events.insert((self.now + delay, self.sequence), event);
    }
}
