//! `GET /batches/{id}/items`: the items of a batch in pages, in the order of the list.

mod overflow;
pub(crate) mod reader;

use api_types::{ITEMS_DEFAULT, Item, ItemFilter, ItemOutput, ItemPage, ValueSource};
use http_service::Problem;
use tokio::time::Instant;

use self::reader::{Cursor, ItemQuery, ItemReader, Step};
use crate::context::ApiContext;
use crate::http::call::Call;
use crate::http::response::{self, Reply, with_age};
use crate::limits::{ITEM_PAGE_BYTES, ITEM_SEARCH_TIME};

/// About what an item takes in an answer beside its output.
const ITEM_BYTES: usize = 1 << 10;

pub(crate) async fn list(context: ApiContext, call: Call) -> Reply {
    let query = read_query(&call)?;
    let limit = call.number("limit")?.unwrap_or(ITEMS_DEFAULT) as usize;
    let skip = call.number("skip")?.unwrap_or(0);
    let after: Option<Cursor> = call.get("after").map(str::parse).transpose()?;
    let wait_until = call.wait()?.map(|wait| Instant::now() + wait);
    let (view, record) = super::find_or_stale(&context, &call).await?;
    let age_ms = view.leaderless_ms;
    let mut reader = ItemReader::open(context, view, &record, query).await?;
    let mut page = ItemPage { missing: reader.missing(), ..ItemPage::default() };
    match after {
        Some(cursor) => reader.seek(cursor)?,
        None => page.counts = reader.counts().await?,
    }
    reader.skip(skip).await?;
    let (mut bytes, deadline) = (0, Instant::now() + ITEM_SEARCH_TIME);
    while page.items.len() < limit && bytes < ITEM_PAGE_BYTES {
        // What is found goes out before the wait.
        let until = wait_until.map(|until| if page.items.is_empty() { until } else { Instant::now() });
        if let Some(until) = until
            && !reader.wait_for_chunk(until).await?
        {
            break;
        }
        match reader.step().await? {
            Step::Item(item) => {
                bytes += size(&item);
                // The file with the values may have come from another node.
                let is_late = item.values.is_some() && Instant::now() >= deadline;
                page.items.push(*item);
                if is_late {
                    break;
                }
            }
            Step::Skipped if Instant::now() < deadline => {}
            Step::Skipped | Step::End => break,
        }
    }
    page.next = reader.cursor().map(|cursor| cursor.to_string());
    Ok(with_age(response::json(&page), Some(age_ms).filter(|age_ms| *age_ms > 0)))
}

fn read_query(call: &Call) -> Result<ItemQuery, Problem> {
    let jobs = crate::jobs::read_filter(call)?;
    let filter = ItemFilter {
        states: jobs.states.iter().map(|state| state.name().to_string()).collect(),
        reasons: jobs.reasons.iter().map(|reason| reason.name().to_string()).collect(),
        labels: jobs.labels,
        only_problems: call.flag("problems")?,
    };
    let word = call.get("output").unwrap_or(ItemOutput::Short.name());
    let output = ItemOutput::ALL.into_iter().find(|output| output.name() == word);
    let output = output.ok_or_else(|| Problem::invalid("output", "must be none, short or whole"))?;
    let values = call.get("values").map(ValueSource::named);
    Ok(ItemQuery {
        filter,
        output,
        values,
        is_stale: call.flag("stale")?,
        keeps_chunks: false,
        is_download: false,
    })
}

fn size(item: &Item) -> usize {
    let result = item.job.result.as_ref();
    let base64 = result.and_then(|result| result.output_base64.as_ref()?.as_deref());
    let texts = [
        result.and_then(|result| result.text()),
        base64,
        item.stderr.as_deref(),
        item.stderr_base64.as_deref(),
    ];
    let labels: usize = item.job.labels.values().map(String::len).sum();
    let files = result.and_then(|result| result.files.as_ref()).map_or(0, Vec::len);
    let cells = item.values.iter().flat_map(|values| &values.members);
    let values: usize = cells.map(|cell| size_of_val(cell) + cell.name.len() + cell.text.len()).sum();
    ITEM_BYTES * (1 + files) + labels + values + texts.into_iter().flatten().map(str::len).sum::<usize>()
}
