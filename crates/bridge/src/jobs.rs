//! Submits one job under one key and follows it to its end. Fails over between nodes with the same key.

use std::sync::Arc;
use std::time::Duration;

use api_types::{Job, JobFields};
use http_service::{ApiClient, ApiError, ApiRequest};
use protocol::limits::CLASS_BYTES;
use system::StepError;

use crate::limits::CONCURRENCY;
use crate::notice::RepeatedNotice;

/// Longest wait for a job's end, or for an answer, in one request. After
/// an error, the log gets a notice and the request is repeated.
const WAIT: Duration = Duration::from_secs(5);
/// Pause after an error that may pass.
const PAUSE: Duration = Duration::from_millis(500);

/// Receives one log line for operators per call.
pub type LogFn = Arc<dyn Fn(&str) + Send + Sync>;

/// The cluster refused the job for good.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub(crate) struct JobRefused {
    /// The name of the problem.
    pub(crate) name: String,
    /// The text of the error.
    pub(crate) text: String,
}

/// Checks the class of a bridge's jobs, and how many of them `flag` allows at once.
pub(crate) fn check_jobs(class: &str, flag: &str, at_once: usize) -> Result<(), StepError> {
    if class.is_empty() || class.len() > CLASS_BYTES {
        let why = format!("a name has 1 to {CLASS_BYTES} bytes, this has {}", class.len());
        return Err(StepError::new("class", why));
    }
    if !(1..=CONCURRENCY).contains(&at_once) {
        return Err(StepError::new(flag, format!("1 to {CONCURRENCY}, this is {at_once}")));
    }
    Ok(())
}

/// Submits jobs for a bridge and waits for their end.
pub(crate) struct JobRunner {
    api: ApiClient,
    log: LogFn,
    /// Notices about a cluster that cannot be reached.
    outage_notice: RepeatedNotice,
}

impl JobRunner {
    pub(crate) fn new(api: ApiClient, log: LogFn) -> Self {
        Self { api, outage_notice: RepeatedNotice::new(LogFn::clone(&log)), log }
    }

    /// The API client, for other requests.
    pub(crate) fn api(&self) -> &ApiClient {
        &self.api
    }

    /// Submits the job and returns it when it has ended, without a time limit.
    pub(crate) async fn run(&self, key: &str, job: &JobFields) -> Result<Job, JobRefused> {
        let body = &api_types::to_json(job);
        let path = format!("/api/v1/jobs?wait={}s", WAIT.as_secs());
        let submitted: Job = loop {
            let request = ApiRequest::post(&path, key).body(body).with_wait(WAIT).with_patience(WAIT);
            match self.api.json(request).await {
                Ok(submitted) => break submitted,
                Err(error) => self.retry_or_fail(error).await?,
            }
        };
        if submitted.has_ended() {
            return Ok(submitted);
        }
        let id = submitted.id.parse().map_err(|_| JobRefused {
            name: "bad-answer".to_string(),
            text: "the answer names no job".to_string(),
        })?;
        loop {
            match self.api.wait_for_end(id, Some(WAIT)).await {
                Ok(Some(ended)) => return Ok(ended.value),
                Ok(None) => {}
                Err(error) => self.retry_or_fail(error).await?,
            }
        }
    }

    /// Pauses if a retry may help. Otherwise returns the refusal.
    async fn retry_or_fail(&self, error: ApiError) -> Result<(), JobRefused> {
        if !error.is_retryable() {
            (self.log)(&format!("a task was refused: {error}"));
            let name = match &error {
                ApiError::Refused(problem) if !problem.word().is_empty() => problem.word(),
                _ => "refused",
            };
            return Err(JobRefused { name: name.to_string(), text: error.to_string() });
        }
        self.outage_notice.log(&format!("tasks wait for the cluster: {error}"));
        tokio::time::sleep(PAUSE).await;
        Ok(())
    }
}
