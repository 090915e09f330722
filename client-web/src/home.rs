//! The start page: what failed and why, what runs, the work over time, nodes, the next schedules, and a form for a job.

mod cards;
mod now;
mod stats;

use api_types::{ClusterProblem, Nodes, Page, Schedule, Series, Status};
use askama::Template;
use axum::extract::{Query, State};
use axum::response::Response;
use serde::Deserialize;
use text::{parse_time, text_of_time};

use crate::api::Api;
use crate::causes::Causes;
use crate::demo;
use crate::frame::{Frame, rendered};
use crate::limits::{NEXT_SCHEDULES, NODE_CARDS};
use crate::submit::FormPart;
use crate::text::When;
use cards::NodeCard;
use now::JobsNow;
use stats::Stats;

const HOUR_MS: u64 = 3_600_000;
/// The time from which failures are shown moves in such steps, so that a node can answer with what it has counted before.
const FAILURES_STEP_MS: u64 = 600_000;
const FIRST_SCRIPT: &str = "echo \"Hello from $(hostname)\"";

/// A range of the charts.
#[derive(Clone, Copy, PartialEq, Eq)]
struct TimeRange {
    /// In the address, and for the API.
    name: &'static str,
    tab: &'static str,
    /// After "in the last".
    words: &'static str,
    hours: u64,
}

const RANGES: [TimeRange; 4] = [
    TimeRange { name: "1h", tab: "1 h", words: "hour", hours: 1 },
    TimeRange { name: "6h", tab: "6 h", words: "6 hours", hours: 6 },
    TimeRange { name: "24h", tab: "24 h", words: "24 hours", hours: 24 },
    TimeRange { name: "7d", tab: "7 days", words: "7 days", hours: 168 },
];

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct HomeAddress {
    time: String,
    /// `table` adds the numbers of the charts, and `first` keeps the page of a new cluster.
    view: String,
}

#[derive(Template)]
#[template(path = "home.html")]
struct HomePage {
    frame: Frame,
    /// Whether the cluster had no job of a user when the visitor began to use the form.
    is_new: bool,
    problems: Vec<ClusterProblem>,
    range: TimeRange,
    has_table: bool,
    /// Or why there are none.
    stats: Result<Stats, String>,
    causes: Causes,
    /// For how long back failures are shown.
    failures_range: TimeRange,
    jobs: JobsNow,
    nodes: Vec<NodeCard>,
    /// The schedules that run next.
    next: Vec<(When, Schedule)>,
    demo_refusal: Option<&'static str>,
    form: FormPart,
}

pub(crate) async fn page(State(api): State<Api>, Query(address): Query<HomeAddress>) -> Response {
    let frame = Frame::load(&api, "overview").await;
    let (status, now_ms) = (&frame.status, frame.now_ms);
    let range = RANGES.into_iter().find(|range| range.name == address.time);
    let range = range.unwrap_or_else(|| usual_range(status, now_ms));
    let failures_range = if range.hours > RANGES[2].hours { range } else { RANGES[2] };
    let from_ms = now_ms.saturating_sub(failures_range.hours * HOUR_MS) / FAILURES_STEP_MS * FAILURES_STEP_MS;
    let (from, series) = (text_of_time(from_ms), format!("/api/v1/series?range={}", range.name));
    let failed = [("ended_from", from.as_str())];
    let (series, causes, jobs, nodes, next) = tokio::join!(
        api.get::<Series>(&series),
        Causes::read(&api, &failed, "/"),
        JobsNow::read(&api, status, now_ms),
        api.get::<Nodes>("/api/v1/nodes"),
        next_schedules(&api, now_ms),
    );
    let is_new = (!status.jobs.is_empty() && jobs.are_of_nobody) || address.view == "first";
    let has_shell = status.nodes.iter().any(|node| node.classes.contains("sh"));
    let (class, payload) = match (is_new, has_shell) {
        (true, true) => ("sh", FIRST_SCRIPT),
        (true, false) => ("echo", "Hello"),
        // Also if no node has it: the form then warns, whereas `echo` would let any script succeed.
        (false, _) => ("sh", ""),
    };
    let nodes = nodes.map_or_else(|_| status.nodes.clone(), |nodes| nodes.items);
    // A status without nodes could not be read, which the frame says.
    let problems = if status.nodes.is_empty() { Vec::new() } else { status.problems(now_ms, str::to_string) };
    rendered(&HomePage {
        is_new,
        problems,
        range,
        has_table: address.view == "table",
        stats: series
            .map(|series| Stats::new(series, status, range.words, &jobs))
            .map_err(|error| error.sentence()),
        causes,
        failures_range,
        jobs,
        nodes: NodeCard::all(nodes),
        next,
        demo_refusal: demo::refusal(status),
        form: FormPart::short(&frame, class, payload),
        frame,
    })
}

fn address(range: &TimeRange, has_table: bool) -> String {
    format!("/?time={}{}", range.name, if has_table { "&view=table" } else { "" })
}

/// Six hours, or one while the cluster is younger than that one.
fn usual_range(status: &Status, now_ms: u64) -> TimeRange {
    let first_ms = status.leaders.last().and_then(|first| parse_time(&first.since));
    RANGES[usize::from(first_ms.is_none_or(|first_ms| first_ms + HOUR_MS < now_ms))]
}

async fn next_schedules(api: &Api, now_ms: u64) -> Vec<(When, Schedule)> {
    let (mut next, mut path) = (Vec::new(), "/api/v1/schedules".to_string());
    loop {
        let page: Page<Schedule> = api.get_or_default(&path).await;
        let timed = |schedule: Schedule| Some((When::new(&schedule.next.first()?.time, now_ms)?, schedule));
        next.extend(page.items.into_iter().filter_map(timed));
        next.sort_by_key(|(when, _)| parse_time(&when.exact));
        next.truncate(NEXT_SCHEDULES);
        let Some(after) = page.next else { return next };
        path = form_urlencoded::Serializer::for_suffix(
            "/api/v1/schedules?".to_string(),
            "/api/v1/schedules?".len(),
        )
        .append_pair("after", &after)
        .finish();
    }
}

impl HomePage {
    /// Whether the next load may show more, although nothing changes.
    fn lacks_parts(&self) -> bool {
        self.causes.error.is_some() || self.stats.as_ref().map_or(true, |stats| stats.is_reading)
    }

    fn with_range(&self, range: &TimeRange) -> String {
        address(range, self.has_table)
    }

    fn with_other_view(&self) -> String {
        address(&self.range, !self.has_table)
    }

    /// How many nodes answer, and how many voters may fail.
    fn health(&self) -> String {
        let status = &self.frame.status;
        let answer = match (status.nodes.iter().filter(|node| node.alive).count(), status.nodes.len()) {
            _ if status.is_electing() => return "a leader is being elected".to_string(),
            _ if !status.quorum => return "no majority".to_string(),
            (1, 1) => "1 answers".to_string(),
            (alive, all) if alive == all => format!("all {all} answer"),
            (alive, all) => format!("{alive} of {all} answer"),
        };
        match self.spare_voters() {
            0 => format!("{answer}; tolerates no failure"),
            1 => format!("{answer}; tolerates one failure"),
            losses => format!("{answer}; tolerates {losses} failures"),
        }
    }

    fn spare_voters(&self) -> usize {
        crate::cluster::spare_voters(&self.frame.status)
    }

    fn nodes_left_out(&self) -> usize {
        self.frame.status.nodes.len().saturating_sub(NODE_CARDS)
    }

    fn has_failed(schedule: &Schedule) -> bool {
        schedule.last_job.as_ref().is_some_and(|last| last.state.as_deref() == Some("failed"))
    }
}
