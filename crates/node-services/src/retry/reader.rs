//! Reads a [`Lineage`] from ledger and history: back by `retry_of`, and forward by the history's index of retries.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use http_service::Problem;
use node::NodeView;
use protocol::{Job, JobId};

use super::lineage::{Lineage, Link};
use crate::limits::{RUNS_TIMEOUT, SCAN_PAGE_JOBS};
use crate::{NodeClient, problem};

/// Sets `first_run` and `retried_as`. Reads nothing unless a job is a retry, or may have one.
/// If the history cannot tell within [`RUNS_TIMEOUT`], both are left out, so that the jobs can still be shown.
pub async fn add_runs(client: &NodeClient, view: &NodeView, jobs: Vec<&mut api_types::Job>) {
    let mut ids = Vec::new();
    let mut wanted = Vec::new();
    for job in jobs {
        let may_have_retry = job.retried_as.take().is_some() || matches!(&*job.state, "failed" | "cancelled");
        if let Ok(id) = job.id.parse()
            && (may_have_retry || job.retry_of.is_some() || (job.has_succeeded() && was_forced(view, id)))
        {
            ids.push(id);
            wanted.push(job);
        }
    }
    if ids.is_empty() {
        return;
    }
    // Boxed to keep the future of every read small.
    let read = Box::pin(tokio::time::timeout(RUNS_TIMEOUT, Lineage::read(client, view, &ids)));
    let Ok(Ok(lineage)) = read.await else { return };
    for (id, job) in ids.into_iter().zip(wanted) {
        let first = lineage.first(id);
        job.first_run = (first != id).then(|| first.to_string());
        job.retried_as = lineage.retries(id).first().map(JobId::to_string);
    }
}

/// Whether a job that has succeeded has a retry. The ledger tells this without a search, as long as it has the retry's key.
#[must_use]
pub fn was_forced(view: &NodeView, id: JobId) -> bool {
    view.ledger.job_of_key(&storage::retry_key(id)).is_some()
}

impl Lineage {
    /// Reads all runs of these jobs that the caller may see, as of `view`.
    pub async fn read(client: &NodeClient, view: &NodeView, ids: &[JobId]) -> Result<Self, Problem> {
        Self::read_where(client, view, ids, &|_| true).await
    }

    /// Like [`Self::read`], but a job is taken for a retry only if it `counts`.
    pub async fn read_where(
        client: &NodeClient,
        view: &NodeView,
        ids: &[JobId],
        counts: &(dyn Fn(&Job) -> bool + Sync),
    ) -> Result<Self, Problem> {
        let mut reader = Reader { client, view, counts, found: Found::default() };
        let mut earlier = ids.to_vec();
        while !earlier.is_empty() {
            let retries = reader.read(earlier).await?;
            earlier = retries.iter().map(|retry| reader.found.links[retry].old).collect();
        }
        let Some(lowest) = reader.found.lowest_order else { return Ok(Self::default()) };
        let history = client.node.handle.history.now();
        let index = storage::retries_from(&view.ledger, history.as_ref(), lowest).await;
        let index = index.map_err(|error| problem::history(&error))?;
        let mut runs: Vec<JobId> = reader.found.asked.iter().copied().collect();
        while !runs.is_empty() {
            let later = runs.iter().flat_map(|run| index.all_of(*run)).collect();
            runs = reader.read(later).await?;
        }
        let Found { mut links, hidden, oldest_wall_ms, .. } = reader.found;
        links.retain(|_, link| !hidden.contains(&link.old));
        let mut lineage = Self::of_links(links);
        lineage.oldest_wall_ms = oldest_wall_ms;
        Ok(lineage)
    }
}

struct Reader<'a> {
    client: &'a NodeClient,
    view: &'a NodeView,
    counts: &'a (dyn Fn(&Job) -> bool + Sync),
    found: Found,
}

#[derive(Default)]
struct Found {
    asked: BTreeSet<JobId>,
    /// Jobs that the caller may not know of. An admin can give a retry another submitter.
    hidden: BTreeSet<JobId>,
    links: BTreeMap<JobId, Link>,
    lowest_order: Option<u64>,
    oldest_wall_ms: Option<u64>,
}

impl Reader<'_> {
    /// Reads those of the jobs that were not asked for before, and returns the retries among them.
    async fn read(&mut self, mut ids: Vec<JobId>) -> Result<Vec<JobId>, Problem> {
        ids.retain(|id| self.found.asked.insert(*id));
        let mut retries = Vec::new();
        for page in ids.chunks(SCAN_PAGE_JOBS) {
            for job in self.jobs(page).await? {
                let found = &mut self.found;
                if !self.client.sees(&job.spec) {
                    found.hidden.insert(job.id);
                    continue;
                }
                if found.lowest_order.is_none_or(|lowest| job.order < lowest) {
                    found.lowest_order = Some(job.order);
                }
                if found.oldest_wall_ms.is_none_or(|oldest_ms| job.submitted_wall_ms < oldest_ms) {
                    found.oldest_wall_ms = Some(job.submitted_wall_ms);
                }
                if let Some(old) = job.spec.extensions.retry_of
                    && (self.counts)(&job)
                {
                    found.links.insert(job.id, Link { old, order: job.order });
                    retries.push(job.id);
                }
            }
        }
        Ok(retries)
    }

    /// Those of the jobs that exist in the view. Their long data may be cut.
    async fn jobs(&self, ids: &[JobId]) -> Result<Vec<Arc<Job>>, Problem> {
        let ledger = &self.view.ledger;
        let mut jobs = Vec::new();
        let mut older = Vec::new();
        for id in ids {
            match ledger.job(*id) {
                Some(job) => jobs.push(job),
                None => older.push(*id),
            }
        }
        if !older.is_empty()
            && let Some(history) = self.client.node.handle.history.now()
        {
            jobs.extend(history.listed_jobs(&older).await.map_err(|error| problem::history(&error))?);
        }
        jobs.retain(|job| job.order <= ledger.last_order() && !ledger.has_forgotten(job));
        Ok(jobs)
    }
}
