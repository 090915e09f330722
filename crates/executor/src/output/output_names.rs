//! Finds what the `outputs` of a job name in its folder: files, folders and patterns. No link is followed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use file_store::archive::{Entry, EntryKind};
use file_store::{Tree, search};
use protocol::submit::is_file_name;

use crate::output::reads::Reader;

/// Characters that can make a name a pattern.
pub(crate) const SPECIAL: [char; 5] = ['*', '?', '[', '{', '\\'];
/// Most files named in a result as left behind, and in an error as being there.
const MAX_NAMED: usize = 10;
/// Most entries of the inputs among which written files are searched.
const SEARCHED_ENTRIES: usize = 1_000;

/// The files, folders and links that the names stand for, sorted, and none below another one. Also the error of the first name that stands
/// for nothing.
pub(crate) fn find(folder: &Tree, names: &[String], reader: &Reader) -> (Vec<Entry>, Option<String>) {
    let (mut found, mut first_error) = (BTreeMap::new(), None);
    for name in names {
        reader.step();
        // A file may have such characters in its name.
        let entries = match exact(folder, name) {
            Err(error) if error.kind() == ErrorKind::NotFound && name.contains(SPECIAL) => {
                matching(folder, name, reader)
            }
            entry => entry.map(|entry| vec![entry]),
        };
        match entries {
            Ok(entries) => found.extend(entries.into_iter().map(|entry| (entry.path.clone(), entry))),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                first_error.get_or_insert_with(|| {
                    format!("its output file {name:?} is not there{}", instead(folder, name))
                });
            }
            Err(error) => _ = first_error.get_or_insert_with(|| unreadable(name, &error)),
        }
    }
    // Whoever names a link expects its content.
    for name in names {
        let is_link = found.get(Path::new(name)).is_some_and(|entry| entry.kind == EntryKind::Link);
        if is_link && !leads_to_output(folder, Path::new(name), &found) {
            found.remove(Path::new(name));
            let error = io::Error::other("it is a link to something that is not an output");
            first_error.get_or_insert_with(|| unreadable(name, &error));
        }
    }
    let is_top = |entry: &&Entry| entry.path.ancestors().skip(1).all(|above| !found.contains_key(above));
    (found.values().filter(is_top).cloned().collect(), first_error)
}

fn leads_to_output(folder: &Tree, link: &Path, outputs: &BTreeMap<PathBuf, Entry>) -> bool {
    let link = folder.top().join(link);
    // Checked first, because an absolute link may lead to a share that hangs.
    if !link.read_link().is_ok_and(|written| written.is_relative()) {
        return false;
    }
    let (Ok(top), Ok(target)) = (folder.top().canonicalize(), link.canonicalize()) else { return false };
    target.strip_prefix(top).is_ok_and(|target| target.ancestors().any(|path| outputs.contains_key(path)))
}

/// The error of an attempt whose output exists, but cannot be kept.
pub(crate) fn unreadable(name: &str, error: &io::Error) -> String {
    format!("its output file {name:?} cannot be read: {error}")
}

fn exact(folder: &Tree, name: &str) -> io::Result<Entry> {
    let invalid = |what: &str| io::Error::new(ErrorKind::InvalidInput, format!("it is {what}"));
    if !is_file_name(name) {
        return Err(invalid("no name of a file"));
    }
    let mut path = PathBuf::new();
    for component in Path::new(name).parent().into_iter().flatten() {
        path.push(component);
        if folder.entry(path.clone())?.kind == EntryKind::Link {
            return Err(invalid("a link, or lies behind one"));
        }
    }
    Some(folder.entry(name.into())?)
        .filter(|entry| entry.kind != EntryKind::Special)
        .ok_or_else(|| invalid("no file"))
}

/// Fails with `NotFound` if nothing matches.
pub(crate) fn matching(folder: &Tree, pattern: &str, reader: &Reader) -> io::Result<Vec<Entry>> {
    let child = |found: io::Result<fs::DirEntry>| {
        found.and_then(|found| Ok((found.file_name(), search::Child::of(found.file_type()?.is_dir()))))
    };
    let paths = search::matching(pattern, &|below| {
        reader.step();
        Ok(Box::new(folder.read_dir(below)?.map(child)))
    })?;
    let mut found = Vec::new();
    for path in paths {
        reader.step();
        found.push(folder.entry(path)?);
    }
    found.retain(|entry| entry.kind != EntryKind::Special);
    if found.is_empty() { Err(ErrorKind::NotFound.into()) } else { Ok(found) }
}

/// Names what is in the last folder of `name` that exists.
fn instead(folder: &Tree, name: &str) -> String {
    let mut above = Path::new(name).ancestors().skip(1).filter_map(Path::to_str);
    let last = above.find(|above| exact(folder, above).is_ok_and(|entry| entry.kind == EntryKind::Folder));
    let names = visible(&folder.below(last.unwrap_or_default()), |_| true);
    if names.is_empty() {
        String::new()
    } else {
        format!("; {} has {}", last.unwrap_or("its folder"), names.join(", "))
    }
}

/// Some names in a folder, sorted. Leaves out hidden files and Python's caches.
fn visible(folder: &Tree, is_wanted: impl Fn(&str) -> bool) -> Vec<String> {
    let names = folder
        .read_dir(Path::new(""))
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|entry| entry.file_name().into_string().ok());
    let mut names: Vec<String> =
        names.filter(|name| !is_hidden(name) && is_wanted(name)).take(MAX_NAMED).collect();
    names.sort();
    names
}

fn is_hidden(name: &str) -> bool {
    name.starts_with('.') || name == "__pycache__" || name.contains('\n')
}

/// Adds to `names` the files among the `given` inputs that the program has written since their preparation, such as `out/model.pt`.
pub(crate) fn add_written(names: &mut Vec<String>, folder: &Tree, given: &[String], prepared: SystemTime) {
    let mut open: VecDeque<String> = given.iter().take(SEARCHED_ENTRIES).cloned().collect();
    let mut left = SEARCHED_ENTRIES - open.len();
    while names.len() < MAX_NAMED
        && let Some(name) = open.pop_front()
    {
        let last = name.rsplit('/').next().unwrap_or_default();
        if is_hidden(last) || protocol::warning::is_cache(last) {
            continue;
        }
        let Ok(found) = fs::symlink_metadata(folder.top().join(&name)) else { continue };
        if found.is_dir() {
            for entry in folder.read_dir(Path::new(&name)).into_iter().flatten().flatten().take(left) {
                left -= 1;
                open.extend(entry.file_name().to_str().map(|child| format!("{name}/{child}")));
            }
            continue;
        }
        // An input has the modification time of its sender, which may lie ahead.
        let changed = UNIX_EPOCH + Duration::new(found.ctime().max(0) as u64, found.ctime_nsec() as u32);
        if changed > prepared && found.modified().is_ok_and(|time| time > prepared) {
            names.push(name);
        }
    }
}

/// Returns names of files that a program created in its folder and that are removed with the folder.
pub(crate) fn left_behind(folder: &Tree, kept: &[Entry], given: &[String]) -> Vec<String> {
    let known = kept.iter().filter_map(|entry| entry.path.to_str()).chain(given.iter().map(String::as_str));
    let known: BTreeSet<&str> = known.filter_map(|name| name.split('/').next()).collect();
    visible(folder, |name| !known.contains(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(names: &[&str]) -> (String, Option<String>) {
        let folder = tempfile::tempdir().unwrap();
        for name in [
            "a.png",
            "a*",
            ".b.png",
            "out/1.png",
            "out/1.txt",
            "out/deep/2.png",
            ".git/3.png",
            "out/.x",
            "t[1].wav",
            "t1.wav",
        ] {
            let path = folder.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "x").unwrap();
        }
        std::os::unix::fs::symlink("out", folder.path().join("link")).unwrap();
        let (entries, error) = find(
            &folder.path().into(),
            &names.iter().map(ToString::to_string).collect::<Vec<_>>(),
            &Reader::default(),
        );
        (entries.iter().map(|entry| entry.path.to_str().unwrap()).collect::<Vec<_>>().join(" "), error)
    }

    #[test]
    fn patterns_match_as_in_a_shell_and_follow_no_link() {
        for (names, paths) in [
            (&["*.png"][..], "a.png"),
            (&["*/?.png"], "out/1.png"),
            (&["**/*.png"], "a.png out/1.png out/deep/2.png"),
            (&["out/**"], "out/.x out/1.png out/1.txt out/deep"),
            (&["out/*.{png,txt,jpg}"], "out/1.png out/1.txt"),
            (&["{a,out/deep/[0-9]}.png"], "a.png out/deep/2.png"),
            (&["t[1].wav", "t[1].*"], "t[1].wav"),
            (&["t[12].wav"], "t1.wav"),
            (&["l*"], "link"),
            (&["link", "out"], "link out"),
            (&["out", "**/*.txt"], "out"),
            (&["a*"], "a*"),
        ] {
            assert_eq!(found(names), (paths.to_string(), None), "{names:?}");
        }
    }

    #[test]
    fn a_name_for_nothing_is_an_error_that_says_what_is_there() {
        let error = "its output file \"out/*.exr\" is not there; out has 1.png, 1.txt, deep";
        assert_eq!(found(&["a.png", "out/*.exr"]), ("a.png".to_string(), Some(error.to_string())));
        assert_eq!(
            found(&["link/*.png"]).1.unwrap(),
            unreadable("link/*.png", &io::Error::other("it is a link, or lies behind one"))
        );
    }
}
