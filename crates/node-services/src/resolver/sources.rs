//! Lists the result files of a job, a batch or a step. All of it blocks.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use file_store::listing::{Listing, ResolveError};
use file_store::{FileStore, PlaceError};
use http_service::Problem;
use node::NodeView;
use protocol::{Job, JobId, JobSpec, JobState, StoredFile};
use tokio::runtime::Handle;

use crate::NodeClient;
use crate::batch_items::Items;
use crate::problem;
use crate::stored_files::{StoredReader, check_result};

/// A job or batch, or a run with the position of a step.
pub(super) type Source = (JobId, Option<usize>);

/// The sources that were read: their files, or a permanent error.
pub(super) type Listings = BTreeMap<Source, Result<Arc<Listing>, String>>;

pub(super) struct Sources {
    pub(super) client: NodeClient,
    pub(super) view: NodeView,
    pub(super) store: FileStore,
    pub(super) runtime: Handle,
    pub(super) listings: Listings,
}

impl Sources {
    /// Calls `read` with the files of a source, and names the source in errors. `entries` grows by what is newly listed.
    pub(super) fn with<T>(
        &mut self,
        source: Source,
        entries: &mut usize,
        read: impl FnOnce(&Listing) -> Result<T, ResolveError>,
    ) -> Result<T, ResolveError> {
        if !self.listings.contains_key(&source) {
            let listing = match self.list(source) {
                Ok(listing) => Ok(Arc::new(listing)),
                Err(ResolveError::Permanent(why)) => Err(why),
                Err(error) => return Err(error),
            };
            *entries += listing.as_ref().map_or(0, |listing| listing.entries());
            self.listings.insert(source, listing);
        }
        let listing = self.listings[&source].clone().map_err(ResolveError::Permanent);
        listing.and_then(|listing| read(&listing)).map_err(|error| {
            let text = format!("inputs from {}: {error}", self.name(source));
            match error {
                ResolveError::Permanent(_) => ResolveError::Permanent(text),
                ResolveError::Transient(_) => io::Error::other(text).into(),
            }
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

    pub(super) fn job(&self, id: JobId) -> Result<Arc<Job>, ResolveError> {
        let job = self.runtime.block_on(self.client.job(&self.view, id)).map_err(transient)?;
        job.ok_or_else(|| ResolveError::Permanent("it was deleted, and its results with it".into()))
    }

    /// Whether a job must wait for a batch that had succeeded, and of which a job runs again now. A part of the files would give a
    /// wrong result that looks right.
    pub(super) fn is_reopened(&self, job: &JobSpec) -> Result<bool, ResolveError> {
        let reopened = self.view.ledger.reopened_sources(job);
        for parent in &reopened {
            if parent.ended.is_some_and(|end| !parent.on.accepts(end)) {
                return Err(ResolveError::Permanent(format!(
                    "inputs from batch {}: one of its jobs ran again, and has not succeeded",
                    parent.job
                )));
            }
        }
        Ok(reopened.iter().any(|parent| parent.ended.is_none()))
    }

    fn list(&self, source: Source) -> Result<Listing, ResolveError> {
        let mut listing = Listing::default();
        for id in self.jobs(source)? {
            let job = self.job(id)?;
            check_result(&self.view, &job)
                .map_err(|problem| ResolveError::Permanent(problem.detail().to_string()))?;
            job.result
                .iter()
                .try_for_each(|result| listing.add_result(id, result, |file| self.open(file)))?;
        }
        Ok(listing)
    }

    /// Of a batch or step, the jobs that have succeeded.
    fn jobs(&self, (id, step): Source) -> Result<Vec<JobId>, ResolveError> {
        let Some(record) = self.view.ledger.batch(id) else { return Ok(vec![id]) };
        let wanted = match step.and_then(|position| record.steps.get(position)) {
            Some(step) if step.counts.end() == Some(JobState::Succeeded) => step.counts.succeeded,
            Some(_) => return Err(ResolveError::Permanent("it has not succeeded".into())),
            None => {
                record.counts.succeeded
                    + u32::from(record.final_job.is_some_and(|last| last.end == Some(JobState::Succeeded)))
            }
        };
        let is_complete = self.client.node.handle.history.now().is_some_and(|history| history.is_complete());
        let items =
            self.runtime.block_on(Items::read(&self.client, &self.view, record)).map_err(transient)?;
        let fitting = items
            .all
            .iter()
            .filter(|item| item.state == JobState::Succeeded && (step.is_none() || item.step == step));
        let jobs: Vec<JobId> = fitting.map(|item| item.id).collect();
        // A part of the files would give a wrong result that looks right.
        match (wanted as usize).saturating_sub(jobs.len()) {
            0 => Ok(jobs),
            missing if is_complete => Err(ResolveError::Permanent(format!(
                "{missing} of its {wanted} jobs were deleted, and their results with them"
            ))),
            _ => Err(transient(problem::incomplete())),
        }
    }

    fn open(&self, file: &StoredFile) -> Result<StoredReader, ResolveError> {
        StoredReader::open(&self.runtime, &self.store, file).map_err(|error| {
            match error.get_ref().and_then(|cause| cause.downcast_ref()) {
                Some(PlaceError::Missing { may_exist: false, .. }) => {
                    ResolveError::Permanent(format!("no node has its result {:?} any more", file.name))
                }
                _ => error.into(),
            }
        })
    }
}

fn transient(problem: Problem) -> ResolveError {
    io::Error::other(problem.detail().to_string()).into()
}
