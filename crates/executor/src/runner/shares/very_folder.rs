//! Whether this node has the very folder that a job means ([`protocol::workdir_id`]).

use std::io::ErrorKind;
use std::path::Path;

use protocol::workdir_id::{FileSystem, SeenFolder, WorkdirId};
use system::FolderFacts;

/// What a node has under the path of a job's folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FolderMatch {
    /// That folder, on its own disk.
    Local,
    /// That folder, through a share.
    Shared,
    /// Another folder.
    Other,
    /// No folder.
    Missing,
    /// It cannot tell, for example because it may not look there.
    Unknown,
}

impl FolderMatch {
    /// Looks at the path. Blocks while that does not answer. `node` is this node's name.
    pub(crate) fn of(path: &str, id: &WorkdirId, node: &str) -> Self {
        let facts = match FolderFacts::of(Path::new(path)) {
            Ok(facts) => facts,
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
                return Self::Missing;
            }
            Err(_) => return Self::Unknown,
        };
        let seen = SeenFolder {
            machine: system::machine::identity(),
            file_system: FileSystem::of(facts.file_system),
            inode: facts.inode,
            kernel_stamp: facts.kernel_stamp,
        };
        if !id.matches(node, &seen) {
            Self::Other
        } else if seen.file_system == FileSystem::Local {
            Self::Local
        } else {
            Self::Shared
        }
    }

    /// As `of`, for a path that no attempt watches. Call it only through [`crate::on_own_thread`].
    #[must_use]
    pub fn of_unwatched(path: &str, id: &WorkdirId, node: &str) -> Self {
        super::touch::touch(&[path]);
        crate::os::nfs::refresh(path);
        Self::of(path, id, node)
    }
}
