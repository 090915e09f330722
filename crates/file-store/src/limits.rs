//! Limits of the file store.

use std::ops::RangeInclusive;
use std::time::Duration;

/// Most files in the store of one node. Each takes about 100 bytes of memory.
pub(crate) const FILES: usize = 2_000_000;
/// Transfers of each kind at once: uploads, fetches, and fetches of files that still arrive.
pub(crate) const TRANSFERS: usize = 8;
/// Most pieces of one transfer that are on their way at once. One more is in memory while it is written.
pub(crate) const PIECES_AHEAD: usize = 6;
/// If a link takes longer for each piece, pieces are asked for one at a time.
pub(crate) const QUICK_PIECE: Duration = Duration::from_millis(250);
/// Downloads at once. Their speed is that of the client.
pub(crate) const DOWNLOADS: usize = 32;
/// Written bytes after which a file is synced. A sync of the log waits for about one step of each transfer.
pub(crate) const STEP_BYTES: RangeInclusive<u64> = 512 << 10..=16 << 20;
/// The step on a fast disk while the log is quiet. The first syncs of the log after that wait for one such step of each transfer.
pub(crate) const QUIET_STEP_BYTES: u64 = 4 << 20;
/// The same for a process without a log, such as the command line. A node on the same disk may have a busy one.
pub(crate) const NO_LOG_STEP_BYTES: u64 = 2 << 20;
/// The log counts as quiet when it has not been synced for so long.
pub(crate) const QUIET_AFTER: Duration = Duration::from_secs(1);
/// Size of a step for each microsecond that the fastest sync has taken: about what a disk writes in that time.
pub(crate) const STEP_BYTES_A_US: u64 = 256;
/// Bytes of a result or a folder that are sent to the disk at a time.
pub(crate) const WRITEBACK_BYTES: u64 = 2 << 20;
/// Inputs of jobs are copied without a sync as long as the whole machine has at most so much that is not synced.
pub(crate) const UNSYNCED_BYTES: u64 = 1 << 30;
/// Room that a file of unknown size reserves at a time.
pub(crate) const RESERVE_BYTES: u64 = 4 << 20;
/// Largest file of a folder that is part of its archive. Larger ones travel by themselves, and not again while they are unchanged.
pub(crate) const ARCHIVED_BYTES: u64 = 8 << 20;
/// Most entries of a folder.
pub(crate) const FOLDER_ENTRIES: usize = 1_000_000;
/// Largest list of the modes and times of a folder's entries. It is read into memory.
pub(crate) const METADATA_BYTES: u64 = 512 << 20;
/// Most patterns that the braces in one pattern stand for.
pub(crate) const ALTERNATIVES: usize = 256;
/// Files in one question about names.
pub(crate) const NAMED_FILES: usize = 20_000;
/// Files whose copies are looked for at once.
pub(crate) const PLACEMENTS: usize = 8;
/// Longest time that a node waits for a transfer before it answers how far that is.
pub(crate) const POLL: Duration = Duration::from_millis(500);
/// Time limit for an answer about a copy.
pub(crate) const ANSWER_PATIENCE: Duration = Duration::from_secs(3);
/// Time limit for an answer for which a disk has to work.
pub(crate) const DISK_PATIENCE: Duration = Duration::from_secs(15);
/// A transfer in which nothing arrives for so long is given up.
pub(crate) const STALL: Duration = Duration::from_secs(30);
/// How long a node that has a file is looked for. One may be restarting.
pub(crate) const FIND_PATIENCE: Duration = Duration::from_secs(5);
/// Pause before nodes are asked again.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(500);
