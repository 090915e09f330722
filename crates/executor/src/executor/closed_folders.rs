//! Tells users if the node's account lacks the rights for a working folder, as that of a service does in a home folder.

use std::collections::BTreeMap;

use protocol::closed_folders::ClosedFolder;
use protocol::{AttemptEnd, FailureReason, JobSpec, Outcome};

use super::ExecutorShared;
use crate::process::folder_access::{closed_folder, unwritable_folder};
use crate::shares::WatchedPaths;

/// What programs print for `EACCES`.
const DENIED: &str = "permission denied";

impl ExecutorShared {
    /// Those of these lacking folders that the account may not enter.
    pub(super) async fn closed_among(&self, folders: &[String]) -> BTreeMap<String, ClosedFolder> {
        let mut closed = BTreeMap::new();
        for folder in folders {
            let path = folder.clone();
            if let Ok(Some(why)) =
                self.shares.watch(vec![folder.clone()]).look(move || closed_folder(&path)).await
            {
                closed.insert(folder.clone(), why);
            }
        }
        closed
    }
}

/// Adds advice to the error of a program that was denied access, if it cannot write to its working folder. That is not checked before
/// the start, because a job may only read there.
pub(super) async fn explain_denial(outcome: &mut Outcome, spec: &JobSpec, paths: &WatchedPaths) {
    let Some(workdir) = &spec.extensions.workdir else { return };
    if outcome.end != AttemptEnd::Failure(FailureReason::Exit) || outcome.lacks_command() {
        return;
    }
    if !String::from_utf8_lossy(&outcome.stderr).to_lowercase().contains(DENIED) {
        return;
    }
    let workdir = workdir.clone();
    if let Ok(Some(closed)) = paths.look(move || unwritable_folder(&workdir)).await
        && let Some(error) = &mut outcome.error
    {
        *error = format!("{error}; {}", closed.advice(spec));
    }
}
