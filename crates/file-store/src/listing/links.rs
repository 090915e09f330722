//! Follows symbolic links within a listing, as the kernel will in the job's folder.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Component, Path, PathBuf};

use protocol::inputs::Content;

use super::{Listed, Listing};

/// Most links on the way to one file, as in Linux.
const FOLLOWED_LINKS: usize = 40;

/// A link whose target is not among the results. Both paths begin at the job's folder.
#[derive(Debug)]
pub struct BrokenLink {
    /// The link.
    pub path: PathBuf,
    /// What is missing.
    pub target: PathBuf,
}

impl Listing {
    /// The entries that a path passes, and where it ends: `Err` if nothing is there.
    pub(super) fn follow(&self, path: &Path) -> (Vec<(&PathBuf, &Listed)>, Result<PathBuf, PathBuf>) {
        let (mut passed, mut at, mut links) = (Vec::new(), PathBuf::new(), 0);
        let mut rest: Vec<Component<'_>> = path.components().rev().collect();
        while let Some(part) = rest.pop() {
            if part == Component::CurDir || (part == Component::ParentDir && at.pop()) {
                continue;
            }
            at.push(part);
            let Some(entry) = self.0.get_key_value(&at).filter(|_| links <= FOLLOWED_LINKS) else {
                at.extend(rest.iter().rev());
                return (passed, Err(at));
            };
            passed.push(entry);
            if let Content::Link(target) = &entry.1.content {
                links += 1;
                at.pop();
                rest.extend(Path::new(OsStr::from_bytes(target)).components().rev());
            }
        }
        (passed, Ok(at))
    }

    /// Whether a path leads to a file or folder.
    #[must_use]
    pub fn has(&self, path: &Path) -> bool {
        self.follow(path).1.is_ok()
    }

    pub(super) fn leads_to_folder(&self, path: &Path) -> bool {
        // The top folder has no entry.
        self.follow(path)
            .1
            .is_ok_and(|end| self.0.get(&end).is_none_or(|listed| listed.content == Content::Folder))
    }

    pub(super) fn is_in_whole_folder(&self, path: &Path) -> bool {
        path.ancestors().any(|above| self.0.get(above).is_some_and(|listed| listed.is_whole))
    }
}
