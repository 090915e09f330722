//! The items of a selection, one after another. A node lists those of a batch; other selections are read job by job.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use api_types::{Item, ItemFilter, ItemOutput, ItemPage, ValueSource};
use futures_util::{Stream, stream};
use http_service::{ApiError, ApiRequest};
use protocol::{JobId, WarningCode};
use text::counted;

use crate::requests::client::{self, Client, with_query};
use crate::requests::routes::{self, BATCHES};
use crate::results;
use crate::results::chunks;
use crate::selection::Selection;
use crate::selection::filter::Filter;
use crate::selection::lookup::parse_id;
use crate::selection::runs::{self, Run};
use crate::terminal::exit::Failure;
use crate::terminal::{interrupt, warnings};

/// Items that one request asks for.
const PAGE_ITEMS: u32 = 2_000;
/// How long a node may wait for a chunk before it answers.
const WAIT: Duration = Duration::from_secs(20);

/// Numbers of items by state.
pub(crate) type Counts = BTreeMap<String, u32>;

/// Where a retry takes the place of its first run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Retries {
    Merged,
    MergedInBatches,
}

/// What items come from.
#[derive(Clone)]
enum Source {
    /// The pages of a batch, from this cursor on.
    Batch {
        id: JobId,
        after: Option<String>,
    },
    Job(Box<Run>),
}

/// Items that are read when they are needed. A clone reads them again.
#[derive(Clone)]
pub(crate) struct Items<'a> {
    client: &'a Client,
    pub(crate) filter: ItemFilter,
    /// A job of its own may come with less.
    pub(crate) output: ItemOutput,
    /// Only the items that a node lists come with their values.
    pub(crate) values: Option<ValueSource>,
    /// The items of a chunk come when it has ended.
    pub(crate) follow: bool,
    sources: VecDeque<Source>,
    ready: VecDeque<Item>,
    /// The items of the sources that are begun, also those that the filter leaves out.
    pub(crate) counts: Counts,
}

impl<'a> Items<'a> {
    fn new(client: &'a Client, sources: impl IntoIterator<Item = Source>) -> Self {
        Self {
            client,
            filter: ItemFilter::default(),
            output: ItemOutput::None,
            values: None,
            follow: false,
            sources: sources.into_iter().collect(),
            ready: VecDeque::new(),
            counts: Counts::new(),
        }
    }

    pub(crate) fn of_batch(client: &'a Client, id: JobId) -> Self {
        Self::new(client, [Source::Batch { id, after: None }])
    }

    pub(crate) fn of_runs(client: &'a Client, runs: Vec<Run>) -> Self {
        Self::new(client, runs.into_iter().map(|run| Source::Job(Box::new(run))))
    }

    /// The selected items. A batch stands for all its items. With `follow`, once the run of a pipeline has all its jobs.
    pub(crate) async fn of(client: &'a Client, jobs: &Selection, follow: bool) -> Result<Self, Failure> {
        if let Some(filter) = jobs.filter() {
            if follow {
                filter.wait_for_items(client).await?;
            }
            return Self::matching(client, filter, Retries::Merged).await;
        }
        let mut sources = Vec::new();
        for id in jobs.ids(client).await? {
            match client.job(id).await {
                Ok(job) => sources.push(Source::Job(Box::new(Run::alone(client, job).await?))),
                Err(error) if routes::is_unknown(&error) && Filter::of_batch(id).has_job(client).await? => {
                    if follow {
                        routes::wait_for_items(client, id, None).await?;
                    }
                    sources.push(Source::Batch { id, after: None });
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(Self::new(client, sources))
    }

    /// The items that match, the oldest first.
    pub(crate) async fn matching(
        client: &'a Client,
        matching: &Filter,
        retries: Retries,
    ) -> Result<Self, Failure> {
        let Some(id) = matching.batch_id() else {
            let jobs = runs::all_jobs(client, matching).await?;
            let is_in_batch = jobs.iter().any(|job| job.batch.is_some() && job.retry_of.is_some());
            let runs = if retries == Retries::Merged || is_in_batch {
                runs::merge_retries(client, jobs).await?
            } else {
                jobs.into_iter().rev().map(|job| Run { job, earlier: Vec::new() }).collect()
            };
            matching.check_chunks(client, &runs).await?;
            return Ok(Self::of_runs(client, runs));
        };
        let (of_jobs, filter) = matching.split()?;
        // Pages are read when they are needed, and by then a job may have left such a state.
        let is_of_moment = filter.states.iter().any(|state| !api_types::is_final(state));
        if of_jobs.is_only_batch() && !is_of_moment {
            return Ok(Self { filter, ..Self::of_batch(client, id) });
        }
        // The node checks the values of all filters.
        matching.has_job(client).await?;
        let runs = runs::newest_runs(client, &of_jobs).await?;
        of_jobs.check_chunks(client, &runs).await?;
        Ok(Self { filter, ..Self::of_runs(client, runs) })
    }

    /// The batch that all items belong to.
    pub(crate) fn batch(&self) -> Option<JobId> {
        let batch_of = |source: &Source| match source {
            Source::Batch { id, .. } => Some(*id),
            Source::Job(run) => run.job.batch.as_ref()?.parse().ok(),
        };
        let first = batch_of(self.sources.front()?);
        first.filter(|_| self.sources.iter().all(|source| batch_of(source) == first))
    }

    /// Reads ahead, and returns how many items are left, up to `most`.
    pub(crate) async fn look_ahead(&mut self, most: usize) -> Result<usize, Failure> {
        while self.ready.len() < most
            && let Some(source) = self.sources.pop_front()
        {
            match source {
                Source::Batch { id, after } => self.read_page(id, after).await?,
                Source::Job(run) => self.read_job(*run).await?,
            }
        }
        Ok(self.ready.len().min(most))
    }

    pub(crate) async fn next(&mut self) -> Result<Option<Item>, Failure> {
        self.look_ahead(1).await?;
        Ok(self.ready.pop_front())
    }

    pub(crate) fn into_stream(self) -> impl Stream<Item = Result<Item, Failure>> + use<'a> {
        stream::try_unfold(self, |mut items| async move { Ok(items.next().await?.map(|item| (item, items))) })
    }

    /// The counts of all items of a batch, if the node has them.
    pub(crate) async fn counts_of(client: &'a Client, batch: JobId) -> Result<Option<Counts>, Failure> {
        Ok(Self::of_batch(client, batch).page(batch, None, 0).await?.map(|page| page.counts))
    }

    /// `None` if the node is too old, or has forgotten the batch. It may still have the jobs.
    async fn page(&self, id: JobId, after: Option<&str>, limit: u32) -> Result<Option<ItemPage>, Failure> {
        let ItemFilter { states, reasons, labels, only_problems } = &self.filter;
        let (limit, wait) = (limit.to_string(), format!("{}s", WAIT.as_secs()));
        let labels: Vec<String> = labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let mut query = vec![
            ("output", Some(self.output.name())),
            ("limit", Some(&*limit)),
            ("after", after),
            ("values", self.values.as_ref().map(ValueSource::name)),
            ("wait", self.follow.then_some(&*wait)),
            ("problems", only_problems.then_some("1")),
        ];
        for (name, values) in [("state", states), ("reason", reasons), ("label", &labels)] {
            query.extend(values.iter().map(|value| (name, Some(value.as_str()))));
        }
        let path = with_query(&format!("{BATCHES}/{id}/items"), query);
        match self
            .client
            .api
            .json(ApiRequest::get(&path).with_wait(WAIT).with_patience(client::PATIENCE))
            .await
        {
            Err(error) if after.is_none() && has_no_list(&error) => Ok(None),
            page => Ok(Some(page?)),
        }
    }

    async fn read_page(&mut self, id: JobId, after: Option<String>) -> Result<(), Failure> {
        if self.follow {
            interrupt::waits_for(&[id]);
        }
        let Some(page) = self.page(id, after.as_deref(), PAGE_ITEMS).await? else {
            for run in runs::newest_runs(self.client, &Filter::of_batch(id)).await?.into_iter().rev() {
                self.sources.push_front(Source::Job(Box::new(run)));
            }
            return Ok(());
        };
        warn_of_gaps(&page);
        for (state, items) in page.counts {
            *self.counts.entry(state).or_default() += items;
        }
        self.ready.extend(page.items);
        if page.next.is_some() {
            self.sources.push_front(Source::Batch { id, after: page.next });
        }
        Ok(())
    }

    async fn read_job(&mut self, Run { job, earlier }: Run) -> Result<(), Failure> {
        let items = if job.chunk_size().is_some() {
            if self.follow {
                interrupt::waits_for(&[parse_id(&job.id)?]);
            }
            chunks::items(self.client, job, &earlier, self.output, self.follow).await?
        } else {
            vec![Item::of_job(job, 0)]
        };
        for item in items {
            *self.counts.entry(item.job.state.clone()).or_default() += 1;
            if self.filter.matches(&item.job) {
                self.ready.push_back(item);
            }
        }
        Ok(())
    }
}

/// A node of 0.5.0 refuses a route that it does not know to the role `own`.
fn has_no_list(error: &ApiError) -> bool {
    let is_closed = matches!(error, ApiError::Refused(problem) if problem.status == 403);
    is_closed || client::lacks_route(error) || client::lacks_parameter(error) || routes::is_unknown(error)
}

fn warn_of_gaps(page: &ItemPage) {
    if page.missing > 0 {
        let jobs = counted(u64::from(page.missing), "job");
        warnings::warn(WarningCode::ResultMissing, format!("the node's history lacks {jobs} of the batch"));
    }
    let stopping = page.items.iter().filter(|item| item.in_chunk && item.job.is_stopping());
    for job in stopping.map(|item| &item.job.id).collect::<BTreeSet<_>>() {
        results::warn_of_late_result(job);
    }
}

/// The counts without zeros: `397 succeeded, 3 failed`.
pub(crate) fn text_of_counts(counts: &Counts) -> String {
    let mut parts = Vec::new();
    for state in protocol::JobState::ALL.map(protocol::JobState::name) {
        if let Some(items) = counts.get(state).filter(|items| **items > 0) {
            parts.push(format!("{items} {state}"));
        }
    }
    parts.join(", ")
}
