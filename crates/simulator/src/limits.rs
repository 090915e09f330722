//! Limits and times of the simulator. Times are virtual, in microseconds (`_us`) unless named otherwise.

/// A millisecond.
pub(crate) const MS: u64 = 1_000;
/// A second.
pub(crate) const SECOND: u64 = 1_000 * MS;

/// Minimum number of nodes.
pub const NODES_MIN: usize = 3;
/// Maximum number of nodes.
pub const NODES_MAX: usize = 8;
/// Up to this number of nodes, all are replicas.
pub(crate) const NODES_WITHOUT_WORKERS: usize = 5;
/// Maximum length of a simulation in minutes.
pub const MINUTES_MAX: u64 = 24 * 60;

/// Length of a node's tick, as in a real node: half a heartbeat.
pub(crate) const TICK_MS: u64 = 50;
/// Ticks between heartbeats.
pub(crate) const HEARTBEAT_TICKS: usize = 2;
/// Minimum number of ticks without a heartbeat before a follower starts an election.
pub(crate) const ELECTION_TICKS: usize = 10;
/// Time without contact after which a voter is replaced. Shorter than many faults, so that replacements happen.
pub(crate) const REPLACE_AFTER_MS: u64 = 2_500;
/// Maximum number of inputs of one kind per step, as in a real node.
pub(crate) const STEP_INPUTS: usize = 1_024;
/// Size of a log segment. Small, so that a simulation needs many.
pub(crate) const SEGMENT_BYTES: u64 = 32 * 1_024;
/// Bytes of commands after which a node makes a snapshot. Few, so that a simulation needs many.
pub(crate) const SNAPSHOT_BYTES: u64 = 24 * 1_024;
/// Bytes of log before a snapshot that stay in memory.
pub(crate) const SNAPSHOT_MARGIN_BYTES: u64 = 8 * 1_024;
/// Size at which a log entry counts as full, in simulations with small entries.
pub(crate) const SMALL_ENTRY_BYTES: usize = 1_024;
/// Part of a file that is written completely or not at all.
pub(crate) const SECTOR_BYTES: usize = 512;

/// Share of the simulation in which faults happen. The rest has none, so that the cluster can recover.
pub(crate) const FAULT_SHARE_PERCENT: u64 = 70;
/// Time limit after the last fault, until the nodes agree and every acknowledged job has ended.
pub(crate) const CONVERGE_US: u64 = 60 * SECOND;
/// Time limit for the last jobs, which are submitted without faults.
pub(crate) const SERVE_US: u64 = 20 * SECOND;
/// Time after the last fault until the cluster counts as calm. Elections, liveness checks and back-off have settled by then.
pub(crate) const CALM_AFTER_US: u64 = 8 * SECOND;
/// In calm, the maximum time that a job may wait while a slot is free.
pub(crate) const STARVE_US: u64 = 3 * SECOND;
/// One in so many simulations ends with large jobs among small ones,
pub(crate) const CONTENTION_EVERY: u64 = 3;
/// which must have run within this time: ten seconds until they get a reservation, and a few small jobs for each.
pub(crate) const CONTENTION_US: u64 = 25 * SECOND;
/// Maximum time that a leader waits to fill an entry.
pub(crate) const BATCH_WAIT_US: u64 = 8 * MS;
/// Minimum and maximum number of jobs in a graph.
pub(crate) const GRAPH_JOBS: [u64; 2] = [3, 8];
/// How many of a thousand client requests are followed by a graph.
pub(crate) const GRAPH_PERMILLE: u64 = 30;
/// How many of a thousand client requests are followed by jobs that accept earlier results.
pub(crate) const CACHED_PERMILLE: u64 = 20;
/// Maximum number of such jobs at once.
pub(crate) const CACHED_JOBS: usize = 3;
/// How many of a thousand client requests are followed by a cancel or a retry in a batch.
pub(crate) const BATCH_CHANGE_PERMILLE: u64 = 50;
/// Interval of the checks of the whole cluster.
pub(crate) const CHECK_US: u64 = 250 * MS;
/// Wall time at the start of every simulation, in milliseconds since 1970.
pub(crate) const WALL_MS: u64 = 1_700_000_000_000;
/// Maximum difference between two right clocks.
pub(crate) const CLOCK_SKEW_MS: u64 = 500;
/// How much earlier than by a right clock a job may start: two clocks differ, and the leader measures them with some delay.
pub(crate) const CLOCK_TOLERANCE_MS: u64 = 2 * CLOCK_SKEW_MS;
/// In every so many simulations, the clock of the founding node is ahead at the beginning,
pub(crate) const FOUNDERS_AHEAD: u64 = 3;
/// by this much.
pub(crate) const FOUNDER_AHEAD_MS: i64 = 3 * 3_600_000;
/// Time after which no report from before the correction of a clock is on its way.
pub(crate) const CLOCK_PAUSE_US: u64 = 10 * SECOND;
/// Interval at which a new node asks to join.
pub(crate) const JOIN_US: u64 = 500 * MS;
/// Interval at which a node measures its load.
pub(crate) const PROBE_US: u64 = 1_000 * MS;
/// Pause before a node with a failed disk tries to start again.
pub(crate) const RETRY_US: u64 = 500 * MS;
/// Number of applied entries after which the whole ledger is checked.
pub(crate) const LEDGER_CHECK_ENTRIES: u64 = 32;
/// Number of ended jobs whose results are compared in each read.
pub(crate) const READ_RESULTS: usize = 16;
/// Time without data after which a link counts as closed.
pub(crate) const LINK_SILENCE_US: u64 = SECOND;

/// Number of ended jobs in the ledger. Few, so that some leave it during a simulation.
pub(crate) const ENDED_JOBS: u64 = 20;
/// Number of ended jobs in the job history, in simulations that delete old ones.
pub(crate) const KEEP_JOBS: u64 = 100;

/// Number of ReCodEx workers, in simulations that have them.
pub(crate) const RECODEX_WORKERS: usize = 4;
/// Interval at which a ReCodEx worker reports that it is alive.
pub(crate) const PING_US: u64 = 150 * MS;
/// Time after which a front end without an answer is told that its job is rejected.
pub(crate) const FRONT_END_TIMEOUT_US: u64 = 900 * MS;
/// Number of clients.
pub(crate) const CLIENTS: usize = 4;
/// Number of open jobs at which clients pause their submissions.
pub(crate) const OPEN_JOBS: usize = 60;
/// Approximate maximum time that prefetched attempts wait behind slow ones.
pub(crate) const PREFETCH_WAIT_US: u64 = 6 * SECOND;
/// Time over which a leader measures how fast a worker completes attempts: in calm, and when results are late. The second is
/// longer, because after the longest pause the leader receives all results at once.
pub(crate) const SPEED_WINDOWS_US: [u64; 2] = [600 * MS, 7 * SECOND];
/// Probability in thousandths that a client submits a burst of short jobs.
pub(crate) const BURST_PERMILLE: u64 = 3;
/// Number of jobs in a burst.
pub(crate) const BURST_JOBS: usize = 60;
/// Maximum number of pending events. More indicate a message storm, which is a fault.
pub(crate) const EVENTS_MAX: usize = 200_000;
/// From this seed on, and as far after the first seed with workers, 50,000 histories have a node that fails every program.
pub const FIRST_SEED_WITH_FAILING_NODE: u64 = 100_000;

pub(crate) fn has_failing_node(seed: u64) -> bool {
    (FIRST_SEED_WITH_FAILING_NODE..FIRST_SEED_WITH_FAILING_NODE + 50_000)
        .contains(&(seed % FIRST_SEED_WITH_WORKERS))
}

/// From this seed on, and as far after each of the next two first seeds, nodes also restart with a handover, and jobs have `lost_after`.
pub const FIRST_SEED_WITH_HANDOVERS: u64 = 500_000;
/// From this seed on, clients also hold and release jobs and change their priority.
pub const FIRST_SEED_WITH_HOLDS: u64 = 1_000_000;
/// From this seed on, and as far after each later first seed with handovers or workers, 50,000 histories also update jobs.
pub const FIRST_SEED_WITH_UPDATES: u64 = 1_050_000;

/// Whether the history of this seed has them.
#[must_use]
pub fn has_updates(seed: u64) -> bool {
    let first = FIRST_SEED_WITH_UPDATES % FIRST_SEED_WITH_HANDOVERS;
    seed >= FIRST_SEED_WITH_UPDATES && (first..first + 50_000).contains(&(seed % FIRST_SEED_WITH_HANDOVERS))
}

/// Time in calm after which a node has a changed time limit.
pub(crate) const LIMIT_ARRIVES_US: u64 = 3 * protocol::limits::REPORT_MS * MS;
/// From this seed up to those with handovers, clients also run pipelines, by hand and by schedules.
pub const FIRST_SEED_WITH_PIPELINES: u64 = 1_300_000;
/// Those seeds.
pub(crate) const SEEDS_WITH_PIPELINES: std::ops::Range<u64> =
    FIRST_SEED_WITH_PIPELINES..FIRST_SEED_WITH_HOLDS + FIRST_SEED_WITH_HANDOVERS;
/// From this seed on, clusters have workers, and no ReCodEx programs: with those every node is a replica.
pub const FIRST_SEED_WITH_WORKERS: u64 = 2_000_000;
/// From this seed up to those with handovers, clusters have eight nodes. The last two are ephemeral, unless older programs run.
pub const FIRST_SEED_WITH_EPHEMERAL: u64 = 2_400_000;
/// Those seeds.
pub(crate) const SEEDS_WITH_EPHEMERAL: std::ops::Range<u64> =
    FIRST_SEED_WITH_EPHEMERAL..FIRST_SEED_WITH_WORKERS + FIRST_SEED_WITH_HANDOVERS;
/// How many of a thousand requests come to any node, which then wants a ledger.
pub(crate) const WANT_PERMILLE: u64 = 8;
/// Longest time for the history that a snapshot has skipped to arrive.
pub(crate) const HISTORY_FILL_US: u64 = 4 * SECOND;
/// Time after which every node follows a new leader.
pub(crate) const FOLLOW_US: u64 = 2 * SECOND;
/// Time limit for another leader after the loss of one node.
pub(crate) const ELECTION_US: u64 = 10 * SECOND;
/// How many of a hundred faults that begin in a whole cluster with workers are timed ones.
pub(crate) const TIMED_FAULT_PERCENT: u64 = 40;
/// Time in which an isolated voter is replaced and removed.
pub(crate) const ISOLATION_US: u64 = REPLACE_AFTER_MS * MS + HISTORY_FILL_US + SECOND;
/// From this seed on, the stored files of a cluster are simulated in place of its consensus.
pub const FIRST_SEED_WITH_FILES: u64 = 3_000_000;
/// From this seed on, and as far after the first seed with workers, 100,000 histories begin with much data on slow links.
pub const FIRST_SEED_WITH_SLOW_LINKS: u64 = 300_000;
/// Bytes that a connection sends before the next one has its turn.
pub(crate) const SEGMENT_ON_LINK_BYTES: u64 = 16 << 10;
/// The speed of disks while links are slow: the largest entry takes longer than an election timeout.
pub(crate) const SLOW_DISK_BYTES_A_US: u64 = 12;
/// Size of a large job, and of a large output.
pub(crate) const LARGE_JOB_BYTES: usize = 1_000_000;
/// From this number on, jobs have a large output.
pub(crate) const FIRST_JOB_WITH_LARGE_OUTPUT: u64 = 1 << 40;
/// Takes the place of [`SNAPSHOT_BYTES`] in histories with such jobs.
pub(crate) const LARGE_SNAPSHOT_BYTES: u64 = 28 << 20;

/// From this seed on, and as far after the first seed with workers, 100,000 histories have machines that move or are cloned.
pub const FIRST_SEED_WITH_MOVES: u64 = 150_000;

/// Whether machines move and are cloned in the history of this seed.
#[must_use]
pub fn has_moves(seed: u64) -> bool {
    (FIRST_SEED_WITH_MOVES..FIRST_SEED_WITH_MOVES + 100_000).contains(&(seed % FIRST_SEED_WITH_WORKERS))
}

/// From this seed on, and as far after the first seed with workers, 50,000 histories end with disks that are reverted or wiped.
pub const FIRST_SEED_WITH_OLD_DISKS: u64 = 250_000;

/// Whether disks are reverted in the history of this seed.
#[must_use]
pub fn has_old_disks(seed: u64) -> bool {
    (FIRST_SEED_WITH_OLD_DISKS..FIRST_SEED_WITH_SLOW_LINKS).contains(&(seed % FIRST_SEED_WITH_WORKERS))
}

/// Whether the history of this seed has slow links.
#[must_use]
pub fn has_slow_links(seed: u64) -> bool {
    (FIRST_SEED_WITH_SLOW_LINKS..FIRST_SEED_WITH_SLOW_LINKS + 100_000)
        .contains(&(seed % FIRST_SEED_WITH_WORKERS))
}
