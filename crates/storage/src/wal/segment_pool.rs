//! The pool of spare files for new log segments.
//!
//! ```text
//!   unneeded segment ──add──▶ pool ───▶ next ──first batch synced──▶ segment
//!   new file ─────────────────▲──────────▲
//!                   filled with zeros in idle moments
//! ```
//!
//! The pool holds files for later segments, and `next` is the file of the next one.
//!
//! A disk takes a batch faster where the file was written before, because the sync then has no metadata to write. So segments
//! that a snapshot made unneeded are reused, with their old bytes where `consensus` allows that. New files are filled with
//! zeros, ahead of time while batches are small. During a burst of large batches, writing zeros would take up half of the
//! disk's capacity. The files that the burst lacked are prepared after it, for the next one.

use std::fs::{self, File};
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use consensus::limits::SEGMENT_BYTES;
use nix::fcntl::{FallocateFlags, fallocate, posix_fallocate};
use system::free_space;

use crate::error::DiskError;

const SPARE: &str = "spare";
const POOLED_SUFFIX: &str = ".old";
/// Maximum number of files in the pool,
const POOL_FILES: usize = 4;
/// and the maximum if at least [`AMPLE_BYTES`] are free: half of the size to which long jobs may let the log grow.
const POOL_FILES_AMPLE: usize = 32;
const AMPLE_BYTES: u64 = 8 << 30;
/// Zeros written at a time: few, so that a write arriving meanwhile is not delayed much.
const ZEROS_BYTES: u64 = 1 << 20;

/// The next segment's file and further files kept for reuse.
#[derive(Debug)]
pub(super) struct SegmentPool {
    /// Directory of the log.
    log: PathBuf,
    next: Option<PooledSegment>,
    pool: Vec<RetiredSegment>,
    /// Number of new files put into the pool. Makes their names unique.
    made: u64,
    /// Number of further files that the last burst could have used.
    lacking: usize,
}

/// The file for the next segment. It is named `spare` until its first batch is synced.
#[derive(Debug)]
pub(super) struct PooledSegment {
    pub(super) file: File,
    bytes: u64,
    /// All blocks before this offset have been written at least once.
    written: u64,
}

#[derive(Debug)]
struct RetiredSegment {
    path: PathBuf,
    /// Whether the file may become a segment without being zeroed.
    may_stay: bool,
}

/// Removes the spare files that an earlier process left.
pub(super) fn tidy(log: &Path) -> Result<(), DiskError> {
    let mut needless = vec![path(log)];
    for entry in fs::read_dir(log).map_err(DiskError::system("listing the folder", log))? {
        let name = entry.map_err(DiskError::system("listing the folder", log))?.file_name();
        if name.to_str().is_some_and(|name| name.ends_with(POOLED_SUFFIX)) {
            needless.push(log.join(&name));
        }
    }
    for path in needless.iter().filter(|path| path.exists()) {
        fs::remove_file(path).map_err(DiskError::system("removing", path))?;
    }
    Ok(())
}

/// Path of the next segment's file before it gets its number.
pub(super) fn path(log: &Path) -> PathBuf {
    log.join(SPARE)
}

impl SegmentPool {
    pub(super) fn new(log: PathBuf) -> Self {
        Self { log, next: None, pool: Vec::new(), made: 0, lacking: 0 }
    }

    /// Returns the file for the next segment, with the given length. `in_burst`: large batches will be written to it.
    pub(super) fn take(&mut self, bytes: u64, in_burst: bool) -> Result<PooledSegment, DiskError> {
        // A batch larger than a segment gets a segment of its own size. Spare files do not fit it, and are kept for later.
        if bytes != SEGMENT_BYTES {
            self.keep_next()?;
            return self.create(bytes);
        }
        let spare = match self.next.take() {
            Some(spare) => spare,
            None => self.make()?,
        };
        if in_burst && !spare.is_whole() {
            self.lacking = (self.lacking + 1).min(POOL_FILES_AMPLE);
        }
        Ok(spare)
    }

    /// Does one step of preparing the next segment. Returns false when nothing is left to do. An error affects nothing else.
    pub(super) fn prepare(&mut self, with_zeros: bool) -> Result<bool, DiskError> {
        if self.next.is_none() {
            self.next = Some(self.make()?);
        }
        if with_zeros { self.step() } else { Ok(false) }
    }

    /// Whether there is work for an idle moment.
    pub(super) fn is_lacking(&self) -> bool {
        self.lacking > 0 || self.next.as_ref().is_some_and(|spare| !spare.is_whole())
    }

    /// Does one step of preparing what the last burst lacked. Returns false when nothing is left to do. Gives up on errors.
    pub(super) fn restock(&mut self) -> Result<bool, DiskError> {
        if self.prepare(true)? {
            return Ok(true);
        }
        let lacking = std::mem::take(&mut self.lacking);
        let length = self.resize()?;
        // Does not use space that may be needed soon for something else.
        if lacking == 0 || length < POOL_FILES_AMPLE || self.pool.len() >= length {
            return Ok(false);
        }
        self.keep_next()?;
        self.next = Some(self.create(SEGMENT_BYTES)?);
        self.lacking = lacking - 1;
        Ok(true)
    }

    /// Returns how many files the pool may hold with the current free space. Deletes those beyond that.
    pub(super) fn resize(&mut self) -> Result<usize, DiskError> {
        let is_ample = free_space(&self.log).is_some_and(|space| space.free_bytes >= AMPLE_BYTES);
        let length = if is_ample { POOL_FILES_AMPLE } else { POOL_FILES };
        self.truncate(length).map(|()| length)
    }

    /// Deletes all files but that of the next segment, and prepares none in their place.
    pub(super) fn clear(&mut self) -> Result<(), DiskError> {
        self.lacking = 0;
        self.truncate(0)
    }

    fn truncate(&mut self, length: usize) -> Result<(), DiskError> {
        while self.pool.len() > length {
            let Some(RetiredSegment { path, .. }) = self.pool.pop() else { break };
            fs::remove_file(&path).map_err(DiskError::system("removing", &path))?;
        }
        Ok(())
    }

    /// Puts the file of an unneeded segment into the pool. Returns false and leaves the file unchanged if it has another length,
    /// or if the pool holds `length` files.
    pub(super) fn add(&mut self, path: &Path, may_stay: bool, length: usize) -> Result<bool, DiskError> {
        let bytes = fs::metadata(path).map_err(DiskError::system("measuring", path))?.len();
        if bytes != SEGMENT_BYTES || self.pool.len() >= length {
            return Ok(false);
        }
        let pooled = path.with_extension(&POOLED_SUFFIX[1..]);
        fs::rename(path, &pooled).map_err(DiskError::system("recycling", path))?;
        self.pool.push(RetiredSegment { path: pooled, may_stay });
        if may_stay {
            self.lacking = self.lacking.saturating_sub(1);
        }
        Ok(true)
    }

    /// Puts the next segment's file into the pool if all of its blocks were written before.
    fn keep_next(&mut self) -> Result<(), DiskError> {
        if self.next.take().is_some_and(|spare| spare.is_whole()) {
            let path = path(&self.log);
            self.made += 1;
            let pooled = self.log.join(format!("zeros-{}{POOLED_SUFFIX}", self.made));
            fs::rename(&path, &pooled).map_err(DiskError::system("shelving", &path))?;
            self.pool.push(RetiredSegment { path: pooled, may_stay: true });
        }
        Ok(())
    }

    /// Returns a file for the next segment, from the pool or a new one. It reads as zeros unless its old bytes may stay.
    fn make(&mut self) -> Result<PooledSegment, DiskError> {
        let path = path(&self.log);
        while let Some(RetiredSegment { path: old, may_stay }) = self.pool.pop() {
            let file = File::options().read(true).write(true).open(&old);
            let file = file.map_err(DiskError::system("opening", &old))?;
            if may_stay || is_zeroed(&file) {
                fs::rename(&old, &path).map_err(DiskError::system("naming", &path))?;
                return PooledSegment::new(
                    file,
                    &path,
                    SEGMENT_BYTES,
                    if may_stay { SEGMENT_BYTES } else { 0 },
                );
            }
            fs::remove_file(&old).map_err(DiskError::system("removing", &old))?;
        }
        self.create(SEGMENT_BYTES)
    }

    fn create(&self, bytes: u64) -> Result<PooledSegment, DiskError> {
        let path = path(&self.log);
        let file = File::options().read(true).write(true).create(true).truncate(true).open(&path);
        let file = file.map_err(DiskError::system("creating", &path))?;
        if let Err(errno) = posix_fallocate(file.as_fd(), 0, signed(bytes)) {
            // Gives the space reserved so far back. If that fails too, the next attempt reuses the file.
            drop(fs::remove_file(&path));
            return Err(DiskError::system("reserving room for", &path)(errno.into()));
        }
        PooledSegment::new(file, &path, bytes, 0)
    }

    /// Writes one step of zeros to the next segment. Returns false when the file is complete.
    fn step(&mut self) -> Result<bool, DiskError> {
        let Some(spare) = self.next.as_mut().filter(|spare| !spare.is_whole()) else { return Ok(false) };
        let path = path(&self.log);
        let zeros = vec![0; (spare.bytes - spare.written).min(ZEROS_BYTES) as usize];
        spare
            .file
            .write_all_at(&zeros, spare.written)
            .map_err(DiskError::system("writing zeros to", &path))?;
        spare.written += zeros.len() as u64;
        spare.file.sync_all().map_err(DiskError::system("syncing", &path))?;
        Ok(!spare.is_whole())
    }
}

impl PooledSegment {
    fn new(file: File, path: &Path, bytes: u64, written: u64) -> Result<Self, DiskError> {
        // A numbered segment that is shorter than its header says counts as damaged, so the length is made durable first.
        file.sync_all().map_err(DiskError::system("syncing", path))?;
        Ok(Self { file, bytes, written })
    }

    fn is_whole(&self) -> bool {
        self.written == self.bytes
    }
}

/// Makes the file read as zeros without writing them. Returns false if the file system does not support that.
fn is_zeroed(file: &File) -> bool {
    fallocate(file.as_fd(), FallocateFlags::FALLOC_FL_ZERO_RANGE, 0, signed(SEGMENT_BYTES)).is_ok()
}

fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}
