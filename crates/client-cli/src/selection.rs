//! Selects the jobs for a command: by id, or by filters.

pub(crate) mod chunks;
pub mod lookup;
pub(crate) mod other_users;
pub(crate) mod person;
pub(crate) mod runs;
pub(crate) mod since;

use std::collections::BTreeSet;

use api_types::{ItemFilter, Job};
use clap::Args;
use protocol::JobId;
use protocol::WarningCode;

use crate::requests::client::{Client, MAX_ITEMS, with_query};
use crate::requests::routes;
use crate::selection::lookup::JobRef;
use crate::selection::lookup::names::{self, Meaning, Named, Word};
use crate::selection::runs::Run;
use crate::selection::since::parse_since;
use crate::terminal::exit::Failure;
use crate::terminal::{output, warnings};

/// Most jobs that one command waits for.
const MAX_WAITED_JOBS: usize = 1_000_000;
/// Most single jobs of one name among which a command chooses the one that it shows.
const COMPARED_JOBS: usize = 20;

/// Filters for jobs. A job must match all of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args)]
pub(crate) struct Filters {
    /// Jobs in one of these states, such as queued,running
    #[arg(long, value_name = "STATE,…")]
    state: Option<String>,
    /// Jobs of this class
    #[arg(long)]
    class: Option<String>,
    /// Jobs of this batch: its id, or the name of the newest such batch
    #[arg(long, value_name = "BATCH")]
    batch: Option<String>,
    /// Jobs with this name
    #[arg(long, value_name = "TEXT")]
    name: Option<String>,
    /// Jobs with this label (repeatable)
    #[arg(long, value_name = "NAME=VALUE")]
    label: Vec<String>,
    /// Jobs typed under this account of a machine; for a person of the cluster, use --submitter
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Jobs of this submitter, such as an invited person
    #[arg(long, value_name = "NAME")]
    submitter: Option<String>,
    /// Jobs whose last attempt is or was on this node
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// Jobs with this text in id, class, labels or submitter, or the job with a number such as %42
    #[arg(long, value_name = "TEXT")]
    q: Option<String>,
    /// Jobs with this text in their output, standard error or error, in any case (repeatable)
    #[arg(long, value_name = "TEXT")]
    text: Vec<String>,
    /// Jobs that failed for one of these reasons: exit, signal, timeout, quiet, memory, lost, expired, dependency, input, unsatisfiable
    #[arg(long, value_name = "REASON,…")]
    reason: Option<String>,
    /// Jobs submitted since then, such as 2h, 06:00, yesterday, mon or 2027-03-01
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = parse_since)]
    since: Option<String>,
}

/// One job.
#[derive(Debug, Args)]
pub struct OneJob {
    /// Id of the job, its beginning or end, its number (%42), a name, or `latest`, your last one
    #[arg(value_name = "ID")]
    id: Word,
}

/// Some jobs.
#[derive(Debug, Args)]
pub struct SomeJobs {
    /// Ids of jobs, their beginnings or ends, numbers (%42), or `latest`: what you submitted last
    #[arg(value_name = "ID", conflicts_with = "Filters", required_unless_present = "Filters")]
    ids: Vec<Word>,
    #[command(flatten, next_help_heading = "Filters, instead of ids")]
    pub(crate) filters: Filters,
    /// The ids are those of all jobs with a name, so the output is a list even if there is only one so far.
    #[arg(skip)]
    is_list: bool,
}

/// A job that is selected.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SelectedJob {
    pub(crate) id: JobId,
    /// Its oldest known run.
    pub(crate) first: JobId,
    /// The number of its items, if a list has shown it to be a chunk.
    pub(crate) items: Option<u32>,
}

impl OneJob {
    pub(crate) async fn id(&self, client: &Client) -> Result<JobId, Failure> {
        one_job(client, &self.id).await
    }
}

/// The job that a word means to a command that reads a single one.
pub(crate) async fn one_job(client: &Client, word: &Word) -> Result<JobId, Failure> {
    let jobs = match word.meaning(client).await? {
        Meaning::Reference(word) => return word.reference()?.resolve_job(client).await,
        Meaning::Name(named) => SomeJobs::of_name(word, named),
    };
    if !jobs.are_named() {
        return names::most_notable(word, &runs::newest_jobs(client, &jobs.filters).await?);
    }
    // Of single jobs, the newest are of interest.
    let mut newest = Vec::new();
    for id in jobs.ids.iter().rev().take(COMPARED_JOBS) {
        newest.push(client.get::<Job>(&format!("/api/v1/jobs/{}", id.text())).await?);
    }
    names::most_notable(word, &newest)
}

impl SomeJobs {
    pub(crate) fn of_id(id: JobId) -> Self {
        Self::of_words(vec![Word::of_id(id)])
    }

    fn of_words(ids: Vec<Word>) -> Self {
        Self { ids, filters: Filters::default(), is_list: false }
    }

    fn of_filters(filters: Filters) -> Self {
        Self { ids: Vec::new(), filters, is_list: false }
    }

    fn of_name(word: &Word, named: Named) -> Self {
        let filters = match named {
            Named::Jobs(ids) => {
                let ids = ids.into_iter().map(Word::of_id).collect();
                return Self { is_list: true, ..Self::of_words(ids) };
            }
            Named::Schedule { newest, is_batch: false, .. } => return Self::of_id(newest),
            Named::Batch(id) | Named::Schedule { newest: id, .. } => Filters::of_batch(id),
            Named::InBatch(id) => Filters { name: Some(word.text().to_string()), ..Filters::of_batch(id) },
        };
        Self::of_filters(filters)
    }

    /// For a command that reads jobs: the selections that the words mean, in their order. They have ids or filters in place of names.
    pub(crate) async fn parts(&self, client: &Client) -> Result<Vec<Self>, Failure> {
        if !self.are_named() {
            return Ok(vec![Self::of_filters(self.filters.clone())]);
        }
        let mut parts: Vec<Self> = Vec::new();
        for word in &self.ids {
            let part = match word.meaning(client).await? {
                Meaning::Reference(word) => Self::of_words(vec![word]),
                Meaning::Name(named) => {
                    if let Named::Jobs(ids) = &named {
                        names::warn_of_reuse(client, word, ids).await;
                    }
                    Self::of_name(word, named)
                }
            };
            match parts.last_mut() {
                Some(last) if last.are_named() && part.are_named() => last.ids.extend(part.ids),
                _ => parts.push(part),
            }
        }
        Ok(parts)
    }

    /// Splits one of those parts, so that the id of a batch becomes a filter.
    pub(crate) async fn split_at_batches(self, client: &Client) -> Vec<Self> {
        let id_of = |word: &Word| word.text().parse::<JobId>().ok();
        let batches = lookup::batch::among(client, &Vec::from_iter(self.ids.iter().filter_map(id_of))).await;
        if batches.is_empty() {
            return vec![self];
        }
        let part = |word: Word| match id_of(&word) {
            Some(id) if batches.contains(&id) => Self::of_filters(Filters::of_batch(id)),
            _ => Self::of_words(vec![word]),
        };
        self.ids.into_iter().map(part).collect()
    }

    /// The parts as one selection, for a command that takes the id of a batch.
    pub(crate) async fn without_names(&self, client: &Client) -> Result<Self, Failure> {
        let parts = self.parts(client).await?;
        let is_single = parts.len() == 1;
        let is_list = parts.iter().any(|part| part.is_list);
        let mut ids = Vec::new();
        for part in parts {
            match part.filters.batch_id() {
                _ if !self.are_named() => return Ok(part),
                None => ids.extend(part.ids),
                Some(id) if part.filters.is_only_batch() => ids.push(Word::of_id(id)),
                Some(_) if is_single => return Ok(part),
                Some(_) => {
                    part.filters.wait_for_items(client).await?;
                    for job in runs::newest_jobs(client, &part.filters).await? {
                        ids.push(Word::of_id(lookup::parse_id(&job.id)?));
                    }
                }
            }
        }
        Ok(Self { is_list, ..Self::of_words(ids) })
    }

    /// Returns true if the jobs are named by id.
    pub(crate) fn are_named(&self) -> bool {
        !self.ids.is_empty()
    }

    /// Returns true if a single job is named, so that the output is not a list.
    pub(crate) fn is_one(&self) -> bool {
        self.ids.len() == 1 && !self.is_list
    }

    /// Warns of numbers that `sbatch` has printed for whole arrays.
    pub(crate) async fn warn_of_arrays(&self, client: &Client) {
        let named: Vec<JobRef> = self.ids.iter().filter_map(|word| word.reference().ok()).collect();
        lookup::warn_of_arrays(client, &named).await;
    }

    /// The ids of the selected jobs and batches: in the given order, or for filters the oldest first.
    pub(crate) async fn ids(&self, client: &Client) -> Result<Vec<JobId>, Failure> {
        if !self.are_named() {
            return Ok(self.matching(client, MAX_ITEMS).await?.iter().map(|job| job.id).collect());
        }
        let mut ids = Vec::new();
        for id in &self.ids {
            ids.push(id.resolve(client).await?);
        }
        Ok(ids)
    }

    /// The ids of the named jobs. `latest` is a job here, not its batch.
    pub(crate) async fn job_ids(&self, client: &Client) -> Result<Vec<JobId>, Failure> {
        let mut ids = Vec::new();
        for id in &self.ids {
            ids.push(id.reference()?.resolve_job(client).await?);
        }
        Ok(ids)
    }

    /// The same selection, which stays with its batch when a newer one gets the name.
    pub(crate) async fn pinned(&self, client: &Client) -> Result<Self, Failure> {
        let filters = self.filters.with_batch_id(client).await?;
        Ok(Self { ids: self.ids.clone(), filters, is_list: self.is_list })
    }

    /// The jobs that match the [pinned](Self::pinned) filters, once the run of a pipeline has all of them.
    pub(crate) async fn awaited(&self, client: &Client) -> Result<Vec<SelectedJob>, Failure> {
        self.filters.wait_for_items(client).await?;
        self.matching(client, MAX_WAITED_JOBS).await
    }

    /// At most `max` jobs that match the filters, the oldest first.
    async fn matching(&self, client: &Client, max: usize) -> Result<Vec<SelectedJob>, Failure> {
        let filters = self.filters.with_batch_id(client).await?;
        let (mut ids, mut batches) = (Vec::new(), BTreeSet::new());
        let add = |job: Job| {
            if let (Ok(id), Ok(first)) = (job.id.parse(), job.first_id().parse()) {
                ids.push((
                    SelectedJob { id, first, items: job.chunk_size() },
                    job.labels.get("step").cloned(),
                ));
            }
            batches.extend(job.batch);
            false
        };
        if !client.scan(&filters.path("/api/v1/jobs"), max, add).await? {
            return Err(Failure::usage(format!("more than {max} jobs match: add a filter")));
        }
        filters.warn_of_schedule(client).await;
        if ids.is_empty() {
            return Err(Failure::error("no job matches"));
        }
        filters.warn_of_batches(&batches);
        ids.reverse();
        filters.sort_by_step(client, &mut ids, |(_, step)| step.as_ref()).await?;
        Ok(ids.into_iter().map(|(job, _)| job).collect())
    }
}

impl Filters {
    /// The filters with the id of a batch that was named: the newest one of that name.
    pub(crate) async fn with_batch_id(&self, client: &Client) -> Result<Self, Failure> {
        let batch = match &self.batch {
            Some(name) if name.parse::<JobId>().is_err() => {
                Some(lookup::batch::newest_of_name(client, name).await?)
            }
            id => id.clone(),
        };
        Ok(Self { batch, ..self.clone() })
    }

    /// These filters, narrowed to what a word means in a list. A list shows all jobs of a schedule, and each run of a retried job.
    pub(crate) async fn with_word(&self, client: &Client, word: &Word) -> Result<Self, Failure> {
        let mut filters = self.clone();
        let name = format!("name={}", word.text());
        let batch = match word.meaning(client).await? {
            Meaning::Reference(_) => {
                let word = output::safe(word.text());
                return Err(Failure::usage(format!("{word} means one job or batch: understudy job {word}")));
            }
            Meaning::Name(Named::Schedule { name, .. }) => {
                filters.label.push(format!("{}={name}", protocol::schedule::LABEL));
                None
            }
            Meaning::Name(Named::Jobs(_)) => {
                filters.label.push(name);
                None
            }
            Meaning::Name(Named::InBatch(id)) => {
                filters.label.push(name);
                Some(id)
            }
            Meaning::Name(Named::Batch(id)) => Some(id),
        };
        filters.batch = batch.map(|id| id.to_string());
        Ok(filters)
    }

    /// Splits these into the filters that only jobs can match, and those that tell the items of a batch apart.
    pub(crate) fn split(&self) -> Result<(Self, ItemFilter), Failure> {
        let mut filter = ItemFilter::default();
        filter.states.extend(self.state.iter().flat_map(|list| list.split(',')).map(String::from));
        filter.reasons.extend(self.reason.iter().flat_map(|list| list.split(',')).map(String::from));
        filter.labels.extend(self.name.clone().map(|name| ("name".to_string(), name)));
        for label in &self.label {
            let (name, value) =
                label.split_once('=').ok_or_else(|| Failure::usage("label must be name=value"))?;
            filter.labels.push((name.to_string(), value.to_string()));
        }
        Ok((Self { state: None, reason: None, name: None, label: Vec::new(), ..self.clone() }, filter))
    }

    /// Whether these select a whole batch.
    pub(crate) fn is_only_batch(&self) -> bool {
        self.batch.is_some() && *self == Self { batch: self.batch.clone(), ..Self::default() }
    }

    /// Refuses filters by which a node has selected chunks as a whole: with `--state succeeded` it has left out all items of a chunk in
    /// which one has failed.
    pub(crate) async fn check_chunks(&self, client: &Client, selected: &[Run]) -> Result<(), Failure> {
        if !self.is_by_result() && self.node.is_none() && self.q.is_none() {
            return Ok(());
        }
        let mut has_chunks = selected.iter().any(|run| run.job.chunk_size().is_some());
        // The selection may hold no chunk at all, although items match.
        let (batch, name, label) = (self.batch.clone(), self.name.clone(), self.label.clone());
        let named = Self { batch, name, label, ..Self::default() };
        if !has_chunks && named != Self::default() {
            has_chunks = chunks::newest(client, &named.path("/api/v1/jobs")).await?.is_some();
        }
        if has_chunks {
            return Err(Failure::usage(
                "these jobs are chunks of several items: select items by --batch, with --state, --reason, --name or --label",
            ));
        }
        Ok(())
    }

    /// Warns if `--name` has selected jobs of several batches, as it does when a script runs a second time.
    pub(crate) fn warn_of_batches(&self, batches: &BTreeSet<String>) {
        if let Some(name) = self.name.as_ref().filter(|_| batches.len() > 1) {
            let (name, count) = (output::safe(&output::quoted(name)), batches.len());
            warnings::warn(
                WarningCode::SeveralBatches,
                format!(
                    "--name {name} selects jobs of {count} batches; --batch {name} selects only the newest batch"
                ),
            );
        }
    }

    /// The same for a command that does not read the jobs. Looks at the newest [`MAX_ITEMS`].
    pub(crate) async fn check_batches(&self, client: &Client) {
        if self.name.is_none() || self.batch.is_some() {
            return;
        }
        let mut batches = BTreeSet::new();
        let add = |job: Job| {
            batches.extend(job.batch);
            false
        };
        // The command's own request reports what is wrong with the filters or the cluster.
        let _ = client.scan(&self.path("/api/v1/jobs"), MAX_ITEMS, add).await;
        self.warn_of_batches(&batches);
    }

    /// Warns if `--name` leaves out the jobs of a schedule with that name, because an empty list reads as "no failures".
    pub(crate) async fn warn_of_schedule(&self, client: &Client) {
        if let Some(name) = self.name.as_ref().filter(|_| self.batch.is_none()) {
            names::warn_of_schedule(client, name).await;
        }
    }

    /// Whether the filters say whose jobs are meant, or which batch.
    pub(crate) fn names_owner(&self) -> bool {
        self.user.is_some() || self.submitter.is_some() || self.batch.is_some()
    }

    /// All jobs of a batch.
    pub(crate) fn of_batch(id: JobId) -> Self {
        Self { batch: Some(id.to_string()), ..Self::default() }
    }

    /// The jobs of one step of a pipeline's run.
    pub(crate) fn of_step(run: JobId, step: &str) -> Self {
        Self { label: vec![format!("step={step}")], ..Self::of_batch(run) }
    }

    /// The batch, if it is given by its id.
    pub(crate) fn batch_id(&self) -> Option<JobId> {
        self.batch.as_ref()?.parse().ok()
    }

    /// Whether the filters ask how jobs have ended.
    pub(crate) fn is_by_result(&self) -> bool {
        self.state.is_some() || self.reason.is_some() || !self.text.is_empty()
    }

    /// The number of jobs that the batch has now, if it is the run of a pipeline.
    pub(crate) async fn pipeline_size(&self, client: &Client) -> Result<Option<u32>, Failure> {
        let Some(id) = self.batch_id() else { return Ok(None) };
        Ok(routes::pipeline_run(client, id).await?.map(|run| run.total))
    }

    /// Waits until the run of a pipeline has all jobs that can match. A filter by state means the jobs of this moment.
    pub(crate) async fn wait_for_items(&self, client: &Client) -> Result<(), Failure> {
        let Some(id) = self.batch_id().filter(|_| self.state.is_none()) else { return Ok(()) };
        routes::wait_for_items(client, id, self.label.iter().find_map(|label| label.strip_prefix("step=")))
            .await
    }

    /// Puts the jobs of a pipeline's run in the order of its steps. Those of items are submitted after all others.
    pub(crate) async fn sort_by_step<T>(
        &self,
        client: &Client,
        jobs: &mut [T],
        step_of: fn(&T) -> Option<&String>,
    ) -> Result<(), Failure> {
        if let Some(id) = self.batch_id().filter(|_| jobs.first().and_then(step_of).is_some())
            && let Some(run) = routes::pipeline_run(client, id).await?
        {
            jobs.sort_by_cached_key(|job| run.steps.iter().position(|step| Some(&step.name) == step_of(job)));
        }
        Ok(())
    }

    /// The filters for jobs in these states, unless some are given.
    pub(crate) fn or_states(self, states: &str) -> Self {
        let state = self.state.or_else(|| Some(states.to_string()));
        Self { state, ..self }
    }

    /// The path with these filters as its query.
    pub(crate) fn path(&self, path: &str) -> String {
        let filters = [
            ("state", self.state.as_deref()),
            ("class", self.class.as_deref()),
            ("batch", self.batch.as_deref()),
            ("user", self.user.as_deref()),
            ("submitter", self.submitter.as_deref()),
            ("node", self.node.as_deref()),
            match self.q.as_deref() {
                Some(text) if protocol::numbering::parse(text).is_some() => {
                    ("number", text.strip_prefix('%'))
                }
                text => ("q", text),
            },
            ("reason", self.reason.as_deref()),
            ("from", self.since.as_deref()),
        ];
        let name = self.name.as_ref().map(|name| format!("name={name}"));
        let labels = self.label.iter().chain(&name).map(|label| ("label", Some(label.as_str())));
        let texts = self.text.iter().map(|text| ("text", Some(text.as_str())));
        with_query(path, filters.into_iter().chain(labels).chain(texts))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_are_encoded() {
        let filters = Filters { name: Some("a b&c".to_string()), ..Filters::default() };
        assert_eq!(filters.path("/jobs?limit=5"), "/jobs?limit=5&label=name%3Da+b%26c");
    }
}
