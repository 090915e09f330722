//! Finds out which folder keeps the node's account from a working folder. All of it blocks while a share does not answer.

use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::sys::statfs::{NFS_SUPER_MAGIC, statfs};
use nix::unistd::{AccessFlags, access, geteuid};
use protocol::closed_folders::{ClosedFolder, Denied};

/// Most links on the way to a folder, as in the kernel.
const MAX_LINKS: usize = 40;

/// Why the account may not enter this folder. `None` if it may, or if the folder is missing.
#[must_use]
pub fn closed_folder(workdir: &str) -> Option<ClosedFolder> {
    let mut reached = PathBuf::from("/");
    // The next name is the last one.
    let mut ahead: Vec<OsString> = Path::new(workdir).iter().rev().map(OsString::from).collect();
    let mut links = 0;
    while let Some(name) = ahead.pop() {
        if name == ".." {
            reached.pop();
        } else if let Ok(target) = fs::read_link(reached.join(&name)) {
            links += 1;
            ahead.extend(target.iter().rev().map(OsString::from));
        } else if name != "." {
            reached.push(name);
        }
        if links > MAX_LINKS || !reached.is_dir() {
            return None;
        }
        if access(&reached, AccessFlags::X_OK) == Err(Errno::EACCES) {
            let mut real = reached.clone();
            real.extend(ahead.iter().rev());
            return describe(Denied::Enter, &real, &reached);
        }
    }
    None
}

/// Why the account may not create files in this folder. `None` if it may, or if the folder is root's, which is not meant for results.
pub(crate) fn unwritable_folder(workdir: &str) -> Option<ClosedFolder> {
    let real = fs::canonicalize(workdir).ok()?;
    if access(&real, AccessFlags::W_OK) != Err(Errno::EACCES) || fs::metadata(&real).ok()?.uid() == 0 {
        return None;
    }
    describe(Denied::Write, &real, &real)
}

/// The same for a job's `HOME`, which may be root's.
pub(crate) fn unwritable_home(home: &str) -> Option<ClosedFolder> {
    let home = Path::new(home);
    if access(home, AccessFlags::W_OK) != Err(Errno::EACCES) {
        return None;
    }
    describe(Denied::Write, home, home)
}

fn describe(denied: Denied, real: &Path, refuser: &Path) -> Option<ClosedFolder> {
    let uid = geteuid().as_raw();
    let passwd = fs::read("/etc/passwd").unwrap_or_default();
    let passwd = String::from_utf8_lossy(&passwd);
    let mut homes = passwd.lines().filter_map(|line| line.split(':').nth(5));
    Some(ClosedFolder {
        denied,
        uid,
        account: name_in(&passwd, &uid.to_string()).unwrap_or_default(),
        real: real.to_str()?.into(),
        refuser: refuser.to_str()?.into(),
        group_bits: (fs::metadata(refuser).ok()?.mode() >> 3) as u8 & 7,
        is_home: homes.any(|home| Path::new(home).starts_with(real)) || is_given_to_owner(real),
        is_of_submitter: false,
        is_nfs: statfs(refuser).is_ok_and(|found| found.filesystem_type() == NFS_SUPER_MAGIC),
    })
}

/// Whether an administrator has made this folder for its owner, who could not have. That finds a home folder under any name.
fn is_given_to_owner(folder: &Path) -> bool {
    let (Ok(own), Some(Ok(parent))) = (fs::metadata(folder), folder.parent().map(fs::metadata)) else {
        return false;
    };
    let others_may_write = parent.mode() & 0o022 != 0;
    own.uid() != 0 && own.uid() != parent.uid() && !others_may_write
}

pub(crate) fn name_in(passwd: &str, uid: &str) -> Option<String> {
    let line = passwd.lines().find(|line| line.split(':').nth(2) == Some(uid))?;
    line.split(':').next().map(String::from)
}
