//! Warns of a local script that a job runs without the packages that it names. For a payload, the cluster does that.

use std::path::Path;

use api_types::JobFields;
use protocol::WarningCode;
use protocol::limits::PAYLOAD_BYTES;
use protocol::packages::script;

use crate::terminal::output::{quoted, safe};
use crate::terminal::warnings;

/// Most commands of a shell script that are looked at.
const MAX_COMMANDS: usize = 100;
/// Words before a program that do not change how it runs.
const PREFIXES: [&str; 5] = ["exec", "time", "env", "nice", "nohup"];

/// Warns if the job runs such a script. `payload` is that of the job.
pub(crate) fn warn(job: &JobFields, payload: &str) {
    if job.packages.is_some() || job.class != "sh" {
        return;
    }
    let folder = Path::new(job.workdir.as_deref().unwrap_or_default());
    let found = if payload == protocol::EXEC_SCRIPT {
        in_command(job.args.iter().map(String::as_str), folder)
    } else {
        in_shell_script(payload, folder)
    };
    if let Some(name) = found {
        warn_of(name);
    }
}

/// Warns of the script with this name.
pub(crate) fn warn_of(name: &str) {
    warnings::warn(
        WarningCode::PackagesIgnored,
        safe(&format!("{}; add --packages {}", cause(name), quoted(name))),
    );
}

pub(crate) fn cause(name: &str) -> String {
    format!(
        "{name} names dependencies in its `{}` block, but the job does not install them",
        script::FIRST_LINE
    )
}

/// The first such script that these commands run. Its name is relative to `folder`.
pub(crate) fn in_shell_script<'a>(commands: &'a str, folder: &Path) -> Option<&'a str> {
    for command in commands.split(['\n', ';', '&', '|']).take(MAX_COMMANDS) {
        let words = command.split_whitespace().map(|word| word.trim_matches(['"', '\'']));
        if let Some(name) = in_command(words, folder) {
            return Some(name);
        }
    }
    None
}

fn in_command<'a>(mut words: impl Iterator<Item = &'a str>, folder: &Path) -> Option<&'a str> {
    let program = words.find(|word| !word.contains('=') && !PREFIXES.contains(word))?;
    if !script::is_interpreter(program) {
        let is_ignored =
            program.contains('/') && script::ignores_dependencies(&text_of(&folder.join(program))?, false);
        return is_ignored.then_some(program);
    }
    while let Some(word) = words.next() {
        match word {
            "-W" | "-X" => _ = words.next(),
            _ if word == "-" || word.starts_with("-m") || word.starts_with("-c") => return None,
            _ if word.starts_with('-') => {}
            // Python does not read the first line.
            name => return script::has_dependencies(&text_of(&folder.join(name))?).then_some(name),
        }
    }
    None
}

/// `None` for anything but a small text file. Reading a pipe would empty it.
fn text_of(path: &Path) -> Option<String> {
    path.metadata().ok().filter(|file| file.is_file() && file.len() <= PAYLOAD_BYTES as u64)?;
    http_service::read_text(path, PAYLOAD_BYTES as u64).ok()
}
