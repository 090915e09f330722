//! The warnings that a result gets from its node.

use std::path::{Path, PathBuf};

use protocol::{Warning, WarningCode};

use crate::os::remaining::KilledProcesses;

/// Longest name or path in a warning.
const NAME_BYTES: usize = 200;
/// Most inputs named in a warning.
const NAMED_INPUTS: usize = 3;
/// Where a system has the interpreters that no user has chosen.
const SYSTEM_FOLDERS: [&str; 3] = ["/bin", "/usr/bin", "/usr/local/bin"];
/// A text of the user, short enough and without control characters.
fn shown(name: &str) -> String {
    text::truncated(name, NAME_BYTES).replace(char::is_control, "?")
}

pub(crate) fn processes_killed(killed: &KilledProcesses) -> Warning {
    let name = shown(&killed.name);
    let which = match killed.count {
        1 => format!("1 process ({name}) was still running, and it was"),
        count => format!("{count} processes ({name} and others) were still running, and they were"),
    };
    WarningCode::ProcessesKilled.with(format!(
        "the program ended while {which} killed; put `wait` at the end of the script to let background commands finish"
    ))
}

/// For a job that has no other result than these files, which are deleted.
pub(crate) fn files_discarded(left_behind: &[String]) -> Option<Warning> {
    let mut names = left_behind.iter().filter(|name| !protocol::warning::is_cache(name));
    let name = shown(names.next()?);
    let argument = text::quoted(&name);
    let more = if names.next().is_some() { " and other files" } else { "" };
    Some(WarningCode::FilesDiscarded.with(format!(
        "the job printed nothing, and its folder was deleted with {name}{more}; \
         --output {argument} keeps that file, and --here runs the job in the current folder"
    )))
}

/// For a step whose patterns have taken these inputs as results.
pub(crate) fn input_as_result(inputs: &[PathBuf]) -> Option<Warning> {
    let mut names: Vec<String> =
        inputs.iter().take(NAMED_INPUTS).map(|path| shown(&path.to_string_lossy())).collect();
    match inputs.len() {
        0 => return None,
        count if count > NAMED_INPUTS => names.push(format!("{} more", count - NAMED_INPUTS)),
        _ => {}
    }
    Some(WarningCode::InputAsResult.with(format!(
        "a pattern in outputs also takes inputs that the job has not changed, and passes them on as results: {}; \
         narrow the pattern, write the results to a folder of their own, or leave old results out of inputs",
        names.join(", ")
    )))
}

/// For a script whose first line names one program while another runs it. `usual` is the name of the class's interpreter.
pub(crate) fn interpreter_missing(named: &str, used: &str, usual: &str) -> Option<Warning> {
    // Systems differ in where they have `sh` or `python3`, and in whether that is also called `python`.
    let is_usual = |folder: &&str| {
        [usual, usual.trim_end_matches('3')]
            .iter()
            .any(|name| Path::new(folder).join(name) == Path::new(named))
    };
    if named == used || SYSTEM_FOLDERS.iter().any(is_usual) {
        return None;
    }
    let (named, used) = (shown(named), shown(used));
    Some(WarningCode::InterpreterMissing.with(format!(
        "the script names {named} in its first line, which its node does not have, so {used} ran it; \
         install that program there, or change the line"
    )))
}

/// For a job whose node lacks `programs`, the folder `bin` of the user's environment.
pub(crate) fn environment_missing(programs: &str) -> Warning {
    let folder = shown(programs.strip_suffix("/bin").unwrap_or(programs));
    WarningCode::EnvironmentMissing.with(format!(
        "the job's node does not have your environment {folder}, so it used its own Python and packages; \
         give the job --packages requirements.txt, create the environment there under the same path, or submit from outside it"
    ))
}

/// For a job whose node cannot read all that activates the conda environment at `prefix`.
pub(super) fn not_activated(prefix: &str, error: &std::io::Error) -> Warning {
    let (folder, error) = (shown(prefix), shown(&error.to_string()));
    WarningCode::EnvironmentMissing.with(format!(
        "the job's node could not fully activate your conda environment {folder}, so the job may have lacked variables: {error}"
    ))
}
