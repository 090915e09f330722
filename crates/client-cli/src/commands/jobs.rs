//! `jobs`: lists jobs, newest first. `retry` and `cancel`: change single jobs, or all that match filters.

pub(crate) mod adjust;
pub(crate) mod batch;
pub(crate) mod exec;
pub(crate) mod job;
pub(crate) mod results;
pub(crate) mod retry;
pub(crate) mod run;
pub(crate) mod submit;
pub(crate) mod wait;
pub(crate) mod webhook;

use std::collections::BTreeSet;
use std::io::IsTerminal as _;

use api_types::{ChangedJobs, Job};
use clap::Args;
use http_service::ApiRequest;
use jiff::Timestamp;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::commands::list::{self, PageFlags};
use crate::requests::client::{self, Client, with_query};
use crate::requests::routes::{self, JobOrBatch};
use crate::results::ends;
use crate::selection::lookup::names::Word;
use crate::selection::lookup::short_name;
use crate::selection::{Filters, SomeJobs, other_users, person};
use crate::terminal::exit::{Exit, Failure, Outcome};
use crate::terminal::output::{self, cell, row, safe};
use crate::terminal::warnings;

/// Most jobs in one request that changes all matching jobs, so that each answer arrives in time.
pub(crate) const BATCH_JOBS: &str = "1000";
/// Longest command or item in the list, in characters.
const COMMAND_CHARS: usize = 40;

/// Which jobs are listed.
#[derive(Debug, Args)]
pub struct JobsFlags {
    /// Only the jobs with this name, or those of the batch, pipeline or schedule that has it
    #[arg(value_name = "NAME", conflicts_with = "batch")]
    word: Option<Word>,
    #[command(flatten, next_help_heading = "Filters")]
    filters: Filters,
    #[command(flatten, next_help_heading = "List")]
    page: PageFlags,
}

/// Jobs to change.
#[derive(Debug, Args)]
pub struct ChangeFlags {
    /// Do not ask before changing jobs of other users
    #[arg(short, long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) jobs: SomeJobs,
}

/// Lists jobs.
pub(crate) async fn list(client: &Client, flags: &JobsFlags) -> Outcome {
    let filters = match &flags.word {
        Some(word) => flags.filters.with_word(client, word).await?,
        None => flags.filters.with_batch_id(client).await?,
    };
    let path = filters.path("/api/v1/jobs");
    let is_terminal = std::io::stdout().is_terminal();
    let table = |jobs: &[Job], is_whole| rows(jobs, Timestamp::now(), is_terminal, is_whole);
    let exit = list::print(client, &path, &flags.page, STATE_COLUMN, table).await?;
    filters.warn_of_schedule(client).await;
    Ok(exit)
}

/// Index of the state column.
const STATE_COLUMN: usize = 4;

/// The rows of the table. Only a terminal gets numbers or short ids, and items behind the names. The user is left out if these are all
/// jobs of the table, and it is the same for all. A terminal also gets a single user who is somebody else.
fn rows(jobs: &[Job], now: Timestamp, is_terminal: bool, is_whole: bool) -> Vec<Vec<String>> {
    let mut rows = vec![row!["ID", "NAME", "CLASS", "COMMAND", "STATE", "NODE", "DURATION", "AGE", "USER"]];
    let time = |text: Option<&String>| text?.parse::<Timestamp>().ok();
    let since = |begin, end: Timestamp| {
        cell(time(begin).map(|begin| output::duration(end.duration_since(begin).unsigned_abs())))
    };
    for job in jobs {
        rows.push(row![
            if is_terminal { short_name(job) } else { job.id.clone() },
            if is_terminal { title(job) } else { cell(job.labels.get("name")) },
            job.class,
            cell(job.shown_command()).chars().take(COMMAND_CHARS).collect::<String>(),
            state(job),
            cell(job.attempts.last().map(|attempt| &attempt.node)),
            since(job.started_at.as_ref(), time(job.finished_at.as_ref()).unwrap_or(now)),
            since(Some(&job.submitted_at), now),
            cell(Some(&job.user).filter(|user| !user.is_empty())),
        ]);
    }
    let users: BTreeSet<&String> = jobs.iter().map(|job| &job.user).filter(|user| !user.is_empty()).collect();
    let own_name = person::user_or_account();
    let shows_other = is_terminal && users.iter().any(|user| **user != own_name);
    if is_whole && users.len() < 2 && !shows_other {
        rows.iter_mut().for_each(|row| drop(row.pop()));
    }
    rows
}

/// The whole name, and the beginning of the item.
fn title(job: &Job) -> String {
    let most = COMMAND_CHARS + job.labels.get("name").map_or(0, |name| name.chars().count() + 1);
    cell(job.title().map(|title| title.chars().take(most).collect::<String>()))
}

/// The state, with a hold, or the exit code or the reason of a failure.
fn state(job: &Job) -> String {
    let code = job
        .result
        .as_ref()
        .and_then(|result| result.exit_code)
        .filter(|code| *code != 0 && job.state == "failed");
    match code.map(|code| code.to_string()).or(job.reason.clone()).or(job.held.then(|| "held".to_string())) {
        Some(cause) => format!("{} ({cause})", job.state),
        None => job.state.clone(),
    }
}

/// Runs `cancel`.
pub(crate) async fn cancel(client: &Client, flags: &ChangeFlags) -> Outcome {
    if !flags.yes && !may_cancel(client, &flags.jobs).await? {
        return Err(Failure::error("nothing was cancelled"));
    }
    change_jobs(client, &flags.jobs, "cancel", |job| &job.state, ends::summary).await
}

async fn may_cancel(client: &Client, jobs: &SomeJobs) -> Result<bool, Failure> {
    other_users::may_change(client, jobs, "cancel", "queued,scheduled,blocked,running").await
}

/// Runs `retry` without changes.
pub(crate) async fn retry(client: &Client, jobs: &SomeJobs) -> Outcome {
    change_jobs(client, jobs, "retry", |job| &job.id, ends::retried).await
}

/// Changes the named jobs and batches, and prints a line for each. Without names, changes all jobs that match the filters.
async fn change_jobs<B: DeserializeOwned>(
    client: &Client,
    jobs: &SomeJobs,
    verb: &str,
    of_job: fn(&Job) -> &String,
    of_batch: fn(&B) -> String,
) -> Outcome {
    if !jobs.are_named() {
        return change_all(client, &jobs.filters, verb, None).await;
    }
    let mut answers = Vec::new();
    for id in jobs.ids(client).await? {
        let answer = routes::of_job_or_batch(client, id, Some((verb, &client::new_key()?))).await?;
        if verb == "retry" {
            answer.print_warnings();
            if jobs.is_one()
                && matches!(answer, JobOrBatch::Job(_))
                && crate::terminal::notes::shows_progress()
            {
                name_dependent(client, id).await;
            }
        }
        match answer {
            answer if client.json => answers.push(answer),
            JobOrBatch::Job(job) => output::line(&safe(of_job(&job)))?,
            JobOrBatch::Batch(batch) => output::line(&of_batch(&batch))?,
        }
    }
    if client.json {
        output::json_of(&answers, jobs.is_one())?;
    }
    Ok(Exit::Ok)
}

/// Names a job that has failed because of a retried one, and stays so.
async fn name_dependent(client: &Client, id: protocol::JobId) {
    let Ok(related) = client.get::<api_types::Dependencies>(&format!("/api/v1/jobs/{id}/dependencies")).await
    else {
        return;
    };
    if let Some(job) = related.dependents.iter().find(|job| job.reason.as_deref() == Some("dependency")) {
        let name = safe(&short_name(job));
        crate::terminal::notes::print(&format!(
            "{name} has failed because of it; to run that after the new job: understudy retry {name}"
        ));
    }
}

/// Changes all matching jobs and prints the ids in the answers. `route` is the last part of the path.
pub(crate) async fn change_all(
    client: &Client,
    filters: &Filters,
    route: &str,
    body: Option<&Value>,
) -> Outcome {
    let states = if route == "cancel" { "scheduled,blocked,queued,running" } else { "failed,cancelled" };
    filters.clone().or_states(states).check_batches(client).await;
    let path = filters.with_batch_id(client).await?.path(&format!("/api/v1/jobs/{route}"));
    let ids = change_matching(client, &with_query(&path, [("limit", Some(BATCH_JOBS))]), body).await?;
    filters.warn_of_schedule(client).await;
    if client.json {
        output::json(&json!({ "ids": ids }))?;
    } else if ids.is_empty() {
        crate::terminal::notes::print("no job matches");
    }
    Ok(Exit::Ok)
}

/// Repeats the request until all matching jobs are changed. All requests have the same idempotency key.
pub(crate) async fn change_matching(
    client: &Client,
    path: &str,
    body: Option<&Value>,
) -> Result<Vec<String>, Failure> {
    change_in_pages(client, path, body, !client.json).await
}

/// The same, with or without printing the ids.
pub(crate) async fn change_in_pages(
    client: &Client,
    path: &str,
    body: Option<&Value>,
    prints_ids: bool,
) -> Result<Vec<String>, Failure> {
    let (key, mut ids, mut after) = (client::new_key()?, Vec::new(), None);
    loop {
        let path = with_query(path, [("after", after.as_deref())]);
        let request = body.into_iter().fold(ApiRequest::post(&path, &key), ApiRequest::body);
        let changed: ChangedJobs =
            client.api.json(request.with_patience(client::PATIENCE)).await.map_err(client::of_newer_route)?;
        if prints_ids {
            changed.ids.iter().try_for_each(|id| output::line(id))?;
        }
        warnings::print(&changed.warnings);
        ids.extend(changed.ids);
        after = changed.next;
        if after.is_none() {
            return Ok(ids);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_shows_what_people_look_for() {
        let job = json!({"id": "01MAF0VFY5VSTZSYG6Q3GE9ZV5", "class": "sh", "command": "./render 17\u{1b}[2J", "state": "failed",
            "reason": "exit", "labels": {"name": "frame", "item": "17"}, "submitted_at": "2026-12-22T14:00:00Z",
            "started_at": "2026-12-22T14:00:10Z", "finished_at": "2026-12-22T14:01:15Z",
            "attempts": [{"node": "a"}, {"node": "b"}], "result": {"exit_code": 3}});
        let waits = json!({"id": "01MAF0VFY5VSTZSYG6Q3GE9ZV6", "class": "echo", "state": "queued", "labels": {},
            "submitted_at": "2026-12-22T14:59:59Z", "attempts": [], "result": null});
        let response: Vec<Job> = serde_json::from_value(json!([job, waits])).unwrap();
        let now = "2026-12-22T15:00:00Z".parse().unwrap();
        insta::assert_snapshot!(crate::terminal::table::aligned(&rows(&response, now, true, true)), @r"
        ID        NAME      CLASS  COMMAND               STATE       NODE  DURATION  AGE
        Q3GE9ZV5  frame 17  sh     ./render 17\u{1b}[2J  failed (3)  b     1m 5s     1h
        Q3GE9ZV6  -         echo   -                     queued      -     -         1s
        ");
        assert_eq!(rows(&response, now, false, true)[1][..2], ["01MAF0VFY5VSTZSYG6Q3GE9ZV5", "frame"]);
    }

    #[test]
    fn a_terminal_names_the_user_if_all_jobs_are_of_somebody_else() {
        let has_user = |user: String, is_terminal| {
            let table = rows(&[Job { user, ..Job::default() }], Timestamp::UNIX_EPOCH, is_terminal, true);
            table[0].contains(&"USER".to_string())
        };
        let own_name = person::user_or_account();
        assert!(has_user(format!("not-{own_name}"), true));
        assert!(!has_user(format!("not-{own_name}"), false));
        assert!(!has_user(own_name, true));
    }
}
