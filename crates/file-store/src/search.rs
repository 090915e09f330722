//! Finds what a pattern matches, in a job's folder, among results or on the user's disk.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use crate::pattern::{Glob, expand_braces};

/// Most entries that the search for one pattern looks at.
const MAX_VISITED: usize = 1_000_000;

/// The names in a folder, and what each is.
pub type Children<'a> = Box<dyn Iterator<Item = io::Result<(OsString, Child)>> + 'a>;

/// What an entry of a folder is to the search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Child {
    /// A folder.
    Folder,
    /// A link to a folder, which is followed as bash does.
    LinkedFolder,
    /// A file, or a link that is not followed.
    Other,
}

impl Child {
    /// For a search that follows no link.
    #[must_use]
    pub fn of(is_folder: bool) -> Self {
        if is_folder { Self::Folder } else { Self::Other }
    }
}

/// The paths that a pattern matches. Brackets and braces are first taken as parts of names.
///
/// # Errors
/// Those of `children`, or the search is too long.
pub fn matching<'a>(
    pattern: &str,
    children: &dyn Fn(&Path) -> io::Result<Children<'a>>,
) -> io::Result<Vec<PathBuf>> {
    matching_after("", pattern, children)
}

/// As [`matching`], for the rest of a pattern whose `prefix`, such as `./` or `/data/`, has led to the folder that is searched.
///
/// # Errors
/// The same.
pub fn matching_after<'a>(
    prefix: &str,
    pattern: &str,
    children: &dyn Fn(&Path) -> io::Result<Children<'a>>,
) -> io::Result<Vec<PathBuf>> {
    let mut found = search(prefix, pattern, Glob::plain, children)?;
    if found.is_empty() {
        for alternative in expand_braces(pattern)? {
            found.extend(search(prefix, alternative.trim_end_matches('/'), Glob::new, children)?);
        }
    }
    Ok(found)
}

/// `**` stands for any number of folders. As in a shell, a dot in front must be written, but `DIR/**` is all that is in DIR.
///
/// As in bash, only the last of these folders may be a link, so that no loop is endless, and none if the pattern begins with `**`.
fn search<'a>(
    prefix: &str,
    pattern: &str,
    glob_of: fn(&str) -> Glob,
    children: &dyn Fn(&Path) -> io::Result<Children<'a>>,
) -> io::Result<Vec<PathBuf>> {
    let parts: Vec<(&str, Glob)> = pattern.split('/').map(|part| (part, glob_of(part))).collect();
    let first_with_links =
        if prefix.is_empty() { parts.iter().take_while(|(part, _)| *part == "**").count() } else { 0 };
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
        if is_any_depth && index + 2 < parts.len() && parts[index + 1].0 == "**" {
            // Two in a row mean the same as one.
            continue;
        }
        for child in children(&below)? {
            visited += 1;
            if visited > MAX_VISITED {
                return Err(io::Error::other(format!("the search passes more than {MAX_VISITED} files")));
            }
            let (name, kind) = child?;
            let text = name.to_string_lossy();
            if (text.starts_with('.') && !takes_hidden) || !glob.matches(&text) {
                continue;
            }
            if is_last {
                found.push(below.join(name));
            } else if kind == Child::Folder {
                open.push((below.join(name), index + usize::from(!is_any_depth)));
            } else if kind == Child::LinkedFolder && index >= first_with_links {
                open.push((below.join(name), index + 1));
            }
        }
    }
    Ok(found)
}
