//! A checksum of what is installed in an environment. Installing the same files again leaves it as it is.
//!
//! Installers record a checksum of each package or file, so only those files are read that no record covers, or that are newer than theirs.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::ffi::OsStr;
use std::fs::{self, DirEntry, File};
use std::path::{Component, Path, PathBuf};

use file_store::{Hasher, metadata};
use protocol::WarningCode;
use serde::Deserialize;

use super::{editable, sites};
use crate::terminal::warnings;

/// Most files and folders of packages that are looked at.
const MAX_ENTRIES: usize = 1_000_000;
/// Most folders of a project that are searched for code although they are no packages.
const MAX_PLAIN_FOLDERS: usize = 1_000;
/// Such a folder with more entries holds data.
const MAX_PLAIN_ENTRIES: usize = 1_000;
/// A larger file counts with its size and time.
const FILE_BYTES: u64 = 32 << 20;
/// So do all files after this much was read.
const READ_BYTES: u64 = 512 << 20;
/// Where an environment has programs, packages and settings, beside `site-packages`.
const INSTALLED: [&str; 4] = ["bin", "conda-meta/state", "etc/conda", "lib/R/library"];
/// Outside its packages, only these files of a project count. The others may be results.
const CODE: [&str; 10] = ["py", "pyx", "pxd", "so", "c", "cc", "cpp", "h", "hpp", "f90"];

/// A file of `conda-meta`.
#[derive(Deserialize)]
struct CondaRecord {
    sha256: Option<String>,
    md5: Option<String>,
    #[serde(default)]
    files: Vec<PathBuf>,
}

/// The checksum of the environments that these variables name, without the files in `results`, whose paths have no links.
pub(crate) fn checksum(variables: &BTreeMap<String, String>, results: &BTreeSet<PathBuf>) -> String {
    let mut sum = Checksum {
        hasher: Hasher::default(),
        results,
        recorded_ns: HashMap::new(),
        visited: HashSet::new(),
        entries: 0,
        left_bytes: READ_BYTES,
    };
    for folder in variables.values().map(Path::new) {
        sum.add(folder, "");
        if let Ok(prefix) = folder.canonicalize() {
            sum.add_environment(&prefix);
        }
    }
    if sum.entries > MAX_ENTRIES {
        let text = format!(
            "your environment has more than {MAX_ENTRIES} files, and the cache does not notice changes in the others"
        );
        warnings::warn(WarningCode::CacheEnvironment, text);
    }
    sum.hasher.sum().to_string()
}

struct Checksum<'a> {
    hasher: Hasher,
    results: &'a BTreeSet<PathBuf>,
    /// The files that a record covers, with the time of that record.
    recorded_ns: HashMap<PathBuf, i64>,
    visited: HashSet<PathBuf>,
    entries: usize,
    /// Of [`READ_BYTES`].
    left_bytes: u64,
}

impl Checksum<'_> {
    fn add(&mut self, path: &Path, text: &str) {
        for part in [path.as_os_str().as_encoded_bytes(), b"\0", text.as_bytes(), b"\0"] {
            self.hasher.update(part);
        }
    }

    fn add_environment(&mut self, prefix: &Path) {
        for record in paths_in(&prefix.join("conda-meta")) {
            self.add_conda_record(prefix, &record);
        }
        for site in &sites::of(prefix, sites::user_base().as_deref()) {
            let installed = paths_in(site);
            for folder in installed.iter().filter(|path| has_ending(path, "dist-info")) {
                self.add_record(site, folder);
            }
            self.add_package(site);
            let sources = editable::sources(site, &installed);
            sources.packages.iter().for_each(|package| self.add_package(package));
            for folder in &sources.folders {
                self.add_project(folder, &sources.package_folders);
            }
        }
        for name in INSTALLED {
            self.add_package(&prefix.join(name));
        }
    }

    fn add_conda_record(&mut self, prefix: &Path, path: &Path) {
        if !has_ending(path, "json") {
            return;
        }
        let record = serde_json::from_slice::<CondaRecord>(&read(path)).ok();
        let Some(CondaRecord { sha256, md5, files }) = record else { return self.add_file(path) };
        let Some(sum) = sha256.or(md5) else { return self.add_file(path) };
        self.add(path, &sum);
        let time_ns = modified_ns(path);
        for file in files {
            self.note_recorded(prefix.join(file), time_ns);
        }
    }

    /// Adds the `RECORD` of a `.dist-info` folder. Its lines are `path,checksum,size`.
    fn add_record(&mut self, site: &Path, folder: &Path) {
        self.add(folder, "");
        let record = folder.join("RECORD");
        let time_ns = modified_ns(&record);
        let text = String::from_utf8_lossy(&read(&record)).into_owned();
        for line in text.lines().collect::<BTreeSet<_>>() {
            let mut fields = line.rsplitn(3, ',').skip(1);
            let (Some(sum), Some(name)) = (fields.next(), fields.next()) else { continue };
            let path = joined(site, name.trim_matches('"'));
            // The other files there tell how and from where it was installed.
            let is_of_installer = path.starts_with(folder)
                && !path.ends_with("METADATA")
                && !path.ends_with("entry_points.txt");
            if !sum.is_empty() && !is_of_installer && !has_ending(&path, "pyc") {
                self.add(&path, sum);
                self.note_recorded(path, time_ns);
            }
        }
    }

    fn note_recorded(&mut self, path: PathBuf, time_ns: i64) {
        let known_ns = self.recorded_ns.entry(path).or_insert(time_ns);
        *known_ns = time_ns.max(*known_ns);
    }

    /// Adds a file, or all files below a folder.
    fn add_package(&mut self, top: &Path) {
        if !top.is_dir() {
            return self.add_file(top);
        }
        let mut folders = vec![top.to_path_buf()];
        while let Some(folder) = folders.pop() {
            if self.entries > MAX_ENTRIES || !self.visited.insert(folder.clone()) {
                continue;
            }
            for entry in entries_of(&folder, MAX_ENTRIES + 1 - self.entries) {
                self.entries += 1;
                if is_left_out(&entry) {
                    continue;
                }
                match folder_of(&entry) {
                    Some(inner) => folders.push(inner),
                    None => self.add_file(&entry.path()),
                }
            }
        }
    }

    /// Adds the packages below a folder, and the code beside them. What is near the top comes first. All folders in
    /// `package_folders` are packages, even without `__init__.py`.
    fn add_project(&mut self, top: &Path, package_folders: &BTreeSet<PathBuf>) {
        let mut folders = VecDeque::from([top.to_path_buf()]);
        for _ in 0..MAX_PLAIN_FOLDERS {
            let Some(folder) = folders.pop_front() else { return };
            let most = if folder == top { MAX_ENTRIES } else { MAX_PLAIN_ENTRIES };
            let entries = entries_of(&folder, most + 1);
            if entries.len() > most {
                continue;
            }
            for entry in entries.iter().filter(|entry| !is_left_out(entry)) {
                match folder_of(entry) {
                    Some(inner) if is_package(&inner) => self.add_package(&inner),
                    Some(inner) if is_environment(&inner) => {}
                    Some(inner) if package_folders.contains(&folder) => self.add_package(&inner),
                    Some(inner) => folders.push_back(inner),
                    None if CODE.iter().any(|ending| has_ending(&entry.path(), ending)) => {
                        self.add_file(&entry.path());
                    }
                    None => {}
                }
            }
        }
    }

    fn add_file(&mut self, path: &Path) {
        let Ok(found) = path.metadata() else { return };
        if !found.is_file() || self.results.contains(path) {
            return;
        }
        let time_ns = metadata::of(&found).mtime_ns;
        if self.recorded_ns.get(path).is_some_and(|recorded_ns| time_ns <= *recorded_ns) {
            return self.add(path, "");
        }
        if found.len() <= FILE_BYTES.min(self.left_bytes) {
            self.left_bytes -= found.len();
            let mut content = Hasher::default();
            if File::open(path).and_then(|file| content.read(&file, found.len(), |_| Ok(()))).is_ok() {
                return self.add(path, &content.sum().to_string());
            }
        }
        self.add(path, &format!("{} {time_ns}", found.len()));
    }
}

/// What changes without a change of the code.
fn is_left_out(entry: &DirEntry) -> bool {
    let name = entry.file_name();
    let name = name.to_string_lossy();
    name.starts_with('.')
        || matches!(&*name, "__pycache__" | "node_modules")
        || [".pyc", ".dist-info"].iter().any(|ending| name.ends_with(ending))
}

/// The folder that an entry is. A link counts only if it leads to a package, because others lead to data.
fn folder_of(entry: &DirEntry) -> Option<PathBuf> {
    let kind = entry.file_type().ok()?;
    let path = entry.path();
    if kind.is_symlink() && is_package(&path) {
        return path.canonicalize().ok();
    }
    kind.is_dir().then_some(path)
}

fn is_package(folder: &Path) -> bool {
    folder.join("__init__.py").exists()
}

fn is_environment(folder: &Path) -> bool {
    folder.join("pyvenv.cfg").exists() || folder.join("conda-meta").exists()
}

/// The path of a name such as `../../../bin/tool`.
fn joined(folder: &Path, name: &str) -> PathBuf {
    let mut path = folder.to_path_buf();
    for part in Path::new(name).components() {
        if part == Component::ParentDir {
            path.pop();
        } else {
            path.push(part);
        }
    }
    path
}

/// Up to `most` entries of a folder, sorted.
fn entries_of(folder: &Path, most: usize) -> Vec<DirEntry> {
    let mut entries: Vec<DirEntry> =
        fs::read_dir(folder).into_iter().flatten().flatten().take(most).collect();
    entries.sort_by_cached_key(DirEntry::file_name);
    entries
}

pub(super) fn paths_in(folder: &Path) -> Vec<PathBuf> {
    entries_of(folder, MAX_ENTRIES).iter().map(DirEntry::path).collect()
}

fn modified_ns(path: &Path) -> i64 {
    path.metadata().map_or(0, |found| metadata::of(&found).mtime_ns)
}

pub(super) fn has_ending(path: &Path, ending: &str) -> bool {
    path.extension() == Some(OsStr::new(ending))
}

/// The content of a file of an installer. Empty if it is missing or too large.
pub(super) fn read(path: &Path) -> Vec<u8> {
    if !path.metadata().is_ok_and(|found| found.is_file() && found.len() <= FILE_BYTES) {
        return Vec::new();
    }
    fs::read(path).unwrap_or_default()
}
