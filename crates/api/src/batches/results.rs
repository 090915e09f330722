//! `GET /batches/{id}/results.csv`: a row for each job, made while it is sent.

use std::io;
use std::sync::Arc;

use api_types::ResultTable;
use axum::body::Body;
use axum::http::header;
use axum::response::IntoResponse as _;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http_service::{Problem, ProblemKind};
use node::NodeView;
use node::json::{self, JobDetail};
use node_services::batch_items::Items;
use node_services::problem;
use protocol::JobId;

use crate::context::ApiContext;
use crate::http::call::Call;
use crate::http::response::Reply;

/// Most different labels in a table. Each is a column.
const PARAMETERS: usize = 1_000;

pub(crate) async fn table(context: ApiContext, call: Call) -> Reply {
    let id = call.id()?;
    let (view, record) = super::find(&context, id).await?;
    let items = Items::read(&context, &view, &record).await?.all;
    let mut table = ResultTable::new(',');
    for item in &items {
        if table.add_columns(&read(&context, &view, item.id).await?.0) > PARAMETERS {
            let detail =
                format!("the jobs have more than {PARAMETERS} different labels; use understudy output --csv");
            return Err(Problem::new(ProblemKind::TooLarge, detail));
        }
    }
    let first = stream::iter([io::Result::Ok(table.header() + "\n")]);
    let shared = Arc::new((context.node.handle.routing.keep_ledger(), context, view, table));
    let rows = stream::iter(items).then(move |item| {
        let shared = Arc::clone(&shared);
        async move {
            let (_, context, view, table) = &*shared;
            // An error closes the connection, so that the client does not take the part for the whole.
            let (job, output) =
                read(context, view, item.id).await.map_err(|_| io::Error::other("a job is gone"))?;
            Ok(table.row(&job, &output).0 + "\n")
        }
    });
    let headers = [
        (header::CONTENT_TYPE, "text/csv; charset=utf-8".to_string()),
        (header::CONTENT_DISPOSITION, format!("attachment; filename=\"{id}.csv\"")),
    ];
    Ok((headers, Body::from_stream(first.chain(rows))).into_response())
}

/// A job and its output.
async fn read(context: &ApiContext, view: &NodeView, id: JobId) -> Result<(api_types::Job, Bytes), Problem> {
    // Jobs of the ledger come without a wait, which would keep other requests from this thread.
    tokio::task::coop::consume_budget().await;
    let job = context.job(view, id).await?.ok_or_else(|| problem::unknown_job(&view.ledger, id))?;
    let output = job.result.as_ref().map(|result| result.output.clone()).unwrap_or_default();
    Ok((json::job(&job, &view.ledger, JobDetail::Event), output))
}
