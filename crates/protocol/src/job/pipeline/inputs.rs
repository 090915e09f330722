//! Inputs that are results of other jobs ([decision 25](../../../../../docs/adr/0025-inputs-from-other-jobs.md)).
//!
//! Such a job stays `blocked` after its parents have ended, until it is *resolved*: the leader's node lists the files in a stored file,
//! the *manifest*, and looks for a cached result. These types are stored, so they must not change, and new variants go last.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::file_metadata::FileMetadata;
use crate::job::cache_rule::CacheRule;
use crate::stored_file::{FileSum, StoredFile};

/// From this level of the cluster on, jobs take inputs from others, and there are pipelines ([`crate::level`]).
pub const LEVEL: u16 = 3;

/// Result files of a parent, or of a step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InputSource {
    /// The position of the parent in `after`, or of the step in its pipeline. Unlike an id, it stays right when that one is retried.
    pub position: usize,
    /// A name or pattern, as in `outputs`. `None`: all files.
    pub pattern: Option<String>,
}

/// What the results of its parents mean for a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Resolution {
    /// It can start, or is answered from the cache.
    Inputs {
        /// `None` if it gets no files.
        manifest: Option<StoredFile>,
        /// Its parts of the manifest.
        sections: Vec<Section>,
        /// Its rule, with a key that includes the files, and any earlier result.
        cache: Option<Box<CacheRule>>,
    },
    /// It stands for a step with `each`, which has these items.
    Items(Vec<String>),
    /// It fails with this error.
    Failed(String),
}

impl Resolution {
    /// The number of jobs that it changes or adds.
    #[must_use]
    pub fn jobs(&self) -> usize {
        if let Self::Items(items) = self { items.len() } else { 1 }
    }

    /// Approximate size in the log.
    #[must_use]
    pub fn weight_bytes(&self) -> usize {
        128 + match self {
            Self::Inputs { sections, cache, .. } => {
                size_of_val(&sections[..]) + cache.as_ref().map_or(0, |rule| rule.weight_bytes())
            }
            Self::Items(items) => items.iter().map(|item| item.len() + 2).sum(),
            Self::Failed(error) => error.len(),
        }
    }
}

/// The entries of a manifest for one source. Jobs that are resolved together share a manifest, and equal sections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Section {
    /// Where the first entry begins.
    pub offset: u64,
    /// The number of entries. Each folder comes before what is in it.
    pub entries: u64,
    /// The size of its files.
    pub files_bytes: u64,
}

/// An entry of a manifest. Its length comes before it, in four bytes, big-endian.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManifestEntry {
    /// The path below the job's folder.
    pub path: Vec<u8>,
    /// What is there.
    pub content: Content,
    /// Whether it is a file that can be run.
    pub is_executable: bool,
    /// Mode and time, if known.
    pub metadata: Option<FileMetadata>,
}

/// What an entry of a manifest is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Content {
    /// A folder.
    Folder,
    /// A symbolic link with this target.
    Link(Vec<u8>),
    /// A small file, which was part of a result.
    Inline(Bytes),
    /// A stored file, or a file in a stored archive.
    Stored {
        /// The stored file.
        sum: FileSum,
        /// Where the content begins in it.
        offset: u64,
        /// The size of the content.
        bytes: u64,
    },
}
