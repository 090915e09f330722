//! `GET /jobs/summary`: counts the jobs of a filter by state, and lists those of each group that changed last.

use api_types::{JobGroup, JobSummary};
use http_service::Problem;
use node::json;
use node_services::problem;
use node_services::retry::add_runs;
use protocol::JobState;
use storage::{Group, GroupPage, History, ListedJob, Place};

use super::usage;
use super::{complete_filter, cursor, read_filter};
use crate::context::ApiContext;
use crate::http::call::Call;
use crate::http::lists::list_view;
use crate::http::response;
use crate::http::response::{Reply, with_age};
use crate::limits::PAGE_JOBS_DEFAULT;

pub(crate) async fn get(context: ApiContext, call: Call) -> Reply {
    let mut filter = read_filter(&call)?;
    let limit = call.number("limit")?.map_or(PAGE_JOBS_DEFAULT, |limit| limit as usize);
    let below = call.get("after").map(read_place).transpose()?;
    let view = list_view(&context, &call).await?;
    complete_filter(&mut filter, call.get("node"), &view.ledger)?;
    let history = context.node.handle.history.now();
    let is_complete = history.as_ref().is_none_or(History::is_complete);
    let summary = storage::summarize_jobs(view.ledger.clone(), history, filter, below, limit).await;
    let summary = summary.map_err(|error| problem::history(&error))?;
    // A final job can have a retry although it has succeeded. `add_runs` checks whether the caller may see it.
    let job = |listed: &ListedJob| api_types::Job {
        retried_as: summary.retries.of(listed.job.id).map(|id| id.to_string()),
        ..json::listed_job(listed, &view)
    };
    let group = |page: &GroupPage| JobGroup {
        name: name(page.group).to_string(),
        count: page.count,
        items: page.jobs.iter().map(job).collect(),
        next: page.next.map(|(change, order)| format!("c{change:x}-{order:x}")),
    };
    let mut groups: Vec<JobGroup> = summary.groups.iter().map(group).collect();
    usage::add(&context, &view, groups.iter_mut().flat_map(|group| &mut group.items).collect()).await;
    add_runs(&context, &view, groups.iter_mut().flat_map(|group| &mut group.items).collect()).await;
    let listed = groups.iter_mut().flat_map(|group| &mut group.items).collect();
    super::python_calls::add(&context, &view, listed).await;
    let count =
        |state: JobState| (state.name().to_string(), summary.counts.get(&state).copied().unwrap_or(0));
    let response = response::json(&JobSummary {
        counts: JobState::ALL.map(count).into(),
        total: summary.groups.iter().filter(|page| page.group != Group::Failed).map(|page| page.count).sum(),
        unretried: summary.unretried,
        held: summary.held,
        groups,
        complete: is_complete && summary.unread_below.is_none(),
        unread: summary.unread_below.map(cursor),
        start: cursor(view.ledger.last_order() + 1),
        rev: view.ledger.rev().to_string(),
    });
    Ok(with_age(response, Some(view.leaderless_ms).filter(|age_ms| *age_ms > 0)))
}

fn name(group: Group) -> &'static str {
    match group {
        Group::Failed => "failed",
        Group::Running => "running",
        Group::Waiting => "waiting",
        Group::Ended => "ended",
    }
}

fn read_place(text: &str) -> Result<Place, Problem> {
    let number = |digits| u64::from_str_radix(digits, 16).ok();
    let parts = text.strip_prefix('c').and_then(|rest| rest.split_once('-'));
    let place = parts.and_then(|(change, order)| number(change).zip(number(order)));
    place.ok_or_else(|| Problem::invalid("after", "must be the `next` of a group"))
}
