//! `srun` does not connect its tasks. Each task of an MPI program would take itself for the only one, do all the work and succeed.

use api_types::Warning;
use protocol::WarningCode;

use crate::Refusal;

const REMEDY: &str = "Start it with mpirun in place of srun, or add --mpi=none for independent copies.";

/// The refusal of a step. `cause` says why it is taken for MPI.
#[must_use]
pub fn refusal(cause: &str, tasks: u32) -> Refusal {
    Refusal(format!("{cause}, but srun sets up no MPI: the {tasks} tasks would not be connected. {REMEDY}"))
}

/// The first library of MPI in what `ldd` has printed.
#[must_use]
pub fn library(listed: &str) -> Option<&str> {
    let is_mpi = |name: &&str| {
        // libmpir and libmpiseq are no MPI.
        ["libmpi.so", "libmpi_", "libmpich", "libmpicxx", "libmpifort"]
            .iter()
            .any(|start| name.starts_with(start))
    };
    listed.lines().filter_map(|line| line.split_whitespace().next()?.rsplit('/').next()).find(is_mpi)
}

/// Whether Python code always imports mpi4py. An indented import may be optional.
#[must_use]
pub fn imports_mpi4py(code: &str) -> bool {
    code.lines().any(|line| line.starts_with("from mpi4py") || line.starts_with("import mpi4py"))
}

/// The warning of a script that has `srun --mpi`.
#[must_use]
pub fn script_warning(script: &[u8]) -> Option<Warning> {
    let script = String::from_utf8_lossy(script).replace("\\\n", " ");
    let kind = script.lines().find_map(kind_in)?;
    let text =
        format!("the script has srun --mpi={kind}, which will be refused; start the program with mpirun");
    Some(WarningCode::Mpi.with(text).into())
}

fn kind_in(line: &str) -> Option<&str> {
    let mut words = line.split([' ', '\t', '=', '"', '\'', ';']).filter(|word| !word.is_empty());
    let mut has_srun = false;
    while let Some(word) = words.next().filter(|word| !word.starts_with('#')) {
        has_srun |= word == "srun" || word.ends_with("/srun");
        if has_srun && word == "--mpi" {
            return words.next().filter(|kind| *kind != "none" && !kind.starts_with('$'));
        }
    }
    None
}
