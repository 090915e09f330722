//! Rows of lists of jobs.

use api_types::Job;

use crate::text::{self, When};

/// A job in a list.
pub(crate) struct JobRow {
    pub(crate) id: String,
    /// The end of the id, which tells jobs with one name apart.
    pub(crate) short: String,
    pub(crate) class: String,
    pub(crate) state: String,
    pub(crate) name: String,
    /// Why it failed or waits, how far it is, or what it printed.
    pub(crate) said: String,
    /// From 0 to 100, while it runs.
    pub(crate) percent: Option<u64>,
    pub(crate) node: String,
    pub(crate) took: String,
    pub(crate) began: Option<When>,
}

impl JobRow {
    pub(crate) fn new(job: &Job, now_ms: u64) -> Self {
        let began = job.started_at.as_deref().unwrap_or(&job.submitted_at);
        Self {
            short: job.id.get(job.id.len().saturating_sub(5)..).unwrap_or_default().to_string(),
            id: job.id.clone(),
            class: job.class.clone(),
            state: job.state.clone(),
            name: text::name(job),
            said: text::said(job, now_ms),
            percent: percent(job),
            node: job.attempts.last().map(|attempt| attempt.node.clone()).unwrap_or_default(),
            took: text::between(job.started_at.as_deref(), job.finished_at.as_deref(), now_ms),
            began: When::new(began, now_ms),
        }
    }

    pub(crate) fn shape(&self) -> &'static str {
        text::shape(&self.state)
    }
}

/// How far a running job is.
#[expect(clippy::float_arithmetic, reason = "only shown")]
pub(crate) fn percent(job: &Job) -> Option<u64> {
    job.progress.value.filter(|_| job.state == "running").map(|value| (value * 100.0) as u64)
}
