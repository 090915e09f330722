//! Encoding of the log on disk. Nothing here touches a file: the driver executes each [`FileWrite`].
//!
//! ```text
//!   segment 1                                   segment 2
//!   ┌────────┬───────┬───────┬───────┬────────┐ ┌────────┬───────┬──────────────┐
//!   │ header │ batch │ batch │ batch │ unused │ │ header │ batch │ unused       │
//!   └────────┴───────┴───────┴───────┴────────┘ └────────┴───────┴──────────────┘
//!                                    ▲ segment 2 continues from here, as its header says
//! ```
//!
//! A batch holds all writes that waited together: one write to the file, one sync. Its header repeats up to where the
//! log was *synced* when the batch was created. With that, a reader can tell a torn tail (nothing later relies on it)
//! from damage (a later batch says that this part was synced).
//!
//! A segment begins with the current hard state, so earlier segments can be removed as soon as a snapshot holds their
//! entries. Their files may be reused as new segments without clearing them ([`FreedSegment::may_stay`]), because the
//! checksum of a batch covers its position. The place of the next batch's header is zeroed, so that a reader can see
//! whether that batch had begun.

use std::collections::{BTreeMap, BTreeSet};

use memchr::memmem;

use crate::{Entry, HardState, LogWrite};

/// The owner of a log. Every segment's header names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogOwner {
    /// Id of the cluster.
    pub cluster: u128,
    /// Id of the node.
    pub node: u64,
}

/// Bytes for one position in one file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileWrite {
    /// Number of the segment file: 1, 2, 3 …
    pub segment: u64,
    /// The file must be created with this many bytes, replacing an older one of that number. Its content is zeros, or
    /// that of a removed segment if that [may stay](FreedSegment::may_stay). Its length must be synced *before* the
    /// bytes are written, because a file shorter than its header says counts as damaged. It gets its name after the
    /// bytes are written, so that no segment begins with old bytes.
    pub create: Option<u64>,
    /// Offset from the start of the file.
    pub offset: u64,
    /// The bytes.
    pub bytes: Vec<u8>,
}

/// A position in the log. Later positions are greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPosition {
    pub(crate) segment: u64,
    pub(crate) offset: u64,
}

/// A segment that is no longer needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FreedSegment {
    /// Its number.
    pub segment: u64,
    /// True if its file may be reused without clearing it. False if its records contain something that looks like a batch
    /// header (a submitted job could contain that on purpose), or were not checked for that.
    pub may_stay: bool,
}

/// Encodes writes as batches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogEncoder {
    pub(crate) owner: LogOwner,
    pub(crate) segment_bytes: u64,
    pub(crate) generation: u64,
    /// Position of the next batch, if it fits.
    pub(crate) end: LogPosition,
    /// Size of the segment of `end`. 0: there is none, or it must not be used any more.
    pub(crate) segment_capacity: u64,
    /// Everything before this position is durable.
    pub(crate) synced: LogPosition,
    /// Highest segment number in use.
    pub(crate) newest: u64,
    /// The newest hard state, and the segment that holds it.
    pub(crate) hard: HardStateRecord,
    /// The newest durable hard state.
    pub(crate) hard_synced: HardStateRecord,
    /// Index and term of a snapshot that replaced the log, if the log does not record that yet.
    pub(crate) pending_base: Option<(u64, u64)>,
    /// The record of that snapshot is written, but may not be durable.
    pub(crate) pending_base_written: bool,
    /// All segments, with the highest index of an entry in each. 0: no entry.
    pub(crate) highest_indexes: BTreeMap<u64, u64>,
    /// Segments whose old bytes must be cleared before reuse.
    pub(crate) must_clear: BTreeSet<u64>,
}

/// A hard state and the segment that holds it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct HardStateRecord {
    pub(crate) state: Option<HardState>,
    pub(crate) segment: u64,
}

impl LogEncoder {
    /// Creates a new log without files. `segment_bytes` is [`crate::limits::SEGMENT_BYTES`] except in tests.
    pub fn new(owner: LogOwner, segment_bytes: u64) -> Self {
        Self {
            owner,
            segment_bytes,
            generation: 1,
            end: LogPosition::default(),
            segment_capacity: 0,
            synced: LogPosition::default(),
            newest: 0,
            hard: HardStateRecord::default(),
            hard_synced: HardStateRecord::default(),
            pending_base: None,
            pending_base_written: false,
            highest_indexes: BTreeMap::new(),
            must_clear: BTreeSet::new(),
        }
    }

    /// Sets the size of new segments (after a recovery they have the default size).
    pub fn set_segment_bytes(&mut self, segment_bytes: u64) {
        self.segment_bytes = segment_bytes;
    }

    /// Encodes all these writes as one batch. Returns nothing if there are none. Execute the file writes in order,
    /// then sync every changed file, then call [`LogEncoder::synced`].
    pub fn batch(&mut self, writes: &[LogWrite]) -> Vec<FileWrite> {
        self.batch_in(Vec::new(), writes)
    }

    /// Like [`LogEncoder::batch`], but reuses the memory of `buffer`, whose content is dropped: allocating a large
    /// batch costs more than filling it. If `buffer` is too small, it is replaced by a vector of just the size needed.
    pub fn batch_in(&mut self, buffer: Vec<u8>, writes: &[LogWrite]) -> Vec<FileWrite> {
        if writes.is_empty() {
            return Vec::new();
        }
        let mut bytes = self.records(buffer, 0, None, writes);
        if self.end.offset + batch_bytes(bytes.len()) > self.segment_capacity {
            // A new segment begins with the hard state, so that earlier segments are not needed for it.
            bytes = self.records(bytes, SEGMENT_HEADER_BYTES, self.hard.state, writes);
        }
        self.pending_base_written |= self.pending_base.is_some();
        let end = bytes.len();
        bytes.resize(end.next_multiple_of(ALIGN), 0);
        let (mut file_write, header) = self.allocate(&bytes);
        bytes[..header.len()].copy_from_slice(&header);
        let at = LogPosition { segment: file_write.segment, offset: file_write.offset + header.len() as u64 };
        let records = &bytes[header.len() + BATCH_HEADER_BYTES..end];
        if memmem::find(records, &BATCH_MAGIC).is_some() {
            self.must_clear.insert(file_write.segment);
        }
        BatchHeader::of(records, self.generation, self.synced).put(at, &mut bytes[header.len()..]);
        self.record_usage(writes, &file_write);
        self.end = LogPosition { segment: at.segment, offset: file_write.offset + bytes.len() as u64 };
        // Lets a reader see whether the next batch had begun. The cast is lossless: the value is at most the length of a header.
        let zeros = (self.segment_capacity - self.end.offset).min(BATCH_HEADER_BYTES as u64) as usize;
        bytes.resize(bytes.len() + zeros, 0);
        file_write.bytes = bytes;
        vec![file_write]
    }

    /// Encodes the records of the writes. Leaves `front_bytes` and the length of a batch header free before them.
    fn records(
        &self,
        buffer: Vec<u8>,
        front_bytes: usize,
        hard: Option<HardState>,
        writes: &[LogWrite],
    ) -> Vec<u8> {
        let size: usize =
            writes.iter().flat_map(|write| &write.entries).map(|entry| entry.data.len() + 32).sum();
        // Includes the size of a segment header, which the batch may turn out to need.
        let max_bytes = SEGMENT_HEADER_BYTES + BATCH_HEADER_BYTES + size + 64 * (writes.len() + 3);
        // Not resized, because that would copy the old content.
        let mut batch = if buffer.capacity() < max_bytes { Vec::with_capacity(max_bytes) } else { buffer };
        batch.clear();
        batch.resize(front_bytes + BATCH_HEADER_BYTES, 0);
        if let Some(hard) = hard {
            batch = put(&Record::Hard(hard), batch);
        }
        if let Some((index, term)) = self.pending_base.filter(|_| !self.pending_base_written) {
            batch = put(&Record::Base { index, term }, batch);
        }
        for write in writes {
            if let Some(base) = &write.base {
                batch = put(&Record::Base { index: base.index, term: base.term }, batch);
            }
            for entry in &write.entries {
                batch = put(&Record::Entry(entry), batch);
            }
            // After the entries, because the hard state may commit them.
            if let Some(hard) = write.hard {
                batch = put(&Record::Hard(hard), batch);
            }
        }
        batch
    }

    /// Records until when the segment of these writes is needed.
    fn record_usage(&mut self, writes: &[LogWrite], file_write: &FileWrite) {
        let newest = writes.iter().rev().find_map(|write| write.hard).or(self.hard.state);
        if newest != self.hard.state || file_write.create.is_some() {
            self.hard = HardStateRecord { state: newest, segment: file_write.segment };
        }
        let entries = writes.iter().flat_map(|write| &write.entries).map(|entry| entry.index);
        let bases = writes.iter().filter_map(|write| write.base.as_ref()).map(|base| base.index);
        let highest = self.highest_indexes.entry(file_write.segment).or_insert(0);
        *highest = entries.chain(bases).fold(*highest, u64::max);
    }

    /// All batches so far are durable.
    pub fn synced(&mut self) {
        self.synced = self.end;
        self.hard_synced = self.hard;
        if self.pending_base_written {
            self.pending_base = None;
            self.pending_base_written = false;
        }
    }

    /// Removes and returns the segments that are not needed once a snapshot holds all entries up to `upto`, lowest
    /// number first and without gaps. The driver recycles or deletes their files in this order. Returns none while a
    /// write is pending.
    pub fn forget(&mut self, upto: u64) -> Vec<FreedSegment> {
        let mut freed = Vec::new();
        if self.synced != self.end {
            return freed;
        }
        let needed = self.end.segment.min(self.hard_synced.segment);
        while let Some(first) = self.highest_indexes.first_entry() {
            if *first.key() >= needed || *first.get() > upto {
                break;
            }
            let segment = *first.key();
            freed.push(FreedSegment { segment, may_stay: !self.must_clear.remove(&segment) });
            first.remove();
        }
        freed
    }

    /// The end of the durable part, for [`crate::recover_until`] when the same process reads the log again.
    #[must_use]
    pub fn durable_end(&self) -> LogPosition {
        self.synced
    }

    /// Call after a failed write or sync. Everything since the last [`LogEncoder::synced`] is void, and its segment
    /// is not used again. The next batch opens a new segment that continues from there. It must repeat all writes
    /// since then.
    pub fn renew(&mut self) {
        self.end = self.synced;
        self.segment_capacity = 0;
        self.generation += 1;
        self.hard = self.hard_synced;
        self.pending_base_written = false;
    }

    /// Returns the position of a batch that may have free space for a segment header in front, and that header. The
    /// header is empty if the batch fits into the current segment.
    fn allocate(&mut self, batch: &[u8]) -> (FileWrite, Vec<u8>) {
        let bytes = batch.len() as u64;
        let file_write = |segment, create, offset| FileWrite { segment, create, offset, bytes: Vec::new() };
        if self.end.offset + bytes <= self.segment_capacity {
            return (file_write(self.end.segment, None, self.end.offset), Vec::new());
        }
        self.newest += 1;
        self.segment_capacity = self.segment_bytes.max(bytes);
        let header = SegmentHeader {
            owner: self.owner,
            segment: self.newest,
            generation: self.generation,
            size: self.segment_capacity,
            previous: self.end,
        };
        (file_write(self.newest, Some(self.segment_capacity), 0), header.encode())
    }
}

/// Batches start at multiples of this, so that a reader can search for them after damage.
pub(crate) const ALIGN: usize = 8;
pub(crate) const SEGMENT_HEADER_BYTES: usize = 88;
pub(crate) const BATCH_HEADER_BYTES: usize = 40;
/// The format of new segments. Format 1 had no record of a base, and its segments did not begin with the hard state.
pub(crate) const FORMAT: u32 = 2;
/// The oldest readable format.
pub(crate) const OLDEST_FORMAT: u32 = 1;
const SEGMENT_MAGIC: [u8; 8] = *b"UNDRSTDY";
const BATCH_MAGIC: [u8; 4] = *b"UBAT";

/// A record of a batch. An entry replaces all entries at its index and above; a base replaces all entries.
#[derive(serde::Serialize, serde::Deserialize)]
pub(crate) enum Record<E = Entry> {
    Hard(HardState),
    Entry(E),
    Base { index: u64, term: u64 },
}

/// Size of a batch of `length` bytes with padding.
fn batch_bytes(length: usize) -> u64 {
    (length as u64).next_multiple_of(ALIGN as u64)
}

fn put(record: &Record<&Entry>, to: Vec<u8>) -> Vec<u8> {
    match postcard::serialize_with_flavor(record, VecFlavor(to)) {
        Ok(bytes) => bytes,
        Err(error) => unreachable!("plain values always serialize into a growing vector: {error}"),
    }
}

/// Appends to a vector. Postcard's own implementation copies commands byte by byte.
struct VecFlavor(Vec<u8>);

impl postcard::ser_flavors::Flavor for VecFlavor {
    type Output = Vec<u8>;

    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.0.push(byte);
        Ok(())
    }

    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }

    fn finalize(self) -> postcard::Result<Vec<u8>> {
        Ok(self.0)
    }
}

/// The first bytes of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentHeader {
    pub(crate) owner: LogOwner,
    pub(crate) segment: u64,
    pub(crate) generation: u64,
    /// Size of the whole file.
    pub(crate) size: u64,
    /// The end of the log before this segment. (0, 0) before the first one.
    pub(crate) previous: LogPosition,
}

impl SegmentHeader {
    fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(SEGMENT_HEADER_BYTES);
        bytes.extend_from_slice(&SEGMENT_MAGIC);
        bytes.extend_from_slice(&FORMAT.to_le_bytes());
        bytes.extend_from_slice(&[0; 4]);
        bytes.extend_from_slice(&self.owner.cluster.to_le_bytes());
        let LogPosition { segment, offset } = self.previous;
        for number in [self.owner.node, self.segment, self.generation, self.size, segment, offset] {
            bytes.extend_from_slice(&number.to_le_bytes());
        }
        let crc = crc32fast::hash(&bytes);
        bytes.extend_from_slice(&crc.to_le_bytes());
        bytes.resize(SEGMENT_HEADER_BYTES, 0);
        bytes
    }

    /// Decodes the format and the header. `None` if the checksum is wrong.
    pub(crate) fn decode(bytes: &[u8]) -> Option<(u32, SegmentHeader)> {
        let mut cursor = Cursor(bytes.get(..SEGMENT_HEADER_BYTES)?);
        let magic = cursor.take::<8>()?;
        let format = u32::from_le_bytes(cursor.take()?);
        cursor.take::<4>()?;
        let cluster = u128::from_le_bytes(cursor.take()?);
        let node = cursor.number()?;
        let (segment, generation, size) = (cursor.number()?, cursor.number()?, cursor.number()?);
        let previous = LogPosition { segment: cursor.number()?, offset: cursor.number()? };
        let crc = u32::from_le_bytes(cursor.take()?);
        let header = SegmentHeader { owner: LogOwner { cluster, node }, segment, generation, size, previous };
        let checked = &bytes[..SEGMENT_HEADER_BYTES - 8];
        (magic == SEGMENT_MAGIC && crc == crc32fast::hash(checked)).then_some((format, header))
    }
}

/// The first bytes of a batch. The checksum covers its position too, so the same bytes at another position are not a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchHeader {
    /// Bytes of the records, without padding.
    pub(crate) length: u32,
    pub(crate) generation: u64,
    /// Up to where the log was durable when this batch was created.
    pub(crate) synced: LogPosition,
    payload_crc: u32,
}

impl BatchHeader {
    fn of(payload: &[u8], generation: u64, synced: LogPosition) -> Self {
        let Ok(length) = u32::try_from(payload.len()) else {
            unreachable!("writes are bounded far below 4 GiB, these are {} bytes", payload.len())
        };
        Self { length, generation, synced, payload_crc: crc32fast::hash(payload) }
    }

    fn put(&self, at: LogPosition, into: &mut [u8]) {
        let mut bytes = Vec::with_capacity(BATCH_HEADER_BYTES);
        bytes.extend_from_slice(&BATCH_MAGIC);
        bytes.extend_from_slice(&self.length.to_le_bytes());
        for number in [self.generation, self.synced.segment, self.synced.offset] {
            bytes.extend_from_slice(&number.to_le_bytes());
        }
        bytes.extend_from_slice(&self.payload_crc.to_le_bytes());
        bytes.extend_from_slice(&header_crc(&bytes, at).to_le_bytes());
        into[..BATCH_HEADER_BYTES].copy_from_slice(&bytes);
    }

    /// Decodes the header at the start of these bytes. `None` if the checksum is wrong for this position.
    pub(crate) fn decode(bytes: &[u8], at: LogPosition) -> Option<BatchHeader> {
        let mut cursor = Cursor(bytes.get(..BATCH_HEADER_BYTES)?);
        if cursor.take::<4>()? != BATCH_MAGIC {
            return None;
        }
        let length = u32::from_le_bytes(cursor.take()?);
        let generation = cursor.number()?;
        let synced = LogPosition { segment: cursor.number()?, offset: cursor.number()? };
        let payload_crc = u32::from_le_bytes(cursor.take()?);
        let crc = u32::from_le_bytes(cursor.take()?);
        let is_valid = crc == header_crc(&bytes[..BATCH_HEADER_BYTES - 4], at);
        is_valid.then_some(BatchHeader { length, generation, synced, payload_crc })
    }

    /// Returns the records after this header. `None` if they are incomplete or damaged.
    pub(crate) fn payload<'a>(&self, bytes: &'a [u8]) -> Option<&'a [u8]> {
        let end = BATCH_HEADER_BYTES.checked_add(self.length as usize)?;
        let payload = bytes.get(BATCH_HEADER_BYTES..end)?;
        (crc32fast::hash(payload) == self.payload_crc).then_some(payload)
    }

    /// Returns the bytes after this header without checking them.
    #[cfg(feature = "mutants")]
    pub(crate) fn payload_unchecked<'a>(&self, bytes: &'a [u8]) -> Option<&'a [u8]> {
        bytes.get(BATCH_HEADER_BYTES..BATCH_HEADER_BYTES.checked_add(self.length as usize)?)
    }

    /// Size of the whole batch with padding.
    pub(crate) fn total(&self) -> u64 {
        (BATCH_HEADER_BYTES as u64 + u64::from(self.length)).next_multiple_of(ALIGN as u64)
    }
}

fn header_crc(header: &[u8], at: LogPosition) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(header);
    hasher.update(&at.segment.to_le_bytes());
    hasher.update(&at.offset.to_le_bytes());
    hasher.finalize()
}

/// Reads values of fixed size from the front.
struct Cursor<'a>(&'a [u8]);

impl Cursor<'_> {
    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (front, rest) = self.0.split_first_chunk::<N>()?;
        self.0 = rest;
        Some(*front)
    }

    fn number(&mut self) -> Option<u64> {
        self.take().map(u64::from_le_bytes)
    }
}
