//! Finds what a pattern matches, in a job's folder or among results. No link is followed.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use crate::pattern::{Glob, expand_braces};

/// Most entries that the search for one pattern looks at.
const MAX_VISITED: usize = 1_000_000;

/// The names in a folder, and whether each is a folder.
pub type Children<'a> = Box<dyn Iterator<Item = io::Result<(OsString, bool)>> + 'a>;

/// The paths that a pattern matches. Brackets and braces are first taken as parts of names.
///
/// # Errors
/// Those of `children`, or the search is too long.
pub fn matching<'a>(
    pattern: &str,
    children: &dyn Fn(&Path) -> io::Result<Children<'a>>,
) -> io::Result<Vec<PathBuf>> {
    let mut found = search(pattern, Glob::plain, children)?;
    if found.is_empty() {
        for alternative in expand_braces(pattern)? {
            found.extend(search(alternative.trim_end_matches('/'), Glob::new, children)?);
        }
    }
    Ok(found)
}

/// `**` stands for any number of folders. As in a shell, a dot in front must be written, but `DIR/**` is all that is in DIR.
fn search<'a>(
    pattern: &str,
    glob_of: fn(&str) -> Glob,
    children: &dyn Fn(&Path) -> io::Result<Children<'a>>,
) -> io::Result<Vec<PathBuf>> {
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
        for child in children(&below)? {
            visited += 1;
            if visited > MAX_VISITED {
                return Err(io::Error::other(format!("the search passes more than {MAX_VISITED} files")));
            }
            let (name, is_folder) = child?;
            let text = name.to_string_lossy();
            if (text.starts_with('.') && !takes_hidden) || !glob.matches(&text) {
                continue;
            }
            if is_last {
                found.push(below.join(name));
            } else if is_folder {
                open.push((below.join(name), index + usize::from(!is_any_depth)));
            }
        }
    }
    Ok(found)
}
