//! `job` and `why`: show single jobs.

use std::io::IsTerminal as _;
use std::time::Duration;

use api_types::{Answer, Attempt, Job, NodeLoad, Outcome as JobOutcome, Placement, Why};
use text::{plain_text, text_of_bytes};

use crate::commands::jobs::batch;
use crate::requests::client::{Client, MAX_ITEMS};
use crate::requests::routes::JobOrBatch;
use crate::results::ends::memory_flag;
use crate::selection::{OneJob, Purpose, SelectionFlags, one_job};
use crate::terminal::exit::{Exit, Failure, Outcome};
use crate::terminal::output::{self, cell, local_time, row, safe};
use crate::terminal::table::aligned;
use crate::terminal::warnings;

/// Runs `job ID…`.
pub(crate) async fn show(client: &Client, jobs: SelectionFlags) -> Outcome {
    let jobs = jobs.resolve(client, Purpose::Read).await?;
    let ids = match jobs.filter() {
        Some(filter) => filter.matching(client, MAX_ITEMS).await?.iter().map(|job| job.id).collect(),
        None => jobs.ids(client).await?,
    };
    let mut all = Vec::new();
    for (index, id) in ids.into_iter().enumerate() {
        let found = client.job_or_batch(id).await?;
        if index > 0 && !client.json {
            output::line("")?;
        }
        match found {
            found if client.json => all.push(found),
            JobOrBatch::Job(job) => print(&job, &not_started(client, &job).await)?,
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
    let id = one_job(client, &job.id).await?;
    let answer: Answer<Why> = client.why(id).await?;
    let mut ended = None;
    if !client.json && api_types::is_final(&answer.state) {
        ended = Some(client.job(id).await?);
    }
    client.print(&answer, |why: &Why| {
        // The text is worded to follow "the job", and would repeat the state here.
        let text = why.text.strip_prefix("has failed: ").unwrap_or(&why.text);
        output::line(&output::with_commands(&format!("{}: {text}", why.state)))?;
        why.suggested_memory_bytes
            .iter()
            .try_for_each(|bytes| output::line(&format!("try {}", memory_flag(*bytes))))?;
        let lines = match &ended {
            // Which nodes are free now says nothing about a job that has ended.
            Some(job) if !job.attempts.is_empty() || job.state != "failed" => attempt_lines(job, why),
            _ => node_lines(why),
        };
        lines.iter().try_for_each(|line| output::line(&safe(line)))
    })
}

/// Where each attempt went, and why.
fn attempt_lines(job: &Job, why: &Why) -> Vec<String> {
    let mut lines = Vec::new();
    for attempt in &job.attempts {
        let verb = if has_run(attempt) { "ran on" } else { "was given to" };
        let reason = attempt.why.as_ref().map(|why| format!(": {}", why.text)).unwrap_or_default();
        lines.push(format!("  attempt {} {verb} {}{reason}", attempt.number, attempt.node));
        if let Some(placement) = &attempt.placement {
            lines.extend(placement_lines(placement, &attempt.node));
        }
        let losses = why.losses.iter().filter(|loss| loss.attempt == attempt.number);
        lines.extend(losses.map(|loss| format!("    then {}", loss.text)));
    }
    lines
}

/// Whether the attempt is known to have started.
fn has_run(attempt: &Attempt) -> bool {
    let has_program = attempt.exit_code.is_some() || attempt.signal.is_some() || attempt.cpu_ms.is_some();
    has_program || attempt.state == "succeeded"
}

/// The loads of the chosen node and the runner-up.
fn placement_lines(placement: &Placement, chosen: &str) -> Vec<String> {
    let mut rows = Vec::new();
    for (label, load) in placement.labelled(chosen) {
        let [cpu, memory, slots] = load.main_texts();
        rows.push(vec![label, cpu, memory, slots, load.further_texts().join(", ")]);
    }
    indented("    ", &rows)
}

/// The loads at the choice of a running job's node, and what each node could do now.
fn node_lines(why: &Why) -> Vec<String> {
    let mut lines = Vec::new();
    let mut indent = "  ";
    if let (Some(placement), Some(chosen), "running") = (&why.placement, &why.chosen, why.state.as_str()) {
        lines.push("  when it was given out:".to_string());
        lines.extend(placement_lines(placement, chosen));
        lines.push("  now:".to_string());
        indent = "    ";
    }
    let has_loads = why.nodes.iter().any(|node| node.load.is_some());
    let mut rows = Vec::new();
    for node in &why.nodes {
        let fits = if node.fits { "fits" } else { "does not fit" };
        let reasons: Vec<&str> = node.reasons.iter().map(|reason| reason.text.as_str()).collect();
        let mut row = vec![format!("{} {fits}", node.name)];
        if has_loads {
            row.extend(node.load.as_ref().map(NodeLoad::main_texts).unwrap_or_default());
        }
        row.push(reasons.join("; "));
        rows.push(row);
    }
    lines.extend(indented(indent, &rows));
    lines
}

fn indented(indent: &str, rows: &[Vec<String>]) -> Vec<String> {
    aligned(rows).lines().map(|line| format!("{indent}{line}")).collect()
}

/// A job with this priority does not show it.
const DEFAULT_PRIORITY: u8 = 4;
/// Number of output lines shown with a job.
const OUTPUT_LINES: usize = 10;

/// The numbers of the attempts that were given back before their start. The job itself says only `lost`.
async fn not_started(client: &Client, job: &Job) -> Vec<u32> {
    if job.attempts.iter().all(|attempt| attempt.state != "lost") {
        return Vec::new();
    }
    let why = client.why::<Why>(&job.id).await.unwrap_or_default();
    why.losses.iter().filter(|loss| loss.code == "not-started").map(|loss| loss.attempt).collect()
}

fn print(job: &Job, not_started: &[u32]) -> Result<(), Failure> {
    // Until its program has stopped, a cancelled job has an empty result, which would read as a loss.
    // Only a terminal is told, because scripts may compare the state.
    let is_stopping = job.is_stopping() && std::io::stdout().is_terminal();
    let result = job.result.as_ref().filter(|_| !is_stopping);
    let labels =
        job.labels.iter().filter(|(name, _)| *name != "name").map(|(name, value)| format!("{name}={value}"));
    output::details([
        ("id", job.id.clone()),
        ("number", cell(job.number.map(|number| format!("%{number}")))),
        ("name", cell(job.labels.get("name"))),
        ("class", job.class.clone()),
        ("command", cell(job.shown_command())),
        ("returned", cell(job.returned.as_ref())),
        ("runs in", cell(job.workdir.as_ref())),
        ("packages", cell(job.packages.as_ref())),
        ("files from", job.files_from.join(", ")),
        ("state", state(job, is_stopping)),
        ("priority", cell(Some(job.priority).filter(|priority| *priority != DEFAULT_PRIORITY))),
        ("timeout", cell(timeout(job))),
        ("reason", cell(job.reason.as_ref())),
        ("why", cell(job.text.as_ref())),
        ("progress", cell(job.progress.text.as_ref())),
        ("last line", cell(job.newest_line.as_ref())),
        ("cpu", cell(cpu(job))),
        ("memory", cell(memory(job))),
        ("reserves", reserves(job)),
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
        let state = if not_started.contains(&attempt.number) { "not started" } else { &attempt.state };
        rows.push(row![attempt.number, attempt.node, attempt.term, state, reason, started, finished, why]);
    }
    if rows.len() > 1 {
        output::table(&rows)?;
    }
    print_tail("standard error ends with:", result.and_then(|result| result.stderr_tail.as_deref()))?;
    let printed = result.and_then(JobOutcome::text).map(|output| job.printed(output));
    print_tail("output ends with:", printed.as_deref())?;
    warnings::print(&job.warnings);
    Ok(())
}

fn state(job: &Job, is_stopping: bool) -> String {
    if is_stopping {
        return format!("{} (its node has not reported the end of its program yet)", job.state);
    }
    format!("{}{}", job.state, if job.held { " (held)" } else { "" })
}

/// The time limit, and what is left of it.
fn timeout(job: &Job) -> Option<String> {
    let limit = job.timeout.clone()?;
    let Some(left_ms) = job.time_left_ms(system::clock::wall_ms()) else { return Some(limit) };
    Some(format!("{limit}, {} left", output::duration(Duration::from_millis(left_ms))))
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

/// The cores and the memory that the job asks for.
fn reserves(job: &Job) -> String {
    let cores = job.cpu.as_ref().filter(|cores| cores.as_u64() != Some(0));
    let cores =
        cores.map(|cores| format!("{cores} {}", if cores.as_u64() == Some(1) { "core" } else { "cores" }));
    let memory = job.memory.filter(|bytes| *bytes > 0).map(text_of_bytes);
    cores.into_iter().chain(memory).collect::<Vec<_>>().join(", ")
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

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_cancelled_job_says_so_while_its_program_may_still_run() {
        let shown = |finished_at: Option<&str>| {
            let attempts = json!([{"number": 1, "state": "cancelled", "finished_at": finished_at}]);
            let job: Job = from_value(json!({"state": "cancelled", "attempts": attempts})).unwrap();
            state(&job, job.is_stopping())
        };
        assert_eq!(shown(None), "cancelled (its node has not reported the end of its program yet)");
        assert_eq!(shown(Some("2027-01-04T12:00:00Z")), "cancelled");
    }

    #[test]
    fn an_ended_job_shows_the_loads_of_each_choice_and_only_what_has_started_ran() {
        let placement = json!({
            "load": {"cpu_percent": 30, "memory_percent": 9, "slots_used": 0, "slots": 4},
            "runner_up": "b",
            "runner_up_load": {"cpu_percent": 5, "memory_percent": 10, "slots_used": 2, "slots": 4, "jobs_sent": 2},
        });
        let attempts = json!([
            {"number": 1, "node": "c", "state": "lost"},
            {"number": 2, "node": "a", "state": "succeeded", "why": {"text": "the least loaded"}, "placement": placement},
        ]);
        let job = from_value(json!({"attempts": attempts})).unwrap();
        let why = from_value(json!({"losses": [{"attempt": 1, "text": "c gave it back"}]})).unwrap();
        assert_eq!(
            attempt_lines(&job, &why),
            [
                "  attempt 1 was given to c",
                "    then c gave it back",
                "  attempt 2 ran on a: the least loaded",
                "    a (chosen)     CPU 30%  RAM 9%   0/4 slots in use",
                "    b (runner-up)  CPU 5%   RAM 10%  2/4 slots in use  2 jobs on their way",
            ]
        );
    }
}
