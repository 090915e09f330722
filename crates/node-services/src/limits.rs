//! Limits of requests to the event loop, of admission and of the resolver.

use std::time::Duration;

/// How long the event loop may take to return this node's state.
pub(crate) const VIEW_PATIENCE: Duration = Duration::from_secs(2);
/// How long a read waits for a majority to confirm the state. After that it is answered with the age of the state.
pub const CONFIRM_PATIENCE: Duration = Duration::from_secs(2);
/// How often the jobs that a new one starts after are looked up, if they keep ending meanwhile.
pub(crate) const PARENT_LOOKS: usize = 5;
/// Most bytes of finished jobs that are read from disk to find earlier results for one request.
pub(crate) const ANSWERS_READ_BYTES: u64 = 32 << 20;
/// Pause before another try to confirm the state when there is no leader.
pub const CONFIRM_PAUSE: Duration = Duration::from_millis(100);
/// How long a write waits for its outcome beyond the gateway's own time limit.
pub(crate) const WRITE_GRACE: Duration = Duration::from_secs(5);
/// How long an acknowledged job may take to reach this node's ledger.
pub const APPLY_PATIENCE: Duration = Duration::from_secs(5);
/// Age at which the cached leader, term and nodes are refreshed.
pub(crate) const VIEW_MAX_AGE: Duration = Duration::from_millis(250);
/// Jobs that are in memory at once while a batch is summarised, or dependents are searched.
pub const SCAN_PAGE_JOBS: usize = 1_000;
/// How long a submission waits for the copies of its files. With the wait for a leader, it stays below the patience of clients.
pub(crate) const COPIES_PATIENCE: Duration = Duration::from_secs(4);
/// Files of one request whose copies are looked for at once.
pub(crate) const PLACED_FILES: usize = 16;
/// Batches or single jobs whose inputs from other jobs are collected at once.
pub(crate) const RESOLVED_GROUPS: usize = 8;
/// A manifest takes no further job when so many files are listed in memory for it.
pub(crate) const RESOLVED_ENTRIES: usize = 1_000_000;
/// Jobs whose cached results are read at once. Each may have megabytes.
pub(crate) const RESOLVED_ANSWERS: usize = 16;
/// Most jobs that one command resolves or makes, unless one step has more items.
pub(crate) const RESOLVED_JOBS: usize = 1_000;
/// Pause after inputs could not be collected.
pub(crate) const RESOLVE_PAUSE: Duration = Duration::from_secs(1);
/// The same if that was not for lack of a leader. Each time it is logged, and archives are read again.
pub(crate) const RESOLVE_ERROR_PAUSE: Duration = Duration::from_secs(10);
/// Among so many first jobs of a batch, one that has succeeded is looked for, to compare a retry with it.
pub(crate) const SEARCHED_SIBLINGS: usize = 100;
/// Most jobs and outputs of theirs that are searched for equal names in one request.
pub(crate) const COMPARED_OUTPUTS: usize = 50_000;
/// How long a read waits for the earlier and later runs of its jobs. After that it is answered without them.
pub(crate) const RUNS_TIMEOUT: Duration = Duration::from_secs(3);
/// How often a request looks for the result of a cancelled chunk, and how long it waits before each look. Together they exceed the
/// default `kill_grace`.
pub(crate) const LATE_RESULT_LOOKS: usize = 3;
pub(crate) const LATE_RESULT_PAUSE: Duration = Duration::from_secs(1);
/// How long after its `kill_grace` that result is still expected. The node stores the result files first.
pub(crate) const LATE_RESULT_MARGIN_MS: u64 = 30_000;
/// How long an answer waits for the rest of a node's report. That takes two intervals between reports.
pub(crate) const PARTIAL_REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long it waits for a member that a new leader has not heard. It is short, because the last leader is usually down.
pub const UNHEARD_TIMEOUT: Duration = Duration::from_millis(500);
/// Time between two looks at the reports.
pub(crate) const REPORT_PAUSE: Duration = Duration::from_millis(25);
