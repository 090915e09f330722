//! `schedule list`.

use api_types::{Answer, Page, Schedule};
use http_service::ApiError;
use protocol::JobSpec;
use serde_json::{Value, json};

use super::pause_text;
use crate::requests::client::{self, Client, with_query};
use crate::requests::routes::SCHEDULES;
use crate::terminal::exit::{Exit, Failure, Outcome};
use crate::terminal::output::{self, cell, row};

/// Longest command in the list, in characters.
const COMMAND_CHARS: usize = 60;
/// Most schedules whose warnings are printed.
const WARNED_SCHEDULES: usize = 10;

/// All schedules, or those of one submitter.
pub(crate) async fn read_all(
    client: &Client,
    submitter: Option<&str>,
) -> Result<Vec<Answer<Schedule>>, Failure> {
    Ok(read(client, SCHEDULES, submitter).await?)
}

async fn read(
    client: &Client,
    path: &str,
    submitter: Option<&str>,
) -> Result<Vec<Answer<Schedule>>, ApiError> {
    let is_same = |stored: &str, typed| {
        stored == typed || http_service::parse_name(typed).is_ok_and(|name| name == stored)
    };
    let (mut all, mut after) = (Vec::new(), None);
    loop {
        let page: Page<Answer<Schedule>> =
            client.get(&with_query(path, [("after", after.as_deref())])).await?;
        all.extend(
            page.items.into_iter().filter(|one| submitter.is_none_or(|name| is_same(&one.submitter, name))),
        );
        after = page.next;
        if after.is_none() {
            return Ok(all);
        }
    }
}

pub(super) async fn run(client: &Client, submitter: Option<&str>) -> Outcome {
    if client.json {
        output::json(&json!({ "items": read_all(client, submitter).await? }))?;
        return Ok(Exit::Ok);
    }
    let all = match read(client, &format!("{SCHEDULES}?definitions=1"), submitter).await {
        Err(error) if client::lacks_parameter(&error) => read_all(client, submitter).await?,
        answered => answered?,
    };
    let mut rows = vec![row!["NAME", "NEXT", "ZONE", "LAST JOB", "STATE", "MISSED"]];
    for schedule in &all {
        let next =
            pause_text(schedule).unwrap_or_else(|| cell(schedule.next.first().map(|slot| &slot.local)));
        let last = schedule.last_job.as_ref();
        let (job, state) = (
            cell(last.map(|job| job.batch.as_ref().unwrap_or(&job.id))),
            cell(last.and_then(|job| job.state.as_ref())),
        );
        rows.push(row![schedule.name, next, schedule.timezone, job, state, schedule.missed]);
    }
    if all.iter().any(|schedule| !schedule.submitter.is_empty()) {
        rows[0].extend(row!["SUBMITTER"]);
        for (row, schedule) in rows[1..].iter_mut().zip(&all) {
            let name = cell(Some(&schedule.submitter).filter(|name| !name.is_empty()));
            row.extend(row![name + if schedule.submitter_lacks_token { " (no token)" } else { "" }]);
        }
    }
    // The command comes last, because it has blanks and scripts count the columns before it.
    rows[0].extend(row!["COMMAND"]);
    for (row, schedule) in rows[1..].iter_mut().zip(&all) {
        row.extend(row![cell(command(schedule)).chars().take(COMMAND_CHARS).collect::<String>()]);
    }
    output::table_with_states(&rows, 4)?;
    let stalled: Vec<_> = all.iter().filter(|schedule| !schedule.warnings.is_empty()).collect();
    for schedule in stalled.iter().take(WARNED_SCHEDULES) {
        crate::terminal::warnings::print(&schedule.warnings);
    }
    if stalled.len() > WARNED_SCHEDULES {
        let text = format!(
            "{} schedules in all are held up; `understudy schedule show NAME` says why",
            stalled.len()
        );
        crate::terminal::warnings::warn(protocol::WarningCode::ScheduleWaits, text);
    }
    if all.is_empty() && submitter.is_none() {
        crate::terminal::notes::print("no schedules; try: understudy schedule add '30 2 * * *' -- ./backup");
    }
    Ok(Exit::Ok)
}

/// The command of a schedule as `jobs` shows it, or the steps of its pipeline.
fn command(schedule: &Schedule) -> Option<String> {
    let texts = |list: &Value, field: fn(&Value) -> &Value| -> Vec<String> {
        list.as_array()
            .into_iter()
            .flatten()
            .filter_map(|one| field(one).as_str())
            .map(String::from)
            .collect()
    };
    if let Some(pipeline) = &schedule.pipeline {
        return Some(format!("steps: {}", texts(pipeline.get("steps")?, |step| &step["name"]).join(", ")));
    }
    let job = Value::Object(schedule.job.clone()?);
    let class = job["class"].as_str()?;
    let payload = job["payload"].as_str().unwrap_or_default().to_string().into();
    let args = texts(&job["args"], |arg| arg);
    let command = api_types::command_of(&JobSpec { payload, args, ..protocol::submit::defaults(class) });
    Some(match command {
        Some(command) if class == "sh" => command,
        Some(command) => format!("{class}: {command}"),
        None => class.to_string(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_is_shown_as_it_was_typed() {
        let typed = json!({"class": "sh", "payload": protocol::EXEC_SCRIPT, "args": ["./dump", "--all"]});
        for (schedule, shown) in [
            (json!({"job": typed}), Some("./dump --all")),
            (json!({"job": {"class": "echo", "payload": "hi"}}), Some("echo: hi")),
            (json!({"pipeline": {"steps": [{"name": "fit"}, {"name": "merge"}]}}), Some("steps: fit, merge")),
            (json!({}), None),
        ] {
            assert_eq!(command(&serde_json::from_value(schedule).unwrap()).as_deref(), shown);
        }
    }
}
