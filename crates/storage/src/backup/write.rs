//! Writes a backup while the node goes on. The job history is read page by page, because one long read would keep SQLite from
//! making checkpoints, and the log could not shrink.

use std::time::Duration;

use bytes::Bytes;
use file_store::{FileStore, Hasher};
use futures_util::StreamExt as _;
use master::Ledger;
use protocol::{ClusterId, FileSum};
use system::clock::wall_ms;
use tokio::sync::mpsc;

use super::archive::{BackupEncoder, MemberKind};
use super::{BackupError, BackupHead, BackupTotals, FORMAT};
use crate::history::History;
use crate::history::missing_ranges::SequenceKind;

/// How long the reader may take nothing. The clone of the ledger keeps memory meanwhile.
const READER_PATIENCE: Duration = Duration::from_secs(300);
/// How long the job history may take to write what the ledger has applied.
const HISTORY_PATIENCE: Duration = Duration::from_secs(60);

/// Files in one list of names.
const NAMES: usize = 10_000;

/// The state of a node that a backup is made of.
#[derive(Debug)]
pub struct BackupSource {
    /// A ledger that a majority has confirmed as the newest.
    pub ledger: Ledger,
    /// The job history of the same node.
    pub history: History,
    /// Id of the cluster.
    pub cluster: ClusterId,
    /// Name of the node.
    pub node: String,
    /// The last log entry that the node has applied.
    pub index: u64,
    /// The node's term.
    pub term: u64,
    /// The stored files that are named, with their sizes.
    pub files: Vec<(FileSum, u64)>,
    /// Where their content is read. `None` leaves it out.
    pub store: Option<FileStore>,
    /// The node's file with the key of secrets. Only its path is written.
    pub secrets_key_file: Option<String>,
}

/// Sends the bytes of a backup to `out`. Encodes the whole ledger, so it needs a thread of its own. With `may_be_partial`,
/// ended jobs that this node lacks are counted and passed over.
///
/// # Errors
/// [`BackupError`]. What was sent until then has no end, and is refused by every reader.
pub async fn write_backup(
    source: BackupSource,
    may_be_partial: bool,
    out: mpsc::Sender<Bytes>,
) -> Result<(), BackupError> {
    let BackupSource { ledger, history, cluster, node, index, term, files, store, secrets_key_file } = source;
    let secrets = ledger.user_secrets().count() as u64;
    let send = |bytes| send(&out, bytes);
    let (mut encoder, first) = BackupEncoder::new(&BackupHead {
        format: if files.is_empty() { FORMAT - 1 } else { FORMAT },
        level: ledger.level(),
        cluster: cluster.to_string(),
        node,
        made_ms: wall_ms(),
        index,
        term,
        open_jobs: ledger.open_jobs(),
        schedules: ledger.schedules().len() as u64,
        files: files.len() as u64,
        files_bytes: files.iter().map(|(_, bytes)| bytes).sum(),
        secrets,
        secrets_key_file: secrets_key_file.filter(|_| secrets > 0),
    });
    send(first).await?;
    for piece in ledger.pieces() {
        send(encoder.member(MemberKind::Ledger, &piece)).await?;
    }
    // Jobs in the ledger may still change, so their rows may be newer than the backup. All others are final.
    let ended = ledger.newest(None).filter_map(|job| job.ending);
    let last_row = ended.map(|ending| ending.number - 1).min().unwrap_or(ledger.last_end());
    let (floor, last_end) = (ledger.retention_floor().upto, ledger.last_end());
    let (first_fact, last_fact) = (ledger.first_fact(), ledger.last_fact());
    drop(ledger);
    if !history.wait_until_written(last_fact, HISTORY_PATIENCE).await {
        return Err(BackupError::HistoryBehind);
    }
    let mut totals = BackupTotals { ended_jobs: last_end - last_row.max(floor), ..BackupTotals::default() };
    for (kind, member, mut after, upto) in [
        (SequenceKind::Ends, MemberKind::Jobs, floor, last_row),
        (SequenceKind::Facts, MemberKind::Facts, 0, first_fact.saturating_sub(1)),
    ] {
        while after < upto {
            let page = history.page(kind, after, upto).await?;
            if page.through <= after {
                return Err(BackupError::HistoryBehind);
            }
            if kind == SequenceKind::Ends {
                totals.ended_jobs += page.items;
                totals.missing_jobs += page.missing;
            }
            if totals.missing_jobs > 0 && !may_be_partial {
                return Err(BackupError::HistoryIncomplete);
            }
            if page.items > 0 {
                send(encoder.member(member, &page.bytes)).await?;
            }
            after = page.through;
        }
    }
    let (forgotten, forgotten_facts) = history.forgotten().await?;
    totals.forgotten = forgotten.min(last_row).max(floor);
    totals.forgotten_facts = forgotten_facts.min(last_fact);
    totals.missing_files = write_files(&mut encoder, &files, store.as_ref(), &out).await?;
    send(encoder.end(&totals)).await
}

async fn send(out: &mpsc::Sender<Bytes>, bytes: Vec<u8>) -> Result<(), BackupError> {
    out.send_timeout(Bytes::from(bytes), READER_PATIENCE).await.map_err(|_| BackupError::Unread)
}

/// Returns the number of files without their whole content.
async fn write_files(
    encoder: &mut BackupEncoder,
    files: &[(FileSum, u64)],
    store: Option<&FileStore>,
    out: &mpsc::Sender<Bytes>,
) -> Result<u64, BackupError> {
    for files in files.chunks(NAMES) {
        send(out, encoder.member(MemberKind::Names, super::files::names(files).as_bytes())).await?;
    }
    let Some(store) = store else { return Ok(files.len() as u64) };
    let mut missing = 0;
    for (sum, bytes) in files.iter().copied() {
        let Ok(found) = store.find(sum).await else {
            missing += 1;
            continue;
        };
        if bytes == 0 {
            send(out, encoder.member(MemberKind::File(sum), &[])).await?;
        }
        let (mut pieces, mut hasher) = (std::pin::pin!(store.read(found, 0..bytes)), Hasher::default());
        while let Some(Ok(piece)) = pieces.next().await {
            hasher.update(&piece);
            send(out, encoder.member(MemberKind::File(sum), &piece)).await?;
        }
        missing += u64::from(hasher.sum() != sum);
    }
    Ok(missing)
}
