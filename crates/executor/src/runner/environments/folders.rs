//! Environments on the disk. All functions here block.
//!
//! ```text
//! environments/OWNER/cache            uv's cache                  OWNER: a sum of the submitter and the kind of isolation
//!                    pythons          what uv has downloaded
//!                    SUM-RANDOM/venv  the environment             SUM: of the field `packages`
//!                               ready the marker
//!              removed-RANDOM         is being deleted
//! ```
//! An environment contains its own path, so it is built in place. Each build has a new folder, so that it meets neither the jobs of
//! the environment that it replaces nor the processes of a build that was stopped. A sandbox shows only `venv`, never the marker.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{Error, Result};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use system::folders;

use super::recipe::Key;
use crate::plan::launcher::Sandbox;
use crate::plan::venv::is_python;

pub(super) const CACHE: &str = "cache";
pub(super) const PYTHONS: &str = "pythons";
/// Where an isolated program finds [`PYTHONS`].
pub(super) const PYTHONS_INSIDE: &str = "/understudy/pythons";
const VENV: &str = "venv";
const MARKER: &str = "ready";
const REMOVED_PREFIX: &str = "removed-";
const BLOCK_BYTES: u64 = 512;
/// The second line is a command for the shell, and a string for Python. A `#!` line cannot hold every path.
const PIP: &str =
    concat!("#!/bin/sh\n", r#""exec" "${0%/*}/python" "$0" "$@""#, "\n", include_str!("pip_command.py"));

/// The folder of an environment.
#[derive(Debug)]
pub(crate) struct Environment {
    pub(super) folder: PathBuf,
    /// The default if the build has not come to its end.
    pub(super) marker: Marker,
}

/// What is written when all files of an environment are durable.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Marker {
    pub(super) key: Key,
    built_at: Option<SystemTime>,
    pub(super) bytes: u64,
    /// Such as `python3.12`.
    pub(super) python: String,
    /// The interpreter that the environment links to, or the image that has it.
    base: String,
    base_stamp: Stamp,
    /// When a package was last installed or removed. `None` if jobs cannot do that.
    packages_changed_at: Option<SystemTime>,
}

/// Differs when a file has been replaced.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Stamp {
    bytes: u64,
    modified_s: i64,
}

/// The folder of a build.
#[derive(Debug)]
pub(crate) struct Draft {
    folder: PathBuf,
}

impl Stamp {
    fn of(path: &Path) -> Result<Self> {
        let found = fs::metadata(path)?;
        Ok(Self { bytes: found.len(), modified_s: found.mtime() })
    }
}

impl Environment {
    pub(super) fn is_complete(&self) -> bool {
        self.marker.built_at.is_some()
    }

    pub(super) fn has_prefix(&self, prefix: &str) -> bool {
        self.folder.file_name().is_some_and(|name| name.to_string_lossy().starts_with(prefix))
    }

    pub(super) fn venv(&self) -> PathBuf {
        self.folder.join(VENV)
    }

    pub(super) fn pythons(&self) -> PathBuf {
        self.folder.with_file_name(PYTHONS)
    }

    /// The path of the interpreter or image that it was built with.
    pub(crate) fn base(&self) -> &str {
        &self.marker.base
    }

    /// Whether it is still there, [`Self::base`] is the same, and no job has installed or removed a package.
    pub(crate) fn is_intact(&self) -> bool {
        let has_base = Stamp::of(Path::new(self.base())).is_ok_and(|stamp| stamp == self.marker.base_stamp);
        has_base && !self.is_changed() && self.folder.join(MARKER).exists()
    }

    /// Whether a job has installed or removed a package.
    pub(crate) fn is_changed(&self) -> bool {
        let packages = site_packages(&self.venv(), &self.marker.python);
        self.marker.packages_changed_at.is_some_and(|changed_at| modified(&packages) != changed_at)
    }

    pub(super) fn saved_use(&self) -> SystemTime {
        modified(&self.folder.join(MARKER))
    }

    /// Keeps the order of removal for the next run of the node.
    pub(super) fn save_use(&self, used_at: SystemTime) {
        let _ = File::open(self.folder.join(MARKER)).and_then(|marker| marker.set_modified(used_at));
    }

    pub(super) fn discard(&self, top: &Path) {
        let _ = fs::remove_file(self.folder.join(MARKER));
        discard(top, &self.folder);
    }
}

impl Draft {
    pub(super) fn create(owner: &Path, prefix: &str) -> Result<Self> {
        let draft = Self { folder: owner.join(format!("{prefix}{:08x}", random()? >> 32)) };
        for folder in [draft.cache(), draft.pythons(), draft.venv()] {
            DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
        }
        Ok(draft)
    }

    pub(super) fn venv(&self) -> PathBuf {
        self.folder.join(VENV)
    }

    pub(super) fn cache(&self) -> PathBuf {
        self.folder.with_file_name(CACHE)
    }

    pub(super) fn pythons(&self) -> PathBuf {
        self.folder.with_file_name(PYTHONS)
    }

    /// Whether the environment of an isolated build has a Python that uv has downloaded.
    pub(crate) fn has_isolated_download(&self) -> bool {
        self.interpreter().is_ok_and(|path| path.starts_with(PYTHONS_INSIDE))
    }

    /// As the build sees it.
    fn interpreter(&self) -> Result<PathBuf> {
        let programs = self.venv().join("bin");
        Ok(programs.join(fs::read_link(programs.join("python"))?))
    }

    /// Writes the marker. No process of the build may be left.
    pub(super) fn seal(&self, key: Key, sandbox: Option<&Sandbox>) -> Result<Environment> {
        let base = self.base(sandbox)?;
        let python = self.python_name()?;
        add_pip(&self.venv(), &python)?;
        let mut packages_changed_at = None;
        if sandbox.is_none() {
            let packages = site_packages(&self.venv(), &python);
            // Otherwise the first import would look like a change.
            fs::create_dir_all(packages.join("__pycache__"))?;
            packages_changed_at = Some(modified(&packages));
        }
        let marker = Marker {
            key,
            built_at: Some(SystemTime::now()),
            bytes: tree_bytes(&self.folder),
            python,
            packages_changed_at,
            base_stamp: Stamp::of(&base)?,
            base: base.to_string_lossy().into_owned(),
        };
        self.sync()?;
        folders::write_private(&self.folder.join(MARKER), &serde_json::to_vec(&marker)?)?;
        Ok(Environment { folder: self.folder.clone(), marker })
    }

    /// See [`Marker::base`].
    fn base(&self, sandbox: Option<&Sandbox>) -> Result<PathBuf> {
        if let Some(image) = sandbox.and_then(Sandbox::image) {
            return Ok(image.to_path_buf());
        }
        let interpreter = self.interpreter()?;
        let Ok(below) = interpreter.strip_prefix(PYTHONS_INSIDE) else { return Ok(interpreter) };
        let mut parts = below.iter();
        let mut version = self.pythons().join(parts.next().unwrap_or_default());
        // uv links a minor version to its newest patch, by a path that is valid only in the sandbox.
        if let Ok(patch) = fs::read_link(&version) {
            version.set_file_name(patch.file_name().unwrap_or_default());
        }
        Ok(version.join(parts.as_path()))
    }

    fn python_name(&self) -> Result<String> {
        let found = names_in(&self.venv().join("lib")).into_iter().find(|name| is_python(name));
        found.ok_or_else(|| Error::other("uv has made no folder for packages"))
    }

    /// One call for the whole file system takes far less time than one for each of some ten thousand files.
    fn sync(&self) -> Result<()> {
        Ok(nix::unistd::syncfs(File::open(&self.folder)?)?)
    }

    pub(super) fn remove(&self) {
        remove(&self.venv());
        // Until the cache is durable, this folder tells the next run of the node not to trust it.
        let _ = self.sync();
        remove(&self.folder);
    }
}

/// Writes the commands of pip that an environment lacks. Otherwise a job would find those of the node, and
/// change the node's Python.
pub(super) fn add_pip(venv: &Path, python: &str) -> Result<()> {
    let programs = venv.join("bin");
    // A link that an isolated build has made could lead out of its sandbox.
    if programs.is_symlink() {
        return Err(Error::other("the folder bin of the environment is a link"));
    }
    let version = python.trim_matches(char::is_alphabetic);
    for name in ["pip", "pip3", &format!("pip{version}")] {
        if fs::symlink_metadata(programs.join(name)).is_err() {
            let draft = venv.with_file_name(name);
            folders::write_private(&draft, PIP.as_bytes())?;
            fs::set_permissions(&draft, Permissions::from_mode(0o755))?;
            fs::rename(draft, programs.join(name))?;
        }
    }
    Ok(())
}

fn site_packages(venv: &Path, python: &str) -> PathBuf {
    venv.join("lib").join(python).join("site-packages")
}

fn random() -> Result<u64> {
    system::random_u64().map_err(Error::other)
}

fn names_in(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().into_string().ok()).collect()
}

/// Others, such as `lost+found` on a disk of its own, are left alone.
pub(super) fn owner_names(top: &Path) -> Vec<String> {
    let mut names = names_in(top);
    names.retain(|name| name.bytes().all(|byte| byte.is_ascii_hexdigit()));
    names
}

/// In the order in which they were built.
pub(super) fn read_environments(owner: &Path) -> Vec<Environment> {
    let mut found = Vec::new();
    for name in names_in(owner) {
        if name == CACHE || name == PYTHONS {
            continue;
        }
        let folder = owner.join(name);
        let written = fs::read(folder.join(MARKER)).unwrap_or_default();
        found.push(Environment { folder, marker: serde_json::from_slice(&written).unwrap_or_default() });
    }
    found.sort_by_key(|environment| environment.marker.built_at);
    found
}

pub(super) fn modified(path: &Path) -> SystemTime {
    fs::metadata(path).and_then(|found| found.modified()).unwrap_or(SystemTime::UNIX_EPOCH)
}

/// Moves a folder aside in one step, so that nobody finds half of it. [`remove_discarded`] deletes it.
pub(super) fn discard(top: &Path, folder: &Path) {
    let aside = random().map(|number| top.join(format!("{REMOVED_PREFIX}{number:016x}")));
    // A full disk may have no room for the new name.
    if aside.and_then(|aside| fs::rename(folder, aside)).is_err() {
        remove(folder);
    }
}

pub(super) fn remove_discarded(top: &Path) {
    for name in names_in(top) {
        if name.starts_with(REMOVED_PREFIX) {
            remove(&top.join(name));
        }
    }
}

fn remove(folder: &Path) {
    if let Err(error) = folders::remove(folder) {
        tracing::warn!(%error, folder = %folder.display(), "cannot remove a folder of packages");
    }
}

/// The blocks that the content of a folder occupies. Follows no links.
pub(super) fn tree_bytes(top: &Path) -> u64 {
    let mut bytes = 0;
    let mut folders = vec![top.to_path_buf()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
            let Ok(found) = entry.metadata() else { continue };
            if found.is_dir() {
                bytes += found.blocks() * BLOCK_BYTES;
                folders.push(entry.path());
            } else {
                // A file in uv's cache has several names.
                bytes += found.blocks() * BLOCK_BYTES / found.nlink().max(1);
            }
        }
    }
    bytes
}
