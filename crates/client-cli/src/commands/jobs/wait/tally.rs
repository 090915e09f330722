//! What `wait` keeps of the jobs and items that have ended, and how it prints that. Outputs are not kept.

use std::collections::{BTreeMap, BTreeSet};
use std::io::IsTerminal as _;
use std::path::Path;

use api_types::{Batch, DiscardedFiles, Item, ItemFilter, ItemOutput, Job, WarningCounts};
use protocol::JobId;

use crate::commands::jobs::batch;
use crate::requests::client::Client;
use crate::requests::routes::read_summary;
use crate::results::causes::Causes;
use crate::results::ends;
use crate::results::items::{Counts, Items, text_of_counts};
use crate::results::missing_file::MissingFile;
use crate::selection::lookup::parse_id;
use crate::terminal::exit::Failure;
use crate::terminal::output::{self, cell, safe};
use crate::terminal::{notes, warnings};

/// Most batches of some jobs that are asked for failing nodes, the newest first.
const CHECKED_BATCHES: usize = 5;

#[derive(Default)]
pub(super) struct Tally {
    /// Jobs, items and named batches.
    counts: Counts,
    /// A line for each that did not succeed, by the place of its job in the selection.
    failures: BTreeMap<usize, Vec<String>>,
    pub(super) causes: Causes,
    warnings: WarningCounts,
    discarded: DiscardedFiles,
    /// That of the first failure that has one.
    missing_file: Option<MissingFile>,
    /// The named batches, and the summary of the last one.
    batches: Vec<Batch>,
    summary: Option<String>,
    /// The batches in which a node may keep failing.
    pub(super) with_failures: BTreeSet<String>,
}

/// The items of a chunk that did not succeed or have a warning, and the counts of all.
pub(super) struct Problems {
    items: Vec<Item>,
    counts: Counts,
}

impl Problems {
    pub(super) async fn read(mut all: Items<'_>) -> Result<Self, Failure> {
        all.filter.only_problems = true;
        all.output = ItemOutput::Short;
        let mut items = Vec::new();
        while let Some(item) = all.next().await? {
            items.push(item);
        }
        Ok(Self { items, counts: all.counts })
    }
}

impl Tally {
    pub(super) fn total(&self) -> u32 {
        self.counts.values().sum()
    }

    pub(super) fn unsuccessful(&self) -> u32 {
        self.total() - self.counts.get("succeeded").unwrap_or(&0)
    }

    pub(super) fn add_job(&mut self, place: usize, job: Job) {
        *self.counts.entry(job.state.clone()).or_default() += 1;
        let item = Item::of_job(job, 0);
        self.causes.add(&item);
        self.note(place, item);
    }

    /// Takes one page at a time.
    pub(super) async fn add_items(
        &mut self,
        client: &Client,
        place: usize,
        batch: JobId,
        filter: ItemFilter,
    ) -> Result<(), Failure> {
        let mut items = Items::of_batch(client, batch);
        items.filter = filter;
        // Without a filter, the node's counts save reading the items that have succeeded.
        let takes_all = items.filter.is_empty();
        items.filter.only_problems = takes_all;
        if !takes_all {
            items.output = ItemOutput::Short;
        }
        let mut matching = Counts::new();
        while let Some(item) = items.next().await? {
            if !takes_all {
                self.causes.add(&item);
            }
            *matching.entry(item.job.state.clone()).or_default() += 1;
            self.note(place, item);
        }
        if takes_all && matching.contains_key("failed") {
            self.causes.add_batch(client, batch).await;
        }
        let counts = if takes_all { items.counts } else { matching };
        self.add_problems(place, Problems { items: Vec::new(), counts });
        Ok(())
    }

    pub(super) fn add_problems(&mut self, place: usize, Problems { items, counts }: Problems) {
        for item in items {
            self.causes.add(&item);
            self.note(place, item);
        }
        for (state, count) in counts {
            *self.counts.entry(state).or_default() += count;
        }
    }

    fn note(&mut self, place: usize, item: Item) {
        if !item.job.has_succeeded() {
            self.failures.entry(place).or_default().push(failure(&item));
            if self.missing_file.is_none() {
                self.missing_file = MissingFile::of(&item.job, Path::new("."));
            }
        }
        self.discarded.add(&item);
        self.warnings.add(item.job.warnings);
    }

    /// A named batch counts as one. Its summary has the counts of its items.
    pub(super) async fn add_batch(
        &mut self,
        client: &Client,
        place: usize,
        batch: Batch,
    ) -> Result<(), Failure> {
        let (id, mut summary) = (parse_id(&batch.id)?, ends::summary(&batch));
        if crate::selection::chunks::is_chunked(client, id).await? && !client.json {
            let mut items = Items::of_batch(client, id);
            items.filter.only_problems = true;
            while let Some(item) = items.next().await? {
                self.warnings.add(item.job.warnings);
            }
            summary = format!("{}: {}", safe(&batch.state), text_of_counts(&items.counts));
        }
        if batch.state != "succeeded" {
            self.failures.entry(place).or_default().push(format!("{} {summary}", batch.id));
            if !client.json {
                self.causes.add_batch(client, id).await;
            }
        }
        *self.counts.entry(batch.state.clone()).or_default() += 1;
        self.batches.push(batch);
        self.summary = Some(summary);
        Ok(())
    }

    /// Prints what did not succeed, and the counts. Of a single one, only its state.
    pub(super) fn print(&self) -> Result<(), Failure> {
        if self.total() == 1 {
            let state = self.counts.iter().find(|(_, count)| **count > 0).map(|(state, _)| state);
            return output::line(&safe(&cell(self.summary.as_ref().or(state))));
        }
        for line in self.failures.values().flatten() {
            output::line(&safe(line))?;
        }
        let failed = self.unsuccessful();
        output::line(&format!("{} succeeded, {failed} did not", self.total() - failed))
    }

    pub(super) async fn print_warnings(mut self, client: &Client) {
        for batch in &self.batches {
            let summary = read_summary(client, &batch.id).await;
            warnings::print(&summary.warnings);
            self.discarded.add_names(&summary.left_behind);
        }
        warnings::print(&self.warnings.finish());
        for id in self.with_failures.iter().rev().take(CHECKED_BATCHES) {
            let summary = read_summary(client, id).await;
            batch::print_failing_nodes(&summary);
            self.discarded.add_names(&summary.left_behind);
        }
        ends::print_removed(&self.discarded.names(), true);
        if let Some(file) = &self.missing_file {
            file.hint(client).await.inspect(|hint| notes::print(hint));
        }
    }
}

/// The name, state and error of an item that did not succeed. A terminal gets the title too.
fn failure(item: &Item) -> String {
    let job = &item.job;
    let title = job.title().filter(|_| std::io::stdout().is_terminal());
    format!(
        "{}{} {}: {}",
        item.name(),
        title.map(|title| format!(" ({title})")).unwrap_or_default(),
        job.state,
        cell(job.result.as_ref().and_then(|result| result.error.as_ref()))
    )
}
