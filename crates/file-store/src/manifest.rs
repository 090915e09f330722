//! Writes the manifest of inputs from other jobs ([`protocol::inputs`]), and makes its entries in a job's folder.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, BufWriter, ErrorKind, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{OpenOptionsExt as _, symlink};
use std::path::{Component, Path, PathBuf};

use bytes::Bytes;
use protocol::inputs::{Content, ManifestEntry, Section};
use protocol::limits::{FILE_PIECE_BYTES, MESSAGE_BYTES};
use protocol::{FileMetadata, FileSum, JobId, codec};

use crate::archive::Entry;
use crate::content::CancelFlag;
use crate::listing::{Listing, ResolveError};
use crate::metadata;
use crate::pacing::{self, FolderWriteback, PacedWriter};
use crate::store::FileStore;

/// A manifest that is being written.
#[derive(Debug)]
pub struct ManifestWriter {
    out: BufWriter<PacedWriter>,
    bytes: u64,
}

impl FileStore {
    /// Begins a manifest, in a file without a name.
    ///
    /// # Errors
    /// Those of the file system.
    pub fn new_manifest(&self) -> io::Result<ManifestWriter> {
        self.0.folder.create()?;
        tempfile::tempfile_in(&self.0.folder.settings.folder).map(ManifestWriter::new)
    }
}

impl ManifestWriter {
    fn new(file: File) -> Self {
        Self { out: BufWriter::with_capacity(FILE_PIECE_BYTES, PacedWriter::new(file, 0)), bytes: 0 }
    }

    /// Adds a section. `inline` gives a file that is part of the result of a job.
    ///
    /// # Errors
    /// Those of `inline` and of writing.
    pub fn add(
        &mut self,
        files: &Listing,
        mut inline: impl FnMut(JobId, &str) -> Result<Bytes, ResolveError>,
    ) -> Result<Section, ResolveError> {
        let mut section = Section { offset: self.bytes, entries: files.entries() as u64, files_bytes: 0 };
        let mut entries: Vec<_> = files.0.iter().collect();
        // Folders first. Then job by job, so that each result is read once.
        entries.sort_by_key(|(_, listed)| (listed.content != Content::Folder).then_some(listed.job));
        for (path, listed) in entries {
            let mut content = listed.content.clone();
            match &mut content {
                Content::Inline(bytes) => {
                    *bytes = inline(listed.job, &path.to_string_lossy())?;
                    section.files_bytes += bytes.len() as u64;
                }
                Content::Stored { bytes, .. } => section.files_bytes += *bytes,
                Content::Folder | Content::Link(_) => {}
            }
            let path = path.as_os_str().as_bytes().to_vec();
            let entry = codec::encode(&ManifestEntry {
                path,
                content,
                is_executable: listed.is_executable,
                metadata: listed.metadata,
            });
            self.out.write_all(&(entry.len() as u32).to_be_bytes())?;
            self.out.write_all(&entry)?;
            self.bytes += 4 + entry.len() as u64;
        }
        Ok(section)
    }

    /// Returns the file.
    ///
    /// # Errors
    /// Those of writing.
    pub fn finish(self) -> io::Result<File> {
        self.out.into_inner()?.file().try_clone()
    }
}

/// Makes the entries of some sections in a folder. They replace what is there, and nothing is written through a link.
#[derive(Debug)]
pub struct Unpacker {
    manifest: BufReader<File>,
    sections: Vec<Section>,
    /// The rest of the current section.
    entries: u64,
    /// The entry that waits for its stored file.
    waiting: Option<ManifestEntry>,
    top: PathBuf,
    /// Known to be folders. They get their modes last, because one that is read-only could not be filled.
    folders: BTreeMap<PathBuf, Option<FileMetadata>>,
    writeback: FolderWriteback,
}

impl Unpacker {
    /// Begins with the folder `top`, which exists.
    #[must_use]
    pub fn new(manifest: File, sections: Vec<Section>, top: PathBuf) -> Self {
        let (manifest, folders) = (BufReader::new(manifest), BTreeMap::from([(PathBuf::new(), None)]));
        Self {
            manifest,
            sections,
            entries: 0,
            waiting: None,
            top,
            folders,
            writeback: FolderWriteback::default(),
        }
    }

    /// Goes on until it needs a stored file other than `stored`, and returns its sum. `None`: all is done.
    ///
    /// # Errors
    /// The manifest is damaged, or the folder cannot be written.
    pub fn advance(
        &mut self,
        stored: Option<&(FileSum, File)>,
        cancel: &CancelFlag,
    ) -> io::Result<Option<FileSum>> {
        while let Some(entry) = self.next_entry()? {
            cancel.check()?;
            if let Content::Stored { sum, .. } = entry.content
                && stored.is_none_or(|(open, _)| *open != sum)
            {
                self.waiting = Some(entry);
                return Ok(Some(sum));
            }
            let path = Path::new(OsStr::from_bytes(&entry.path));
            self.make(path, &entry, stored.map(|(_, file)| file), cancel)
                .map_err(crate::archive::at(path))?;
        }
        self.folders.iter().rev().try_for_each(|(path, wanted)| self.set_metadata(path, *wanted))?;
        Ok(None)
    }

    fn next_entry(&mut self) -> io::Result<Option<ManifestEntry>> {
        if self.waiting.is_some() {
            return Ok(self.waiting.take());
        }
        while self.entries == 0 {
            let Some(section) = self.sections.pop() else { return Ok(None) };
            self.manifest.seek(SeekFrom::Start(section.offset))?;
            self.entries = section.entries;
        }
        self.entries -= 1;
        let mut length = [0; 4];
        self.manifest.read_exact(&mut length)?;
        let mut entry = vec![0; MESSAGE_BYTES.min(u32::from_be_bytes(length) as usize)];
        self.manifest.read_exact(&mut entry)?;
        codec::decode(&entry).map(Some).map_err(|_| damaged())
    }

    fn make(
        &mut self,
        path: &Path,
        entry: &ManifestEntry,
        stored: Option<&File>,
        cancel: &CancelFlag,
    ) -> io::Result<()> {
        let (to, is_folder) = (self.top.join(path), entry.content == Content::Folder);
        let is_inside = path.components().all(|part| matches!(part, Component::Normal(_)))
            && path.parent().is_some_and(|above| self.folders.contains_key(above));
        if !is_inside || (!is_folder && self.folders.contains_key(path)) {
            return Err(damaged());
        }
        match fs::symlink_metadata(&to) {
            Ok(found) if !found.is_dir() => fs::remove_file(&to)?,
            Ok(_) if !is_folder => system::folders::remove(&to)?,
            _ => {}
        }
        let mode = if entry.is_executable { 0o700 } else { 0o600 };
        let create = || OpenOptions::new().write(true).create_new(true).mode(mode).open(&to);
        match &entry.content {
            Content::Folder => {
                let known = self.folders.entry(path.into()).or_default();
                *known = known.or(entry.metadata);
                return fs::create_dir_all(&to);
            }
            Content::Link(target) => symlink(OsStr::from_bytes(target), &to)?,
            Content::Inline(bytes) => self.copy(&bytes[..], bytes.len() as u64, create()?)?,
            Content::Stored { offset: 0, .. } => {
                let mut from = stored.ok_or_else(damaged)?;
                from.rewind()?;
                pacing::copy(from, &create()?, cancel)?;
            }
            Content::Stored { offset, bytes, .. } => {
                let mut from = stored.ok_or_else(damaged)?;
                from.seek(SeekFrom::Start(*offset))?;
                self.copy(from, *bytes, create()?)?;
            }
        }
        self.set_metadata(path, entry.metadata)
    }

    fn copy(&mut self, from: impl io::Read, bytes: u64, mut to: File) -> io::Result<()> {
        if io::copy(&mut from.take(bytes), &mut to)? != bytes {
            return Err(damaged());
        }
        self.writeback.on_written(bytes, || Some(to))
    }

    fn set_metadata(&self, path: &Path, wanted: Option<FileMetadata>) -> io::Result<()> {
        wanted
            .map_or(Ok(()), |wanted| metadata::apply(&self.top, &Entry::of(&self.top, path.into())?, wanted))
    }
}

fn damaged() -> io::Error {
    io::Error::new(ErrorKind::InvalidData, "the manifest or an archive is damaged")
}

#[cfg(test)]
mod tests {
    use protocol::Outcome;

    use super::*;

    /// The folder `d`, and the file `d/f` with the content `x`.
    const MANIFEST: &[u8] = b"\0\0\0\x05\x01d\0\0\0\0\0\0\x09\x03d/f\x02\x01x\0\0";

    fn unpack(manifest: &[u8], entries: u64, top: &Path) -> io::Result<Option<FileSum>> {
        let mut file = tempfile::tempfile()?;
        file.write_all(manifest)?;
        Unpacker::new(file, vec![Section { offset: 0, entries, files_bytes: 1 }], top.into())
            .advance(None, &CancelFlag::default())
    }

    #[test]
    fn a_manifest_keeps_its_bytes() {
        let (mut listing, file) = (Listing::default(), tempfile::NamedTempFile::new().unwrap());
        let result = Outcome { files: [("d/f".into(), "x".into())].into(), ..Outcome::success(Bytes::new()) };
        listing.add_result(JobId(1), &result, |_| Ok(io::empty())).unwrap();
        let mut writer = ManifestWriter::new(file.reopen().unwrap());
        writer.add(&listing, |_, name| Ok(result.files[name].clone())).unwrap();
        writer.finish().unwrap();
        assert_eq!(fs::read(file.path()).unwrap(), MANIFEST);
    }

    #[test]
    fn nothing_is_written_through_a_link_among_the_other_inputs() {
        let (top, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        symlink(outside.path(), top.path().join("d")).unwrap();
        assert!(unpack(&MANIFEST[9..], 1, top.path()).is_err(), "a file without its folder");
        assert_eq!(unpack(MANIFEST, 2, top.path()).unwrap(), None);
        assert_eq!(fs::read(top.path().join("d/f")).unwrap(), b"x");
        assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 0);
    }
}
