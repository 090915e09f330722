//! Tells numerical libraries how many cores a job has reserved. They would start a thread for each core of the machine.

use std::collections::BTreeMap;

use crate::process::control::StartRequest;

/// The libraries of the other variables fall back on this one.
const OPENMP: &str = "OMP_NUM_THREADS";
const OTHERS: [&str; 2] = ["OPENBLAS_NUM_THREADS", "MKL_NUM_THREADS"];
/// Tells the runner of a chunk the count, because its items may set some of these variables.
pub(crate) const CHUNK_VARIABLE: &str = "_UNDERSTUDY_THREADS";

/// Adds the variables for a job that has reserved cores.
pub(super) fn add_for_job(env: &mut BTreeMap<String, String>, cpu_milli: u32, request: &StartRequest) {
    if cpu_milli == 0 {
        return;
    }
    let count = cpu_milli.div_ceil(1_000).to_string();
    let is_chunk = request.script.as_ref().is_some_and(|text| text.starts_with(chunk::FIRST_LINE.as_bytes()));
    if is_chunk {
        env.insert(CHUNK_VARIABLE.into(), count);
    } else {
        add_to(env, count);
    }
}

/// Adds the variables that `env` lacks.
pub(crate) fn add_to(env: &mut BTreeMap<String, String>, count: String) {
    let count = env.entry(OPENMP.into()).or_insert(count).clone();
    for name in OTHERS {
        env.entry(name.into()).or_insert_with(|| count.clone());
    }
}
