//! One file of a job by its name, wherever it lies: in the job itself, in the file store, or in the archive of a folder.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use file_store::{CancelFlag, FileStore};
use http_service::{Problem, ProblemKind};
use node::NodeView;
use node_services::stored_files::{StoredReader, check_kept, place_problem, store};
use protocol::stored_file::TOP_FOLDER;
use protocol::submit::{is_file_name, modules};
use protocol::{FileKind, Job, StoredFile};
use tokio::runtime::Handle;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

use super::results::archive_permit;
use super::{content, pictures};
use crate::context::ApiContext;
use crate::http::call::Call;
use crate::http::owners;
use crate::http::response::Reply;

/// Longest wait until an archive may be read.
const TURN_PATIENCE: Duration = Duration::from_secs(2);

/// A file of the result, or else an input.
pub(crate) async fn of_job(context: &ApiContext, view: &NodeView, job: &Job, call: &Call) -> Reply {
    let (name, given) = (call.rest(), &job.spec.extensions);
    let mut sides: Vec<(&BTreeMap<String, Bytes>, &[StoredFile])> = Vec::new();
    sides.extend(job.result.as_ref().map(|result| (&result.files, &result.stored_files[..])));
    if owners::sees_private(call.caller(), &job.spec.submitter)
        || !modules::are_in_input(&job.spec.payload, name)
    {
        sides.push((&given.files, &given.stored_files));
    }
    for (inline, stored) in sides {
        if let Some(bytes) = inline.get(name).filter(|_| is_file_name(name)) {
            let read = |range: Range<u64>| bytes.slice(range.start as usize..range.end as usize).into();
            let picture = pictures::media_type(bytes, bytes.len() as u64);
            let media_type = picture.unwrap_or_else(|| crate::jobs::job::media_type(bytes));
            return Ok(content(call, bytes.len() as u64, media_type, read));
        }
        for (file, entry) in candidates(stored, name) {
            check_kept(view, job, &file.name)?;
            let store = store(context).await?;
            let found = store.find(file.sum).await.map_err(|error| place_problem(name, &error))?;
            let is_tar = file.kind == FileKind::Archive && entry.is_none();
            let extent = match entry {
                Some(path) => find_entry(context, store.clone(), file.clone(), path).await?,
                None => Some(0..found.bytes),
            };
            if let Some(Range { start, end }) = extent {
                let head = pictures::head(&store, found.clone(), start..end).await.unwrap_or_default();
                let other = pictures::media_type(&head, end - start).unwrap_or("application/octet-stream");
                let read = |range: Range<u64>| {
                    Body::from_stream(store.read(found, start + range.start..start + range.end))
                };
                let media_type = if is_tar { "application/x-tar" } else { other };
                return Ok(content(call, end - start, media_type, read));
            }
        }
    }
    Err(Problem::new(ProblemKind::NotFound, "the job has no such file"))
}

/// The stored file of this name, or else the archives that may hold it, each with the path in it.
fn candidates<'a>(stored: &'a [StoredFile], name: &str) -> Vec<(&'a StoredFile, Option<PathBuf>)> {
    if let Some(file) = stored.iter().find(|file| file.is_in_folder() && file.name == name) {
        return vec![(file, None)];
    }
    let below = |archive: &'a StoredFile| {
        let folder = if archive.name == TOP_FOLDER { "" } else { &archive.name };
        Some((archive, Some(Path::new(name).strip_prefix(folder).ok()?.to_path_buf())))
    };
    stored.iter().rev().filter(|file| file.kind == FileKind::Archive).filter_map(below).collect()
}

/// Where the content of a file lies in an archive. Archives have no index, so this reads up to there.
async fn find_entry(
    context: &ApiContext,
    store: FileStore,
    archive: StoredFile,
    path: PathBuf,
) -> Result<Option<Range<u64>>, Problem> {
    let permit = wait_for_turn(context).await?;
    let runtime = Handle::current();
    let search = move |cancel: &CancelFlag| {
        let _held = permit;
        for entry in tar::Archive::new(StoredReader::open(&runtime, &store, &archive)?).entries()? {
            cancel.check()?;
            let entry = entry?;
            if entry.header().entry_type().is_file()
                && Path::new(".").join(entry.path()?) == Path::new(".").join(&path)
            {
                let start = entry.raw_file_position();
                return Ok(Some(start..start.saturating_add(entry.size()))
                    .filter(|extent| extent.end <= archive.bytes));
            }
        }
        Ok(None)
    };
    CancelFlag::run(search).await.map_err(|error| {
        node_services::problem::unavailable(format!("reading the archive of its folder: {error}"))
    })
}

/// A page asks for many pictures at once, and a browser does not ask again.
async fn wait_for_turn(context: &ApiContext) -> Result<OwnedSemaphorePermit, Problem> {
    let turn = timeout(TURN_PATIENCE, Arc::clone(&context.state.result_archives).acquire_owned()).await;
    if let Ok(Ok(permit)) = turn { Ok(permit) } else { archive_permit(context) }
}

/// The beginnings of files, by their paths.
pub(crate) type FileHeads = BTreeMap<String, Vec<u8>>;

/// Reads up to `most_bytes` of those of these files that the result has. Each archive is read once.
pub(crate) async fn result_heads(
    context: &ApiContext,
    view: &NodeView,
    job: &Job,
    paths: BTreeSet<String>,
    most_bytes: usize,
) -> Result<FileHeads, Problem> {
    let mut heads = FileHeads::new();
    let Some(result) = &job.result else { return Ok(heads) };
    let mut searches: BTreeMap<&str, Search> = BTreeMap::new();
    for path in paths {
        if let Some(bytes) = result.files.get(&path).filter(|_| is_file_name(&path)) {
            heads.insert(path, bytes[..bytes.len().min(most_bytes)].to_vec());
            continue;
        }
        for (file, entry) in candidates(&result.stored_files, &path) {
            let new = || Search { file: file.clone(), wanted: BTreeMap::new(), most_bytes };
            let search = searches.entry(&file.name).or_insert_with(new);
            search.wanted.insert(Path::new(".").join(entry.unwrap_or_default()), path.clone());
        }
    }
    for (name, search) in searches {
        check_kept(view, job, name)?;
        let store = store(context).await?;
        let permit = wait_for_turn(context).await?;
        let runtime = Handle::current();
        let read = move |cancel: &CancelFlag| {
            let _held = permit;
            let content = StoredReader::open(&runtime, &store, &search.file)?;
            search.run(content, cancel)
        };
        let failed =
            |error| node_services::problem::unavailable(format!("reading {name} of job {}: {error}", job.id));
        heads.extend(CancelFlag::run(read).await.map_err(failed)?);
    }
    Ok(heads)
}

/// What is wanted of one stored file.
struct Search {
    file: StoredFile,
    /// The paths in the result, by those in the archive.
    wanted: BTreeMap<PathBuf, String>,
    most_bytes: usize,
}

impl Search {
    fn run(mut self, content: impl Read, cancel: &CancelFlag) -> io::Result<FileHeads> {
        let mut heads = FileHeads::new();
        if self.file.kind != FileKind::Archive {
            content.take(self.most_bytes as u64).read_to_end(heads.entry(self.file.name).or_default())?;
            return Ok(heads);
        }
        for entry in tar::Archive::new(content).entries()? {
            cancel.check()?;
            let entry = entry?;
            let path = self.wanted.remove(&Path::new(".").join(entry.path()?));
            if let Some(path) = path {
                entry.take(self.most_bytes as u64).read_to_end(heads.entry(path).or_default())?;
            }
            if self.wanted.is_empty() {
                break;
            }
        }
        Ok(heads)
    }
}
