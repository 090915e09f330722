//! What admission checks about the Python packages of new jobs.

use std::sync::Arc;

use http_service::Problem;
use protocol::limits::BATCH_BODY_BYTES;
use protocol::packages::{FIELD, SHORTER, script};
use protocol::submit::{FieldError, check_packages_bytes};
use protocol::{JobSpec, Packages, Warning, WarningCode};

use crate::{NodeClient, problem};

/// Refuses packages that are too large for the job history or for one entry of the log. A retry of a batch can have such, although
/// its request is small.
pub(super) fn check_size(jobs: &[Arc<JobSpec>]) -> Result<(), Problem> {
    let (mut all_bytes, mut written_bytes) = (0, 0);
    let mut last_shared: Option<&Arc<Packages>> = None;
    for job in jobs {
        let Some(packages) = &job.extensions.packages else { continue };
        all_bytes += packages.weight_bytes();
        if !job.extensions.shares_packages || last_shared.replace(packages) != Some(packages) {
            written_bytes += packages.requirements.len();
        }
    }
    let refuse = |error| problem::submission(vec![error]).not_accepted();
    check_packages_bytes(all_bytes).map_err(refuse)?;
    if written_bytes > BATCH_BODY_BYTES {
        let detail = format!(
            "differ between the jobs and have {written_bytes} bytes, the limit is {BATCH_BODY_BYTES}; {SHORTER}"
        );
        return Err(refuse(FieldError::new(FIELD, detail).over(BATCH_BODY_BYTES)));
    }
    Ok(())
}

/// Whether the payload is a script that names packages, and nobody installs them.
pub(super) fn are_ignored(job: &JobSpec) -> bool {
    let is_python = job.class == "python";
    if job.extensions.packages.is_some() || !(is_python || job.class == "sh") {
        return false;
    }
    std::str::from_utf8(&job.payload).is_ok_and(|text| script::ignores_dependencies(text, is_python))
}

/// The warnings for the answer to a request with these jobs, each at most once. `are_repeated`: they are those of a schedule.
pub async fn warnings(client: &NodeClient, jobs: &[Arc<JobSpec>], are_repeated: bool) -> Vec<Warning> {
    // Whoever retries jobs has been warned before.
    if jobs.iter().any(|job| job.extensions.retry_of.is_some()) {
        return Vec::new();
    }
    let mut warnings = Vec::new();
    if has_ignored(jobs) {
        warnings.push(WarningCode::PackagesIgnored.with(
            "the script names dependencies in its `# /// script` block, but the job does not install them; \
             add --packages SCRIPT, or `packages` in a pipeline or in Python",
        ));
    }
    let has_items = |job: &Arc<JobSpec>| job.extensions.step.as_ref().is_some_and(|step| step.each.is_some());
    let with_packages = || jobs.iter().filter(|job| job.extensions.packages.is_some());
    let are_several = are_repeated || with_packages().count() > 1 || with_packages().any(has_items);
    if are_several
        && let Some(requirement) = first_unpinned(jobs)
        && nodes_with_uv(client).await > 1
    {
        warnings.push(WarningCode::PackagesUnpinned.with(format!(
            "the requirement `{requirement}` allows several versions, so the jobs may get different ones on different nodes; \
             `pip freeze` and `uv pip compile` write requirements that pin all versions"
        )));
    }
    warnings
}

fn has_ignored(jobs: &[Arc<JobSpec>]) -> bool {
    // Most jobs of a batch are like the one before, and a payload may be large.
    let are_alike = |one: &Arc<JobSpec>, other: &Arc<JobSpec>| {
        std::ptr::eq(&one.payload[..], &other.payload[..])
            && one.class == other.class
            && one.extensions.packages.is_some() == other.extensions.packages.is_some()
    };
    jobs.chunk_by(are_alike).any(|alike| are_ignored(&alike[0]))
}

fn first_unpinned(jobs: &[Arc<JobSpec>]) -> Option<&str> {
    for alike in jobs.chunk_by(|one, other| {
        one.class == other.class && one.extensions.packages == other.extensions.packages
    }) {
        let Some(packages) = &alike[0].extensions.packages else { continue };
        // A function prefers the Python of its caller. It compares the versions of its packages itself.
        let is_function = alike[0].class == "python" && packages.preferred_python.is_some();
        if !is_function && let Some(requirement) = packages.unpinned().next() {
            return Some(requirement);
        }
    }
    None
}

async fn nodes_with_uv(client: &NodeClient) -> usize {
    let Some(view) = client.recent_view().await else { return 0 };
    view.nodes.roster.iter().filter(|node| node.alive && node.offer.slots > 0 && node.offer.has_uv()).count()
}
