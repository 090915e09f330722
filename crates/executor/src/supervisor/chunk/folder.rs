//! The folder of a chunk's job. It holds the inputs and results of all items, and the folder of the item that runs.

use std::ffi::OsString;
use std::fs::{self, DirBuilder, Permissions};
use std::io::{ErrorKind, Result};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

use chunk::{EARLIER, EARLIER_OUTPUT, INPUTS, Item, ItemEnd, OVERFLOW, Plan, RESULTS, Record, item_folder};
use file_store::archive::{Entry, EntryKind};
use file_store::{Tree, metadata};
use system::folders;

use crate::output::output_names;
use crate::output::reads::Reader;

const OWN: &str = "chunk-item";
const SCRIPT: &str = "chunk-script";
pub(super) const OWN_MODE: u32 = 0o700;

pub(super) struct ChunkFolder {
    top: PathBuf,
    own: PathBuf,
    workdir: Option<PathBuf>,
    /// The inputs of all items, which lie in `top`.
    common_inputs: Vec<OsString>,
    has_item_inputs: bool,
    /// The names in the item's folder before it started.
    given: Vec<String>,
    /// Whether the item's folder is as a new one, which saves removing and creating it.
    is_unused: bool,
}

impl ChunkFolder {
    pub(super) fn open(top: &Path, plan: &Plan) -> Result<Self> {
        let mut common_inputs = names_in(top)?;
        let has_item_inputs = common_inputs.iter().any(|name| name == INPUTS);
        common_inputs.retain(|name| name != INPUTS && name != EARLIER);
        let own = top.join(OWN);
        DirBuilder::new().mode(OWN_MODE).create(&own)?;
        if plan.items.iter().any(|item| !item.outputs.is_empty()) {
            fs::create_dir(top.join(RESULTS))?;
        }
        let workdir = plan.has_workdir.then(std::env::current_dir).transpose()?;
        Ok(Self {
            top: top.into(),
            own,
            workdir,
            common_inputs,
            has_item_inputs,
            given: Vec::new(),
            is_unused: true,
        })
    }

    /// Makes the result files of the attempt before this one the job's own, and returns the output of that attempt.
    pub(super) fn take_earlier(&self) -> Result<Vec<u8>> {
        let earlier = self.top.join(EARLIER);
        let output = fs::read(earlier.join(EARLIER_OUTPUT))?;
        for name in [OVERFLOW, RESULTS] {
            if earlier.join(name).exists() {
                fs::rename(earlier.join(name), self.top.join(name))?;
            }
        }
        Ok(output)
    }

    /// The job's own folder.
    pub(super) fn top(&self) -> &Path {
        &self.top
    }

    /// The item's own folder.
    pub(super) fn own(&self) -> &Path {
        &self.own
    }

    /// The folder in which the item runs.
    pub(super) fn current(&self) -> &Path {
        self.workdir.as_ref().unwrap_or(&self.own)
    }

    /// Makes the item's folder what that of its job would be: new, with a copy of its inputs.
    pub(super) fn prepare(&mut self, item: &Item, attempt: u32) -> Result<()> {
        if attempt > 1 {
            remove(&self.results_of(item))?;
        }
        if !std::mem::take(&mut self.is_unused) {
            remove(&self.own)?;
            DirBuilder::new().mode(OWN_MODE).create(&self.own)?;
        }
        if !self.has_item_inputs && self.common_inputs.is_empty() {
            return Ok(());
        }
        let inputs = self.top.join(INPUTS).join(item_folder(item.number));
        if inputs.exists() {
            for name in names_in(&inputs)? {
                copy(&inputs.join(&name), &self.own.join(&name))?;
            }
        }
        // These come last, because files from other jobs and those of a retry replace inputs of the same name.
        for name in &self.common_inputs {
            copy(&self.top.join(name), &self.own.join(name))?;
        }
        self.given = names_in(&self.own)?.iter().map(|name| name.to_string_lossy().into()).collect();
        Ok(())
    }

    pub(super) fn script(&self) -> PathBuf {
        self.top.join(SCRIPT)
    }

    /// Adds the result files of an item that has ended to those of the job. Returns why it fails although its program has succeeded.
    pub(super) fn keep_results(&mut self, item: &Item, record: &mut Record) -> Option<String> {
        let has_succeeded = record.end == ItemEnd::Succeeded;
        self.is_unused = is_as_created(&self.own);
        if self.workdir.is_some() && !has_succeeded {
            return None;
        }
        let tree = self.workdir.clone().map_or_else(|| Tree::from(&self.own), Tree::guarded);
        let (entries, mut error) = output_names::find(&tree, &item.outputs, &Reader::default());
        // An earlier attempt of the item may have left others.
        record.left_behind.clear();
        if self.workdir.is_none() && !self.is_unused {
            record.left_behind = output_names::left_behind(&tree, &entries, &self.given);
        }
        for entry in entries {
            let name = entry.path.to_string_lossy();
            record.has_files = true;
            if let Err(cause) = self.keep(item, &entry) {
                error.get_or_insert_with(|| output_names::unreadable(&name, &cause));
            } else if entry.kind == EntryKind::Folder {
                record.folders.push(name.into());
            }
        }
        error.filter(|_| has_succeeded)
    }

    fn keep(&self, item: &Item, entry: &Entry) -> Result<()> {
        let (from, to) = (self.current().join(&entry.path), self.results_of(item).join(&entry.path));
        fs::create_dir_all(to.parent().unwrap_or(&to))?;
        // One unreadable file would keep the node from storing the results of all items.
        check_readable(&from)?;
        if self.workdir.is_none() && fs::rename(&from, &to).is_ok() {
            return Ok(());
        }
        copy(&from, &to)
    }

    fn results_of(&self, item: &Item) -> PathBuf {
        self.top.join(RESULTS).join(item_folder(item.number))
    }

    /// Removes what the node would name as left behind. It removes the rest itself.
    pub(super) fn close(&self) {
        let _ = remove(&self.own);
        let _ = fs::remove_file(self.top.join(SCRIPT));
    }
}

/// Whether this is an empty folder with [`OWN_MODE`].
pub(super) fn is_as_created(folder: &Path) -> bool {
    let has_mode = |found: fs::Metadata| found.is_dir() && found.permissions().mode() & 0o777 == OWN_MODE;
    fs::symlink_metadata(folder).is_ok_and(has_mode)
        && fs::read_dir(folder).is_ok_and(|mut entries| entries.next().is_none())
}

fn names_in(folder: &Path) -> Result<Vec<OsString>> {
    fs::read_dir(folder)?.map(|entry| Ok(entry?.file_name())).collect()
}

/// Removes whatever has this name.
pub(super) fn remove(path: &Path) -> Result<()> {
    match fs::symlink_metadata(path) {
        Ok(found) if found.is_dir() => folders::remove(path),
        Ok(_) => fs::remove_file(path),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

fn check_readable(path: &Path) -> Result<()> {
    let found = fs::symlink_metadata(path)?;
    if found.is_file() {
        fs::File::open(path)?;
    } else if found.is_dir() {
        for name in names_in(path)? {
            check_readable(&path.join(name))?;
        }
    }
    Ok(())
}

/// Copies a file, link or folder with its modes and times. Folders are merged, and anything else is replaced. The limit of a path's
/// length bounds the depth.
fn copy(from: &Path, to: &Path) -> Result<()> {
    let found = fs::symlink_metadata(from)?;
    let is_merged = found.is_dir() && fs::symlink_metadata(to).is_ok_and(|old| old.is_dir());
    if !is_merged {
        remove(to)?;
    }
    if found.is_dir() {
        fs::create_dir_all(to)?;
        fs::set_permissions(to, Permissions::from_mode(OWN_MODE))?;
        for name in names_in(from)? {
            copy(&from.join(&name), &to.join(&name))?;
        }
        fs::set_permissions(to, found.permissions())?;
    } else if found.is_symlink() {
        symlink(fs::read_link(from)?, to)?;
    } else if found.is_file() {
        fs::copy(from, to)?;
    } else {
        return Ok(());
    }
    metadata::set_mtime(to, metadata::of(&found).mtime_ns)
}
