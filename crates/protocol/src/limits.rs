//! All limits that several packages need. Each name contains the unit.

pub use text::DURATION_MS;

/// Maximum size of a job's decoded payload.
pub const PAYLOAD_BYTES: usize = 1 << 20;
/// Maximum size of a JSON request.
pub const JSON_BODY_BYTES: usize = 2 << 20;
/// Maximum stored output of one attempt: the first [`OUTPUT_HEAD_BYTES`] and the last [`OUTPUT_TAIL_BYTES`].
pub const OUTPUT_BYTES: usize = OUTPUT_HEAD_BYTES + OUTPUT_TAIL_BYTES;
/// The part of a long output that is kept from its beginning.
pub const OUTPUT_HEAD_BYTES: usize = 768 << 10;
/// The part of a long output that is kept from its end.
pub const OUTPUT_TAIL_BYTES: usize = 256 << 10;
/// The part of standard error that is kept from its end.
pub const STDERR_TAIL_BYTES: usize = 16 << 10;
/// Maximum number of changes from standard output to standard error whose place is kept, the last ones.
pub const STDERR_RUNS: usize = 512;
/// Priority of a job that names none.
pub const DEFAULT_PRIORITY: u8 = 4;
/// Maximum total size of `requires`, `labels`, `env` and `args` of a job.
pub const HEADERS_BYTES: usize = 16 << 10;
/// Most bytes of the changes in one update of a job, with an overhead for each.
pub const UPDATE_BYTES: usize = 128 << 10;
/// Maximum total size of the patterns in `exclude`, with one byte more for each.
pub const EXCLUDE_BYTES: usize = 16 << 10;
/// Names and values of `private_env` together.
pub const PRIVATE_ENV_BYTES: usize = 256 << 10;
/// The requirements in `packages`. With hashes, a package takes up to 10 KiB.
pub const PACKAGES_BYTES: usize = 1 << 20;
/// Name and value of one variable. Linux starts no program with a longer one.
pub const VARIABLE_BYTES: usize = (128 << 10) - 2;
/// Maximum length of a class name.
pub const CLASS_BYTES: usize = 200;
/// Maximum length of a submitter's name, and of a user's.
pub const SUBMITTER_BYTES: usize = 200;
/// Maximum length of a key for shared limits.
pub const LIMITS_KEY_BYTES: usize = 200;
/// Highest limit for running jobs with the same key.
pub const LIMITS_CONCURRENCY: u64 = 100_000;
/// Highest limit for starts with the same key per period.
pub const LIMITS_STARTS: u64 = 1_000_000;
/// The allowed periods of a rate: a second, a minute, an hour.
pub const RATE_PERIODS_MS: [u64; 3] = [1_000, 60_000, 3_600_000];
/// Maximum number of labels of a job.
pub const LABELS: usize = 64;
/// Maximum number of files and folders that a job brings, and of those in its result. A folder counts as one.
pub const STORED_FILES: usize = 1_000;
/// Default time that an ended job keeps its stored files, in cluster time: 7 days. The leader's settings apply.
pub const KEEP_FILES_MS: u64 = 7 * 24 * 3600 * 1000;
/// Maximum size of a piece of a stored file on its way.
pub const FILE_PIECE_BYTES: usize = 1 << 20;
/// Maximum number of input files whose content is in the job itself, and of names and patterns in `outputs`.
pub const JOB_FILES: usize = 64;
/// Maximum length of the name of such a file.
pub const FILE_NAME_BYTES: usize = 200;
/// Maximum length of the path of the folder that a job runs in.
pub const WORKDIR_BYTES: usize = 4_000;
/// Maximum total size of the files whose content is in a result itself.
pub const RESULT_FILES_BYTES: usize = 1 << 20;
/// Maximum number of entries in any other map or list of a job.
pub const JOB_LIST: usize = 256;
/// Maximum number of countable resources of a node or a job.
pub const RESOURCES: usize = 32;
/// Maximum length of a resource's name.
pub const RESOURCE_NAME_BYTES: usize = 100;
/// Longest name of a node.
pub const NODE_NAME_BYTES: usize = 100;
/// Highest amount of a resource.
pub const RESOURCE_MAX: u64 = 1_000_000;
/// Greatest age of an earlier result for a job with `cache: true`: a day.
pub const CACHE_AGE_MS: u64 = 24 * 3600 * 1000;
/// Maximum total size of the earlier results that come with one request. Jobs without room for theirs run.
pub const ANSWER_BYTES: usize = 4 << 20;
/// Maximum length of an idempotency key, which must be printable ASCII.
pub const KEY_BYTES: usize = 255;
/// Longest `wait` of a request.
pub const WAIT_MS: u64 = 5 * 60 * 1000;
/// Maximum number of jobs in a batch.
pub const BATCH_JOBS: usize = 10_000;
/// Maximum number of jobs that a job waits for (`after`).
pub const PARENTS: usize = 256;
/// Maximum number of them for all jobs of a batch together.
pub const BATCH_EDGES: usize = 100_000;
/// Maximum length of the name of a job in a batch (`ref`).
pub const REF_BYTES: usize = 200;
/// The check of a batch stops at this number of errors.
pub const BATCH_ERRORS: usize = 100;
/// Maximum size of a request with a batch. Its commands fit into one log entry.
pub const BATCH_BODY_BYTES: usize = 8 << 20;
/// The common payload and `private_env` of a batch, times its jobs. The job history has a copy for each.
pub const BATCH_SHARED_BYTES: usize = 512 << 20;
/// The `packages` of all jobs of a batch, or of a step. When these are cancelled, the job history writes all copies at once.
pub const BATCH_PACKAGES_BYTES: usize = 128 << 20;
/// How long a write request waits for a leader with a majority before it is answered with 503.
pub const WRITE_TIMEOUT_MS: u64 = 10_000;
/// How much longer a request waits while data travels between the nodes.
pub const TRANSFER_WAIT_MS: u64 = 5 * 60 * 1000;
/// The slowest link that is supported, in Mbit/s.
pub const SLOWEST_LINK_MBIT: u64 = 5;
/// Maximum number of open jobs.
pub const QUEUE_JOBS: u64 = 2_000_000;
/// Maximum total size of the jobs in the ledger.
pub const QUEUE_BYTES: u64 = 4 << 30;
/// Maximum number of jobs on one page of a list.
pub const PAGE_JOBS: usize = 500;
/// Number of idempotency keys of ended jobs that are kept.
pub const ENDED_KEYS: usize = 1_000_000;
/// Number of recently ended jobs that the ledger keeps in memory, so that all nodes treat late results alike.
pub const ENDED_JOBS: u64 = 10_000;
/// Maximum total size of these jobs.
pub const ENDED_BYTES: u64 = 64 << 20;
/// Maximum number of ended jobs that one `Forget` removes from the job history.
pub const FORGET_JOBS: u64 = 10_000;
/// Default time that the job history keeps an ended job, in cluster time: 30 days. The leader's settings apply.
pub const KEEP_MS: u64 = 30 * 24 * 3600 * 1000;
/// Default number of ended jobs in the job history. The leader's settings apply.
pub const KEEP_JOBS: u64 = 10_000_000;
/// Default approximate size of the ended jobs in the job history. The leader's settings apply.
pub const KEEP_BYTES: u64 = 16 << 30;
/// Maximum length of the name of a batch.
pub const BATCH_NAME_BYTES: usize = 200;
/// Number of ended batches whose record the ledger keeps.
pub const ENDED_BATCHES: usize = 10_000;
/// Above this total size of the records of batches, fewer ended ones are kept.
pub const BATCHES_BYTES: u64 = 64 << 20;
/// Maximum number of schedules.
pub const SCHEDULES: usize = 10_000;
/// Maximum total size of the schedules with their jobs.
pub const SCHEDULES_BYTES: u64 = 64 << 20;
/// Maximum number of schedules of a submitter who has limits or the role `own`.
pub const SUBMITTER_SCHEDULES: usize = 1_000;
/// Maximum total size of these.
pub const SUBMITTER_SCHEDULES_BYTES: u64 = 8 << 20;
/// Maximum length of the name of a schedule.
pub const SCHEDULE_NAME_BYTES: usize = 100;
/// Number of slots of a schedule whose outcome the ledger keeps.
pub const RECENT_SLOTS: usize = 20;
/// Maximum number of slots of a schedule that wait for its previous job.
pub const WAITING_SLOTS: usize = 100;
/// Slots of a schedule that one command may fire.
pub const FIRED_SLOTS: usize = 100;
/// Number of missed slots that `catch_up: all` makes up for: the newest.
pub const CAUGHT_UP_SLOTS: usize = 1_000;
/// Missed slots are counted up to this number for each interruption.
pub const COUNTED_SLOTS: usize = 2_000;
/// With `catch_up: none`, an older slot gets no job.
pub const SLOT_LATE_MS: u64 = 60_000;
/// Maximum number of webhooks of a job.
pub const WEBHOOKS: usize = 4;
/// Maximum length of a webhook's address.
pub const WEBHOOK_URL_BYTES: usize = 2_000;
/// Maximum size of the template of a webhook's body.
pub const WEBHOOK_BODY_BYTES: usize = 8 << 10;
/// Maximum number of values that such a template holds.
pub const WEBHOOK_NAMES: usize = 100;
/// Maximum number of calls that the ledger owes to webhooks. Above this, the oldest is given up.
pub const OWED_CALLS: usize = 100_000;
/// Maximum total size of these calls.
pub const OWED_CALLS_BYTES: u64 = 64 << 20;
/// A call that is owed for longer is given up.
pub const CALL_AGE_MS: u64 = 24 * 3600 * 1000;
/// Maximum number of calls that one command settles.
pub const SETTLED_CALLS: usize = 1_000;
/// Highest `max_attempts` of a job.
pub const MAX_ATTEMPTS: u32 = 1000;

/// Maximum size of a message between nodes.
pub const MESSAGE_BYTES: usize = 16 << 20;
/// Maximum size of a request on the bulk connection between two nodes.
pub const BULK_REQUEST_BYTES: usize = 4 << 10;

/// Maximum size of an answer on the bulk connection between two nodes: a part of a snapshot, or a page of the job history.
pub const BULK_REPLY_BYTES: usize = 1 << 20;

/// Approximate maximum size of all commands in one log entry.
pub const ENTRY_BYTES: usize = 8 << 20;
/// Maximum number of commands in one log entry.
pub const ENTRY_COMMANDS: usize = 10_000;
/// Maximum number of open requests of a gateway.
pub const OPEN_FORWARDS: usize = 65_536;
/// Maximum total size of the open requests of a gateway.
pub const OPEN_FORWARD_BYTES: usize = 256 << 20;
/// Interval between the reports of a worker.
pub const REPORT_MS: u64 = 250;
/// The same for a node that is no replica and has nothing to do.
pub const IDLE_REPORT_MS: u64 = 4 * REPORT_MS;
/// Number of missed reports after which a worker counts as lost.
pub const MAX_LIVENESS: u64 = 10;
/// Silence after which a worker counts as lost.
pub const LIVENESS_MS: u64 = REPORT_MS * MAX_LIVENESS;
/// Default time that running attempts have to end when their node exits.
pub const DRAIN_DEADLINE_MS: u64 = 7_000;
/// Default time between SIGTERM and SIGKILL for the program of a job.
pub const DEFAULT_KILL_GRACE_MS: u64 = 2_000;
/// Maximum of `kill_grace`.
pub const KILL_GRACE_MS: u64 = 3_600_000;
/// Least time before a result or a forwarded request without an answer is repeated.
pub const RESEND_MS: u64 = 1_000;
/// After this time without a known leader, a node asks to join again: it may have been replaced by another node with its name.
pub const REJOIN_MS: u64 = 5_000;
/// A disk hangs if a write takes longer than this. A leader with a hanging disk transfers leadership.
pub const DISK_HANGS_MS: u64 = 1_000;
/// A disk is nearly full if it has less free space than this, and less than [`DISK_LOW_PERCENT`].
pub const DISK_LOW_BYTES: u64 = 512 << 20;
/// See [`DISK_LOW_BYTES`].
pub const DISK_LOW_PERCENT: u8 = 10;
/// Maximum number of members of a cluster.
pub const MEMBERS: usize = 1_000;
/// Maximum number of members that keep the log, voters included.
pub const REPLICAS_MAX: usize = 256;
/// Number of members that keep the log by default.
pub const REPLICAS: usize = 5;
/// Most replicas that the leader names to a worker.
pub const SUMMARY_REPLICAS: usize = 8;
/// Interval between the leader's heartbeats to a worker that reports to it.
pub const WORKER_HEARTBEAT_MS: u64 = 1_000;
/// After this time without such a heartbeat, a worker forgets its leader.
pub const WORKER_SILENCE_MS: u64 = 3 * WORKER_HEARTBEAT_MS;
/// Number of facts that a node keeps in memory for events and `/logging?source=cluster`.
pub const FACTS_KEPT: usize = 20_000;
/// Maximum number of lab workers attached to one node.
pub const LAB_WORKERS: usize = 4_096;
/// Default time that a lab worker has for a job before the job is offered to another one too.
pub const ANSWER_WINDOW_MS: u64 = 2_000;
/// Default maximum number of lab workers that have the same job at a time. The leader's settings apply.
pub const MAX_OFFERS: u32 = 3;
/// How long a disconnected lab worker may reconnect and return its result.
pub const LAB_RECONNECT_MS: u64 = 10_000;
/// Maximum number of frames in a message of the lab protocol.
pub const LAB_FRAMES: usize = 64;
/// Maximum total size of the frames before the text in a message of the lab protocol.
pub const LAB_ENVELOPE_BYTES: usize = 4 << 10;
/// Maximum number of ReCodEx workers attached to one node.
pub const RECODEX_WORKERS: usize = 4_096;
/// Maximum number of different header sets among the ReCodEx workers of one node.
pub const RECODEX_POOLS: usize = 256;
/// Maximum number of headers of a ReCodEx worker or job.
pub const RECODEX_HEADERS: usize = 64;
/// Maximum length of a front end's id of a job.
pub const RECODEX_ID_BYTES: usize = 200;
/// Maximum length of a message to a front end. Longer ones are cut.
pub const RECODEX_MESSAGE_BYTES: usize = 1 << 10;
/// Maximum number of pending calls to a front end. Above this, the oldest is given up.
pub const RECODEX_CALLS: usize = 20_000;
/// Maximum number of attempts of one job, including lost ones.
pub const ATTEMPTS_KEPT: usize = 2_000;

const _: () = assert!(BATCH_BODY_BYTES + ANSWER_BYTES < MESSAGE_BYTES);
const _: () =
    assert!(PAYLOAD_BYTES < JSON_BODY_BYTES && JSON_BODY_BYTES < ENTRY_BYTES && ENTRY_BYTES < MESSAGE_BYTES);
/// Maximum number of attempts per node whose progress is sent to other nodes.
pub const PROGRESS_SHOWN: usize = 64;
/// Maximum length of a progress text. Longer ones are cut.
pub const PROGRESS_TEXT_BYTES: usize = 200;

/// Most steps of a pipeline.
pub const PIPELINE_STEPS: usize = 100;
/// Longest name of a step.
pub const STEP_NAME_BYTES: usize = 100;
/// Largest size of the jobs of one step together.
pub const STEP_BYTES: u64 = 256 << 20;
