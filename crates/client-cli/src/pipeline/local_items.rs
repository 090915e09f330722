//! `each` as a glob of local files: finds the items of a step.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use file_store::exclude::Exclusions;
use file_store::search::{self, Child, Children};
use protocol::limits::{FILE_NAME_BYTES, STORED_FILES};
use protocol::submit::is_file_name;

use crate::submission::files::inputs::Input;

/// Characters that make a name a glob.
const WILDCARDS: [char; 4] = ['*', '?', '[', '{'];

/// The files and folders that a glob matches, sorted by name. The glob is relative to `folder`.
///
/// An item below `folder` keeps its path. One from elsewhere is named from the glob's first wildcard on, so that
/// `/data/*/reads.fq` gives different names.
pub(super) fn find(folder: &Path, glob: &str, exclusions: &Exclusions) -> Result<Vec<Input>, String> {
    let Matches { top, paths } = matches(folder, glob, exclusions)?;
    if paths.is_empty() {
        let place = std::path::absolute(Path::new(".").join(folder)).unwrap_or_default();
        if let Some(advice) = link_left_out(folder, glob, exclusions, &[]) {
            return Err(format!("{glob} matches no file in {}; {advice}", place.display()));
        }
        let hint = match glob {
            _ if glob.contains('\\') => "; write / between folders",
            _ if glob.contains([',', ' ']) => "; write a list of values as [a, b]",
            _ => "",
        };
        return Err(format!("{glob} matches no file in {}{hint}", place.display()));
    }
    if paths.len() > STORED_FILES {
        let count = paths.len();
        return Err(format!(
            "{glob} matches {count} files, the limit is {STORED_FILES}; match folders that hold several files each"
        ));
    }
    let mut items = Vec::new();
    for path in &paths {
        if let Some(above) = path.ancestors().skip(1).find(|above| paths.contains(*above)) {
            return Err(format!("{glob} matches both {} and {}", above.display(), path.display()));
        }
        let Some(name) = path.to_str().filter(|name| is_file_name(name)) else {
            return Err(format!(
                "the item {path:?} must be UTF-8 of at most {FILE_NAME_BYTES} bytes, without control characters"
            ));
        };
        items.push(Input::below(&top, name).map_err(|failure| failure.message.replace("--input ", ""))?);
    }
    Ok(items)
}

/// Names a linked folder that has a further match, and that the glob leaves out because it begins with `**`.
pub(super) fn link_left_out(
    folder: &Path,
    glob: &str,
    exclusions: &Exclusions,
    items: &[Input],
) -> Option<String> {
    if !glob.starts_with("**") {
        return None;
    }
    let with_links = format!("./{glob}");
    let Matches { top, paths } = matches(folder, &with_links, exclusions).ok()?;
    // A link such as `latest` leads to files that are items already.
    let real = |path: &Path| top.join(path).canonicalize().ok();
    let known: BTreeSet<PathBuf> = items.iter().filter_map(|item| real(Path::new(&item.name))).collect();
    let further = paths.iter().find(|path| real(path).is_some_and(|real| !known.contains(&real)))?;
    let link = folders_above(further).filter(|above| top.join(above).is_symlink()).last()?;
    Some(format!(
        "as in bash, a glob that begins with ** leaves out the linked folder {}; {with_links} includes it",
        link.display()
    ))
}

/// What a glob matches.
struct Matches {
    top: PathBuf,
    /// Relative to `top`.
    paths: BTreeSet<PathBuf>,
}

fn matches(folder: &Path, glob: &str, exclusions: &Exclusions) -> Result<Matches, String> {
    let (only_folders, pattern) = (glob.ends_with('/'), glob.trim_end_matches('/').trim_start_matches("./"));
    let (base, pattern) = split_outside(pattern);
    let top = folder.join(base);
    let prefix = if glob.starts_with("./") { "./" } else { base };
    let paths = search::matching_after(prefix, pattern, &|below| children(&top.join(below)));
    let mut paths = paths.map_err(|cause| format!("{glob}: {cause}"))?;
    paths.retain(|path| (!only_folders || top.join(path).is_dir()) && !is_excluded(&top, path, exclusions));
    let all: BTreeSet<PathBuf> = paths.iter().cloned().collect();
    if pattern.contains("**") {
        // A linked folder that matches is one item, with all that is in it.
        let is_linked_item = |above: &Path| all.contains(above) && top.join(above).is_symlink();
        paths.retain(|path| !folders_above(path).any(is_linked_item));
    }
    Ok(Matches { top, paths: paths.into_iter().collect() })
}

/// The folders in a relative path, the innermost first.
fn folders_above(path: &Path) -> impl Iterator<Item = &Path> {
    path.ancestors().skip(1).filter(|above| !above.as_os_str().is_empty())
}

/// Splits a glob that leads out of its folder before the name with its first wildcard.
fn split_outside(glob: &str) -> (&str, &str) {
    if !glob.starts_with('/') && !glob.split('/').any(|name| name == "..") {
        return ("", glob);
    }
    let literal = &glob[..glob.find(WILDCARDS).unwrap_or(glob.len())];
    glob.split_at(literal.rfind('/').map_or(0, |at| at + 1))
}

fn children(folder: &Path) -> io::Result<Children<'static>> {
    let entries = fs::read_dir(Path::new(".").join(folder))?;
    Ok(Box::new(entries.map(|entry| {
        let entry = entry?;
        let kind = entry.file_type()?;
        // Samples are often links to a shared disk.
        let is_linked = kind.is_symlink() && entry.path().is_dir();
        Ok((entry.file_name(), if is_linked { Child::LinkedFolder } else { Child::of(kind.is_dir()) }))
    })))
}

fn is_excluded(top: &Path, path: &Path, exclusions: &Exclusions) -> bool {
    let mut parts = path.ancestors().filter(|part| !part.as_os_str().is_empty());
    parts.any(|part| exclusions.excludes(&[], part, top.join(part).is_dir()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::submission::files::inputs::exclusions;

    #[test]
    fn a_glob_gives_what_a_shell_gives_and_names_that_differ() {
        let top = tempfile::tempdir().unwrap();
        for name in
            ["p/s/b.csv", "p/s/a.csv", "p/s/.hidden.csv", "p/s/old/c.csv", "data/x/r.fq", "data/y/r.fq"]
        {
            fs::create_dir_all(top.path().join(name).parent().unwrap()).unwrap();
            fs::write(top.path().join(name), "").unwrap();
        }
        std::os::unix::fs::symlink("../data", top.path().join("p/linked")).unwrap();
        let found = |glob: &str, excluded: &[&str]| {
            let excluded = exclusions(&excluded.iter().map(ToString::to_string).collect::<Vec<_>>()).unwrap();
            match find(&top.path().join("p"), glob, &excluded) {
                Ok(items) => items.into_iter().map(|item| item.name).collect::<Vec<_>>().join(" "),
                Err(error) => error,
            }
        };
        assert_eq!(found("./s/*.csv", &[]), "s/a.csv s/b.csv");
        assert_eq!(found("s/*/", &[]), "s/old");
        assert_eq!(found("**/*.csv", &["old", "b.*"]), "s/a.csv");
        assert_eq!(found("linked/*/r.fq", &[]), "linked/x/r.fq linked/y/r.fq");
        assert_eq!(found("../data/*/r.fq", &[]), "x/r.fq y/r.fq");
        assert_eq!(found(&format!("{}/data/x/*", top.path().display()), &[]), "r.fq");
        assert_eq!(found("s/**/*", &[]), "s/**/* matches both s/old and s/old/c.csv");
        assert!(found("s/*.tsv", &[]).starts_with("s/*.tsv matches no file in /"));
    }

    #[test]
    fn a_linked_folder_is_one_item_if_it_matches_and_is_named_if_its_matches_are_left_out() {
        let top = tempfile::tempdir().unwrap();
        for name in ["p/d/a.fq", "p/d/a.csv", "disk/b.fq", "disk/b.txt"] {
            fs::create_dir_all(top.path().join(name).parent().unwrap()).unwrap();
            fs::write(top.path().join(name), "").unwrap();
        }
        let (folder, none) = (top.path().join("p"), Exclusions::default());
        std::os::unix::fs::symlink("../../disk", folder.join("d/l")).unwrap();
        std::os::unix::fs::symlink("d", folder.join("latest")).unwrap();
        let names: Vec<_> =
            find(&folder, "d/**/*", &none).unwrap().into_iter().map(|item| item.name).collect();
        assert_eq!(names, ["d/a.csv", "d/a.fq", "d/l"]);

        let advice = |glob| link_left_out(&folder, glob, &none, &find(&folder, glob, &none).unwrap());
        assert!(advice("**/*.fq").unwrap().ends_with("folder d/l; ./**/*.fq includes it"));
        assert_eq!([advice("./**/*.fq"), advice("**/*.csv")], [None, None]);
        assert!(find(&folder, "**/*.txt", &none).err().unwrap().ends_with("./**/*.txt includes it"));
    }

    #[test]
    fn links_are_followed_as_by_bash_with_globstar() {
        const TREE: &str = "mkdir -p p/a/b p/.h disk/a/b; touch {p,disk}/{.,a,a/b}/x.f p/.h/x.f; cd p
            ln -s ../disk l; ln -s ../../disk a/l; ln -s ../../../disk/a a/b/a; ln -s x.f a/file.f
            ln -s .. a/up; ln -s ../p ../disk/l; ln -s none a/broken; ln -s self a/self";
        const NAMES: [&str; 5] = ["", "**/", "*/", "a/", "l/"];
        let top = tempfile::tempdir().unwrap();
        let mut globs = BTreeSet::new();
        for prefix in ["", "./", "../p/"] {
            for number in 0..NAMES.len().pow(3) {
                let folders = [1, 5, 25].map(|unit| NAMES[number / unit % NAMES.len()]).concat();
                globs.insert(format!("{prefix}{folders}*.f"));
            }
        }
        let mut script = format!("set -e; {TREE}; shopt -s globstar nullglob\n");
        for glob in &globs {
            script += &format!("echo {glob}\n");
        }
        let bash = std::process::Command::new("bash").args(["-c", &script]).current_dir(&top).output();
        let printed = String::from_utf8(bash.unwrap().stdout).unwrap();
        assert_eq!(printed.lines().count(), globs.len());
        for (glob, line) in globs.iter().zip(printed.lines()) {
            let (base, _) = split_outside(glob);
            let of_bash: BTreeSet<String> =
                line.split_whitespace().map(|path| path.trim_start_matches("./").into()).collect();
            let items = find(&top.path().join("p"), glob, &Exclusions::default()).unwrap_or_default();
            let found: BTreeSet<String> = items.iter().map(|item| format!("{base}{}", item.name)).collect();
            assert_eq!(found, of_bash, "{glob}");
        }
    }
}
