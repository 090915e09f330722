//! Limits of a container's log and of the log store.

/// Maximum number of lines in memory.
pub const RING_LINES: usize = 20_000;
/// Approximate maximum of bytes in memory.
pub const RING_BYTES: usize = 8 << 20;
/// Lines about the container and warnings that have left memory and still wait to be written.
pub const UNWRITTEN_LINES: usize = 1_000;
/// Maximum length of a message in bytes. Longer ones are truncated and say how much is missing.
pub const MESSAGE_BYTES: usize = 8 << 10;
/// Maximum length in bytes of a node or event name in a record.
pub const NAME_BYTES: usize = 256;
/// Sustained rate of lines about jobs, without warnings, that the console receives. Further ones are only counted.
pub const CONSOLE_JOB_LINES_A_SECOND: u64 = 2_000;
/// Burst size of these lines.
pub const CONSOLE_JOB_LINES: u64 = 4_096;
/// Sustained rate of all other lines on the console, including warnings about jobs.
pub const CONSOLE_OTHER_LINES_A_SECOND: u64 = 15_000;
/// Burst size of these lines.
pub const CONSOLE_OTHER_LINES: u64 = 8_192;
/// Number of lines at once from which on routine lines about jobs are packed in the files, to save time and space.
pub const PACK_LINES: usize = 100;
/// Approximate number of bytes per write to the console.
pub const CONSOLE_BYTES: usize = 32 << 10;
/// Size at which the next log file is started.
pub const FILE_BYTES: u64 = 4 << 20;
/// Number of log files, including the current one. The log store can fetch their lines.
pub const FILES: usize = 16;
/// Lines per response if the request has no `limit`.
pub const PAGE_LINES: usize = 1_000;
/// Maximum number of lines per response.
pub const PAGE_LINES_MOST: usize = 10_000;
/// Maximum number of changes of the leader that the page of a log marks.
pub const PAGE_LEADERS: usize = 200;
/// Maximum number of other logs that it links to.
pub const PAGE_LOG_LINKS: usize = 12;
/// Maximum number of readers that follow one log.
pub const FOLLOWERS: usize = 64;
/// How often a reader that follows `source=cluster` checks for new facts.
pub const CLUSTER_POLL_MS: u64 = 250;
/// Pause after a failed write to a log file.
pub const FILE_RETRY_MS: u64 = 5_000;
/// Maximum size of a frame at the store's port, enough for the longest message escaped as JSON. Longer frames are refused.
pub const FRAME_BYTES: usize = 64 << 10;
/// Maximum number of frames in each of ZeroMQ's queues.
pub const FRAMES: i32 = 1_000;
/// Maximum number of reports kept until the container's log is open.
pub const EARLY_REPORTS: usize = 256;
/// Sustained rate of reports from one place in the code.
pub const REPORTS_A_SECOND: u64 = 1;
/// Burst size of reports from one place in the code.
pub const REPORTS_AT_ONCE: u64 = 20;
/// Maximum number of frames that the store's port passes on together.
pub const PULL_BATCH: usize = 256;
/// Maximum bytes of a message at the store's port. A line has one frame; messages with more are counted and dropped.
pub const PULL_MESSAGE_BYTES: usize = 256 << 10;
/// Maximum number of frames of a message at the store's port.
pub const PULL_MESSAGE_FRAMES: usize = 16;
/// Maximum number of connections to the store's port.
pub const PULL_CONNECTIONS: usize = 2_048;
/// Maximum number of connections from one address to the store's port.
pub const PULL_CONNECTIONS_AN_ADDRESS: usize = 1_024;
/// Time limit for the ZeroMQ handshake.
pub const PULL_HANDSHAKE_MS: u64 = 5_000;
/// Time limit for a message, from its first to its last byte.
pub const PULL_MESSAGE_MS: u64 = 10_000;
/// Approximate maximum bytes of a batch.
pub const PULL_BATCH_BYTES: usize = 1 << 20;
/// Maximum number of batches that wait for the store's writer. When the queue is full, the port stops reading and senders keep
/// their lines.
pub const PULL_BATCHES: usize = 64;
/// Rows per statement. SQLite allows 32,766 bound values.
pub const STORE_ROWS: usize = 200;
/// Number of lines in the store. Beyond it, the oldest part is deleted.
pub const STORE_LINES: u64 = 5_000_000;
/// Number of lines in a part of the store.
pub const PART_LINES: u64 = 500_000;
/// Full parts that a store in a node keeps. It shares the disk with the jobs.
pub const EMBEDDED_PARTS: u64 = 2;
/// Lines of an earlier format that move into parts together.
pub const EARLIER_LINES: u64 = 10_000;
/// Maximum number of sources whose lines are numbered. Lines of further ones are kept as text.
pub const SOURCES: usize = 20_000;
/// Maximum number of gaps that the store knows of one source, and that one answer names.
pub const GAPS: usize = 1_000;
/// Database connections that read.
pub const STORE_READERS: u32 = 4;
/// Time limit for a search, and for waiting until one can begin.
pub const SEARCH_MS: u64 = 5_000;
/// Size of the store's text file from which on a new one is begun.
pub const TEXT_FILE_BYTES: u64 = 256 << 20;
/// Maximum bytes of the text of a search.
pub const SEARCH_BYTES: usize = 1_000;
/// Maximum number of words of a search.
pub const SEARCH_WORDS: usize = 32;
/// Minimum number of letters before the `*` of a search. Fewer are shared by too many words.
pub const SEARCH_PREFIX: usize = 3;
/// Maximum number of bars that lines are counted in.
pub const BARS: u64 = 500;
/// How long a statement waits for a database lock.
pub const STORE_BUSY_MS: u64 = 5_000;
/// Pause after a failed write to the store.
pub const STORE_RETRY_MS: u64 = 1_000;
/// Time limit for connecting to a log store.
pub const REMOTE_CONNECT_MS: u64 = 1_500;
/// How long a log store may send nothing before its response is aborted.
pub const REMOTE_SILENCE_MS: u64 = 8_000;
/// Time limit for reading the lines of one job from a log store.
pub const REMOTE_JOB_MS: u64 = 2_000;
/// Maximum bytes of a response with the lines of one job.
pub const REMOTE_BYTES: usize = 16 << 20;
/// Lines sent to the store between two checks of the connection.
pub const SHIP_BATCH: usize = 1_500;
/// Sustained rate of lines that are sent as JSON, low enough for a store that shares a machine with the cluster. If more are recorded
/// for long, memory drops the oldest before they are sent, and the store fetches them.
pub const SHIP_LINES_A_SECOND: u64 = 5_000;
/// How long the store holds a line before it numbers it, so that its causes from other containers can arrive.
pub const HOLD_MS: u64 = 500;
/// Shortest time between two transactions with lines that were held.
pub const WRITE_EVERY_MS: u64 = 200;
/// Approximate maximum bytes of lines that are held. Beyond it they are written at once.
pub const HOLD_BYTES: usize = 64 << 20;
/// How long lines are held while the store finds out whether it can fetch the facts that they repeat.
pub const FIND_SOURCE_MS: u64 = 3_000;
/// Minimum number of lines of one kind that share a row.
pub const GROUP_LINES: usize = 8;
/// Maximum number of lines that share a row.
pub const GROUP_LINES_MOST: usize = 4_000;
/// Lines that share a row are from one period of this length. The stored data depends on it.
pub const GROUP_MS: u64 = 256;
/// Shortest time between two requests for facts.
pub const FETCH_FACTS_EVERY_MS: u64 = 100;
/// Time limit for a node to say which facts it has.
pub const FACT_HEAD_MS: u64 = 2_000;
/// How often the store asks the containers for their newest numbers, and for what is missing.
pub const FETCH_EVERY_MS: u64 = 1_000;
/// How often it asks which members the cluster has.
pub const MEMBERS_EVERY_MS: u64 = 10_000;
/// Maximum number of containers that it asks.
pub const FETCH_SOURCES: usize = protocol::limits::MEMBERS;
/// Most containers that are asked for their newest line in one round. More take turns.
pub const FETCH_HEADS: usize = 16;
/// Most nodes that are asked for their newest fact in one round. More take turns.
pub const FACT_HEADS: usize = 8;
/// Lines that it asks for at once.
pub const FETCH_LINES: usize = 2_000;
/// Facts that it asks for at once. Their texts are short.
pub const FETCH_FACTS: usize = PAGE_LINES_MOST;
/// Lines that it asks one container for in a round. The rest follows in the next ones, so that no container is slowed down.
pub const FETCH_LINES_A_ROUND: usize = 10_000;
/// Facts that it asks for in a round.
pub const FETCH_FACTS_A_ROUND: usize = 20_000;
/// Maximum bytes of an answer with lines.
pub const FETCH_BYTES: usize = 32 << 20;
/// Maximum number of facts that a new store reads of a cluster's past.
pub const FACTS_AT_FIRST: u64 = 1_000_000;
/// Most other nodes that a search without a store asks. Its cursor must fit into the head of a request.
pub const MERGE_NODES: usize = 500;
/// Most sources in that cursor.
pub const MERGE_CURSOR_SOURCES: usize = 600;
/// Most lines that such a search reads of all nodes together.
pub const MERGE_LINES: usize = 400_000;
/// Lines that it first asks each node for. They are enough for most searches that are repeated.
pub const MERGE_FIRST_LINES: usize = 100;
/// Lines that it then asks for at once.
pub const MERGE_PAGE_LINES: u64 = 5_000;
/// Time limit for the first answer of a node that is alive.
pub const MERGE_ALIVE_MS: u64 = 2_000;
/// The same for any other node.
pub const MERGE_SILENT_MS: u64 = 500;
