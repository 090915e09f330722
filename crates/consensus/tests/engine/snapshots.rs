//! Snapshots in the test cluster. Each node takes them regularly, keeps the newest two, removes log segments before
//! them, and fetches a snapshot from a peer when told to.

use consensus::{Entry, PeerId, SnapshotMeta};

use super::world::{Disk, ELECTION_TICKS, World};

/// A snapshot is due after this many bytes of commands.
const DUE_BYTES: u64 = 300;
/// Bytes of entries that stay for peers that are slightly behind.
const MARGIN_BYTES: u64 = 200;

/// The entries applied up to a position.
#[derive(Clone, Debug)]
pub(crate) struct Snapshot {
    pub(crate) base: SnapshotMeta,
    pub(crate) applied: Vec<Entry>,
}

pub(crate) enum Event {
    /// A snapshot is durable on the node's own disk.
    Written { node: u64, boot: u64, snapshot: Snapshot },
    /// The fetch of a peer's snapshot has ended, successfully or not.
    Fetched { node: u64, boot: u64, from: u64, base: SnapshotMeta },
}

impl Disk {
    pub(crate) fn newest_snapshot(&self) -> Snapshot {
        let none = || Snapshot { base: SnapshotMeta::initial(PeerId(1)), applied: Vec::new() };
        self.snapshots.last().cloned().unwrap_or_else(none)
    }

    fn keep(&mut self, snapshot: Snapshot) {
        self.snapshots.retain(|old| old.base.index < snapshot.base.index);
        self.snapshots.push(snapshot);
        if self.snapshots.len() > 2 {
            self.snapshots.remove(0);
        }
    }
}

impl World {
    /// Begins a snapshot when one is due or wanted.
    pub(crate) fn maybe_snapshot(&mut self, id: u64) {
        let due_bytes = self.snapshot_bytes.unwrap_or(DUE_BYTES);
        let Some(node) = self.nodes.get_mut(&id) else { return };
        let wanted = node.consensus.newer_snapshot_wanted();
        if node.snapshotting || !(wanted || node.consensus.bytes_after_snapshot() > due_bytes) {
            return;
        }
        node.snapshotting = true;
        let snapshot = Snapshot { base: node.consensus.begin_snapshot(), applied: node.applied.clone() };
        let time = 1 + self.rng.below(60);
        let boot = self.boots[&id];
        self.after(time, super::world::Event::Snapshot(Event::Written { node: id, boot, snapshot }));
    }

    pub(crate) fn fetch(&mut self, id: u64, from: u64, base: SnapshotMeta) {
        let time = 1 + self.rng.below(40 + self.delay);
        let boot = self.boots[&id];
        self.fetches += 1;
        self.after(time, super::world::Event::Snapshot(Event::Fetched { node: id, boot, from, base }));
    }

    pub(crate) fn snapshot_event(&mut self, event: Event) {
        match event {
            Event::Written { node, boot, snapshot } => self.written(node, boot, snapshot),
            Event::Fetched { node, boot, from, base } => self.fetched(node, boot, from, &base),
        }
    }

    fn written(&mut self, id: u64, boot: u64, snapshot: Snapshot) {
        if self.boots[&id] != boot || !self.runs(id) {
            return;
        }
        let disk = self.disks.get_mut(&id).expect("a disk");
        let before = disk.newest_snapshot().base.index;
        let base = snapshot.base.clone();
        let node = self.nodes.get_mut(&id).expect("the node runs");
        node.snapshotting = false;
        if base.index <= before {
            return;
        }
        disk.keep(snapshot);
        node.consensus.compact(base, MARGIN_BYTES);
        // The log stays long enough for the older snapshot too.
        for freed in node.encoder.forget(before) {
            disk.files.remove(&freed.segment);
            self.recycled += 1;
        }
        self.process(id);
    }

    fn fetched(&mut self, id: u64, boot: u64, from: u64, base: &SnapshotMeta) {
        if self.boots[&id] != boot || !self.runs(id) {
            return;
        }
        let lost = self.rng.percent(self.loss) || self.cut_off.contains(&from) || self.cut_off.contains(&id);
        let found = self.disks.get(&from).filter(|_| !lost && self.nodes.contains_key(&from));
        let found =
            found.and_then(|disk| disk.snapshots.iter().find(|snapshot| snapshot.base == *base).cloned());
        match found {
            Some(snapshot) => {
                self.disks.get_mut(&id).expect("a disk").keep(snapshot);
                // Covers a crash between these two steps.
                if self.rng.percent(self.loss) {
                    self.crash(id);
                    return;
                }
                self.consensus(id).snapshot_ready(base.index);
            }
            None => self.consensus(id).snapshot_failed(base.index),
        }
        self.process(id);
    }

    pub(crate) fn restore(&mut self, id: u64, base: &SnapshotMeta) {
        let disk = &self.disks[&id];
        let Some(snapshot) = disk.snapshots.iter().find(|snapshot| snapshot.base == *base).cloned() else {
            return self.violated(format!("node {id} is to be as of {base:?}, which is not on its disk"));
        };
        let node = self.nodes.get_mut(&id).expect("the node runs");
        if node.applied.last().map_or(0, |last| last.index) > base.index {
            return self.violated(format!("node {id} goes back to {base:?}"));
        }
        node.applied = snapshot.applied;
        self.restored += 1;
    }
}

#[test]
fn a_voter_that_was_away_is_brought_up_by_a_snapshot_and_then_by_the_log() {
    for seed in 40..60 {
        let mut world = World::of_three(seed);
        let leader = world.leader().unwrap();
        let away = if leader == 1 { 2 } else { 1 };
        world.crash(away);
        for _ in 0..300 {
            assert!(world.propose(leader));
            world.run(1);
        }
        assert!(world.recycled > 0, "segments before the snapshots are gone");
        let kept = world.disks[&leader].files.len();
        assert!(kept <= 6, "{kept} segments are kept");
        world.start(away);
        world.run_until("all of it", |world| world.applied(away).len() >= 300);
        assert!(world.restored > 0 && world.fetches > 0);
        // The node is a normal voter: commands are committed without the third node.
        let third = 6 - leader - away;
        world.crash(third);
        assert!(world.propose(leader));
        world.run_until("one more", |world| world.applied(away).len() >= 301);
        // The fetched data survives a restart.
        world.crash(away);
        world.start(away);
        world.run_until("the same again", |world| world.applied(away).len() >= 301);
    }
}

#[test]
fn a_newcomer_gets_a_snapshot_that_names_it() {
    let mut world = World::of_three(61);
    let leader = world.leader().unwrap();
    for _ in 0..100 {
        assert!(world.propose(leader));
        world.run(1);
    }
    // From here on no snapshot is due by size.
    world.snapshot_bytes = Some(u64::MAX);
    world.run(20);
    world.start(4);
    assert!(world.change_members(leader, &[1, 2, 3], &[4]));
    world.run_until("the newcomer has all", |world| world.applied(4).len() >= 100);
    assert!(world.restored > 0);
    assert_eq!(world.status(4).learners, [PeerId(4)]);
}

#[test]
fn a_lost_snapshot_message_is_made_up_for() {
    let mut world = World::of_three(62);
    let leader = world.leader().unwrap();
    let away = if leader == 1 { 2 } else { 1 };
    world.crash(away);
    for _ in 0..200 {
        assert!(world.propose(leader));
        world.run(1);
    }
    world.start(away);
    // Snapshot messages get lost for some time; heartbeats do not.
    world.snapshots_lost = true;
    world.run(12 * ELECTION_TICKS as u64);
    assert_eq!((world.restored, world.fetches), (0, 0));
    world.snapshots_lost = false;
    world.run_until("all of it", |world| world.applied(away).len() >= 200);
    assert!(world.restored > 0);
}

#[test]
fn a_restart_goes_on_from_the_newest_snapshot_or_the_one_before() {
    let mut world = World::of_three(63);
    let leader = world.leader().unwrap();
    for _ in 0..200 {
        assert!(world.propose(leader));
        world.run(1);
    }
    world.run(20);
    let other = if leader == 1 { 2 } else { 1 };
    for older in [false, true] {
        world.crash(other);
        if older {
            let snapshots = &mut world.disks.get_mut(&other).unwrap().snapshots;
            assert_eq!(snapshots.len(), 2);
            snapshots.pop();
        }
        world.start(other);
        let first = world.disks[&other].newest_snapshot().base.index;
        assert!(first > 1);
        world.run_until("all of it", |world| world.applied(other).len() >= 200);
    }
    // Without both snapshots the log is incomplete, and the node reports that.
    world.crash(other);
    world.disks.get_mut(&other).unwrap().snapshots.clear();
    world.start(other);
    let violation = world.violation.take().expect("it cannot start");
    assert!(violation.contains("segment is missing"), "{violation}");
}
