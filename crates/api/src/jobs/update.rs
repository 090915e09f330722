//! `POST /jobs/{id}/update`, and the same for all open jobs that match a filter.

use std::sync::Arc;
use std::time::Instant;

use api_types::{ChangedJobs, Warning, WarningCounts};
use axum::body::Body;
use futures_util::future::join_all;
use http_service::{Problem, ProblemKind, Role};
use node::json::{self, JobDetail};
use node_services::admission::{feasibility, workdir};
use node_services::problem;
use protocol::submit::parse_update;
use protocol::{JobId, JobSetting, JobSpec, JobState, Refusal, Request, WarningCode, limits, update};
use serde_json::Value;

use super::bulk::{self, JobSelection};
use super::job;
use super::time_limits::{self, LimitedJob};
use crate::context::ApiContext;
use crate::http::call::Call;
use crate::http::response::Reply;
use crate::http::{body, response};
use crate::limits::{APPLY_PATIENCE, BULK_AT_ONCE, BULK_TIME, CONFIRM_PATIENCE};

const RUNNING: &str = "the job is running, so only its timeout and its shared limits can change";

/// What a call asks for.
struct Update {
    settings: Arc<Vec<JobSetting>>,
    is_admin: bool,
}

/// What has become of the jobs of a call with a filter.
#[derive(Default)]
struct Tally {
    changed: Vec<JobId>,
    /// The jobs that have the requested values, whether or not this call changed them.
    met: Vec<LimitedJob>,
    skipped: WarningCounts,
    warnings: WarningCounts,
}

/// Changes one job. Succeeds also if the job was so before.
pub(crate) async fn one(context: ApiContext, call: Call, body: Body) -> Reply {
    let id = call.id()?;
    let update = Update::read(&context, &call, body).await.map_err(Problem::not_accepted)?;
    let before = job::ended_as_far_as_known(&context, id).await.map_err(Problem::not_accepted)?;
    if before.state.is_terminal() {
        return Err(problem::refused(Refusal::Ended { job: id }, None));
    }
    update.send(&context, id, update.settings_for(&context, &before.spec)).await?;
    // A confirmed state is at least as new as the leader's answer.
    let view = context.confirmed_view(APPLY_PATIENCE).await;
    let view = view.ok_or_else(|| problem::outcome_unknown(Some(id)))?;
    let job = context.job(&view, id).await?.ok_or_else(|| problem::unknown_job(&view.ledger, id))?;
    let mut shown = json::job(&job, &view.ledger, JobDetail::Whole);
    if update.has_timeout() {
        shown.warnings.extend(time_limits::confirm(&context, view, vec![LimitedJob::of(&before)]).await);
    }
    shown.warnings.extend(placement_warning(&context, &before.spec, &job.spec).await);
    Ok(response::json(&shown))
}

/// Changes the jobs that match a filter, and answers with those that were not so before.
pub(crate) async fn all(context: ApiContext, call: Call, body: Body) -> Reply {
    let deadline = Instant::now() + BULK_TIME;
    let selection = JobSelection::read(&call, &JobState::OPEN)?;
    let update = Update::read(&context, &call, body).await.map_err(Problem::not_accepted)?;
    let view = bulk::confirmed_view(&context, CONFIRM_PATIENCE).await?;
    // The ledger holds all jobs that have not ended, so history is not needed.
    let (jobs, mut next) = selection.jobs(&view, None, deadline).await?;
    let mut tally = Tally::default();
    let mut wanted = Vec::new();
    // The oldest go first: they are the next to start.
    for job in jobs.iter().rev().map(|listed| &listed.job) {
        let settings = update.settings_for(&context, &job.spec);
        match view.ledger.updated_spec(job.id, &settings, update.is_admin) {
            Ok(Some(new)) => {
                tally.warnings.add(placement_warning(&context, &job.spec, &new).await);
                wanted.push((LimitedJob::of(job), settings));
            }
            Ok(None) => tally.met.push(LimitedJob::of(job)),
            Err(refusal) => tally.skip(explained(problem::refused(refusal, Some(job.id)), job.id))?,
        }
    }
    drop(view);
    for (number, chunk) in wanted.chunks(BULK_AT_ONCE).enumerate() {
        if number > 0 && Instant::now() >= deadline {
            // The next call selects the same jobs, leaves out those that are done, and counts the skipped ones again.
            next = jobs.first().map(|newest| newest.job.order + 1);
            tally.skipped = WarningCounts::default();
            break;
        }
        let sent = chunk.iter().map(|(job, settings)| update.send(&context, job.id, Arc::clone(settings)));
        for ((job, _), answer) in chunk.iter().zip(join_all(sent).await) {
            match answer {
                Ok(()) => {
                    tally.changed.push(job.id);
                    tally.met.push(*job);
                }
                Err(problem) => tally.skip(problem)?,
            }
        }
    }
    tally.answer(&context, &update, next).await
}

impl Tally {
    /// Passes over a job that cannot have the changes, or has ended. Any other problem ends the call.
    fn skip(&mut self, problem: Problem) -> Result<(), Problem> {
        match problem.kind {
            ProblemKind::Ended | ProblemKind::NotFound => {}
            ProblemKind::Running | ProblemKind::Invalid => {
                self.skipped
                    .add([WarningCode::UpdateSkipped.with(format!("not changed: {}", problem.detail()))]);
            }
            _ => return Err(bulk::in_part(problem, self.changed.len())),
        }
        Ok(())
    }

    async fn answer(mut self, context: &ApiContext, update: &Update, next: Option<u64>) -> Reply {
        let unchanged = self.met.len() - self.changed.len();
        if update.has_timeout() {
            let view = context.confirmed_view(APPLY_PATIENCE).await;
            let view = view.ok_or_else(|| problem::outcome_unknown(None))?;
            for warning in time_limits::confirm(context, view, self.met).await {
                self.warnings.add([warning]);
            }
        }
        let changed = bulk::applied(context, self.changed.into_iter(), next).await?;
        let warnings = [self.skipped.finish(), self.warnings.finish()].concat();
        Ok(response::json(&ChangedJobs { unchanged, warnings, ..changed }))
    }
}

impl Update {
    /// Reads the body. Refuses it while some node may run a program that does not know updates.
    async fn read(context: &ApiContext, call: &Call, body: Body) -> Result<Self, Problem> {
        call.key()?;
        let bytes = body::read(call.headers(), body, "body", limits::JSON_BODY_BYTES).await?;
        let Some(Value::Object(patch)) = (!bytes.is_empty()).then(|| body::json(&bytes)).transpose()? else {
            return Err(Problem::invalid("body", "must be a JSON object, such as {\"timeout\": \"2h\"}"));
        };
        let mut settings = parse_update(patch).map_err(problem::submission)?;
        for setting in &mut settings {
            if let JobSetting::LimitKey(key) = setting {
                *key = context.prefixed(key);
            }
        }
        if !context.allows(update::LEVEL).await {
            // Without a majority this node may not have heard of the level.
            bulk::confirmed_view(context, CONFIRM_PATIENCE).await?;
            return Err(Problem::new(
                ProblemKind::Invalid,
                "jobs can be changed only after all nodes are updated",
            ));
        }
        Ok(Self { settings: Arc::new(settings), is_admin: call.caller().role() == Role::Admin })
    }

    fn has_timeout(&self) -> bool {
        self.settings.iter().any(|setting| matches!(setting, JobSetting::Timeout(_)))
    }

    /// The settings for one job. If it is in a batch and gets its first shared limit without a key, the batch gives the key.
    fn settings_for(&self, context: &ApiContext, job: &JobSpec) -> Arc<Vec<JobSetting>> {
        use JobSetting::{LimitConcurrency, LimitKey, LimitRate};
        let mut settings = Arc::clone(&self.settings);
        if let (Some(batch), None) = (job.extensions.batch, &job.extensions.limits)
            && settings
                .iter()
                .any(|setting| matches!(setting, LimitConcurrency(Some(_)) | LimitRate(Some(_))))
        {
            // A key of the call comes later, and so wins.
            Arc::make_mut(&mut settings).insert(0, LimitKey(context.prefixed(&format!("batch-{batch}"))));
        }
        settings
    }

    async fn send(
        &self,
        context: &ApiContext,
        job: JobId,
        settings: Arc<Vec<JobSetting>>,
    ) -> Result<(), Problem> {
        let request = Request::Update { job, settings, is_admin: self.is_admin };
        context.request(request).await.map(drop).map_err(|problem| explained(problem, job))
    }
}

/// The usual text for a running job is about holds.
fn explained(problem: Problem, job: JobId) -> Problem {
    if problem.kind == ProblemKind::Running {
        Problem::new(problem.kind, RUNNING).about(Some(job))
    } else {
        problem
    }
}

/// The warning of a submission, if the job needs other nodes than before, and there are none or they may have another folder.
async fn placement_warning(context: &ApiContext, old: &JobSpec, new: &JobSpec) -> Option<Warning> {
    if feasibility::kind(old) == feasibility::kind(new) {
        return None;
    }
    let unsatisfiable = feasibility::of_one(context, new).await;
    unsatisfiable.or_else(|| Some(workdir::warning_after_update(old, new)?.into()))
}
