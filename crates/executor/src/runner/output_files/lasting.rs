//! A job has its output and its small result files for as long as it is kept. Those of a chunk's items are too large together, so they
//! become stored files, which the result names as lasting.

use std::collections::BTreeSet;

use protocol::limits::RESULT_FILES_BYTES;
use protocol::{FileKind, StoredFile};

/// A larger file would be a stored file of an item's own job too.
pub(crate) const SMALL_BYTES: u64 = RESULT_FILES_BYTES as u64;

/// The names of those files of a chunk that may hold a small result.
pub(crate) fn names(files: &[StoredFile]) -> BTreeSet<String> {
    let is_lasting = |file: &&StoredFile| {
        file.kind == FileKind::Archive || file.bytes <= SMALL_BYTES || file.name == chunk::OVERFLOW
    };
    files.iter().filter(is_lasting).map(|file| file.name.clone()).collect()
}
