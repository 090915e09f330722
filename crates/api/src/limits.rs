//! Limits of the HTTP side. Those that other packages need are in `protocol::limits`.

use std::time::Duration;

pub(super) use node_services::limits::{APPLY_PATIENCE, CONFIRM_PATIENCE, CONFIRM_PAUSE, SCAN_PAGE_JOBS};

/// How long a body may take to arrive.
pub(super) const BODY_PATIENCE: Duration = Duration::from_secs(30);
/// Largest body of small requests (joining, `/leader/transfer`, `/messages`).
pub(super) const SMALL_BODY_BYTES: usize = 64 << 10;
/// Deepest nesting of a JSON body.
pub(super) const JSON_DEPTH: usize = 64;
/// How long a request waits for a node that has just started to learn where it is answered.
pub(super) const ROUTE_PATIENCE: Duration = Duration::from_secs(3);

/// Jobs of a batch that are read at the same time for its retry.
pub(super) const BATCH_READS: usize = 64;
/// How long a leadership transfer waits for the new leader before it fails.
pub(super) const TRANSFER_PATIENCE: Duration = Duration::from_secs(5);
/// How long a node may take to apply a log index whose digest is requested.
pub(super) const DIGEST_PATIENCE: Duration = Duration::from_secs(5);
/// Pause between two checks of the applied index.
pub(super) const DIGEST_PAUSE: Duration = Duration::from_millis(20);
/// Jobs per page when the request names no limit.
pub(super) const PAGE_JOBS_DEFAULT: usize = 50;
/// Most texts in one search of what jobs printed, and the longest one.
pub(super) const SEARCH_TEXTS: usize = 8;
pub(super) const SEARCH_TEXT_BYTES: usize = 1_000;
/// Most jobs of such a call that are sent to the leader at once.
pub(super) const BULK_AT_ONCE: usize = 500;
/// Most payload bytes of the jobs that are sent at once. A single larger job is sent alone.
pub(super) const BULK_AT_ONCE_BYTES: u64 = 16 << 20;
/// After this time such a call ends, and its answer shows where the next call continues.
pub(super) const BULK_TIME: Duration = Duration::from_secs(8);
/// Most event streams and followed outputs that are open at once.
pub(super) const EVENT_STREAMS: usize = 1_024;
/// Events that are queued for one client before its stream starts to miss events.
pub(super) const EVENT_BACKLOG: usize = 64;
/// How long a stream waits for this node to reach the revision that its client has seen elsewhere.
pub(super) const CATCH_UP_PATIENCE: Duration = Duration::from_secs(2);
/// How many failed or blocked jobs are searched for the dependents of retried ones.
pub(super) const SCANNED_JOBS: usize = 20_000;
/// How long the retry of a batch searches for failed dependents outside it, and how many of them its warning names.
pub(super) const DEPENDENTS_TIMEOUT: Duration = Duration::from_secs(3);
pub(super) const NAMED_DEPENDENTS: usize = 50;
/// Longest time between two beats of an event stream.
pub(super) const BEAT_EVERY: Duration = Duration::from_secs(1);
/// Shortest time between two beats. A change is told by the next one.
pub(super) const BEAT_PAUSE: Duration = Duration::from_millis(200);
/// Time without events after which an event stream sends a comment.
pub(super) const EVENT_KEEP_ALIVE: Duration = Duration::from_secs(15);
/// How long another node may take to answer over HTTP.
pub(super) const PEER_PATIENCE: Duration = Duration::from_secs(10);
/// How long a node that seems down may take to answer whether it is stopped.
pub(super) const PROBE_PATIENCE: Duration = Duration::from_millis(300);
/// How long that answer is cached.
pub(super) const PROBE_MAX_AGE: Duration = Duration::from_secs(1);
/// Without a leader, a node that does not answer for so long is silent.
pub(super) const SILENCE_PATIENCE: Duration = Duration::from_secs(2);
/// Age at which what is known of a node counts no more.
pub(super) const CONTACT_MAX_AGE: Duration = Duration::from_secs(5);
/// Most characters that are kept of a node's reason for not being ready.
pub(super) const PROBE_TEXT_CHARS: usize = 500;
/// Most bytes that are read of another node's answer.
pub(super) const PEER_ANSWER_BYTES: usize = 2 << 20;
/// Searches in the log lines of all nodes that may run at once. Further ones wait.
pub(super) const MERGED_SEARCHES: usize = 8;
/// How often the log store in this node is told who the members are.
pub(super) const LOG_SOURCES_PAUSE: Duration = Duration::from_millis(500);
/// How long another node may take to say what is on its disk.
pub(super) const DISK_PATIENCE: Duration = Duration::from_secs(4);
/// How long the files of a data folder are counted.
pub(super) const MEASURE_TIME: Duration = Duration::from_secs(2);
/// After this time a call that deletes old jobs ends, and its answer says how many remain.
pub(super) const CLEAN_TIME: Duration = Duration::from_secs(6);
/// Most finished jobs that are looked up because open ones come after them. For further ones the time in their id counts.
pub(super) const NEEDED_JOBS: usize = 256;
/// How long the history may take to catch up, and a snapshot to be made, when room is given back.
pub(super) const SHRINK_STEP_PATIENCE: Duration = Duration::from_secs(300);
/// Pause between two checkpoints of the history while such a snapshot is awaited.
pub(super) const SHRINK_PAUSE: Duration = Duration::from_millis(500);
/// Most backups that a node makes at once.
pub(super) const BACKUPS: usize = 2;
/// Pieces and pages of a backup, of about 1 MiB each, that are queued for its client.
pub(super) const BACKUP_BACKLOG: usize = 2;
/// Priority (`nice`) of the thread that makes a backup, so that jobs come first.
pub(super) const BACKUP_NICE: i32 = 5;
/// Most webhooks that are tested at once.
pub(super) const WEBHOOK_TESTS: usize = 4;
/// Most bytes that are read and discarded of a body over its limit, so that the client gets to read the error.
pub(super) const DRAIN_BYTES: usize = 16 << 20;
/// How long reading these bytes may take.
pub(super) const DRAIN_PATIENCE: Duration = Duration::from_secs(2);
/// Pause before a node that did not answer is asked again for the output of an attempt.
pub(super) const FOLLOW_RETRY_PAUSE: Duration = Duration::from_millis(500);
/// How long the rest of the output is awaited after an attempt on another node has ended.
pub(super) const FOLLOW_REST: Duration = Duration::from_secs(2);
/// Longest wait for an event, and longest request to another node, while an output is followed.
pub(super) const FOLLOW_LIMIT: Duration = Duration::from_secs(24 * 3600);
/// Most failed jobs that are grouped for one answer, and how many are read at once.
pub(super) const FAILURE_JOBS: u64 = 100_000;
pub(super) const FAILURE_PAGE_JOBS: usize = 5_000;
/// After this time no further ones are read.
pub(super) const FAILURE_TIME: Duration = Duration::from_secs(4);
/// Most causes that are told apart.
pub(super) const FAILURE_CAUSES: usize = 2_000;
/// Answers about failures that are kept for the same question.
pub(super) const FAILURE_ANSWERS: usize = 8;
/// Longest range of a series, and its most steps.
pub(super) const SERIES_RANGE_MS: u64 = 7 * 24 * 3_600_000;
pub(super) const SERIES_STEPS: u64 = 90;
/// Ended jobs that are read at once for a series.
pub(super) const SERIES_READ_JOBS: u64 = 2_000;
/// After this time one request reads no older jobs. The next one continues.
pub(super) const SERIES_READ_TIME: Duration = Duration::from_secs(1);
/// If more jobs have ended since the last request, counting begins anew with the newest.
pub(super) const SERIES_CATCH_UP_JOBS: u64 = 200_000;
/// If counting the open jobs takes longer than this, the result is used for so many times as long as it took.
pub(super) const SERIES_QUICK: Duration = Duration::from_millis(100);
pub(super) const SERIES_REUSE_FACTOR: u32 = 20;
/// How long another node may take to send both streams of an attempt.
pub(super) const STREAMS_PATIENCE: Duration = Duration::from_secs(3);
/// Most bytes of that answer. JSON needs up to six for a byte of output.
pub(super) const STREAMS_ANSWER_BYTES: usize = 7 * protocol::limits::OUTPUT_BYTES;
/// Most parents, and most dependents, of a job in one answer.
pub(super) const DEPENDENCIES_LISTED: usize = 50;
/// How many of the jobs after an ended one are searched for its dependents.
pub(super) const DEPENDENTS_SCANNED: u64 = 10_000;
/// Steps, and running jobs, in the summary of a batch.
pub(super) const SUMMARY_STEPS: usize = 50;
pub(super) const SUMMARY_RUNNING: usize = 5;
/// The time over which the rate of a batch is measured, and the fewest ends that give a rate.
pub(super) const RATE_WINDOW_MS: u64 = 15 * 60 * 1_000;
pub(super) const RATE_ENDS: u64 = 10;
/// A page of items ends at about this size, or when items that do not match have been passed over for so long.
pub(super) const ITEM_PAGE_BYTES: usize = 8 << 20;
pub(super) const ITEM_SEARCH_TIME: Duration = Duration::from_millis(500);
/// How long a request waits for the records of cancelled chunks.
pub(super) const LATE_RESULT_TIMEOUT: Duration = Duration::from_secs(8);
/// Files with the output of a chunk whose index is kept, and the bytes of one that are read at once.
pub(super) const OVERFLOW_INDEXES: usize = 64;
pub(super) const OVERFLOW_READ_BYTES: u64 = 2 << 20;
/// Archives of result files that a node makes at once. Each has a thread.
pub(super) const RESULT_ARCHIVES: usize = 8;
/// How long the reader of such an archive may take nothing.
pub(super) const ARCHIVE_READER_PATIENCE: Duration = Duration::from_secs(300);
/// After so many bytes no further job is added to the answer about ended ones. A job counts with its output and so many more.
pub(super) const ENDED_BYTES: usize = 8 << 20;
pub(super) const ENDED_JOB_BYTES: usize = 1 << 10;
/// How long one request reads the items of a table.
pub(super) const TABLE_SCAN_TIME: Duration = Duration::from_secs(5);
/// Tables whose cells are kept for the next request, and the size of all together.
pub(super) const TABLE_SCANS: usize = 32;
pub(super) const TABLE_SCANS_BYTES: usize = 48 << 20;
