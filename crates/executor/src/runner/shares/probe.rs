//! Finds the folder at which a path stops answering. A thread walks down the path, and says before each call which folder is to blame
//! if the call does not return. That is the top of the share, so that one finding covers all jobs that use it.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use nix::sys::statfs::{AUTOFS_SUPER_MAGIC, statfs};
use parking_lot::Mutex;
use protocol::hung_folders::is_within;
use tokio::time::timeout;

use super::threads::{self, Call};
use super::touch::{touch, touch_entry};

/// Time after which a folder counts as hung.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout is used up in so many waits, so that a suspension of the node counts as one of them.
const WAITS: u32 = 20;
/// Reading it asks no file system.
const MOUNTS: &str = "/proc/self/mountinfo";
/// Pause between two checks whether a hung share is still mounted.
const MOUNT_PAUSE: Duration = Duration::from_secs(1);

/// A folder that does not answer.
pub(super) struct Stuck {
    /// As the job has named it.
    pub(super) folder: String,
    call: Call<()>,
    /// The path of that call, and the mount that it was made on.
    real: PathBuf,
    mount: Option<Mount>,
}

impl Stuck {
    /// Waits until the call returns, or another mount has taken the place of the share. After `umount -l`, the call may never return.
    pub(super) async fn wait_for_end(mut self) {
        while timeout(MOUNT_PAUSE, &mut self.call).await.is_err() {
            let Ok(mounts) = fs::read(MOUNTS) else { continue };
            if Mount::of(&mounts, &self.real) != self.mount {
                return;
            }
        }
    }
}

/// A line of [`MOUNTS`].
#[derive(Debug, PartialEq, Eq)]
struct Mount {
    id: String,
    /// Whether the path that was asked for is its mount point.
    is_top: bool,
}

impl Mount {
    /// The mount that contains a path without links. `mounts` is the text of [`MOUNTS`].
    fn of(mounts: &[u8], path: &Path) -> Option<Self> {
        let mut escaped = String::new();
        for letter in path.to_string_lossy().chars() {
            match letter {
                ' ' | '\t' | '\n' | '\\' => escaped += &format!("\\{:03o}", u32::from(letter)),
                _ => escaped.push(letter),
            }
        }
        let mut found = None;
        let mut longest = 0;
        for line in String::from_utf8_lossy(mounts).lines() {
            let mut fields = line.split(' ');
            let (Some(id), Some(point)) = (fields.next(), fields.nth(3)) else { continue };
            // A later mount covers an earlier one.
            if point.len() >= longest && is_within(&escaped, point) {
                longest = point.len();
                found = Some(Self { id: id.to_owned(), is_top: is_within(point, &escaped) });
            }
        }
        found
    }
}

/// The call that a walk makes now.
#[derive(Debug, Default)]
struct Step {
    number: u64,
    /// The beginning of the path that the call is about.
    named: PathBuf,
    /// The same without links.
    real: PathBuf,
    /// The beginning of the path at which it has entered the file system that contains `named`. `None` if that one cannot be to blame.
    top: Option<PathBuf>,
    /// Nobody needs the rest of the walk.
    is_last: bool,
}

/// Returns the first folder on these paths that does not answer. `None` also if no thread is free.
pub(super) async fn find_stuck(paths: Vec<String>) -> Option<Stuck> {
    // Usually all answer at once, and the walk can be saved.
    let all = paths.clone();
    let quick = threads::try_start(move || touch(&all)).ok()?;
    if timeout(PROBE_TIMEOUT / WAITS, quick).await.is_ok() {
        return None;
    }
    let step = Arc::new(Mutex::new(Step::default()));
    let mut walk = Walk { step: Arc::clone(&step), asked_devices: BTreeSet::new() };
    let walk_all = move || {
        for path in &paths {
            // A path that does not exist has answered too.
            let _ = walk.down(Path::new(path));
        }
    };
    let mut call = threads::try_start(walk_all).ok()?;
    let mut number = 0;
    let mut waits = 0;
    while timeout(PROBE_TIMEOUT / WAITS, &mut call).await.is_err() {
        let mut step = step.lock();
        if step.number != number {
            number = step.number;
            waits = 0;
        }
        waits += 1;
        if waits > WAITS && number > 0 {
            step.is_last = true;
            let mount = Mount::of(&fs::read(MOUNTS).unwrap_or_default(), &step.real);
            let folder = step.culprit(mount.as_ref()).to_string_lossy().into_owned();
            return Some(Stuck { folder, call, real: step.real.clone(), mount });
        }
    }
    None
}

impl Step {
    /// `mount` is that of `real`.
    fn culprit(&self, mount: Option<&Mount>) -> &Path {
        match (&self.top, mount) {
            (Some(top), Some(Mount { is_top: false, .. })) => top,
            _ => &self.named,
        }
    }
}

struct Walk {
    step: Arc<Mutex<Step>>,
    asked_devices: BTreeSet<u64>,
}

impl Walk {
    /// Returns `None` if it has not reached the end of the path.
    fn down(&mut self, path: &Path) -> Option<()> {
        let mut named = PathBuf::from("/");
        let mut real = named.clone();
        let mut device = fs::metadata(&named).ok()?.dev();
        let mut top: Option<PathBuf> = None;
        for part in path.components().skip(1) {
            named.push(part);
            real.push(part);
            self.announce(&named, &real, top.as_deref())?;
            touch_entry(&real);
            let mut found = fs::symlink_metadata(&real).ok()?;
            if found.is_symlink() || part == Component::ParentDir {
                // The link may lead to another file system.
                let target =
                    real.read_link().map_or_else(|_| real.clone(), |target| real.with_file_name(target));
                self.announce(&named, &target, None)?;
                touch(&[&real]);
                real = real.canonicalize().ok()?;
                found = fs::metadata(&real).ok()?;
            }
            if found.dev() == device {
                continue;
            }
            device = found.dev();
            top = Some(named.clone());
            if self.asked_devices.contains(&device) {
                continue;
            }
            self.announce(&named, &real, None)?;
            touch(&[&real]);
            if statfs(&real).ok()?.filesystem_type() == AUTOFS_SUPER_MAGIC {
                // Each entry of an automounter is a share of its own.
                top = None;
            } else {
                self.asked_devices.insert(device);
            }
        }
        Some(())
    }

    /// Returns `None` if the walk must end.
    fn announce(&self, named: &Path, real: &Path, top: Option<&Path>) -> Option<()> {
        let mut step = self.step.lock();
        if step.is_last {
            return None;
        }
        let top = top.map(Path::to_path_buf);
        *step = Step { number: step.number + 1, named: named.into(), real: real.into(), top, is_last: false };
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_system_is_blamed_for_its_entries_but_not_for_what_is_mounted_in_it() {
        let mounts =
            b"30 1 8:2 / /home rw - ext4 /dev/sda2 rw\n31 30 0:50 / /home/our\\040data rw - nfs a:/b rw\n";
        let culprit = |path: &str, top: Option<&str>| {
            let top = top.map(PathBuf::from);
            Step { named: path.into(), real: path.into(), top, ..Step::default() }
                .culprit(Mount::of(mounts, Path::new(path)).as_ref())
                .to_owned()
        };
        assert_eq!(culprit("/home/our data", Some("/home")), Path::new("/home/our data"));
        assert_eq!(culprit("/home/our data/7", Some("/home/our data")), Path::new("/home/our data"));
        assert_eq!(culprit("/link", None), Path::new("/link"));
    }
}
