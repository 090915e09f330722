//! The bytes of a backup: a tar archive that is written and read as a stream.
//!
//! ```text
//!   backup.json    BackupHead
//!   ledger/N …     the pieces of a snapshot
//!   jobs/N …       ended jobs that have left the ledger, in the pages that nodes send each other
//!   facts/N …      the same for facts
//!   names/N …      the stored files that are named: a line with sum and size for each (format 2)
//!   files/SUM/N …  the pieces of their content (format 2)
//!   totals.json    BackupTotals
//!   sha256         the sum of all bytes before this member's header
//! ```
//!
//! Each header has the CRC-32 of its member in bytes that tar does not use, so that nothing damaged is decoded. Further kinds of
//! members go before `totals.json` and raise [`FORMAT`].

use std::collections::BTreeMap;

use protocol::FileSum;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::{BackupError, BackupHead, BackupSummary, BackupTotals, FORMAT};

const BLOCK_BYTES: usize = 512;
/// Two blocks of zeros end an archive.
const END_BYTES: usize = 2 * BLOCK_BYTES;
/// Largest member. Pieces and pages have about 1 MiB, or one job.
const MEMBER_BYTES: usize = 64 << 20;
const HEAD: &str = "backup.json";
const TOTALS: &str = "totals.json";
const SUM: &str = "sha256";
/// Places in a header.
const NAME_AT: std::ops::Range<usize> = 0..100;
const SIZE_AT: std::ops::Range<usize> = 124..135;
const TIME_AT: std::ops::Range<usize> = 136..147;
const CHECK_AT: std::ops::Range<usize> = 148..156;
const CRC_AT: std::ops::Range<usize> = 500..504;
/// First bytes of compressed files, and the programs that unpack them.
const COMPRESSED: [(&[u8], &str); 4] =
    [(b"\x1f\x8b", "gzip"), (b"\x28\xb5\x2f\xfd", "zstd"), (b"\xfd7zXZ", "xz"), (b"BZh", "bzip2")];

/// The kinds of members between head and totals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MemberKind {
    Ledger,
    Jobs,
    Facts,
    Names,
    File(FileSum),
}

impl MemberKind {
    fn folder(self) -> String {
        match self {
            Self::Ledger => "ledger".into(),
            Self::Jobs => "jobs".into(),
            Self::Facts => "facts".into(),
            Self::Names => "names".into(),
            Self::File(sum) => format!("files/{}", sum.digits()),
        }
    }

    fn of(name: &str) -> Option<Self> {
        let (folder, _) = name.rsplit_once('/')?;
        let file = folder.strip_prefix("files/").and_then(|sum| sum.parse().ok()).map(Self::File);
        file.or_else(|| {
            [Self::Ledger, Self::Jobs, Self::Facts, Self::Names]
                .into_iter()
                .find(|kind| kind.folder() == folder)
        })
    }
}

/// Makes the bytes of a backup, member by member.
pub(super) struct BackupEncoder {
    sum: Sha256,
    members: u64,
    time_s: u64,
}

impl BackupEncoder {
    /// Returns the encoder and the first member.
    pub(super) fn new(head: &BackupHead) -> (Self, Vec<u8>) {
        let mut encoder = Self { sum: Sha256::new(), members: 0, time_s: head.made_ms / 1000 };
        let first = encoder.named(HEAD, &json(head));
        (encoder, first)
    }

    pub(super) fn member(&mut self, kind: MemberKind, content: &[u8]) -> Vec<u8> {
        self.members += 1;
        self.named(&format!("{}/{:08}", kind.folder(), self.members), content)
    }

    /// Returns the last members and the end of the archive.
    pub(super) fn end(mut self, totals: &BackupTotals) -> Vec<u8> {
        let mut bytes = self.named(TOTALS, &json(totals));
        bytes.extend(sum_member(&self.sum, self.time_s));
        bytes.extend([0; END_BYTES]);
        bytes
    }

    fn named(&mut self, name: &str, content: &[u8]) -> Vec<u8> {
        let bytes = member(name, content, self.time_s);
        self.sum.update(&bytes);
        bytes
    }
}

fn json(value: &impl Serialize) -> Vec<u8> {
    match serde_json::to_string(value) {
        Ok(text) => format!("{text}\n").into_bytes(),
        Err(error) => unreachable!("numbers and texts always serialise: {error}"),
    }
}

fn sum_member(sum: &Sha256, time_s: u64) -> Vec<u8> {
    let digits: String = sum.clone().finalize().iter().map(|byte| format!("{byte:02x}")).collect();
    member(SUM, format!("{digits}\n").as_bytes(), time_s)
}

/// A file in the ustar format: header, content, and zeros up to a whole block.
fn member(name: &str, content: &[u8], time_s: u64) -> Vec<u8> {
    let mut bytes = vec![0; BLOCK_BYTES];
    let mut put = |at: usize, field: &[u8]| bytes[at..at + field.len()].copy_from_slice(field);
    put(NAME_AT.start, name.as_bytes());
    // Mode, user and group.
    put(NAME_AT.end, b"0000600\x000000000\x000000000");
    put(SIZE_AT.start, format!("{:011o}", content.len()).as_bytes());
    put(TIME_AT.start, format!("{:011o}", time_s % (1 << 33)).as_bytes());
    put(CHECK_AT.end, b"0");
    put(257, b"ustar\x0000");
    put(CRC_AT.start, &crc32fast::hash(content).to_be_bytes());
    let check = header_check(&bytes);
    bytes[CHECK_AT].copy_from_slice(check.as_bytes());
    bytes.extend_from_slice(content);
    bytes.resize(bytes.len().next_multiple_of(BLOCK_BYTES), 0);
    bytes
}

/// The check field of a header, in which the field itself counts as blanks.
fn header_check(header: &[u8]) -> String {
    let value = |(at, byte): (usize, &u8)| u32::from(if CHECK_AT.contains(&at) { b' ' } else { *byte });
    format!("{:06o}\0 ", header.iter().enumerate().map(value).sum::<u32>())
}

/// Reads and checks the bytes of a backup as they arrive. Holds about one member in memory.
#[derive(Debug, Default)]
pub struct BackupReader {
    buffer: Vec<u8>,
    /// Bytes before the buffer.
    offset: u64,
    sum: Sha256,
    head: Option<BackupHead>,
    totals: Option<BackupTotals>,
    /// Where the member with the sum ends, once it has been found right.
    checked_bytes: Option<u64>,
    files: BTreeMap<FileSum, u64>,
}

impl BackupReader {
    /// Checks the next bytes, without decoding ledger and history.
    ///
    /// # Errors
    /// [`BackupError`] if they are not those of a backup.
    pub fn check(&mut self, bytes: &[u8]) -> Result<(), BackupError> {
        self.feed(bytes);
        while self.take()?.is_some() {}
        Ok(())
    }

    /// The stored files that the backup names so far, with their sizes.
    #[must_use]
    pub fn files(&self) -> &BTreeMap<FileSum, u64> {
        &self.files
    }

    /// Whether [`Self::files`] has all that the head announces.
    pub(super) fn has_all_names(&self) -> bool {
        self.head.as_ref().is_some_and(|head| head.files == self.files.len() as u64)
    }

    /// Returns what the backup holds, after its last byte.
    ///
    /// # Errors
    /// [`BackupError`] if it is not whole.
    pub fn finish(self) -> Result<BackupSummary, BackupError> {
        let bytes = self.offset + self.buffer.len() as u64;
        match (self.head, self.totals, self.checked_bytes) {
            (Some(head), Some(totals), Some(checked)) if bytes >= checked + END_BYTES as u64 => {
                let (people, invitations) = Default::default();
                Ok(BackupSummary {
                    head,
                    totals,
                    bytes,
                    prevented: None,
                    people,
                    invitations,
                    had_alerts: false,
                })
            }
            _ if bytes == 0 => Err(BackupError::Empty),
            _ if self.offset == 0 => Err(foreign(&self.buffer).unwrap_or(BackupError::Incomplete(bytes))),
            _ => Err(BackupError::Incomplete(bytes)),
        }
    }

    pub(super) fn feed(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    pub(super) fn damaged(&self, why: &'static str) -> BackupError {
        BackupError::Damaged { offset: self.offset, why }
    }

    /// Returns the next piece or page. `None` if more bytes are needed.
    pub(super) fn take(&mut self) -> Result<Option<(MemberKind, Vec<u8>)>, BackupError> {
        while self.checked_bytes.is_none() {
            let Some((name, content)) = self.whole_member()? else { return Ok(None) };
            let length = BLOCK_BYTES + content.len().next_multiple_of(BLOCK_BYTES);
            let kind = self.accept(&name, &content, length)?;
            self.sum.update(&self.buffer[..length]);
            self.advance(length);
            if let Some(kind) = kind {
                return Ok(Some((kind, content)));
            }
        }
        if self.buffer.iter().any(|byte| *byte != 0) {
            return Err(self.damaged("other data follows its end"));
        }
        self.advance(self.buffer.len());
        Ok(None)
    }

    fn advance(&mut self, bytes: usize) {
        self.buffer.drain(..bytes);
        self.offset += bytes as u64;
    }

    /// Name and content of the member at the beginning of the buffer, once all of it is there.
    fn whole_member(&self) -> Result<Option<(String, Vec<u8>)>, BackupError> {
        let Some(header) = self.buffer.get(..BLOCK_BYTES) else { return Ok(None) };
        if let Some(error) = foreign(header).filter(|_| self.offset == 0) {
            return Err(error);
        }
        let size = str::from_utf8(&header[SIZE_AT]).ok().and_then(|text| usize::from_str_radix(text, 8).ok());
        let is_sound = header[CHECK_AT] == *header_check(header).as_bytes();
        let Some(size) = size.filter(|size| is_sound && *size <= MEMBER_BYTES) else {
            return Err(self.damaged("a header is not as it was written"));
        };
        if self.buffer.len() < BLOCK_BYTES + size.next_multiple_of(BLOCK_BYTES) {
            return Ok(None);
        }
        let content = &self.buffer[BLOCK_BYTES..BLOCK_BYTES + size];
        if header[CRC_AT] != crc32fast::hash(content).to_be_bytes() {
            return Err(self.damaged("a checksum is wrong"));
        }
        let name = String::from_utf8_lossy(&header[NAME_AT]).trim_end_matches('\0').to_string();
        Ok(Some((name, content.to_vec())))
    }

    /// Keeps head and totals, and checks the sum. Returns the kind of any other member.
    fn accept(
        &mut self,
        name: &str,
        content: &[u8],
        length: usize,
    ) -> Result<Option<MemberKind>, BackupError> {
        match (name, &self.head, &self.totals) {
            (HEAD, None, _) => self.head = Some(self.read_head(content)?),
            (TOTALS, Some(_), None) => self.totals = Some(self.read_json(content)?),
            (SUM, Some(head), Some(_)) => {
                if self.buffer[..length] != sum_member(&self.sum, head.made_ms / 1000) {
                    return Err(self.damaged("the checksum of the whole is wrong"));
                }
                self.checked_bytes = Some(self.offset + length as u64);
            }
            _ => {
                let kind = MemberKind::of(name).filter(|_| self.totals.is_none());
                if kind == Some(MemberKind::Names) {
                    let names = super::files::read_names(content)
                        .ok_or_else(|| self.damaged("its list of files cannot be read"))?;
                    self.files.extend(names);
                }
                return kind.map(Some).ok_or_else(|| self.damaged("a part does not belong there"));
            }
        }
        Ok(None)
    }

    fn read_head(&self, content: &[u8]) -> Result<BackupHead, BackupError> {
        /// What the head has in every format.
        #[derive(Deserialize)]
        struct Version {
            format: u32,
        }
        match self.read_json(content)? {
            Version { format } if format > FORMAT => Err(BackupError::NewerFormat(format)),
            Version { .. } => self.read_json(content),
        }
    }

    fn read_json<'a, T: Deserialize<'a>>(&self, content: &'a [u8]) -> Result<T, BackupError> {
        serde_json::from_slice(content).map_err(|_| self.damaged("its description cannot be read"))
    }
}

/// Why data that begins like this is no backup. `None` if it may be one.
fn foreign(beginning: &[u8]) -> Option<BackupError> {
    if beginning.iter().zip(HEAD.as_bytes()).all(|(found, expected)| found == expected) {
        return None;
    }
    let packer = COMPRESSED.iter().find(|(magic, _)| beginning.starts_with(magic));
    Some(packer.map_or(BackupError::NoBackup, |(_, program)| BackupError::Compressed(program)))
}
