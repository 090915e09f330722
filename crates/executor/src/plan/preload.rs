//! Decides which attempts may be forked from the same Python interpreter ([decision 22](../../../../docs/adr/0022-fork-server.md)).

use protocol::JobSpec;
use protocol::schedule::TIME_VARIABLE;
use sha2::{Digest, Sha256};

use crate::plan::conda::Activation;
use crate::plan::control::StartRequest;

/// First line of a Python script that imports its modules, and does nothing else, if `__name__` is `__preload__`.
const FIRST_LINE: &[u8] = b"# understudy: preload\n";
/// Variables that differ between the attempts of a fork server.
pub(crate) const ATTEMPT_VARIABLES: [&str; 8] = [
    "UNDERSTUDY_JOB",
    protocol::numbering::VARIABLE,
    protocol::numbering::ORIGINAL_VARIABLE,
    "UNDERSTUDY_JOB_TOKEN",
    "UNDERSTUDY_ATTEMPT",
    TIME_VARIABLE,
    crate::runner::shared_inputs::VARIABLE,
    CALLER_VARIABLE,
];
/// In `client_env`: the Python caller's versions and log levels. The runner reads it for each call, so a change needs no new process.
const CALLER_VARIABLE: &str = "_UNDERSTUDY_CALLER";
/// In `client_env`, where it counts for neither key nor cache: calls with the same value may share a process.
const REUSE_VARIABLE: &str = "_UNDERSTUDY_REUSE";

/// A sum of all that the imports of a script could depend on, and of whose they are.
pub(crate) type PreloadKey = [u8; 32];

/// Whether the script may run in the server's own process. A memory limit and `nice` are those of a process, and secrets would stay in it.
pub(crate) fn is_reused(spec: &JobSpec, request: &StartRequest) -> bool {
    let job = &spec.extensions;
    let needs_process = request.memory_bytes > 0 || job.nice > 0 || !job.secrets.is_empty();
    job.client_env.contains_key(REUSE_VARIABLE) && !needs_process
}

/// Returns `None` for a program that needs an interpreter of its own.
pub(crate) fn key(
    spec: &JobSpec,
    request: &StartRequest,
    activation: Option<&Activation>,
) -> Option<PreloadKey> {
    let script =
        request.script.as_ref().filter(|text| spec.class == "python" && text.starts_with(FIRST_LINE))?;
    let shared = |name: &String| !ATTEMPT_VARIABLES.contains(&name.as_str());
    let env: Vec<_> = request.env.iter().map(|(name, value)| (name, shared(name).then_some(value))).collect();
    let (owner, workdir) = ((&spec.submitter, &spec.extensions.user), &spec.extensions.workdir);
    let is_reused = is_reused(spec, request);
    let all = postcard::to_allocvec(&(&request.program, script, env, owner, workdir, is_reused, activation))
        .ok()?;
    Some(Sha256::digest(all).into())
}
