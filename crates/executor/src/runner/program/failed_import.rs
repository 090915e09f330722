//! Explains why a Python script cannot import a module of the job's folder. Python looks beside the script, and a payload is written
//! elsewhere. The folder is not added to `sys.path`, because an input such as `random.py` would then run as code.

use std::path::{Path, PathBuf};
use std::time::Duration;

use file_store::{CancelFlag, Tree};
use protocol::{AttemptEnd, Outcome, Warning, WarningCode};
use tokio::time::timeout;

use crate::runner::output_files::ExpectedFiles;
use crate::runner::workdir::read_apart;

/// The end of standard error in which the last line is searched.
const TAIL_BYTES: usize = 300;
/// Most entries of a folder among which a module is searched.
const SEARCHED_ENTRIES: usize = 1_000;
/// Longest look into the folder. A `workdir` may hang.
const LOOK_TIMEOUT: Duration = Duration::from_secs(1);

/// `work` is the folder of a job without a `workdir`.
pub(super) async fn warning(files: &ExpectedFiles, work: PathBuf, outcome: &Outcome) -> Option<Warning> {
    if !files.is_python_script || outcome.end == AttemptEnd::Success {
        return None;
    }
    let module = missing_module(&outcome.stderr)?;
    let folder = Tree::guarded(files.workdir.clone().unwrap_or(work));
    let look = move |_: &CancelFlag| Ok(find(&folder, module));
    let name = timeout(LOOK_TIMEOUT, read_apart(false, look)).await.ok()?.ok()??;
    Some(WarningCode::ScriptImport.with(format!(
        "{name} is in the job's folder, but a script that is sent as the payload cannot import from there; \
         run the script as a file of that folder, as in: -- python3 train.py"
    )))
}

/// The file or the package of a module. A folder without Python files, such as the logs in `wandb`, is none.
fn find(folder: &Tree, module: String) -> Option<String> {
    let file = format!("{module}.py");
    if folder.entry(file.as_str().into()).is_ok() {
        return Some(file);
    }
    let mut entries = folder.read_dir(Path::new(&module)).ok()?.flatten().take(SEARCHED_ENTRIES);
    let has_code = entries.any(|entry| entry.path().extension().is_some_and(|extension| extension == "py"));
    has_code.then_some(module)
}

/// A name with a dot means that Python has found its package elsewhere.
fn missing_module(stderr: &[u8]) -> Option<String> {
    let tail = String::from_utf8_lossy(&stderr[stderr.len().saturating_sub(TAIL_BYTES)..]);
    let tail = text::plain_text(&tail);
    let name = text::python::missing_module(tail.trim_end().lines().next_back()?)?;
    let is_name = !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || c == '_');
    is_name.then(|| name.to_string())
}
