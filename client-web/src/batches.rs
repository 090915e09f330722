//! Pages of batches: how far all of it is, what failed, and the buttons that act on all jobs at once.

mod actions;
mod address;
mod graph;
mod list;
mod plot;
mod progress;
mod results;

use api_types::{Batch, BatchSummary, BatchTable, ItemPage, Job};
use askama::Template;
use axum::extract::{Path, Query, State};

use crate::api::Api;
use crate::causes::Causes;
use crate::curves::{CurveJob, CurvePanel};
use crate::frame::{Frame, PageError, Shown, rendered};
use crate::job::Relative;
use crate::limits::{BATCH_CURVES, GRAPH_JOBS, JOB_LIST_ITEMS, LINKED_TILES, RESULT_ROWS, SEARCHED_ROWS};
use crate::rows::JobRow;
use crate::screen;
use crate::text::{self, When};
use crate::warnings::Warnings;
use address::{Address, CURVE_FIELDS};
use graph::Graph;
use plot::Plot;
use progress::Progress;
use results::{ResultRow, Results};

pub(crate) use actions::{act, confirm};
pub(crate) use list::list;
pub(crate) use results::rounded;

#[derive(Template)]
#[template(path = "batch.html")]
struct BatchPage {
    frame: Frame,
    summary: BatchSummary,
    /// Of its jobs.
    progress: Progress,
    /// Of the items of its chunks, if it has any.
    items: Option<Progress>,
    tiles: Vec<Tile>,
    graph: Option<Graph>,
    results: Results,
    plot: Option<Plot>,
    curves: CurvePanel,
    /// What the table and the plot leave out.
    omissions: Vec<String>,
    /// The number of rows, if they are sorted.
    sorted_rows: Option<u32>,
    skip: u32,
    /// The parameter `skip` of the next rows.
    next: Option<u32>,
    address: Address,
    causes: Causes,
    running: Vec<JobRow>,
    /// One job of the batch, if possible a successful one. It says who submitted them.
    first: Job,
    last: Option<Relative>,
}

/// Jobs that follow each other.
struct Tile {
    /// Empty while they wait.
    class: &'static str,
    /// A job that fails or runs, and the tile's place among all jobs.
    link: Option<(String, String)>,
}

/// The query for the rows after `skip`, with a filter unless its value is empty.
fn query(skip: u32, name: &str, value: &str) -> String {
    match value {
        "" => format!("skip={skip}"),
        _ => format!("{name}={}&skip={skip}", crate::schedules::encoded(value)),
    }
}

pub(crate) async fn one(
    State(api): State<Api>,
    Path(id): Path<String>,
    Query(address): Query<Address>,
) -> Shown {
    let skip: u32 = address.skip.parse().unwrap_or(0);
    let summary = match summary(&api, &id, &format!("results=1&{}", query(skip, "step", &address.step))).await
    {
        // Nodes of earlier versions do not know this parameter.
        Err(error) if error.0.errors.iter().any(|error| error.field == "results") => {
            summary(&api, &id, &query(skip, "step", "")).await?
        }
        answer => answer?,
    };
    let frame = Frame::load(&api, "batches").await;
    let batch = &summary.batch;
    let progress = Progress::of_summary(&summary);
    let job = async |id: Option<&String>| api.get::<Job>(&format!("/api/v1/jobs/{}?stale=1", id?)).await.ok();
    let final_id = batch.final_job.as_ref().map(|last| &last.id);
    let is_small =
        skip == 0 && progress.total <= GRAPH_JOBS && summary.steps.iter().any(|step| !step.after.is_empty());
    let graph = match batch.steps.as_slice() {
        [] => is_small.then(|| Graph::of_jobs(&summary.steps, final_id, frame.now_ms)),
        steps => Some(Graph::of_pipeline(steps)),
    };
    let sample = summary.parts.iter().find(|part| part.state == "succeeded").or(summary.parts.first());
    let first = job(sample.map(|part| &part.job)).await.unwrap_or_default();
    let mut results = Results::new(&summary, frame.now_ms);
    let (mut items, mut next) = (None, summary.next_steps);
    if first.chunk_size().is_some()
        && let Some(page) = item_page(&api, &id, skip, &address.state).await?
    {
        let of_items = Progress::of_items(&summary, page.counts);
        next = Some(skip.saturating_add(RESULT_ROWS))
            .filter(|next| u64::from(*next) < of_items.matching(&address.state));
        results = results.of_items(page.items, &summary, frame.now_ms);
        items = Some(of_items);
    }
    let mut page = BatchPage {
        tiles: if graph.is_none() { tiles(&summary, progress.total) } else { Vec::new() },
        results,
        plot: None,
        curves: CurvePanel::default(),
        omissions: Vec::new(),
        sorted_rows: None,
        items,
        next,
        address,
        causes: match progress.count("failed") {
            0 => Causes::default(),
            _ => Causes::read(&api, &[("batch", &batch.id)], &format!("/batches/{}", batch.id)).await,
        },
        running: summary.running.iter().map(|job| JobRow::new(job, frame.now_ms)).collect(),
        first,
        last: job(final_id).await.as_ref().map(Relative::new),
        graph,
        skip,
        progress,
        summary,
        frame,
    };
    page.add_values(&api, &path_of(&id)?).await;
    Ok(rendered(&page))
}

/// Reads the summary of a batch. A node of an earlier version has only its counts.
async fn summary(api: &Api, id: &str, query: &str) -> Result<BatchSummary, PageError> {
    let path = path_of(id)?;
    match api.get(&format!("{path}/summary?stale=1&{query}")).await {
        Err(error) if error.0.status == 404 => {
            let batch = api.get(&path).await?;
            Ok(BatchSummary { counts: progress::counts_with_final(&batch), batch, ..BatchSummary::default() })
        }
        answer => answer,
    }
}

/// `None` from a node of an earlier version, which refuses the role `own` a route that it does not know.
async fn item_page(api: &Api, id: &str, skip: u32, state: &str) -> Result<Option<ItemPage>, PageError> {
    let path = format!("{}/items?stale=1&limit={RESULT_ROWS}", path_of(id)?);
    let mut page: ItemPage = match api.get(&format!("{path}&{}", query(skip, "state", state))).await {
        Err(error) if matches!(error.0.status, 403 | 404) => return Ok(None),
        answer => answer?,
    };
    while let Some(after) = page.next.take().filter(|_| page.items.len() < RESULT_ROWS as usize) {
        let more: ItemPage = api.get(&format!("{path}&after={after}&{}", query(0, "state", state))).await?;
        page.items.extend(more.items);
        page.next = more.next;
    }
    page.items.truncate(RESULT_ROWS as usize);
    Ok(Some(page))
}

fn tiles(summary: &BatchSummary, total: u64) -> Vec<Tile> {
    let (each, mut links) = (u64::from(summary.jobs_per_part), 0);
    let tile = |(part, at): (&api_types::BatchPart, u64)| {
        let class = match part.state.as_str() {
            "succeeded" => "g",
            "failed" => "f",
            "running" => "r",
            "cancelled" => "c",
            _ => "",
        };
        let is_linked = matches!(class, "f" | "r") && links < LINKED_TILES;
        links += usize::from(is_linked);
        let place = || match each {
            1 => format!("job {}", at + 1),
            _ => format!("jobs {} to {}", at * each + 1, ((at + 1) * each).min(total)),
        };
        Tile { class, link: is_linked.then(|| (part.job.clone(), place())) }
    };
    summary.parts.iter().zip(0..).map(tile).collect()
}

impl BatchPage {
    /// Adds what the jobs have found out so far. `path` is that of the batch in the API.
    async fn add_values(&mut self, api: &Api, path: &str) {
        if self.needs_table() {
            let query = self.address.query(&format!("log,{CURVE_FIELDS}"), "skip", &self.skip.to_string());
            self.add_table(api.get(&format!("{path}/table?stale=1&{query}")).await);
        }
        if self.address.values.is_empty() {
            self.results.add_newest_values();
        }
        if self.items.is_none() {
            self.add_curves(api).await;
        }
    }

    /// Draws the first rows that may have a curve. Unless they are sorted, running jobs go first.
    async fn add_curves(&mut self, api: &Api) {
        let mut rows: Vec<&ResultRow> = self.results.rows.iter().filter(|row| row.may_have_curve).collect();
        let all = rows.len();
        if self.address.sort.is_empty() {
            rows.sort_by_key(|row| !row.is_running);
            rows.truncate(BATCH_CURVES);
            rows.sort_by_key(|row| row.number);
        }
        rows.truncate(BATCH_CURVES);
        let job = |row: &&ResultRow| CurveJob {
            id: row.id.clone(),
            name: row.name.clone(),
            is_running: row.is_running,
        };
        let jobs: Vec<CurveJob> = rows.iter().map(job).collect();
        let mut kept = self.address.kept(CURVE_FIELDS);
        kept.extend((self.skip > 0).then_some(("skip", self.address.skip.as_str())));
        let kept = kept.into_iter().map(|(name, value)| (name, value.to_string())).collect();
        self.curves = CurvePanel::of_batch(api, &jobs, &self.address.curves, kept).await;
        if all > BATCH_CURVES {
            self.curves.add_note(format!(
                "These are {BATCH_CURVES} of the rows below. Sort the table to see others."
            ));
        }
    }

    /// The node reads all results for the table, which a large batch without values is spared.
    fn needs_table(&self) -> bool {
        let has_other_rows = self.listed() > RESULT_ROWS && self.succeeded() > 0;
        let shows_success = self.results.rows.iter().any(|row| row.job.look() == "succeeded");
        if has_other_rows && (self.listed() <= SEARCHED_ROWS || !shows_success) {
            return true;
        }
        self.address.asks_for_table()
            || self.results.may_have_values
            || results::may_have_values(&self.first, None)
    }

    fn add_table(&mut self, table: Result<BatchTable, PageError>) {
        let mut table = match table {
            Ok(table) => table,
            Err(error) => {
                let is_old = error.0.is_unknown_route() || error.0.status == 403;
                if is_old && !self.address.asks_for_table() {
                    return;
                }
                let cause = if is_old { "the node runs an earlier version" } else { &error.0.detail };
                self.omissions.push(format!("the rows are not sorted and have no values: {cause}"));
                self.address.sort.clear();
                return;
            }
        };
        self.omissions = std::mem::take(&mut table.omissions);
        let file = &self.address.values;
        if !file.is_empty() && table.values.is_empty() && self.omissions.is_empty() {
            self.omissions.push(format!("no job has values in a result file {}", text::excerpt(file)));
        }
        if !self.address.sort.is_empty() {
            self.sorted_rows = Some(table.total);
            self.next = Some(self.skip.saturating_add(RESULT_ROWS)).filter(|next| *next < table.total);
        }
        // Unsorted pages go on past the limits of the table.
        if self.sorted_rows.is_some() || table.rows.len() >= self.results.rows.len() {
            let results = Results::of_table(&table, file.is_empty(), &self.summary, self.frame.now_ms);
            let earlier = std::mem::replace(&mut self.results, results);
            if self.items.is_some() {
                self.results.gallery = earlier.gallery;
            }
        }
        self.results.has_values = !table.values.is_empty();
        let is_log = !self.address.log.is_empty();
        self.plot = table.plot.map(|data| Plot::new(data, is_log, &self.results.rows, self.skip));
    }

    /// The query of the table's download.
    fn csv_query(&self) -> String {
        if !self.results.has_values {
            return self.layout().to_string();
        }
        format!("?values={}", crate::schedules::encoded(&self.address.values))
    }

    /// The result files to suggest for the values.
    fn json_files(&self) -> Vec<&str> {
        let files = self.first.result.iter().flat_map(|result| &result.files).flatten();
        let is_json =
            |name: &&str| name.rsplit('.').next().is_some_and(|end| end.eq_ignore_ascii_case("json"));
        files.map(|file| file.name.as_str()).filter(is_json).take(JOB_LIST_ITEMS).collect()
    }

    fn warnings(&self) -> Warnings {
        let mut warnings = Warnings::new(&self.summary.warnings, None);
        let discarded = api_types::DiscardedFiles::warning(&self.summary.left_behind);
        warnings.add(discarded.into_iter().map(Into::into).collect());
        warnings
    }

    /// The counts that the page leads with.
    fn shown(&self) -> &Progress {
        self.items.as_ref().unwrap_or(&self.progress)
    }

    /// The query of the downloads.
    fn layout(&self) -> &str {
        if self.items.is_some() { "?items=1" } else { "" }
    }

    /// Whether there are probably result files: the jobs of a batch are mostly like its first, and pipelines pass files on.
    fn has_result_files(&self) -> bool {
        let mut of_first = self.first.result.iter().flat_map(|result| &result.files);
        let is_likely = !self.summary.batch.steps.is_empty() || !self.results.gallery.pictures.is_empty();
        self.succeeded() > 0 && (is_likely || of_first.any(|files| !files.is_empty()))
    }

    /// The number of rows on all pages of the results.
    fn listed(&self) -> u32 {
        if let Some(rows) = self.sorted_rows {
            return rows;
        }
        if let Some(items) = &self.items {
            return items.matching(&self.address.state) as u32;
        }
        let step = self.summary.batch.steps.iter().find(|step| step.name == self.address.step);
        step.map_or(self.progress.listed() as u32, |step| step.total)
    }

    /// Which of them this page has.
    fn range(&self) -> String {
        let (skip, rows, all) = (u64::from(self.skip), self.results.rows.len() as u64, self.listed().into());
        if rows == 0 || rows >= all {
            return text::counted(all, self.shown().unit());
        }
        format!("{} to {} of {}", text::count(skip + 1), text::count(skip + rows), text::count(all))
    }

    /// Words and addresses of the other pages.
    fn pages(&self) -> Vec<(&'static str, String)> {
        let (previous, next) = ((self.skip > 0).then(|| self.skip.saturating_sub(RESULT_ROWS)), self.next);
        let last = self.listed().saturating_sub(1) / RESULT_ROWS * RESULT_ROWS;
        let all = [
            ("First", previous.and(Some(0))),
            ("Previous", previous),
            ("Next", next),
            ("Last", next.and(Some(last))),
        ];
        all.into_iter()
            .filter_map(|(word, skip)| {
                Some((word, format!("?{}#results", self.address.query("", "skip", &skip?.to_string()))))
            })
            .collect()
    }

    fn is_running(&self) -> bool {
        self.summary.batch.state == "running"
    }

    fn when(&self, time: &str) -> When {
        When::new(time, self.frame.now_ms).unwrap_or_default()
    }

    /// When the time left is over.
    fn until(&self) -> Option<When> {
        Some(self.when(&::text::text_of_time(self.frame.now_ms + self.summary.remaining_ms?)))
    }

    /// The words of the main button. While the batch runs, cancelled jobs stay cancelled.
    fn retry_words(&self) -> Option<String> {
        let (failed, not_started) = (self.shown().count("failed"), u64::from(self.summary.not_started));
        let cancelled = if self.is_running() { 0 } else { self.shown().count("cancelled") };
        let what = match (failed.saturating_sub(not_started), not_started, cancelled) {
            (0, 0, 0) => return None,
            (0, _, 0) if self.is_running() => return None,
            (failed, 0, 0) => format!("{} failed", text::count(failed)),
            (0, 0, cancelled) => format!("{} cancelled", text::count(cancelled)),
            (own @ 1.., _, 0) => format!("{} failed and dependents", text::count(own)),
            _ => format!("{} failed and cancelled", text::count(failed + cancelled)),
        };
        Some(format!("Retry {what}"))
    }

    /// The items that have succeeded, or else the jobs, also those past their retention.
    fn succeeded(&self) -> u64 {
        self.items.clone().unwrap_or_else(|| Progress::of_batch(&self.summary.batch)).count("succeeded")
    }

    /// Jobs that the batch counts and lists no longer have.
    fn forgotten(&self) -> u64 {
        self.progress.total.saturating_sub(self.progress.listed())
    }
}

/// What people call a batch.
pub(crate) fn name(batch: &Batch) -> String {
    let name = Some(screen::line(&batch.name)).filter(|name| !name.trim().is_empty());
    name.unwrap_or_else(|| format!("batch …{}", batch.id.get(21..).unwrap_or_default()))
}

/// How long a job took, or has run.
fn took(job: &Job, now_ms: u64) -> String {
    let has_time = job.state == "running" || job.has_ended();
    text::between(job.started_at.as_deref().filter(|_| has_time), job.finished_at.as_deref(), now_ms)
}

/// Returns the API path of a batch.
fn path_of(id: &str) -> Result<String, PageError> {
    let unknown =
        |_| PageError::new(404, "There is no such batch", "The id of a batch is 26 characters of base 32.");
    id.parse::<protocol::JobId>().map(|id| format!("/api/v1/batches/{id}")).map_err(unknown)
}
