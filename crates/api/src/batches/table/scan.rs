//! Reads the cells of all items of a batch. They are kept, so that a live page reads only jobs that have changed.

use std::collections::BTreeMap;
use std::sync::Arc;

use api_types::{BatchStep, Cell, ITEM_LABEL, Item, PARAMETER_PREFIX, TABLE_ITEMS, VALUE_PREFIX, cells_of};
use http_service::Problem;
use node_services::batch_items;
use text::parse_time;
use tokio::time::Instant;

use crate::batches::items::reader::ItemReader;
use crate::context::ApiContext;
use crate::context::state::{Scan, ScanKey, ScannedJob, ScannedRow};
use crate::limits::{TABLE_SCAN_TIME, TABLE_SCANS, TABLE_SCANS_BYTES};

/// Reads these jobs, as far as the limits allow. The next request continues where the time has run out.
pub(super) async fn update(
    context: &ApiContext,
    key: ScanKey,
    mut reader: ItemReader,
    listed: &[(&batch_items::Item, u32)],
    omissions: &mut Vec<String>,
) -> Result<Arc<Scan>, Problem> {
    let earlier = context.state.table_scans.lock().iter().find(|scan| scan.key == key).cloned();
    let deadline = Instant::now() + TABLE_SCAN_TIME;
    let mut scan = Scan { key, jobs: BTreeMap::new(), bytes: 0 };
    let mut rows = 0;
    for &(job, position) in listed {
        let only = || format!("only the first {} are sorted and plotted", text::counted(rows as u64, "row"));
        if rows > TABLE_ITEMS || scan.bytes > TABLE_SCANS_BYTES {
            omissions.push(format!("{}; the CSV has all", only()));
            break;
        }
        let known = earlier.as_ref().and_then(|earlier| earlier.jobs.get(&job.id));
        let scanned = match known {
            Some(known) if known.state == Some(job.state) && known.position == position => Arc::clone(known),
            // A job that is begun is finished, so that each request gets further.
            _ if Instant::now() < deadline => Arc::new(read(&mut reader, job, position).await?),
            _ => {
                omissions.push(format!("{} so far; reload to read more", only()));
                break;
            }
        };
        rows += scanned.rows.len();
        scan.bytes += scanned.bytes;
        scan.jobs.insert(job.id, scanned);
    }
    let scan = Arc::new(scan);
    let mut scans = context.state.table_scans.lock();
    scans.retain(|other| other.key != scan.key);
    scans.push_front(Arc::clone(&scan));
    scans.truncate(TABLE_SCANS);
    while scans.len() > 1 && scans.iter().map(|scan| scan.bytes).sum::<usize>() > TABLE_SCANS_BYTES {
        scans.pop_back();
    }
    Ok(scan)
}

async fn read(
    reader: &mut ItemReader,
    job: &batch_items::Item,
    position: u32,
) -> Result<ScannedJob, Problem> {
    let mut scanned = ScannedJob { state: Some(job.state), position, rows: Vec::new(), bytes: 0 };
    reader.go_to(position as usize);
    while let Some(item) = reader.next_in(position as usize).await? {
        if item.job.is_stopping() {
            scanned.state = None;
        }
        let row = row(item);
        let cell_bytes = |cell: &Cell| size_of::<Cell>() + cell.name.len() + cell.text.len();
        scanned.bytes += row.cells.iter().map(cell_bytes).sum::<usize>();
        scanned.bytes += row.step_json.as_deref().map_or(0, str::len);
        scanned.rows.push(row);
    }
    Ok(scanned)
}

fn row(item: Item) -> ScannedRow {
    let Item { number, in_chunk, job, last_line, values, .. } = item;
    let values = values.unwrap_or_default();
    let mut cells = Vec::new();
    let mut add =
        |name: &str, text: Option<String>| cells.extend(text.map(|text| Cell { name: name.into(), text }));
    let parameters = cells_of(&job.labels);
    add("item", job.labels.get(ITEM_LABEL).filter(|_| parameters.is_none()).cloned());
    let arguments = values.arguments.into_iter().map(|cell| (cell.name, cell.text));
    for (name, text) in parameters.into_iter().flatten().chain(arguments) {
        add(&format!("{PARAMETER_PREFIX}{name}"), Some(text));
    }
    add("value", values.returned.filter(|value| values.members.is_empty() && value != "None"));
    for cell in values.members {
        add(&format!("{VALUE_PREFIX}{}", cell.name), Some(cell.text));
    }
    add("call", values.call);
    add("problem", values.problem);
    add("step", job.step().cloned());
    add("number", Some(number.to_string()));
    add("state", Some(job.state.clone()));
    if job.has_succeeded() {
        let of_output = || api_types::last_line(&job.output().unwrap_or_default());
        add("last_line", Some(last_line.clone().unwrap_or_else(of_output)));
    }
    if job.has_ended() {
        add("seconds", seconds(&job));
        add(
            "memory",
            job.attempts.last().and_then(|last| last.memory_peak_bytes).map(|bytes| bytes.to_string()),
        );
    }
    let step = BatchStep { position: number.saturating_sub(1), job, last_line, ..BatchStep::default() };
    let step_json = if in_chunk { serde_json::to_string(&step).ok() } else { None };
    ScannedRow { cells: cells.into(), step_json: step_json.map(Into::into) }
}

fn seconds(job: &api_types::Job) -> Option<String> {
    let ms = parse_time(job.finished_at.as_ref()?)?.saturating_sub(parse_time(job.started_at.as_ref()?)?);
    Some(format!("{}.{:03}", ms / 1_000, ms % 1_000))
}
