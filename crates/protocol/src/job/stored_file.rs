//! Files of any size. Their content lies in the file store of some nodes, and jobs and results name it by its SHA-256.

use alloc::string::String;
use core::fmt;
use core::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::job::Job;
use crate::job_extensions::JobExtensions;

/// From this level of the cluster on, jobs and results can have stored files ([`crate::level`]).
pub const LEVEL: u16 = 2;

/// The name of an archive whose content goes into the job's folder itself.
pub const TOP_FOLDER: &str = ".";

/// Whether the input `name` is `other`, or lies in the folder of that name.
#[must_use]
pub fn is_within(name: &str, other: &str) -> bool {
    other == TOP_FOLDER
        || name.strip_prefix(other).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Whether two inputs are the same, or one lies in the other.
#[must_use]
pub fn overlap(one: &str, other: &str) -> bool {
    is_within(one, other) || is_within(other, one)
}

const PREFIX: &str = "sha256:";

/// The SHA-256 of a file's content. Shown as `sha256:` and 64 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FileSum(pub [u8; 32]);

impl FileSum {
    /// The 64 digits alone.
    #[must_use]
    pub fn digits(&self) -> String {
        self.0.iter().map(|byte| alloc::format!("{byte:02x}")).collect()
    }

    /// The first eight bytes, where a rare confusion of two files does no harm.
    #[must_use]
    pub fn short(&self) -> u64 {
        self.0.first_chunk().copied().map_or(0, u64::from_be_bytes)
    }
}

impl fmt::Display for FileSum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{}", self.digits())
    }
}

impl fmt::Debug for FileSum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{:016x}…", self.short())
    }
}

/// A text is no SHA-256.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("must be a SHA-256: 64 hexadecimal digits, with or without sha256: in front")]
pub struct InvalidSum;

impl FromStr for FileSum {
    type Err = InvalidSum;

    fn from_str(text: &str) -> Result<Self, InvalidSum> {
        let digits = text.strip_prefix(PREFIX).unwrap_or(text).as_bytes();
        let mut sum = [0; 32];
        if digits.len() != 2 * sum.len() {
            return Err(InvalidSum);
        }
        let value = |digit: u8| char::from(digit).to_digit(16).ok_or(InvalidSum);
        for (byte, pair) in sum.iter_mut().zip(digits.chunks(2)) {
            *byte = (value(pair[0])? * 16 + value(pair[1])?) as u8;
        }
        Ok(Self(sum))
    }
}

/// What stored content is for a job. New variants go last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FileKind {
    /// A file.
    Plain,
    /// A file that can be run.
    Executable,
    /// A tar archive with the content of a folder.
    Archive,
    /// The standard input of the program. It has no name.
    Stdin,
    /// Modes and times of the entries of the archive with the same name ([`crate::file_metadata`]).
    Metadata,
    /// The list of the inputs from other jobs ([`crate::inputs`]). It has no name.
    Manifest,
}

/// Stored content under the name that it has in the folder of a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredFile {
    /// The path below the job's folder.
    pub name: String,
    /// What it is.
    pub kind: FileKind,
    /// Its content.
    pub sum: FileSum,
    /// Its size. For an input, the gateway fills it in when it has found the content.
    pub bytes: u64,
}

impl StoredFile {
    /// Whether this is a file or folder that the program sees under its name.
    #[must_use]
    pub fn is_in_folder(&self) -> bool {
        !matches!(self.kind, FileKind::Stdin | FileKind::Metadata | FileKind::Manifest)
    }

    /// The name for messages.
    #[must_use]
    pub fn shown_name(&self) -> &str {
        match self.kind {
            FileKind::Stdin => "standard input",
            FileKind::Manifest => "results of other jobs",
            _ => &self.name,
        }
    }

    /// Approximate size of the entry, not of the content.
    pub(crate) fn weight_bytes(&self) -> usize {
        self.name.len() + 80
    }
}

impl JobExtensions {
    /// The stored files that an attempt needs: the inputs, and the results that a chunk carries.
    pub fn needed_files(&self) -> impl Iterator<Item = &StoredFile> {
        let carried = self.carried.iter().flat_map(|outcome| &outcome.stored_files);
        self.stored_files.iter().chain(carried)
    }

    /// The names of the files and folders that were sent with the job.
    pub fn input_names(&self) -> impl Iterator<Item = &str> {
        let stored = self.stored_files.iter().filter(|file| file.is_in_folder());
        self.files.keys().chain(stored.map(|file| &file.name)).map(String::as_str)
    }
}

impl Job {
    /// The stored inputs, and those of the result.
    pub fn stored_files(&self) -> impl Iterator<Item = &StoredFile> {
        let made = self.result.iter().flat_map(|outcome| &outcome.stored_files);
        self.spec.extensions.needed_files().chain(made)
    }

    /// Whether the stored file of the result with this name is kept as long as the job.
    #[must_use]
    pub fn is_lasting(&self, name: &str) -> bool {
        self.result.as_ref().is_some_and(|outcome| outcome.lasting_files.contains(name))
    }

    /// The stored files that are kept as long as the job.
    pub fn lasting_files(&self) -> impl Iterator<Item = &StoredFile> {
        let made = self.result.iter().flat_map(|outcome| &outcome.stored_files);
        made.filter(|file| self.is_lasting(&file.name))
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;
    use crate::{Command, JobExtensions, Outcome, codec};

    #[test]
    fn a_sum_is_read_as_tools_print_it() {
        let sum = FileSum(core::array::from_fn(|index| index as u8 * 8));
        for text in [sum.to_string(), sum.digits(), sum.digits().to_uppercase()] {
            assert_eq!(text.parse(), Ok(sum));
        }
        for text in ["", "sha256:", &sum.digits()[1..], &"+1".repeat(32), &"é".repeat(32)] {
            assert_eq!(text.parse::<FileSum>(), Err(InvalidSum), "{text}");
        }
    }

    #[test]
    fn stored_files_have_these_bytes_and_level_2() {
        let file =
            StoredFile { name: "a".into(), kind: FileKind::Archive, sum: FileSum([7; 32]), bytes: 300 };
        let entry = [&[1, 1, b'a', 2][..], &[7; 32], &[172, 2]].concat();
        let job = JobExtensions { stored_files: [file.clone()].into(), ..JobExtensions::default() };
        assert_eq!((codec::encode(&job), job.level()), ([&[2, 1, 24], &entry[..]].concat(), LEVEL));
        let outcome = Outcome { stored_files: [file].into(), ..Outcome::success(bytes::Bytes::new()) };
        let encoded = codec::encode(&outcome);
        assert!(encoded.ends_with(&[&[2, 1, 3], &entry[..]].concat()), "{encoded:?}");
        assert_eq!((outcome.level(), codec::decode(&encoded)), (LEVEL, Ok(outcome)));
        let command = Command::ForgetFiles { upto: 5 };
        assert_eq!((codec::encode(&command), command.level()), ([23, 5].into(), LEVEL));
    }
}
