//! Adds the output files of a program to its result, after all its processes are gone. Small ones go into the result itself. Larger
//! ones and folders go to the file store, and the attempt ends when enough nodes have them.

pub(crate) mod lasting;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use file_store::archive::{self, Entry, EntryKind};
use file_store::{CancelFlag, PacedWriter, ResultFile, Tree, metadata};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use protocol::lasting_failure::over_limit;
use protocol::limits::{RESULT_FILES_BYTES, STORED_FILES};
use protocol::stored_file::TOP_FOLDER;
use protocol::submit::is_file_name;
use protocol::{AttemptEnd, FailureReason, FileKind, FileMetadata, JobSpec, Outcome, StoredFile};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::os::shortage::has_room;
use crate::output::OutputCapture;
use crate::output::output_names::{self, unreadable};
use crate::output::reads::{Reader, Reads};
use crate::plan::PayloadKind;
use crate::plan::warnings::{files_discarded, input_as_result};
use crate::runner::running::{CANCELLED, RunningAttempt, StopLevel};
use crate::runner::shares::threads::on_own_thread;
use crate::runner::step_outputs::MatchedInputs;
use crate::runner::store::Store;
use crate::runner::workdir::{WatchedWorkdir, copy_here, read_apart};

/// The folder beside the program's one in which archives are made.
pub(crate) const ARCHIVES: &str = "archives";
/// The one output that may be missing: a Python call and a chunk write it only for a large result.
const LARGE_RESULT: &str = chunk::OVERFLOW;
/// Files of one attempt that are stored at once.
const CONCURRENCY: usize = 4;
/// Pause before the room for an archive is looked at again.
const ROOM_PAUSE: Duration = Duration::from_secs(1);
/// How long a cancelled attempt keeps its slot to store what it has saved.
pub(crate) const CANCELLED_PATIENCE: Duration = Duration::from_secs(600);
/// What an entry takes in an archive beside its content, at most about.
const ENTRY_BYTES: u64 = 2_048;

/// Files that an attempt must create, and those that came with it.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct ExpectedFiles {
    pub(crate) names: Vec<String>,
    /// Names of the files that came with the job.
    pub(crate) given: Vec<String>,
    /// When its inputs were complete, if they needed a preparation. A handover does not keep this.
    #[serde(skip)]
    pub(crate) prepared: Option<std::time::SystemTime>,
    /// A handover does not keep them.
    #[serde(skip)]
    pub(crate) matched_inputs: MatchedInputs,
    /// Existing folder that the job chose, without links. It is not removed.
    pub(crate) workdir: Option<PathBuf>,
    /// `None` until all nodes know stored files.
    #[serde(skip)]
    pub(crate) store: Option<Store>,
    /// Whether some of its stored files are [`lasting`].
    #[serde(skip)]
    pub(crate) is_chunk: bool,
    /// The home folder in whose place the program has its own folder. Only the runner of an account has one.
    #[serde(skip)]
    pub(crate) missing_home: Option<String>,
    /// Whether the payload is a user's Python script. A handover does not keep this.
    #[serde(skip)]
    pub(crate) is_python_script: bool,
}

/// What goes to the store.
enum Content {
    File(Entry),
    /// Entries of this folder, as an archive.
    Archive(Tree, Vec<Entry>),
    /// Modes and times of the entries of an archive.
    Metadata(Vec<Entry>),
}

/// The outputs of an attempt.
#[derive(Default)]
struct Collected {
    is_chunk: bool,
    inline: BTreeMap<String, Bytes>,
    to_store: Vec<(String, Content)>,
    metadata: BTreeMap<String, FileMetadata>,
    left_behind: Vec<String>,
    /// Inputs that a pattern has taken unchanged.
    passed_on: Vec<PathBuf>,
    /// Why the attempt fails although its program has succeeded.
    error: Option<String>,
}

impl ExpectedFiles {
    pub(super) fn new(
        spec: &JobSpec,
        kind: PayloadKind,
        workdir: Option<PathBuf>,
        store: Option<&Store>,
    ) -> Self {
        Self {
            names: spec.extensions.outputs.clone(),
            given: spec.extensions.files.keys().cloned().collect(),
            prepared: None,
            matched_inputs: MatchedInputs::default(),
            // The runner of a chunk collects the results of its items in the job's own folder, wherever they run.
            workdir: workdir.filter(|_| kind != PayloadKind::Chunk),
            store: store.filter(|store| store.is_enabled()).cloned(),
            is_chunk: kind.has_items(),
            missing_home: None,
            is_python_script: false,
        }
    }

    /// The `workdir`, if results are read from it.
    pub(crate) fn in_workdir(&self) -> Option<&Path> {
        self.workdir.as_deref().filter(|_| !self.names.is_empty())
    }

    /// Adds the output files, and the names of unrequested files, to an outcome. A missing output file turns a success into a failure.
    /// After a failure or a cancel, what exists is kept. `work` is the program's folder, which is empty if `is_clean`.
    pub(crate) async fn add_to(
        self,
        outcome: Outcome,
        (work, is_clean): (PathBuf, bool),
        watched: &WatchedWorkdir,
        running: &RunningAttempt,
        capture: &OutputCapture,
    ) -> Outcome {
        let Self { mut names, given, prepared, matched_inputs, workdir, store, is_chunk, .. } = self;
        let (is_own, has_succeeded) = (workdir.is_none(), outcome.end == AttemptEnd::Success);
        let has_left_files = is_own && !is_clean;
        if is_own && is_clean {
            names.retain(|name| name != LARGE_RESULT);
        }
        let is_wanted = match has_succeeded {
            true => has_left_files || !names.is_empty(),
            false => has_left_files && !(is_chunk && names.is_empty()) && !running.is_stopped(),
        };
        if !is_wanted {
            return outcome;
        }
        let archives = work.with_file_name(ARCHIVES);
        // Other jobs may still run in a `workdir`, and the node can read more than an isolated one.
        let (folder, can_store) = (workdir.map_or_else(|| Tree::from(&work), Tree::guarded), store.is_some());
        let own = folder.clone();
        let has_no_result = names.is_empty() && outcome.output.is_empty();
        let reads = if is_own { None } else { Some(&watched.reads) };
        let reader = reads.map(Reads::begin).unwrap_or_default();
        // A job that names outputs has said which of its files matter.
        let searches_inputs = is_own && has_succeeded && names.is_empty() && !is_chunk;
        let look = move |_: &CancelFlag| {
            names.retain(|name| name != LARGE_RESULT || own.entry(name.into()).is_ok());
            let mut collected = collect(&own, &names, is_own.then_some(&given), can_store, is_chunk, &reader);
            if searches_inputs && let Some(prepared) = prepared {
                output_names::add_written(&mut collected.left_behind, &own, &given, prepared);
            }
            Ok(Collected { passed_on: matched_inputs.unchanged(&own), ..collected })
        };
        let no_room = Notify::new();
        let mut given_up = std::pin::pin!(given_up(running, watched, &no_room));
        let collected = tokio::select! {
            biased;
            failure = &mut given_up => return Outcome { end: failure.end, error: failure.error, ..outcome },
            collected = read_apart(is_own, look) => collected,
        };
        let Collected { inline, to_store, metadata, left_behind, passed_on, mut error, .. } = collected
            .unwrap_or_else(|error| Collected {
                error: Some(format!("its output files cannot be read: {error}")),
                ..Collected::default()
            });
        let mut outcome = Outcome { files: inline, file_metadata: metadata, ..outcome };
        if let Some(store) = store.filter(|_| !to_store.is_empty()) {
            let results = ResultStore { store, folder, is_own, archives, capture, reads, no_room: &no_room };
            tokio::select! {
                stored = results.keep_all(to_store) => match stored {
                    Ok(stored) => outcome.stored_files = stored,
                    Err(text) => error = Some(text),
                },
                failure = given_up => return Outcome { end: failure.end, error: failure.error, ..outcome },
            }
        }
        if is_chunk {
            outcome.lasting_files = lasting::names(&outcome.stored_files);
        }
        match error {
            // What a failed chunk leaves is its runner's. Its items have their own lists.
            _ if !has_succeeded && is_chunk => outcome,
            _ if !has_succeeded => outcome.with_left_behind(&left_behind),
            Some(error) => failed_with(outcome.with_left_behind(&left_behind), error),
            None => {
                outcome.warnings.extend(input_as_result(&passed_on));
                if has_no_result {
                    outcome.warnings.extend(files_discarded(&left_behind));
                }
                outcome.with_left_behind(&left_behind)
            }
        }
    }
}

/// Turns a success into a failure, because of its output files.
fn failed_with(outcome: Outcome, error: String) -> Outcome {
    Outcome { end: AttemptEnd::Failure(FailureReason::Exit), error: Some(error), ..outcome }
}

/// Reads the small outputs, and lists the others. `given` is `None` for a folder that is not removed.
fn collect(
    folder: &Tree,
    names: &[String],
    given: Option<&Vec<String>>,
    can_store: bool,
    is_chunk: bool,
    reader: &Reader,
) -> Collected {
    let (mut entries, error) = output_names::find(folder, names, reader);
    // Links need an archive. Without one, they are named as left behind.
    entries.retain(|entry| can_store || entry.kind != EntryKind::Link);
    let left_behind = given.map_or_else(Vec::new, |given| output_names::left_behind(folder, &entries, given));
    let mut collected = Collected { is_chunk, left_behind, error, ..Collected::default() };
    if let Err(error) = collected.add(folder, entries, can_store, reader) {
        collected.inline.clear();
        collected.error.get_or_insert(error);
    }
    collected
}

impl Collected {
    fn add(
        &mut self,
        folder: &Tree,
        entries: Vec<Entry>,
        can_store: bool,
        reader: &Reader,
    ) -> Result<(), String> {
        let is_small = entries.iter().map(|entry| entry.bytes).sum::<u64>() <= RESULT_FILES_BYTES as u64;
        let (mut free_names, mut left_bytes) =
            (STORED_FILES.saturating_sub(entries.len() + 1), RESULT_FILES_BYTES);
        // What has no name of its own in the result: links, too many files, or names that no job may have.
        let mut others = Vec::new();
        let is_excluded = |_: &Path, _| {
            reader.step();
            false
        };
        for (index, entry) in entries.into_iter().enumerate() {
            reader.step();
            let name = entry.path.to_string_lossy().into_owned();
            let has_name = index + 1 < STORED_FILES
                && entry.kind != EntryKind::Link
                && entry.path.to_str().is_some_and(is_file_name);
            let (part, is_folder) = (folder.below(&entry.path), entry.kind == EntryKind::Folder);
            let failed = |error: io::Error| unreadable(&name, &error);
            if !can_store && (is_folder || !has_name) {
                return Err(failed(io::Error::other(
                    "folders and further files are kept only after all nodes are updated",
                )));
            }
            let mut below = if is_folder {
                archive::list(part.clone(), is_excluded).map_err(failed)?
            } else {
                Vec::new()
            };
            let in_top = |inner: Entry| Entry { path: entry.path.join(&inner.path), ..inner };
            self.metadata.extend(has_name.then(|| (name.clone(), entry.metadata)));
            if !has_name {
                others.push(entry.clone());
                others.extend(below.into_iter().map(in_top));
            } else if is_folder {
                let large = if self.is_chunk {
                    archive::take_larger_than(lasting::SMALL_BYTES, &mut below, &name, free_names)
                } else {
                    archive::take_large(&mut below, &name, free_names)
                };
                free_names -= large.len();
                self.metadata.extend(large.iter().map(|(name, inner)| (name.clone(), inner.metadata)));
                self.to_store
                    .extend(large.into_iter().map(|(name, inner)| (name, Content::File(in_top(inner)))));
                self.add_archive(name, part, below);
            } else if is_small || !can_store {
                let bytes = read(folder, &entry.path, left_bytes)
                    .map_err(failed)?
                    .ok_or_else(|| over_limit(&name))?;
                left_bytes -= bytes.len();
                self.inline.insert(name, bytes);
            } else {
                self.to_store.push((name, Content::File(entry)));
            }
        }
        if !others.is_empty() {
            let top = folder.entry(PathBuf::new()).map_err(|error| unreadable(TOP_FOLDER, &error))?;
            self.metadata.insert(TOP_FOLDER.to_string(), top.metadata);
            self.add_archive(TOP_FOLDER.to_string(), folder.clone(), others);
        }
        Ok(())
    }

    fn add_archive(&mut self, name: String, folder: Tree, entries: Vec<Entry>) {
        self.to_store.push((name.clone(), Content::Archive(folder, entries.clone())));
        self.to_store.extend((!entries.is_empty()).then_some((name, Content::Metadata(entries))));
    }
}

/// `None` if the file is larger.
fn read(folder: &Tree, path: &Path, max_bytes: usize) -> io::Result<Option<Bytes>> {
    let mut bytes = Vec::new();
    folder.open(path)?.take(max_bytes as u64 + 1).read_to_end(&mut bytes)?;
    Ok((bytes.len() <= max_bytes).then(|| bytes.into()))
}

/// Brings the outputs of one attempt to the store.
struct ResultStore<'a> {
    store: Store,
    folder: Tree,
    /// The folder is removed afterwards, so its files may be moved.
    is_own: bool,
    archives: PathBuf,
    capture: &'a OutputCapture,
    /// `None` for the node's own folder.
    reads: Option<&'a Reads>,
    /// Told each time that a file has found no room.
    no_room: &'a Notify,
}

/// Completes when an attempt has to end without its stored files, and returns its failure. A cancelled one does not wait for room.
async fn given_up(running: &RunningAttempt, workdir: &WatchedWorkdir, no_room: &Notify) -> Outcome {
    let impatient = async {
        let cancelled = running.cancelled().await;
        tokio::select! {
            () = no_room.notified() => {}
            () = running.wait_for_stop(StopLevel::Stop) => {}
            () = tokio::time::sleep(CANCELLED_PATIENCE) => {}
        }
        Outcome { error: Some(format!("{CANCELLED} before its output files were stored")), ..cancelled }
    };
    tokio::select! {
        failure = impatient => failure,
        failure = workdir.given_up(running) => failure,
    }
}

impl ResultStore<'_> {
    async fn keep_all(&self, all: Vec<(String, Content)>) -> Result<Vec<StoredFile>, String> {
        let kept = stream::iter(all.into_iter().enumerate())
            .map(|(index, (name, content))| self.keep(index, name, content));
        let mut files: Vec<StoredFile> = kept.buffer_unordered(CONCURRENCY).try_collect().await?;
        files.sort_by(|one, other| (&one.name, one.kind).cmp(&(&other.name, other.kind)));
        Ok(files)
    }

    async fn keep(&self, index: usize, name: String, content: Content) -> Result<StoredFile, String> {
        let show = |text: String| self.capture.show(Some((1_000, text)));
        let failed = |error: io::Error| unreadable(&name, &error);
        show(format!("storing {name}"));
        let wait_for_room = |text: String| {
            self.no_room.notify_waiters();
            show(text);
        };
        let made = self.archives.join(index.to_string());
        let kind = match &content {
            Content::File(Entry { kind: EntryKind::File { is_executable: true }, .. }) => {
                FileKind::Executable
            }
            Content::File(_) => FileKind::Plain,
            Content::Archive(..) => FileKind::Archive,
            Content::Metadata(_) => FileKind::Metadata,
        };
        let content = Arc::new(content);
        let mut in_place = None;
        let result = loop {
            let is_made = self.make(Arc::clone(&content), made.clone()).await.map_err(failed)?;
            if is_made {
                break ResultFile { file: archive::open_file(&made).map_err(failed)?, movable: Some(made) };
            }
            if let Content::File(entry) = &*content {
                in_place = self.reads.map(Reads::begin_in_place);
                break self.in_place(entry.path.clone()).await.map_err(failed)?;
            }
            wait_for_room(format!("waits for room on its node for the archive of {name}"));
            tokio::time::sleep(ROOM_PAUSE).await;
        };
        let on_wait = |lacks_room: bool, states: String| match lacks_room {
            true => wait_for_room(format!("waits for room for {name}: {states}")),
            false => show(format!("waits for copies of {name}: {states}")),
        };
        let (sum, bytes) = self.store.keep(result, &on_wait).await.map_err(failed)?;
        drop(in_place);
        Ok(StoredFile { name, kind, sum, bytes })
    }

    /// Opens a result where the program has written it.
    async fn in_place(&self, path: PathBuf) -> io::Result<ResultFile> {
        let movable = self.is_own.then(|| self.folder.top().join(&path));
        let folder = self.folder.clone();
        let _reader = self.reads.map(Reads::begin);
        let file = on_own_thread(move || folder.open(&path)).await??;
        Ok(ResultFile { file, movable })
    }

    /// Writes an archive, its metadata, or the copy of a file on a share. Returns false if there is no room for it now, or if the file
    /// needs no copy.
    async fn make(&self, content: Arc<Content>, to: PathBuf) -> io::Result<bool> {
        if self.is_own && matches!(*content, Content::File(_)) {
            return Ok(false);
        }
        let top = self.folder.clone();
        let reader = self.reads.map(Reads::begin).unwrap_or_default();
        read_apart(self.is_own, move |cancel| match write(&top, &content, &to, cancel, &reader) {
            Err(error) if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => {
                let _ = std::fs::remove_file(&to);
                Ok(false)
            }
            written => written,
        })
        .await
    }
}

/// The blocking part of [`ResultStore::make`]. `top` is the job's folder.
fn write(top: &Tree, content: &Content, to: &Path, cancel: &CancelFlag, reader: &Reader) -> io::Result<bool> {
    let above = to.parent().unwrap_or(to);
    std::fs::create_dir_all(above)?;
    match content {
        Content::Archive(folder, entries) => {
            if !has_room(above, entries.iter().map(|entry| entry.bytes + ENTRY_BYTES).sum()) {
                return Ok(false);
            }
            let copy = PacedWriter::new(File::create(to)?, 0);
            archive::pack(folder.clone(), entries, reader.counting(copy), cancel)?;
        }
        Content::Metadata(entries) => metadata::write_list(entries, File::create(to)?)?,
        Content::File(entry) => return copy_here(top, &entry.path, to, cancel, reader),
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    fn collected(folder: &Path, names: &[&str], can_store: bool) -> Collected {
        collect(
            &folder.into(),
            &names.iter().map(ToString::to_string).collect::<Vec<_>>(),
            None,
            can_store,
            false,
            &Reader::default(),
        )
    }

    #[test]
    fn files_are_read_from_below_the_folder_alone() {
        let (outside, folder) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let at = |name: &str| folder.path().join(name);
        fs::write(outside.path().join("secret"), "secret").unwrap();
        fs::create_dir(at("sub")).unwrap();
        fs::write(at("sub/one"), "1").unwrap();
        fs::write(at("two"), "22").unwrap();
        symlink(outside.path().join("secret"), at("link")).unwrap();
        symlink(outside.path(), at("way")).unwrap();
        nix::unistd::mkfifo(&at("pipe"), nix::sys::stat::Mode::S_IRWXU).unwrap();
        let read = collected(folder.path(), &["sub/one", "two"], true).inline;
        assert_eq!((&read["sub/one"][..], &read["two"][..]), (&b"1"[..], &b"22"[..]));
        for (name, why) in [
            ("none", "is not there"),
            ("link", "a link"),
            ("way/secret", "a link"),
            ("w*/secret", "is not there"),
            ("sub", "after all nodes are updated"),
            ("pipe", "no file"),
            ("../secret", "no name"),
        ] {
            let error = collected(folder.path(), &[name], false).error.unwrap();
            assert!(error.contains(why) && error.contains(name), "{name}: {error}");
        }
    }

    #[test]
    fn files_over_one_bound_together_are_stored_and_fail_until_all_nodes_know_that() {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("a"), vec![0; RESULT_FILES_BYTES - 1]).unwrap();
        fs::write(folder.path().join("b"), "1").unwrap();
        fs::write(folder.path().join("c"), "1").unwrap();
        assert_eq!(collected(folder.path(), &["a", "b"], true).inline.len(), 2);
        assert_eq!(collected(folder.path(), &["a", "b", "c"], true).to_store.len(), 3);
        let error = collected(folder.path(), &["a", "b", "c"], false).error.unwrap();
        assert!(error.contains("\"c\"") && error.contains("1048576"), "{error}");
    }

    #[test]
    fn files_beyond_the_number_of_names_go_into_one_archive() {
        let folder = tempfile::tempdir().unwrap();
        (0..STORED_FILES + 5)
            .for_each(|number| fs::write(folder.path().join(format!("{number}.png")), "1").unwrap());
        let Collected { inline, to_store, error, .. } = collected(folder.path(), &["*.png"], true);
        let [(name, Content::Archive(_, others)), (_, Content::Metadata(_))] = &to_store[..] else {
            panic!("no single archive")
        };
        assert_eq!(
            (inline.len(), name.as_str(), others.len(), error),
            (STORED_FILES - 1, TOP_FOLDER, 6, None)
        );
    }
}
