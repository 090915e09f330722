//! Empties the temporary folders of a sandbox between items. Shared folders of the node can be mounted at or below them, and stay.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, Permissions};
use std::io::Result;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use super::folder::{OWN_MODE, is_as_created, remove};
use crate::plan::launcher::private_folders;

/// The place of the mount point in a line of `mountinfo`.
const MOUNT_POINT_FIELD: usize = 4;

/// None outside a sandbox.
pub(super) struct TemporaryFolders(Vec<&'static Path>);

impl TemporaryFolders {
    /// Takes what the launcher has said about them out of the job's variables.
    pub(super) fn take_from(env: &mut BTreeMap<String, String>) -> Self {
        Self(private_folders(env))
    }

    pub(super) fn empty(&self) -> Result<()> {
        for folder in self.0.iter().filter(|folder| !is_as_created(folder)) {
            fs::set_permissions(folder, Permissions::from_mode(OWN_MODE))?;
            // Read each time, because an item can rename a folder above a mount point.
            remove_below(folder, &mount_points()?)?;
        }
        Ok(())
    }
}

fn remove_below(folder: &Path, mount_points: &[PathBuf]) -> Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        let listed = escaped(&path);
        if !mount_points.iter().any(|point| point.starts_with(&listed)) {
            remove(&path)?;
        } else if !mount_points.contains(&listed) {
            remove_below(&path, mount_points)?;
        }
    }
    Ok(())
}

/// In the form of [`escaped`].
fn mount_points() -> Result<Vec<PathBuf>> {
    let mut points = Vec::new();
    for line in fs::read("/proc/self/mountinfo")?.split(|byte| *byte == b'\n') {
        if let Some(point) = line.split(|byte| *byte == b' ').nth(MOUNT_POINT_FIELD) {
            points.push(OsStr::from_bytes(point).into());
        }
    }
    Ok(points)
}

/// A path as `mountinfo` writes it.
fn escaped(path: &Path) -> PathBuf {
    let mut bytes = Vec::new();
    for byte in path.as_os_str().as_bytes() {
        if b" \t\n\\".contains(byte) {
            bytes.extend(format!("\\{byte:03o}").bytes());
        } else {
            bytes.push(*byte);
        }
    }
    OsStr::from_bytes(&bytes).into()
}
