//! Failures by cause as a table, and its buttons, which retry just the jobs that were counted.

use std::collections::BTreeMap;
use std::time::Instant;

use api_types::{BULK_JOBS, Batch, ChangedJobs, FailureGroup, Failures};
use askama::Template;
use axum::extract::{RawQuery, Request, State};
use axum::http::StatusCode;
use form_urlencoded::Serializer;
use logdb::record::now_ms;
use serde::Deserialize;
use serde_json::json;

use crate::api::Api;
use crate::frame::{self, PageError, Shown};
use crate::limits::{BULK_TIME, CAUSE_ROWS, LABEL_CHARS};
use crate::text::{self, When};
use crate::warnings::Warnings;
use crate::{chart, form};

/// The failed jobs of a filter that have not been retried, by cause.
#[derive(Default, Template)]
#[template(path = "causes.html")]
pub(crate) struct Causes {
    pub(crate) jobs: u64,
    pub(crate) causes: u64,
    /// The list of all these jobs.
    pub(crate) link: String,
    /// False if there may be more.
    pub(crate) is_complete: bool,
    /// Why the failures are unknown.
    pub(crate) error: Option<String>,
    rows: Vec<CauseRow>,
    back: String,
}

struct CauseRow {
    key: String,
    count: u64,
    text: String,
    /// The query that selects its jobs, and none that fail later.
    query: String,
    /// Id and name of the batch of all its jobs, unless the page is about that batch.
    batch: Option<(String, String)>,
    names: String,
    node: Option<String>,
    varies: bool,
    last: Option<When>,
    /// Path of the bars of the last 24 hours.
    hours: String,
    /// Such jobs must not start before those that they waited for.
    only_follows: bool,
    form_key: String,
}

impl Causes {
    /// `filters` are those of the list of jobs, with absolute times. `back` is the address of the page.
    pub(crate) async fn read(api: &Api, filters: &[(&str, &str)], back: &str) -> Self {
        let filters =
            Serializer::new(String::new()).append_pair("retried", "false").extend_pairs(filters).finish();
        let failures: Failures =
            match api.get(&format!("/api/v1/failures?{filters}&limit={CAUSE_ROWS}")).await {
                Ok(failures) => failures,
                Err(error) => return Self { error: Some(error.sentence()), ..Self::default() },
            };
        let shown = format!("state=failed&{filters}&as_of={}", failures.as_of);
        let mut names = BTreeMap::new();
        for id in failures.items.iter().filter_map(|group| group.batch.as_ref()) {
            if !filters.contains(id) && !names.contains_key(id) {
                let batch: Batch = api.get_or_default(&format!("/api/v1/batches/{id}")).await;
                names.insert(id.clone(), batch.name);
            }
        }
        Self {
            jobs: failures.jobs,
            causes: failures.causes,
            link: format!("/jobs?{shown}"),
            is_complete: failures.complete,
            error: None,
            rows: failures.items.into_iter().map(|group| CauseRow::new(group, &shown, &names)).collect(),
            back: back.to_string(),
        }
    }

    /// Number of causes that have no row.
    pub(crate) fn left_out(&self) -> u64 {
        self.causes.saturating_sub(self.rows.len() as u64)
    }
}

impl CauseRow {
    fn new(group: FailureGroup, shown: &str, batch_names: &BTreeMap<String, String>) -> Self {
        let short = |name: &String| text::cut(&text::excerpt(name), LABEL_CHARS);
        let batch = group.batch.and_then(|id| {
            let name = batch_names.get(&id)?;
            Some((id.clone(), short(if name.is_empty() { &id } else { name })))
        });
        let names = match group.count {
            1 => short(&text::name(&group.newest)),
            _ => group.names.iter().map(short).collect::<Vec<_>>().join(", "),
        };
        Self {
            query: format!("{shown}&cause={}", group.key),
            key: group.key,
            count: group.count,
            text: text::excerpt(&group.text),
            batch,
            names: if group.more_names { format!("{names} and others") } else { names },
            node: group.node,
            varies: group.varies,
            last: When::new(&group.last_at, now_ms()),
            hours: chart::small_bars(&group.by_hour),
            only_follows: group.reason == "dependency",
            form_key: form::new_key(),
        }
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct RetryForm {
    key: String,
    back: String,
    /// The number on the button.
    count: u64,
}

/// `POST /failures/retry?QUERY`: retries the jobs of a row. Those that did not start because of them follow.
pub(crate) async fn retry(State(api): State<Api>, RawQuery(query): RawQuery, request: Request) -> Shown {
    let RetryForm { key, back, count } = form::read(request).await?;
    let query = query.unwrap_or_default();
    let has = |wanted: &str| form_urlencoded::parse(query.as_bytes()).any(|(name, _)| name == wanted);
    if !has("cause") || !has("as_of") {
        let status = StatusCode::UNPROCESSABLE_ENTITY.as_u16();
        return Err(PageError::new(status, "Which jobs?", "Choose a cause on the start page first."));
    }
    let (began, mut after) = (Instant::now(), String::new());
    let (mut retried, mut followed) = (0, 0);
    let mut warnings = Warnings::default();
    while retried < count {
        if began.elapsed() > BULK_TIME {
            let detail = format!("{retried} of {count} jobs were retried in time. Retry the rest now.");
            return Err(PageError::new(StatusCode::GATEWAY_TIMEOUT.as_u16(), "", &detail));
        }
        let path = format!("/api/v1/jobs/resubmit?{query}&limit={}{after}", BULK_JOBS.min(count - retried));
        let part: ChangedJobs = api.post(&path, form::key(&key), &json!({})).await?;
        retried += part.ids.len().saturating_sub(part.dependents) as u64;
        followed += part.dependents as u64;
        warnings.add(part.warnings);
        let Some(next) = part.next else { break };
        after = format!("&after={next}");
    }
    let is_batch = back.strip_prefix("/batches/").is_some_and(|id| id.parse::<protocol::JobId>().is_ok());
    let (section, back) = if is_batch { ("batches", back.as_str()) } else { ("overview", "/") };
    frame::done(&api, section, &said(count, retried, followed), warnings, back).await
}

fn said(shown: u64, retried: u64, followed: u64) -> String {
    let mut said = format!("{} retried", text::counted(retried, "job"));
    if followed > 0 {
        let whom = if retried == 1 { "it" } else { "them" };
        said += &format!(", and {} that waited for {whom}", text::count(followed));
    }
    if retried < shown {
        said += &format!("; {} had been retried or deleted meanwhile", text::count(shown - retried));
    }
    said
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_answer_accounts_for_the_number_on_the_button() {
        assert_eq!(said(13, 13, 0), "13 jobs retried");
        assert_eq!(said(1, 1, 2), "1 job retried, and 2 that waited for it");
        assert_eq!(said(13, 11, 0), "11 jobs retried; 2 had been retried or deleted meanwhile");
    }
}
