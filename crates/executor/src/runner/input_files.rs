//! Prepares the folder of an attempt whose inputs are stored, or have modes and times. That happens before the program starts, so its
//! time limits do not count it.

use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use file_store::manifest::Unpacker;
use file_store::{CancelFlag, FileStore, Tree, archive, metadata};
use protocol::stored_file::{TOP_FOLDER, is_within};
use protocol::{FileKind, FileLack, FileSum, JobExtensions, StoredFile};
use system::folders;

use super::Runner;
use super::output_files::ExpectedFiles;
use super::run_error::{NeededFile, NotStarted, RunError};
use super::step_outputs::{self, MatchedInputs};
use super::store::Store;
use crate::os::shortage::{has_room, lacking};
use crate::output::OutputCapture;
use crate::plan::Inputs;
use crate::plan::control::{STDIN, WORK};
use crate::supervisor::start::write_inputs;

/// A folder that is removed when this is dropped.
pub(crate) struct PreparedFolder(pub(crate) PathBuf);

impl PreparedFolder {
    /// Returns the folder without removing it.
    pub(crate) fn keep(self) -> PathBuf {
        std::mem::take(&mut std::mem::ManuallyDrop::new(self).0)
    }
}

impl Drop for PreparedFolder {
    fn drop(&mut self) {
        let folder = std::mem::take(&mut self.0);
        // What cannot be removed is left for the next run of the node.
        drop(tokio::task::spawn_blocking(move || folders::remove(&folder)));
    }
}

/// Whether the job's folder needs more than a supervisor writes into it.
pub(crate) fn needs_preparation(job: &JobExtensions) -> bool {
    let creates_folders = job.create_folders && job.workdir.is_none();
    creates_folders || !job.stored_files.is_empty() || !job.file_metadata.is_empty()
}

/// Fills a new folder with private copies of the inputs, and notes in `files` what it has.
pub(super) async fn prepare(
    runner: &Runner,
    store: Option<&Store>,
    job: &JobExtensions,
    inputs: &mut Inputs,
    files: &mut ExpectedFiles,
    capture: &OutputCapture,
) -> Result<PreparedFolder, RunError> {
    let folder = runner.new_folder("inputs");
    let failed = |error: io::Error| match lacking(&error) {
        Some(what) => RunError::lacks(what),
        None => RunError::invalid(format!("its inputs cannot be written: {error}")),
    };
    let (work, inline, executables) =
        (folder.0.join(WORK), std::mem::take(&mut inputs.files), job.executables.clone());
    let begin = move |_: &CancelFlag| {
        DirBuilder::new().recursive(true).mode(0o700).create(&work)?;
        write_inputs(&work, &inline, &executables)
    };
    CancelFlag::run(begin).await.map_err(failed)?;
    let store = || store.ok_or_else(|| RunError::invalid("this node has no file store".into()));
    if !job.stored_files.is_empty() {
        add_stored(store()?, &folder, job, capture).await?;
    }
    let (work, named) = (folder.0.join(WORK), job.file_metadata.clone());
    let finish = move |_: &CancelFlag| {
        // The job's folder itself stays private.
        for (name, wanted) in named.into_iter().filter(|(name, _)| name != TOP_FOLDER) {
            metadata::apply(&work, &Tree::guarded(work.clone()).entry(name.into())?, wanted)?;
        }
        Ok(work)
    };
    let work = CancelFlag::run(finish).await.map_err(failed)?;
    // Last, because they replace inputs of the same name.
    if let Some(manifest) = job.stored_files.iter().find(|file| file.kind == FileKind::Manifest) {
        capture.show(Some((0, format!("fetching {}", manifest.shown_name()))));
        add_results(store()?, &work, job, manifest).await?;
        capture.show(None);
    }
    if job.step.is_some() {
        let (work, outputs, creates_folders) =
            (Tree::guarded(work.clone()), job.outputs.clone(), job.create_folders);
        let look = move |_: &CancelFlag| {
            let matched = MatchedInputs::find(&work, &outputs);
            if creates_folders {
                step_outputs::create_folders(&work, &outputs)?;
            }
            Ok(matched)
        };
        files.matched_inputs = CancelFlag::run(look).await.map_err(failed)?;
    }
    let list = move |_: &CancelFlag| {
        Ok(fs::read_dir(&work)?.flatten().filter_map(|entry| entry.file_name().into_string().ok()).collect())
    };
    files.given = CancelFlag::run(list).await.map_err(failed)?;
    files.prepared = Some(std::time::SystemTime::now());
    inputs.prepared = Some(folder.0.clone());
    Ok(folder)
}

/// The node cannot get `content`, which is or belongs to this input of a job.
pub(super) fn lacks(job: &JobExtensions, file: &StoredFile, content: FileSum, lack: FileLack) -> RunError {
    let folder_bytes =
        job.stored_files.iter().map(|file| file.bytes).fold(results_bytes(job), u64::saturating_add);
    let name = file.shown_name().to_string();
    RunError::NotStarted(NotStarted::File(NeededFile { sum: file.sum, content, name, lack, folder_bytes }))
}

fn unwritten(job: &JobExtensions, file: &StoredFile, error: &io::Error) -> RunError {
    match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => lacks(job, file, file.sum, FileLack::NoRoom),
        _ => RunError::invalid(format!("its input {:?} cannot be written: {error}", file.shown_name())),
    }
}

fn results_bytes(job: &JobExtensions) -> u64 {
    job.sections.iter().map(|section| section.files_bytes).sum()
}

/// Adds the results of other jobs.
async fn add_results(
    store: &Store,
    work: &Path,
    job: &JobExtensions,
    manifest: &StoredFile,
) -> Result<(), RunError> {
    if !has_room(work, results_bytes(job)) {
        return Err(lacks(job, manifest, manifest.sum, FileLack::NoRoom));
    }
    let obtain =
        |sum| async move { store.obtain(sum, |_| {}).await.map_err(|lack| lacks(job, manifest, sum, lack)) };
    let (mut unpacker, mut stored) =
        (Unpacker::new(obtain(manifest.sum).await?, job.sections.clone(), work.into()), None);
    loop {
        let advance = move |cancel: &CancelFlag| {
            Ok(unpacker.advance(stored.as_ref(), cancel)?.map(|sum| (unpacker, sum)))
        };
        match CancelFlag::run(advance).await.map_err(|error| unwritten(job, manifest, &error))? {
            Some((rest, sum)) => (unpacker, stored) = (rest, Some((sum, obtain(sum).await?))),
            None => return Ok(()),
        }
    }
}

async fn add_stored(
    store: &Store,
    folder: &PreparedFolder,
    job: &JobExtensions,
    capture: &OutputCapture,
) -> Result<(), RunError> {
    let (top, work) = (folder.0.clone(), folder.0.join(WORK));
    // Archives come after files, so that nothing is written through a link in one of them. Times are set when all is written.
    let mut inputs: Vec<&StoredFile> =
        job.stored_files.iter().filter(|file| file.kind != FileKind::Manifest).collect();
    let layer = |name: &str| job.overlays.iter().position(|overlay| overlay == name);
    inputs.sort_by_cached_key(|file| {
        (
            file.kind == FileKind::Metadata,
            file.kind == FileKind::Archive,
            layer(&file.name),
            std::cmp::Reverse(file.bytes),
        )
    });
    for file in inputs {
        let show = |bytes: u64| {
            capture.show(Some((
                0,
                format!("fetching {} ({} %)", file.shown_name(), bytes * 100 / file.bytes.max(1)),
            )))
        };
        let content = store.obtain(file.sum, show).await.map_err(|lack| lacks(job, file, file.sum, lack))?;
        if !has_room(&top, file.bytes) {
            return Err(lacks(job, file, file.sum, FileLack::NoRoom));
        }
        capture.show(Some((0, format!("copying {}", file.shown_name()))));
        let (folder, name) = (work.clone(), file.name.clone());
        match file.kind {
            FileKind::Archive => {
                // A retry may have replaced parts of the folder.
                let newer = job.overlays.iter().skip(layer(&name).map_or(0, |own| own + 1));
                let parts: Vec<String> = newer.filter(|part| is_within(part, &name)).cloned().collect();
                CancelFlag::run(move |cancel| archive::unpack(content, &folder, &name, &parts, cancel)).await
            }
            FileKind::Metadata => {
                CancelFlag::run(move |cancel| {
                    // An archive may have put a link there.
                    Tree::guarded(folder.clone()).read_dir(Path::new(&name))?;
                    metadata::apply_list(&folder.join(name), content, cancel)
                })
                .await
            }
            FileKind::Stdin => FileStore::private_copy(content, top.join(STDIN), false).await,
            kind => FileStore::private_copy(content, folder.join(name), kind == FileKind::Executable).await,
        }
        .map_err(|error| unwritten(job, file, &error))?;
    }
    capture.show(None);
    Ok(())
}
