//! The result files of a job or a batch as one tar archive, which is made while it is sent.

mod parts;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api_types::{ItemFilter, ItemOutput};
use axum::body::Body;
use axum::http::header;
use axum::response::IntoResponse as _;
use bytes::Bytes;
use file_store::Hasher;
use file_store::archive::{EntryKind, append_link, header as entry_header};
use file_store::metadata::read_list;
use http_service::{Problem, ProblemKind};
use node_services::stored_files::{StoredReader, check_kept, check_result};
use protocol::file_metadata::{FileMetadata, SECOND_NS, entries_of};
use protocol::limits::FILE_PIECE_BYTES;
use protocol::stored_file::TOP_FOLDER;
use protocol::{FileKind, FileSum, Job, JobId, JobState, StoredFile};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio_stream::wrappers::ReceiverStream;

use self::parts::{Layout, Part};
use crate::batches::items::reader::{ItemQuery, ItemReader};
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
    answer(context, found.job.id, vec![Part::whole(found.job.id)], Layout::default())
}

/// `GET /batches/{id}/files.tar`.
pub(crate) async fn of_batch(context: ApiContext, call: Call) -> Reply {
    let id = call.id()?;
    let mut layout = Layout { by_job: call.flag("by_job")?, by_item: call.flag("items")? };
    let (view, record) = crate::batches::find(&context, id).await?;
    let filter = ItemFilter { states: vec![JobState::Succeeded.name().into()], ..ItemFilter::default() };
    // The record of an item names its folders.
    let output = if layout.by_item { ItemOutput::Short } else { ItemOutput::None };
    let query = ItemQuery { filter, ..ItemQuery::download(output) };
    let mut reader = ItemReader::open(context.clone(), view.clone(), &record, query).await?;
    let mut parts = parts::read(&mut reader, id).await?;
    let mut contents = BTreeMap::new();
    for part in &mut parts {
        let job = reader.job(part.job).await?;
        part.has_own_files = job.state == JobState::Succeeded && !(layout.by_item && part.is_chunk());
        let mut sums = sums(&job);
        sums.retain(|(name, _)| part.needs(name));
        let stored = job.result.iter().flat_map(|result| &result.stored_files);
        for file in stored.filter(|file| part.needs(&file.name)) {
            check_kept(&view, &job, &file.name)?;
        }
        for (name, sum) in sums.into_iter().filter(|_| !(layout.by_item && part.is_chunk())) {
            let (known, folder) = contents.entry(name).or_insert_with(|| (sum, part.folder.clone()));
            // The runs of one chunk have the files of different items.
            layout.by_job |= *known != sum && *folder != part.folder;
        }
        if layout.by_job {
            contents.clear();
        }
    }
    Ok((reader.headers(), answer(context, id, parts, layout)?).into_response())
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

/// Streams the files of these parts.
fn answer(context: ApiContext, id: JobId, parts: Vec<Part>, layout: Layout) -> Reply {
    let permit = archive_permit(&context)?;
    let ((out, pieces), runtime) = (mpsc::channel(1), Handle::current());
    let ledger = context.node.handle.routing.keep_ledger();
    tokio::task::spawn_blocking(move || {
        let _held = (permit, ledger);
        let body = BodyWriter { out: out.clone(), runtime: runtime.clone() };
        let mut archive = tar::Builder::new(BufWriter::with_capacity(FILE_PIECE_BYTES, body));
        let results = ResultReader { context, runtime };
        // An error closes the connection, so that the client does not take the part for the whole.
        if let Err(error) = write(&results, &parts, layout, &mut archive) {
            let _ = results.runtime.block_on(out.send_timeout(Err(error), ARCHIVE_READER_PATIENCE));
        }
    });
    let headers = [
        (header::CONTENT_TYPE, "application/x-tar".to_string()),
        (header::CONTENT_DISPOSITION, format!("attachment; filename=\"{id}.tar\"")),
    ];
    Ok((headers, Body::from_stream(ReceiverStream::new(pieces))).into_response())
}

fn write(
    results: &ResultReader,
    parts: &[Part],
    mut layout: Layout,
    out: &mut tar::Builder<impl Write>,
) -> io::Result<()> {
    if layout.by_item && !layout.by_job {
        layout.by_job = items_differ(results, parts)?;
    }
    // Files that several jobs or items have are written once.
    let (mut of_jobs, mut of_items) = (BTreeSet::new(), BTreeSet::new());
    for part in parts {
        let mut is_new = |name: &str| layout.by_job || part.is_chunk() || of_jobs.insert(name.to_string());
        results.visit(part, &mut is_new, &mut |mut entry| {
            let Some(path) = part.path_of(&entry.name, entry.header.entry_type().is_dir(), layout) else {
                return Ok(());
            };
            if part.is_chunk() && layout.by_item && !layout.by_job && !of_items.insert(path.clone()) {
                return Ok(());
            }
            if let Some(metadata) = entry.metadata {
                entry.header.set_mode(metadata.mode);
                entry.header.set_mtime(u64::try_from(metadata.mtime_ns / SECOND_NS).unwrap_or(0));
                // Parts of a second need a pax header.
                out.append_pax_extensions([("mtime", metadata.texts().1.as_bytes())])?;
            }
            match entry.link {
                Some(target) => append_link(out, &mut entry.header, &path, &target),
                None => out.append_data(&mut entry.header, path, entry.content),
            }
        })?;
    }
    out.finish()?;
    out.get_mut().flush()
}

/// Whether two items of chunks have different results of one name. A folder is one result, as it is for a job.
fn items_differ(results: &ResultReader, parts: &[Part]) -> io::Result<bool> {
    let mut known: BTreeMap<PathBuf, FileSum> = BTreeMap::new();
    for part in parts.iter().filter(|part| part.is_chunk()) {
        let mut contents: BTreeMap<(PathBuf, PathBuf), Hasher> = BTreeMap::new();
        results.visit(part, &mut |_| true, &mut |entry| {
            let Some(file) = part.item_file(&entry.name, entry.header.entry_type().is_dir()) else {
                return Ok(());
            };
            let hasher = contents.entry((file.result.into(), file.item.into())).or_default();
            let link = entry.link.unwrap_or_default();
            let sum = entry.sum.map_or_else(|| sum_of(entry.content), Ok)?;
            hasher.update(format!("{:?} {link:?} {sum}", file.path).as_bytes());
            Ok(())
        })?;
        for ((result, _), hasher) in contents {
            let sum = hasher.sum();
            if *known.entry(result).or_insert(sum) != sum {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

fn sum_of(content: &mut dyn Read) -> io::Result<FileSum> {
    let mut hasher = Hasher::default();
    io::copy(content, &mut hasher)?;
    Ok(hasher.sum())
}

/// A file, link or folder of a result.
struct ResultEntry<'a> {
    /// The path below the job's folder.
    name: PathBuf,
    /// With the time at which its job ended.
    header: tar::Header,
    metadata: Option<FileMetadata>,
    link: Option<PathBuf>,
    /// That of the content, if it is known without reading.
    sum: Option<FileSum>,
    content: &'a mut dyn Read,
}

type Visitor<'a> = dyn FnMut(ResultEntry<'_>) -> io::Result<()> + 'a;

/// Blocks.
struct ResultReader {
    context: ApiContext,
    runtime: Handle,
}

impl ResultReader {
    fn open(&self, file: &StoredFile) -> io::Result<StoredReader> {
        let store =
            self.context.node.handle.files.now().ok_or_else(|| io::Error::other("the node is stopped"))?;
        StoredReader::open(&self.runtime, &store, file)
    }

    /// Shows the entries of the result files that a part needs, if `is_new` accepts their names.
    fn visit(
        &self,
        part: &Part,
        is_new: &mut dyn FnMut(&str) -> bool,
        visitor: &mut Visitor<'_>,
    ) -> io::Result<()> {
        let snapshot = self.runtime.block_on(self.context.snapshot(part.job));
        let job = snapshot.ok_or_else(|| io::Error::other("a job is gone"))?.job;
        let Some(result) = &job.result else { return Ok(()) };
        let ended_s = job.finished_wall_ms.unwrap_or_default() / 1_000;
        let single = |visitor: &mut Visitor<'_>, name: &str, kind, bytes, sum, content: &mut dyn Read| {
            let mut header = entry_header(kind, bytes);
            header.set_mtime(ended_s);
            let metadata = result.file_metadata.get(name).copied();
            visitor(ResultEntry { name: name.into(), header, metadata, link: None, sum, content })
        };
        for (name, bytes) in result.result_files().filter(|(name, _)| part.needs(name) && is_new(name)) {
            let kind = EntryKind::File { is_executable: false };
            single(visitor, name, kind, bytes.len() as u64, None, &mut &bytes[..])?;
        }
        let mut stored: Vec<&StoredFile> =
            result.stored_files.iter().filter(|file| file.is_in_folder() && part.needs(&file.name)).collect();
        // When tar leaves a folder, it sets its mode and time. Its large files must be there by then.
        stored.sort_by_key(|file| file.kind == FileKind::Archive);
        for file in stored.into_iter().filter(|file| is_new(&file.name)) {
            if file.kind != FileKind::Archive {
                let kind = EntryKind::File { is_executable: file.kind == FileKind::Executable };
                single(visitor, &file.name, kind, file.bytes, Some(file.sum), &mut self.open(file)?)?;
                continue;
            }
            let mut folder = Path::new("");
            if file.name != TOP_FOLDER {
                folder = Path::new(&file.name);
                single(visitor, &file.name, EntryKind::Folder, 0, None, &mut io::empty())?;
            }
            let listed = entries_of(&result.stored_files, &file.name).map(|list| read_list(self.open(list)?));
            let listed = listed.transpose()?.unwrap_or_default();
            for entry in tar::Archive::new(self.open(file)?).entries()? {
                let mut entry = entry?;
                let (mut header, path) = (entry.header().clone(), entry.path()?.into_owned());
                header.set_mtime(ended_s);
                let (name, metadata) = (folder.join(&path), listed.get(&path).copied());
                let link = entry.link_name()?.map(std::borrow::Cow::into_owned);
                visitor(ResultEntry { name, header, metadata, link, sum: None, content: &mut entry })?;
            }
        }
        Ok(())
    }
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
