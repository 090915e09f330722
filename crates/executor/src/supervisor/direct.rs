//! Finds the program of `understudy exec`, so that it can start without the shell that would only replace itself by it.

use std::collections::BTreeMap;

use crate::control::StartRequest;
use crate::executor::find_program_in;

/// The script that `understudy exec` sends. It runs its arguments as a command.
pub const EXEC: &[u8] = b"exec \"$@\"\n";
/// Variables that a shell does not pass on as it got them.
const SHELL_VARIABLES: [&str; 8] = ["_", "IFS", "LINENO", "OLDPWD", "OPTIND", "PPID", "PWD", "SHLVL"];

/// Returns the path that the shell would execute. `None` for any other script, and if the shell could make a difference.
pub(super) fn program(request: &StartRequest) -> Option<String> {
    let is_exec = request.script.as_deref() == Some(EXEC) && request.program.ends_with("/sh");
    let name = request.args.first().filter(|name| is_exec && !name.starts_with('-'))?;
    if !is_passed_on(&request.env) {
        return None;
    }
    if name.contains('/') {
        return Some(name.clone());
    }
    // Relative folders depend on where the program runs, and dash reads options after a `%`.
    let is_plain =
        |path: &&String| path.split(':').all(|folder| folder.starts_with('/') && !folder.contains('%'));
    find_program_in(request.env.get("PATH").filter(is_plain)?, name)
}

/// Whether a shell can have a variable of this name.
pub(crate) fn is_shell_name(name: &str) -> bool {
    name.starts_with(|first: char| !first.is_ascii_digit())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

/// Whether a shell leaves these variables as they are. It drops those whose names it could not use.
fn is_passed_on(env: &BTreeMap<String, String>) -> bool {
    env.keys().all(|name| is_shell_name(name) && !SHELL_VARIABLES.contains(&name.as_str()))
}
