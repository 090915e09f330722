//! Tells numerical libraries how many cores a job has reserved. They would start a thread for each core of the machine.

use super::{Program, Surroundings, Variables};

/// The libraries of the other variables fall back on this one.
const OPENMP: &str = "OMP_NUM_THREADS";
const OTHERS: [&str; 2] = ["OPENBLAS_NUM_THREADS", "MKL_NUM_THREADS"];
/// Tells `conda.sh` to add [`OTHERS`] after the activation scripts, which may set [`OPENMP`].
const ACTIVATION_VARIABLE: &str = "_UNDERSTUDY_ADD_THREADS";

/// Adds the variables that `env` lacks.
pub(super) fn add_to(env: &mut Variables, program: &Program, around: &Surroundings) {
    let Some(count) = around.threads.clone() else { return };
    let count = env.entry(OPENMP.into()).or_insert(count).clone();
    // The others would override the value that the program sets.
    if program.sets_threads {
        return;
    }
    if around.activation.is_some() {
        env.insert(ACTIVATION_VARIABLE.into(), "1".into());
        return;
    }
    for name in OTHERS {
        env.entry(name.into()).or_insert_with(|| count.clone());
    }
}

pub(super) fn are_mentioned(script: &[u8], args: &[String]) -> bool {
    memchr::memmem::find(script, OPENMP.as_bytes()).is_some() || args.iter().any(|arg| arg.contains(OPENMP))
}
