//! The one way in which commands change jobs: ask, send, print. `cancel`, `hold`, `release`, `priority` and `requeue` do no more.

use std::collections::{BTreeMap, BTreeSet};

use api_types::{
    AcceptedBatch, Answer, Batch, ChangedJobs, Dependencies, Job, PriorityFields, Warning, to_json,
};
use clap::Args;
use http_service::{ApiError, ApiRequest};
use protocol::{JobId, JobState, WarningCode};
use serde_json::{Value, json};

use crate::requests::client::{self, Client, MAX_ITEMS, with_query};
use crate::requests::routes::{BATCHES, JOBS, is_unknown, without_id};
use crate::results::ends;
use crate::selection::filter::Filter;
use crate::selection::lookup::batch::QUERY_IDS;
use crate::selection::lookup::short_name;
use crate::selection::{Part, Purpose, Selection, SelectionFlags, other_users};
use crate::terminal::exit::{Exit, Failure, Outcome};
use crate::terminal::output::{self, safe};
use crate::terminal::{notes, warnings};

/// Most jobs in one request that changes all matching jobs, so that each answer arrives in time.
pub(crate) const BATCH_JOBS: &str = "1000";
/// The only change without a route for filters.
const REQUEUE: &str = "requeue";
const UPDATE: &str = "update";

/// Jobs to change.
#[derive(Debug, Args)]
pub struct ChangeFlags {
    /// Do not ask before changing jobs of other users
    #[arg(short, long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) jobs: SelectionFlags,
}

/// The new priority, and the jobs that get it.
#[derive(Debug, Args)]
pub struct PriorityFlags {
    /// Priority from 0 to 9, 9 first; jobs have 4 by default
    #[arg(value_name = "N", value_parser = parse_priority)]
    pub(super) priority: u8,
    #[command(flatten)]
    pub(super) jobs: ChangeFlags,
}

fn parse_priority(text: &str) -> Result<u8, &'static str> {
    let priority = text.parse().ok().filter(|priority| *priority <= 9);
    priority.ok_or("expected a priority from 0 to 9 first, as in: understudy priority 9 ID")
}

/// What a command does to jobs.
pub(super) struct Change {
    /// The last part of its paths.
    pub(super) route: &'static str,
    /// Follows the route, except for a batch.
    pub(super) query: String,
    pub(super) body: Option<Value>,
    /// The jobs that get another body.
    pub(super) own_bodies: BTreeMap<JobId, Value>,
    /// The states in which a job can be changed.
    pub(super) states: &'static [JobState],
    /// What the user is asked, if jobs are of others.
    action: &'static str,
    /// The note if a filter changes no job.
    none: &'static str,
    kind: Kind,
}

enum Kind {
    Cancel,
    Retry,
    /// `hold`, `release`, `priority`, `requeue` or `update`, with the text that is printed for a changed job.
    /// These go on after a refusal, so that one job that has started does not let the others start too. They have no route for
    /// batches, and send a filter in one request, so that the oldest jobs go first.
    Adjust(String),
}

impl Change {
    fn new(route: &'static str, states: &'static [JobState], kind: Kind) -> Self {
        let own_bodies = BTreeMap::new();
        Self {
            route,
            query: String::new(),
            body: None,
            own_bodies,
            states,
            action: route,
            none: "no job matches",
            kind,
        }
    }

    pub(super) fn cancel() -> Self {
        Self::new("cancel", &JobState::OPEN, Kind::Cancel)
    }

    pub(super) fn retry() -> Self {
        Self::new("retry", &JobState::UNSUCCESSFUL, Kind::Retry)
    }

    pub(super) fn forced_retry() -> Self {
        let states = &[JobState::Succeeded, JobState::Failed, JobState::Cancelled];
        Self { states, ..Self::retry() }
    }

    pub(super) fn hold() -> Self {
        let none = "no job matches that waits and is not held";
        Self { none, ..Self::new("hold", &JobState::WAITING, Kind::Adjust("held".into())) }
    }

    pub(super) fn release() -> Self {
        let none = "no held job matches";
        Self { none, ..Self::new("release", &JobState::WAITING, Kind::Adjust("released".into())) }
    }

    pub(super) fn priority(priority: u8) -> Self {
        let none = "no job matches that waits and has another priority";
        let (body, kind) =
            (Some(to_json(&PriorityFields { priority })), Kind::Adjust(format!("priority {priority}")));
        Self { none, body, action: "change", ..Self::new("priority", &JobState::WAITING, kind) }
    }

    pub(super) fn requeue() -> Self {
        let none = "no running job matches";
        Self { none, ..Self::new(REQUEUE, &[JobState::Running], Kind::Adjust("requeued".into())) }
    }

    pub(super) fn update(patch: Value) -> Self {
        let none = "the matching jobs have these values already";
        let change = Self::new(UPDATE, &JobState::OPEN, Kind::Adjust("updated".into()));
        Self { none, body: Some(patch), action: "change", ..change }
    }

    /// Runs a command that needs nothing else.
    pub(super) async fn run(&self, client: &Client, flags: ChangeFlags) -> Outcome {
        let mut jobs = flags.jobs.resolve(client, Purpose::Change(self.states)).await?;
        self.confirm(client, &mut jobs, flags.yes).await?;
        self.send(client, &jobs).await
    }

    /// Fails if some jobs are of others, and the user does not agree.
    pub(super) async fn confirm(
        &self,
        client: &Client,
        jobs: &mut Selection,
        yes: bool,
    ) -> Result<(), Failure> {
        if yes || other_users::may_change(client, jobs, self.action, self.states).await? {
            return Ok(());
        }
        Err(Failure::error(match self.kind {
            Kind::Cancel => "nothing was cancelled",
            Kind::Retry => "nothing was retried",
            Kind::Adjust(_) => "nothing was changed",
        }))
    }

    /// Changes the jobs. Prints a line for each that is named or matches, and for each named batch.
    pub(super) async fn send(&self, client: &Client, jobs: &Selection) -> Outcome {
        let (mut answers, mut exit) = (Vec::new(), Exit::Ok);
        // One job of a name may have ended since it was looked up.
        let goes_on = jobs.parts.len() > 1 && (jobs.has_named_jobs || matches!(self.kind, Kind::Adjust(_)));
        // The jobs that run again already, after one that was named before them.
        let mut followers = BTreeMap::new();
        let changed = self.waiting_jobs_first(client, jobs).await?;
        for part in &jobs.parts {
            match part {
                Part::Filter(filter) => answers.push(self.matching(client, filter).await?),
                Part::Id(id) if changed.contains(&id.to_string()) => match &self.kind {
                    _ if client.json => answers.push(client.get(&format!("{JOBS}/{id}")).await?),
                    Kind::Adjust(done) => output::line(done)?,
                    _ => output::line(JobState::Cancelled.name())?,
                },
                Part::Id(id) => match self.named(client, *id, jobs.parts.len() == 1, &mut followers).await {
                    Err(failure) if goes_on && self.may_concern_one_job(&failure) => {
                        output::print_notice(&format!("{id}: {}", failure.message));
                        exit = failure.exit;
                    }
                    answer => answers.push(answer?),
                },
            }
        }
        if client.json {
            output::json_of(&answers, !jobs.is_list)?;
        }
        Ok(exit)
    }

    /// A value of an update can be invalid for one job, and right for the next.
    fn may_concern_one_job(&self, failure: &Failure) -> bool {
        failure.exit == Exit::Error || (failure.exit == Exit::Usage && self.route == UPDATE)
    }

    /// Changes the waiting jobs of a name together, and returns them. One by one, they would start before their turn: in the slot of a
    /// job that was just cancelled, or because it has ended.
    async fn waiting_jobs_first(
        &self,
        client: &Client,
        jobs: &Selection,
    ) -> Result<BTreeSet<String>, Failure> {
        let mut changed = BTreeSet::new();
        let is_alike = self.own_bodies.is_empty() && self.states.contains(&JobState::Queued);
        if !jobs.has_named_jobs || jobs.parts.len() == 1 || !is_alike {
            return Ok(changed);
        }
        let mut ids = Vec::new();
        for part in &jobs.parts {
            if let Part::Id(id) = part {
                ids.push(id.to_string());
            }
        }
        ids.sort();
        if matches!(self.kind, Kind::Cancel) {
            ids.reverse();
        }
        let states = JobState::WAITING.map(JobState::name).join(",");
        for ids in ids.chunks(QUERY_IDS) {
            let query = [("id", Some(&*ids.join(","))), ("state", Some(&*states))];
            let path = with_query(&format!("{JOBS}/{}", self.route), query);
            changed.extend(change_in_pages(client, &path, self.body.as_ref(), false).await?.ids);
        }
        Ok(changed)
    }

    /// Changes the job with this id, or if there is none, the batch.
    async fn named(
        &self,
        client: &Client,
        id: JobId,
        is_one: bool,
        followers: &mut BTreeMap<String, String>,
    ) -> Result<Value, Failure> {
        let sent = match followers.get(&id.to_string()) {
            Some(new) => client.get(&format!("{JOBS}/{new}")).await,
            None => {
                let body = self.own_bodies.get(&id).or(self.body.as_ref());
                client.write(&format!("{JOBS}/{id}/{}{}", self.route, self.query), body).await
            }
        };
        let job: Answer<Job> = match sent {
            Err(error) if is_unknown(&error) && !client::lacks_route(&error) => {
                return self.batch(client, id, error).await;
            }
            sent => sent.map_err(client::of_newer_route)?,
        };
        check_confirmed(&job.warnings)?;
        if matches!(self.kind, Kind::Retry) || [REQUEUE, UPDATE].contains(&self.route) {
            warnings::print_with_older(&job.warnings, job.warning.as_ref());
        }
        if self.route == "retry" && is_one && notes::shows_progress() {
            name_dependent(client, id).await;
        }
        followers.extend(job.dependents.clone());
        match &self.kind {
            _ if client.json => {}
            Kind::Cancel => output::line(&safe(&job.state))?,
            Kind::Retry => print_retry(&job)?,
            Kind::Adjust(done) => output::line(done)?,
        }
        Ok(job.json)
    }

    /// `no_job` is the answer if there is no such batch either.
    async fn batch(&self, client: &Client, id: JobId, no_job: ApiError) -> Result<Value, Failure> {
        let refused = |error| Failure::from(if is_unknown(&error) { no_job } else { without_id(error, id) });
        let path = format!("{BATCHES}/{id}/{}", self.route);
        let (line, json) = match self.kind {
            Kind::Cancel => {
                let batch: Answer<Batch> = client.write(&path, None).await.map_err(refused)?;
                (ends::summary(&batch), batch.json)
            }
            Kind::Retry => {
                let round: Answer<AcceptedBatch> =
                    client.write(&path, self.body.as_ref()).await.map_err(refused)?;
                warnings::print(&round.warnings);
                (ends::retried(&round), round.json)
            }
            Kind::Adjust(_) => {
                client.batch(id).await.map_err(refused)?;
                return self.matching(client, &Filter::of_batch(id)).await;
            }
        };
        if !client.json {
            output::line(&line)?;
        }
        Ok(json)
    }

    async fn matching(&self, client: &Client, filter: &Filter) -> Result<Value, Failure> {
        if !matches!(self.kind, Kind::Adjust(_)) {
            filter.or_states(self.states).check_batches(client).await;
        }
        // The later jobs go first, so that none starts in the slot of a cancelled one.
        let (mut ids, mut unchanged) = (Vec::new(), 0);
        for part in filter.of_open_runs().iter().chain([filter]) {
            let changed = self.change_matching(client, part).await?;
            ids.extend(changed.ids);
            unchanged += changed.unchanged;
        }
        filter.warn_of_schedule(client).await;
        // A script must not go on as if its jobs had more time.
        if self.route == UPDATE && ids.is_empty() && unchanged == 0 {
            return Err(Failure::error(
                "nothing was changed: no job matches that you can change in this way",
            ));
        }
        if ids.is_empty() && !client.json {
            notes::print(self.none);
        }
        Ok(json!({ "ids": ids }))
    }

    async fn change_matching(&self, client: &Client, filter: &Filter) -> Result<ChangedJobs, Failure> {
        if self.route == REQUEUE {
            let ids = requeue_matching(client, &filter.or_states(self.states)).await?;
            return Ok(ChangedJobs { ids, ..ChangedJobs::default() });
        }
        let mut path = filter.path(&format!("{JOBS}/{}{}", self.route, self.query));
        if !matches!(self.kind, Kind::Adjust(_)) {
            path = with_query(&path, [("limit", Some(BATCH_JOBS))]);
        }
        change_in_pages(client, &path, self.body.as_ref(), !client.json).await
    }
}

/// Fails if a running job may keep its old time limit. This is no warning, because a script must not go on as if it had more time.
pub(super) fn check_confirmed(warnings: &[Warning]) -> Result<(), Failure> {
    match warnings.iter().find(|warning| warning.code == WarningCode::LimitNotConfirmed.name()) {
        Some(warning) => Err(Failure::error(safe(&format!("{} [{}]", warning.text, warning.code)))),
        None => Ok(()),
    }
}

fn print_retry(job: &Job) -> Result<(), Failure> {
    output::line(&safe(&job.id))?;
    // Steps of a pipeline get new inputs too.
    let how = if job.batch.is_some() && job.labels.contains_key("step") { "" } else { " unchanged" };
    for (old, new) in &job.dependents {
        notes::print(&safe(&format!("{old} had failed because of it, and follows{how} as {new}")));
    }
    Ok(())
}

/// Names a job that has failed because of a retried one, and stays so.
async fn name_dependent(client: &Client, id: JobId) {
    let Ok(related) = client.get::<Dependencies>(&format!("{JOBS}/{id}/dependencies")).await else {
        return;
    };
    if let Some(job) = related.dependents.iter().find(|job| job.reason.as_deref() == Some("dependency")) {
        let name = safe(&short_name(job));
        notes::print(&format!(
            "{name} has failed because of it; to run that after the new job: understudy retry {name}"
        ));
    }
}

/// Repeats the request until all matching jobs are changed. All requests have the same idempotency key.
pub(super) async fn change_in_pages(
    client: &Client,
    path: &str,
    body: Option<&Value>,
    prints_ids: bool,
) -> Result<ChangedJobs, Failure> {
    let (key, mut all, mut after) = (client::new_key()?, ChangedJobs::default(), None);
    let mut confirmed = Ok(());
    loop {
        let path = with_query(path, [("after", after.as_deref())]);
        let sent = client.send(ApiRequest::post(&path, &key), body).await;
        let mut changed: ChangedJobs = sent.map_err(client::of_newer_route)?;
        if prints_ids {
            changed.ids.iter().try_for_each(|id| output::line(id))?;
        }
        confirmed = confirmed.and(check_confirmed(&changed.warnings));
        changed.warnings.retain(|warning| warning.code != WarningCode::LimitNotConfirmed.name());
        warnings::print(&changed.warnings);
        all.ids.extend(changed.ids);
        all.unchanged += changed.unchanged;
        after = changed.next;
        if after.is_none() {
            break;
        }
    }
    confirmed.map(|()| all)
}

/// Requeues the running jobs that match, and prints their ids. One that is refused does not keep the others running.
async fn requeue_matching(client: &Client, filter: &Filter) -> Result<Vec<String>, Failure> {
    let (mut list, mut done, mut refused) = (filter.list(client, MAX_ITEMS), Vec::new(), 0);
    let running = list.find(usize::MAX, |job| job.state == "running").await?;
    if list.has_more {
        return Err(Failure::usage(format!("more than {MAX_ITEMS} jobs match: add a filter")));
    }
    for Job { id, .. } in running.into_iter().rev() {
        let answer = client.write::<Job>(&format!("{JOBS}/{id}/{REQUEUE}"), None).await;
        match answer.map_err(client::of_newer_route) {
            Ok(_) if client.json => done.push(id),
            Ok(_) => output::line(&id).map(|()| done.push(id))?,
            Err(failure) if matches!(failure.exit, Exit::Error | Exit::Usage) => {
                output::print_notice(&format!("{id}: {}", failure.message));
                refused += 1;
            }
            Err(failure) => return Err(failure),
        }
    }
    if refused == 0 {
        Ok(done)
    } else {
        Err(Failure::error(format!("{} could not be requeued", text::counted(refused, "job"))))
    }
}
