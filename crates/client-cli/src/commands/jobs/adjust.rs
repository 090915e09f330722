//! `hold`, `release` and `priority`: change jobs that wait. `requeue` makes running jobs wait again.

use api_types::{Answer, Batch, Job, PriorityFields, to_json};
use clap::Args;
use http_service::ApiRequest;
use protocol::JobId;
use serde_json::{Value, json};

use crate::commands::jobs::{self, ChangeFlags};
use crate::requests::client::{self, Client};
use crate::requests::routes::{self, JobOrBatch};
use crate::selection::{Filters, other_users};
use crate::terminal::exit::{Exit, Failure, Outcome};
use crate::terminal::{notes, output};

/// States of jobs that wait.
const WAITING: &str = "queued,scheduled,blocked";

/// The only change of running jobs. It has no route for filters.
const REQUEUE: &str = "requeue";

/// The new priority, and the jobs that get it.
#[derive(Debug, Args)]
pub struct PriorityFlags {
    /// Priority from 0 to 9, 9 first; jobs have 4 by default
    #[arg(value_name = "N", value_parser = parse_priority)]
    priority: u8,
    #[command(flatten)]
    jobs: ChangeFlags,
}

fn parse_priority(text: &str) -> Result<u8, &'static str> {
    let priority = text.parse().ok().filter(|priority| *priority <= 9);
    priority.ok_or("expected a priority from 0 to 9 first, as in: understudy priority 9 ID")
}

/// One of these commands.
struct Change<'a> {
    /// The last part of its path.
    route: &'a str,
    body: Option<Value>,
    /// What the user is asked, if jobs are of others.
    action: &'a str,
    /// What is printed for a job that was named.
    done: &'a str,
    /// The notice if a filter changes no job.
    none: &'a str,
}

/// Runs `hold`.
pub(crate) async fn hold(client: &Client, flags: &ChangeFlags) -> Outcome {
    let none = "no job matches that waits and is not held";
    Change { route: "hold", body: None, action: "hold", done: "held", none }.run(client, flags).await
}

/// Runs `release`.
pub(crate) async fn release(client: &Client, flags: &ChangeFlags) -> Outcome {
    let none = "no held job matches";
    Change { route: "release", body: None, action: "release", done: "released", none }
        .run(client, flags)
        .await
}

/// Runs `priority`.
pub(crate) async fn priority(client: &Client, PriorityFlags { priority, jobs }: &PriorityFlags) -> Outcome {
    let (body, done) =
        (Some(to_json(&PriorityFields { priority: *priority })), &format!("priority {priority}"));
    let none = "no job matches that waits and has another priority";
    Change { route: "priority", body, action: "change", done, none }.run(client, jobs).await
}

/// Runs `requeue`.
pub(crate) async fn requeue(client: &Client, flags: &ChangeFlags) -> Outcome {
    let none = "no running job matches";
    Change { route: REQUEUE, body: None, action: REQUEUE, done: "requeued", none }.run(client, flags).await
}

/// Requeues the running jobs that match, and prints their ids. One that is refused does not keep the others running.
async fn requeue_matching(client: &Client, filters: &Filters) -> Result<Vec<String>, Failure> {
    let (mut running, mut done, mut refused) = (Vec::new(), Vec::new(), 0);
    let add = |job: Job| {
        running.extend((job.state == "running").then_some(job.id));
        false
    };
    if !client
        .scan(&filters.clone().or_states("running").path("/api/v1/jobs"), client::MAX_ITEMS, add)
        .await?
    {
        return Err(Failure::usage(format!("more than {} jobs match: add a filter", client::MAX_ITEMS)));
    }
    for id in running.into_iter().rev() {
        let (path, key) = (format!("/api/v1/jobs/{id}/{REQUEUE}"), client::new_key()?);
        let answer =
            client.api.json::<Job>(ApiRequest::post(&path, &key).with_patience(client::PATIENCE)).await;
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

impl Change<'_> {
    async fn run(&self, client: &Client, ChangeFlags { yes, jobs }: &ChangeFlags) -> Outcome {
        let states = if self.route == REQUEUE { "running" } else { WAITING };
        if !yes && !other_users::may_change(client, jobs, self.action, states).await? {
            return Err(Failure::error("nothing was changed"));
        }
        if !jobs.are_named() {
            let answer = self.all(client, &jobs.filters.with_batch_id(client).await?).await?;
            jobs.filters.warn_of_schedule(client).await;
            return if client.json { output::json(&answer) } else { Ok(()) }.map(|()| Exit::Ok);
        }
        let (mut answers, mut exit) = (Vec::new(), Exit::Ok);
        for id in jobs.ids(client).await? {
            match self.named(client, id).await {
                Ok(answer) => answers.push(answer),
                // One job that has started must not let the others start too.
                Err(failure) if failure.exit == Exit::Error && !jobs.is_one() => {
                    output::print_notice(&format!("{id}: {}", failure.message));
                    exit = Exit::Error;
                }
                Err(failure) => return Err(failure),
            }
        }
        if client.json {
            output::json_of(&answers, jobs.is_one())?;
        }
        Ok(exit)
    }

    /// Changes a job, or the waiting jobs of a batch.
    async fn named(&self, client: &Client, id: JobId) -> Result<Value, Failure> {
        let (path, key) = (format!("/api/v1/jobs/{id}/{}", self.route), client::new_key()?);
        let request = ApiRequest::post(&path, &key).with_patience(client::PATIENCE);
        let request = self.body.iter().fold(request, ApiRequest::body);
        let answer = client.api.json::<Answer<Job>>(request).await;
        if let Some(job) = answer.as_ref().ok().filter(|_| self.route == REQUEUE) {
            crate::terminal::warnings::print(&job.warnings);
        }
        match answer {
            Ok(job) if client.json => Ok(job.json),
            Ok(job) => output::line(self.done).map(|()| job.json),
            Err(error) if routes::is_unknown(&error) && !client::lacks_route(&error) => {
                match routes::of_job_or_batch::<Batch>(client, id, None).await? {
                    JobOrBatch::Batch(_) => self.all(client, &Filters::of_batch(id)).await,
                    JobOrBatch::Job(_) => Err(error.into()),
                }
            }
            Err(error) => Err(client::of_newer_route(error)),
        }
    }

    /// Changes the waiting jobs that match. One request takes as many as a batch can have, so that the oldest go first.
    async fn all(&self, client: &Client, filters: &Filters) -> Result<Value, Failure> {
        let path = filters.path(&format!("/api/v1/jobs/{}", self.route));
        let ids = match self.route {
            REQUEUE => requeue_matching(client, filters).await?,
            _ => jobs::change_matching(client, &path, self.body.as_ref()).await?,
        };
        if ids.is_empty() && !client.json {
            notes::print(self.none);
        }
        Ok(json!({ "ids": ids }))
    }
}
