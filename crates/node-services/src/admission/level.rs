//! What the level of the cluster allows ([`protocol::level`]). Until all nodes are updated, what a newer version adds is refused.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use api_types::chunk::compact;
use http_service::{Problem, ProblemKind};
use protocol::level::{BATCH_LEVEL, CLIENT_FIELDS_LEVEL, EXCLUDE_LEVEL};
use protocol::submit::{CLIENT_FIELDS, FieldError};
use protocol::{Batch, JobSpec, Request, ScheduleOrder, client_shell, file_metadata};

use crate::NodeClient;

/// A field of a request that needs a level above 0.
pub(super) struct NewerField {
    name: String,
    level: u16,
}

/// The fields of submitted jobs that need a level above 0. Those of a batch begin with the position of their job: `[17].timeout`.
/// Without the fields that programs add by themselves.
pub(super) fn newer_fields(request: &Request) -> Vec<NewerField> {
    match request {
        Request::Submit { spec, .. } => {
            let fields = asked_fields(spec);
            fields.map(|(name, level)| NewerField { name: name.to_string(), level }).collect()
        }
        Request::SubmitAll(batch) => of_batch(batch, 0),
        // The request itself needs this level already.
        Request::SubmitBatch(round) => of_batch(&round.jobs, BATCH_LEVEL),
        Request::Schedule(ScheduleOrder::Put { schedule, .. }) => {
            // Several steps of a pipeline may have the same field.
            let mut seen = BTreeSet::new();
            let newer = asked_fields(&schedule.job)
                .filter(|&(name, level)| level > CLIENT_FIELDS_LEVEL && seen.insert((name, level)));
            newer.map(|(name, level)| NewerField { name: format!("job.{name}"), level }).collect()
        }
        _ => Vec::new(),
    }
}

/// The fields that a user asked for, and that need a level above 0.
fn asked_fields(spec: &JobSpec) -> impl Iterator<Item = (&'static str, u16)> + use<> {
    let asked = spec.extensions.newer_fields().filter(|(name, _)| !CLIENT_FIELDS.contains(name));
    let asked = asked.chain(compact::is_compact(&spec.payload).then_some(("payload", compact::LEVEL)));
    // Older programs store a hold, but do not expect it in a submission.
    asked
        .map(|(name, level)| (name, if name == "held" { protocol::adjustment::REQUEUE_LEVEL } else { level }))
}

/// Whether some job of a request has fields that its program added by itself.
pub(super) fn has_client_fields(request: &Request) -> bool {
    let has_any = |spec: &Arc<JobSpec>| {
        spec.extensions.has_client_fields() || has_metadata(spec) || has_exclude(spec) || has_shell(spec)
    };
    request.jobs().iter().any(has_any)
}

fn has_shell(spec: &Arc<JobSpec>) -> bool {
    spec.extensions.client_shell.is_some() || spec.extensions.steps.iter().any(has_shell)
}

fn clear_shell(spec: &mut Arc<JobSpec>) {
    let job = &mut Arc::make_mut(spec).extensions;
    job.client_shell = None;
    job.steps.iter_mut().for_each(clear_shell);
}

/// Removes [`client_shell`] unless the cluster knows it, and has accounts.
pub(super) async fn fit_client_shell(client: &NodeClient, request: &mut Request) -> Result<(), Problem> {
    if !request.jobs().iter().any(has_shell) {
        return Ok(());
    }
    let has_accounts = client.account_record(|record| record.is_on).await?.is_on;
    if !has_accounts || !client.allows(client_shell::LEVEL).await {
        request.jobs_mut().iter_mut().for_each(clear_shell);
    }
    Ok(())
}

fn has_exclude(spec: &Arc<JobSpec>) -> bool {
    !spec.extensions.exclude.is_empty() || spec.extensions.steps.iter().any(has_exclude)
}

fn clear_exclude(spec: &mut Arc<JobSpec>) {
    let job = &mut Arc::make_mut(spec).extensions;
    job.exclude.clear();
    job.steps.iter_mut().for_each(clear_exclude);
}

fn has_metadata(spec: &Arc<JobSpec>) -> bool {
    !spec.extensions.file_metadata.is_empty()
}

/// Removes the fields that programs added by themselves from all jobs of a request.
fn clear_client_fields(request: &mut Request) {
    for spec in request.jobs_mut().iter_mut().filter(|spec| spec.extensions.has_client_fields()) {
        Arc::make_mut(spec).extensions.clear_client_fields();
    }
}

/// The fields that need a level above this one.
fn of_batch(batch: &Batch, above: u16) -> Vec<NewerField> {
    let jobs = batch.specs.iter().enumerate();
    let fields = jobs.flat_map(|(position, spec)| {
        let newer = asked_fields(spec).filter(move |(_, level)| *level > above);
        newer.map(move |(name, level)| NewerField { name: format!("[{position}].{name}"), level })
    });
    fields.collect()
}

/// Removes the fields that programs added by themselves from a request, until all nodes know them.
pub(super) async fn fit_client_fields(client: &NodeClient, request: &mut Request) {
    if request.jobs().iter().any(has_exclude) && !client.allows(EXCLUDE_LEVEL).await {
        request.jobs_mut().iter_mut().for_each(clear_exclude);
    }
    if request.jobs().iter().any(has_metadata) && !client.allows(file_metadata::LEVEL).await {
        for spec in request.jobs_mut() {
            let job = &mut Arc::make_mut(spec).extensions;
            file_metadata::clear(&mut job.file_metadata, &mut job.stored_files);
        }
    }
    if client.level.load(Ordering::Relaxed) >= CLIENT_FIELDS_LEVEL {
        return;
    }
    // This node may be behind the others. Then a few jobs lack these fields, which is better than to ask a majority for each.
    let level = client.view().await.map_or(0, |view| view.ledger.level());
    client.level.fetch_max(level, Ordering::Relaxed);
    if level < CLIENT_FIELDS_LEVEL {
        clear_client_fields(request);
    }
}

/// Refuses each field whose level the cluster has not reached. Older nodes could not even read it.
pub(super) async fn check(client: &NodeClient, fields: Vec<NewerField>) -> Result<(), Problem> {
    let Some(highest) = fields.iter().map(|field| field.level).max() else { return Ok(()) };
    if client.allows(highest).await {
        return Ok(());
    }
    let reached = client.level.load(Ordering::Relaxed);
    let refuse = |field: NewerField| FieldError::new(field.name, "works only after all nodes are updated");
    let errors = fields.into_iter().filter(|field| field.level > reached).map(refuse).collect();
    Err(Problem::fields(ProblemKind::Invalid, errors).not_accepted())
}
