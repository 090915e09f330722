//! The client's log lines about a job that was submitted through here: `Created payload`, `Sent payload` and `Received result`.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use api_types::Job;
use axum::http::header::LOCATION;
use axum::response::Response;
use http_service::CLIENT_PORT_HEADER;
use http_service::proxy::READ_PATIENCE;
use logdb::{Level, RateLimiter};
use parking_lot::Mutex;
use protocol::JobId;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use super::ApiProxy;
use super::limits::{AWAITED_JOBS, AWAITED_JOBS_A_SECOND, LEADER_INTERVAL, RESULT_PATIENCE, RESULT_WAIT};

/// Limits the jobs whose results are waited for. Each costs a request.
#[derive(Debug)]
pub(super) struct AwaitedJobs {
    open: Arc<Semaphore>,
    rate: Mutex<RateLimiter>,
}

impl Default for AwaitedJobs {
    fn default() -> Self {
        let rate = Mutex::new(RateLimiter::new(AWAITED_JOBS_A_SECOND, AWAITED_JOBS as u64));
        Self { open: Arc::new(Semaphore::new(AWAITED_JOBS)), rate }
    }
}

impl ApiProxy {
    /// Logs a new job. Only the answer has its id, so the lines are logged late, with the times of the events. `sent` has time and
    /// index of each server that may have received it.
    pub(super) fn log_submission(&self, created_ms: u64, sent: &[(u64, usize)], response: &Response) {
        let location = response.headers().get(LOCATION).and_then(|location| location.to_str().ok());
        let id = location.and_then(|location| location.rsplit('/').next()).and_then(|id| id.parse().ok());
        let Some(id) = id else { return };
        let log = &self.0.log;
        log.record_at(created_ms, Level::Info, "accepted", Some(id), format!("Created payload: {id}"));
        for (sent_ms, at) in sent {
            let line = format!("Sent payload: {id} for execution to port: {}", self.0.servers[*at].port);
            log.record_at(*sent_ms, Level::Info, "forwarded", Some(id), line);
        }
        let AwaitedJobs { open, rate } = &self.0.awaited;
        if rate.lock().take()
            && let Ok(permit) = Arc::clone(open).try_acquire_owned()
        {
            let proxy = self.clone();
            tokio::spawn(async move {
                // A job that takes longer gets no line.
                let _ = timeout(RESULT_PATIENCE, proxy.log_result(id)).await;
                drop(permit);
            });
        }
    }

    async fn log_result(&self, id: JobId) {
        loop {
            // The leader logs where it sends the result, so it is the one to wait at.
            let answer = tokio::select! {
                biased;
                () = self.0.names.moved.notified() => continue,
                answer = self.ask_result(id) => answer,
            };
            match answer {
                Ok(Job { finished_at: None, .. }) => {}
                Ok(Job { state, reason, .. }) => {
                    let ending = match (state.as_str(), reason) {
                        ("succeeded", _) => String::new(),
                        (_, Some(reason)) => format!(" ({state}: {reason})"),
                        (_, None) => format!(" ({state})"),
                    };
                    return self.0.log.record(
                        Level::Info,
                        "delivered",
                        Some(id),
                        format!("Received result: {id}{ending}"),
                    );
                }
                Err(NoJob::Refused) => return,
                Err(NoJob::Later) => {}
            }
            sleep(LEADER_INTERVAL).await;
        }
    }

    async fn ask_result(&self, id: JobId) -> Result<Job, NoJob> {
        if self.0.stop_switch.is_stopped() {
            return Err(NoJob::Later);
        }
        let base = &self.0.servers[self.0.preferred.load(Ordering::Relaxed)].base;
        let request = self.0.client.get(format!("{base}/api/v1/jobs/{id}?wait={}s", RESULT_WAIT.as_secs()));
        let request = request.header(CLIENT_PORT_HEADER, self.0.port).timeout(RESULT_WAIT + READ_PATIENCE);
        let answer = request.send().await.map_err(|_| NoJob::Later)?;
        if answer.status().is_client_error() {
            return Err(NoJob::Refused);
        }
        let job = answer.json().await.map_err(|_| NoJob::Later)?;
        if self.0.stop_switch.is_stopped() { Err(NoJob::Later) } else { Ok(job) }
    }
}

/// Why a server has not sent a job.
enum NoJob {
    /// Asking again does not help.
    Refused,
    Later,
}
