//! Backups of a running cluster, and new data folders made of them.
//!
//! ```text
//!   ledger (a clone) ──pieces──┐                           ┌─▶ check: sums, and all is decoded
//!                              ├─▶ tar, as a stream ─▶ file┤
//!   job history ───────pages───┘                           └─▶ restore: a data folder, as `recover` leaves it
//! ```
//!
//! **Decides:** the format of a backup. A backup has the level of its cluster, and a restore keeps it: the program of that level
//! can start on the folder.

mod archive;
mod at_most_once;
mod files;
mod folder;
mod restore;
mod write;

use std::collections::BTreeMap;
use std::path::PathBuf;

use master::BadSnapshot;
use protocol::people::{Invitation, Person, SecretHash};
use serde::{Deserialize, Serialize};

pub use archive::BackupReader;
pub use at_most_once::PreventedRepeats;
pub use restore::{check_backup, files_named_by, restore};
pub use write::{BackupSource, write_backup};

use crate::error::{DiskError, HistoryError};

/// The newest format that this program reads. It writes it if jobs name stored files, and else the one before.
const FORMAT: u32 = 2;

/// The first member of a backup: where it is from, and what its ledger holds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupHead {
    /// Version of the format.
    pub format: u32,
    /// Level of the cluster.
    pub level: u16,
    /// Id of the cluster.
    pub cluster: String,
    /// Name of the node that made the backup.
    pub node: String,
    /// When it began, in milliseconds since 1970.
    pub made_ms: u64,
    /// It holds everything up to this log entry.
    pub index: u64,
    /// The term at that moment.
    pub term: u64,
    /// Jobs that have not ended.
    pub open_jobs: u64,
    /// Schedules, paused ones too.
    pub schedules: u64,
    /// Stored files that jobs and schedules name.
    #[serde(default)]
    pub files: u64,
    /// Their size.
    #[serde(default)]
    pub files_bytes: u64,
    /// Secrets of jobs, which are encrypted. Nodes before 0.6.0 do not write it, so a check counts them in the ledger.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub secrets: u64,
    /// If there are secrets: where the node has their key, which the backup lacks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secrets_key_file: Option<String>,
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

/// What is known only when the job history has been read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupTotals {
    /// Ended jobs in the backup.
    pub ended_jobs: u64,
    /// Ended jobs that the node lacked. 0 unless a partial backup was asked for.
    pub missing_jobs: u64,
    /// Job ends up to this number are past their retention, also if that happened while the backup was made.
    pub forgotten: u64,
    /// The same for facts.
    pub forgotten_facts: u64,
    /// Stored files whose content the backup lacks.
    #[serde(default)]
    pub missing_files: u64,
}

/// What a whole backup holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct BackupSummary {
    /// Its first member.
    #[serde(flatten)]
    pub head: BackupHead,
    /// Its counts.
    #[serde(flatten)]
    pub totals: BackupTotals,
    /// Its size.
    pub bytes: u64,
    /// Present after a restore.
    #[serde(flatten)]
    pub prevented: Option<PreventedRepeats>,
    /// After a restore, the people whose tokens work, by name.
    #[serde(skip)]
    pub people: BTreeMap<String, Person>,
    /// After a restore, the invitations, expired ones too.
    #[serde(skip)]
    pub invitations: BTreeMap<SecretHash, Invitation>,
    /// Whether a restore has turned alerts off.
    #[serde(skip)]
    pub had_alerts: bool,
}

/// A backup cannot be made, read or restored.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// There is not a single byte.
    #[error("it is empty")]
    Empty,
    /// The data does not begin as a backup does.
    #[error("not an Understudy backup")]
    NoBackup,
    /// The data is compressed by this program.
    #[error("it is compressed; unpack it on the way: {0} -dc FILE | understudy restore -")]
    Compressed(&'static str),
    /// The end is missing.
    #[error("it is incomplete: it breaks off after {0} bytes")]
    Incomplete(u64),
    /// The bytes are not those that were written.
    #[error("it is damaged near byte {offset}: {why}")]
    Damaged {
        /// Beginning of the member.
        offset: u64,
        /// What is wrong.
        why: &'static str,
    },
    /// The backup has a later format.
    #[error(
        "a newer program is needed: it has format {0}, and this program knows only formats up to {FORMAT}"
    )]
    NewerFormat(u32),
    /// Its ledger cannot be read, or has a higher level.
    #[error(transparent)]
    Ledger(#[from] BadSnapshot),
    /// Its cluster has reached the limit of recoveries.
    #[error(
        "its cluster was recovered or restored {} times before, which is the limit",
        master::limits::RECOVERIES
    )]
    TooOften,
    /// The folder holds the state of a node.
    #[error("{} holds the data of a node", .0.display())]
    HoldsNode(PathBuf),
    /// The folder holds something else.
    #[error("{} is not empty: it holds {name:?}", folder.display())]
    NotEmpty {
        /// The folder.
        folder: PathBuf,
        /// One of its entries.
        name: String,
    },
    /// The job history of the node does not get as far as its ledger.
    #[error("the archive of this node does not catch up with its log")]
    HistoryBehind,
    /// The job history of the node lacks ended jobs.
    #[error("the archive of this node lacks finished jobs")]
    HistoryIncomplete,
    /// Whoever asked for the backup has gone, or takes no more.
    #[error("its reader has gone")]
    Unread,
    /// A call of the operating system failed.
    #[error(transparent)]
    System(#[from] std::io::Error),
    /// The folder cannot be written.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The job history cannot be read or written.
    #[error(transparent)]
    History(#[from] HistoryError),
}
