//! Finds result files that several jobs declare under one name, and that one job takes as inputs. That job fails if they differ, but
//! only after all of them have run. It is not refused, because equal files are no conflict and folders are merged.
//!
//! Also finds jobs that write such a file in one `workdir` at the same time, so that each may get the result of another.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use api_types::chunk::Plan;
use file_store::search::{self, Child, Children};
use master::Ledger;
use protocol::inputs::InputSource;
use protocol::{FileKind, JobId, JobSpec, Request, Warning, WarningCode};

use crate::NodeClient;
use crate::limits::COMPARED_OUTPUTS;

/// The warning about the first such file.
pub(super) async fn warning(client: &NodeClient, request: &Request) -> Option<Warning> {
    let has_sources = |job: &Arc<JobSpec>| !job.extensions.input_from.is_empty() || !needs(job).is_empty();
    let may_share =
        |job: &Arc<JobSpec>| job.extensions.workdir.is_some() && !job.extensions.outputs.is_empty();
    if !request.jobs().iter().any(|job| has_sources(job) || may_share(job)) {
        return None;
    }
    let first = match request {
        Request::SubmitAll(batch) => batch.first,
        Request::SubmitBatch(round) => round.jobs.first,
        _ => JobId(0),
    };
    let search = Search {
        client: client.clone(),
        ledger: client.view().await.ok()?.ledger,
        new_jobs: first.following(request.jobs().len()).zip(request.jobs().iter().cloned()).collect(),
    };
    let find = move || search.in_workdirs().or_else(|| search.in_jobs()).or_else(|| search.in_steps());
    let text = tokio::task::spawn_blocking(find).await.ok()??;
    Some(WarningCode::SameOutput.with(text))
}

struct Search {
    client: NodeClient,
    ledger: Ledger,
    new_jobs: BTreeMap<JobId, Arc<JobSpec>>,
}

/// Jobs for which this is equal may use one folder at the same time.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Place<'a> {
    folder: &'a str,
    /// Jobs that name different nodes may have different folders under one path.
    nodes: &'a [String],
    /// Jobs with different parents may wait for each other.
    parents: Vec<JobId>,
}

impl Search {
    fn in_workdirs(&self) -> Option<String> {
        let mut writers: BTreeMap<(Place<'_>, String), (JobId, &JobSpec)> = BTreeMap::new();
        let mut left = COMPARED_OUTPUTS;
        for (id, job) in &self.new_jobs {
            let extensions = &job.extensions;
            let Some(folder) = extensions.workdir.as_deref() else { continue };
            let nodes = if job.bound_folder().is_some() { &[][..] } else { &extensions.nodes };
            let place =
                Place { folder, nodes, parents: extensions.after.iter().map(|parent| parent.job).collect() };
            for name in written_outputs(job) {
                left = left.checked_sub(1)?;
                if !is_one_file(job, &name) {
                    continue;
                }
                let is_shared = match &extensions.step {
                    Some(step) => {
                        step.unexpanded().is_some() && extensions.items.len() != 1 && !take_turns(job, job)
                    }
                    None => {
                        let (first, other) =
                            *writers.entry((place.clone(), name.clone())).or_insert((*id, job));
                        first != *id && !take_turns(job, other)
                    }
                };
                if is_shared {
                    let cause = format!(
                        "several jobs write {name} in {folder}, so a job may get the result of another"
                    );
                    return Some(with_advice(&cause, &name, job));
                }
            }
        }
        None
    }

    fn in_jobs(&self) -> Option<String> {
        let mut checked = BTreeSet::new();
        let mut left = COMPARED_OUTPUTS;
        for job in self.new_jobs.values() {
            let sources: Vec<_> = job.extensions.sources().collect();
            // If all have ended, the files themselves are compared at once.
            if !sources.iter().any(|(id, _)| self.is_open(*id)) || !checked.insert(sources.clone()) {
                continue;
            }
            let mut writers = BTreeMap::new();
            for (source, pattern) in sources {
                for id in self.jobs_of(source) {
                    left = left.checked_sub(1)?;
                    let Some(writer) = self.spec(id) else { continue };
                    left = left.checked_sub(writer.extensions.outputs.len())?;
                    for name in selected_files(writer, pattern) {
                        if *writers.entry(name).or_insert(id) != id {
                            return Some(text("several jobs", name, writer));
                        }
                    }
                }
            }
        }
        None
    }

    fn in_steps(&self) -> Option<String> {
        let all_needs: Vec<_> = self.new_jobs.values().flat_map(|job| needs(job)).collect();
        let mut left = COMPARED_OUTPUTS;
        for writer in self.new_jobs.values() {
            let Some(step) = &writer.extensions.step else { continue };
            if step.unexpanded().is_none() || writer.extensions.items.len() == 1 {
                continue;
            }
            for need in all_needs.iter().filter(|need| need.position == step.position) {
                left = left.checked_sub(writer.extensions.outputs.len())?;
                if let Some(name) = selected_files(writer, need.pattern.as_deref()).first() {
                    return Some(text(&format!("all jobs of the step {}", step.name), name, writer));
                }
            }
        }
        None
    }

    fn is_open(&self, source: JobId) -> bool {
        if let Some(batch) = self.ledger.batch(source) {
            return batch.end().is_none();
        }
        self.new_jobs.contains_key(&source)
            || self.ledger.state(source).is_some_and(|state| !state.is_terminal())
    }

    /// The job itself, or those of a batch's current round.
    fn jobs_of(&self, source: JobId) -> impl Iterator<Item = JobId> {
        let (first, count) = self.ledger.batch(source).map_or((source, 1), |batch| batch.jobs);
        first.following(count as usize)
    }

    fn spec(&self, id: JobId) -> Option<&Arc<JobSpec>> {
        self.new_jobs.get(&id).or_else(|| self.ledger.spec(id)).filter(|job| self.client.sees(job))
    }
}

/// The outputs of a job, or of the items of a chunk. Those run one after another.
fn written_outputs(job: &JobSpec) -> Vec<String> {
    match Plan::parse(&job.payload) {
        Some(plan) => plan.items.into_iter().flat_map(|item| item.outputs).collect(),
        None => job.extensions.outputs.clone(),
    }
}

/// Whether a common limit lets only one of these jobs run at a time.
fn take_turns(one: &JobSpec, other: &JobSpec) -> bool {
    let limits = &one.extensions.limits;
    limits.as_ref().is_some_and(|limits| limits.concurrency == Some(1)) && *limits == other.extensions.limits
}

fn needs(job: &JobSpec) -> &[InputSource] {
    job.extensions.step.as_ref().map_or(&[], |step| &step.needs)
}

fn selected_files<'a>(job: &'a JobSpec, pattern: Option<&str>) -> Vec<&'a String> {
    let is_selected = |name: &str| pattern.is_none_or(|pattern| selects(pattern, Path::new(name)));
    job.extensions.outputs.iter().filter(|name| is_one_file(job, name) && is_selected(name)).collect()
}

/// An output does not say whether it is a folder, so only a name with an extension counts as a file.
fn is_one_file(job: &JobSpec, name: &str) -> bool {
    let extension = Path::new(name).extension().unwrap_or_default().to_string_lossy();
    let mut inputs = job.extensions.stored_files.iter();
    // Outside of steps, braces are a pattern only with a comma.
    let has_braces = name.contains('{') && (name.contains(',') || job.extensions.step.is_some());
    extension.starts_with(char::is_alphabetic)
        && !name.contains(['*', '?', '['])
        && !has_braces
        && !inputs.any(|input| input.kind == FileKind::Archive && input.name == name)
}

/// Whether a pattern would match this file, or a folder above it.
fn selects(pattern: &str, file: &Path) -> bool {
    let children = |folder: &Path| -> std::io::Result<Children<'static>> {
        let child = file.ancestors().find(|path| path.parent() == Some(folder));
        let entry = child.and_then(|path| Some((path.file_name()?.to_owned(), Child::of(path != file))));
        Ok(Box::new(entry.into_iter().map(Ok)))
    };
    let found = search::matching(pattern.trim_end_matches('/'), &children).unwrap_or_default();
    found.iter().any(|path| path != file || !pattern.ends_with('/'))
}

fn text(writers: &str, name: &str, writer: &JobSpec) -> String {
    let cause = format!(
        "{writers} have the output {name}, so the job that takes their results will fail if these files differ"
    );
    with_advice(&cause, name, writer)
}

/// `writer` is one of the jobs.
fn with_advice(cause: &str, name: &str, writer: &JobSpec) -> String {
    let (stem, extension) = name.rsplit_once('.').unwrap_or_default();
    let mut labels = writer.labels.clone();
    if let Some(item) = Plan::parse(&writer.payload).and_then(|plan| plan.items.into_iter().next()) {
        labels.extend(item.labels);
    }
    let Some(cells) = api_types::cells_of(&labels) else {
        return format!("{cause}; put the item into the name, as in {stem}-{{}}.{extension}");
    };
    // A table does not replace `{}`.
    let mut example = stem.trim_end_matches("-{}").to_string();
    for (column, _) in cells {
        example.push_str(&format!("-{{{column}}}"));
    }
    text::safe(&format!("{cause}; put the parameters into the name, as in {example}.{extension}"))
}
