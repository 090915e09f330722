//! `retry` and `batch retry`: run jobs again, with the changes that flags name.

mod edited_inputs;
mod pipeline;
mod stored_exclude;

use std::path::PathBuf;

use api_types::{AcceptedBatch, Answer, Batch, JobFields, text_or_base64, to_json};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::{Arg, Args};
use http_service::ApiRequest;
use protocol::JobId;
use protocol::WarningCode;
use protocol::submit::{FieldChange, fields_with};
use protocol::workdir_id;
use serde_json::{Map, Value};

use crate::commands::change::{Change, ChangeFlags};
use crate::requests::client::{self, Client};
use crate::requests::routes::{self, BATCHES, JobOrBatch};
use crate::results::ends;
use crate::selection::lookup::batch::QUERY_IDS;
use crate::selection::{Part, Purpose, Selection};
use crate::submission::files::read_script;
use crate::submission::job_options::{ChangeableOptions, JobOptions, pair};
use crate::terminal::exit::{Exit, Failure, Outcome};
use crate::terminal::{output, warnings};

/// Jobs to run again, and how.
#[derive(Debug, Args)]
pub struct RetryCommand {
    /// Also run the jobs again that failed because they were to start after these [default: with a change]
    #[arg(long, overrides_with = "no_dependents")]
    dependents: bool,
    /// Run only the selected jobs again, and at once, even if they were to start after others
    #[arg(long)]
    no_dependents: bool,
    /// Also run the named jobs again if they have succeeded; the jobs that depended on them do not follow
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    selected: ChangeFlags,
    #[command(flatten)]
    changes: JobChangeFlags,
}

/// What differs from the old jobs.
#[derive(Debug, Args)]
#[command(mut_args = without_default)]
pub struct JobChangeFlags {
    /// Another command to run as typed, after `--`; with --payload or --script, its arguments
    #[arg(last = true, value_name = "COMMAND", help_heading = "Changes of work")]
    command: Vec<String>,
    /// Another payload, such as a shell script in quotes
    #[arg(long, value_name = "TEXT", conflicts_with = "script", help_heading = "Changes of work")]
    payload: Option<String>,
    /// Read another payload from this file
    #[arg(long, value_name = "FILE", help_heading = "Changes of work")]
    script: Option<PathBuf>,
    /// Argument of the script, in place of all old ones (repeatable)
    #[arg(
        long = "arg",
        value_name = "TEXT",
        allow_hyphen_values = true,
        conflicts_with = "command",
        help_heading = "Changes of work"
    )]
    args: Vec<String>,
    /// Environment variable to add or change (repeatable)
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair, help_heading = "Changes of work")]
    env: Vec<(String, String)>,
    /// Label to add or change, such as name=second (repeatable)
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair, help_heading = "Changes of work")]
    set_label: Vec<(String, String)>,
    #[command(flatten)]
    options: ChangeableOptions,
}

/// What a change does not name stays as the old job has it, so the defaults of a new job do not apply.
fn without_default(flag: Arg) -> Arg {
    let is_change = flag.get_help_heading().is_some_and(|heading| heading.starts_with("Changes"));
    let help = flag.get_help().filter(|_| is_change).map(ToString::to_string);
    match help.as_ref().and_then(|help| help.split_once(" [default: ")) {
        Some((text, "none]")) => flag.help(format!("{text}, or none")),
        Some((text, _)) => flag.help(text.to_string()),
        None => flag,
    }
}

impl JobChangeFlags {
    /// The fields that change. Reads the files. Those for a pipeline are stored as `pipeline run` stores them, so that its next
    /// run finds the results in the cache.
    async fn fields(
        self,
        client: &Client,
        jobs: &Selection,
        is_pipeline: bool,
    ) -> Result<Map<String, Value>, Failure> {
        let Self { command, payload, script, args, env, set_label, options } = self;
        let mut options = JobOptions::from(options);
        options.files.stores_all = is_pipeline;
        let (env, labels) = (env.into_iter().collect(), set_label.into_iter().collect());
        let mut job = options.with_packages(JobFields { env, labels, ..options.fields() })?;
        options.files.add_to(&mut job)?;
        let mut payload = script.as_deref().map(read_script).transpose()?.or(payload.map(String::into_bytes));
        if payload.is_none() && !command.is_empty() {
            crate::submission::shell_text::advice(&command)
                .inspect(|advice| warnings::warn(WarningCode::ScriptText, advice));
            (job.class, payload) = ("sh".to_string(), Some(protocol::EXEC_SCRIPT.into()));
        }
        (job.payload, job.payload_base64) = payload.map(text_or_base64).unwrap_or_default();
        job.args = [args, command].concat();
        let has_patterns = options.files.needs_stored_exclude() && stored_exclude::is_known(client).await?;
        if has_patterns {
            options.files.exclude = stored_exclude::combined(client, jobs, &options.files).await?;
        }
        options.files.add_inputs(client, &mut job, 1).await?;
        if !has_patterns {
            job.exclude.clear();
        }
        let mut fields = to_json(&job).as_object().cloned().unwrap_or_default();
        if job.class.is_empty() {
            fields.remove("class");
        }
        for name in fields_with(FieldChange::Removable) {
            if let Some(value) = fields.get_mut(name).filter(|value| **value == "none") {
                *value = Value::Null;
            }
        }
        if options.files.anywhere {
            fields.insert(workdir_id::FIELD.to_string(), Value::Null);
        }
        // Nodes before 0.6.0 refuse the field, and their jobs are not bound.
        if fields.contains_key(workdir_id::FIELD) && client.status().await?.level < workdir_id::LEVEL {
            fields.remove(workdir_id::FIELD);
        }
        // A job has files or a folder, so the new one takes the place of the other.
        match (&job.workdir, job.files.is_empty()) {
            (Some(_), _) => fields.insert("files".to_string(), Value::Null),
            (None, false) => fields.insert("workdir".to_string(), Value::Null),
            (None, true) => None,
        };
        Ok(fields)
    }
}

/// Sends the script of a file in the field in which a node replaces no placeholders.
fn keep_braces(changes: &mut Map<String, Value>) {
    let script = changes.get("payload").and_then(Value::as_str).filter(|script| script.contains(['{', '@']));
    if let Some(encoded) = script.map(|script| STANDARD.encode(script)) {
        changes.remove("payload");
        changes.insert("payload_base64".to_string(), encoded.into());
    }
}

/// Runs `retry`.
pub(crate) async fn run(client: &Client, flags: RetryCommand) -> Outcome {
    let RetryCommand { dependents, no_dependents, force, selected: ChangeFlags { yes, jobs }, changes } =
        flags;
    let mut change = if force { Change::forced_retry() } else { Change::retry() };
    let mut jobs = jobs.resolve(client, Purpose::Change(change.states)).await?;
    if force {
        change.query = forced_query(client, &jobs).await?;
    }
    let has_file = changes.script.is_some();
    let mut changes = changes.fields(client, &jobs, false).await?;
    change.confirm(client, &mut jobs, yes).await?;
    edited_inputs::warn(client, &jobs, &changes).await;
    if changes.is_empty() && !dependents && !no_dependents {
        return change.send(client, &jobs).await;
    }
    if pipeline::change_results(&changes) {
        match pipeline::retried_jobs(client, &jobs).await {
            Ok(selected) => pipeline::prepare(client, &selected, &mut changes).await?,
            // Without the jobs it is unknown how they read a script.
            Err(failure) if changes.contains_key("payload") => return Err(failure),
            // The retry itself says what is wrong with the selection.
            Err(_) => {}
        }
    }
    if has_file {
        keep_braces(&mut changes);
    }
    change.route = "resubmit";
    if no_dependents {
        change.query.push_str(if force { "&dependents=0" } else { "?dependents=0" });
    }
    change.body = Some(Value::Object(changes));
    match change.send(client, &jobs).await {
        // A node of 0.3.0 refuses this field by name.
        Err(failure)
            if failure.exit == Exit::Usage && failure.message.contains(protocol::file_metadata::FIELD) =>
        {
            change.body.iter_mut().for_each(crate::submission::client_fields::remove_metadata);
            change.send(client, &jobs).await
        }
        sent => sent,
    }
}

/// The query for `--force`. Refuses filters, batches and common names, with which one word would replace many results.
async fn forced_query(client: &Client, jobs: &Selection) -> Result<String, Failure> {
    let mut ids = Vec::new();
    for part in &jobs.parts {
        if let Part::Id(id) = part
            && matches!(client.job_or_batch(*id).await?, JobOrBatch::Job(_))
        {
            ids.push(id.to_string());
        }
    }
    if ids.len() < jobs.parts.len() || (jobs.has_named_jobs && ids.len() > 1) {
        return Err(Failure::usage(
            "--force takes the ids or numbers of jobs, not a batch, a filter or several jobs by name; understudy jobs lists them",
        ));
    }
    if client.status().await?.level < protocol::forced::LEVEL {
        return Err(Failure::error("--force works only after all nodes are updated"));
    }
    ids.truncate(QUERY_IDS);
    Ok(format!("?force=1&following={}", ids.join(",")))
}

/// Runs `batch retry`.
pub(crate) async fn of_batch(
    client: &Client,
    id: JobId,
    changes: JobChangeFlags,
    repeats_final: bool,
) -> Outcome {
    let (path, jobs) = (format!("{BATCHES}/{id}"), Selection::of_id(id));
    let batch: Batch = client.send(ApiRequest::get(&path), None).await?;
    let has_file = changes.script.is_some();
    let mut changes = changes.fields(client, &jobs, !batch.steps.is_empty()).await?;
    edited_inputs::warn(client, &jobs, &changes).await;
    if pipeline::change_results(&changes) {
        let selected = pipeline::unsuccessful(client, &batch).await?;
        pipeline::prepare(client, &selected, &mut changes).await?;
    }
    if has_file {
        keep_braces(&mut changes);
    }
    let body = (!changes.is_empty()).then_some(Value::Object(changes));
    let route = if body.is_some() { "resubmit" } else { "retry" };
    let query = if repeats_final { "?final=1" } else { "" };
    let sent = client.write(&format!("{path}/{route}{query}"), body.as_ref()).await;
    let answer: Answer<AcceptedBatch> =
        sent.map_err(|error| client::of_newer_route(routes::without_id(error, id)))?;
    warnings::print(&answer.warnings);
    client.print(&answer, |answer| output::line(&ends::retried(answer)))
}
