//! Finds the jobs that have, or will have, a result that rests on a run which a forced retry replaces.

use node::NodeView;
use node_services::retry::Lineage;
use protocol::{Job, JobId, JobState, Warning, WarningCode};

use crate::context::ApiContext;
use crate::jobs::job::dependencies::Dependents;

/// The warning about them. The caller forces the jobs in `following` next.
pub(super) async fn warning(
    context: &ApiContext,
    view: &NodeView,
    old: &Job,
    lineage: &Lineage,
    following: &[JobId],
) -> Option<Warning> {
    let runs = lineage.runs(old.id);
    let is_stale = |job: &Job| {
        let names_run = job.spec.extensions.after.iter().any(|parent| runs.contains(&parent.job));
        !JobState::UNSUCCESSFUL.contains(&job.state)
            && !following.contains(&job.id)
            && (names_run || has_passed_group(view, job, old))
    };
    let first = context.job(view, runs[0]).await.ok()?;
    let found =
        Dependents::after_batch(context, view, first.as_deref().unwrap_or(old), &is_stale).await.ok()?;
    let mut jobs: Vec<&Job> = found.first.values().map(|listed| &*listed.job).collect();
    let ids: Vec<JobId> = jobs.iter().map(|job| job.id).collect();
    let later = Lineage::read(context, view, &ids).await.ok()?;
    jobs.retain(|job| later.retries(job.id).is_empty());
    if jobs.iter().any(|job| is_item_of(job, old)) {
        let text = "a later step has a job for each file of the old result, and gets no new ones; \
                    to make them anew, run the pipeline again after this job";
        return Some(WarningCode::StaleDependents.with(text));
    }
    let mut names = Vec::new();
    for job in &jobs {
        let number = context.node.handle.numbering.of(job);
        names.push(number.map_or_else(|| job.id.to_string(), |number| format!("%{number}")));
    }
    let advice = match names.len() {
        0 => return None,
        count if found.all.len() > ids.len() => {
            format!("many jobs depend on the old result, and do not run again; to run the first {count}")
        }
        1 => "1 job depends on the old result, and does not run again; to run it".to_string(),
        count => format!("{count} jobs depend on the old result, and do not run again; to run them"),
    };
    let have_ended = jobs.iter().all(|job| job.state.is_terminal());
    let before = if have_ended { "" } else { ", cancel what has not ended, and then" };
    let names = names.join(" ");
    Some(
        WarningCode::StaleDependents
            .with(format!("{advice} after this job{before}: understudy retry --force {names}")),
    )
}

/// Whether a job comes after the batch or the step of `old`, and will not wait for the new run. The final job has a warning of its own.
fn has_passed_group(view: &NodeView, job: &Job, old: &Job) -> bool {
    let (own, other) = (&job.spec.extensions, &old.spec.extensions);
    let Some(batch) = other.batch else { return false };
    let is_blocked = job.state == JobState::Blocked;
    if own.batch != Some(batch) {
        let Some(position) = own.after.iter().position(|parent| parent.job == batch) else { return false };
        let waits = own.after[position].ended.is_none() || position < own.source_parents().len();
        return !(is_blocked && waits);
    }
    let (Some(own), Some(other), Some(run)) = (&own.step, &other.step, view.ledger.batch(batch)) else {
        return false;
    };
    !is_blocked && run.steps.get(own.position).is_some_and(|step| step.parents.contains(&other.position))
}

/// Whether a job was made for one of the files of the step of `old`.
fn is_item_of(job: &Job, old: &Job) -> bool {
    let (Some(own), Some(other)) = (&job.spec.extensions.step, &old.spec.extensions.step) else {
        return false;
    };
    own.run == other.run && own.item_source().is_some_and(|source| source.position == other.position)
}
