//! Modes and modification times of inputs and results. They travel beside the content, so that equal content has one sum, and they
//! count neither for the fingerprint of a request nor for the cache key.
//!
//! Jobs and results hold those of each file and folder that they name. Those of the entries of a folder are a stored file of the kind
//! [`FileKind::Metadata`], under the name of the folder's archive.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::stored_file::{FileKind, StoredFile};

/// Below this level of the cluster, metadata is left out ([`crate::level`]).
pub const LEVEL: u16 = 3;

/// The field of a submission.
pub const FIELD: &str = "file_metadata";

/// The bits of a mode that travel. A set-user-id program would get the rights of whoever receives it.
pub const MODE_BITS: u32 = 0o777;

/// Nanoseconds in a second.
pub const SECOND_NS: i64 = 1_000_000_000;

/// Mode and modification time of a file, folder or link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileMetadata {
    /// Within [`MODE_BITS`].
    pub mode: u32,
    /// Nanoseconds since 1970.
    pub mtime_ns: i64,
}

impl FileMetadata {
    /// Reads an octal mode, and a time as [`parse_mtime`] does.
    #[must_use]
    pub fn parse(mode: &str, mtime: &str) -> Option<Self> {
        Some(Self { mode: u32::from_str_radix(mode, 8).ok()? & MODE_BITS, mtime_ns: parse_mtime(mtime)? })
    }

    /// The texts that [`Self::parse`] reads.
    #[must_use]
    pub fn texts(self) -> (String, String) {
        let sign = if self.mtime_ns < 0 { "-" } else { "" };
        let (seconds, rest) = ((self.mtime_ns / SECOND_NS).abs(), (self.mtime_ns % SECOND_NS).abs());
        (format!("{:o}", self.mode), format!("{sign}{seconds}.{rest:09}"))
    }

    /// Whether the owner can run the file.
    #[must_use]
    pub fn is_executable(self) -> bool {
        self.mode & 0o100 != 0
    }
}

/// Reads seconds since 1970 with any number of decimals, as `find` and pax archives write them. Returns nanoseconds.
#[must_use]
pub fn parse_mtime(text: &str) -> Option<i64> {
    let (seconds, decimals) = text.split_once('.').unwrap_or((text, ""));
    let mut digits = decimals.chars().chain(core::iter::repeat('0')).take(9);
    let rest = digits.try_fold(0, |rest, digit| Some(rest * 10 + i64::from(digit.to_digit(10)?)))?;
    let whole = seconds.parse::<i64>().ok()?.saturating_mul(SECOND_NS);
    Some(whole.saturating_add(if text.starts_with('-') { -rest } else { rest }))
}

/// The metadata of the entries of the folder `name`.
#[must_use]
pub fn entries_of<'a>(files: &'a [StoredFile], name: &str) -> Option<&'a StoredFile> {
    files.iter().find(|file| file.kind == FileKind::Metadata && file.name == name)
}

/// Removes all metadata from a job or a result.
pub fn clear(metadata: &mut BTreeMap<String, FileMetadata>, files: &mut Vec<StoredFile>) {
    metadata.clear();
    files.retain(|file| file.kind != FileKind::Metadata);
}

pub(crate) fn weight_bytes(metadata: &BTreeMap<String, FileMetadata>) -> usize {
    metadata.keys().map(|name| name.len() + 48).sum()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::submit::{JobChanges, fields_of, parse, remove_client_fields};
    use crate::{FileSum, JobExtensions, JobSpec, Outcome, codec};

    fn fields() -> Value {
        let (archive, entries) = (FileSum([1; 32]).digits(), FileSum([2; 32]).digits());
        json!({"class": "sh", "cache": true, "files": {"a": "aGk=", "d": {"archive": archive}}, FIELD: {
            "a": {"mode": "600", "mtime": "1.5"}, "d": {"mode": "2750", "mtime": "7", "entries": entries}}})
    }

    fn job(fields: &Value) -> JobSpec {
        parse(fields.as_object().unwrap(), 0).unwrap()
    }

    #[test]
    fn times_are_read_as_find_and_tar_write_them() {
        for (text, mtime_ns) in
            [("12", 12 * SECOND_NS), ("1.0000000120", SECOND_NS + 12), ("-0.5", -SECOND_NS / 2)]
        {
            let read = FileMetadata::parse("4755", text).unwrap();
            assert_eq!(read, FileMetadata { mode: 0o755, mtime_ns });
            assert_eq!(FileMetadata::parse(&read.texts().0, &read.texts().1), Some(read));
        }
        assert_eq!(["", "1.x", "1e9", "2026-01-01"].map(parse_mtime), [None; 4]);
    }

    #[test]
    fn metadata_changes_neither_fingerprint_nor_cache_key() {
        let (mut with, mut plain) = (job(&fields()), fields());
        remove_client_fields(&mut plain);
        assert_eq!((with.extensions.level(), job(&plain).extensions.level()), (LEVEL, 2));
        assert_eq!(job(&Value::Object(fields_of(&with))), with);
        clear(&mut with.extensions.file_metadata, &mut with.extensions.stored_files);
        assert_eq!(with, job(&plain));
    }

    #[test]
    fn a_replaced_file_does_not_get_the_time_of_the_old_one() {
        for file in [json!("eA=="), json!({"base64": "eA=="}), Value::Null] {
            let changes = json!({"files": {"a": file}}).as_object().unwrap().clone();
            let new = JobChanges::parse(changes, 0).unwrap().apply(&job(&fields()), 0).unwrap();
            assert_eq!(new.extensions.file_metadata.keys().collect::<Vec<_>>(), ["d"]);
        }
    }

    #[test]
    fn metadata_has_these_bytes_and_is_left_out_below_its_level() {
        let file_metadata = BTreeMap::from([("a".into(), FileMetadata { mode: 0o100, mtime_ns: 3 })]);
        let job = JobExtensions { file_metadata: file_metadata.clone(), ..JobExtensions::default() };
        assert_eq!(codec::encode(&job), [2, 1, 25, 1, 1, b'a', 64, 6]);
        assert_eq!(codec::encode(&FileKind::Metadata), [4]);
        let stderr_runs = [crate::StderrRun { after_output_bytes: 1, bytes: 1 }].into();
        let plain = Outcome { stderr_runs, ..Outcome::success(bytes::Bytes::new()) };
        let outcome = Outcome { file_metadata, ..plain.clone() };
        let encoded = codec::encode(&outcome);
        assert!(encoded.ends_with(&[4, 1, 1, b'a', 64, 6]), "{encoded:?}");
        assert_eq!((outcome.level(), codec::decode(&encoded)), (LEVEL, Ok(outcome.clone())));
        assert_eq!(outcome.for_level(2), plain);
    }
}
