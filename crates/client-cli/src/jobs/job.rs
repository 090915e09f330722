//! `job`, `why` and `output`: show single jobs.

use std::time::Duration;

use api_types::{Answer, Job, Outcome as JobOutcome, Why};
use clap::Args;
use text::{plain_text, text_of_bytes};

use crate::client::Client;
use crate::exit::{Exit, Failure, Outcome};
use crate::jobs::batch::{self, JobOrBatch};
use crate::jobs::results::plain::{self, Streams};
use crate::jobs::results::{self, ResultFlags};
use crate::jobs::selection::{OneJob, SomeJobs};
use crate::output::{self, cell, local_time, row, safe};
use crate::warnings;

/// Jobs whose output is wanted.
#[derive(Debug, Args)]
pub struct OutputFlags {
    /// Print new output until the job has ended
    #[arg(short, long)]
    follow: bool,
    /// Print standard error instead of standard output
    #[arg(long)]
    stderr: bool,
    /// Number of the attempt whose output to print [default: the last]
    #[arg(long, value_name = "N")]
    attempt: Option<u32>,
    #[command(flatten, next_help_heading = "Results of a job or a batch")]
    results: ResultFlags,
    #[command(flatten, next_help_heading = None::<&str>)]
    jobs: SomeJobs,
}

pub fn parse_duration(text: &str) -> Result<Duration, String> {
    text::parse_ms(text).map(Duration::from_millis).map_err(|error| error.to_string())
}

/// Runs `job ID…`.
pub(crate) async fn show(client: &Client, jobs: &SomeJobs) -> Outcome {
    let mut all = Vec::new();
    for (index, id) in jobs.ids(client).await?.into_iter().enumerate() {
        let found = batch::of_job_or_batch(client, id, None).await?;
        if index > 0 && !client.json {
            output::line("")?;
        }
        match found {
            found if client.json => all.push(found),
            JobOrBatch::Job(job) => print(&job)?,
            JobOrBatch::Batch(batch) => batch::show(client, &batch).await?,
        }
    }
    if client.json {
        output::json_of(&all, jobs.is_one())?;
    }
    Ok(Exit::Ok)
}

/// Runs `why ID`.
pub(crate) async fn why(client: &Client, job: &OneJob) -> Outcome {
    let id = job.id(client).await?;
    let answer: Answer<Why> = client.get(&format!("/api/v1/jobs/{id}/why")).await?;
    let mut ended = None;
    if !client.json && ["succeeded", "failed", "cancelled"].contains(&answer.state.as_str()) {
        ended = Some(client.get::<Job>(&format!("/api/v1/jobs/{id}")).await?);
    }
    client.print(&answer, |why: &Why| {
        output::line(&output::with_commands(&format!("{}: {}", why.state, why.text)))?;
        why.suggested_memory_bytes
            .iter()
            .try_for_each(|bytes| output::line(&format!("try {}", memory_flag(*bytes))))?;
        // Which nodes are free now says nothing about a job that has run.
        if let Some(job) = ended.as_ref().filter(|job| !job.attempts.is_empty()) {
            return print_placements(job);
        }
        why.nodes.iter().try_for_each(|node| {
            let fits = if node.fits { "fits" } else { "does not fit" };
            let reasons: Vec<&str> = node.reasons.iter().map(|reason| reason.text.as_str()).collect();
            output::line(&safe(&format!("  {} {fits}  {}", node.name, reasons.join("; "))))
        })
    })
}

fn print_placements(job: &Job) -> Result<(), Failure> {
    for attempt in &job.attempts {
        let reason = attempt.why.as_ref().map(|why| format!(": {}", why.text)).unwrap_or_default();
        output::line(&safe(&format!("  attempt {} ran on {}{reason}", attempt.number, attempt.node)))?;
    }
    Ok(())
}

/// Runs `output ID…`.
pub(crate) async fn output(client: &Client, flags: &OutputFlags) -> Outcome {
    if flags.results.are_given() {
        return results::run(client, &flags.results, &flags.jobs, flags.follow).await;
    }
    let streams = Streams { is_stderr: flags.stderr, follows: flags.follow, attempt: flags.attempt };
    plain::print(client, &flags.jobs, streams).await
}

/// A job with this priority does not show it.
const DEFAULT_PRIORITY: u8 = 4;
/// Number of output lines shown with a job.
const OUTPUT_LINES: usize = 10;

fn print(job: &Job) -> Result<(), Failure> {
    let result = job.result.as_ref();
    let labels =
        job.labels.iter().filter(|(name, _)| *name != "name").map(|(name, value)| format!("{name}={value}"));
    output::details([
        ("id", job.id.clone()),
        ("number", cell(job.number.map(|number| format!("%{number}")))),
        ("name", cell(job.labels.get("name"))),
        ("class", job.class.clone()),
        ("command", cell(job.command.as_ref())),
        ("runs in", cell(job.workdir.as_ref())),
        ("packages", cell(job.packages.as_ref())),
        ("files from", job.files_from.join(", ")),
        ("state", format!("{}{}", job.state, if job.held { " (held)" } else { "" })),
        ("priority", cell(Some(job.priority).filter(|priority| *priority != DEFAULT_PRIORITY))),
        ("reason", cell(job.reason.as_ref())),
        ("why", cell(job.text.as_ref())),
        ("progress", cell(job.progress.text.as_ref())),
        ("cpu", cell(cpu(job))),
        ("memory", cell(memory(job))),
        ("resources", resources(job)),
        ("retry of", cell(job.retry_of.as_ref())),
        ("answered by", cell(job.answered_by.as_ref())),
        ("submitter", job.submitter.clone()),
        ("labels", labels.collect::<Vec<_>>().join(", ")),
        ("submitted", local_time(Some(&job.submitted_at))),
        ("started", local_time(job.started_at.as_ref())),
        ("finished", local_time(job.finished_at.as_ref())),
        ("exit code", cell(result.and_then(|result| result.exit_code))),
        ("error", cell(result.and_then(|result| result.error.as_ref()))),
        ("suggested", cell(job.suggested_memory_bytes.map(memory_flag))),
        ("files kept until", local_time(job.files_kept_until.as_ref())),
        ("left behind", cell(result.map(|result| result.left_behind.join(", ")))),
        ("output bytes", cell(result.map(|result| result.output_bytes))),
    ])?;
    let mut rows =
        vec![row!["ATTEMPT", "NODE", "TERM", "STATE", "REASON", "STARTED", "FINISHED", "WHY THIS NODE"]];
    for attempt in &job.attempts {
        let (reason, why) = (cell(attempt.reason.as_ref()), cell(attempt.why.as_ref().map(|why| &why.text)));
        let (started, finished) =
            (local_time(Some(&attempt.started_at)), local_time(attempt.finished_at.as_ref()));
        rows.push(row![
            attempt.number,
            attempt.node,
            attempt.term,
            attempt.state,
            reason,
            started,
            finished,
            why
        ]);
    }
    if rows.len() > 1 {
        output::table(&rows)?;
    }
    print_tail("standard error ends with:", result.and_then(|result| result.stderr_tail.as_deref()))?;
    print_tail("output ends with:", result.and_then(JobOutcome::text))?;
    warnings::print(&job.warnings);
    Ok(())
}

/// The flag that sets this memory limit.
pub(crate) fn memory_flag(bytes: u64) -> String {
    format!("--memory {}", text::exact_size(bytes))
}

/// The use of processors by the last attempt.
fn cpu(job: &Job) -> Option<String> {
    let time = |ms| format!("{} of processor time", output::duration(Duration::from_millis(ms)));
    match &job.usage {
        Some(now) => Some(format!("{:.2} cores, peak {:.2}, {}", now.cpu, now.cpu_peak, time(now.cpu_ms))),
        None => job.attempts.last()?.cpu_ms.map(time),
    }
}

/// The use of memory by the last attempt.
fn memory(job: &Job) -> Option<String> {
    let peak = |bytes| format!("peak {}", text_of_bytes(bytes));
    match &job.usage {
        Some(now) => Some(format!("{}, {}", text_of_bytes(now.memory_bytes), peak(now.memory_peak_bytes))),
        None => job.attempts.last()?.memory_peak_bytes.map(peak),
    }
}

/// What the job reserves, and what is free beside it.
fn resources(job: &Job) -> String {
    let mut texts = Vec::new();
    for (name, amount) in &job.resources {
        texts.push(match job.resources_free.get(name) {
            Some(free) if job.state == "running" => {
                format!("{name}: {amount} reserved, {free} free on its node")
            }
            Some(free) => format!("{name}: {amount} needed, at most {free} free on a node"),
            None => format!("{name}: {amount}"),
        });
    }
    texts.join("; ")
}

fn print_tail(title: &str, text: Option<&str>) -> Result<(), Failure> {
    let text = plain_text(text.unwrap_or_default());
    let lines: Vec<&str> = text.trim_end().lines().collect();
    if lines.is_empty() {
        return Ok(());
    }
    output::line(title)?;
    let tail = &lines[lines.len().saturating_sub(OUTPUT_LINES)..];
    tail.iter().try_for_each(|line| output::line(&format!("  {}", output::safe(line))))
}
