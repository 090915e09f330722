//! What the `outputs` of a pipeline's step mean before its program starts: folders to create, and inputs that a pattern would take.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use file_store::Tree;
use file_store::archive::EntryKind;

use crate::output::output_names::{SPECIAL, matching};
use crate::output::reads::Reader;

/// The inode of a file, its size, and the times of its last modification and change.
type FileState = (u64, u64, [i64; 4]);

/// The input files that a pattern among the outputs matches, as they were at the start.
#[derive(Debug, Default)]
pub(crate) struct MatchedInputs(Vec<(PathBuf, FileState)>);

impl MatchedInputs {
    /// Looks at a folder that holds only inputs. Whoever names an input without a pattern means to pass it on.
    pub(crate) fn find(folder: &Tree, outputs: &[String]) -> Self {
        let mut found = Vec::new();
        for pattern in outputs.iter().filter(|output| literal(output).is_none()) {
            for entry in matching(folder, pattern, &Reader::default()).unwrap_or_default() {
                let is_named = outputs.iter().any(|output| entry.path.starts_with(output));
                if matches!(entry.kind, EntryKind::File { .. }) && !is_named {
                    found.extend(state(folder, &entry.path).map(|state| (entry.path, state)));
                }
            }
        }
        found.sort();
        found.dedup();
        Self(found)
    }

    /// Those that the program has left as they were.
    pub(crate) fn unchanged(self, folder: &Tree) -> Vec<PathBuf> {
        let mut unchanged = Vec::new();
        for (path, before) in self.0 {
            if state(folder, &path) == Some(before) {
                unchanged.push(path);
            }
        }
        unchanged
    }
}

fn state(folder: &Tree, path: &std::path::Path) -> Option<FileState> {
    let found = fs::symlink_metadata(folder.top().join(path)).ok()?;
    Some((found.ino(), found.size(), [found.mtime(), found.mtime_nsec(), found.ctime(), found.ctime_nsec()]))
}

/// Creates the folders above each output, as far as its pattern names them. An input in the way stays, and no link is followed.
pub(crate) fn create_folders(folder: &Tree, outputs: &[String]) -> io::Result<()> {
    for output in outputs {
        let above = output.rsplit_once('/').map_or("", |(above, _)| above);
        let mut path = folder.top().to_path_buf();
        for name in above.split('/').map_while(literal) {
            if matches!(name.as_str(), "" | "." | "..") {
                break;
            }
            path.push(name);
            match fs::create_dir(&path) {
                Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
                Err(_) if !fs::symlink_metadata(&path)?.is_dir() => break,
                _ => {}
            }
        }
    }
    Ok(())
}

/// The only name that a pattern matches. `None` if it has a wildcard or alternatives.
fn literal(pattern: &str) -> Option<String> {
    let (mut name, mut chars) = (String::new(), pattern.chars());
    while let Some(c) = chars.next() {
        match c {
            '\\' => name.extend(chars.next()),
            _ if SPECIAL.contains(&c) => return None,
            _ => name.push(c),
        }
    }
    Some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folders_are_created_up_to_the_first_wildcard_and_never_behind_a_link() {
        let (work, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        std::os::unix::fs::symlink(outside.path(), work.path().join("link")).unwrap();
        let outputs = ["a/b/c.tsv", "d/*/e/f", r"t\[1]/x", "g", "link/h/i", "../j/k"].map(String::from);
        create_folders(&work.path().into(), &outputs).unwrap();
        let made = file_store::archive::list(work.path(), |_, _| false).unwrap();
        let names: Vec<_> = made.iter().map(|entry| entry.path.to_str().unwrap()).collect();
        assert_eq!(names, ["a", "a/b", "d", "link", "t[1]"]);
        assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 0);
    }

    #[test]
    fn only_an_unchanged_input_that_a_pattern_takes_is_passed_on() {
        let work = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| fs::write(work.path().join(name), text).unwrap();
        for name in ["raw.csv", "edited.csv", "named.csv", "notes.txt", "t[1].txt"] {
            write(name, "1");
        }
        let outputs = ["*.csv", "named.csv", r"t\[1].txt"].map(String::from);
        let matched = MatchedInputs::find(&work.path().into(), &outputs);
        write("edited.csv", "22");
        write("new.csv", "3");
        assert_eq!(matched.unchanged(&work.path().into()), [PathBuf::from("raw.csv")]);
    }
}
