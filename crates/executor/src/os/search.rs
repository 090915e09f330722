//! Finds programs and folders on this node.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use nix::unistd::{AccessFlags, access};

/// The node's own program, for the supervisor that starts it.
pub(crate) const OWN_PROGRAM: &str = "/proc/self/exe";

/// Returns the `PATH` in which programs are looked up.
pub(crate) fn search_path() -> String {
    std::env::var("PATH").unwrap_or_else(|_| "/usr/local/bin:/usr/bin:/bin".into())
}

/// Returns the path of the executable file with this name in `PATH`. Returns `None` if there is none.
pub(crate) fn find_program(name: &str) -> Option<String> {
    find_program_in(&search_path(), name)
}

/// Returns the path of the executable file with this name in the folders of `search_path`. Returns `None` if there is none.
pub(crate) fn find_program_in(search_path: &str, name: &str) -> Option<String> {
    search_path
        .split(':')
        .filter(|folder| !folder.is_empty())
        .map(|folder| format!("{folder}/{name}"))
        .find(|path| is_program(path))
}

/// Returns the path of uv. The `PATH` of a service lacks `~/.local/bin`, where pipx and uv's own installer put it.
#[must_use]
pub fn find_uv() -> Option<String> {
    let of_user = || Some(format!("{}/.local/bin/uv", std::env::home_dir()?.to_str()?));
    find_program("uv").or_else(|| of_user().filter(|path| is_program(path)))
}

/// Returns true if the path is an executable file.
pub(crate) fn is_program(path: &str) -> bool {
    fs::metadata(path).is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
}

/// Returns true if the path is a folder in which programs can run. On NFS it asks the server.
#[must_use]
pub fn is_folder(path: &str) -> bool {
    crate::os::nfs::refresh(path);
    fs::metadata(path).is_ok_and(|found| found.is_dir()) && access(path, AccessFlags::X_OK).is_ok()
}

/// Returns true if a job could start this program: a path, or a name in the node's `PATH`.
#[must_use]
pub fn has_program(program: &str) -> bool {
    if program.contains('/') { is_program(program) } else { find_program(program).is_some() }
}
