//! The result files of a job or a batch as one tar archive, which is made while it is sent.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::body::Body;
use axum::http::header;
use axum::response::IntoResponse as _;
use bytes::Bytes;
use file_store::Hasher;
use file_store::archive::{EntryKind, append_link, header as entry_header};
use file_store::metadata::{EntryMetadata, read_list};
use http_service::{Problem, ProblemKind};
use node_services::batch_items::Items;
use node_services::problem;
use node_services::stored_files::{StoredReader, check_result};
use protocol::file_metadata::{FileMetadata, SECOND_NS, entries_of};
use protocol::limits::{BATCH_JOBS, FILE_PIECE_BYTES};
use protocol::stored_file::TOP_FOLDER;
use protocol::{FileKind, FileSum, Job, JobId, JobState, StoredFile};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio_stream::wrappers::ReceiverStream;

use crate::context::ApiContext;
use crate::http::call::Call;
use crate::http::response::Reply;
use crate::jobs::job;
use crate::limits::{ARCHIVE_READER_PATIENCE, RESULT_ARCHIVES};

/// `GET /jobs/{id}/files.tar`.
pub(crate) async fn of_job(context: ApiContext, call: Call) -> Reply {
    let found = job::named(&context, &call).await?;
    if !found.job.state.is_terminal() {
        return Err(Problem::new(
            ProblemKind::NotFound,
            "the job has not ended, so it has no result files yet",
        ));
    }
    check_result(&found.view, &found.job)?;
    answer(context, found.job.id, vec![(found.job.id, PathBuf::new())])
}

/// `GET /batches/{id}/files.tar`.
pub(crate) async fn of_batch(context: ApiContext, call: Call) -> Reply {
    let (id, mut by_job) = (call.id()?, call.flag("by_job")?);
    let (view, record) = crate::batches::find(&context, id).await?;
    let (mut contents, mut jobs) = (BTreeMap::new(), Vec::new());
    for item in Items::read(&context, &view, &record)
        .await?
        .all
        .iter()
        .filter(|item| item.state == JobState::Succeeded)
    {
        let job =
            context.job(&view, item.id).await?.ok_or_else(|| problem::unknown_job(&view.ledger, item.id))?;
        check_result(&view, &job)?;
        for (name, sum) in sums(&job) {
            by_job |= !by_job && *contents.entry(name).or_insert(sum) != sum;
        }
        // The ids of the jobs follow that of their batch.
        let place = Some(item.first.0.wrapping_sub(id.0)).filter(|place| *place <= BATCH_JOBS as u128 + 1);
        jobs.push((
            item.id,
            PathBuf::from(place.map_or_else(|| item.id.to_string(), |place| format!("{place:04}"))),
        ));
    }
    if !by_job {
        jobs.iter_mut().for_each(|(_, folder)| folder.clear());
    }
    answer(context, id, jobs)
}

fn sums(job: &Job) -> Vec<(String, FileSum)> {
    let Some(result) = &job.result else { return Vec::new() };
    let inline = result.result_files().map(|(name, bytes)| (name.to_string(), Hasher::digest(bytes)));
    let stored = result.stored_files.iter().filter(|file| file.is_in_folder());
    inline.chain(stored.map(|file| (file.name.clone(), file.sum))).collect()
}

/// Allows one thread to read or write an archive.
pub(super) fn archive_permit(context: &ApiContext) -> Result<OwnedSemaphorePermit, Problem> {
    let full = |_| {
        Problem::new(ProblemKind::Full, format!("this node is sending {RESULT_ARCHIVES} archives already"))
    };
    Arc::clone(&context.state.result_archives).try_acquire_owned().map_err(full)
}

/// Streams the files of these jobs, each in its folder.
fn answer(context: ApiContext, id: JobId, jobs: Vec<(JobId, PathBuf)>) -> Reply {
    let permit = archive_permit(&context)?;
    let ((out, parts), runtime) = (mpsc::channel(1), Handle::current());
    let ledger = context.node.handle.routing.keep_ledger();
    tokio::task::spawn_blocking(move || {
        let _held = (permit, ledger);
        let body = BodyWriter { out: out.clone(), runtime: runtime.clone() };
        let archive = tar::Builder::new(BufWriter::with_capacity(FILE_PIECE_BYTES, body));
        let mut writer = ArchiveWriter { context, runtime, archive, written: BTreeSet::new() };
        let written = jobs.iter().try_for_each(|(id, folder)| writer.add_job(*id, folder));
        // An error closes the connection, so that the client does not take the part for the whole.
        if let Err(error) =
            written.and_then(|()| writer.archive.finish()).and_then(|()| writer.archive.get_mut().flush())
        {
            let _ = writer.runtime.block_on(out.send_timeout(Err(error), ARCHIVE_READER_PATIENCE));
        }
    });
    let headers = [
        (header::CONTENT_TYPE, "application/x-tar".to_string()),
        (header::CONTENT_DISPOSITION, format!("attachment; filename=\"{id}.tar\"")),
    ];
    Ok((headers, Body::from_stream(ReceiverStream::new(parts))).into_response())
}

/// Blocks.
struct ArchiveWriter {
    context: ApiContext,
    runtime: Handle,
    archive: tar::Builder<BufWriter<BodyWriter>>,
    /// Files that several jobs have are written once.
    written: BTreeSet<PathBuf>,
}

impl ArchiveWriter {
    fn add_job(&mut self, id: JobId, folder: &Path) -> io::Result<()> {
        let job = self
            .runtime
            .block_on(self.context.snapshot(id))
            .ok_or_else(|| io::Error::other("a job is gone"))?
            .job;
        let Some(result) = &job.result else { return Ok(()) };
        let ended_s = job.finished_wall_ms.unwrap_or_default() / 1_000;
        let append = |out: &mut tar::Builder<_>, name: &str, kind, bytes, content: &mut dyn Read| {
            let mut header = entry_header(kind, bytes);
            describe(out, &mut header, result.file_metadata.get(name), ended_s)?;
            out.append_data(&mut header, folder.join(name), content)
        };
        let open = |file| {
            let store = self.context.node.handle.files.now();
            StoredReader::open(
                &self.runtime,
                &store.ok_or_else(|| io::Error::other("the node is stopped"))?,
                file,
            )
        };
        if !folder.as_os_str().is_empty() {
            self.written.clear();
        }
        let out = &mut self.archive;
        for (name, bytes) in result.result_files().filter(|(name, _)| self.written.insert(folder.join(name)))
        {
            append(out, name, EntryKind::File { is_executable: false }, bytes.len() as u64, &mut &bytes[..])?;
        }
        let mut stored: Vec<&StoredFile> =
            result.stored_files.iter().filter(|file| file.is_in_folder()).collect();
        // When tar leaves a folder, it sets its mode and time. Its large files must be there by then.
        stored.sort_by_key(|file| file.kind == FileKind::Archive);
        for file in stored.into_iter().filter(|file| self.written.insert(folder.join(&file.name))) {
            if file.kind != FileKind::Archive {
                let kind = EntryKind::File { is_executable: file.kind == FileKind::Executable };
                append(out, &file.name, kind, file.bytes, &mut open(file)?)?;
                continue;
            }
            let mut path = folder.to_path_buf();
            if file.name != TOP_FOLDER {
                path.push(&file.name);
                append(out, &file.name, EntryKind::Folder, 0, &mut io::empty())?;
            }
            let listed = entries_of(&result.stored_files, &file.name).map(|list| read_list(open(list)?));
            let listed = listed.transpose()?.unwrap_or_default();
            add_entries(out, open(file)?, &path, &listed, ended_s)?;
        }
        Ok(())
    }
}

/// Gives the next entry its mode and time, or else the time at which its job ended. Parts of a second need a pax header.
fn describe(
    out: &mut tar::Builder<impl Write>,
    header: &mut tar::Header,
    metadata: Option<&FileMetadata>,
    ended_s: u64,
) -> io::Result<()> {
    let Some(metadata) = metadata else {
        header.set_mtime(ended_s);
        return Ok(());
    };
    header.set_mode(metadata.mode);
    header.set_mtime(u64::try_from(metadata.mtime_ns / SECOND_NS).unwrap_or(0));
    out.append_pax_extensions([("mtime", metadata.texts().1.as_bytes())])
}

/// Copies the entries of a stored archive into `folder` of another one.
fn add_entries(
    out: &mut tar::Builder<impl Write>,
    archive: impl Read,
    folder: &Path,
    listed: &EntryMetadata,
    ended_s: u64,
) -> io::Result<()> {
    for entry in tar::Archive::new(archive).entries()? {
        let entry = entry?;
        let (mut header, path) = (entry.header().clone(), folder.join(entry.path()?));
        describe(out, &mut header, listed.get(&*entry.path()?), ended_s)?;
        match entry.link_name()?.map(std::borrow::Cow::into_owned) {
            Some(target) => append_link(out, &mut header, &path, &target)?,
            None => out.append_data(&mut header, path, entry)?,
        }
    }
    Ok(())
}

struct BodyWriter {
    out: mpsc::Sender<io::Result<Bytes>>,
    runtime: Handle,
}

impl Write for BodyWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self
            .runtime
            .block_on(self.out.send_timeout(Ok(Bytes::copy_from_slice(bytes)), ARCHIVE_READER_PATIENCE));
        sent.map(|()| bytes.len()).map_err(|_| io::Error::other("the client has gone"))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
