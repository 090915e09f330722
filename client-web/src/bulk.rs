//! Retries, cancels, holds or releases many jobs: those of a filter or those that are ticked. A page first says how many they are,
//! and its button names the moment of that count, so that no job is touched that was not counted.

use std::time::Instant;

use api_types::{ChangedJobs, JobSummary};
use askama::Template;
use axum::extract::{RawQuery, Request, State};
use axum::routing::{MethodRouter, get};
use serde_json::json;

use crate::address::ListAddress;
use crate::api::Api;
use crate::frame::{self, Frame, PageError, Shown, rendered};
use crate::limits::{BULK_TIME, GROUP_ROWS};
use crate::rows::JobRow;
use crate::warnings::Warnings;
use crate::{form, jobs, text};

/// What can be done to many jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BulkAction {
    Retry,
    Cancel,
    Hold,
    Release,
}

impl BulkAction {
    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Retry => "Retry",
            Self::Cancel => "Cancel",
            Self::Hold => "Hold",
            Self::Release => "Release",
        }
    }

    pub(crate) fn path(self) -> String {
        format!("/jobs/{}", self.label().to_lowercase())
    }

    /// What will happen.
    pub(crate) fn text(self) -> &'static str {
        match self {
            Self::Retry => "Each runs again as a new job. Jobs that did not start because of them follow.",
            Self::Cancel => {
                "They do not run again by themselves. Running ones are ended; their output so far is kept."
            }
            Self::Hold => "They do not start until they are released.",
            Self::Release => "They may start again.",
        }
    }

    /// The states of the jobs that it can change.
    pub(crate) fn states(self) -> &'static [&'static str] {
        match self {
            Self::Retry => &["failed", "cancelled"],
            Self::Cancel => &["scheduled", "blocked", "queued", "running"],
            Self::Hold | Self::Release => &["scheduled", "blocked", "queued"],
        }
    }

    /// The jobs of a list that it would change. Refuses a list of all jobs, and one that cannot have any.
    fn narrowed(self, list: &ListAddress) -> Result<ListAddress, PageError> {
        let refused = |detail: &str| Err(PageError::new(422, "Which jobs?", detail));
        if !list.is_filtered() {
            return refused("Select jobs or choose a filter in the list of jobs first.");
        }
        let (mut states, listed) = (self.states().to_vec(), list.states());
        states.retain(|state| listed.is_empty() || listed.contains(state));
        if states.is_empty() {
            return refused(&format!("This is only for jobs that are {}.", self.states().join(" or ")));
        }
        let list = list.with("state", &states.join(","));
        Ok(match self {
            Self::Retry => list.with("retried", "false"),
            Self::Cancel => list,
            Self::Hold => list.with("held", "false"),
            Self::Release => list.with("held", "true"),
        })
    }

    /// Says what was done, and why that is not what was `asked`.
    fn said(self, (done, dependents): (u64, u64), asked: Option<u64>) -> String {
        let (past, others) = match self {
            Self::Retry => ("retried", "were retried meanwhile, or wait for the retry of a job that failed"),
            Self::Cancel => ("cancelled", "had started or ended meanwhile"),
            Self::Hold => ("held", "had changed meanwhile"),
            Self::Release => ("released", "had changed meanwhile"),
        };
        let jobs = |count: u64| text::counted(count, "job");
        // Jobs that only follow others may have been chosen too.
        let all = done + dependents;
        let foreign = if crate::visit::is_admin() { "" } else { "are not yours, or " };
        match asked.unwrap_or(done).max(done) {
            asked if asked > all => {
                format!("{} of {} {past}; the others {foreign}{others}", text::count(all), jobs(asked))
            }
            asked if asked < all => {
                format!("{} {past}, and {} that waited for them", jobs(asked), text::count(all - asked))
            }
            _ => format!("{} {past}", jobs(all)),
        }
    }

    /// GET asks, POST acts.
    pub(crate) fn route(self) -> MethodRouter<Api> {
        get(move |State(api), RawQuery(query)| confirm(api, self, query.unwrap_or_default()))
            .post(move |State(api), request| act(api, self, request))
    }
}

#[derive(Template)]
#[template(path = "bulk.html")]
struct BulkPage {
    frame: Frame,
    action: BulkAction,
    summary: JobSummary,
    /// The first of the jobs.
    rows: Vec<JobRow>,
    filters: Vec<String>,
    /// Where the button sends its form.
    target: String,
    back: String,
    /// Idempotency key, so that a form that is sent twice retries once.
    key: String,
}

/// The value of a field in a query or form, or nothing.
fn field(fields: &str, name: &str) -> String {
    let found = form_urlencoded::parse(fields.as_bytes()).find(|(own, _)| own == name);
    found.map(|(_, value)| value.into_owned()).unwrap_or_default()
}

/// The list that the user came from.
fn back(fields: &str) -> String {
    let back = field(fields, "back");
    let query = if back.is_empty() { Some(fields) } else { back.strip_prefix("/jobs?") };
    ListAddress::read(query).with("id", "").at("/jobs")
}

async fn confirm(api: Api, action: BulkAction, query: String) -> Shown {
    let list = ListAddress::read(Some(&query));
    let frame = Frame::load(&api, "jobs").await;
    let mut chosen = action.narrowed(&list.fixed(frame.now_ms))?;
    // The count is of the jobs that the API will change.
    if let Some(own) = frame.visit.caller.only_submitter().filter(|_| chosen.get("submitter").is_empty()) {
        chosen = chosen.with("submitter", own);
    }
    let list = list.with("submitter", chosen.get("submitter"));
    let path = format!("/api/v1/jobs/summary?{}", chosen.query(&[("limit", &GROUP_ROWS.to_string())]));
    let summary: JobSummary =
        api.get(&path).await.map_err(|error| match jobs::is_of_earlier_node(&error) {
            true => PageError::new(422, "", "The node runs an earlier version, which cannot count jobs."),
            false => error,
        })?;
    let jobs = || summary.groups.iter().flat_map(|group| &group.items);
    let cause = jobs().find_map(|job| job.cause.as_ref()).map(|cause| text::excerpt(&cause.text));
    Ok(rendered(&BulkPage {
        action,
        rows: jobs().take(GROUP_ROWS).map(|job| JobRow::new(job, frame.now_ms)).collect(),
        filters: list.with("id", "").chips(cause.as_deref()).into_iter().map(|(words, _)| words).collect(),
        target: chosen.at(&action.path()),
        back: back(&query),
        key: form::new_key(),
        summary,
        frame,
    }))
}

async fn act(api: Api, action: BulkAction, request: Request) -> Shown {
    let query = request.uri().query().unwrap_or_default().to_string();
    let fields = format!("{query}&{}", form::text(request).await?);
    let chosen = action.narrowed(&ListAddress::read(Some(&fields)))?;
    // Jobs can come into the chosen states after the count. Into all open states together they come only by being accepted, which `start`
    // rules out, so then a job may have started meanwhile and is still meant.
    let is_of_all_open = action != BulkAction::Retry && chosen.states() == action.states();
    let rev = if is_of_all_open { String::new() } else { field(&fields, "rev") };
    let route = if action == BulkAction::Retry { "/jobs/resubmit".to_string() } else { action.path() };
    let (key, began) = (field(&fields, "key"), Instant::now());
    let (mut done, mut after) = ((0, 0), field(&fields, "start"));
    let mut warnings = Warnings::default();
    loop {
        let path =
            format!("/api/v1{route}?{}", chosen.query(&[("unchanged_since", &rev), ("after", &after)]));
        let in_part =
            |why: &str, done| format!("{}. {}", action.said(done, None), http_service::sentence(why));
        let part: ChangedJobs =
            api.post(&path, form::key(&key), &json!({})).await.map_err(|error| match done {
                (0, 0) => error,
                _ => PageError::new(
                    error.0.status,
                    "Not all jobs were changed",
                    &in_part(&error.0.detail, done),
                ),
            })?;
        done =
            (done.0 + part.ids.len().saturating_sub(part.dependents) as u64, done.1 + part.dependents as u64);
        warnings.add(part.warnings);
        let Some(next) = part.next else { break };
        if began.elapsed() > BULK_TIME {
            let detail = in_part("the request timed out: repeat it for the remaining jobs", done);
            return Err(PageError::new(503, "Not all jobs were changed", &detail));
        }
        after = next;
    }
    let said = action.said(done, field(&fields, "count").parse().ok());
    frame::done(&api, "jobs", &said, warnings, &back(&fields)).await
}
