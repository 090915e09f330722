//! `pipeline run`: submits the steps, prints a line as each ends, and writes the final outputs.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use api_types::{AcceptedBatch, Answer, Batch, Job, PipelineStep, is_final};
use clap::Args;
use protocol::JobId;

use super::file::PipelineFile;
use crate::client::{self, Client};
use crate::exit::{Exit, Failure, Outcome};
use crate::jobs::results::target::Target;
use crate::jobs::selection::Filters;
use crate::jobs::{batch, job, results};
use crate::lookup::parse_id;
use crate::output::{self, quoted, safe};
use crate::submission::client_fields;
use crate::submission::files::inputs::Uploads;
use crate::terminal::{meter, table};
use crate::warnings;
use crate::{interrupt, notes};

/// Failed jobs of a step that are shown, and lines of the standard error of each.
const SHOWN_FAILURES: usize = 3;
const SHOWN_LINES: usize = 10;
/// Width of a terminal that does not tell its own.
const COLUMNS: usize = 80;

/// A pipeline to run.
#[derive(Debug, Args)]
pub struct RunFlags {
    /// YAML file with the steps; their inputs are relative to it
    file: PathBuf,
    /// Print the id of the run, which is a batch, and do not wait
    #[arg(long)]
    detach: bool,
    /// Idempotency key: the same key creates no second run [default: a new key]
    #[arg(long, value_name = "TEXT")]
    key: Option<String>,
}

pub(super) async fn run(client: &Client, flags: RunFlags) -> Outcome {
    let (mut file, mut uploads) = (PipelineFile::read(&flags.file)?, Uploads::new(Some(client)));
    file.add_inputs(&mut uploads).await?;
    let mut target = Target::current_folder(uploads.finish().await?.into());
    let key = flags.key.map_or_else(client::new_key, Ok)?;
    let sent = client_fields::send(client, "/api/v1/pipelines", &key, file.submission().into()).await;
    let accepted: Answer<AcceptedBatch> = sent.map_err(|error| file.refusal(error))?;
    warnings::print_with_older(&accepted.warnings, accepted.warning.as_ref());
    let id = parse_id(accepted.batch.as_deref().unwrap_or_default())?;
    let (final_steps, connection) = (file.final_steps(), interrupt::connection_flags());
    let fetch = final_steps.iter().map(|step| {
        let label = safe(&quoted(&format!("step={step}")));
        format!("\n  to get the outputs: understudy output --batch {id} --label {label} --files . --overwrite --follow{connection}")
    });
    let fetch: String = fetch.collect();
    if flags.detach {
        notes::print(&format!("batch {id}{fetch}"));
        return client.print(&accepted, |_| output::line(&id.to_string()));
    }
    interrupt::waits_for(&[id]);
    interrupt::add_advice(&fetch);
    notes::print(&format!("batch {id}"));
    let with_advice = |failure: Failure| Failure { message: failure.message + &fetch, ..failure };
    let ended = follow(client, id).await.map_err(with_advice)?;
    interrupt::has_ended(id);
    interrupt::add_advice(&fetch);
    crate::jobs::batch::print_warnings(client, &ended).await;
    if ended.state == "succeeded" {
        for step in final_steps {
            results::write_to(client, &Filters::of_step(id, step), &mut target).await.map_err(with_advice)?;
        }
        target.print_written();
        return client.print(&ended, |_| Ok(()));
    }
    notes::print_kept();
    let mut lacks_input = false;
    for step in ended.steps.iter().filter(|step| step.state == "failed") {
        lacks_input |= print_failures(client, id, &step.name).await?;
    }
    client.print(&ended, |_| Ok(()))?;
    let end = if ended.state == "failed" { "failed" } else { "was cancelled" };
    let shown = |path: &Path| safe(&quoted(&path.to_string_lossy()));
    // A retry would get the same results of the steps before, and the same globs.
    let message = if lacks_input {
        let path = shown(&flags.file);
        format!(
            "the run {end}\n  check outputs, needs and each in the file, then: understudy pipeline run {path}{connection}"
        )
    } else {
        let folder = flags.file.parent().filter(|folder| !["", "."].map(Path::new).contains(folder));
        let place = folder.map(|folder| format!(" (after cd {})", shown(folder))).unwrap_or_default();
        format!(
            "the run {end}\n  to run the rest again, with --input FILE for a fixed file{place}: understudy batch retry {id}{connection}{fetch}"
        )
    };
    Err(Failure { exit: Exit::JobFailed, message })
}

/// Waits for the end of the run. A terminal shows the open steps below the lines of those that have ended.
async fn follow(client: &Client, id: JobId) -> Result<Box<Answer<Batch>>, Failure> {
    let (mut printed, is_live) = (BTreeSet::new(), !client.json && notes::shows_progress());
    loop {
        let run = batch::poll(client, id, batch::SHOWN_SLICE).await?;
        let line = |step: &PipelineStep| format!("{}: {}", safe(&step.name), batch::step_counts(&run, step));
        let (ended, open): (Vec<_>, Vec<_>) = run.steps.iter().partition(|step| is_final(&step.state));
        if is_live {
            meter::redraw("");
        }
        for text in ended.into_iter().map(line).filter(|text| !client.json && printed.insert(text.clone())) {
            // The outputs are wanted even if nobody reads this.
            let _ = output::line(&text);
        }
        if is_final(&run.state) {
            return Ok(run);
        }
        if is_live {
            let columns =
                rustix::termios::tcgetwinsize(std::io::stderr()).map_or(0, |size| usize::from(size.ws_col));
            let text = open.into_iter().map(line).collect::<Vec<_>>().join("; ");
            meter::redraw(&table::cut(&text, if columns == 0 { COLUMNS } else { columns } - 1));
        }
    }
}

/// Says why jobs of a step have failed. Returns true if one could not get its inputs.
async fn print_failures(client: &Client, run: JobId, step: &str) -> Result<bool, Failure> {
    let mut failed = results::newest_jobs(client, &Filters::of_step(run, step)).await?;
    failed.retain(|job| job.state == "failed");
    for listed in failed.iter().take(SHOWN_FAILURES) {
        if listed.reason.as_deref() == Some("dependency") {
            output::print_notice(&safe(&format!(
                "step {step} did not start, because a step before it did not succeed"
            )));
            return Ok(false);
        }
        let job: Job = client.get(&format!("/api/v1/jobs/{}", listed.id)).await?;
        let item =
            job.labels.get(protocol::item::LABEL).map(|item| format!(" for {item}")).unwrap_or_default();
        let result = job.result.unwrap_or_default();
        let error = result.error.or(job.text).or(job.reason).unwrap_or_default();
        output::print_notice(&safe(&format!("step {step} failed{item}: {error} (job {})", job.id)));
        let tail = text::plain_text(result.stderr_tail.as_deref().unwrap_or_default());
        let advice =
            job.suggested_memory_bytes.map(|bytes| format!("retry with {}", job::memory_flag(bytes)));
        let lines = tail.lines().skip(tail.lines().count().saturating_sub(SHOWN_LINES));
        lines.chain(advice.as_deref()).for_each(|line| output::print_notice(&format!("  {}", safe(line))));
    }
    if failed.len() > SHOWN_FAILURES {
        let (more, connection) = (failed.len() - SHOWN_FAILURES, interrupt::connection_flags());
        output::print_notice(&format!(
            "and {more} more: understudy jobs --batch {run} --state failed{connection}"
        ));
    }
    Ok(failed.iter().any(|job| job.reason.as_deref() == Some("input")))
}
