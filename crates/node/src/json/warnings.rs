//! The warnings of a job: those that are stored with it and its result, and those that follow from its attempts.

use api_types::Warning;
use protocol::{AttemptState, Job, JobState, WarningCode};

/// All warnings of a job.
pub fn warnings(job: &Job) -> Vec<Warning> {
    let mut all = job.spec.extensions.warnings.clone();
    if job.answered_by().is_some() {
        return all.into_iter().map(Warning::from).collect();
    }
    // The earlier result may have been too old when the job was accepted.
    all.retain(|warning| !warning.code.starts_with("cache-"));
    all.extend(job.result.iter().flat_map(|result| result.warnings.iter().cloned()));
    all.extend(repeated_in_workdir(job));
    let mut shown: Vec<Warning> = all.into_iter().map(Warning::from).collect();
    if job.spec.extensions.step.is_some() {
        shown.iter_mut().for_each(Warning::adapt_to_step);
    }
    shown
}

/// Whoever has chosen the attempts or the rule of retries knows that the program may run again.
fn repeated_in_workdir(job: &Job) -> Option<protocol::Warning> {
    let folder = job.spec.extensions.workdir.as_ref()?;
    let failed = job.attempts.iter().filter(|attempt| attempt.state == AttemptState::Failed).count();
    if job.state != JobState::Succeeded || failed == 0 {
        return None;
    }
    let usual = protocol::submit::defaults("");
    let rule =
        |job: &protocol::JobSpec| (job.max_attempts, job.retry_base_ms, job.extensions.retry.is_some());
    if rule(&job.spec) != rule(&usual) {
        return None;
    }
    Some(WarningCode::RepeatedInWorkdir.with(format!(
        "the job succeeded after {} in {folder}, whose changes there stay; --max-attempts 1 runs it only once",
        text::counted(failed as u64, "failed attempt")
    )))
}
