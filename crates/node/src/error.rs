//! Errors that end a node's event loop.

use broker::{BrokerLinkError, PortError};
use storage::{DiskError, is_disk_failure};

/// Why the event loop ended without being told to.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The data folder failed. Nothing in memory counts as written any more.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// A write or sync failed.
    #[error("{0}")]
    DiskFailed(String),
    /// A thread that read the disk panicked.
    #[error("reading the data folder: its thread ended by a broken invariant")]
    Thread,
    /// The broker link could not be opened.
    #[error(transparent)]
    Broker(#[from] BrokerLinkError),
    /// The ports for other programs could not be opened.
    #[error(transparent)]
    Port(#[from] PortError),
    /// A link or pub/sub could not be started, or the cluster refuses this node.
    #[error(transparent)]
    Step(#[from] system::StepError),
    /// The executor could not be started.
    #[error("preparing to run jobs in {folder}: {cause}")]
    Executor {
        /// The scratch folder.
        folder: String,
        /// The system's error.
        cause: std::io::Error,
    },
    /// The job history cannot be written.
    #[error(transparent)]
    History(#[from] storage::HistoryError),
    /// The log contradicts itself.
    #[error(transparent)]
    Consensus(#[from] consensus::Error),
    /// The leader refused this node permanently.
    #[error("joining the cluster: {0}")]
    NotAdmitted(String),
    /// An ephemeral node was started on the data of a replica, which may be a voter.
    #[error("the data folder {} belongs to a replica; --ephemeral needs an empty one", .0.display())]
    EphemeralReplica(std::path::PathBuf),
    /// The data folder has gone back to an earlier state, or has another history than the cluster.
    #[error(
        "stopping this node: {why}. If the cluster has a leader without this node, run `understudy repair --data {} --yes`, and \
         start the node as that says. If not, and no other voter can be started: `understudy recover --help`",
        .folder.display()
    )]
    NeedsRepair {
        /// How the node has noticed.
        why: String,
        /// The data folder.
        folder: std::path::PathBuf,
    },
    /// This node's state would diverge from the others' if it continued.
    #[error("stopping this node: {0}")]
    Fatal(String),
}

impl NodeError {
    /// Returns the cause if the disk failed but may recover: the node then waits instead of ending. `None` for other errors.
    pub(crate) fn disk_failure(&self) -> Option<String> {
        match self {
            Self::DiskFailed(why) => Some(why.clone()),
            Self::Disk(error) if error.is_temporary() => Some(error.to_string()),
            Self::Executor { cause, .. } if is_disk_failure(cause) => Some(self.to_string()),
            Self::History(error) if error.is_temporary() => Some(self.to_string()),
            _ => None,
        }
    }
}
