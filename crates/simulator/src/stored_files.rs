//! Simulates the stored files of a cluster over days: real placements, holdings and ledgers on disks that lose what is not synced.
//!
//! Consensus is taken as given, because the other histories check it: there is one list of ledgers, and a node that is cut off keeps an
//! old one. A minute of the rules takes a second here, and each minute of the plan stands for three of their days.

mod clients;
mod faults;
mod nodes;

use std::collections::{BTreeMap, BTreeSet};

use file_policy::{CopyState, Evidence, FileNode, FileNodes, Holdings, Placement, PlacementQuestion, Times};
use master::Ledger;
use protocol::{FileSum, JobId, Mutant, NodeId};

use crate::history_digest::HistoryDigest;
use crate::invariants::{CheckResult, must};
use crate::rng::Rng;
use crate::{Plan, Summary};

const TIMES: Times = Times { minute_ms: 1_000 };
const FILE_NODES: usize = 5;
/// All files have this size.
const BYTES: u64 = file_policy::LARGE_FILE_BYTES;

/// A node with its disk.
struct Host {
    /// The files on the disk, and whether each is synced.
    disk: BTreeMap<FileSum, bool>,
    /// `None` while it is down.
    run: Option<Run>,
    boot: u64,
    /// The ledger that it had when it was cut off. `None` while it reaches the others.
    cut_at: Option<usize>,
    is_full: bool,
}

struct Run {
    began_ms: u64,
    holdings: Holdings,
    /// Files that are being written, and results that others can read here.
    arriving: BTreeSet<FileSum>,
    offered: BTreeSet<FileSum>,
}

/// Why a file is placed.
#[derive(Clone, Copy, Debug)]
enum Reason {
    Upload,
    Job,
    Schedule(u64),
    Result(JobId),
    Comparison { needs_room: bool },
}

/// A placement under way.
struct Operation {
    host: usize,
    sum: FileSum,
    reason: Reason,
    began_ms: u64,
    placement: Placement,
    open_questions: usize,
}

/// What happens in one run of a node. It is dropped if that run has ended.
enum Step {
    Written(FileSum, Option<usize>),
    Synced(FileSum, Option<Reason>),
    Answer(u64, NodeId, CopyState),
    Compare { needs_room: bool },
    Delete(FileSum, Evidence, bool),
}

enum Event {
    Step(usize, u64, Step),
    Question(u64, usize, PlacementQuestion, Vec<usize>),
    /// A log entry is committed, whatever has become of its gateway.
    Commit(FileSum, Reason, u64),
    Client,
    Fault,
    EndFault(usize),
}

/// The cluster, and the state of the checks.
pub(crate) struct FileWorld<'a> {
    plan: Plan,
    rng: Rng,
    now_ms: u64,
    events: BTreeMap<(u64, u64), Event>,
    sequence: u64,
    hosts: Vec<Host>,
    nodes: FileNodes,
    /// The ledger after each entry, and the files that the last one really names.
    ledgers: Vec<Ledger>,
    named: BTreeSet<FileSum>,
    operations: BTreeMap<u64, Operation>,
    uploaded: Vec<FileSum>,
    /// When the last disk was lost, and its synced files.
    lost: (u64, BTreeSet<FileSum>),
    faults_until_ms: u64,
    summary: Summary,
    digest: HistoryDigest,
    logger: &'a mut dyn FnMut(&str),
}

fn id_of(host: usize) -> NodeId {
    NodeId(host as u64 + 1)
}

fn host_of(id: NodeId) -> usize {
    id.0 as usize - 1
}

impl<'a> FileWorld<'a> {
    pub(crate) fn new(plan: &Plan, logger: &'a mut dyn FnMut(&str)) -> Self {
        let mut rng = Rng::new(plan.seed);
        let voters = if plan.nodes >= FILE_NODES && rng.percent(50) { 5 } else { 3 };
        let node =
            |host| FileNode { id: id_of(host), name: String::new(), link: String::new(), is_alive: true };
        let host = |_| Host { disk: BTreeMap::new(), run: None, boot: 0, cut_at: None, is_full: false };
        Self {
            plan: *plan,
            rng,
            now_ms: 0,
            events: BTreeMap::new(),
            sequence: 0,
            hosts: (0..plan.nodes).map(host).collect(),
            nodes: FileNodes {
                nodes: (0..plan.nodes.min(FILE_NODES)).map(node).collect(),
                voters: (0..voters).map(id_of).collect(),
            },
            ledgers: vec![Ledger::with_mutant(plan.mutant)],
            named: BTreeSet::new(),
            operations: BTreeMap::new(),
            uploaded: Vec::new(),
            lost: (0, BTreeSet::new()),
            faults_until_ms: plan.minutes * 3 * TIMES.unused_ms(),
            summary: Summary::default(),
            digest: HistoryDigest::new(),
            logger,
        }
    }

    pub(crate) fn summary(&self) -> Summary {
        Summary { digest: self.digest.value(), ..self.summary }
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.now_ms
    }

    pub(crate) fn simulate(&mut self) -> CheckResult {
        self.open_ledger();
        (0..self.hosts.len()).for_each(|host| self.start(host));
        self.after(0, Event::Client);
        self.after(TIMES.promise_ms(), Event::Fault);
        // The last faults end, lost copies are replaced, and then what is left over has its day.
        let end_ms =
            self.faults_until_ms + faults::LONGEST_MS + TIMES.unused_ms() + 4 * TIMES.comparison_ms();
        while let Some(((at_ms, _), event)) =
            self.events.pop_first().filter(|((at_ms, _), _)| *at_ms < end_ms)
        {
            (self.now_ms, self.summary.steps) = (at_ms, self.summary.steps + 1);
            self.digest.word(at_ms);
            match event {
                Event::Step(host, boot, step)
                    if self.hosts[host].boot == boot && self.hosts[host].run.is_some() =>
                {
                    self.step(host, step)?
                }
                Event::Step(..) => {}
                Event::Question(operation, to, question, from) => {
                    self.on_question(operation, to, question, &from)
                }
                Event::Commit(sum, reason, began_ms) => self.commit(sum, reason, began_ms)?,
                Event::Client => self.client(),
                Event::Fault => self.fault()?,
                Event::EndFault(host) => self.end_fault(host),
            }
        }
        self.check_healed()
    }

    fn after(&mut self, delay_ms: u64, event: Event) {
        self.sequence += 1;
        self.events.insert((self.now_ms + delay_ms, self.sequence), event);
    }

    fn step_after(&mut self, delay_ms: u64, host: usize, step: Step) {
        self.after(delay_ms, Event::Step(host, self.hosts[host].boot, step));
    }

    fn log(&mut self, line: impl FnOnce() -> String) {
        if self.plan.verbose {
            (self.logger)(&format!("{:>5}.{:03} s  {}", self.now_ms / 1_000, self.now_ms % 1_000, line()));
        }
    }

    fn breaks(&self, rule: Mutant) -> bool {
        rule.is(self.plan.mutant)
    }

    fn is_reachable(&self, host: usize) -> bool {
        self.hosts[host].run.is_some() && self.hosts[host].cut_at.is_none()
    }

    /// Whether a majority can confirm the ledger of this node, or commit its request.
    fn has_majority(&self, host: usize) -> bool {
        let voters = self.nodes.voters.iter().filter(|voter| self.is_reachable(host_of(**voter)));
        self.is_reachable(host) && voters.count() >= self.nodes.copies()
    }

    /// The hosts on whose disks a file is synced.
    fn holders(&self, sum: FileSum) -> Vec<usize> {
        (0..self.hosts.len()).filter(|host| self.hosts[*host].disk.get(&sum) == Some(&true)).collect()
    }

    /// Whether a file has enough copies, with one on a disk that was lost after `since_ms`, when it may have been counted.
    fn has_copies(&self, sum: FileSum, since_ms: u64) -> bool {
        let was_lost = self.lost.0 >= since_ms && self.lost.1.contains(&sum);
        self.holders(sum).len() + usize::from(was_lost) >= self.nodes.copies()
    }

    /// `files_heal`: after the last fault, each named file is on its first file nodes, and no other copy stays longer than its day.
    fn check_healed(&self) -> CheckResult {
        let stored = self.hosts.iter().flat_map(|host| host.disk.keys());
        stored.chain(&self.named).try_for_each(|sum| {
            let copies = if self.named.contains(sum) { self.nodes.copies() } else { 0 };
            let mut wanted: Vec<usize> =
                self.nodes.ranked(*sum).iter().take(copies).map(|node| host_of(node.id)).collect();
            wanted.sort_unstable();
            let holders = self.holders(*sum);
            must(holders == wanted, "files_heal", || {
                format!("{sum:?} is on the hosts {holders:?}, and belongs on {wanted:?}")
            })
        })
    }
}
