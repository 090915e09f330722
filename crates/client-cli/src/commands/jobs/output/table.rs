//! `output --csv`: a row for each job, with its parameters and its result.

use std::pin::pin;

use api_types::{CELL_CHARS, Item, ItemOutput, ResultTable};
use futures_util::TryStreamExt as _;
use protocol::WarningCode;
use text::counted;

use super::values::{self, PendingRows};
use crate::requests::client::Client;
use crate::results::items::Items;
use crate::results::{CONCURRENCY, no_match, whole};
use crate::terminal::exit::{Exit, Failure, Outcome};
use crate::terminal::{output, warnings};

/// Prints the table.
pub(super) async fn print(client: &Client, items: Items<'_>, separator: char) -> Outcome {
    let (mut table, follow) = (columns(items.clone(), separator).await?, items.follow);
    let source = items.values.clone();
    let mut pending = source.clone().map(PendingRows::new).transpose()?;
    if pending.is_none() {
        output::line(&table.header())?;
    }
    let with_output = async |mut item: Item| {
        let has_text = item.job.result.as_ref().is_some_and(|result| result.text().is_some());
        let unread = source.as_ref().filter(|_| item.values.is_none());
        if !item.in_chunk && (!has_text || unread.is_some()) {
            item.job = whole(client, item.job, follow).await?;
        }
        if let Some(source) = unread {
            item.values = Some(values::read(client, source, &item).await?);
        }
        Ok(item)
    };
    let mut jobs = pin!(items.into_stream().map_ok(with_output).try_buffered(CONCURRENCY));
    let (mut open, mut cut) = (0, 0);
    let mut failed = 0;
    let mut counts = api_types::WarningCounts::default();
    while let Some(item) = jobs.try_next().await? {
        let job = &item.job;
        let printed =
            item.table_output().map_err(|cause| Failure::error(format!("reading the output: {cause}")))?;
        let (row, is_cut) = table.row(job, &printed);
        match &mut pending {
            Some(pending) => pending.add(&mut table, &item, &row)?,
            None => output::line(&row)?,
        }
        open += usize::from(!job.has_ended());
        failed += u64::from(job.has_ended() && !job.has_succeeded());
        counts.add(item.job.warnings);
        cut += usize::from(is_cut);
    }
    if let Some(pending) = pending {
        pending.print(&table)?;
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

/// Reads the items once without their output.
async fn columns(mut items: Items<'_>, separator: char) -> Result<ResultTable, Failure> {
    items.output = ItemOutput::None;
    items.values = None;
    // Whether an item of a chunk matches such a filter is known at its end.
    items.follow &= !items.filter.states.is_empty() || !items.filter.reasons.is_empty();
    if items.look_ahead(1).await? == 0 {
        return Err(no_match());
    }
    let mut table = ResultTable::new(separator);
    while let Some(item) = items.next().await? {
        table.add_columns(&item.job);
    }
    Ok(table)
}
