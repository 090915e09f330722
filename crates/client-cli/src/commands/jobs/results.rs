//! `output`: the results of many jobs together, in the order of their submission.

mod folder;
pub(crate) mod plain;
mod table;
mod values;

use std::path::PathBuf;

use api_types::{ItemOutput, ValueSource};
use clap::Args;

use crate::requests::client::Client;
use crate::results::items::Items;
use crate::selection::SomeJobs;
use crate::selection::runs::newest_runs;
use crate::terminal::exit::{Failure, Outcome};

/// In which form results are wanted.
#[derive(Debug, Args)]
pub(crate) struct ResultFlags {
    /// Print a table: for each job its parameters, output and state
    #[arg(long, conflicts_with_all = ["stderr", "attempt", "files"])]
    csv: bool,
    /// With --csv: character between cells, such as ';', or tab [default: ,]
    #[arg(long, value_name = "CHAR", requires = "csv", value_parser = separator)]
    separator: Option<char>,
    /// With --csv: add a column for each value of the JSON object in a job's last line; --values=FILE reads a result file
    #[arg(long, value_name = "FILE", requires = "csv", num_args = 0..=1, require_equals = true, default_missing_value = "")]
    values: Option<String>,
    /// Write the files of --output to this folder; of a job without files, its output
    #[arg(long, value_name = "DIR", conflicts_with_all = ["stderr", "attempt"])]
    files: Option<PathBuf>,
    /// With --files: a folder for each job, named by its place in the batch
    #[arg(long, requires = "files")]
    by_job: bool,
    /// With --files: replace different files that the folder had before
    #[arg(long, requires = "files")]
    overwrite: bool,
}

fn separator(text: &str) -> Result<char, String> {
    match text {
        "tab" | "\\t" | "\t" => Ok('\t'),
        _ => text.parse().ok().filter(|c| ",;|".contains(*c)).ok_or("must be , or ; or | or tab".to_string()),
    }
}

impl ResultFlags {
    /// Returns true if another form than the plain output is wanted.
    pub(crate) fn are_given(&self) -> bool {
        self.csv || self.files.is_some()
    }
}

/// Prints or writes the results. With `follow`, waits for jobs that have not ended.
pub(crate) async fn run(client: &Client, flags: &ResultFlags, jobs: &SomeJobs, follow: bool) -> Outcome {
    if flags.csv && client.json {
        return Err(Failure::usage("--csv and --json are two forms of the output: choose one"));
    }
    let mut items = selected(client, &jobs.without_names(client).await?, follow).await?;
    (items.output, items.follow) = (ItemOutput::Whole, follow);
    items.values = flags.values.as_deref().map(ValueSource::named);
    match &flags.files {
        Some(folder) => folder::write(client, items, folder, flags).await,
        None => table::print(client, items, flags.separator.unwrap_or(',')).await,
    }
}

/// The selected items. A batch stands for all its items.
async fn selected<'a>(client: &'a Client, jobs: &SomeJobs, follow: bool) -> Result<Items<'a>, Failure> {
    if jobs.are_named() {
        return Items::named(client, jobs, follow).await;
    }
    let filters = jobs.filters.with_batch_id(client).await?;
    if follow {
        filters.wait_for_items(client).await?;
    }
    if let Some(items) = Items::in_batch(client, &filters).await? {
        return Ok(items);
    }
    let runs = newest_runs(client, &filters).await?;
    filters.check_chunks(client, &runs).await?;
    Ok(Items::of_runs(client, runs))
}
