//! Reads the records for which the output of a chunk had no room. Their file can have a gigabyte, so it is read in parts.

use std::io::{self, BufReader};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use chunk::{OVERFLOW, Record, record_ranges};
use futures_util::TryStreamExt as _;
use http_service::{Problem, ProblemKind};
use node::NodeView;
use node_services::problem;
use node_services::stored_files::{StoredReader, check_kept, place_problem, store};
use protocol::{JobId, StoredFile};
use tokio::runtime::Handle;

use crate::context::ApiContext;
use crate::context::state::RecordRanges;
use crate::limits::{OVERFLOW_INDEXES, OVERFLOW_READ_BYTES};

/// The file that was read last.
#[derive(Default)]
pub(super) struct OverflowReader {
    /// The job whose file it is. Empty before the first read.
    job: String,
    /// `None` if the result has the file itself, so that `part` is all of it.
    stored: Option<StoredFile>,
    ranges: Arc<RecordRanges>,
    part: Bytes,
    part_start: u64,
}

impl OverflowReader {
    pub(super) async fn record(
        &mut self,
        context: &ApiContext,
        view: &NodeView,
        job: &api_types::Job,
        number: u32,
    ) -> Result<Record, Problem> {
        if self.job != job.id {
            *self = Self::open(context, view, &job.id).await?;
        }
        let lacks = || unreadable(&job.id, &format!("it lacks the result of item {number}"));
        let range = self.ranges.get(&number).ok_or_else(lacks)?.clone();
        let is_read = range.start >= self.part_start && range.end <= self.part_start + self.part.len() as u64;
        if let Some(file) = self.stored.as_ref().filter(|_| !is_read) {
            let end = range.end.max(file.bytes.min(range.start + OVERFLOW_READ_BYTES));
            self.part = read(context, &job.id, file, range.start..end).await?;
            self.part_start = range.start;
        }
        let within = (range.start - self.part_start) as usize..(range.end - self.part_start) as usize;
        Record::parse_all(self.part.get(within).ok_or_else(lacks)?).remove(&number).ok_or_else(lacks)
    }

    async fn open(context: &ApiContext, view: &NodeView, name: &str) -> Result<Self, Problem> {
        let id: JobId = name.parse().map_err(|_| unreadable(name, "the id is invalid"))?;
        let job = context.job(view, id).await?.ok_or_else(|| problem::unknown_job(&view.ledger, id))?;
        let result = job.result.as_ref().ok_or_else(|| unreadable(name, "the job has no result"))?;
        let mut reader = Self { job: name.to_string(), ..Self::default() };
        if let Some(file) = result.stored_files.iter().find(|file| file.name == OVERFLOW) {
            check_kept(view, &job, OVERFLOW)?;
            reader.ranges = ranges_of(context, name, file).await?;
            reader.stored = Some(file.clone());
        } else {
            reader.part = result.files.get(OVERFLOW).cloned().unwrap_or_default();
            reader.ranges = Arc::new(record_ranges(&reader.part[..]).unwrap_or_default());
        }
        Ok(reader)
    }
}

/// Reads the whole file, unless an earlier request has.
async fn ranges_of(context: &ApiContext, job: &str, file: &StoredFile) -> Result<Arc<RecordRanges>, Problem> {
    let indexes = &context.state.overflow_indexes;
    if let Some((_, ranges)) = indexes.lock().iter().find(|(sum, _)| *sum == file.sum) {
        return Ok(Arc::clone(ranges));
    }
    let (store, runtime, stored) = (store(context).await?, Handle::current(), file.clone());
    store
        .find(file.sum)
        .await
        .map_err(|error| place_problem(&format!("the output of chunk {job}"), &error))?;
    // A request that is given up leaves the index for the next one.
    let state = Arc::clone(&context.state);
    let index = move || {
        let ranges = Arc::new(record_ranges(BufReader::new(StoredReader::open(&runtime, &store, &stored)?))?);
        let mut indexes = state.overflow_indexes.lock();
        indexes.push_front((stored.sum, Arc::clone(&ranges)));
        indexes.truncate(OVERFLOW_INDEXES);
        Ok(ranges)
    };
    let ranges =
        tokio::task::spawn_blocking(index).await.unwrap_or_else(|error| Err(io::Error::other(error)));
    ranges.map_err(|error| unreadable(job, &error.to_string()))
}

async fn read(
    context: &ApiContext,
    job: &str,
    file: &StoredFile,
    range: Range<u64>,
) -> Result<Bytes, Problem> {
    let store = store(context).await?;
    let found = store.find(file.sum).await;
    let found = found.map_err(|error| place_problem(&format!("the output of chunk {job}"), &error))?;
    let pieces: io::Result<Vec<Bytes>> = store.read(found, range).try_collect().await;
    Ok(pieces.map_err(|error| unreadable(job, &error.to_string()))?.concat().into())
}

fn unreadable(job: &str, cause: &str) -> Problem {
    Problem::new(ProblemKind::Internal, format!("reading {OVERFLOW} of the chunk {job}: {cause}"))
}
