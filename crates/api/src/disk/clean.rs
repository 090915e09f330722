//! `POST /disk/clean`: deletes the jobs that finished before a time, as retention does. That goes in the order of their ends, so it stops
//! at the first one that is still needed.

use std::collections::BTreeMap;

use api_types::DiskCleaning;
use http_service::{Problem, ProblemKind};
use master::Ledger;
use node::NodeView;
use node_services::problem;
use protocol::level::CLEANING_LEVEL;
use protocol::limits::FORGET_JOBS;
use protocol::{CallSubject, JobId, Request};
use storage::History;
use tokio::time::{Instant, sleep};

use super::{DiskRequest, ask_all};
use crate::context::ApiContext;
use crate::http::call::Call;
use crate::http::response;
use crate::http::response::Reply;
use crate::jobs;
use crate::limits::{APPLY_PATIENCE, CLEAN_TIME, CONFIRM_PAUSE, DIGEST_PAUSE, NEEDED_JOBS};

pub(crate) async fn clean(context: ApiContext, call: Call) -> Reply {
    let deadline = Instant::now() + CLEAN_TIME;
    let missing = || Problem::invalid("before", "is needed: a time, or how long ago it was, such as -7d");
    let (before_ms, is_dry_run) = (jobs::time(&call, "before")?.ok_or_else(missing)?, call.flag("dry_run")?);
    check_level(&context).await?;
    let unconfirmed = "no majority confirms which jobs are open, so nothing is deleted";
    let view = context.majority_view(APPLY_PATIENCE, unconfirmed).await.map_err(Problem::not_accepted)?;
    let history = context.node.handle.history.now().ok_or_else(problem::stopped)?;
    if !history.wait_until_written(view.ledger.last_fact(), APPLY_PATIENCE).await || !history.is_complete() {
        return Err(problem::unavailable("the history of this node is not up to date; ask another one")
            .not_accepted());
    }
    let is_files_only = call.flag("files_only")?;
    let floor = if is_files_only { view.ledger.files_floor() } else { view.ledger.retention_floor().upto };
    let old = history.last_end_before(before_ms, floor, view.ledger.last_end()).await.map_err(unread)?;
    let (upto, kept_because) = deletable(&context, &view, &history, (floor, old)).await?;
    let bytes = if is_files_only { 0 } else { history.bytes_of_ends(floor, upto).await.map_err(unread)? };
    let mut cleaning = DiskCleaning {
        before: node::json::time(before_ms),
        jobs: upto - floor,
        bytes,
        kept_jobs: old - upto,
        kept_because,
        files_bytes: files_bytes(&view, &history, upto, is_files_only).await?,
        ..DiskCleaning::default()
    };
    if !is_dry_run {
        cleaning.remaining_jobs = upto - forget(&context, (upto, is_files_only), deadline).await?;
        cleaning.jobs -= cleaning.remaining_jobs;
        cleaning.bytes = bytes.saturating_mul(cleaning.jobs) / (upto - floor).max(1);
        if cleaning.remaining_jobs == 0 {
            cleaning.nodes = ask_all(&context, &view, (DiskRequest::Shrink, call.headers())).await;
        }
    }
    Ok(response::json(&cleaning))
}

/// The size of the stored files that only jobs up to this end name.
async fn files_bytes(
    view: &NodeView,
    history: &History,
    upto: u64,
    is_files_only: bool,
) -> Result<u64, Problem> {
    let mut files = history.kept_files(view.ledger.files_floor()).await.map_err(unread)?;
    files.retain(|_, file| file.ended <= upto && !(is_files_only && file.is_lasting));
    if files.is_empty() {
        return Ok(0);
    }
    let ledger = view.ledger.clone();
    let count = move || {
        for job in ledger.jobs_with_files().filter(|job| job.ending.is_none()) {
            job.stored_files().for_each(|file| _ = files.remove(&file.sum));
        }
        ledger
            .schedules_with_files()
            .flat_map(|(_, job)| &job.extensions.stored_files)
            .for_each(|file| _ = files.remove(&file.sum));
        files.values().map(|file| file.bytes).sum()
    };
    Ok(tokio::task::spawn_blocking(count).await.unwrap_or_default())
}

/// An older leader could not read the request.
pub(super) async fn check_level(context: &ApiContext) -> Result<(), Problem> {
    if context.allows(CLEANING_LEVEL).await {
        return Ok(());
    }
    let detail =
        "cleaning works only after all nodes are updated; `understudy status` names those that are not";
    Err(Problem::new(ProblemKind::Invalid, detail).not_accepted())
}

fn unread(error: storage::HistoryError) -> Problem {
    problem::history(&error).not_accepted()
}

/// Deletes the jobs up to this end, a limited number with each log entry. Returns how far it has come at the deadline.
async fn forget(
    context: &ApiContext,
    (upto, is_files_only): (u64, bool),
    deadline: Instant,
) -> Result<u64, Problem> {
    let mut asked: Option<(u64, Instant)> = None;
    loop {
        let after = match context.view().await?.ledger {
            ledger if is_files_only => ledger.files_floor(),
            ledger => ledger.retention_floor().upto,
        };
        if after >= upto || (asked.is_some() && Instant::now() >= deadline) {
            return Ok(after.min(upto));
        }
        // The leader answers when it has proposed the command, which a change of the leader may lose.
        if asked.is_none_or(|(floor, at)| floor != after || at.elapsed() >= 10 * CONFIRM_PAUSE) {
            let jobs = Request::ForgetJobs { after, upto: upto.min(after + FORGET_JOBS) };
            context.request(if is_files_only { Request::ForgetFiles { upto } } else { jobs }).await?;
            asked = Some((after, Instant::now()));
        }
        sleep(DIGEST_PAUSE).await;
    }
}

/// How far the ends up to `old` can be deleted, and what needs the next one.
async fn deletable(
    context: &ApiContext,
    view: &NodeView,
    history: &History,
    (floor, old): (u64, u64),
) -> Result<(u64, Option<String>), Problem> {
    let ledger = view.ledger.clone();
    let needs = tokio::task::spawn_blocking(move || Needs::of(&ledger)).await;
    let needs = needs.map_err(|error| Problem::new(ProblemKind::Internal, error.to_string()))?;
    let (mut upto, mut why) = (old, None);
    for (id, reason) in needs.jobs {
        let ending = context.job(view, id).await?.and_then(|job| job.ending);
        if let Some(ending) = ending.filter(|ending| ending.number <= upto) {
            (upto, why) = (ending.number - 1, Some(reason));
        }
    }
    if let Some((since_ms, reason)) = needs.since {
        let last = history.last_end_before(since_ms, floor, upto).await.map_err(unread)?;
        if last < upto {
            (upto, why) = (last, Some(reason));
        }
    }
    Ok((upto.max(floor), why))
}

/// The finished jobs that are still needed, each with the reason.
#[derive(Debug, Default)]
struct Needs {
    /// At most [`NEEDED_JOBS`].
    jobs: BTreeMap<JobId, String>,
    /// Further ones have ended at this wall time or later.
    since: Option<(u64, String)>,
}

impl Needs {
    fn of(ledger: &Ledger) -> Self {
        let mut needs = Self::default();
        for batch in ledger.newest_batches(None).filter(|batch| batch.end().is_none()) {
            if batch.counts.open < batch.counts.items() || batch.round > 1 {
                needs.add_since(batch.submitted_wall_ms, || format!("batch {} has open jobs", batch.id));
            }
        }
        for job in ledger.newest(None).filter(|job| !job.state.is_terminal()) {
            let run = job.spec.extensions.step.as_ref().map(|step| step.run);
            for parent in job.spec.extensions.after.iter().map(|parent| parent.job).chain(run) {
                let why = || format!("the open job {} comes after {parent}", job.id);
                match ledger.batch(parent) {
                    Some(batch) if batch.end().is_some() => needs.add_since(batch.submitted_wall_ms, why),
                    None if ledger.state(parent).is_none_or(|state| state.is_terminal()) => {
                        needs.add(parent, why)
                    }
                    _ => {}
                }
            }
        }
        // Calls are in the order of the ends, and the body of each is made of its job.
        let called = ledger.owed_calls(0).find_map(|call| match call.about {
            CallSubject::Job(id) => Some(id),
            CallSubject::Batch(_) => None,
        });
        if let Some(id) = called {
            needs.add(id, || format!("a webhook has not been told of job {id} yet"));
        }
        needs
    }

    fn add(&mut self, id: JobId, why: impl FnOnce() -> String) {
        self.jobs.entry(id).or_insert_with(why);
        if self.jobs.len() > NEEDED_JOBS
            && let Some((newest, why)) = self.jobs.pop_last()
        {
            // An id begins with the time of its submission.
            self.add_since((newest.0 >> 80) as u64, || why);
        }
    }

    fn add_since(&mut self, wall_ms: u64, why: impl FnOnce() -> String) {
        if self.since.as_ref().is_none_or(|(since_ms, _)| wall_ms < *since_ms) {
            self.since = Some((wall_ms, why()));
        }
    }
}
