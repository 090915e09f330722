//! Finds out whether the tasks of a step expect MPI.

use std::env;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use slurm::mpi;
use slurm::options::Options;

/// Programs that run one of their arguments.
const WRAPPERS: [&str; 9] =
    ["env", "nice", "nohup", "numactl", "perf", "stdbuf", "taskset", "time", "timeout"];
/// So many words after a wrapper are looked at.
const WRAPPED_WORDS: usize = 16;
/// So much of a script is searched for imports.
const SCRIPT_BYTES: u64 = 256 << 10;

/// Refuses several tasks that would run as unconnected copies, unless `--mpi=none` asks for that.
pub(super) fn check(options: &Options, tasks: u32) -> slurm::Result<()> {
    if tasks < 2 || options.text("mpi") == Some("none") {
        return Ok(());
    }
    let cause = match env::var("SLURM_MPI_TYPE").unwrap_or_default().as_str() {
        "" => of_command(&options.operands),
        "none" => None,
        kind => Some(format!("SLURM_MPI_TYPE is {kind}")),
    };
    cause.map_or(Ok(()), |cause| Err(mpi::refusal(&cause, tasks)))
}

/// Why the command is taken for MPI.
fn of_command(words: &[String]) -> Option<String> {
    let is_wrapper = WRAPPERS.iter().any(|name| Path::new(&words[0]).ends_with(name));
    let programs = if is_wrapper { WRAPPED_WORDS + 1 } else { 1 };
    for (position, word) in words.iter().enumerate().take(programs) {
        let Some(path) = find_program(word) else { continue };
        let name = word.rsplit('/').next().unwrap_or(word);
        if name.starts_with("python") {
            return of_python(&words[position + 1..]);
        }
        if let Some(cause) = of_program(word, &path) {
            return Some(cause);
        }
    }
    None
}

pub(super) fn find_program(word: &str) -> Option<PathBuf> {
    if word.contains('/') {
        return Some(PathBuf::from(word)).filter(|path| path.is_file());
    }
    env::split_paths(&env::var_os("PATH")?).map(|folder| folder.join(word)).find(|path| path.is_file())
}

fn of_program(word: &str, path: &Path) -> Option<String> {
    let start = start_of(path)?;
    if !start.starts_with("\x7fELF") {
        let is_python = start.lines().next()?.contains("python");
        return (is_python && mpi::imports_mpi4py(&start)).then(|| format!("{word} imports mpi4py"));
    }
    // `ldd` also finds MPI behind another library, such as PETSc.
    let listed = Command::new("ldd").arg("--").arg(path).stdin(Stdio::null()).output().ok()?;
    let listed = String::from_utf8_lossy(&listed.stdout);
    Some(format!("{word} links {}", mpi::library(&listed)?))
}

fn of_python(arguments: &[String]) -> Option<String> {
    let script = arguments.iter().find(|word| !word.starts_with('-'))?;
    if script == "mpi4py" || script.starts_with("mpi4py.") {
        return Some("Python runs mpi4py".into());
    }
    mpi::imports_mpi4py(&start_of(Path::new(script))?).then(|| format!("{script} imports mpi4py"))
}

/// The beginning of an ordinary file. Reading a pipe would take it from the tasks.
fn start_of(path: &Path) -> Option<String> {
    if !path.is_file() {
        return None;
    }
    let mut bytes = Vec::new();
    File::open(path).ok()?.take(SCRIPT_BYTES).read_to_end(&mut bytes).ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}
