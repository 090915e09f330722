//! `output --csv`: a row for each job, with its parameters and its result.

use api_types::{CELL_CHARS, Job, ResultTable};
use futures_util::{StreamExt as _, stream};
use protocol::WarningCode;
use text::counted;

use super::{CONCURRENCY, Run, items, whole};
use crate::client::Client;
use crate::exit::{Exit, Failure, Outcome};
use crate::jobs::chunks::{self, ItemFilter};
use crate::output;
use crate::warnings;

/// Prints the table.
pub(super) async fn print(
    client: &Client,
    runs: Vec<Run>,
    filter: &ItemFilter,
    separator: char,
    follow: bool,
) -> Outcome {
    let table = columns(client, &runs, separator).await?;
    output::line(&table.header())?;
    let with_output = async |run: Run| {
        let has_text = run.job.result.as_ref().is_some_and(|result| result.text().is_some());
        let job = if has_text { run.job } else { whole(client, run.job, follow).await? };
        Ok::<_, Failure>(Run { job, ..run })
    };
    let mut runs = stream::iter(runs).map(with_output).buffered(CONCURRENCY);
    let (mut open, mut cut) = (0, 0);
    let mut failed = 0;
    let mut counts = api_types::WarningCounts::default();
    while let Some(run) = runs.next().await.transpose()? {
        for Row { job, printed } in rows(client, run, filter, follow).await? {
            let (row, is_cut) = table.row(&job, &printed);
            output::line(&row)?;
            open += usize::from(!job.has_ended());
            failed += u64::from(job.has_ended() && !job.has_succeeded());
            counts.add(job.warnings);
            cut += usize::from(is_cut);
        }
    }
    if cut > 0 {
        warnings::warn(
            WarningCode::ResultMissing,
            format!(
                "of {} the table has only the last {CELL_CHARS} characters; understudy output ID prints more",
                counted(cut as u64, "output")
            ),
        );
    }
    if open > 0 {
        warnings::warn(
            WarningCode::ResultMissing,
            format!("no result yet of {}; --follow waits", counted(open as u64, "job")),
        );
    }
    if failed > 0 {
        let text = format!(
            "the table has rows of {} that did not succeed; --state succeeded leaves them out",
            counted(failed, "job")
        );
        warnings::warn(WarningCode::FailedResults, text);
    }
    warnings::print(&counts.finish());
    Ok(Exit::Ok)
}

async fn columns(client: &Client, runs: &[Run], separator: char) -> Result<ResultTable, Failure> {
    let mut table = ResultTable::new(separator);
    for run in runs {
        if !chunks::is_chunk(&run.job) {
            table.add_columns(&run.job);
            continue;
        }
        for chunk in run.earlier.iter().rev().chain([&run.job]) {
            for item in chunks::planned(client, chunk).await? {
                table.add_columns(&item);
            }
        }
    }
    Ok(table)
}

/// A job or an item, with its output.
struct Row {
    job: Job,
    printed: Vec<u8>,
}

/// The row of a job, or those of the items of a chunk.
async fn rows(client: &Client, run: Run, filter: &ItemFilter, follow: bool) -> Result<Vec<Row>, Failure> {
    if !chunks::is_chunk(&run.job) {
        let printed =
            run.job.output().map_err(|cause| Failure::error(format!("reading the output: {cause}")))?;
        return Ok(vec![Row { job: run.job, printed }]);
    }
    let runs = items::read(client, run, filter, follow).await?;
    let mut items: Vec<_> = runs.into_iter().flat_map(|run| run.items).collect();
    items.sort_by_key(|item| item.number);
    Ok(items.into_iter().map(|item| Row { job: item.job, printed: item.record.stdout }).collect())
}
