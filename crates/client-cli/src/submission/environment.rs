//! The virtual or conda environment that is active where a job is typed: what it means for the cache, and for jobs that do not use it.

mod editable;
mod packages;
mod sites;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use api_types::JobFields;
use protocol::WarningCode;
use protocol::submit::PACKAGES_VARIABLE;

use super::client_fields;
use crate::terminal::output::safe;
use crate::terminal::warnings;
pub(crate) use packages::checksum;

/// A shell has these itself, even if the environment has them too.
const BUILT_IN: [&str; 8] = ["[", "echo", "false", "kill", "printf", "pwd", "test", "true"];
/// With these, a script may choose its programs itself.
const CHOOSERS: [&str; 7] = [".", "source", "conda", "mamba", "micromamba", "module", "workon"];

/// Tells the cluster what is installed, if the job uses the environment and accepts an earlier result.
pub(crate) fn add_checksum(job: &mut JobFields) {
    if job.cache.is_some() && !job.client_env.is_empty() && job.image.is_none() {
        let checksum = checksum(&job.client_env, &BTreeSet::new());
        job.client_env.insert(PACKAGES_VARIABLE.into(), checksum);
    }
}

/// Warns if the job does not use the active environment, and starts a program that this has. Also warns if it runs a local script
/// without the packages that this names. `script` is the job's payload.
pub(crate) fn warn_if_ignored(job: &JobFields, script: Option<&str>, allows_here: bool) {
    super::packages::ignored::warn(job, script.unwrap_or_default());
    if let Some(text) = ignored(job, script.unwrap_or_default(), &client_fields::environment(), allows_here) {
        warnings::warn(WarningCode::EnvironmentIgnored, text);
    }
}

fn ignored(
    job: &JobFields,
    script: &str,
    active: &BTreeMap<String, String>,
    allows_here: bool,
) -> Option<String> {
    let has_own_programs = job.image.is_some() || job.packages.is_some() || job.env.contains_key("PATH");
    if active.is_empty() || !job.client_env.is_empty() || has_own_programs {
        return None;
    }
    for program in programs(&job.class, script) {
        // A virtual environment comes before the conda environment below it.
        for folder in active.values().rev().map(Path::new) {
            if folder.is_absolute() && folder.join("bin").join(&program).is_file() {
                let here = if allows_here { "add --here, or " } else { "" };
                return Some(safe(&format!(
                    "the job looks for {program} in its node's PATH, which may lack your active environment {} unless the node was \
                     started from it; to use it on any node, {here}write the command after `--`, such as: -- {program} …",
                    folder.display()
                )));
            }
        }
    }
    None
}

/// The programs that a job looks for in the `PATH` that it gets.
fn programs(class: &str, script: &str) -> Vec<String> {
    let first_line = script.lines().next().and_then(|line| line.strip_prefix("#!"));
    let mut programs = first_line.map(each::programs).unwrap_or_default();
    let is_shell = programs.first().is_none_or(|name| name.ends_with("sh"));
    if class == "python" && first_line.is_none() {
        programs.push("python3".into());
    } else if class == "sh" && is_shell {
        programs.extend(each::programs(script));
    } else if class != "python" && class != "sh" {
        return Vec::new();
    }
    let sets_path =
        script.split(|c: char| c.is_whitespace() || c == ';').any(|word| word.starts_with("PATH="));
    if sets_path || programs.iter().any(|name| CHOOSERS.contains(&name.as_str())) {
        return Vec::new();
    }
    programs.retain(|name| !name.contains('/') && !BUILT_IN.contains(&name.as_str()));
    programs
}
