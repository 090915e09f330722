//! `output`: the results of jobs, in the order of their submission.

mod folder;
mod plain;
mod shared_file;
mod table;
mod values;

use std::path::PathBuf;

use api_types::{ItemOutput, ValueSource};
use clap::Args;

use crate::requests::client::Client;
use crate::results::items::Items;
use crate::selection::{Purpose, SelectionFlags};
use crate::terminal::exit::{Exit, Failure, Outcome};
use crate::terminal::output::{quoted, safe};

/// Jobs whose output is wanted.
#[derive(Debug, Args)]
pub struct OutputFlags {
    /// Print new output until the job has ended
    #[arg(short, long)]
    follow: bool,
    /// Print only the last N lines, and with --follow what comes after them
    #[arg(long, value_name = "N", conflicts_with_all = ["csv", "files"])]
    tail: Option<usize>,
    /// Print standard error instead of standard output
    #[arg(long)]
    stderr: bool,
    /// Number of the attempt whose output to print [default: the last]
    #[arg(long, value_name = "N")]
    attempt: Option<u32>,
    #[command(flatten, next_help_heading = "Results of a job or a batch")]
    results: ResultFlags,
    #[command(flatten, next_help_heading = None::<&str>)]
    jobs: SelectionFlags,
}

/// In which form results are wanted.
#[derive(Debug, Args)]
struct ResultFlags {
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

/// The line to add to a refusal if a word follows `--values`. That word is taken for a job, because the file is optional.
pub fn values_hint(typed: &[String]) -> Option<String> {
    let pair = typed.windows(2).find(|pair| pair[0] == "--values" && !pair[1].starts_with('-'))?;
    let flag = quoted(&format!("--values={}", pair[1]));
    Some(format!("\n  to read the values from a file, write it without a blank: {}", safe(&flag)))
}

/// Prints or writes the results.
pub(crate) async fn run(client: &Client, flags: OutputFlags) -> Outcome {
    let OutputFlags { follow, tail, stderr, attempt, results: flags, jobs } = flags;
    if !flags.csv && flags.files.is_none() {
        let streams = plain::Streams { is_stderr: stderr, follows: follow, attempt, tail };
        return plain::print(client, &jobs.resolve(client, Purpose::Print).await?, streams).await;
    }
    if flags.csv && client.json {
        return Err(Failure::usage("--csv and --json are two forms of the output: choose one"));
    }
    let selection = jobs.resolve(client, Purpose::Read).await.map_err(|mut failure| {
        let typed: Vec<String> =
            std::env::args_os().map(|word| word.to_string_lossy().into_owned()).collect();
        if matches!(failure.exit, Exit::Error | Exit::Usage) {
            failure.message += &values_hint(&typed).unwrap_or_default();
        }
        failure
    })?;
    let mut items = Items::of(client, &selection, follow).await?;
    (items.output, items.follow) = (ItemOutput::Whole, follow);
    items.values = flags.values.as_deref().map(ValueSource::named);
    match &flags.files {
        Some(folder) => folder::write(client, items, folder, &flags).await,
        None => table::print(client, items, flags.separator.unwrap_or(',')).await,
    }
}
