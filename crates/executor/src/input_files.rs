//! Prepares the folder of an attempt with stored inputs. That happens before the program starts, so its time limits do not count it.

use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use file_store::{CancelFlag, FileStore, archive};
use protocol::limits::DISK_LOW_BYTES;
use protocol::{FileKind, FileLack, StoredFile};
use system::{folders, free_space};

use crate::control::{STDIN, WORK};
use crate::lacks::NeededFile;
use crate::output::OutputCapture;
use crate::program::ProgramSpec;
use crate::supervisor::start::write_inputs;

/// Why a folder could not be prepared.
pub(super) enum InputError {
    /// Another node, or this one later, may be able to.
    Lacks(NeededFile),
    /// The fault of the job. The text is its error.
    Invalid(String),
}

/// A folder that is removed when this is dropped.
pub(super) struct PreparedFolder(pub(super) PathBuf);

impl Drop for PreparedFolder {
    fn drop(&mut self) {
        let folder = std::mem::take(&mut self.0);
        // What cannot be removed is left for the next run of the node.
        drop(tokio::task::spawn_blocking(move || folders::remove(&folder)));
    }
}

/// Whether so many bytes can be written below `folder` without making its disk count as nearly full.
pub(super) fn has_room(folder: &Path, bytes: u64) -> bool {
    free_space(folder).is_none_or(|space| {
        space.free_bytes >= bytes.saturating_add(DISK_LOW_BYTES.min(space.total_bytes / 10))
    })
}

/// Fills `folder` with private copies of the inputs, and lets the program start there.
pub(super) async fn prepare(
    store: &FileStore,
    folder: &PreparedFolder,
    inputs: &[StoredFile],
    program: &mut ProgramSpec,
    capture: &OutputCapture,
) -> Result<(), InputError> {
    let (top, work) = (folder.0.clone(), folder.0.join(WORK));
    let folder_bytes = inputs.iter().map(|file| file.bytes).fold(0, u64::saturating_add);
    let lacks = |file: &StoredFile, lack| {
        InputError::Lacks(NeededFile {
            sum: file.sum,
            name: file.shown_name().to_string(),
            lack,
            folder_bytes,
        })
    };
    let failed = |file: &StoredFile, error: io::Error| match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => lacks(file, FileLack::NoRoom),
        _ => InputError::Invalid(format!("its input {:?} cannot be written: {error}", file.shown_name())),
    };
    // Archives come last, so that nothing is written through a link in one of them.
    let mut inputs: Vec<&StoredFile> = inputs.iter().collect();
    inputs.sort_by_key(|file| (file.kind == FileKind::Archive, std::cmp::Reverse(file.bytes)));
    let Some(first) = inputs.first().copied() else { return Ok(()) };
    let (own, inline, executables) =
        (work.clone(), std::mem::take(&mut program.request.files), program.options.executables.clone());
    let begin = move |_: &CancelFlag| {
        DirBuilder::new().recursive(true).mode(0o700).create(&own)?;
        write_inputs(&own, &inline, &executables)
    };
    CancelFlag::run(begin).await.map_err(|error| failed(first, error))?;
    for file in inputs {
        let show = |bytes: u64| {
            capture.show(Some((
                0,
                format!("fetching {} ({} %)", file.shown_name(), bytes * 100 / file.bytes.max(1)),
            )))
        };
        let content = store.obtain(file.sum, show).await.map_err(|lack| lacks(file, lack))?;
        if !has_room(&top, file.bytes) {
            return Err(lacks(file, FileLack::NoRoom));
        }
        capture.show(Some((0, format!("copying {}", file.shown_name()))));
        let (folder, name) = (work.clone(), file.name.clone());
        match file.kind {
            FileKind::Archive => {
                CancelFlag::run(move |cancel| archive::unpack(content, &folder, &name, cancel)).await
            }
            FileKind::Stdin => FileStore::private_copy(content, top.join(STDIN), false).await,
            kind => FileStore::private_copy(content, folder.join(name), kind == FileKind::Executable).await,
        }
        .map_err(|error| failed(file, error))?;
    }
    capture.show(None);
    let names = fs::read_dir(&work).into_iter().flatten().flatten();
    program.given = names.filter_map(|entry| entry.file_name().into_string().ok()).collect();
    program.options.prepared = Some(top);
    Ok(())
}
