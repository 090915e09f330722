//! Warns of data on a network file system, where SQLite's locks and shared memory do not work.

use std::path::Path;

use client_cli::output;

/// Types of file systems that other machines serve or share. Those in user space have `fuse.` before their name.
const REMOTE_TYPES: [&str; 21] = [
    "9p",
    "afs",
    "beegfs",
    "ceph",
    "ceph-fuse",
    "cifs",
    "gcsfuse",
    "gfs2",
    "glusterfs",
    "gpfs",
    "juicefs",
    "lustre",
    "nfs",
    "nfs4",
    "ocfs2",
    "rclone",
    "s3fs",
    "smb3",
    "sshfs",
    "vboxsf",
    "virtiofs",
];

/// Prints a warning if `path`, which need not exist yet, is not on a local disk. `what` names it.
pub(crate) fn warn_if_remote(what: &str, path: &Path) {
    let Ok(path) = std::path::absolute(path) else { return };
    let Some(existing) = path.ancestors().find_map(|folder| folder.canonicalize().ok()) else { return };
    // Read after the path was followed, which may have mounted it.
    let Ok(mounts) = std::fs::read("/proc/self/mountinfo") else { return };
    if let Some(kind) = remote_type(&String::from_utf8_lossy(&mounts), &existing) {
        output::print_notice(&format!(
            "understudy: warning: {what} {} is on a network file system ({kind}), where SQLite can fail or damage its file: \
             use a local disk",
            output::safe(&path.display().to_string())
        ));
    }
}

/// The type of the file system of a path without links, if it is remote. `mounts` has the form of `/proc/self/mountinfo`.
fn remote_type<'a>(mounts: &'a str, path: &Path) -> Option<&'a str> {
    let mount = |line: &'a str| {
        let (place, source) = line.split_once(" - ")?;
        Some((unescaped(place.split(' ').nth(4)?), source.split(' ').next()?))
    };
    let above = mounts.lines().filter_map(mount).filter(|(folder, _)| path.starts_with(folder));
    // Of several mounts on one folder this returns the last, which hides the others.
    let (_, kind) = above.max_by_key(|(folder, _)| folder.len())?;
    Some(kind.trim_start_matches("fuse.")).filter(|kind| REMOTE_TYPES.contains(kind))
}

/// The kernel writes these four characters of a path as octal numbers.
fn unescaped(folder: &str) -> String {
    folder.replace("\\040", " ").replace("\\011", "\t").replace("\\012", "\n").replace("\\134", "\\")
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOUNTS: &str = "\
22 1 8:1 / / rw,relatime shared:1 - ext4 /dev/sda1 rw
30 22 0:40 / /home rw shared:2 - autofs systemd-1 rw
31 30 0:41 / /home rw shared:3 master:1 - nfs4 files:/home rw,vers=4.2
32 31 8:2 / /home/anna/scratch rw - xfs /dev/sda2 rw
33 22 0:42 / /mnt/my\\040files rw - fuse.sshfs anna@files: rw
34 22 0:43 / /mnt/usb rw - fuseblk /dev/sdb1 rw
";

    #[test]
    fn the_nearest_mount_above_a_path_decides() {
        for (path, kind) in [
            ("/var/lib/understudy", None),
            ("/home", Some("nfs4")),
            ("/home/anna/data", Some("nfs4")),
            ("/home/anna/scratch/data", None),
            ("/homework", None),
            ("/mnt/my files/data", Some("sshfs")),
            ("/mnt/usb/data", None),
        ] {
            assert_eq!(remote_type(MOUNTS, Path::new(path)), kind, "{path}");
        }
    }
}
