//! All limits of this crate.

/// Size of one segment file of the log. A single larger write gets a larger segment.
pub const SEGMENT_BYTES: u64 = 16 * 1024 * 1024;

/// Entries up to this many bytes share one append message. A larger entry is sent alone.
pub const APPEND_BYTES_MAX: u64 = 512 * 1024;

/// Append messages to one follower that it has not answered yet.
pub const APPENDS_IN_FLIGHT_MAX: usize = 64;

/// No entries follow while a follower has not confirmed so many bytes.
pub const APPEND_WINDOW_BYTES: usize = 4 * 1024 * 1024;

/// Most bytes of entries in a message to a follower of which the leader does not know where its log ends.
pub const PROBE_BYTES_MAX: usize = 4 * 1024;

/// From this size on, writing or applying an entry may take as long as a heartbeat interval.
pub const LARGE_ENTRY_BYTES: usize = 128 * 1024;

/// Bytes of commands that are proposed and not yet committed. Above this, `propose` returns `Busy`.
pub const UNCOMMITTED_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// Bytes of entries before the newest snapshot that stay in memory for peers that are slightly behind.
pub const MARGIN_BYTES: u64 = 16 * 1024 * 1024;

/// After this many election timeouts without an answer, a leader assumes that its snapshot message was lost, and
/// offers a snapshot again. (A peer that is fetching a snapshot continues with that one.)
pub const SNAPSHOT_TIMEOUT_ELECTIONS: usize = 8;

/// Bytes of one command.
pub const COMMAND_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Bytes of committed entries taken from the engine in one round.
pub const COMMITTED_BYTES_PER_ROUND: u64 = 8 * 1024 * 1024;

/// Pending linearizable reads of a leader. Further ones are refused or dropped, so the sender has to repeat them.
pub const READS_MAX: usize = 4096;

/// Voters and learners together.
pub const MEMBERS_MAX: usize = 256;

/// Highest term or index accepted from a peer: far above any real one, and far below an arithmetic overflow.
pub const NUMBER_MAX: u64 = 1 << 60;

/// Bytes of the opaque context that a peer's message may carry.
pub const CONTEXT_BYTES_MAX: usize = 64;

/// Overhead of one entry in bytes, for limits on sizes.
pub(crate) const ENTRY_OVERHEAD_BYTES: u64 = 32;
