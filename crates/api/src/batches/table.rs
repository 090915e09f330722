//! `GET /batches/{id}/table`: the items of a batch with parameters and values, sorted by one column.

mod plot;
mod scan;

use api_types::{
    BatchStep, BatchTable, CellOrder, MissingValues, PARAMETER_PREFIX, TABLE_COLUMNS, TableRow, VALUE_PREFIX,
    ValueSource, ValuesOfRow,
};
use http_service::Problem;
use node::NodeView;
use node_services::batch_items::Items;
use tokio::time::Instant;

use super::items::reader::{ItemQuery, ItemReader};
use super::summary;
use crate::context::ApiContext;
use crate::context::state::{ScanKey, ScannedRow};
use crate::files::pictures;
use crate::http::call::Call;
use crate::http::response::{self, Reply, with_age};
use crate::limits::SUMMARY_STEPS;

/// An item, with the place that its job has in the batch now.
#[derive(Clone, Copy)]
struct Row<'a> {
    position: u32,
    scanned: &'a ScannedRow,
}

impl<'a> Row<'a> {
    /// The text in a column. Empty if the item has none.
    fn text(self, column: &str) -> &'a str {
        self.scanned.cells.iter().find(|cell| cell.name == column).map_or("", |cell| &cell.text)
    }

    fn texts(self, columns: &[String]) -> Vec<String> {
        columns.iter().map(|column| self.text(column).to_string()).collect()
    }
}

pub(crate) async fn get(context: ApiContext, call: Call) -> Reply {
    let skip = call.number("skip")?.unwrap_or(0) as usize;
    let states = crate::jobs::read_filter(&call)?.states;
    let source = ValueSource::named(call.get("values").unwrap_or_default());
    let (view, record) = super::find_or_stale(&context, &call).await?;
    let items = Items::read(&context, &view, &record).await?;
    let listed = summary::listed(&items, &record, call.get("step"))?;
    let query = ItemQuery::table(source.clone());
    let reader =
        ItemReader::of_jobs(context.clone(), view.clone(), &record, items.all.clone(), query).await?;
    let key = ScanKey { batch: record.id, step: call.get("step").map(String::from), source };
    let mut table = BatchTable::default();
    let scan = scan::update(&context, key, reader, &listed, &mut table.omissions).await?;
    let mut rows = Vec::new();
    for job in listed.iter().filter_map(|(job, _)| scan.jobs.get(&job.id)) {
        rows.extend(job.rows.iter().map(|scanned| Row { position: job.position, scanned }));
    }
    add_columns(&mut table, &rows);
    let last = record.final_job.and_then(|last| items.position(last.job));
    table.omissions.extend(missing_values(&rows, &scan.key.source, last));
    rows.retain(|row| states.is_empty() || states.iter().any(|state| state.name() == row.text("state")));
    let sort = call.get("sort").unwrap_or_default();
    sort_rows(&mut rows, sort);
    table.total = rows.len() as u32;
    let y = call.get("y").unwrap_or(sort.trim_start_matches('-'));
    table.plot = plot::of(&table, &rows, call.get("x").unwrap_or_default(), y);
    let deadline = Instant::now() + pictures::SEARCH_TIME;
    for row in rows.into_iter().skip(skip).take(SUMMARY_STEPS) {
        let Some(step) = step(&context, &view, &items, row, deadline).await? else { continue };
        table.rows.push(TableRow {
            step,
            call: Some(row.text("call").to_string()).filter(|call| !call.is_empty()),
            parameters: row.texts(&table.parameters),
            values: row.texts(&table.values),
        });
    }
    let steps = table.rows.iter_mut().map(|row| &mut row.step);
    crate::jobs::usage::add_to_steps(&context, &view, steps.collect(), &mut []).await;
    Ok(with_age(response::json(&table), Some(view.leaderless_ms).filter(|age_ms| *age_ms > 0)))
}

/// Sorts by `COLUMN`, or downwards by `-COLUMN`. Equal rows keep their order.
fn sort_rows(rows: &mut Vec<Row<'_>>, by: &str) {
    let column = by.trim_start_matches('-');
    let is_descending = column != by;
    let mut keyed: Vec<_> = rows.drain(..).map(|row| (CellOrder::of(row.text(column)), row)).collect();
    keyed.sort_by(|(a, _), (b, _)| a.compare(b, is_descending));
    rows.extend(keyed.into_iter().map(|(_, row)| row));
}

/// Adds the columns in the order in which they first appear.
fn add_columns(table: &mut BatchTable, rows: &[Row<'_>]) {
    let mut is_cut = false;
    for cell in rows.iter().flat_map(|row| &row.scanned.cells) {
        let columns = match &cell.name {
            name if name.starts_with(PARAMETER_PREFIX) => &mut table.parameters,
            name if name.starts_with("value") => &mut table.values,
            _ => continue,
        };
        if !columns.contains(&cell.name) {
            is_cut |= columns.len() == TABLE_COLUMNS;
            columns.push(cell.name.clone());
            columns.truncate(TABLE_COLUMNS);
        }
    }
    if is_cut {
        table
            .omissions
            .push(format!("only the first {TABLE_COLUMNS} values and parameters are shown; the CSV has all"));
    }
}

/// Says which values are missing. `last` is the place of the final job.
fn missing_values(rows: &[Row<'_>], source: &ValueSource, last: Option<u32>) -> Option<String> {
    let mut missing = MissingValues::default();
    for row in rows.iter().filter(|row| row.text("state") == "succeeded" && Some(row.position) != last) {
        let values = ValuesOfRow {
            step: row.text("step"),
            has_members: row.scanned.cells.iter().any(|cell| cell.name.starts_with(VALUE_PREFIX)),
            problem: Some(row.text("problem")).filter(|problem| !problem.is_empty()),
        };
        missing.add(&values, source, || format!("number {}", row.text("number")));
    }
    missing.text()
}

/// A job is read again, for its progress and its pictures.
async fn step(
    context: &ApiContext,
    view: &NodeView,
    items: &Items,
    row: Row<'_>,
    deadline: Instant,
) -> Result<Option<BatchStep>, Problem> {
    match &row.scanned.step_json {
        Some(json) => Ok(serde_json::from_str(json).ok()),
        None => summary::step(context, view, items, row.position, Some(deadline)).await,
    }
}
