//! `GET /batches/{id}/results.csv`: a row for each job or item, made while it is sent.

use std::io;

use api_types::{ItemOutput, ResultTable, ValueSource};
use axum::body::Body;
use axum::http::header;
use axum::response::IntoResponse as _;
use futures_util::{StreamExt as _, stream};
use http_service::{Problem, ProblemKind};

use super::items::reader::{ItemQuery, ItemReader};
use crate::context::ApiContext;
use crate::http::call::Call;
use crate::http::response::Reply;

/// Most different labels in a table. Each is a column.
const PARAMETERS: usize = 1_000;

pub(crate) async fn table(context: ApiContext, call: Call) -> Reply {
    let id = call.id()?;
    let values = call.get("values").map(ValueSource::named);
    let keeps_chunks = !call.flag("items")? && values.is_none();
    let query = ItemQuery { values, keeps_chunks, ..ItemQuery::download(ItemOutput::None) };
    let (view, record) = super::find(&context, id).await?;
    let ledger = context.node.handle.routing.keep_ledger();
    let mut reader = ItemReader::open(context, view, &record, query).await?;
    let mut table = ResultTable::new(',');
    while let Some(item) = reader.next().await? {
        if table.add_columns(&item.job) > PARAMETERS {
            let detail =
                format!("the jobs have more than {PARAMETERS} different labels; use understudy output --csv");
            return Err(Problem::new(ProblemKind::TooLarge, detail));
        }
        let added = table.add_values(&item.values.unwrap_or_default());
        added.map_err(|detail| Problem::new(ProblemKind::TooLarge, detail))?;
    }
    let of_history = reader.headers();
    reader.rewind(ItemOutput::Whole);
    let first = stream::iter([io::Result::Ok(table.header() + "\n")]);
    let rows = stream::try_unfold((reader, table, ledger), |(mut reader, table, ledger)| async move {
        // An error closes the connection, so that the client does not take the part for the whole.
        let next = reader.next().await.map_err(|_| io::Error::other("a result is gone"))?;
        let Some(item) = next else { return Ok(None) };
        let row = table.row(&item.job, &item.table_output().map_err(io::Error::other)?).0;
        let row = row + &table.value_cells(&item.values.unwrap_or_default()) + "\n";
        Ok(Some((row, (reader, table, ledger))))
    });
    let headers = [
        (header::CONTENT_TYPE, "text/csv; charset=utf-8".to_string()),
        (header::CONTENT_DISPOSITION, format!("attachment; filename=\"{id}.csv\"")),
    ];
    Ok((headers, of_history, Body::from_stream(first.chain(rows))).into_response())
}
