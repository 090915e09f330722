//! `output --csv`: a row for each job, with its parameters and its result.

use api_types::{CELL_CHARS, ResultTable};
use futures_util::{StreamExt as _, stream};
use protocol::WarningCode;
use text::counted;

use super::{CONCURRENCY, Run, whole};
use crate::client::Client;
use crate::exit::{Exit, Failure, Outcome};
use crate::output;
use crate::warnings;

/// Prints the table.
pub(super) async fn print(client: &Client, runs: Vec<Run>, separator: char, follow: bool) -> Outcome {
    let mut table = ResultTable::new(separator);
    for run in &runs {
        table.add_columns(&run.job);
    }
    output::line(&table.header())?;
    let with_output =
        async |Run { job, .. }| match job.result.as_ref().is_some_and(|result| result.text().is_some()) {
            true => Ok(job),
            false => whole(client, job, follow).await,
        };
    let mut jobs = stream::iter(runs).map(with_output).buffered(CONCURRENCY);
    let (mut open, mut cut) = (0, 0);
    let mut failed = 0;
    let mut counts = api_types::WarningCounts::default();
    while let Some(job) = jobs.next().await.transpose()? {
        let bytes = job.output().map_err(|cause| Failure::error(format!("reading the output: {cause}")))?;
        let (row, is_cut) = table.row(&job, &bytes);
        output::line(&row)?;
        open += usize::from(!job.has_ended());
        failed += u64::from(job.has_ended() && !job.has_succeeded());
        counts.add(job.warnings);
        cut += usize::from(is_cut);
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
