//! Reads a backup: to check it, or to make the data folder of a new cluster of it.
//!
//! The new cluster has none of the old members. So its node calls none of their addresses, and a cluster that still runs does not
//! take a trial of its backup for its own recovery.

use std::io::{ErrorKind, Read};
use std::path::Path;

use consensus::{PeerId, SnapshotMeta};
use master::{Ledger, LedgerBuilder};
use protocol::limits::FORGET_JOBS;
use protocol::secret::{ALERTS, SecretChange, SecretName};
use protocol::{Boot, ClusterChange, ClusterId, Command, CommandBatch, FileSum, ForwardId, NodeId};
use system::clock::wall_ms;
use system::{random_u64, random_u128};

use super::archive::{BackupReader, MemberKind};
use super::at_most_once::prevent_repeats;
use super::files::FileRestore;
use super::folder::RestoreFolder;
use super::{BackupError, BackupSummary};
use crate::data_dir::Identity;
use crate::history::backlog::HistoryBatch;
use crate::history::offline::OfflineHistory;
use crate::recovery::apply;
use crate::replace::{self, ReplacementState};

/// Bytes read at a time.
const STEP_BYTES: usize = 256 << 10;

/// Reads a whole backup and decodes all of it. Writes nothing. `beside` is a folder that may have stored files which
/// the backup itself lacks.
///
/// # Errors
/// [`BackupError`] if it could not be restored.
pub fn check_backup(backup: impl Read, beside: Option<&Path>) -> Result<BackupSummary, BackupError> {
    read(backup, (&mut FileRestore::new(None), beside), |_| Ok(())).map(|(summary, _)| summary)
}

/// The stored files that a backup names. Reads only as far as their list.
///
/// # Errors
/// [`BackupError`] if it cannot be read that far.
pub fn files_named_by(mut backup: impl Read) -> Result<Vec<FileSum>, BackupError> {
    let (mut reader, mut buffer) = (BackupReader::default(), Vec::new());
    while !reader.has_all_names() && backup.by_ref().take(STEP_BYTES as u64).read_to_end(&mut buffer)? > 0 {
        reader.check(&buffer)?;
        buffer.clear();
    }
    let named = reader.files().keys().copied().collect();
    if reader.has_all_names() { Ok(named) } else { reader.finish().map(|_| named) }
}

/// Makes `data` the folder of the only voter of a new cluster, which has everything of the backup and its level.
///
/// # Errors
/// [`BackupError`]. The folder is as it was before.
pub fn restore(backup: impl Read, beside: Option<&Path>, data: &Path) -> Result<BackupSummary, BackupError> {
    let folder = RestoreFolder::prepare(data)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (cluster, node) = (ClusterId(random_u128()?), NodeId(random_u64()?));
    let mut history = runtime.block_on(OfflineHistory::create(&folder.draft(), cluster))?;
    let mut files = FileRestore::new(Some(data.join(file_store::FOLDER)));
    let (summary, mut ledger) =
        match read(backup, (&mut files, beside), |batch| Ok(runtime.block_on(history.add(batch))?)) {
            Ok(read) => read,
            Err(error) => {
                // An open database would create files in the folder while that is removed.
                runtime.block_on(history.close());
                return Err(error);
            }
        };
    let BackupSummary { head, totals, .. } = &summary;
    let held = HistoryBatch { forgotten_facts: totals.forgotten_facts, ..HistoryBatch::of_ledger(&ledger) };
    let (index, term, epoch) = (head.index + 1, head.term + 1, ledger.epoch() + 1);
    let wall_ms = wall_ms();
    let (preventing, prevented) = prevent_repeats(&ledger, wall_ms);
    let mut commands = first_commands(&ledger, &summary, epoch);
    commands.extend(preventing);
    let had_alerts = ledger.secret(&SecretName::of_cluster(ALERTS)).is_some();
    remove_alerts(&ledger, epoch, &mut commands);
    let entry = CommandBatch { clock_ms: ledger.clock_ms(), wall_ms, term, commands };
    let last = apply(&mut ledger, index, &entry);
    runtime.block_on(history.complete(vec![held, last], cluster))?;
    if ledger.epoch() != epoch {
        return Err(BackupError::TooOften);
    }
    let base = SnapshotMeta::recovered(index, term, PeerId(node.0));
    let identity = Identity { cluster, node, founder: node };
    let state = ReplacementState { identity, boot: Boot::default(), base: &base, ledger: &ledger };
    replace::write(&folder.draft(), &state)?;
    folder.publish()?;
    files.keep();
    let people = ledger.people().persons.clone();
    let invitations = ledger.people().invitations.clone();
    Ok(BackupSummary { prevented: Some(prevented), people, invitations, had_alerts, ..summary })
}

/// A trial of a backup must neither alarm anybody, nor feed the heartbeat of the real cluster.
fn remove_alerts(ledger: &Ledger, epoch: u32, commands: &mut Vec<Command>) {
    for (name, _) in ledger.secrets().filter(|(name, _)| name.is_of_cluster()) {
        // The numbers follow those of `prevent_repeats`.
        let number = commands.len() as u64 + 1;
        let origin = ForwardId { gateway: NodeId(0), boot: Boot(epoch.into()), number, floor: number };
        commands
            .push(Command::Secret { change: SecretChange { name: name.clone(), ciphertext: None }, origin });
    }
}

/// The commands that begin the new cluster. Every level has them.
fn first_commands(ledger: &Ledger, summary: &BackupSummary, epoch: u32) -> Vec<Command> {
    let node = ledger.member_named(&summary.head.node).map_or(NodeId(0), |member| member.id);
    let previous = ClusterId(u128::from_str_radix(&summary.head.cluster, 16).unwrap_or_default());
    let leaving = ledger.members().map(|member| Command::Configure(ClusterChange::Leave(member.id)));
    // What retention deleted while the backup was made.
    let forgotten = summary.totals.forgotten;
    let forgetting = (ledger.retention_floor().upto..forgotten)
        .step_by(FORGET_JOBS as usize)
        .map(|after| Command::Forget { after, upto: forgotten.min(after + FORGET_JOBS) });
    std::iter::once(Command::Recover { epoch, node, previous }).chain(leaving).chain(forgetting).collect()
}

/// Reads a backup to its end, and hands the pages of its job history to `keep`.
fn read(
    mut backup: impl Read,
    (files, beside): (&mut FileRestore, Option<&Path>),
    mut keep: impl FnMut(HistoryBatch) -> Result<(), BackupError>,
) -> Result<(BackupSummary, Ledger), BackupError> {
    let (mut reader, mut builder) = (BackupReader::default(), LedgerBuilder::new(Ledger::new()));
    let mut buffer = vec![0; STEP_BYTES];
    loop {
        match backup.read(&mut buffer) {
            Ok(0) => break,
            Ok(count) => reader.feed(&buffer[..count]),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error.into()),
        }
        while let Some((kind, content)) = reader.take()? {
            match kind {
                MemberKind::Ledger => builder.add_piece(&content)?,
                MemberKind::Names => {}
                MemberKind::File(sum) => files.add(sum, &content)?,
                MemberKind::Jobs | MemberKind::Facts => {
                    let batch = HistoryBatch::of_page(&content);
                    keep(batch.ok_or_else(|| reader.damaged("a page of the history cannot be read"))?)?;
                }
            }
        }
    }
    let named = reader.files().clone();
    let mut summary = reader.finish()?;
    summary.totals.missing_files = files.complete(&named, beside)?;
    let ledger = builder.finish()?;
    summary.head.secrets = ledger.user_secrets().count() as u64;
    Ok((summary, ledger))
}
