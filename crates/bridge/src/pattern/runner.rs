//! Runs the job of a task and converts its end to an answer.

use api_types::{Job, JobFields};
use http_service::ApiClient;

use super::template::Template;
use crate::jobs::{JobRefused, JobRunner, LogFn};

/// What all tasks of a bridge share.
pub(super) struct TaskRunner {
    jobs: JobRunner,
    class: String,
    template: Template,
    log: LogFn,
}

impl TaskRunner {
    pub(super) fn new(api: ApiClient, class: &str, template: &Template, log: LogFn) -> Self {
        let (class, template) = (class.to_string(), template.clone());
        Self { jobs: JobRunner::new(api, log.clone()), class, template, log }
    }

    /// Returns the output of the task's job, or `ERROR reason`. Has no time limit.
    pub(super) async fn answer(&self, task: &[u8]) -> Vec<u8> {
        let Some(payload) = self.template.fill(task) else { return b"ERROR too-large".to_vec() };
        let Ok(key) = http_service::new_key().inspect_err(|error| (self.log)(&error.to_string())) else {
            return b"ERROR key".to_vec();
        };
        match self.jobs.run(&key, &JobFields::new(&self.class, payload)).await {
            Ok(ended) => answer_of(&ended),
            Err(JobRefused { name, .. }) => format!("ERROR {name}").into_bytes(),
        }
    }
}

/// The answer for an ended job.
fn answer_of(job: &Job) -> Vec<u8> {
    if !job.has_succeeded() {
        let reason = job.reason.as_ref().filter(|reason| !reason.is_empty());
        return format!("ERROR {}", reason.unwrap_or(&job.state)).into_bytes();
    }
    job.output().unwrap_or_else(|_| b"ERROR bad-answer".to_vec())
}

#[cfg(test)]
mod tests;
