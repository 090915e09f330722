//! Variables that scripts expect of a login: `USER`, `LOGNAME`, `SHELL` and `TMPDIR`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use nix::unistd::{AccessFlags, access, geteuid};

/// The user that the node runs as. Not from `getpwuid`, whose modules a static program cannot load, and which may wait for a network.
static USER: LazyLock<String> = LazyLock::new(|| {
    let (uid, passwd) = (geteuid().to_string(), std::fs::read("/etc/passwd").unwrap_or_default());
    let variable = |name| std::env::var(name).ok().filter(|user| !user.is_empty());
    name_in(&String::from_utf8_lossy(&passwd), &uid)
        .or_else(|| ["USER", "LOGNAME"].into_iter().find_map(variable))
        .unwrap_or(uid)
});

/// Adds the variables that `env` lacks. If the node has no folder for `TMPDIR`, the supervisor creates one. That is the last choice,
/// because its path may be too long for a Unix socket, and it shares the disk with the node's data.
pub(crate) fn add_to(env: &mut BTreeMap<String, String>) {
    // The shell is that of cron: the user of a service has `nologin`.
    for (name, value) in [("USER", USER.as_str()), ("LOGNAME", USER.as_str()), ("SHELL", "/bin/sh")] {
        env.entry(name.into()).or_insert_with(|| value.into());
    }
    let mut folders = std::env::var("TMPDIR").into_iter().chain(["/tmp".to_string()]);
    if let Some(folder) = folders.find(|folder| is_writable_folder(folder)) {
        env.entry("TMPDIR".into()).or_insert(folder);
    }
}

pub(super) fn name_in(passwd: &str, uid: &str) -> Option<String> {
    let line = passwd.lines().find(|line| line.split(':').nth(2) == Some(uid))?;
    line.split(':').next().map(String::from)
}

fn is_writable_folder(path: &str) -> bool {
    path.starts_with('/') && access(format!("{path}/.").as_str(), AccessFlags::W_OK).is_ok()
}

/// Whether a shell can have a variable of this name.
pub(crate) fn is_shell_name(name: &str) -> bool {
    name.starts_with(|first: char| !first.is_ascii_digit())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}
