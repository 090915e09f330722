//! A simulated node: its lasting state, and the state of its current run.

use std::collections::{BTreeMap, BTreeSet};

use master::MasterSettings;
use master::limits::ENTRY_FULL_BYTES;
use node_core::{CoreSettings, Input, NodeCore};
use protocol::{Boot, Member, NodeId, Offer};

use crate::addresses::{MachineCopy, PeerAddresses};
use crate::disk::Disk;
use crate::executor::SimExecutor;
use crate::handovers::Handover;
use crate::job_history::SimHistory;
use crate::lab_workers::SimLabWorkers;
use crate::limits::{
    CLOCK_SKEW_MS, ELECTION_TICKS, ENDED_JOBS, HEARTBEAT_TICKS, MS, NODES_WITHOUT_WORKERS, REPLACE_AFTER_MS,
    SEEDS_WITH_EPHEMERAL, SMALL_ENTRY_BYTES, STEP_INPUTS, TICK_MS,
};
use crate::rng::Rng;
use crate::schedules;

/// Class of jobs that nodes run themselves.
pub(crate) const CLASS: &str = "pretend";
/// Class of jobs that only lab workers run.
pub(crate) const LAB_CLASS: &str = "lab";

/// A resource of which every node has one unit.
pub(crate) const RESOURCE: &str = "gpu";
/// Thousandths of the resource that some jobs request, so that two of them fit at once.
pub(crate) const RESOURCE_MILLI: u64 = 400;
/// One in this many jobs requests the resource.
pub(crate) const RESOURCE_EVERY: u64 = 6;

/// Distance between the ids of successive nodes on one host. A node with a new disk gets a new id.
const HOSTS: u64 = 8;

/// Nodes that form the cluster. Others may join it much later.
pub(crate) const FIRST_NODES: usize = 3;

/// State that survives the end of a run, and the current run.
pub(crate) struct Node {
    /// Changes with every new disk.
    pub(crate) id: NodeId,
    /// The founder of its cluster.
    pub(crate) founder: NodeId,
    pub(crate) name: String,
    /// How often the cluster has refused the node's name.
    pub(crate) refused: u32,
    /// How often the machine has got another address.
    pub(crate) moves: u32,
    /// A clone of the machine.
    pub(crate) copy: Option<MachineCopy>,
    pub(crate) boot: Boot,
    /// Number of runs on this host. Unlike the boot number, it does not go back with the disk.
    pub(crate) starts: u32,
    /// The disk has gone back, and the node has neither caught up nor been repaired.
    pub(crate) has_old_disk: bool,
    /// The first of the runs whose programs the current one has taken over.
    pub(crate) first_boot: Boot,
    /// What the last run has left for the next one.
    pub(crate) handover: Option<Handover>,
    pub(crate) disk: Disk,
    /// Lost disks of earlier nodes on this host, with their content at that time.
    lost: BTreeMap<NodeId, Disk>,
    pub(crate) history: SimHistory,
    pub(crate) running: Option<RunningNode>,
    pub(crate) slots: u32,
    /// Number of lab workers that connect to the node after each start.
    pub(crate) lab_workers: u64,
    /// Deviation of the wall clock.
    pub(crate) skew_ms: i64,
    /// Error of the wall clock while it is wrong, otherwise 0.
    pub(crate) jump_ms: i64,
    /// Length of a tick.
    pub(crate) tick_us: u64,
    /// Maximum duration of a disk sync.
    pub(crate) sync_us: u64,
    /// Maximum delay of each step.
    pub(crate) lag_us: u64,
    /// Until when the node wants a ledger, and until when its history has gaps.
    pub(crate) wants_until_us: u64,
    pub(crate) has_gaps_until_us: u64,
}

impl Node {
    pub(crate) fn new(host: usize, rng: &mut Rng) -> Self {
        Self {
            id: first_id(host),
            founder: first_id(0),
            name: format!("n{}", host + 1),
            refused: 0,
            moves: 0,
            copy: None,
            boot: Boot(0),
            starts: 0,
            has_old_disk: false,
            first_boot: Boot(0),
            handover: None,
            disk: Disk::default(),
            lost: BTreeMap::new(),
            history: SimHistory::default(),
            running: None,
            slots: rng.between(1, 4) as u32,
            lab_workers: rng.below(3),
            skew_ms: rng.below(CLOCK_SKEW_MS) as i64,
            jump_ms: 0,
            tick_us: TICK_MS * MS + rng.below(MS),
            sync_us: rng.between(MS, 8 * MS),
            lag_us: 0,
            wants_until_us: 0,
            has_gaps_until_us: 0,
        }
    }

    /// Replaces a node that has lost its disk by a new one. The boot number continues, so that it is unique on this host.
    pub(crate) fn renew(&mut self, keeps_name: bool) {
        self.lost.insert(self.id, std::mem::take(&mut self.disk));
        self.id.0 += HOSTS;
        self.boot = Boot(self.starts.into());
        self.handover = None;
        if !keeps_name {
            self.name = format!("{}-{}", self.name, self.id.0 / HOSTS);
        }
        self.history = SimHistory::default();
    }

    pub(crate) fn lost_disks(&self) -> usize {
        self.lost.len()
    }

    /// The state of this run, if it still lasts.
    pub(crate) fn run(&mut self, boot: Boot) -> Option<&mut RunningNode> {
        self.running.as_mut().filter(|_| self.boot == boot)
    }

    /// Returns the disk of a node on this host. For an earlier node, it has the content at the time of its loss.
    pub(crate) fn disk_of(&self, id: NodeId) -> Option<&Disk> {
        if self.id == id { Some(&self.disk) } else { self.lost.get(&id) }
    }

    /// Returns the member data with which this run joins the cluster.
    pub(crate) fn member(&self) -> Member {
        let address = |port: u16| match self.moves {
            0 => format!("{}:{port}", self.name),
            moves => format!("{}.{moves}:{port}", self.name),
        };
        Member {
            id: self.id,
            number: 0,
            boot: self.boot,
            name: self.name.clone(),
            http: address(3002),
            link: address(9991),
            broker: address(9990),
        }
    }
}

/// The state of one run.
pub(crate) struct RunningNode {
    pub(crate) core: NodeCore,
    pub(crate) executor: SimExecutor,
    pub(crate) lab_workers: SimLabWorkers,
    pub(crate) inbox: NodeInbox,
    /// Whether a step is already scheduled.
    pub(crate) woken: bool,
    /// The end of a step that takes long.
    pub(crate) busy_until_us: u64,
    /// Whether the process is paused.
    pub(crate) paused: bool,
    /// Node to which the broker link leads, and whether its address is known.
    pub(crate) broker_link: Option<(NodeId, bool)>,
    /// The nodes that it has dialled.
    pub(crate) links: BTreeSet<NodeId>,
    pub(crate) addresses: PeerAddresses,
    /// Whether a request to join was successful.
    pub(crate) joined: bool,
    /// Number of the last reported fact.
    pub(crate) last_fact: u64,
    /// The wait for a fuller entry whose end is already scheduled.
    pub(crate) batching: Option<u64>,
    /// Whether the node was told that its disk hangs.
    pub(crate) disk_hangs: bool,
    /// Whether a snapshot is being written, and whether a member needs a newer one.
    pub(crate) snapshotting: bool,
    pub(crate) snapshot_wanted: bool,
}

impl RunningNode {
    pub(crate) fn new(core: NodeCore) -> Self {
        let last_fact = core.ledger().last_fact();
        let (executor, lab_workers, inbox) = Default::default();
        Self {
            core,
            executor,
            lab_workers,
            inbox,
            woken: false,
            busy_until_us: 0,
            paused: false,
            broker_link: None,
            links: BTreeSet::new(),
            addresses: PeerAddresses::default(),
            joined: false,
            last_fact,
            batching: None,
            disk_hangs: false,
            snapshotting: false,
            snapshot_wanted: false,
        }
    }
}

/// Inputs for the next step, by kind.
#[derive(Default)]
pub(crate) struct NodeInbox {
    kinds: [Vec<Input>; 4],
    pub(crate) tick_due: bool,
}

impl NodeInbox {
    /// Adds an input. Peer messages come first, then the disk, the broker link and everything else.
    pub(crate) fn put(&mut self, input: Input) {
        let kind = match &input {
            Input::Peer(_) | Input::PeerArriving(_) | Input::LinkClosed { .. } => 0,
            Input::Synced(_) => 1,
            Input::ToMaster(_) | Input::ToNode(_) | Input::BrokerArriving { .. } | Input::SessionLost => 2,
            _ => 3,
        };
        self.kinds[kind].push(input);
    }

    /// Returns the inputs of one step: a limited number of each kind, and at most one tick at the end.
    pub(crate) fn take(&mut self) -> Vec<Input> {
        let mut taken = Vec::new();
        for kind in &mut self.kinds {
            taken.extend(kind.drain(..kind.len().min(STEP_INPUTS)));
        }
        if std::mem::take(&mut self.tick_due) {
            taken.push(Input::Tick);
        }
        taken
    }

    /// Removes and returns the ends of attempts.
    pub(crate) fn take_ends(&mut self) -> Vec<Input> {
        self.kinds[3].extract_if(.., |input| matches!(input, Input::Ended { .. })).collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.kinds.iter().all(Vec::is_empty) && !self.tick_due
    }
}

/// Returns the id of the first node on this host.
pub(crate) fn first_id(host: usize) -> NodeId {
    NodeId(host as u64 + 1)
}

/// Returns the host of a current or earlier node.
pub(crate) fn host_of(id: NodeId) -> usize {
    ((id.0 - 1) % HOSTS) as usize
}

/// Settings that all nodes of a cluster share.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClusterConfig {
    pub(crate) seed: u64,
    pub(crate) voters: usize,
    pub(crate) replicas: usize,
    pub(crate) runs_jobs: master::RunsJobs,
    pub(crate) policy: master::Policy,
    /// How long a lab worker may take for a job.
    pub(crate) answer_timeout_ms: u64,
    /// Number of ended jobs in the job history.
    pub(crate) keep_jobs: u64,
    pub(crate) mutant: Option<node_core::Mutant>,
}

impl ClusterConfig {
    pub(crate) fn has_old_programs(self) -> bool {
        self.seed % 4 == 2 && !crate::limits::has_slow_links(self.seed)
    }

    /// Six ordinary nodes remain, so that five replicas outlast the loss of one.
    pub(crate) fn is_ephemeral(self, id: NodeId) -> bool {
        SEEDS_WITH_EPHEMERAL.contains(&self.seed)
            && !self.has_old_programs()
            && host_of(id) > NODES_WITHOUT_WORKERS
    }
}

/// The newest level that the program of this run knows. In every fourth simulation, the nodes that form the cluster begin with
/// the program of an earlier release, and are updated when they restart.
pub(crate) fn level(config: ClusterConfig, node: &Node) -> u16 {
    if config.has_old_programs() && crate::limits::has_old_disks(config.seed) {
        // The cluster stays below the level at which the ledger records runs.
        return protocol::runs::LEVEL - 1;
    }
    let is_old = config.has_old_programs() && host_of(node.id) < FIRST_NODES && node.boot == Boot(1);
    if !is_old {
        return protocol::LEVEL;
    }
    match config.seed % 64 {
        2 => protocol::LEVEL - 1,
        34 => 5,
        50 => 4,
        18 => 3,
        10 | 26 | 42 | 58 => 2,
        _ => 1,
    }
}

/// Creates the settings of a run.
pub(crate) fn settings(config: ClusterConfig, node: &Node) -> CoreSettings {
    let mut offer = Offer {
        slots: node.slots,
        classes: BTreeSet::from([CLASS.to_string()]),
        resources: BTreeMap::from([(RESOURCE.to_string(), 1_000)]),
        ..Offer::default()
    };
    // Only updates name nodes. The reports of other seeds keep their size.
    if crate::limits::has_updates(config.seed) {
        offer.set_name(node.name.clone());
    }
    CoreSettings {
        is_ephemeral: config.is_ephemeral(node.id),
        member: node.member(),
        nonce: Rng::new(config.seed ^ u64::from(node.starts) << 32).below(1 << 32) as u32,
        founder: node.founder,
        seed: config.seed ^ node.id.0 << 32 ^ node.boot.0,
        heartbeat_ticks: HEARTBEAT_TICKS,
        election_ticks: ELECTION_TICKS,
        offer,
        answer_timeouts: node_core::AnswerTimeouts {
            default_ms: config.answer_timeout_ms,
            ..node_core::AnswerTimeouts::default()
        },
        recodex_timeout_ms: config.answer_timeout_ms,
        master: MasterSettings {
            expected_voters: FIRST_NODES,
            voters: config.voters,
            replicas: config.replicas,
            replace_after_ms: REPLACE_AFTER_MS,
            lost_after: config.lost_after(),
            runs_jobs: config.runs_jobs,
            policy: config.policy,
            calendar: schedules::CALENDAR,
            level: level(config, node),
            retention: master::Retention { keep_jobs: config.keep_jobs, ..master::Retention::default() },
            // Some simulations use small entries, so that several are in transit at once.
            entry_full_bytes: if config.seed % 5 == 1 { SMALL_ENTRY_BYTES } else { ENTRY_FULL_BYTES },
            ..MasterSettings::new(node.id, TICK_MS)
        },
        ledger_limits: master::LedgerLimits { ended_jobs: ENDED_JOBS, ..master::LedgerLimits::default() },
        mutant: config.mutant,
    }
}
