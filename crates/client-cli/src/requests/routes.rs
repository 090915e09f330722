//! The routes that several files use.

use std::fmt::Display;
use std::time::{Duration, Instant};

use api_types::{Answer, Batch, BatchSummary, Job, Node, Nodes, PipelineStep, ProblemKind, Status};
use http_service::{ApiError, ApiRequest};
use protocol::JobId;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::requests::client::{self, Client};
use crate::terminal::exit::Failure;

pub(crate) const JOBS: &str = "/api/v1/jobs";
pub(crate) const BATCHES: &str = "/api/v1/batches";
pub(crate) const SCHEDULES: &str = "/api/v1/schedules";

/// Longest wait in one request. On a terminal it is shorter, so that the counts there are up to date.
pub(crate) const SLICE: Duration = Duration::from_secs(20);
pub(crate) const SHOWN_SLICE: Duration = Duration::from_secs(1);
/// By then, a node that has not reported to the leader counts as silent.
const REPORT_TIMEOUT: Duration = Duration::from_millis(2 * protocol::limits::LIVENESS_MS);
const REPORT_POLL_PAUSE: Duration = Duration::from_millis(50);

impl Client {
    pub(crate) async fn job(&self, id: impl Display) -> Result<Job, ApiError> {
        self.get(&format!("{JOBS}/{id}")).await
    }

    /// A job as it was submitted.
    pub(crate) async fn fields<T: DeserializeOwned>(&self, id: impl Display) -> Result<T, ApiError> {
        self.get(&format!("{JOBS}/{id}/fields")).await
    }

    pub(crate) async fn why<T: DeserializeOwned>(&self, id: impl Display) -> Result<T, ApiError> {
        self.get(&format!("{JOBS}/{id}/why")).await
    }

    pub(crate) async fn batch(&self, id: impl Display) -> Result<Answer<Batch>, ApiError> {
        self.get(&format!("{BATCHES}/{id}")).await
    }

    /// Asks for the job first, so that it takes a single request.
    pub(crate) async fn job_or_batch(&self, id: JobId) -> Result<JobOrBatch, ApiError> {
        match self.get(&format!("{JOBS}/{id}")).await {
            Err(error) if is_unknown(&error) => match self.batch(id).await {
                Ok(batch) => Ok(JobOrBatch::Batch(Box::new(batch))),
                Err(other) => Err(if is_unknown(&other) { error } else { without_id(other, id) }),
            },
            answered => answered.map(JobOrBatch::Job),
        }
    }

    pub(crate) async fn status(&self) -> Result<Status, ApiError> {
        self.get("/api/v1/status").await
    }
}

/// What has an id.
#[derive(Clone, Debug, Serialize)]
#[serde(untagged)]
pub(crate) enum JobOrBatch {
    Job(Box<Answer<Job>>),
    Batch(Box<Answer<Batch>>),
}

/// Takes the id of a batch out of its refusal, where it would be shown as that of a job.
pub(crate) fn without_id(mut error: ApiError, batch: JobId) -> ApiError {
    if let ApiError::Refused(problem) = &mut error {
        problem.id.take_if(|id| *id == batch.to_string());
    }
    error
}

/// Returns true if no node knows the job or batch.
pub(crate) fn is_unknown(error: &ApiError) -> bool {
    matches!(error.kind(), Some(ProblemKind::NotFound | ProblemKind::Forgotten))
}

/// The batch when it has ended, or after this time.
pub(crate) async fn poll(
    client: &Client,
    id: JobId,
    slice: Duration,
) -> Result<Box<Answer<Batch>>, ApiError> {
    let path = format!("{BATCHES}/{id}?wait={}ms", slice.as_millis());
    client.api.json(ApiRequest::get(&path).with_wait(slice).with_patience(client::PATIENCE)).await
}

/// Waits until a batch, or one step of it, has all its jobs. A step with `each` has a single one until its items are known.
pub(crate) async fn wait_for_items(client: &Client, id: JobId, only: Option<&str>) -> Result<(), Failure> {
    let may_grow = |step: &PipelineStep| {
        let has_started = step.counts.get("running").is_some_and(|jobs| *jobs > 0);
        only.is_none_or(|name| name == step.name)
            && step.each
            && step.total == 1
            && !has_started
            && !api_types::is_final(&step.state)
    };
    let mut run = pipeline_run(client, id).await?;
    while run.is_some_and(|run| run.steps.iter().any(may_grow)) {
        run = Some(poll(client, id, SHOWN_SLICE).await?);
    }
    Ok(())
}

/// The batch, if it is known and is the run of a pipeline.
pub(crate) async fn pipeline_run(client: &Client, id: JobId) -> Result<Option<Box<Answer<Batch>>>, Failure> {
    match client.get::<Box<Answer<Batch>>>(&format!("{BATCHES}/{id}")).await {
        Err(error) if is_unknown(&error) => Ok(None),
        answer => Ok(Some(answer?).filter(|batch| !batch.steps.is_empty())),
    }
}

/// Nodes before 0.3.0 have no summary, and commands can do without it.
pub(crate) async fn read_summary(client: &Client, id: &str) -> BatchSummary {
    let path = format!("{BATCHES}/{id}/summary?parts=1&stale=1");
    client.api.json(ApiRequest::get(&path)).await.unwrap_or_default()
}

/// The nodes, once those that are alive have reported what they offer, or as they are after some seconds. A node waits for that only briefly,
/// and before 0.6.0 not at all.
pub async fn reported(client: &Client) -> Result<Vec<Node>, ApiError> {
    let deadline = Instant::now() + REPORT_TIMEOUT;
    loop {
        let request = ApiRequest::get("/api/v1/nodes").with_patience(client::PATIENCE);
        let nodes: Nodes = client.api.json(request).await?;
        let is_complete = nodes.items.iter().all(|node| !node.alive || node.has_reported());
        if is_complete || Instant::now() >= deadline {
            return Ok(nodes.items);
        }
        tokio::time::sleep(REPORT_POLL_PAUSE).await;
    }
}
