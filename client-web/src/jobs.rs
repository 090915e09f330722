//! The list of jobs: failures that nobody has retried, then what runs, what waits and what has ended.

use std::collections::BTreeSet;

use api_types::ErrorCode;
use api_types::{Job, JobGroup, JobSummary, Page};
use askama::Template;
use axum::extract::{RawQuery, State};
use axum::response::Response;
use protocol::FailureReason;
use protocol::limits::PAGE_JOBS;

use crate::address::{ListAddress, TIMES};
use crate::api::Api;
use crate::bulk::BulkAction;
use crate::frame::{Frame, PageError, rendered};
use crate::limits::{GROUP_ROWS, MIXED_ROWS, ROWS};
use crate::rows::JobRow;
use crate::submit::FormPart;
use crate::text;

const TABS: [&str; 7] = ["running", "queued", "blocked", "scheduled", "failed", "succeeded", "cancelled"];
/// The groups of the API: name, heading, states.
const GROUPS: [(&str, &str, &[&str]); 4] = [
    ("failed", "Failed and not retried", &["failed"]),
    ("running", "Running", &["running"]),
    ("waiting", "Waiting", &["queued", "blocked", "scheduled"]),
    ("ended", "Ended", &["succeeded", "failed", "cancelled"]),
];
/// Filters that have a field. The others are sent along unseen.
const FIELDS: [&str; 9] = ["q", "class", "node", "time", "submitter", "label", "name", "text", "reason"];

#[derive(Template)]
#[template(path = "jobs.html")]
struct JobsPage {
    frame: Frame,
    address: ListAddress,
    summary: JobSummary,
    groups: Vec<Group>,
    /// Address of the next older page.
    older: Option<String>,
    /// What is wrong with the filters.
    refused: Option<String>,
    form: FormPart,
}

/// Rows under a heading.
struct Group {
    name: &'static str,
    heading: &'static str,
    count: u64,
    rows: Vec<JobRow>,
    /// Address of the whole group, if this page has only a part of it.
    all: Option<String>,
}

/// A state and how many jobs have it.
struct Tab {
    state: &'static str,
    count: String,
    link: String,
    is_current: bool,
}

/// A field that offers values. The one of the address is always among them.
struct Choice {
    name: &'static str,
    label: &'static str,
    /// Value, word, and whether it is chosen.
    options: Vec<(String, String, bool)>,
}

pub(crate) async fn page(State(api): State<Api>, RawQuery(query): RawQuery) -> Response {
    let address = ListAddress::read(query.as_deref());
    let (frame, summary) = tokio::join!(Frame::load(&api, "jobs"), read(&api, &address));
    let (summary, refused) = match summary {
        Ok(summary) => (summary, None),
        Err(problem) => (JobSummary::default(), Some(problem.sentence())),
    };
    let (groups, older) = groups(&address, &summary, frame.now_ms);
    rendered(&JobsPage { form: FormPart::sheet(&frame), frame, address, summary, groups, older, refused })
}

/// Whether the page shows several groups.
fn is_mixed(address: &ListAddress) -> bool {
    let states = address.states();
    states.is_empty() || !GROUPS.iter().any(|(_, _, own)| states.iter().all(|state| own.contains(state)))
}

async fn read(api: &Api, address: &ListAddress) -> Result<JobSummary, PageError> {
    let rows = address.rows.unwrap_or(if is_mixed(address) { MIXED_ROWS } else { ROWS });
    let more = [("after", &*address.after), ("limit", &*rows.clamp(1, PAGE_JOBS).to_string())];
    // Such a place is one of the plain list: from a kept address, an earlier node, or a search that ran out of time.
    if !address.after.starts_with('o') {
        match api.get(&format!("/api/v1/jobs/summary?{}", address.query(&more))).await {
            Err(problem) if is_of_earlier_node(&problem) => {}
            summary => return summary,
        }
    }
    let Page::<Job> { items, next, rev } = match api
        .get(&format!("/api/v1/jobs?{}", address.query(&more)))
        .await
    {
        Err(problem)
            if problem.0.errors_with(ErrorCode::UnknownParameter).any(|error| error.field == "search") =>
        {
            api.get(&format!("/api/v1/jobs?{}", address.earlier_query(&more))).await?
        }
        page => page?,
    };
    let groups = vec![JobGroup { name: "ended".to_string(), items, next, count: 0 }];
    Ok(JobSummary { groups, rev, ..JobSummary::default() })
}

/// Nodes up to 0.2.0 take `summary` for the id of a job.
pub(crate) fn is_of_earlier_node(PageError(problem): &PageError) -> bool {
    problem.took_route_for_job()
}

/// The groups, and the address of the next older page.
fn groups(address: &ListAddress, summary: &JobSummary, now_ms: u64) -> (Vec<Group>, Option<String>) {
    let (is_mixed, is_counted, states) = (is_mixed(address), !summary.counts.is_empty(), address.states());
    let (mut shown, mut older) = (BTreeSet::new(), None);
    let mut groups: Vec<Group> = Vec::new();
    for (name, heading, own) in GROUPS {
        let Some(group) = summary.groups.iter().find(|group| group.name == name) else { continue };
        let own = own.iter().copied().filter(|state| states.is_empty() || states.contains(state));
        let mut whole = address.with("state", &own.collect::<Vec<_>>().join(","));
        if name == "failed" {
            whole = whole.with("retried", "false");
        }
        let has_pages = !is_mixed || name == "ended";
        let most = if has_pages { usize::MAX } else { address.rows.unwrap_or(GROUP_ROWS) };
        let jobs = group.items.iter().take(most).filter(|job| shown.insert(&job.id));
        let rows: Vec<JobRow> = jobs.map(|job| JobRow::new(job, now_ms)).collect();
        if has_pages {
            older = group.next.as_ref().map(|next| if is_counted { &whole } else { address }.older(next));
        }
        // Failures that stand at the top are neither listed nor counted again.
        let above = groups.first().filter(|first| name == "ended" && first.name == "failed");
        let above = above.map_or(0, |first| first.rows.len() as u64);
        groups.push(Group {
            name,
            heading: if above > 0 { "Other ended jobs" } else { heading },
            count: group.count.saturating_sub(above),
            all: (!has_pages && group.count > rows.len() as u64).then(|| whole.at("/jobs")),
            rows,
        });
    }
    (groups, older.or_else(|| summary.unread.as_ref().map(|next| address.older(next))))
}

impl JobsPage {
    /// A number as far as it is known.
    fn number(&self, count: &u64) -> String {
        match (self.summary.counts.is_empty(), self.summary.complete) {
            (true, _) => String::new(),
            (_, true) => text::count(count),
            (_, false) => format!("{}+", text::count(count)),
        }
    }

    fn tabs(&self) -> Vec<Tab> {
        let tab = |state: &'static str| {
            let counts = self.summary.counts.iter().filter(|(own, _)| state.is_empty() || *own == state);
            Tab {
                state,
                count: self.number(&counts.map(|(_, count)| count).sum()),
                link: self.address.with("state", state).at("/jobs"),
                is_current: self.address.states().join(",") == state,
            }
        };
        [""].into_iter().chain(TABS).map(tab).collect()
    }

    fn chips(&self) -> Vec<(String, String)> {
        let mut jobs = self.summary.groups.iter().flat_map(|group| &group.items);
        let cause = jobs.find_map(|job| job.cause.as_ref()).map(|cause| text::excerpt(&cause.text));
        self.address.chips(cause.as_deref())
    }

    fn choice(&self, name: &'static str, label: &'static str, mut known: Vec<(String, String)>) -> Choice {
        let chosen = self.address.get(name);
        if !chosen.is_empty() && known.iter().all(|(value, _)| value != chosen) {
            known.push((chosen.to_string(), chosen.to_string()));
        }
        let options = known.into_iter().map(|(value, word)| (value.clone(), word, value == chosen)).collect();
        Choice { name, label, options }
    }

    fn choices(&self) -> [Choice; 4] {
        let plain =
            |names: BTreeSet<&str>| names.into_iter().map(|name| (name.into(), name.into())).collect();
        let nodes = &self.frame.status.nodes;
        let listed = self.summary.groups.iter().flat_map(|group| &group.items).map(|job| &job.class);
        let classes = nodes.iter().flat_map(|node| &node.classes).chain(listed).map(String::as_str);
        [
            self.choice("class", "Any class", plain(classes.collect())),
            self.choice("node", "Any node", plain(nodes.iter().map(|node| &*node.name).collect())),
            self.choice("reason", "Any reason", plain(FailureReason::ALL.map(FailureReason::name).into())),
            self.choice("time", "Any time", TIMES.map(|(time, words)| (time.into(), words.into())).into()),
        ]
    }

    /// Filters that the form has no field for, and further values of those that it has.
    fn unseen(&self) -> Vec<(&'static str, &str)> {
        let has_field = |name, value| FIELDS.contains(&name) && self.address.get(name) == value;
        self.address.filters().filter(|(name, value)| !has_field(*name, *value)).collect()
    }

    fn is_empty(&self) -> bool {
        self.groups.iter().all(|group| group.rows.is_empty())
    }

    fn has_more_filters(&self) -> bool {
        ["submitter", "label", "name", "text"].iter().any(|name| !self.address.get(name).is_empty())
    }

    /// What can be done to all jobs of this list: words and address.
    fn bulk_links(&self) -> Vec<(String, String)> {
        if !crate::visit::may_submit() {
            return Vec::new();
        }
        let states = self.address.states();
        let is_listed = |state: &str| states.is_empty() || states.contains(&state);
        let count = |action: BulkAction| -> u64 {
            let own = action.states().iter().filter(|state| is_listed(state));
            own.filter_map(|state| self.summary.counts.get(*state)).sum()
        };
        let mut links = Vec::new();
        let mut add = |action: BulkAction, count: u64, address: &ListAddress, which: &str| {
            let words = format!("{} all {} {which} …", action.label(), self.number(&count));
            links.extend((count > 0).then(|| (words, address.at(&action.path()))));
        };
        if is_listed("failed") {
            add(BulkAction::Retry, self.summary.unretried, &self.address.with("state", "failed"), "failed");
        }
        if self.address.is_filtered() {
            let held = self.summary.held;
            add(BulkAction::Hold, count(BulkAction::Hold).saturating_sub(held), &self.address, "waiting");
            add(BulkAction::Release, held, &self.address, "held");
            add(BulkAction::Cancel, count(BulkAction::Cancel), &self.address, "open");
        }
        // How many of them were retried before is only counted for the question.
        if states.contains(&"cancelled")
            && self.summary.counts.get("cancelled").is_some_and(|count| *count > 0)
        {
            links.push((
                "Retry cancelled …".into(),
                self.address.with("state", "cancelled").at("/jobs/retry"),
            ));
        }
        links
    }
}
