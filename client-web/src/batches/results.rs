//! One page of the jobs of a batch: what each was made of, and what came of it.

use std::collections::BTreeSet;

use api_types::{BatchStep, BatchSummary, Item, Job, cells_of};

use crate::job::Relative;
use crate::limits::{BATCH_PICTURES, LABEL_CHARS, RESULT_COLUMNS};
use crate::pictures::{Gallery, Picture};
use crate::rows::JobRow;
use crate::text;

/// Most jobs that a row names of those that it waits for.
const NAMED_PARENTS: usize = 4;

pub(super) struct Results {
    /// The names of the parameters, if the jobs were made of a table.
    pub(super) columns: Vec<String>,
    pub(super) rows: Vec<ResultRow>,
    pub(super) gallery: Gallery,
}

pub(super) struct ResultRow {
    pub(super) number: u32,
    pub(super) job: Relative,
    pub(super) name: String,
    /// One for each column, or none.
    pub(super) cells: Vec<String>,
    /// The numbers of the jobs that it waits for.
    pub(super) after: String,
    pub(super) said: String,
    pub(super) took: String,
    pub(super) memory: String,
}

impl Results {
    pub(super) fn new(summary: &BatchSummary, now_ms: u64) -> Self {
        Self::of_steps(&summary.steps, summary, now_ms)
    }

    /// The rows of these items in place of those of their chunks, whose pictures stay.
    pub(super) fn of_items(self, items: Vec<Item>, summary: &BatchSummary, now_ms: u64) -> Self {
        let step = |Item { number, job, last_line, .. }| BatchStep {
            position: number.saturating_sub(1),
            job,
            last_line,
            ..BatchStep::default()
        };
        let steps: Vec<BatchStep> = items.into_iter().map(step).collect();
        Self { gallery: self.gallery, ..Self::of_steps(&steps, summary, now_ms) }
    }

    fn of_steps(steps: &[BatchStep], summary: &BatchSummary, now_ms: u64) -> Self {
        let first = steps.first().and_then(|step| cells_of(&step.job.labels));
        let first = first.filter(|cells| cells.len() <= RESULT_COLUMNS).unwrap_or_default();
        let columns: Vec<String> = first.into_iter().map(|(name, _)| name).collect();
        let row = |step: &BatchStep| {
            let job = &step.job;
            let cells = cells_of(&job.labels).filter(|cells| cells.iter().map(|(name, _)| name).eq(&columns));
            let peak = job.usage.as_ref().map(|now| now.memory_peak_bytes);
            ResultRow {
                number: step.position + 1,
                job: Relative::new(job),
                name: text::cut(&name(job, summary), 2 * LABEL_CHARS),
                cells: cells.iter().flatten().map(|(_, cell)| short(cell)).collect(),
                after: after(&step.after),
                said: said(step, now_ms),
                took: if job.answered_by.is_some() { "cached".into() } else { super::took(job, now_ms) },
                memory: peak
                    .or_else(|| job.attempts.last()?.memory_peak_bytes)
                    .map(text::bytes)
                    .unwrap_or_default(),
            }
        };
        let rows: Vec<ResultRow> = steps.iter().map(row).collect();
        Self {
            gallery: gallery(steps, &rows),
            rows,
            columns: columns.iter().map(|name| short(name)).collect(),
        }
    }
}

fn short(cell: &str) -> String {
    text::cut(&text::excerpt(cell), LABEL_CHARS)
}

/// What tells a job from the others: its item, else its name, else its command.
fn name(job: &Job, summary: &BatchSummary) -> String {
    let is_namesake = |other: &BatchStep| {
        other.job.labels.get("name") == job.labels.get("name") && other.job.command != job.command
    };
    let own = match job.item() {
        _ if !summary.batch.steps.is_empty() => None,
        None if summary.steps.iter().any(is_namesake) => job.command.clone(),
        item => item,
    };
    own.map(|own| text::excerpt(&own)).filter(|own| !own.is_empty()).unwrap_or_else(|| text::name(job))
}

fn said(step: &BatchStep, now_ms: u64) -> String {
    match &step.last_line {
        Some(line) if step.job.has_succeeded() && text::is_text(line) => text::excerpt(line),
        // The state says it all.
        _ if step.job.state == "blocked" || step.job.reason.as_deref() == Some("dependency") => String::new(),
        _ => JobRow::new(&step.job, now_ms).said,
    }
}

fn after(parents: &[u32]) -> String {
    let named: Vec<String> = parents.iter().take(NAMED_PARENTS).map(|at| (at + 1).to_string()).collect();
    match parents.len().saturating_sub(NAMED_PARENTS) {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}

/// Each job gets the same share of the pictures. They are called by their files, unless those have equal names.
fn gallery(steps: &[BatchStep], rows: &[ResultRow]) -> Gallery {
    let all = |each: usize| steps.iter().flat_map(move |step| step.pictures.iter().take(each));
    let each = (1..=BATCH_PICTURES).rev().find(|each| all(*each).count() <= BATCH_PICTURES).unwrap_or(1);
    let are_distinct = all(each).collect::<BTreeSet<_>>().len() == all(each).count();
    let mut pictures = Vec::new();
    for (step, row) in steps.iter().zip(rows) {
        for file in step.pictures.iter().take(each) {
            let caption = match step.pictures.len() {
                _ if are_distinct && row.cells.is_empty() => file.clone(),
                1 => row.name.clone(),
                _ => format!("{}: {file}", row.name),
            };
            pictures.push(Picture::new(&step.job.id, file, &caption));
        }
    }
    Gallery { pictures }
}
