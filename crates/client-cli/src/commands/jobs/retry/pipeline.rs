//! A retry with changes in the run of a pipeline: reads a new script as its step does, and warns of what stays as it is.

use std::collections::{BTreeMap, BTreeSet};

use api_types::{Batch, Job};
use each::StepShell;
use protocol::stored_file::overlap;
use protocol::{JobState, WarningCode, item};
use serde_json::Value;
use text::counted;

use crate::pipeline::step::Fields;
use crate::requests::client::{Client, MAX_ITEMS};
use crate::requests::routes::{self, JOBS, JobOrBatch};
use crate::selection::filter::Filter;
use crate::selection::lookup::parse_id;
use crate::selection::{Part, Selection, runs};
use crate::terminal::exit::Failure;
use crate::terminal::output::safe;
use crate::terminal::warnings;

/// Fields beside `files` whose change gives other results.
const WORK: [&str; 6] = ["payload", "payload_base64", "args", "env", "outputs", "packages"];

pub(crate) fn change_results(changes: &Fields) -> bool {
    changes.contains_key("files") || changes_work(changes)
}

fn changes_work(changes: &Fields) -> bool {
    WORK.iter().any(|field| changes.contains_key(*field))
}

/// The jobs that run again. Of batches, only those of pipelines are read.
pub(super) async fn retried_jobs(client: &Client, selection: &Selection) -> Result<Vec<Job>, Failure> {
    let mut jobs = Vec::new();
    for part in &selection.parts {
        match part {
            Part::Filter(_) => {
                part.visit(client, &JobState::UNSUCCESSFUL, MAX_ITEMS, |job| jobs.push(job)).await?
            }
            Part::Id(id) => match client.job_or_batch(*id).await? {
                JobOrBatch::Job(job) => jobs.push(job.value),
                JobOrBatch::Batch(run) => jobs.extend(unsuccessful(client, &run).await?),
            },
        }
    }
    Ok(jobs)
}

/// The jobs that a retry of this batch repeats, if it is the run of a pipeline.
pub(crate) async fn unsuccessful(client: &Client, run: &Batch) -> Result<Vec<Job>, Failure> {
    if run.steps.is_empty() {
        return Ok(Vec::new());
    }
    let mut jobs = runs::newest_jobs(client, &Filter::of_batch(parse_id(&run.id)?)).await?;
    jobs.retain(|job| job.state != "succeeded");
    Ok(jobs)
}

/// Fits the changes to those of `jobs` that are steps of pipelines, and prints the warnings.
pub(crate) async fn prepare(client: &Client, jobs: &[Job], changes: &mut Fields) -> Result<(), Failure> {
    let with_step = jobs.iter().filter(|job| job.labels.contains_key("step"));
    let mut runs = BTreeMap::new();
    for id in with_step.filter_map(|job| job.batch.as_ref()).collect::<BTreeSet<_>>() {
        runs.extend(routes::pipeline_run(client, parse_id(id)?).await?.map(|run| (id, run)));
    }
    let step_of = |job: &Job| {
        let steps = &runs.get(job.batch.as_ref()?)?.steps;
        steps.iter().find(|step| job.labels.get("step") == Some(&step.name))
    };
    // Jobs that only follow the failed ones get no changes.
    let follows = |job: &&Job| job.reason.as_deref() == Some("dependency");
    let all_follow = jobs.iter().all(|job| follows(&job));
    let changed = jobs.iter().filter(|job| all_follow || !follows(job));
    if let Some(Value::String(script)) = changes.get("payload") {
        let new_class = changes.get("class").and_then(Value::as_str);
        let (mut kinds, mut seen) = (BTreeSet::new(), BTreeSet::new());
        for job in changed.clone() {
            match step_of(job).filter(|_| each::is_shell(new_class.unwrap_or(&job.class), script)) {
                Some(step) if seen.insert((&job.batch, &step.name)) => {
                    let old: Value = client.fields(&job.id).await?;
                    let shell = StepShell::of_payload(old["payload"].as_str().unwrap_or_default());
                    kinds.insert(Some(ShellStep { has_each: step.each, shell }));
                }
                Some(_) => {}
                None => drop(kinds.insert(None)),
            }
        }
        if let Some(script) = script_for(script, kinds)? {
            changes["payload"] = script.into();
        }
    }
    let has_items =
        changed.into_iter().any(|job| step_of(job).is_some() && job.labels.contains_key(item::LABEL));
    let braces =
        ["args", "env", "outputs"].iter().find_map(|field| each::first_in_field(changes.get(*field)?));
    if let Some(braces) = braces.filter(|_| has_items) {
        warnings::warn(
            WarningCode::Placeholder,
            format!("{braces} stays as it is written; a retry replaces it only in --payload and --script"),
        );
    }
    for run in runs.values().filter(|run| run.state != "succeeded") {
        warn(client, run, jobs, changes).await?;
    }
    Ok(())
}

/// What decides how a step reads a shell script.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ShellStep {
    has_each: bool,
    shell: StepShell,
}

/// The one payload for all jobs. `None` among the kinds stands for jobs that are no such steps.
fn script_for(script: &str, kinds: BTreeSet<Option<ShellStep>>) -> Result<Option<String>, Failure> {
    let read = |kind: Option<ShellStep>| match kind {
        Some(ShellStep { has_each, shell }) => each::shell_script_of_step(script, has_each, shell),
        None => Ok(script.to_string()),
    };
    let scripts = kinds.into_iter().map(read).collect::<Result<BTreeSet<_>, _>>();
    let mut scripts = scripts.map_err(|why| Failure::usage(safe(&why)))?;
    if scripts.len() > 1 {
        return Err(Failure::usage(
            "these jobs would read the script in different ways; retry one step at a time, with --batch BATCH --label step=NAME",
        ));
    }
    Ok(scripts.pop_first())
}

/// Names the steps that keep results from before the changes, and an input that replaces none.
async fn warn(client: &Client, run: &Batch, retried: &[Job], changes: &Fields) -> Result<(), Failure> {
    let new = input_names(changes);
    let (mut added, mut kept) = (new.clone(), Vec::new());
    for item in retried.iter().filter_map(|job| job.labels.get(item::LABEL)) {
        added.retain(|new| !overlap(item::file_of(item), new));
    }
    for step in &run.steps {
        let old = if new.is_empty() { Vec::new() } else { inputs_of(client, run, &step.name).await? };
        let replaces = |new: &String| old.iter().any(|old| overlap(old, new));
        added.retain(|new| !replaces(new));
        let is_changed = new.iter().any(replaces) || (step.state != "succeeded" && changes_work(changes));
        if let Some(jobs) = step.counts.get("succeeded").filter(|jobs| is_changed && **jobs > 0) {
            kept.push(format!("{} of {}", counted(u64::from(*jobs), "job"), step.name));
        }
    }
    if let Some(name) = added.first() {
        warnings::warn(
            WarningCode::OldInput,
            format!(
                "no step has the input {name}, so it replaces nothing; to replace one, retry in the folder of the pipeline's file"
            ),
        );
    }
    if !kept.is_empty() {
        warnings::warn(
            WarningCode::MixedResults,
            format!(
                "the results of {} stay as they were before this change; `pipeline run` makes all anew",
                kept.join(", ")
            ),
        );
    }
    Ok(())
}

/// The inputs of the newest job of a step.
async fn inputs_of(client: &Client, run: &Batch, step: &str) -> Result<Vec<String>, Failure> {
    let path = Filter::of_step(parse_id(&run.id)?, step).path(JOBS);
    let Some(Job { id, .. }) = client.first_job(&path).await? else { return Ok(Vec::new()) };
    let job: Fields = client.fields(id).await?;
    // Its item says nothing about the other jobs of the step.
    let item = job.get("labels").and_then(|labels| labels[item::LABEL].as_str()).map(item::file_of);
    Ok(input_names(&job).into_iter().filter(|name| Some(name.as_str()) != item).collect())
}

fn input_names(job: &Fields) -> Vec<String> {
    job.get("files").and_then(Value::as_object).into_iter().flat_map(Fields::keys).cloned().collect()
}
