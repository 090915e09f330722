//! Finds what the `outputs` of a job name in its folder: files, folders and patterns. No link is followed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use file_store::archive::{Entry, EntryKind};
use file_store::pattern::{Glob, expand_braces};
use protocol::submit::is_file_name;

/// Characters that can make a name a pattern.
const SPECIAL: [char; 5] = ['*', '?', '[', '{', '\\'];
/// Most files named in a result as left behind, and in an error as being there.
const MAX_NAMED: usize = 10;
/// Most entries that the search for one pattern looks at.
const MAX_VISITED: usize = 1_000_000;

/// The files, folders and links that the names stand for, sorted, and none below another one. Also the error of the first name that stands
/// for nothing.
pub(super) fn find(folder: &Path, names: &[String]) -> (Vec<Entry>, Option<String>) {
    let (mut found, mut first_error) = (BTreeMap::new(), None);
    for name in names {
        // A file may have such characters in its name.
        let entries = match exact(folder, name) {
            Err(error) if error.kind() == ErrorKind::NotFound && name.contains(SPECIAL) => {
                matching(folder, name)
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

fn leads_to_output(folder: &Path, link: &Path, outputs: &BTreeMap<PathBuf, Entry>) -> bool {
    let link = folder.join(link);
    let (Ok(top), Ok(target)) = (folder.canonicalize(), link.canonicalize()) else { return false };
    link.read_link().is_ok_and(|written| written.is_relative())
        && target
            .strip_prefix(top)
            .is_ok_and(|target| target.ancestors().any(|path| outputs.contains_key(path)))
}

/// The error of an attempt whose output exists, but cannot be kept.
pub(super) fn unreadable(name: &str, error: &io::Error) -> String {
    format!("its output file {name:?} cannot be read: {error}")
}

fn exact(folder: &Path, name: &str) -> io::Result<Entry> {
    let invalid = |what: &str| io::Error::new(ErrorKind::InvalidInput, format!("it is {what}"));
    if !is_file_name(name) {
        return Err(invalid("no name of a file"));
    }
    let mut path = PathBuf::from(folder);
    for component in Path::new(name).parent().into_iter().flatten() {
        path.push(component);
        if fs::symlink_metadata(&path)?.is_symlink() {
            return Err(invalid("a link, or lies behind one"));
        }
    }
    Some(Entry::of(folder, name.into())?)
        .filter(|entry| entry.kind != EntryKind::Special)
        .ok_or_else(|| invalid("no file"))
}

/// Brackets and braces are first taken as parts of names. Fails with `NotFound` if nothing matches.
fn matching(folder: &Path, pattern: &str) -> io::Result<Vec<Entry>> {
    let mut found = search(folder, pattern, Glob::plain)?;
    if found.is_empty() {
        for alternative in expand_braces(pattern)? {
            found.extend(search(folder, alternative.trim_end_matches('/'), Glob::new)?);
        }
    }
    if found.is_empty() { Err(ErrorKind::NotFound.into()) } else { Ok(found) }
}

/// `**` stands for any number of folders. As in a shell, a dot in front must be written, but `DIR/**` is all that is in DIR.
fn search(folder: &Path, pattern: &str, glob_of: fn(&str) -> Glob) -> io::Result<Vec<Entry>> {
    let parts: Vec<(&str, Glob)> = pattern.split('/').map(|part| (part, glob_of(part))).collect();
    let (mut open, mut seen, mut found, mut visited) =
        (vec![(PathBuf::new(), 0)], BTreeSet::new(), Vec::new(), 0);
    while let Some((below, index)) = open.pop() {
        if !seen.insert((below.clone(), index)) {
            continue;
        }
        let ((part, glob), is_last) = (&parts[index], index + 1 == parts.len());
        let is_any_depth = *part == "**" && !is_last;
        let takes_hidden = part.starts_with('.') || (*part == "**" && is_last && index > 0);
        open.extend(is_any_depth.then(|| (below.clone(), index + 1)));
        for child in fs::read_dir(folder.join(&below))? {
            visited += 1;
            if visited > MAX_VISITED {
                return Err(io::Error::other(format!("the search passes more than {MAX_VISITED} files")));
            }
            let name = child?.file_name();
            let text = name.to_string_lossy();
            if (text.starts_with('.') && !takes_hidden) || !glob.matches(&text) {
                continue;
            }
            let entry = Entry::of(folder, below.join(name))?;
            match entry.kind {
                EntryKind::Folder | EntryKind::File { .. } | EntryKind::Link if is_last => found.push(entry),
                EntryKind::Folder => open.push((entry.path, index + usize::from(!is_any_depth))),
                _ => {}
            }
        }
    }
    Ok(found)
}

/// Names what is in the last folder of `name` that exists.
fn instead(folder: &Path, name: &str) -> String {
    let mut above = Path::new(name).ancestors().skip(1).filter_map(Path::to_str);
    let last = above.find(|above| exact(folder, above).is_ok_and(|entry| entry.kind == EntryKind::Folder));
    let names = visible(&folder.join(last.unwrap_or_default()), |_| true);
    if names.is_empty() {
        String::new()
    } else {
        format!("; {} has {}", last.unwrap_or("its folder"), names.join(", "))
    }
}

/// Some names in a folder, sorted. Leaves out hidden files and Python's caches.
fn visible(folder: &Path, is_wanted: impl Fn(&str) -> bool) -> Vec<String> {
    let names = fs::read_dir(folder)
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|entry| entry.file_name().into_string().ok());
    let is_own = |name: &String| name.starts_with('.') || name == "__pycache__" || name.contains('\n');
    let mut names: Vec<String> =
        names.filter(|name| !is_own(name) && is_wanted(name)).take(MAX_NAMED).collect();
    names.sort();
    names
}

/// Returns names of files that a program created in its folder and that are removed with the folder.
pub(super) fn left_behind(folder: &Path, kept: &[Entry], given: &[String]) -> Vec<String> {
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
        let (entries, error) =
            find(folder.path(), &names.iter().map(ToString::to_string).collect::<Vec<_>>());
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
