//! What is said about the end of a job or batch.

use api_types::{AcceptedBatch, Batch, Job, PipelineStep, Retries};
use protocol::JobState;

use crate::requests::client::Client;
use crate::terminal::exit::Exit;
use crate::terminal::notes;
use crate::terminal::output::{self, cell, safe};

/// Says how a job has ended, unless it has succeeded. `name` stands for the job.
pub(crate) fn print_failure(job: &Job, name: &str) {
    if !job.has_succeeded() {
        output::print_notice(&failure_text(job, name));
    }
    if let Some(bytes) = job.suggested_memory_bytes {
        output::print_notice(&format!("try {}", memory_flag(bytes)));
    }
}

/// Lists files that were removed with a job's folder because no `--output` named them.
pub(crate) fn print_removed(names: &[String], of_several: bool) {
    let Some(first) = names.first() else { return };
    let first =
        text::quoted(&if of_several { api_types::DiscardedFiles::output_for(first) } else { first.clone() });
    notes::print(&safe(&format!(
        "removed with the job's folder: {}; --output {first} keeps it, --here runs the job in the current folder",
        names.join(", ")
    )));
}

/// How a job has ended, for somebody who was in it.
pub(crate) fn end_text(job: &Job) -> String {
    match job.state.as_str() {
        "succeeded" => "the job has ended".to_owned(),
        "cancelled" => "the job was cancelled".to_owned(),
        _ => failure_text(job, "the job"),
    }
}

fn failure_text(job: &Job, name: &str) -> String {
    let error = job.result.as_ref().and_then(|result| result.error.as_ref()).map(|text| format!(": {text}"));
    let reason = output::cell(job.reason.as_ref());
    output::with_commands(&format!("{name} {} ({reason}){}", job.state, error.unwrap_or_default()))
}

/// The exit code of the job if it has one. Otherwise 128 + the number of
/// the signal that ended it, as in shells, or the code for its state.
pub(crate) fn exit_of(job: &Job) -> Exit {
    if job.has_succeeded() {
        return Exit::Ok;
    }
    let last = job.attempts.last();
    let code = job.result.as_ref().and_then(|result| result.exit_code).or_else(|| last?.exit_code);
    let signal = last.and_then(|last| last.signal).map(|signal| signal + 128);
    let exit_code = code.or(signal).and_then(|code| u8::try_from(code).ok()).filter(|code| *code != 0);
    match exit_code {
        Some(code) if job.state == "failed" => Exit::Job(code),
        _ => Exit::JobFailed,
    }
}

/// The flag that sets this memory limit.
pub(crate) fn memory_flag(bytes: u64) -> String {
    format!("--memory {}", text::exact_size(bytes))
}

/// Tells how to type `command` for the retry of a job that has ended, if a node knows of one.
pub(crate) async fn retry_advice(client: &Client, job: &Job, command: &str) -> Option<String> {
    if job.has_succeeded() {
        return None;
    }
    let retries: Retries = client.get(&format!("/api/v1/jobs/{}/retries", job.id)).await.ok()?;
    let retry = retries.ids.first()?;
    Some(safe(&format!("{} was retried as a new job: understudy {command} {retry}", job.id)))
}

/// The counts of a step by state: `1 running, 19 succeeded (18 cached)`.
pub(crate) fn step_counts(run: &Batch, step: &PipelineStep) -> String {
    let stops_it = |other: &PipelineStep| step.after.contains(&other.name) && other.state != "succeeded";
    if step.state == "failed" && run.steps.iter().any(stops_it) {
        return "not started".to_string();
    }
    let count = |state: JobState| {
        let jobs = step.counts.get(state.name()).filter(|jobs| **jobs > 0)?;
        let cached =
            (state == JobState::Succeeded && step.cached > 0).then(|| format!(" ({} cached)", step.cached));
        Some(format!("{jobs} {}{}", state.name(), cached.unwrap_or_default()))
    };
    JobState::ALL.into_iter().filter_map(count).collect::<Vec<_>>().join(", ")
}

/// The state of a batch and its counts.
pub(crate) fn summary(batch: &Batch) -> String {
    format!("{}: {}", safe(&batch.state), counts(batch))
}

/// The counts of a batch by state, without zeros: `3 running, 397 succeeded`.
pub(crate) fn counts(batch: &Batch) -> String {
    let last = batch.final_job.iter().map(|last| format!("final job {}", safe(&last.state)));
    batch.states().map(|(state, jobs)| format!("{jobs} {state}")).chain(last).collect::<Vec<_>>().join(", ")
}

/// What a retry of a batch did.
pub(crate) fn retried(answer: &AcceptedBatch) -> String {
    let last = if answer.final_job.is_some() { " and the final job" } else { "" };
    format!("retried {}{last}, round {}", answer.ids.len(), cell(answer.round))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_code_is_the_jobs_own_where_it_has_one() {
        let cases = [
            (json!({"state":"succeeded","result":{"exit_code":0}}), 0),
            (json!({"state":"failed","reason":"exit","result":{"exit_code":7}}), 7),
            (json!({"state":"failed","result":{"exit_code":null},"attempts":[{"signal":9}]}), 137),
            (json!({"state":"failed","reason":"timeout","result":null,"attempts":[]}), 3),
            (json!({"state":"cancelled","result":{"exit_code":7}}), 3),
        ];
        for (job, code) in cases {
            assert_eq!(exit_of(&serde_json::from_value(job.clone()).unwrap()).code(), code, "{job}");
        }
    }
}
