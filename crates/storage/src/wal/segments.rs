//! The log files, called segments. The package `consensus` decides which bytes go where. This module writes and syncs them.
//!
//! A segment has its full length before its first use. It is prepared as a spare file ([`SegmentPool`]) and gets its number
//! only after its first batch is synced, so a numbered segment always begins with complete data. A segment whose entries are
//! all in a snapshot becomes a spare file again.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use consensus::{FileWrite, FreedSegment};
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};

use crate::data_dir::{BootRecord, write_boot_record};
use crate::error::DiskError;
use crate::small_files::sync_folder;
use crate::wal::segment_pool::{self, SegmentPool};

/// After a batch larger than this, no zeros are written until the writer thread is idle. During large batches, writing zeros
/// costs the disk more than the metadata updates that they save.
const SMALL_BATCH_BYTES: usize = 64 << 10;

const SUFFIX: &str = ".seg";

/// Directory of the log.
pub(crate) fn folder(data: &Path) -> PathBuf {
    data.join("log")
}

/// Path of the segment with this number.
pub(crate) fn path(data: &Path, number: u64) -> PathBuf {
    folder(data).join(format!("{number:010}{SUFFIX}"))
}

/// Removes spare files that an earlier run left.
pub(crate) fn tidy(data: &Path) -> Result<(), DiskError> {
    segment_pool::tidy(&folder(data))
}

/// Reads all segments in order, from the disk itself and not from the page cache.
pub(crate) fn read(data: &Path) -> Result<Vec<(u64, Vec<u8>)>, DiskError> {
    let log = folder(data);
    let mut numbers = Vec::new();
    for entry in fs::read_dir(&log).map_err(DiskError::system("listing the folder", &log))? {
        let name = entry.map_err(DiskError::system("listing the folder", &log))?.file_name();
        let Some(stem) = name.to_str().and_then(|name| name.strip_suffix(SUFFIX)) else { continue };
        match stem.parse() {
            Ok(number) if path(data, number).file_name() == Some(name.as_os_str()) => numbers.push(number),
            _ => {
                return Err(DiskError::damaged(&log.join(&name), 0, "the name of a log segment is a number"));
            }
        }
    }
    numbers.sort_unstable();
    numbers.into_iter().map(|number| Ok((number, read_one(&path(data, number))?))).collect()
}

/// The page cache may hold data of an earlier process that is not durable yet. After a failed sync it may hold data that never
/// reached the disk. So the file is synced, then dropped from the cache, then read.
fn read_one(path: &Path) -> Result<Vec<u8>, DiskError> {
    let file =
        File::options().read(true).write(true).open(path).map_err(DiskError::system("opening", path))?;
    file.sync_data().map_err(DiskError::system("syncing", path))?;
    posix_fadvise(file.as_fd(), 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED)
        .map_err(|errno| DiskError::system("uncaching", path)(errno.into()))?;
    let bytes = file.metadata().map_err(DiskError::system("measuring", path))?.len();
    let mut content = vec![0; usize::try_from(bytes).unwrap_or(usize::MAX)];
    file.read_exact_at(&mut content, 0).map_err(DiskError::system("reading", path))?;
    Ok(content)
}

/// The segments that are written to, and the pool of spare files.
#[derive(Debug)]
pub(crate) struct SegmentFiles {
    data: PathBuf,
    boot_record: BootRecord,
    open: Option<OpenSegment>,
    pool: SegmentPool,
    /// Segments that are no longer needed but still have their numbered files, lowest number first.
    freed: VecDeque<FreedSegment>,
    syncs: u64,
    /// Size of the last batch.
    last_bytes: usize,
}

#[derive(Debug)]
struct OpenSegment {
    number: u64,
    file: File,
    /// Still named `spare`.
    unnamed: bool,
    dirty: bool,
}

impl SegmentFiles {
    pub(crate) fn new(data: &Path, boot_record: BootRecord) -> Self {
        Self {
            data: data.to_owned(),
            boot_record,
            open: None,
            pool: SegmentPool::new(folder(data)),
            freed: VecDeque::new(),
            syncs: 0,
            last_bytes: 0,
        }
    }

    /// Number of syncs for batches. Those for preparing spare files are not counted.
    pub(super) fn syncs(&self) -> u64 {
        self.syncs
    }

    /// Writes one batch. Durable on return. After an error, this value must not be used again.
    pub(crate) fn write(&mut self, file_writes: &[FileWrite]) -> Result<(), DiskError> {
        self.last_bytes = file_writes.iter().map(|file_write| file_write.bytes.len()).sum();
        for file_write in file_writes {
            self.open_for(file_write)?;
            let Some(open) = &mut self.open else { unreachable!("a segment was opened above") };
            open.dirty = true;
            open.file.write_all_at(&file_write.bytes, file_write.offset).map_err(|source| {
                DiskError::Unwritten {
                    path: path(&self.data, file_write.segment),
                    offset: file_write.offset,
                    source,
                }
            })?;
        }
        self.sync()
    }

    /// Opens the segment that a piece belongs to. First syncs the previous segment, so that after a crash a later segment never
    /// exists without the data of an earlier one.
    fn open_for(&mut self, file_write: &FileWrite) -> Result<(), DiskError> {
        if file_write.create.is_none()
            && self.open.as_ref().is_some_and(|open| open.number == file_write.segment)
        {
            return Ok(());
        }
        self.sync()?;
        self.open = None;
        let file = match file_write.create {
            Some(bytes) => self.pool.take(bytes, self.last_bytes > SMALL_BATCH_BYTES)?.file,
            None => {
                let path = path(&self.data, file_write.segment);
                File::options()
                    .read(true)
                    .write(true)
                    .open(&path)
                    .map_err(DiskError::system("opening", &path))?
            }
        };
        let unnamed = file_write.create.is_some();
        self.open = Some(OpenSegment { number: file_write.segment, file, unnamed, dirty: false });
        Ok(())
    }

    fn sync(&mut self) -> Result<(), DiskError> {
        let Some(open) = self.open.as_mut().filter(|open| open.dirty) else { return Ok(()) };
        let path = path(&self.data, open.number);
        let began = std::time::Instant::now();
        open.file.sync_data().map_err(DiskError::system("syncing", &path))?;
        super::LOG_SYNCS.observe(began.elapsed());
        file_store::on_log_synced();
        self.syncs += 1;
        open.dirty = false;
        if open.unnamed {
            fs::rename(segment_pool::path(&folder(&self.data)), &path)
                .map_err(DiskError::system("naming", &path))?;
            sync_folder(&folder(&self.data))?;
            open.unnamed = false;
            self.boot_record.segment = self.boot_record.segment.max(open.number);
            write_boot_record(&self.data, self.boot_record)?;
        }
        Ok(())
    }

    /// Does one step of preparing a spare segment, for idle moments. Returns false when nothing is left to do. An error
    /// concerns only the spare segment.
    pub(super) fn prepare(&mut self) -> Result<bool, DiskError> {
        self.pool.prepare(self.last_bytes <= SMALL_BATCH_BYTES)
    }

    /// The pool of spare segments.
    pub(super) fn pool(&self) -> &SegmentPool {
        &self.pool
    }

    /// The pool of spare segments, for changes.
    pub(super) fn pool_mut(&mut self) -> &mut SegmentPool {
        &mut self.pool
    }

    /// Turns the files of segments whose entries are all in snapshots into spare files, or deletes them. Expects the lowest
    /// number first. An error only means that the files still take disk space.
    pub(super) fn recycle(&mut self, freed: &[FreedSegment]) -> Result<(), DiskError> {
        // Segments left by an earlier error go first. Otherwise the numbering would have a gap.
        self.freed.extend(freed);
        let Some(newest) = self.freed.back() else { return Ok(()) };
        // The boot record allows the segments to be missing before any of them goes. After a crash half-way, the rest is found
        // at the next start without a gap, and goes with the next snapshot.
        let boot_record = BootRecord { first: newest.segment + 1, ..self.boot_record };
        write_boot_record(&self.data, boot_record)?;
        self.boot_record = boot_record;
        let pool_length = self.pool.resize()?;
        while let Some(FreedSegment { segment, may_stay }) = self.freed.front().copied() {
            let path = path(&self.data, segment);
            if !self.pool.add(&path, may_stay, pool_length)? {
                fs::remove_file(&path).map_err(DiskError::system("removing", &path))?;
            }
            self.freed.pop_front();
        }
        sync_folder(&folder(&self.data))
    }
}
