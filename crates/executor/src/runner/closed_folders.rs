//! Tells users if the node's account lacks the rights for a working folder, as that of a service does in a home folder.

use std::collections::BTreeMap;
use std::path::Path;

use protocol::closed_folders::ClosedFolder;
use protocol::hung_folders::{is_within, variable};
use protocol::{AttemptEnd, FailureReason, JobSpec, Outcome};

use super::Runner;
use crate::os::folder_access::{closed_folder, unwritable_folder, unwritable_home};
use crate::runner::shares::WatchedPaths;

/// What programs print for `EACCES`.
const DENIED: &str = "permission denied";
const HOME_ADVICE: &str = "which is the job's HOME; if the job writes there, give it another one, as with `export HOME=$PWD` in its script";

impl Runner {
    /// Those of these lacking folders that the account may not enter.
    pub(crate) async fn closed_among(&self, folders: &[String]) -> BTreeMap<String, ClosedFolder> {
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

    /// Adds advice to the error of a program that was denied access, if it cannot write to its `HOME` or its
    /// working folder. That is not checked before the start, because a job may only read there.
    pub(super) async fn explain_denial(&self, outcome: &mut Outcome, spec: &JobSpec, paths: &WatchedPaths) {
        let Some(workdir) = spec.extensions.workdir.clone() else { return };
        if outcome.end != AttemptEnd::Failure(FailureReason::Exit) || outcome.lacks_command() {
            return;
        }
        let stderr = String::from_utf8_lossy(&outcome.stderr);
        let denials: Vec<&str> = stderr.lines().filter(|line| line.to_lowercase().contains(DENIED)).collect();
        let Some(error) = outcome.error.as_mut().filter(|_| !denials.is_empty()) else { return };
        if let Some(home) = variable(spec, "HOME").map(String::from)
            && denials.iter().any(|line| is_about_home(line, &home, &workdir))
            && let Ok(Some(closed)) =
                self.shares.watch(vec![home.clone()]).look(move || unwritable_home(&home)).await
        {
            *error = format!("{error}; {}, {HOME_ADVICE}", closed.cause());
        } else if let Ok(Some(closed)) = paths.look(move || unwritable_folder(&workdir)).await {
            *error = format!("{error}; {}", closed.advice(spec));
        }
    }
}

/// Whether a message names a path in `home`, other than in a working folder there. Under a service hardly any
/// job of `sbatch` can write to its `HOME`, so that alone explains nothing.
fn is_about_home(line: &str, home: &str, workdir: &str) -> bool {
    let is_of_workdir = is_within(workdir, home) && line.contains(workdir);
    let mut words = line.split(|letter: char| letter.is_whitespace() || "'\"`‘’:".contains(letter));
    !is_of_workdir && home.starts_with('/') && words.any(|word| Path::new(word).starts_with(home))
}
