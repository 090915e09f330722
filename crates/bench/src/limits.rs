//! Limits and times of measurements.

use std::time::Duration;

/// Minimum number of threads that ReCodEx workers share.
pub(crate) const WORKER_THREADS: usize = 4;
/// Maximum number of workers per thread. Each thread has a libzmq context, which allows 1,023 sockets.
pub(crate) const CONTEXT_WORKERS: usize = 1_000;
/// Maximum number of evaluations that are not accepted yet. A real front end waits only a second for that, so larger bursts would
/// not be realistic.
pub(crate) const UNDECIDED: usize = 256;
/// Capacity of the queue of finished evaluations. Larger than the maximum number of open ones.
pub(crate) const DONE_UNREAD: usize = 2 * crate::flags::OUTSTANDING;
/// Time without progress after which a measurement fails.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of messages in a libzmq queue. Larger than the maximum number of open requests.
pub(crate) const HIGH_WATER: i32 = 100_000;
/// How often a thread checks whether it must end.
pub(crate) const POLL_MS: i64 = 50;
/// Maximum number of messages per iteration.
pub(crate) const ITERATION_MESSAGES: usize = 256;
/// Number of nodes in a temporary cluster.
pub(crate) const NODES: usize = 3;
/// Slots of each of these nodes. The leader runs no built-in classes, so the cluster has four slots for them.
pub(crate) const SLOTS: usize = 2;
/// Slots of the worker that drains a queue.
pub(crate) const DRAIN_SLOTS: usize = 4;
/// Number of programs that are run, and how many at once.
pub(crate) const PROGRAMS: (u64, usize) = (2_000, 8);
/// Jobs per batch.
pub(crate) const BATCH_JOBS: u64 = 1_000;
/// Number of concurrent batches while a queue is filled.
pub(crate) const FILLERS: usize = 4;
/// Time limit for draining a queue, and for a follower to catch up.
pub(crate) const DRAIN_TIMEOUT: Duration = Duration::from_secs(300);
/// Interval of repeated checks.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Interval between two memory measurements while waiting for a stable value.
pub(crate) const SETTLE_INTERVAL: Duration = Duration::from_millis(500);
/// Number of similar measurements in a row that count as stable.
pub(crate) const SETTLED_SAMPLES: u32 = 6;
/// Maximum number of measurements while waiting for a stable value.
pub(crate) const SETTLE_SAMPLES: u32 = 60;
/// Time limit for each attempt of a client that searches for an available node.
pub(crate) const TRY_TIMEOUT: Duration = Duration::from_millis(1_000);
/// Maximum number of open requests per HTTP/2 connection, which is also the limit of a node. Further requests get another
/// connection.
pub(crate) const SHARED_REQUESTS: usize = 512;
/// HTTP/2 flow control: maximum bytes of responses in transit per connection.
pub(crate) const WINDOW_BYTES: u32 = 1 << 20;
/// Thousandths of processor time that a run may lose to other virtual machines. Runs with a larger loss are repeated.
pub(crate) const QUIET_PERMILLE: u64 = 20;
/// Maximum number of runs, as a multiple of the wanted number.
pub(crate) const QUIET_RUNS_FACTOR: usize = 3;
