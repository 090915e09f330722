//! The result files of jobs as one tree, whether they are part of a result, stored, or in an archive.

mod links;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::ops::Bound;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use protocol::file_metadata::entries_of;
use protocol::inputs::Content;
use protocol::stored_file::TOP_FOLDER;
use protocol::{FileKind, FileMetadata, FileSum, JobId, Outcome, StoredFile, codec};

use crate::content::Hasher;
use crate::limits::FOLDER_ENTRIES;
use crate::metadata::{EntryMetadata, read_list};
use crate::search::{self, Child, Children};
pub use links::BrokenLink;

/// Most names that an error gives as examples.
const EXAMPLES: usize = 5;
/// The output in which the Python client returns a large value.
pub const PYTHON_RESULT: &str = ".understudy-result";

/// Which files of a listing a job gets.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Wanted {
    /// All but the value of a Python function, which has the same name in every job.
    All,
    /// What a name or pattern stands for.
    Pattern(String),
    /// The file or folder with exactly this name.
    Item(String),
}

/// Why the results of other jobs cannot become the inputs of a job.
#[derive(Debug, thiserror::Error)]
pub enum ResolveError {
    /// Another try would end in the same way. The job fails with this text.
    #[error("{0}")]
    Permanent(String),
    /// A fault of the machine or the cluster. The job waits for another try.
    #[error(transparent)]
    Transient(#[from] io::Error),
}

/// A file, folder or link.
#[derive(Clone, Debug)]
pub(crate) struct Listed {
    pub(crate) job: JobId,
    /// Inline content is left out: that of all jobs may not fit into memory.
    pub(crate) content: Content,
    /// Of the content of a file.
    sum: Option<FileSum>,
    pub(crate) is_executable: bool,
    pub(crate) metadata: Option<FileMetadata>,
    /// A job that has something else under this name.
    conflict: Option<JobId>,
    /// A folder that was kept with all that is in it.
    is_whole: bool,
}

impl Listed {
    fn folder(job: JobId) -> Self {
        Self {
            job,
            content: Content::Folder,
            sum: None,
            is_executable: false,
            metadata: None,
            conflict: None,
            is_whole: false,
        }
    }

    /// What a program sees of it, but for mode and time.
    fn identity(&self) -> (Option<FileSum>, bool, Option<&Content>) {
        (self.sum, self.is_executable, self.sum.is_none().then_some(&self.content))
    }
}

/// Sorted by path, with all folders above each entry.
#[derive(Debug, Default)]
pub struct Listing(pub(crate) BTreeMap<PathBuf, Listed>);

impl Listing {
    /// The number of entries.
    #[must_use]
    pub fn entries(&self) -> usize {
        self.0.len()
    }

    /// Adds the result of a job. Archives are read once, for the sums of their files.
    ///
    /// # Errors
    /// Those of `open` and of reading, or there are too many entries.
    pub fn add_result<R: Read>(
        &mut self,
        job: JobId,
        result: &Outcome,
        open: impl Fn(&StoredFile) -> Result<R, ResolveError>,
    ) -> Result<(), ResolveError> {
        let named =
            |name: &str| Listed { metadata: result.file_metadata.get(name).copied(), ..Listed::folder(job) };
        for (name, bytes) in result.result_files() {
            let is_executable = named(name).metadata.is_some_and(FileMetadata::is_executable);
            let (content, sum) = (Content::Inline(Bytes::new()), Some(Hasher::digest(bytes)));
            self.add(name.into(), Listed { content, sum, is_executable, ..named(name) })?;
        }
        for file in result.stored_files.iter().filter(|file| file.is_in_folder()) {
            let StoredFile { ref name, kind, sum, bytes } = *file;
            if kind != FileKind::Archive {
                let (content, is_executable) =
                    (Content::Stored { sum, offset: 0, bytes }, kind == FileKind::Executable);
                self.add(name.into(), Listed { content, sum: Some(sum), is_executable, ..named(name) })?;
                continue;
            }
            if name != TOP_FOLDER {
                self.add(name.into(), Listed { is_whole: true, ..named(name) })?;
            }
            let metadata = match entries_of(&result.stored_files, name) {
                Some(list) => read_list(open(list)?)?,
                None => EntryMetadata::default(),
            };
            self.add_archive(job, file, open(file)?, &metadata)?;
        }
        Ok(())
    }

    fn add_archive(
        &mut self,
        job: JobId,
        file: &StoredFile,
        archive: impl Read,
        metadata: &EntryMetadata,
    ) -> Result<(), ResolveError> {
        let folder = Path::new(if file.name == TOP_FOLDER { "" } else { &file.name });
        for entry in tar::Archive::new(archive).entries()? {
            let mut entry = entry?;
            let path: PathBuf = entry.path()?.components().collect();
            let mut listed = Listed { metadata: metadata.get(&path).copied(), ..Listed::folder(job) };
            if entry.header().entry_type().is_file() {
                let (offset, mut hasher) = (entry.raw_file_position(), Hasher::default());
                listed.content =
                    Content::Stored { sum: file.sum, offset, bytes: io::copy(&mut entry, &mut hasher)? };
                (listed.sum, listed.is_executable) =
                    (Some(hasher.sum()), entry.header().mode()? & 0o100 != 0);
            } else if let Some(target) = entry.link_name_bytes() {
                listed.content = Content::Link(target.into_owned());
            }
            self.add(folder.join(path), listed)?;
        }
        Ok(())
    }

    fn add(&mut self, path: PathBuf, new: Listed) -> Result<(), ResolveError> {
        if self.0.len() >= FOLDER_ENTRIES {
            return Err(ResolveError::Permanent(format!(
                "there are more than {FOLDER_ENTRIES} result files"
            )));
        }
        let above: Vec<_> =
            folders_above(&path).map(|above| (above.to_path_buf(), Listed::folder(new.job))).collect();
        for (path, new) in above.into_iter().chain([(path, new)]) {
            let known = match self.0.entry(path) {
                Entry::Vacant(free) => free.insert(new.clone()),
                Entry::Occupied(known) => known.into_mut(),
            };
            if known.identity() == new.identity() {
                known.metadata = known.metadata.or(new.metadata);
                known.is_whole |= new.is_whole;
            } else if new.content == Content::Folder {
                // So that patterns find what is in it.
                *known = Listed { conflict: Some(known.job), ..new };
            } else {
                known.conflict.get_or_insert(new.job);
            }
        }
        Ok(())
    }

    /// An entry and all that is in it.
    fn tree(&self, top: &Path) -> impl Iterator<Item = (&PathBuf, &Listed)> + use<'_> {
        let (entries, top) =
            (self.0.range::<Path, _>((Bound::Included(top), Bound::Unbounded)), top.to_path_buf());
        entries.take_while(move |(path, _)| path.starts_with(&top))
    }

    fn children(&self, folder: &Path) -> Children<'_> {
        let (all, folder) = (self.tree(folder), folder.to_path_buf());
        let children = all.filter(move |(path, _)| path.parent() == Some(&folder));
        Box::new(children.filter_map(|(path, listed)| {
            Some(Ok((path.file_name()?.into(), Child::of(listed.content == Content::Folder))))
        }))
    }

    /// The paths that a name or pattern stands for, as in `outputs`: sorted, and none below another one. With a slash at
    /// its end, only folders and links to them.
    ///
    /// # Errors
    /// Nothing matches.
    pub fn find(&self, pattern: &str) -> Result<Vec<PathBuf>, ResolveError> {
        let name = pattern.trim_end_matches('/');
        let fits = |path: &Path| name == pattern || self.leads_to_folder(path);
        // A stray file named `*` must not hide the others.
        if !pattern.contains(['*', '?']) && self.0.contains_key(Path::new(name)) && fits(Path::new(name)) {
            return Ok(vec![name.into()]);
        }
        let mut found = search::matching(name, &|folder| Ok(self.children(folder)))
            .map_err(|error| ResolveError::Permanent(error.to_string()))?;
        found.retain(|path| fits(path));
        found.sort();
        found.dedup_by(|below, above| below.starts_with(above));
        if found.is_empty() {
            let files = self.0.iter().filter(|(_, listed)| listed.content != Content::Folder);
            let names: Vec<_> = files.take(EXAMPLES).map(|(path, _)| path.to_string_lossy()).collect();
            let instead = if names.is_empty() {
                "there is none at all".into()
            } else {
                format!("the results include {}", names.join(", "))
            };
            let kind = if name == pattern { "file" } else { "folder" };
            return Err(ResolveError::Permanent(format!("no result {kind} matches {pattern:?}; {instead}")));
        }
        Ok(found)
    }

    /// The wanted entries with the targets of their links, and the links whose targets must come from elsewhere.
    ///
    /// # Errors
    /// There is none, or jobs have different files under one of their names.
    pub fn select(&self, wanted: &Wanted) -> Result<(Self, Vec<BrokenLink>), ResolveError> {
        let (mut selected, mut on_the_way, mut broken) = (BTreeMap::new(), BTreeMap::new(), Vec::new());
        let mut tops = match wanted {
            Wanted::All => vec![PathBuf::new()],
            Wanted::Pattern(pattern) => self.find(pattern)?,
            Wanted::Item(name) => {
                self.0.contains_key(Path::new(name)).then(|| name.into()).into_iter().collect()
            }
        };
        let mut seen: BTreeSet<PathBuf> = tops.iter().cloned().collect();
        while let Some(top) = tops.pop() {
            for (path, listed) in
                self.tree(&top).filter(|(path, _)| **path == top || path.as_os_str() != PYTHON_RESULT)
            {
                listed.conflict.map_or(Ok(()), |other| Err(conflict(path, listed.job, other)))?;
                if selected.insert(path.clone(), listed.clone()).is_some()
                    || !matches!(listed.content, Content::Link(_))
                {
                    continue;
                }
                let (passed, target) = self.follow(path);
                for (path, listed) in passed {
                    listed.conflict.map_or(Ok(()), |other| Err(conflict(path, listed.job, other)))?;
                    on_the_way.entry(path.clone()).or_insert_with(|| listed.clone());
                }
                match target {
                    Ok(target) => tops.extend(seen.insert(target.clone()).then_some(target)),
                    // It was broken in the job that made it, and is only a part of a folder.
                    Err(target) if *path != top && self.is_in_whole_folder(&target) => {}
                    Err(target) => broken.push(BrokenLink { path: path.clone(), target }),
                }
            }
            on_the_way.extend(
                folders_above(&top).map(|above| (above.to_path_buf(), Listed::folder(self.0[&top].job))),
            );
        }
        if selected.is_empty() {
            return Err(ResolveError::Permanent(
                "there is no result file; a job keeps only the files that its outputs name".into(),
            ));
        }
        on_the_way.append(&mut selected);
        Ok((Self(on_the_way), broken))
    }

    /// Checks that both fit into one folder.
    ///
    /// # Errors
    /// They have different files under one name.
    pub fn check_beside(&self, other: &Self) -> Result<(), ResolveError> {
        let (small, large) = if self.0.len() <= other.0.len() { (self, other) } else { (other, self) };
        small.0.iter().try_for_each(|(path, one)| match large.0.get(path) {
            Some(other) if one.identity() != other.identity() => Err(conflict(path, one.job, other.job)),
            _ => Ok(()),
        })
    }

    /// The sum of all names and contents. It does not depend on how they are stored, or on which job made them.
    #[must_use]
    pub fn sum(&self) -> FileSum {
        let mut hasher = Hasher::default();
        for (path, listed) in &self.0 {
            hasher.update(&codec::encode(&(path.as_os_str().as_encoded_bytes(), listed.identity())));
        }
        hasher.sum()
    }
}

fn folders_above(path: &Path) -> impl Iterator<Item = &Path> {
    path.ancestors().skip(1).filter(|above| !above.as_os_str().is_empty())
}

fn conflict(path: &Path, one: JobId, other: JobId) -> ResolveError {
    ResolveError::Permanent(format!(
        "jobs {one} and {other} have different results named {path:?}; give them different names, or leave them out with a pattern"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_with_the_name_of_a_pattern_is_one_of_its_items() {
        let files = ["*", "a", PYTHON_RESULT].map(|name| (name.to_string(), Bytes::new())).into();
        let mut listing = Listing::default();
        listing
            .add_result(JobId(1), &Outcome { files, ..Outcome::success(Bytes::new()) }, |_| Ok(io::empty()))
            .unwrap();
        let counts = [Wanted::Pattern("*".into()), Wanted::Item("*".into()), Wanted::All]
            .map(|wanted| listing.select(&wanted).unwrap().0.entries());
        assert_eq!(counts, [2, 1, 2]);
    }

    #[test]
    fn an_error_of_the_system_is_transient_whatever_its_kind() {
        struct Failing;
        impl Read for Failing {
            fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
                Err(nix::errno::Errno::EINVAL.into())
            }
        }
        let archive =
            StoredFile { name: "d".into(), kind: FileKind::Archive, sum: FileSum([1; 32]), bytes: 512 };
        let result = Outcome { stored_files: vec![archive], ..Outcome::success(Bytes::new()) };
        let listed = Listing::default().add_result(JobId(1), &result, |_| Ok(Failing));
        assert!(matches!(listed, Err(ResolveError::Transient(_))), "{listed:?}");
    }
}
