//! `POST /batches/{id}/retry`: submits again what did not succeed, as the next round of the batch. This node reads the old jobs,
//! also from history, and the leader decides. `/resubmit` does the same with changes.

use std::collections::BTreeMap;
use std::sync::Arc;

use api_types::AcceptedBatch;
use axum::body::Body;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http_service::{Problem, ProblemKind};
use node::NodeView;
use node_services::{admission, problem};
use protocol::level::FINAL_AGAIN_LEVEL;
use protocol::pipeline::RUN_IDS;
use protocol::submit::fingerprint;
use protocol::{
    Answer, Batch, BatchRecord, BatchRound, FailureReason, JobId, JobSpec, JobState, Parent, Refusal,
    Request, RoundStart,
};
use serde_json::json;

use super::{check_level, known};
use crate::context::ApiContext;
use crate::http::call::Call;
use crate::http::response;
use crate::http::response::Reply;
use crate::jobs::retry::RetryOptions;
use crate::limits::{BATCH_READS, CONFIRM_PATIENCE};
use crate::submit::batch::reply;

pub(crate) async fn retry(context: ApiContext, call: Call, body: Body) -> Reply {
    let id = call.id()?;
    let key = call.key()?;
    let options = RetryOptions::read(&context, &call, body).await?;
    check_level(&context).await?;
    let repeats_final = call.flag("final")?;
    if repeats_final && !context.allows(FINAL_AGAIN_LEVEL).await {
        return Err(Problem::invalid("final", "works only after all nodes are updated").not_accepted());
    }
    let Some(view) = context.confirmed_view(CONFIRM_PATIENCE).await else {
        let detail =
            "the state of the batch is unknown, because no majority can be reached; repeating is safe";
        return Err(Problem::new(ProblemKind::NoQuorum, detail).not_accepted());
    };
    let (view, record) = known(&context, view, id).await?;
    let hash = fingerprint(
        "retry batch",
        &json!(format!("{id}{}{}", options.text, if repeats_final { " final" } else { "" })),
    );
    if let Some((first, known_hash)) = key.as_ref().and_then(|key| view.ledger.job_of_key(key)) {
        return repeated(&context, &record, first, known_hash == hash).await;
    }
    if record.end().is_none() {
        return Err(problem::refused(Refusal::BatchOpen { batch: id }, Some(id)));
    }
    let last = record.final_job.filter(|last| repeats_final || last.end != Some(JobState::Succeeded));
    if repeats_final && last.is_none() {
        return Err(Problem::invalid("final", "is given, but the batch has no final job").not_accepted());
    }
    let old: Vec<JobId> = record.unsuccessful.keys().copied().chain(last.map(|last| last.job)).collect();
    if old.is_empty() {
        let detail = "every job of the batch has succeeded, so there is none to retry";
        return Err(Problem::new(ProblemKind::Ended, detail).about(Some(id)).not_accepted());
    }
    let first = context.generate_ids(if record.steps.is_empty() { old.len() } else { RUN_IDS })?;
    let specs = specs(&context, &view, &record, (&old, first), &options).await?;
    drop(view);
    let jobs = Batch { first, specs, key, fingerprint: hash };
    let start = RoundStart::Retry { ended: record.round };
    let has_final = last.is_some();
    let request = Request::SubmitBatch(BatchRound { batch: id, start, has_final, jobs });
    let admitted = admission::submit(&context, request, false).await?;
    let Answer::AllAccepted { first, jobs, replayed } = admitted.answer else {
        return Err(problem::outcome_unknown(Some(id)));
    };
    if context.is_stopped() {
        return Err(problem::outcome_unknown(Some(id)));
    }
    let reply = reply(&context, Some(id), (first, jobs as usize), has_final).await;
    let reply = AcceptedBatch { round: Some(record.round + 1), warnings: admitted.warnings.all, ..reply };
    Ok(response::created(response::json(&reply), replayed))
}

/// Answers a request whose idempotency key is known: `first` is the first job that it made.
async fn repeated(context: &ApiContext, record: &BatchRecord, first: JobId, is_same: bool) -> Reply {
    if !is_same {
        return Err(problem::refused(Refusal::KeyReused { job: first }, None));
    }
    let (of_round, jobs) = record.jobs;
    if of_round != first {
        let detail = "another request has retried the batch since then";
        return Err(Problem::new(ProblemKind::Ended, detail).about(Some(record.id)));
    }
    let is_final = |job: JobId| record.final_job.is_some_and(|last| last.job == job);
    let has_final = first.following(jobs as usize).any(is_final);
    let reply = reply(context, Some(record.id), (first, jobs as usize), has_final).await;
    Ok(response::created(response::json(&AcceptedBatch { round: Some(record.round), ..reply }), true))
}

/// Copies the old jobs for the next round. `first` is the id of the first new one.
async fn specs(
    context: &ApiContext,
    view: &NodeView,
    record: &BatchRecord,
    (old, first): (&[JobId], JobId),
    options: &RetryOptions,
) -> Result<Vec<Arc<JobSpec>>, Problem> {
    let graph = BatchGraph::new(record, old.iter().copied().zip(first.following(old.len())).collect());
    let graph = &graph;
    let read = |id: JobId| async move {
        let job = context.job(view, id).await?.ok_or_else(|| {
            let detail = format!("job {id} of the batch is past its retention, so it cannot be retried");
            Problem::new(ProblemKind::Forgotten, detail).not_accepted()
        })?;
        options.caller.check_owner("the batch has a job of", &job.spec.submitter)?;
        // A job that was retried by itself waited for no other one.
        let original = match graph.original(id) {
            same if same == id => None,
            original => context.job(view, original).await?,
        };
        let after = &original.as_ref().unwrap_or(&job).spec.extensions.after;
        let is_batch = |id: JobId| view.ledger.batch(id).is_some();
        let after: Vec<Parent> = after.iter().map(|parent| graph.parent(parent, is_batch)).collect();
        // Changes are meant for the jobs that went wrong, not for those that only follow them.
        let is_final = record.final_job.is_some_and(|last| last.job == id) && old.len() > 1;
        let is_new = |parent: &Parent| parent.job.0.wrapping_sub(first.0) < old.len() as u128;
        let follows = job.reason == Some(FailureReason::Dependency)
            && (after.iter().any(is_new) || job.spec.extensions.step.is_some());
        let mut spec = if is_final || follows { options.following(&job)? } else { options.changed(&job)? };
        spec.extensions.after = after;
        Ok(Arc::new(spec))
    };
    stream::iter(old.iter().copied().map(read)).buffered(BATCH_READS).try_collect().await
}

/// How the jobs of the next round replace earlier ones.
struct BatchGraph<'a> {
    record: &'a BatchRecord,
    /// Jobs that were retried by themselves, by the job that replaced them.
    replaced: BTreeMap<JobId, JobId>,
    /// The new jobs by the old ones.
    new: BTreeMap<JobId, JobId>,
}

impl<'a> BatchGraph<'a> {
    fn new(record: &'a BatchRecord, new: BTreeMap<JobId, JobId>) -> Self {
        Self { record, replaced: record.retried.iter().map(|(old, new)| (*new, *old)).collect(), new }
    }

    /// The job of the last round that this one goes back to.
    fn original(&self, mut id: JobId) -> JobId {
        while let Some(earlier) = self.replaced.get(&id) {
            id = *earlier;
        }
        id
    }

    /// What a new job waits for instead of this parent of the old one: the new job, if the parent is retried too. If it is not, how
    /// it ended may have changed only by a retry.
    fn parent(&self, parent: &Parent, is_batch: impl Fn(JobId) -> bool) -> Parent {
        let mut newest = parent.job;
        while let Some(later) = self.record.retried.get(&newest) {
            newest = *later;
        }
        match self.new.get(&newest) {
            Some(new) => Parent { job: *new, ended: None, ..*parent },
            None if newest != parent.job || is_batch(newest) => {
                Parent { job: newest, ended: None, ..*parent }
            }
            None => *parent,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::{BatchCounts, WantedEnd};

    #[test]
    fn new_jobs_wait_for_the_newest_of_their_parents() {
        let record = BatchRecord {
            steps: Vec::new(),
            submitter: None,
            id: JobId(99),
            name: String::new(),
            webhooks: Vec::new(),
            order: 1,
            round: 1,
            counts: BatchCounts::default(),
            final_job: None,
            jobs: (JobId(100), 5),
            retried: Arc::new(
                [(JobId(100), JobId(200)), (JobId(200), JobId(300)), (JobId(101), JobId(201))].into(),
            ),
            unsuccessful: Arc::default(),
            submitted_wall_ms: 0,
            started_wall_ms: 0,
            finished_wall_ms: Some(0),
            ending: Some(1),
        };
        let graph = BatchGraph::new(&record, [(JobId(300), JobId(400)), (JobId(102), JobId(401))].into());
        assert_eq!([300, 201, 102].map(|id| graph.original(JobId(id)).0), [100, 101, 102]);
        let failed = Some(JobState::Failed);
        let parent = |id| {
            let old = Parent { job: JobId(id), on: WantedEnd::Ended, ended: failed };
            let new = graph.parent(&old, |id| id == JobId(50));
            (new.job.0, new.ended)
        };
        assert_eq!((parent(100), parent(102)), ((400, None), (401, None)), "retried in this round");
        assert_eq!(parent(101), (201, None), "retried before, by itself");
        assert_eq!((parent(103), parent(7)), ((103, failed), (7, failed)), "as it ended");
        assert_eq!(parent(50), (50, None), "another batch may have been retried");
    }
}
