//! `batch`: jobs that were submitted together, shown, retried and cancelled as one. Other commands that take the id of a job accept
//! that of a batch too.

use std::collections::BTreeSet;
use std::io::IsTerminal as _;
use std::time::Duration;

use api_types::{Answer, Batch, BatchSummary, Job};
use clap::{Args, Subcommand};
use protocol::{JobId, WarningCode};
use text::text_of_bytes;

use crate::commands::change::Change;
use crate::commands::jobs::retry::{self, JobChangeFlags};
use crate::commands::list::{self, PageFlags};
use crate::requests::client::Client;
use crate::requests::routes::{BATCHES, SHOWN_SLICE, SLICE, is_unknown, poll, read_summary};
use crate::results::causes::Causes;
use crate::results::ends::{counts, memory_flag, step_counts, summary};
use crate::results::items::{Counts, Items, text_of_counts};
use crate::selection::lookup::batch::resolve;
use crate::selection::lookup::short_id;
use crate::selection::{Selection, chunks};
use crate::terminal::exit::{Exit, Failure, Outcome};
use crate::terminal::output::{self, cell, local_time, row, safe};
use crate::terminal::{meter, notes, warnings};

/// Subcommands of `batch`.
#[derive(Debug, Subcommand)]
pub enum BatchCommand {
    /// List batches with their counts, newest first
    List(PageFlags),
    /// Show a batch with its counts and times
    Show(BatchName),
    /// Run the failed and cancelled jobs of a batch again, also with changes
    Retry {
        #[command(flatten)]
        batch: BatchName,
        #[command(flatten)]
        changes: Box<JobChangeFlags>,
        /// Also run the final job again if it has succeeded
        #[arg(long = "final", help_heading = None::<&str>)]
        repeats_final: bool,
    },
    /// Cancel all jobs of a batch that have not ended
    Cancel {
        #[command(flatten)]
        batch: BatchName,
        /// Do not ask before cancelling jobs of other users
        #[arg(short, long)]
        yes: bool,
    },
}

/// Names a batch.
#[derive(Debug, Args)]
pub struct BatchName {
    /// Name of the batch (the newest of that name), its id, the beginning or end of that, or `latest`
    #[arg(value_name = "BATCH", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    id: String,
}

/// Runs a subcommand of `batch`.
pub(crate) async fn run(client: &Client, command: BatchCommand) -> Outcome {
    match command {
        BatchCommand::List(page) => {
            let table = |batches: &[Batch], _| rows(batches, std::io::stdout().is_terminal());
            list::print(client, BATCHES, &page, 2, table).await
        }
        BatchCommand::Show(batch) => {
            let batch = client.batch(resolve(client, &batch.id).await?).await?;
            if client.json {
                output::json(&batch)?
            } else {
                show(client, &batch).await?
            }
            Ok(Exit::Ok)
        }
        BatchCommand::Retry { batch, changes, repeats_final } => {
            retry::of_batch(client, resolve(client, &batch.id).await?, *changes, repeats_final).await
        }
        BatchCommand::Cancel { batch, yes } => {
            let id = resolve(client, &batch.id).await?;
            Change::cancel().confirm(client, &mut Selection::of_id(id), yes).await?;
            client.print(&client.post(&format!("{BATCHES}/{id}/cancel")).await?, |batch| {
                output::line(&summary(batch))
            })
        }
    }
}

/// Waits for the end of a batch. Returns `None` if there is none with this id. With `is_shown`, a terminal shows the counts.
pub(crate) async fn wait_for_end(
    client: &Client,
    id: JobId,
    is_shown: bool,
) -> Result<Option<Box<Answer<Batch>>>, Failure> {
    let is_shown = is_shown && !client.json && notes::shows_progress();
    let slice = if is_shown { SHOWN_SLICE } else { SLICE };
    loop {
        let batch = match poll(client, id, slice).await {
            Err(error) if is_unknown(&error) => return Ok(None),
            answered => answered?,
        };
        if is_shown {
            // The wait does not depend on what is shown.
            let items = item_counts(client, id).await.unwrap_or_default();
            meter::redraw(&items.as_ref().map_or_else(|| counts(&batch), text_of_counts));
        }
        if api_types::is_final(&batch.state) {
            if is_shown {
                output::print_notice("");
            }
            return Ok(Some(batch));
        }
    }
}

/// The items by state, if the batch has chunks and the node counts them.
pub(crate) async fn item_counts(client: &Client, batch: JobId) -> Result<Option<Counts>, Failure> {
    if chunks::is_chunked(client, batch).await? { Items::counts_of(client, batch).await } else { Ok(None) }
}

/// The same from any node. At one of an earlier version, this reads every chunk.
async fn all_item_counts(client: &Client, batch: JobId) -> Result<Option<Counts>, Failure> {
    if !chunks::is_chunked(client, batch).await? {
        return Ok(None);
    }
    if let Some(counts) = Items::counts_of(client, batch).await? {
        return Ok(Some(counts));
    }
    let mut items = Items::of_batch(client, batch);
    while items.next().await?.is_some() {}
    Ok(Some(items.counts))
}

/// The batches of those jobs that have a failed attempt.
pub(crate) fn batches_with_failures<'a>(jobs: impl Iterator<Item = &'a Job>) -> BTreeSet<String> {
    let failed = jobs.filter(|job| job.attempts.iter().any(|attempt| attempt.state == "failed"));
    failed.filter_map(|job| job.batch.clone()).collect()
}

/// Prints which nodes keep failing the jobs of a batch.
pub(crate) fn print_failing_nodes(summary: &BatchSummary) {
    let mut all = summary.warnings.clone();
    all.retain(|warning| warning.code == WarningCode::FailingNode.name());
    warnings::print(&all);
}

/// Prints everything about a batch.
pub(crate) async fn show(client: &Client, batch: &Batch) -> Result<(), Failure> {
    let summary = read_summary(client, &batch.id).await;
    let id = crate::selection::lookup::parse_id(&batch.id)?;
    let items = all_item_counts(client, id).await?;
    let peak = |bytes| format!("peak {} in the largest job", text_of_bytes(bytes));
    output::details([
        ("batch", batch.id.clone()),
        ("name", batch.name.clone()),
        ("state", batch.state.clone()),
        ("jobs", format!("{}: {}", batch.total, counts(batch))),
        (
            "items",
            cell(
                items
                    .as_ref()
                    .map(|items| format!("{}: {}", items.values().sum::<u32>(), text_of_counts(items))),
            ),
        ),
        ("round", batch.round.to_string()),
        ("final job", cell(batch.final_job.as_ref().map(|last| &last.id))),
        ("submitted", local_time(Some(&batch.submitted_at))),
        ("finished", local_time(batch.finished_at.as_ref())),
        ("duration", elapsed(batch)),
        ("memory", cell(summary.memory_peak_bytes.map(peak))),
        ("suggested", cell(summary.suggested_memory_bytes.map(memory_flag))),
    ])?;
    if !batch.steps.is_empty() {
        let mut rows = vec![row!["STEP", "STATE", "JOBS", "AFTER"]];
        rows.extend(
            batch
                .steps
                .iter()
                .map(|step| row![step.name, step.state, step_counts(batch, step), step.after.join(", ")]),
        );
        output::table_with_states(&rows, 1)?;
    }
    if batch.count("failed") > 0 || batch.state == "failed" {
        let mut causes = Causes::default();
        causes.add_batch(client, id).await;
        causes.print();
    }
    warnings::print(&summary.warnings);
    if batch.count("failed") > 0 && items.is_some() {
        notes::print(&format!(
            "failed items: understudy output --batch {} --state failed --csv",
            safe(&batch.id)
        ));
    } else if batch.count("failed") > 0 {
        notes::print(&format!("failed jobs: understudy jobs --batch {} --state failed", safe(&batch.id)));
    }
    Ok(())
}

fn elapsed(batch: &Batch) -> String {
    output::duration(Duration::from_millis(batch.elapsed_ms))
}

/// The rows of the table. Ids are shortened only for a terminal, so that programs get whole ones.
fn rows(batches: &[Batch], is_terminal: bool) -> Vec<Vec<String>> {
    let header = row!["ID", "NAME", "STATE", "JOBS", "SUCCEEDED", "FAILED", "CANCELLED", "ROUND", "DURATION"];
    let rows = batches.iter().map(|batch| {
        let id = if is_terminal { short_id(&batch.id) } else { &batch.id };
        let [succeeded, failed, cancelled] =
            ["succeeded", "failed", "cancelled"].map(|state| batch.count(state));
        row![
            id,
            batch.name,
            batch.state,
            batch.total,
            succeeded,
            failed,
            cancelled,
            batch.round,
            elapsed(batch)
        ]
    });
    [header].into_iter().chain(rows).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::results::ends::retried;

    fn read<T: serde::de::DeserializeOwned>(json: serde_json::Value) -> T {
        serde_json::from_value(json).unwrap()
    }

    fn batch() -> Batch {
        read(
            json!({"id": "01MAF0VFY5VSTZSYG6Q3GE9ZV5", "name": "import", "state": "running", "round": 2, "total": 400,
            "counts": {"queued": 0, "running": 3, "succeeded": 396, "failed": 1, "cancelled": 0},
            "final": {"id": "01MAF0VFY5VSTZSYG6Q3GE9ZV9", "state": "blocked"}, "elapsed_ms": 65_000}),
        )
    }

    #[test]
    fn counts_leave_out_what_is_none() {
        assert_eq!(summary(&batch()), "running: 3 running, 396 succeeded, 1 failed, final job blocked");
        let answer = json!({"batch": "x", "ids": ["a", "b"], "final": "c", "round": 3});
        assert_eq!(retried(&read(answer)), "retried 2 and the final job, round 3");
        assert_eq!(retried(&read(json!({"ids": ["a"], "round": 2}))), "retried 1, round 2");
    }

    #[test]
    fn the_list_has_the_counts_of_each_batch() {
        insta::assert_snapshot!(crate::terminal::table::aligned(&rows(&[batch()], true)), @r"
        ID        NAME    STATE    JOBS  SUCCEEDED  FAILED  CANCELLED  ROUND  DURATION
        Q3GE9ZV5  import  running  400   396        1       0          2      1m 5s
        ");
    }
}
