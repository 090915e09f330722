//! Remembers which local files the runs of a pipeline have made, to find those that the newest run no longer makes.
//!
//! The patterns of `outputs` could not tell: `*.txt` also matches the user's own notes, which `--prune` must never delete.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use file_store::{Hasher, metadata};
use protocol::WarningCode;

use crate::requests::logins;
use crate::results::target::MadeFile;
use crate::terminal::exit::Failure;
use crate::terminal::output::{self, safe};
use crate::terminal::warnings;

/// Most files that are remembered for one pipeline.
const REMEMBERED: usize = 100_000;
/// Most files that a message names.
const NAMED: usize = 3;

/// Each file with its time of modification, in nanoseconds.
type Results = BTreeMap<String, i64>;

/// Warns of earlier results of this pipeline in the current folder. With `prunes`, deletes those that nobody has edited.
pub(crate) fn handle(pipeline: &Path, made: &[MadeFile<'_>], prunes: bool) -> Result<(), Failure> {
    let Some(record) = record_of(pipeline) else { return Ok(()) };
    let (mut results, mut old) = compare(Path::new(""), load(&record), made);
    if prunes {
        let removed = prune(Path::new(""), &mut old)?;
        if !removed.is_empty() {
            output::print_notice(&safe(&format!("removed {}", listed(removed.iter()))));
        }
    }
    if !old.is_empty() {
        let remedy = if prunes { "--prune keeps what you have edited" } else { "--prune removes them" };
        let text = format!(
            "results of an earlier run are still here, and this run has not made them: {}",
            listed(old.keys())
        );
        warnings::warn(WarningCode::OldResults, safe(&format!("{text}; {remedy}")));
    }
    results.extend(old);
    // Without the record, the next run only misses a warning.
    let _ = store(&record, &results.into_iter().take(REMEMBERED).collect());
    Ok(())
}

/// The files that earlier runs have made in the current folder and that nobody has edited since, as paths without links.
pub(crate) fn unedited(pipeline: &Path) -> BTreeSet<PathBuf> {
    let mut files = BTreeSet::new();
    for (name, made_ns) in record_of(pipeline).map(|record| load(&record)).unwrap_or_default() {
        let name = PathBuf::from(name);
        if modified(&name) == Some(made_ns) && !name.is_symlink() {
            files.extend(fs::canonicalize(name));
        }
    }
    files
}

/// The file for this pipeline and the current folder.
fn record_of(pipeline: &Path) -> Option<PathBuf> {
    let both = [std::env::current_dir().ok()?, pipeline.canonicalize().ok()?];
    let sum = Hasher::digest(&both.map(|path| path.as_os_str().as_bytes().to_vec()).join(&0));
    let folder = logins::xdg_folder("XDG_CACHE_HOME", ".cache")?.join("results");
    Some(folder.join(format!("{:016x}.json", sum.short())))
}

fn load(record: &Path) -> Results {
    fs::read(record).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default()
}

fn store(record: &Path, results: &Results) -> io::Result<()> {
    if results.is_empty() {
        return fs::remove_file(record);
    }
    record.parent().map_or(Ok(()), fs::create_dir_all)?;
    fs::write(record, serde_json::to_vec(results)?)
}

/// Returns the results of this run, and those of earlier ones that are still in the folder.
fn compare(folder: &Path, mut earlier: Results, made: &[MadeFile<'_>]) -> (Results, Results) {
    let mut results = Results::new();
    for file in made {
        let Some(name) = file.path.to_str() else { continue };
        // An input that a step has passed on is the user's own file, unless a run made it first.
        if earlier.remove(name).is_some() || !file.is_input {
            results.extend(modified(&folder.join(name)).map(|time| (name.to_string(), time)));
        }
    }
    earlier.retain(|name, _| modified(&folder.join(name)).is_some());
    (results, earlier)
}

/// `None` if there is no such file or link.
fn modified(path: &Path) -> Option<i64> {
    let found = path.symlink_metadata().ok().filter(|found| !found.is_dir())?;
    Some(metadata::of(&found).mtime_ns)
}

/// Deletes the files that are as their run left them, and returns their names.
fn prune(folder: &Path, old: &mut Results) -> Result<Vec<String>, Failure> {
    let mut removed = Vec::new();
    for (name, time) in std::mem::take(old) {
        let path = folder.join(&name);
        if modified(&path) != Some(time) {
            old.insert(name, time);
            continue;
        }
        fs::remove_file(&path).map_err(|cause| Failure::error(safe(&format!("removing {name}: {cause}"))))?;
        removed.push(name);
    }
    Ok(removed)
}

fn listed<'a>(names: impl ExactSizeIterator<Item = &'a String>) -> String {
    let more = names.len().saturating_sub(NAMED);
    let first = names.take(NAMED).map(String::as_str).collect::<Vec<_>>().join(", ");
    if more == 0 { first } else { format!("{first} and {more} more") }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn only_unedited_results_of_earlier_runs_are_pruned() {
        let top = tempfile::tempdir().unwrap();
        let all = ["kept", "spoilt", "edited", "deleted", "raw"];
        all.iter().chain(&["notes"]).for_each(|name| fs::write(top.path().join(name), "").unwrap());
        let made = |name: &'static str| MadeFile { path: Path::new(name), is_input: name == "raw" };
        let (first, _) = compare(top.path(), Results::new(), &all.map(made));
        fs::remove_file(top.path().join("deleted")).unwrap();
        fs::File::open(top.path().join("edited")).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();

        let (second, mut old) = compare(top.path(), first, &[MadeFile { is_input: true, ..made("kept") }]);
        assert_eq!(listed(second.keys()), "kept");
        assert_eq!(listed(old.keys()), "edited, spoilt");
        assert_eq!(prune(top.path(), &mut old).unwrap(), ["spoilt"]);
        assert_eq!(listed(old.keys()), "edited");
        assert_eq!(fs::read_dir(top.path()).unwrap().count(), 4);
    }
}
