//! `jobs`: lists jobs, newest first. The modules are the other commands about jobs.

pub(crate) mod attach;
pub(crate) mod batch;
pub(crate) mod enter;
pub(crate) mod exec;
pub(crate) mod job;
pub(crate) mod output;
pub(crate) mod port_forward;
pub(crate) mod retry;
pub(crate) mod run;
pub(crate) mod shell;
pub(crate) mod submit;
pub(crate) mod update;
pub(crate) mod wait;
pub(crate) mod webhook;

use std::collections::BTreeSet;
use std::io::IsTerminal as _;

use api_types::Job;
use clap::Args;
use jiff::Timestamp;

use crate::commands::list::{self, PageFlags};
use crate::requests::client::Client;
use crate::requests::routes::JOBS;
use crate::selection::filter::FilterFlags;
use crate::selection::lookup::names::Word;
use crate::selection::lookup::short_name;
use crate::selection::person;
use crate::terminal::exit::Outcome;
use crate::terminal::output::{cell, duration, row};

/// Longest command or item in the list, in characters.
const COMMAND_CHARS: usize = 40;

/// Which jobs are listed.
#[derive(Debug, Args)]
pub struct JobsFlags {
    /// Only the jobs with this name, or those of the batch, pipeline or schedule that has it
    #[arg(value_name = "NAME", conflicts_with = "batch")]
    word: Option<Word>,
    #[command(flatten, next_help_heading = "Filters")]
    filters: FilterFlags,
    #[command(flatten, next_help_heading = "List")]
    page: PageFlags,
}

/// Lists jobs.
pub(crate) async fn list(client: &Client, flags: JobsFlags) -> Outcome {
    let filters = match &flags.word {
        Some(word) => flags.filters.with_word(client, word).await?,
        None => flags.filters.resolve(client).await?,
    };
    let path = filters.path(JOBS);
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
        cell(time(begin).map(|begin| duration(end.duration_since(begin).unsigned_abs())))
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

#[cfg(test)]
mod tests {
    use serde_json::json;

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
