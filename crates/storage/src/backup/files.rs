//! The stored files of a backup when it is read. Their content is in the backup itself, or in a folder beside it that several backups
//! share.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use file_store::Hasher;
use protocol::FileSum;
use protocol::limits::FILE_PIECE_BYTES;

const DRAFT: &str = "restoring.part";

/// A line for each file.
pub(super) fn names(files: &[(FileSum, u64)]) -> String {
    files.iter().map(|(sum, bytes)| format!("{} {bytes}\n", sum.digits())).collect()
}

pub(super) fn read_names(text: &[u8]) -> Option<Vec<(FileSum, u64)>> {
    let read =
        |line: &str| line.split_once(' ').and_then(|(sum, bytes)| sum.parse().ok().zip(bytes.parse().ok()));
    str::from_utf8(text).ok()?.lines().map(read).collect()
}

/// Checks the content of files, and writes it to the store of a new data folder. Unless that is kept, it is removed again.
pub(super) struct FileRestore {
    /// `None` if nothing is written.
    folder: Option<PathBuf>,
    current: Option<(FileSum, Hasher, Option<File>)>,
    whole: BTreeSet<FileSum>,
    made: Vec<PathBuf>,
}

impl FileRestore {
    pub(super) fn new(folder: Option<PathBuf>) -> Self {
        Self { folder, current: None, whole: BTreeSet::new(), made: Vec::new() }
    }

    /// Takes the next piece of a file.
    pub(super) fn add(&mut self, sum: FileSum, piece: &[u8]) -> io::Result<()> {
        if self.current.as_ref().is_none_or(|(current, ..)| *current != sum) {
            self.end_file()?;
            let create = |folder: &PathBuf| {
                DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
                File::create(folder.join(DRAFT))
            };
            self.current = Some((sum, Hasher::default(), self.folder.as_ref().map(create).transpose()?));
        }
        let Some((_, hasher, draft)) = &mut self.current else { return Ok(()) };
        hasher.update(piece);
        draft.as_mut().map_or(Ok(()), |draft| draft.write_all(piece))
    }

    /// A file with another sum counts as missing: its node was lost while it was read, or its copy was damaged.
    fn end_file(&mut self) -> io::Result<()> {
        let Some((sum, _, draft)) = self.current.take().filter(|(sum, hasher, _)| hasher.sum() == *sum)
        else {
            return Ok(());
        };
        if let Some((folder, draft)) = self.folder.as_ref().zip(draft) {
            let path = folder.join(sum.digits());
            self.made.extend((!path.exists()).then(|| path.clone()));
            draft.sync_data()?;
            fs::rename(folder.join(DRAFT), path)?;
        }
        self.whole.insert(sum);
        Ok(())
    }

    /// Takes what the backup itself lacks from the folder `beside`. Returns the number of files that are still missing.
    pub(super) fn complete(
        &mut self,
        named: &BTreeMap<FileSum, u64>,
        beside: Option<&Path>,
    ) -> io::Result<u64> {
        self.end_file()?;
        let (mut missing, mut piece) = (0, vec![0; FILE_PIECE_BYTES]);
        for sum in named.keys() {
            let path = beside.filter(|_| !self.whole.contains(sum)).map(|folder| folder.join(sum.digits()));
            if let Some(mut file) = path.filter(|path| path.exists()).map(File::open).transpose()? {
                self.add(*sum, &[])?;
                while let count @ 1.. = file.read(&mut piece)? {
                    self.add(*sum, &piece[..count])?;
                }
                self.end_file()?;
            }
            missing += u64::from(!self.whole.contains(sum));
        }
        if let Some(folder) = self.folder.as_ref().filter(|_| !self.whole.is_empty()) {
            File::open(folder)?.sync_all()?;
        }
        Ok(missing)
    }

    /// The restore has succeeded.
    pub(super) fn keep(mut self) {
        self.made.clear();
    }
}

impl Drop for FileRestore {
    fn drop(&mut self) {
        // The error that ended the restore is the one to report. The folder goes only if it is empty.
        let draft = self.folder.as_ref().map(|folder| folder.join(DRAFT));
        self.made.iter().chain(&draft).for_each(|path| drop(fs::remove_file(path)));
        self.folder.iter().for_each(|folder| drop(fs::remove_dir(folder)));
    }
}
