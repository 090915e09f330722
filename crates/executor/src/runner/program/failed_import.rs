//! Explains why a Python script cannot import a module of the job's folder. Python looks beside the script, and a payload is written
//! elsewhere. The folder is not added to `sys.path`, because an input such as `random.py` would then run as code.

use std::time::Duration;

use file_store::{CancelFlag, Tree};
use protocol::{AttemptEnd, Outcome, Warning, WarningCode};
use tokio::time::timeout;

use crate::runner::output_files::ExpectedFiles;
use crate::runner::workdir::read_apart;

/// How Python begins the last line of such a failure.
const ERROR: &str = "ModuleNotFoundError: No module named '";
/// The end of standard error in which that line is searched.
const TAIL_BYTES: usize = 300;
/// Longest look into a `workdir`, which may hang.
const LOOK_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) async fn warning(files: &ExpectedFiles, outcome: &Outcome) -> Option<Warning> {
    if !files.is_python_script || outcome.end == AttemptEnd::Success {
        return None;
    }
    let module = missing_module(&outcome.stderr)?;
    let mut names = [format!("{module}.py"), module].into_iter();
    let name = match files.workdir.clone() {
        Some(folder) => {
            let folder = Tree::guarded(folder);
            let look = move |_: &CancelFlag| Ok(names.find(|name| folder.entry(name.into()).is_ok()));
            timeout(LOOK_TIMEOUT, read_apart(false, look)).await.ok()?.ok()??
        }
        None => names.find(|name| files.given.iter().any(|given| given.split('/').next() == Some(name)))?,
    };
    Some(WarningCode::ScriptImport.with(format!(
        "{name} is in the job's folder, but a script that is sent as the payload cannot import from there; \
         run the script as a file of that folder, as in: -- python3 train.py"
    )))
}

/// A name with a dot means that Python has found its package elsewhere.
fn missing_module(stderr: &[u8]) -> Option<String> {
    let tail = String::from_utf8_lossy(&stderr[stderr.len().saturating_sub(TAIL_BYTES)..]);
    let tail = text::plain_text(&tail);
    let name = tail.trim_end().lines().next_back()?.strip_prefix(ERROR)?.strip_suffix('\'')?;
    let is_name = !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || c == '_');
    is_name.then(|| name.to_string())
}
