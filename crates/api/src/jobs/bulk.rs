//! `POST /jobs/retry`, `/resubmit` and `/cancel`: retry or cancel the jobs that match a filter, newest acceptance first.
//!
//! This node selects the jobs, up to a limit, from its own state after a majority confirmed it. It then sends the leader one
//! request per job. So a call is not atomic: after an error some of the jobs may be done, and the client repeats the call.
//!
//! Such calls retry each job only once, however many calls select it: the idempotency key of the new job is made from the old
//! job's id. A call that is repeated under its `Idempotency-Key` finds the jobs that it created before, and does not retry those.
//! Jobs that were retried by their id or with their batch have no such key, so the history is asked for them.

mod filter_text;
mod selected;

use std::sync::Arc;
use std::time::{Duration, Instant};

use api_types::{BULK_JOBS, ChangedJobs};
use axum::body::Body;
use futures_util::future::join_all;
use http_service::{Problem, ProblemKind};
use master::Ledger;
use node::NodeView;
use node_services::admission::{Admitted, feasibility};
use node_services::retry::wait_for_late_results;
use node_services::{admission, problem};
use protocol::submit::fingerprint;
use protocol::{Answer, FailureReason, Job, JobId, JobSpec, JobState, Request};
use serde_json::json;
use storage::{History, JobFilter, ListedJob, retry_key};

use self::selected::Selected;
use super::dependents;
use super::retry::{Dependents, RetryOptions};
use super::{complete_filter, cursor, read_cursor, read_filter};
use crate::context::ApiContext;
use crate::http::call::Call;
use crate::http::response;
use crate::http::response::Reply;
use crate::limits::{APPLY_PATIENCE, BULK_AT_ONCE, BULK_AT_ONCE_BYTES, BULK_TIME, CONFIRM_PATIENCE};

const FILTERS: [&str; 18] = [
    "state",
    "class",
    "batch",
    "label",
    "submitter",
    "user",
    "q",
    "text",
    "reason",
    "cause",
    "ended_from",
    "id",
    "number",
    "node",
    "held",
    "search",
    "from",
    "to",
];

/// The jobs that a call selects.
pub(crate) struct JobSelection {
    filter: JobFilter,
    /// The name of the node that the filter is still to get.
    node: Option<String>,
    below: Option<u64>,
    limit: usize,
    /// The call names its jobs or asks for retried ones, so it also means those that have a retry.
    includes_retried: bool,
    /// The call has the ids or numbers of its jobs.
    is_named: bool,
    /// The filter as text. Tells different filters with the same idempotency key apart.
    text: String,
}

/// Result of retrying one job.
pub(crate) struct RetryResult {
    old: JobId,
    pub(crate) id: JobId,
    /// Whether this call made it now.
    is_new: bool,
    warnings: Vec<api_types::Warning>,
}

pub(crate) async fn retry(context: ApiContext, call: Call, body: Body) -> Reply {
    let deadline = Instant::now() + BULK_TIME;
    let mut selection = JobSelection::read(&call, &JobState::UNSUCCESSFUL)?;
    let key = call.key()?;
    let options = RetryOptions::read(&context, &call, body).await?;
    let view = confirmed_view(&context, CONFIRM_PATIENCE).await?;
    let history = context.node.handle.history.now();
    if history.as_ref().is_some_and(|history| !history.is_complete()) {
        return Err(problem::incomplete());
    }
    // Without an `Idempotency-Key` no call can be a repetition of this one, so it gets a unique key.
    let text = format!("{}{}", selection.text, options.text);
    let call = CallMark::new(&key.unwrap_or(context.generate_id()?.to_string()), &text);
    selection.filter.end.own_retries = call.0.first_chunk().copied();
    let (mut jobs, mut next) = selection.jobs(&view, history, deadline).await?;
    jobs.retain(|listed| !call.is_of(&view.ledger, &listed.job));
    // One shell that has ended with an error must not stop the retry of all that has failed.
    jobs.retain(|listed| selection.is_named || !listed.job.spec.extensions.interactive);
    let selected = Selected::read(&context, &selection, &view, &jobs, next.is_some()).await?;
    jobs.retain(|listed| selected.contains(&listed.job));
    let ids: Vec<JobId> = jobs.iter().map(|listed| listed.job.id).collect();
    let view = wait_for_late_results(&context, view, &ids).await?.or_refuse()?;
    // Such a job must not start before its parents, so it runs again only after them.
    let is_dependent = |listed: &ListedJob| {
        options.dependents != Dependents::StartAtOnce && listed.job.reason == Some(FailureReason::Dependency)
    };
    let (mut waiting, jobs): (Vec<ListedJob>, Vec<ListedJob>) = jobs.into_iter().partition(is_dependent);
    let mut done: Vec<RetryResult> = Vec::new();
    let mut remaining = jobs.as_slice();
    while let Some(chunk) = next_chunk(&mut remaining) {
        let one =
            |listed: &ListedJob| retry_once(&context, &view, listed.job.id, call, |old| options.changed(old));
        for retried in join_all(chunk.iter().map(one)).await {
            done.extend(retried.map_err(|problem| in_part(problem, done.len()))?);
        }
        if !remaining.is_empty() && Instant::now() >= deadline {
            next = chunk.last().map(|listed| listed.job.order);
            break;
        }
    }
    waiting.retain(|listed| next.is_none_or(|next| listed.job.order >= next));
    if options.dependents == Dependents::Wait && !waiting.is_empty() {
        let retried = selected.retry_dependents(&context, &waiting, call, &options).await;
        done.extend(retried.map_err(|problem| in_part(problem, done.len()))?);
    }
    let is_new = done.iter().any(|retried| retried.is_new);
    let mut pairs: Vec<(JobId, JobId)> = done.iter().map(|retried| (retried.old, retried.id)).collect();
    let wanted = |job: &Job| options.dependents == Dependents::Follow || selected.contains(job);
    let may_wait =
        options.dependents == Dependents::Wait && (!waiting.is_empty() || selection.below.is_some());
    if options.dependents == Dependents::Follow || may_wait {
        let followed = dependents::follow(&context, &pairs, (call, &options), &wanted).await;
        pairs.extend(followed.map_err(|problem| in_part(problem, done.len()))?);
    }
    // Without changes, only jobs follow that are selected themselves.
    let dependents = if may_wait { 0 } else { pairs.len() - done.len() };
    let mut counts = api_types::WarningCounts::default();
    done.iter().for_each(|retried| counts.add(retried.warnings.iter().cloned()));
    // Parents are older than their dependents, so a later call of the series may still reach them.
    if options.dependents == Dependents::Follow && next.is_none() {
        counts.add(selected.skipped_warning(&waiting, &pairs));
    }
    let changed = applied(&context, pairs.into_iter().map(|(_, new)| new), next).await?;
    let response = response::json(&ChangedJobs { dependents, warnings: counts.finish(), ..changed });
    Ok(if done.is_empty() || is_new { response } else { response::created(response, true) })
}

pub(crate) async fn cancel(context: ApiContext, call: Call) -> Reply {
    let deadline = Instant::now() + BULK_TIME;
    let selection = JobSelection::read(&call, &JobState::OPEN)?;
    call.key()?;
    let view = confirmed_view(&context, CONFIRM_PATIENCE).await?;
    // The ledger holds all jobs that have not ended, so history is not needed.
    let (jobs, mut next) = selection.jobs(&view, None, deadline).await?;
    drop(view);
    let mut done = Vec::new();
    let mut remaining = jobs.as_slice();
    while let Some(chunk) = next_chunk(&mut remaining) {
        for cancelled in join_all(chunk.iter().map(|listed| cancel_one(&context, listed.job.id))).await {
            done.extend(cancelled.map_err(|problem| in_part(problem, done.len()))?);
        }
        if !remaining.is_empty() && Instant::now() >= deadline {
            next = chunk.last().map(|listed| listed.job.order);
            break;
        }
    }
    answer(&context, done.into_iter(), next).await
}

impl JobSelection {
    /// Parses the query. At least one filter is required, and only the given `states` are allowed.
    pub(crate) fn read(call: &Call, states: &[JobState]) -> Result<Self, Problem> {
        let allowed = || states.iter().map(|state| state.name()).collect::<Vec<_>>().join(", ");
        if FILTERS.iter().all(|name| call.get(name).is_none_or(str::is_empty)) {
            let detail = format!("or another filter is required: one of {}", FILTERS.join(", "));
            return Err(Problem::invalid("state", detail));
        }
        let mut filter = read_filter(call)?;
        if let Some(own) = call.caller().only_submitter() {
            call.caller().check_owner("the submitter is", filter.submitter.as_deref().unwrap_or(own))?;
            filter.submitter = Some(own.to_string());
        }
        if filter.states.iter().any(|state| !states.contains(state)) {
            let detail = format!("must be one of {} here", allowed());
            return Err(Problem::invalid("state", detail));
        }
        if filter.states.is_empty() {
            filter.states = states.to_vec();
        }
        let limit = call.number("limit")?.unwrap_or(BULK_JOBS) as usize;
        let below = call.get("after").map(read_cursor).transpose()?;
        // A call that is repeated later still has the same text, also if its times are counted from now.
        let times = [call.get("from"), call.get("to")];
        let ended_from = call.get("ended_from").unwrap_or_default();
        let text = format!("{} {times:?}{ended_from}", filter_text::of(&filter));
        let node = call.get("node").map(str::to_string);
        let text = text + node.as_deref().unwrap_or_default();
        let is_named =
            ["id", "number"].iter().any(|name| call.get(name).is_some_and(|list| !list.is_empty()));
        let includes_retried = is_named || filter.end.retried == Some(true);
        Ok(Self { filter, node, below, limit, includes_retried, is_named, text })
    }

    /// Returns the selected jobs and where to continue, or `None` if no jobs are left. Reads page after page until `limit` jobs
    /// are found or the time is over.
    pub(crate) async fn jobs(
        &self,
        view: &NodeView,
        history: Option<History>,
        deadline: Instant,
    ) -> Result<(Vec<ListedJob>, Option<u64>), Problem> {
        let (mut jobs, mut below) = (Vec::new(), self.below);
        let mut filter = self.filter.clone();
        complete_filter(&mut filter, self.node.as_deref(), &view.ledger)?;
        loop {
            let (ledger, filter) = (view.ledger.clone(), filter.clone());
            let wanted = self.limit - jobs.len();
            let page = storage::list_jobs(ledger, history.clone(), filter, below, wanted).await;
            let page = page.map_err(|error| problem::history(&error))?;
            jobs.extend(page.jobs);
            below = page.next;
            if below.is_none() || jobs.len() >= self.limit || Instant::now() >= deadline {
                return Ok((jobs, below));
            }
        }
    }
}

/// Takes the next jobs from `remaining` that are sent to the leader at once. Returns `None` if no jobs are left.
fn next_chunk<'a>(remaining: &mut &'a [ListedJob]) -> Option<&'a [ListedJob]> {
    let mut bytes = 0;
    let fits = |listed: &&ListedJob| {
        bytes += listed.payload_bytes;
        bytes <= BULK_AT_ONCE_BYTES
    };
    let count = remaining.iter().take(BULK_AT_ONCE).take_while(fits).count().max(1).min(remaining.len());
    let (chunk, rest) = remaining.split_at(count);
    *remaining = rest;
    (count > 0).then_some(chunk)
}

pub(crate) async fn confirmed_view(context: &ApiContext, patience: Duration) -> Result<NodeView, Problem> {
    match context.confirmed_view(patience).await {
        Some(view) => Ok(view),
        None if context.is_stopped() => Err(problem::stopped()),
        None => {
            let detail = "the jobs are unknown, because no majority can be reached; repeating is safe";
            Err(Problem::new(ProblemKind::NoQuorum, detail).not_accepted())
        }
    }
}

/// Answers once this node has applied the changes, or after [`APPLY_PATIENCE`], so that the next read here shows them.
pub(crate) async fn answer(
    context: &ApiContext,
    ids: impl Iterator<Item = JobId>,
    next: Option<u64>,
) -> Reply {
    Ok(response::json(&applied(context, ids, next).await?))
}

pub(crate) async fn applied(
    context: &ApiContext,
    ids: impl Iterator<Item = JobId>,
    next: Option<u64>,
) -> Result<ChangedJobs, Problem> {
    let ids: Vec<String> = ids.map(|id| id.to_string()).collect();
    if !ids.is_empty() {
        context.confirmed_view(APPLY_PATIENCE).await;
    }
    if context.is_stopped() {
        return Err(problem::outcome_unknown(None));
    }
    Ok(ChangedJobs { ids, next: next.map(cursor), ..ChangedJobs::default() })
}

/// Identifies a call: the first half stands for its idempotency key, the second for its filter.
#[derive(Clone, Copy)]
pub(crate) struct CallMark(pub(super) [u8; 32]);

impl CallMark {
    pub(crate) fn new(key: &str, text: &str) -> Self {
        let mut mark = fingerprint("retry", &json!(key));
        mark[16..].copy_from_slice(&fingerprint("retry", &json!(text))[..16]);
        Self(mark)
    }

    /// Whether `other` belongs to a call with the same idempotency key, with any filter.
    fn has_key_of(self, other: [u8; 32]) -> bool {
        self.0[..16] == other[..16]
    }

    /// Whether a call with this idempotency key created the job. Then the same call must not retry it again.
    pub(crate) fn is_of(self, ledger: &Ledger, job: &Job) -> bool {
        let made = job.spec.extensions.retry_of.and_then(|of| ledger.job_of_key(&retry_key(of)));
        made.is_some_and(|(made, mark)| made == job.id && self.has_key_of(mark))
    }
}

/// Submits the job that `spec` makes of the old one. Returns `None` if another call has retried it, or if it is past its retention.
pub(crate) async fn retry_once(
    context: &ApiContext,
    view: &NodeView,
    id: JobId,
    call: CallMark,
    spec: impl FnOnce(&Job) -> Result<JobSpec, Problem>,
) -> Result<Option<RetryResult>, Problem> {
    let key = retry_key(id);
    let known = view.ledger.job_of_key(&key);
    if known.is_some_and(|(_, mark)| !call.has_key_of(mark)) {
        return Ok(None);
    }
    let Some(old_job) = context.job(view, id).await? else { return Ok(None) };
    let job = context.generate_id()?;
    let spec = Arc::new(spec(&old_job)?);
    let request = Request::Submit { job, spec: Arc::clone(&spec), key: Some(key), fingerprint: call.0 };
    match admission::submit(context, request, false).await {
        Ok(Admitted { answer: Answer::Accepted { job, replayed }, warnings, .. }) => {
            // What was true of the batch when the job was made may not be true of it now.
            let mut warnings = if replayed { Vec::new() } else { warnings.all };
            warnings.extend(feasibility::of_one(context, &spec).await);
            Ok(Some(RetryResult { old: id, id: job, is_new: !replayed, warnings }))
        }
        Ok(_) => Err(problem::outcome_unknown(Some(job))),
        // Another call retried the job first.
        Err(problem) if problem.kind == ProblemKind::KeyReused && known.is_none() => Ok(None),
        Err(problem) => Err(problem),
    }
}

/// Cancels one job. Returns `None` if the job had already ended.
async fn cancel_one(context: &ApiContext, id: JobId) -> Result<Option<JobId>, Problem> {
    match context.request(Request::Cancel { job: id }).await {
        Ok(_) => Ok(Some(id)),
        Err(problem) if matches!(problem.kind, ProblemKind::Ended | ProblemKind::NotFound) => Ok(None),
        Err(problem) => Err(problem),
    }
}

/// Marks an error of a call that may have done a part. The error then no longer claims that nothing was accepted.
pub(crate) fn in_part(problem: Problem, done: usize) -> Problem {
    problem.in_part(&format!(
        "at least {done} jobs of this call were done; repeat it with the same Idempotency-Key"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selection(query: &str, states: &[JobState]) -> Result<JobSelection, Problem> {
        JobSelection::read(
            &crate::http::call::tests::call(api_types::Operation::RetryJobs, query.trim_start_matches('?'))?,
            states,
        )
    }

    #[test]
    fn a_filter_must_be_named_and_fit_what_is_done() {
        assert_eq!(
            selection("?class=sh", &JobState::UNSUCCESSFUL).ok().unwrap().filter.states,
            JobState::UNSUCCESSFUL
        );
        assert_eq!(selection("?state=queued,running", &JobState::OPEN).ok().unwrap().filter.states.len(), 2);
        assert_eq!(selection("?label=a=b&limit=7", &JobState::OPEN).ok().unwrap().limit, 7);
        for bad in
            ["", "?limit=5", "?class=", "?state=succeeded", "?state=running", "?class=a&limit=10001", "?x=y"]
        {
            assert!(selection(bad, &JobState::UNSUCCESSFUL).is_err(), "{bad}");
        }
    }

    /// As 0.5.0 writes them. A call can be repeated through nodes of several versions, which must give it the same fingerprint.
    #[test]
    fn the_text_of_a_filter_has_the_released_bytes() {
        let text = |query: &str| selection(query, &JobState::UNSUCCESSFUL).ok().unwrap().text;
        assert_eq!(
            text("class=sh&limit=7&after=o5"),
            "JobFilter { states: [Failed, Cancelled], class: Some(\"sh\"), labels: [], batch: None, submitter: None, \
             texts: [], from_ms: None, to_ms: None } [None, None]"
        );
        assert_eq!(
            text("state=failed&retried=false&held=0&reason=exit&ended_from=-1h"),
            "JobFilter { states: [Failed], class: None, labels: [], batch: None, submitter: None, printed: [], \
             reasons: [Exit], end: EndFilter { cause: None, retried: Some(false), from_ms: None, as_of: None, \
             own_retries: None }, details: DetailFilter { ids: {}, node: None, held: Some(false), search: [], \
             unchanged_since: None }, texts: [], from_ms: None, to_ms: None } [None, None]-1h"
        );
        let all = "state=cancelled,failed&class=a%22%C3%A4%0A&label=a=b&label=c=&batch=01ARZ3NDEKTSV4RRFFQ69G5FAV\
                   &submitter=eva&user=max&q=Ab&text=Full&cause=00000000000000ff&retried=true&ended_from=-2h&as_of=9\
                   &reason=input,unsatisfiable,dependency,expired,lost,memory,quiet,timeout,signal,exit&number=7,3\
                   &id=01ARZ3NDEKTSV4RRFFQ69G5FAX,01ARZ3NDEKTSV4RRFFQ69G5FAW&node=n2&held=1&search=Xy\
                   &unchanged_since=1.2.3&from=-15m&to=2027-03-01T02:30:00Z";
        assert_eq!(
            text(all),
            "JobFilter { states: [Cancelled, Failed], class: Some(\"a\\\"ä\\n\"), labels: [(\"a\", \"b\"), (\"c\", \"\")], \
             batch: Some(01ARZ3NDEKTSV4RRFFQ69G5FAV), submitter: Some(\"eva\"), user: \"max\", printed: [\"full\"], \
             reasons: [Exit, Signal, Timeout, Quiet, Memory, Lost, Expired, Dependency, Unsatisfiable, Input], \
             end: EndFilter { cause: Some(CauseKey(255)), retried: Some(true), from_ms: None, as_of: Some(9), \
             own_retries: None }, numbers: {3, 7}, details: DetailFilter { ids: {01ARZ3NDEKTSV4RRFFQ69G5FAW, \
             01ARZ3NDEKTSV4RRFFQ69G5FAX}, node: None, held: Some(true), search: [\"xy\"], \
             unchanged_since: Some(Revision { epoch: 1, index: 2, n: 3 }) }, texts: [\"ab\"], from_ms: None, \
             to_ms: None } [Some(\"-15m\"), Some(\"2027-03-01T02:30:00Z\")]-2hn2"
        );
    }
}
