//! `submit`: submits a job, or one for each item, and prints the ids.

use std::path::{Path, PathBuf};

use api_types::{AcceptedBatch, Answer, text_or_base64, to_json};
use clap::Args;
use each::chunks::{self, ChunkSize};
use serde_json::{Map, Value, json};

use crate::requests::client::Client;
use crate::submission::client_shell;
use crate::submission::files::{current_folder, read_script};
use crate::submission::job_flags::{JobFlags, StdinNotice, print_start, submit};
use crate::submission::webhook::CalledPer;
use crate::submission::{environment, items, packages};
use crate::terminal::exit::{Failure, Outcome};
use crate::terminal::{notes, output};

/// A job, or one for each line of a file or combination of a grid.
#[derive(Debug, Args)]
pub struct SubmitFlags {
    #[command(flatten)]
    job: JobFlags,
    /// Submit a job for each line of this file, or of standard input (`-`); {} stands for the line
    #[arg(long, value_name = "FILE", group = "items", help_heading = "Work")]
    each: Option<PathBuf>,
    /// Submit a job for each combination of values, such as rate=0.1,0.01 or seed=1..3; {NAME} stands for a value (repeatable)
    #[arg(long, value_name = "NAME=VALUES", group = "items", help_heading = "Work")]
    #[arg(conflicts_with_all = ["header", "decimal_point", "null"])]
    grid: Vec<String>,
    #[command(flatten)]
    format: items::FormatFlags,
    /// With --each or --grid: run up to N items in one job, which is faster for short commands; auto chooses N
    #[arg(long, value_name = "N", requires = "items", help_heading = "Work")]
    chunk: Option<ChunkSize>,
    /// Print one id for all jobs, not the id of each
    #[arg(long, requires = "items", help_heading = "Work")]
    print_batch: bool,
    #[command(flatten)]
    replace: items::ReplaceFlags,
    /// With --each or --grid: call the webhook for each job, or once for the batch [default: batch with --webhook-form, else job]
    #[arg(long, value_name = "UNIT", requires = "items", requires = "webhook", help_heading = "Webhooks")]
    webhook_per: Option<CalledPer>,
}

/// Submits the job or jobs and prints their ids.
pub(crate) async fn run(client: &Client, mut flags: SubmitFlags) -> Outcome {
    flags.job = flags.job.or_command();
    let print_hint = |job: &JobFlags| job.unsent_files().inspect(|hint| notes::print(hint));
    let Some(items) = flags.items().await? else {
        let job = submit(client, &flags.job, StdinNotice::Silent).await?;
        print_hint(&flags.job);
        return client.print(&job, |job| output::line(&output::safe(&job.id)).map(|()| print_start(job)));
    };
    let accepted = submit_each(client, &mut flags, &items).await?;
    print_hint(&flags.job);
    client.print(&accepted, |AcceptedBatch { batch, ids, .. }| {
        if flags.print_batch {
            return output::line(&output::cell(batch.as_ref()));
        }
        ids.iter().try_for_each(|id| output::line(id))?;
        let mut jobs = text::counted(ids.len() as u64, "job");
        if flags.chunk.is_some() {
            jobs = format!("{} in {jobs}", text::counted(items.count() as u64, "item"));
        }
        batch.as_ref().inspect(|batch| notes::print(&format!("batch {}, {jobs}", output::safe(batch))));
        Ok(())
    })
}

async fn submit_each(
    client: &Client,
    submission: &mut SubmitFlags,
    items: &each::Items,
) -> Result<Answer<AcceptedBatch>, Failure> {
    let placeholders = submission.replace.placeholders();
    let has_placeholder = |field: &Value| each::has_placeholder(field, items, &placeholders);
    let own_inputs = submission.job.options.files.take_inputs(|path| has_placeholder(&json!(path)));
    let flags = &submission.job;
    let mut job = flags.with_files()?;
    let differ = job.webhook.as_ref().is_some_and(has_placeholder);
    let called_per = flags.options.webhooks.called_per(submission.webhook_per, differ)?;
    let of_batch = if called_per == Some(CalledPer::Batch) { job.webhook.take() } else { None };
    let has_key = flags.options.work.key.is_some();
    let mut packing = None;
    if let Some(size) = submission.chunk {
        chunks::check(&job)?;
        let status = client.status().await?;
        packing = Some(size.resolve(&status, items.count(), has_key)?);
    }
    flags.options.after.add_to(client, &mut job).await?;
    job.payload = flags.payload()?.map(String::from);
    let copies = packing.map_or(items.count(), |packing| packing.copies_of_inputs(items.count()));
    flags.options.files.add_inputs(client, &mut job, copies).await?;
    let exclude = std::mem::take(&mut job.exclude);
    let workdir_id = job.workdir_id.take();
    let script = flags.script.as_deref().map(payload_of_script).transpose()?;
    let of_file = script.as_ref().and_then(|script| script.get("payload")?.as_str());
    let allows_here = own_inputs.is_empty() && flags.options.files.allows_here();
    environment::warn_if_ignored(&job, of_file.or(job.payload.as_deref()), allows_here);
    client_shell::add_to(client, &mut job).await;
    let shell = job.client_shell.take();
    // The cluster does not see the script of a chunk as a payload.
    if let Some((path, text)) = flags.script.as_ref().zip(of_file)
        && packing.is_some()
        && job.packages.is_none()
        && protocol::packages::script::ignores_dependencies(text, false)
    {
        packages::ignored::warn_of(&path.to_string_lossy());
    }
    let packages = job.packages.take().map(|packages| json!(packages));
    let mut batch = each::empty_batch(flags.options.work.name.as_deref(), packages, of_batch);
    let job = to_json(&job).as_object().cloned().unwrap_or_default();
    let mut jobs = items::with_warnings(|found| each::Jobs::new(job, script, items, &placeholders, found))?;
    if !own_inputs.is_empty() {
        items::add_inputs(client, &mut jobs, own_inputs, &flags.options.files.exclude).await?;
    }
    items::with_warnings(|found| {
        jobs.warn_of_unused_names(found);
        Ok(())
    })?;
    let mut older = None;
    if let Some(packing) = packing {
        batch = packing.pack(&jobs, batch, system::clock::wall_ms())?;
    } else {
        batch = jobs.in_batch(batch, jobs.need_escapes() && reads_escapes(client).await)?;
        older = if has_key { jobs.as_older(&batch)? } else { None };
    }
    items::add_exclude(&mut batch, &exclude);
    if let Some(id) = workdir_id {
        current_folder::add_id(&mut batch, &id);
    }
    if let Some(shell) = shell {
        client_shell::add_to_batch(client, &mut batch, &shell).await;
    }
    let response: Answer<AcceptedBatch> = flags.send(client, "/api/v1/jobs/batch", batch, older).await?;
    flags.print_warnings(&response.warnings, response.warning.as_ref());
    if called_per == Some(CalledPer::Job) && submission.webhook_per.is_none() && !differ && items.count() > 1
    {
        notes::print("the webhook is called for each job; with --webhook-per batch once for all");
    }
    Ok(response)
}

/// The field of a job that holds this file.
fn payload_of_script(path: &Path) -> Result<Map<String, Value>, Failure> {
    let (field, text) = match text_or_base64(read_script(path)?) {
        (Some(text), _) => ("payload", Some(text)),
        (None, encoded) => ("payload_base64", encoded),
    };
    Ok([(field.to_string(), json!(text))].into_iter().collect())
}

/// Returns false if a node may be from before 0.4.0, for which a backslash in `outputs` is a part of the name.
async fn reads_escapes(client: &Client) -> bool {
    !client.status().await.is_ok_and(|status| status.level < each::ESCAPES_LEVEL)
}

impl SubmitFlags {
    /// `None` for a single job.
    async fn items(&self) -> Result<Option<each::Items>, Failure> {
        let has_chunks = self.chunk.is_some();
        if let Some(file) = &self.each {
            return items::read(file, &self.format, has_chunks).await.map(Some);
        }
        if self.grid.is_empty() {
            return Ok(None);
        }
        items::with_warnings(|found| each::Items::grid(&self.grid, has_chunks, found)).map(Some)
    }
}
