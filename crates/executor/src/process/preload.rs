//! Decides which attempts may be forked from the same Python interpreter ([decision 22](../../../../docs/adr/0022-fork-server.md)).

use protocol::JobSpec;
use protocol::schedule::TIME_VARIABLE;
use sha2::{Digest, Sha256};

use crate::process::control::StartRequest;

/// First line of a Python script that imports its modules, and does nothing else, if `__name__` is `__preload__`.
const FIRST_LINE: &[u8] = b"# understudy: preload\n";
/// Variables that differ between the attempts of a fork server.
pub(crate) const ATTEMPT_VARIABLES: [&str; 6] = [
    "UNDERSTUDY_JOB",
    protocol::numbering::VARIABLE,
    protocol::numbering::ORIGINAL_VARIABLE,
    "UNDERSTUDY_JOB_TOKEN",
    "UNDERSTUDY_ATTEMPT",
    TIME_VARIABLE,
];

/// A sum of all that the imports of a script could depend on, and of whose they are.
pub(crate) type PreloadKey = [u8; 32];

/// Returns `None` for a program that needs an interpreter of its own.
pub(crate) fn key(spec: &JobSpec, request: &StartRequest) -> Option<PreloadKey> {
    let script =
        request.script.as_ref().filter(|text| spec.class == "python" && text.starts_with(FIRST_LINE))?;
    let shared = |name: &String| !ATTEMPT_VARIABLES.contains(&name.as_str());
    let env: Vec<_> = request.env.iter().map(|(name, value)| (name, shared(name).then_some(value))).collect();
    let (owner, workdir) = ((&spec.submitter, &spec.extensions.user), &spec.extensions.workdir);
    let all = postcard::to_allocvec(&(&request.program, script, env, owner, workdir)).ok()?;
    Some(Sha256::digest(all).into())
}
