//! Limits that only this crate needs. Shared ones are in [`protocol::limits`].

use protocol::limits;

/// How long a new leader forgets no history while it does not know the retention of a member, as after a start of all nodes. A member
/// that never returns must not let the disks fill up.
pub const UNKNOWN_RETENTION_MS: u64 = 3_600_000;
/// Groups of shards in a map of the ledger. The first write after a clone copies one shard, the pointers of its group
/// and the pointers to all groups. There are so many shards that an entry with a thousand jobs copies only a small part
/// of a million jobs.
pub const SHARD_GROUPS: usize = 128;
/// Shards in each group. See [`SHARD_GROUPS`].
pub const SHARDS_IN_GROUP: usize = 128;
/// A full shard grows by this many items: about a kibibyte of waiting jobs. Multiples of this size fit well into the
/// size classes of allocators.
pub const SHARD_GROWTH: usize = 10;
/// Jobs in one chunk of the acceptance order, and in one chunk of an index over it.
pub const ORDER_CHUNK: u64 = 1024;
/// Slots for specifications that similar jobs share, selected by class, submitter, user and priority.
pub const SHARED_SPECS: usize = 256;
/// Payloads up to this size are copied on reading; longer ones are shared.
pub const SHORT_BYTES: usize = 512;
/// Facts in one chunk.
pub const FACT_CHUNK: usize = 250;
/// Most bytes of jobs and keys in one piece of a snapshot, unless a single job is larger.
pub const PIECE_BYTES: usize = 256 * 1024;
/// Most items in one piece of a snapshot.
pub const PIECE_ITEMS: usize = 4_096;
/// First pause of a job that has lost its worker more than once. Doubles with each further loss.
pub const LOST_PAUSE_MS: u64 = 1_000;
/// Most answers that the leader repeats for each report at the start of a session. For an older one, the gateway repeats its request.
pub const REPEATED_ANSWERS: usize = 512;
/// Waiting for this long counts as much as one priority level.
pub const AGEING_MS: u64 = 30_000;
/// With `runs_jobs = auto`, the leader takes a program that no other node has had room for during this time.
pub const OVERFLOW_AFTER_MS: u64 = 5_000;
/// Longest wait of a queued retry for a node on which it has not failed.
pub const RETRY_WAIT_MS: u64 = 30_000;
/// Failures in a row after which a node is paused for a batch that has had no success there.
pub const FAILURES_BEFORE_SUCCESS: u32 = 3;
/// The same after a success, where a few bad inputs in a row are the more likely cause.
pub const FAILURES_AFTER_SUCCESS: u32 = 10;
/// The first pause of a node for a batch.
pub const BATCH_PAUSE_MS: u64 = 10_000;
/// Each failed trial makes the pause so many times as long. A trial can cost a job, so a batch of hours should have only a few.
pub const BATCH_PAUSE_FACTOR: u64 = 4;
/// The longest pause.
pub const BATCH_PAUSE_MOST_MS: u64 = 3_600_000;
/// An attempt that has run twice as long as the failed ones on its node, and this much longer, is taken not to fail like them.
pub const OUTLAST_MARGIN_MS: u64 = 2_000;
/// Most pairs of an open batch and a node whose failures the leader counts.
pub const HEALTH_RECORDS: usize = 65_536;
/// Most batches with a failing node whose pauses are reviewed each second.
pub const REVIEWED_BATCHES: usize = 256;
/// Most batches whose pauses the roster names.
pub const PAUSES_SHOWN: usize = 64;
/// Steps of a scan that moving one job to a subgroup counts as.
pub const SUBGROUP_STEPS: usize = 10;
/// A job that has waited for this long gets a reservation when another one would overtake it.
pub const RESERVE_AFTER_MS: u64 = 10_000;
/// Least time for which a reservation waits on one node for attempts whose end is not in sight.
pub const RESERVATION_PATIENCE_MS: u64 = 30 * 60 * 1000;
/// It also waits as long as the node's longest attempt took, up to this time.
pub const RESERVATION_USUAL_MOST_MS: u64 = 6 * 3_600_000;
/// Most reservations, and most skipped jobs of one scan that may get one.
pub const RESERVATIONS: usize = 64;
/// Of the nodes that suit a job, about one in this many may be reserved.
pub const RESERVED_PART: usize = 3;
/// But no more than this, because each reservation looks at every node each second.
pub const RESERVED_NODES: usize = 16;
/// For this long after the last reservation, jobs that reserve cores go to the fullest node.
pub const PACKING_MS: u64 = 3_600_000;
/// Scores that differ by no more than this count as equal where a node has a job's inputs.
pub const EQUAL_SCORE: u64 = 250;
/// A node whose processes wait for a processor for this part of the time is overloaded, per mille.
pub const OVERLOAD_CPU_PRESSURE_PERMILLE: u32 = 500;
/// The same for memory.
pub const OVERLOAD_MEMORY_PRESSURE_PERMILLE: u32 = 100;
/// Slices in the period of a rate limit. A start counts for at most one slice longer than the period.
pub const RATE_SLICES: u64 = 20;
/// Keys whose starts are counted at the same time, for each period. When it is reached, rate-limited jobs of other keys wait.
pub const RATE_KEYS: u64 = 100_000;
/// Submitters without queued jobs whose round is remembered.
pub const IDLE_SUBMITTERS: usize = 10_000;
/// Requirements that one scan may fail to place before it pauses until the next iteration.
pub const REQUIREMENTS_TRIED: usize = 256;
/// Candidate checks that one scan may make before it pauses until the next iteration.
pub const SCAN_STEPS: usize = 50_000;
/// The same for each node, so that a scan has some jobs for each of many nodes; and the most in any case.
pub const SCAN_STEPS_A_NODE: usize = 2_000;
/// See [`SCAN_STEPS_A_NODE`].
pub const SCAN_STEPS_MOST: usize = 400_000;
/// Most bytes of commands that wait for an entry. Above it, submissions are refused as `Full`.
pub const WAITING_BYTES: usize = limits::OPEN_FORWARD_BYTES;
/// Most waiting commands in one entry. The rest of the entry is reserved for assignments.
pub const WAITING_PER_ENTRY: usize = limits::ENTRY_COMMANDS / 2;
/// A log entry takes no further command beyond this size. A single command may be larger. Several medium entries in
/// flight finish sooner than one large entry, and leave less of a log segment unused.
pub const ENTRY_FULL_BYTES: usize = 1 << 20;
/// Nodes that the leader keeps state for: all members, and as many that ask to join.
pub const PEERS: usize = 2 * limits::MEMBERS;
/// Interval for repeating a change of voters or learners and for reporting the loads behind placement decisions.
pub const REPEAT_MS: u64 = 1_000;
/// After a voter was replaced, the voters do not change for this long, unless one more loss would stop the cluster.
pub const CHANGE_PAUSE_MS: u64 = 60_000;
/// Workers that receive log and history at the same time to replace lost replicas.
pub const FILLS: usize = 2;
/// Interval between the heartbeats to a worker that does not report.
pub const SILENT_HEARTBEAT_MS: u64 = 100;
/// Most nodes whose loads are reported at once: the one that was chosen last, and the next ones.
pub const LOADS_REPORTED: usize = 10;
/// Removed ephemeral members whose names the ledger remembers. A rule of the ledger: never changes.
pub const DEPARTED_NAMES: usize = 1_000;
/// Leaders that the ledger remembers.
pub const LEADERS: usize = 20;
/// Most manual recoveries of a cluster. Each adds the cluster's previous id to the ledger.
pub const RECOVERIES: u32 = 1_000;
/// Months for which the usage of submitters is kept.
pub const USAGE_MONTHS: usize = 24;
/// Submitters with sums of their own in one month.
pub const USAGE_NAMES: usize = 2_000;
/// Nodes whose newest run is recorded. At this number, those that are no members any more are dropped.
pub const RUNS: usize = 2 * limits::MEMBERS;
/// Leadership transfers that wait for a suitable voter. Above it, the oldest is refused.
pub const TRANSFERS: usize = 16;
/// Most jobs in a tick that are queued because their time has come or others have ended, and most that expire. Also most jobs in
/// a tick that are checked because another one has ended.
pub const DUE_JOBS: usize = 1_000;
/// Most calls to webhooks that the leader hands to its node in a tick.
pub const CALLS_IN_TICK: usize = 1_000;
/// Work of the calendar for schedules in one tick: each slot that it computes is one step.
pub const CALENDAR_STEPS: usize = 2_000;
/// Steps that count for looking at a schedule, for reading its cron text and its time zone.
pub const SCHEDULE_STEPS: usize = 10;
/// The leader looks at each schedule after this time, even if its next slot is later: rules of time zones change.
pub const SCHEDULE_CHECK_MS: u64 = 24 * 3600 * 1000;
/// Calendar time goes back only by more than this. A rule of the ledger: never changes.
pub const CORRECTION_MS: u64 = 10_000;
/// A schedule that is settled further ahead than this begins anew at the present time, once the clocks have agreed for
/// [`CLOCK_STEP_WAIT_MS`]. After a smaller correction it waits, so that no slot gets a second job.
pub const SCHEDULE_AHEAD_MS: u64 = 10 * 60 * 1000;
/// A larger step forward of the only voter's clock counts after [`CLOCK_STEP_WAIT_MS`]. A new leader's own clock is believed up
/// to as much before the others have reported theirs.
pub const CLOCK_STEP_MS: i64 = 10_000;
/// See [`CLOCK_STEP_MS`].
pub const CLOCK_STEP_WAIT_MS: u64 = 60_000;
/// If the leader's clock is further ahead of the time that it knows, it has stalled or taken over after a pause, or the clock is wrong.
pub const CLOCK_AHEAD_MS: u64 = 1_000;
/// Longest time for which entries then wait for the voters' clocks.
pub const CLOCK_REPORTS_WAIT_MS: u64 = 2 * protocol::limits::IDLE_REPORT_MS;
/// Shortest time between two such waits of one leader. With a wrong clock each lasts its full time, and stalls can follow each other.
pub const CLOCK_WAITS_APART_MS: u64 = 10 * CLOCK_REPORTS_WAIT_MS;
/// Jobs that are checked each second for whether they must fail because no node can run them.
pub const UNDECIDED_CHECKS: usize = 256;
/// Expected wait of a prefetched attempt. A node gets as many in advance as it completes in this time, which hides the
/// duration of a commit.
pub const PREFETCH_MS: u64 = 25;
/// In a cluster with workers, that time is at least so many commits: each of them serves many nodes, and may take longer.
pub const PREFETCH_COMMITS: u64 = 4;
/// But it is never longer than this.
pub const PREFETCH_MOST_MS: u64 = 250;
/// Most positions in one chunk of a job group. Jobs leave at the front and join at the end, so mostly only the first
/// and the last chunk are not full.
pub const POSITION_CHUNK: usize = 512;
/// A chunk with capacity for at most this many positions is never shrunk.
pub const POSITIONS_KEPT: usize = 16;
/// Most prefetched attempts of one class on a node.
pub const PREFETCHED: u32 = 256;
/// A prefetched attempt that has waited for this long is recalled if another node could start it.
pub const RECALL_AFTER_MS: u64 = 100;
/// Most marks that record when jobs ended.
pub const MARKS: usize = 4_096;
/// A new mark is due after this much cluster time, after [`MARK_JOBS`] ends, or after [`MARK_BYTES`] of ended jobs.
pub const MARK_MS: u64 = 15 * 60 * 1000;
/// See [`MARK_MS`].
pub const MARK_JOBS: u64 = 10_000;
/// See [`MARK_MS`].
pub const MARK_BYTES: u64 = 16 << 20;
/// Weight of the slots in use in a worker's score, per mille.
pub const SLOTS_PERMILLE: u64 = 400;
/// Weight of processor pressure in a worker's score, per mille. Low, because the kernel's average changes slowly, and
/// two nodes on one machine read it at different moments.
pub const CPU_PRESSURE_PERMILLE: u64 = 250;
/// Weight of memory pressure in a worker's score, per mille.
pub const MEMORY_PRESSURE_PERMILLE: u64 = 1_000;
/// Assumed processor use of an attempt that is not in its worker's reported load yet, in thousandths of a core.
pub const SENT_CPU_MILLI: u64 = 1_000;

/// The open jobs may use one part in this many of the smallest voter's memory.
pub const MEMORY_DIVISOR: u64 = 4;

/// Limits of the ledger, equal on every node. Not constants, so that tests can lower them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LedgerLimits {
    /// Most open jobs.
    pub open_jobs: u64,
    /// Most bytes of jobs in the ledger.
    pub live_bytes: u64,
    /// Most ended jobs that are kept at the start of an entry.
    pub ended_jobs: u64,
    /// Most bytes of ended jobs at the start of an entry.
    pub ended_bytes: u64,
    /// Most records of ended batches at the start of an entry.
    pub ended_batches: usize,
    /// Most remembered keys of ended jobs.
    pub ended_keys: usize,
    /// Approximate number of facts that are kept. They are removed in whole chunks.
    pub facts: usize,
    /// Most remembered answers for each gateway.
    pub answers: usize,
    /// Most attempts of one job.
    pub attempts: usize,
}

impl Default for LedgerLimits {
    fn default() -> Self {
        Self {
            open_jobs: limits::QUEUE_JOBS,
            live_bytes: limits::QUEUE_BYTES,
            ended_jobs: limits::ENDED_JOBS,
            ended_bytes: limits::ENDED_BYTES,
            ended_batches: limits::ENDED_BATCHES,
            ended_keys: limits::ENDED_KEYS,
            facts: limits::FACTS_KEPT,
            answers: limits::OPEN_FORWARDS,
            attempts: limits::ATTEMPTS_KEPT,
        }
    }
}

/// How far the clock of a gateway may be ahead, without results being deleted that an open job needs.
pub const SOURCE_CLOCK_MS: u64 = 3600 * 1000;
