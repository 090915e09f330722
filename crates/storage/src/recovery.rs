//! `understudy recover`: continues a cluster from one node's disk after a majority of its voters is lost permanently.
//!
//! ```text
//!   snapshot + whole log ──▶ ledger + Recover ──▶ new state: one voter, a new cluster, the next epoch
//!                       └──▶ job history (what it lacks)
//! ```
//!
//! **Decides:** nothing about jobs. Every entry of the log is applied, even if it is not known to be committed, because it may
//! contain an acknowledged job. `disk::recover` changes the folder.
//! **Driven by:** a person. No node ever does this by itself.

use std::path::{Path, PathBuf};

use consensus::{Kind, PeerId, Recovered, SnapshotMeta, TornTail};
use master::{Effect, Ledger};
use protocol::level::ProgramTooOld;
use protocol::{Boot, ClusterId, Command, CommandBatch, codec};
use system::clock::wall_ms;
use system::random_u128;

use crate::data_dir::{DataDir, Identity};
use crate::error::{DiskError, HistoryError};
use crate::history::backlog::HistoryBatch;
use crate::history::offline::OfflineHistory;
use crate::replace::{self, ReplacementState};

/// Why a cluster cannot be recovered from this folder.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The folder cannot be read or written, is in use by its node, or is damaged.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The folder contains no node's state.
    #[error("recovering from {}: there is no data of a node in it", folder.display())]
    NoState {
        /// The data folder.
        folder: PathBuf,
    },
    /// The node has not received any entry of its cluster's log.
    #[error(
        "recovering from {}: its node has heard of no entry of its cluster's log yet; a worker keeps none, so take the folder of a \
         replica",
        folder.display()
    )]
    Empty {
        /// The data folder.
        folder: PathBuf,
    },
    /// The log needs a newer program.
    #[error(transparent)]
    Newer(#[from] ProgramTooOld),
    /// This program cannot decode an entry of the log.
    #[error("applying entry {index}: {error}; is this program older than the cluster?")]
    Unknown {
        /// Index of the entry.
        index: u64,
        /// The decoding error.
        error: codec::DecodeError,
    },
    /// The cluster has reached the limit of recoveries.
    #[error(
        "recovering a cluster that was recovered {} times before, which is the limit",
        master::limits::RECOVERIES
    )]
    TooOften,
    /// The job history cannot be carried over.
    #[error(transparent)]
    History(#[from] HistoryError),
    /// The system provides no random numbers.
    #[error("drawing an id for the cluster: {0}")]
    Random(std::io::Error),
    /// The system provides no thread or file descriptor.
    #[error("preparing to write the archive: {0}")]
    Runtime(std::io::Error),
}

/// State in a data folder from which a cluster can be recovered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoverySource {
    /// The node and cluster that the folder belongs to.
    pub identity: Identity,
    /// The node's name, or its id if it is no longer a member.
    pub name: String,
    /// Names of all members in the node's ledger.
    pub members: Vec<String>,
    /// Term of the last log entry.
    pub last_term: u64,
    /// Index of the last log entry.
    pub last_index: u64,
    /// Highest index that the node knew to be committed.
    pub commit: u64,
    /// The last write, if a crash has torn it. It is left out.
    pub torn_tail: Option<TornTail>,
    /// Number of jobs that have not ended.
    pub open_jobs: u64,
    /// The epoch that the recovery starts.
    pub epoch: u32,
}

/// What a recovery of a data folder would do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecoveryPlan {
    /// Start a recovery from this state.
    Begin(RecoverySource),
    /// Complete a recovery that was started before.
    End,
}

/// Result of a recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveryResult {
    /// The new cluster, and the node that is its only voter.
    pub identity: Identity,
    /// The node's name, or its id if it is no longer a member.
    pub name: String,
    /// The epoch that the recovery started.
    pub epoch: u32,
    /// Index of the log entry that records the recovery.
    pub index: u64,
    /// Folder with the old state.
    pub aside: PathBuf,
}

/// A node's state with the whole log applied.
struct ReplayedLedger {
    source: RecoverySource,
    boot: Boot,
    /// Higher than all terms in the log.
    next_term: u64,
    ledger: Ledger,
    batches: Vec<HistoryBatch>,
}

/// Returns what [`recover`] would do. Changes nothing.
///
/// # Errors
/// [`RecoveryError`]: the node is running, or no cluster can be recovered from the folder.
pub fn would_recover(data: &Path) -> Result<RecoveryPlan, RecoveryError> {
    let mut data_dir = lock(data)?;
    if replace::is_begun(data) {
        return Ok(RecoveryPlan::End);
    }
    Ok(RecoveryPlan::Begin(replay(&mut data_dir)?.source))
}

/// Returns the ledger in the folder of a node that is not running, with its whole log applied. Changes nothing.
///
/// # Errors
/// As for [`would_recover`].
pub fn read_ledger(data: &Path) -> Result<Ledger, RecoveryError> {
    Ok(replay(&mut lock(data)?)?.ledger)
}

/// Replaces the state in the folder. The node becomes the only voter of a new cluster with everything that the old state
/// contained. The old state is set aside. After a crash, the next call continues where this one stopped.
///
/// # Errors
/// [`RecoveryError`]. Either the old state is unchanged, or nodes refuse the folder until this function is called again.
pub fn recover(data: &Path) -> Result<RecoveryResult, RecoveryError> {
    let mut data_dir = lock(data)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(RecoveryError::Runtime)?;
    let mut earlier = None;
    if !replace::is_begun(data) {
        let replayed = replay(&mut data_dir)?;
        // Checks the job history before anything is changed, because an error later would leave a half recovered folder.
        runtime.block_on(async {
            if let Some(history) = OfflineHistory::open(data, &[replayed.source.identity.cluster]).await? {
                history.close().await;
            }
            Ok::<(), HistoryError>(())
        })?;
        begin(data, &replayed)?;
        earlier = Some(replayed);
    }
    if replace::is_untouched(data) {
        let replayed = match earlier {
            Some(replayed) => replayed,
            None => replay(&mut data_dir)?,
        };
        carry_history(data, &runtime, replayed)?;
    }
    let aside = replace::exchange(data)?;
    let Some((identity, _, _)) = data_dir.inspect()? else {
        return Err(RecoveryError::NoState { folder: data.to_path_buf() });
    };
    let ledger = data_dir.take_snapshot().map(|(_, ledger)| ledger).unwrap_or_default();
    let name = ledger.name_of(identity.node);
    Ok(RecoveryResult { identity, name, epoch: ledger.epoch(), index: ledger.applied(), aside })
}

/// Locks the data folder of a member. Never creates a folder.
fn lock(data: &Path) -> Result<DataDir, RecoveryError> {
    if !data.join("identity").exists() && !replace::is_begun(data) {
        return Err(RecoveryError::NoState { folder: data.to_path_buf() });
    }
    Ok(DataDir::lock(data)?)
}

/// Reads the state as a start would, and applies the whole log.
fn replay(data_dir: &mut DataDir) -> Result<ReplayedLedger, RecoveryError> {
    let data = data_dir.path().to_path_buf();
    let Some((identity, boot, recovered)) = data_dir.inspect()? else {
        return Err(RecoveryError::NoState { folder: data });
    };
    let (base, mut ledger) = match data_dir.take_snapshot() {
        Some(snapshot) => snapshot,
        None => (SnapshotMeta::initial(PeerId(identity.founder.0)), Ledger::new()),
    };
    let batches = apply_all(&mut ledger, &base, &recovered)?;
    let last = recovered.entries.last().filter(|entry| entry.index > base.index);
    let (last_term, last_index) = last.map_or((base.term, base.index), |entry| (entry.term, entry.index));
    if ledger.applied() == 0 {
        return Err(RecoveryError::Empty { folder: data });
    }
    let hard = recovered.hard.unwrap_or_default();
    let source = RecoverySource {
        identity,
        name: ledger.name_of(identity.node),
        members: ledger.members().map(|member| member.name.clone()).collect(),
        last_term,
        last_index,
        commit: hard.commit.max(base.index),
        torn_tail: recovered.torn_tail,
        open_jobs: ledger.open_jobs(),
        epoch: ledger.epoch() + 1,
    };
    let next_term = hard.term.max(last_term) + 1;
    Ok(ReplayedLedger { source, boot, next_term, ledger, batches })
}

/// Applies the log entries after the snapshot. Returns what the job history needs of them.
fn apply_all(
    ledger: &mut Ledger,
    base: &SnapshotMeta,
    recovered: &Recovered,
) -> Result<Vec<HistoryBatch>, RecoveryError> {
    let is_command = |entry: &&consensus::Entry| {
        entry.index > base.index && entry.kind == Kind::Normal && !entry.data.is_empty()
    };
    let mut batches = Vec::new();
    for logged in recovered.entries.iter().filter(is_command) {
        let entry: CommandBatch = codec::decode(&logged.data)
            .map_err(|error| RecoveryError::Unknown { index: logged.index, error })?;
        batches.push(apply(ledger, logged.index, &entry));
        protocol::level::check(ledger.level(), protocol::LEVEL)?;
    }
    Ok(batches)
}

/// Applies one entry. Returns what the job history needs of it.
pub(crate) fn apply(ledger: &mut Ledger, index: u64, entry: &CommandBatch) -> HistoryBatch {
    let effects = ledger.apply(index, entry);
    let mut batch = HistoryBatch::up_to(ledger);
    for effect in effects {
        if let Effect::Fact(fact) = effect {
            let job = fact.kind.job().and_then(|job| ledger.job(job));
            batch.add_fact(&fact, job.as_ref());
        }
    }
    batch
}

/// Writes the new state beside the old one. Its last entry records the recovery.
fn begin(data: &Path, replayed: &ReplayedLedger) -> Result<(), RecoveryError> {
    let ReplayedLedger { source, boot, next_term, ledger, .. } = replayed;
    let Identity { cluster: previous, node, .. } = source.identity;
    let cluster = ClusterId(random_u128().map_err(RecoveryError::Random)?);
    let (mut ledger, index) = (ledger.clone(), source.last_index + 1);
    let command = Command::Recover { epoch: source.epoch, node, previous };
    let (clock_ms, wall_ms) = (ledger.clock_ms(), wall_ms());
    apply(&mut ledger, index, &CommandBatch { clock_ms, wall_ms, term: *next_term, commands: vec![command] });
    if ledger.epoch() != source.epoch {
        return Err(RecoveryError::TooOften);
    }
    let base = SnapshotMeta::recovered(index, *next_term, PeerId(node.0));
    // Nodes that join the new cluster start with its only voter as the founder.
    let identity = Identity { cluster, node, founder: node };
    // A folder from a snapshot may have received the entries about later runs of its node.
    let boot = ledger.highest_boot(node).max(*boot);
    let state = ReplacementState { identity, boot, base: &base, ledger: &ledger };
    Ok(replace::begin(data, &state)?)
}

/// Completes the job history up to the start of the new state, and assigns it to the new cluster.
fn carry_history(
    data: &Path,
    runtime: &tokio::runtime::Runtime,
    replayed: ReplayedLedger,
) -> Result<(), RecoveryError> {
    let (identity, _, ledger) = replace::begun(data)?;
    let mut batches = replayed.batches;
    let mut last = HistoryBatch::up_to(&ledger);
    ledger.facts_after(ledger.last_fact() - 1).for_each(|fact| last.add_fact(fact, None));
    batches.push(last);
    let clusters = [replayed.source.identity.cluster, identity.cluster];
    runtime.block_on(async {
        match OfflineHistory::open(data, &clusters).await? {
            Some(history) => history.complete(batches, identity.cluster).await,
            None => Ok(()),
        }
    })?;
    Ok(())
}

#[cfg(test)]
mod released_tests;
#[cfg(test)]
mod tests;
