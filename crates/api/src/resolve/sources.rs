//! Lists the result files of a job, a batch or a step. All of it blocks. Errors are those of [`file_store::listing`].

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::Arc;

use file_store::listing::{Listing, invalid};
use file_store::{FileStore, PlaceError};
use http_service::Problem;
use node::NodeView;
use protocol::{Job, JobId, JobState, StoredFile};
use tokio::runtime::Handle;

use crate::batches::items::Items;
use crate::context::ApiContext;
use crate::files::results::{StoredReader, check_result};
use crate::http::problem;

/// A job or batch, or a run with the position of a step.
pub(super) type Source = (JobId, Option<usize>);

/// The sources that were read: their files, or a lasting error.
pub(super) type Listings = BTreeMap<Source, Result<Arc<Listing>, String>>;

pub(super) struct Sources {
    pub(super) context: ApiContext,
    pub(super) view: NodeView,
    pub(super) store: FileStore,
    pub(super) runtime: Handle,
    pub(super) listings: Listings,
}

/// Takes a lasting error out of those after which the work is tried again.
pub(super) fn lasting<T>(result: io::Result<T>) -> io::Result<Result<T, String>> {
    match result {
        Err(error) if error.kind() == ErrorKind::InvalidInput => Ok(Err(error.to_string())),
        result => result.map(Ok),
    }
}

impl Sources {
    /// Calls `read` with the files of a source, and names the source in errors. `entries` grows by what is newly listed.
    pub(super) fn with<T>(
        &mut self,
        source: Source,
        entries: &mut usize,
        read: impl FnOnce(&Listing) -> io::Result<T>,
    ) -> io::Result<T> {
        if !self.listings.contains_key(&source) {
            let listing = lasting(self.list(source))?;
            *entries += listing.as_ref().map_or(0, Listing::entries);
            self.listings.insert(source, listing.map(Arc::new));
        }
        let result = self.listings[&source].clone().map_err(invalid).and_then(|listing| read(&listing));
        result.map_err(|error| {
            io::Error::new(error.kind(), format!("inputs from {}: {error}", self.name(source)))
        })
    }

    pub(super) fn name(&self, (id, step): Source) -> String {
        match (self.view.ledger.batch(id), step) {
            (Some(run), Some(position)) if position < run.steps.len() => {
                format!("step {}", run.steps[position].name)
            }
            (None, None) => format!("job {id}"),
            _ => format!("batch {id}"),
        }
    }

    pub(super) fn job(&self, id: JobId) -> io::Result<Arc<Job>> {
        let job = self.runtime.block_on(self.context.job(&self.view, id)).map_err(passing)?;
        job.ok_or_else(|| invalid("it was deleted, and its results with it".into()))
    }

    fn list(&self, source: Source) -> io::Result<Listing> {
        let mut listing = Listing::default();
        for id in self.jobs(source)? {
            let job = self.job(id)?;
            check_result(&self.view, &job).map_err(|problem| invalid(problem.detail().to_string()))?;
            job.result
                .iter()
                .try_for_each(|result| listing.add_result(id, result, |file| self.open(file)))?;
        }
        Ok(listing)
    }

    /// Of a batch or step, the jobs that have succeeded.
    fn jobs(&self, (id, step): Source) -> io::Result<Vec<JobId>> {
        let Some(record) = self.view.ledger.batch(id) else { return Ok(vec![id]) };
        let wanted = match step.and_then(|position| record.steps.get(position)) {
            Some(step) if step.counts.end() == Some(JobState::Succeeded) => step.counts.succeeded,
            Some(_) => return Err(invalid("it has not succeeded".into())),
            None => {
                record.counts.succeeded
                    + u32::from(record.final_job.is_some_and(|last| last.end == Some(JobState::Succeeded)))
            }
        };
        let is_complete = self.context.node.handle.history.now().is_some_and(|history| history.is_complete());
        let items = self.runtime.block_on(Items::read(&self.context, &self.view, record)).map_err(passing)?;
        let fitting = items
            .all
            .iter()
            .filter(|item| item.state == JobState::Succeeded && (step.is_none() || item.step == step));
        let jobs: Vec<JobId> = fitting.map(|item| item.id).collect();
        // A part of the files would give a wrong result that looks right.
        match (wanted as usize).saturating_sub(jobs.len()) {
            0 => Ok(jobs),
            missing if is_complete => Err(invalid(format!(
                "{missing} of its {wanted} jobs were deleted, and their results with them"
            ))),
            _ => Err(passing(problem::incomplete())),
        }
    }

    fn open(&self, file: &StoredFile) -> io::Result<StoredReader> {
        StoredReader::open(&self.runtime, &self.store, file).map_err(|error| {
            match error.get_ref().and_then(|cause| cause.downcast_ref()) {
                Some(PlaceError::Missing { may_exist: false, .. }) => {
                    invalid(format!("no node has its result {:?} any more", file.name))
                }
                _ => error,
            }
        })
    }
}

fn passing(problem: Problem) -> io::Error {
    io::Error::other(problem.detail().to_string())
}
