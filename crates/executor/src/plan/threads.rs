//! Tells numerical libraries how many cores a job has reserved. They would start a thread for each core of the machine.

use std::collections::BTreeMap;

use protocol::JobSpec;

use crate::plan::control::StartRequest;

/// The libraries of the other variables fall back on this one.
const OPENMP: &str = "OMP_NUM_THREADS";
const OTHERS: [&str; 2] = ["OPENBLAS_NUM_THREADS", "MKL_NUM_THREADS"];
/// Tells the runner of a chunk the count, because its items may set some of these variables.
pub(crate) const CHUNK_VARIABLE: &str = "_UNDERSTUDY_THREADS";
/// Tells `conda.sh` to add [`OTHERS`] after the activation scripts, which may set [`OPENMP`].
const ACTIVATION_VARIABLE: &str = "_UNDERSTUDY_ADD_THREADS";

/// Adds the variables for a job that has reserved cores.
pub(super) fn add_for_job(
    env: &mut BTreeMap<String, String>,
    spec: &JobSpec,
    request: &StartRequest,
    has_activation: bool,
) {
    if spec.cpu_milli == 0 {
        return;
    }
    let count = spec.cpu_milli.div_ceil(1_000).to_string();
    let is_chunk = request.script.as_ref().is_some_and(|text| text.starts_with(chunk::FIRST_LINE.as_bytes()));
    if is_chunk {
        env.insert(CHUNK_VARIABLE.into(), count);
    } else if has_activation && !mentions_openmp(&spec.payload, &spec.args) {
        env.entry(OPENMP.into()).or_insert(count);
        env.insert(ACTIVATION_VARIABLE.into(), "1".into());
    } else {
        add_to(env, count, &spec.payload, &spec.args);
    }
}

/// Adds the variables that `env` lacks, for a program with this script and these arguments.
pub(crate) fn add_to(env: &mut BTreeMap<String, String>, count: String, script: &[u8], args: &[String]) {
    let count = env.entry(OPENMP.into()).or_insert(count).clone();
    // The others would override the value that the program sets.
    if mentions_openmp(script, args) {
        return;
    }
    for name in OTHERS {
        env.entry(name.into()).or_insert_with(|| count.clone());
    }
}

fn mentions_openmp(script: &[u8], args: &[String]) -> bool {
    String::from_utf8_lossy(script).contains(OPENMP) || args.iter().any(|arg| arg.contains(OPENMP))
}
