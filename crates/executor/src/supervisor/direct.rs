//! Finds the program of `understudy exec`, so that it can start without the shell that would only replace itself by it.

use std::collections::BTreeMap;

use protocol::EXEC_SCRIPT;

use crate::os::login_env::is_shell_name;
use crate::os::search::find_program_in;
use crate::plan::control::StartRequest;

/// Variables that a shell does not pass on as it got them.
const SHELL_VARIABLES: [&str; 8] = ["_", "IFS", "LINENO", "OLDPWD", "OPTIND", "PPID", "PWD", "SHLVL"];

/// Returns the path that the shell would execute. `None` for any other script, and if the shell could make a difference.
pub(super) fn program(request: &StartRequest) -> Option<String> {
    let is_exec =
        request.script.as_deref() == Some(EXEC_SCRIPT.as_bytes()) && request.program.ends_with("/sh");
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

/// Whether a shell leaves these variables as they are. It drops those whose names it could not use.
fn is_passed_on(env: &BTreeMap<String, String>) -> bool {
    env.keys().all(|name| is_shell_name(name) && !SHELL_VARIABLES.contains(&name.as_str()))
}
