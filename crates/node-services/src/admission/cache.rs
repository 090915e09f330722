//! Looks for earlier results that answer submitted jobs (`cache`). They are sent to the leader along with the jobs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use node::NodeView;
use protocol::limits::ANSWER_BYTES;
use protocol::submit::PACKAGES_VARIABLE;
use protocol::{CacheKey, CacheRule, EarlierResult, Job, JobExtensions, JobSpec, Warning, WarningCode};

use crate::NodeClient;
use crate::limits::{ANSWERS_READ_BYTES, CONFIRM_PATIENCE};

/// The variables of `client_env` that name an environment.
const ENVIRONMENTS: [&str; 2] = ["VIRTUAL_ENV", "CONDA_PREFIX"];
/// A value of [`PACKAGES_VARIABLE`] that matches no other, not even itself.
const UNKNOWN_PACKAGES: &str = "unknown";

/// Whether a job accepts an earlier result.
pub(super) fn is_wanted(specs: &[Arc<JobSpec>]) -> bool {
    specs.iter().any(|spec| spec.extensions.lookup_rule().is_some())
}

/// Adds earlier results to those of these jobs that accept one. Without a majority or history nothing is added, and the jobs run.
pub(crate) async fn add_answers(client: &NodeClient, specs: &mut [Arc<JobSpec>]) {
    let rules = specs.iter().filter_map(|spec| spec.extensions.lookup_rule());
    let mut keys: Vec<CacheKey> = rules.map(|rule| rule.key).collect();
    let mut seen = BTreeSet::new();
    keys.retain(|key| seen.insert(*key));
    // Confirmed, so that a result is found as soon as any client has seen it.
    let (found, now_ms) = match client.confirmed_view(CONFIRM_PATIENCE).await {
        Some(view) => {
            (find(client, &view, &keys, ANSWERS_READ_BYTES).await.unwrap_or_default(), view.ledger.wall_ms())
        }
        None => Default::default(),
    };
    let mut left_bytes = ANSWER_BYTES;
    for spec in specs.iter_mut().filter(|spec| spec.extensions.lookup_rule().is_some()) {
        let earlier = spec.extensions.lookup_rule().and_then(|rule| found.get(&rule.key));
        if earlier.is_some_and(|earlier| may_have_other_folder(&earlier.spec, spec)) {
            client.cache.misses.fetch_add(1, Ordering::Relaxed);
            continue;
        }
        let job = &mut Arc::make_mut(spec).extensions;
        let checksum = packages_checksum(job).cloned();
        let Some(rule) = &mut job.cache else { continue };
        rule.answer = answer(client, rule, checksum.as_ref(), &found, (now_ms, &mut left_bytes));
        if let Some(earlier) = rule.answer.as_ref().and(found.get(&rule.key)) {
            let warnings = not_compared(job, earlier);
            job.warnings.extend(warnings);
        }
    }
}

/// The result that answers a job, if it fits into `left_bytes`. Counts the hit or miss. The ledger's time `now_ms` stands still while
/// nothing happens, so the age is checked again when the command is applied. `packages` is the job's [`packages_checksum`].
pub(crate) fn answer(
    client: &NodeClient,
    rule: &CacheRule,
    packages: Option<&String>,
    found: &BTreeMap<CacheKey, Arc<Job>>,
    (now_ms, left_bytes): (u64, &mut usize),
) -> Option<EarlierResult> {
    let bytes = |answer: &EarlierResult| answer.outcome.as_ref().map_or(0, |outcome| outcome.weight_bytes());
    let earlier = found.get(&rule.key).filter(|job| !may_have_other_packages(job, packages));
    let answer = earlier.and_then(|job| earlier_result(job));
    let answer = answer
        .filter(|answer| rule.accepts_age(answer.finished_wall_ms, now_ms) && bytes(answer) <= *left_bytes);
    *left_bytes -= answer.as_ref().map_or(0, bytes);
    let counter = if answer.is_some() { &client.cache.hits } else { &client.cache.misses };
    counter.fetch_add(1, Ordering::Relaxed);
    answer
}

/// The key has only the path of a folder, under which machines may have different ones.
fn may_have_other_folder(earlier: &JobSpec, job: &JobSpec) -> bool {
    let Some(id) = job.bound_folder() else { return false };
    match earlier.bound_folder() {
        Some(before) => !id.matches("", &before.folder),
        None => !id.excluded.is_empty(),
    }
}

/// The checksum of the client's environment, if the job runs in that. One with `packages` does not, and has those in its key.
pub(crate) fn packages_checksum(job: &JobExtensions) -> Option<&String> {
    job.client_env.get(PACKAGES_VARIABLE).filter(|_| job.packages.is_none())
}

/// Older clients, and jobs outside an environment, do not say what is installed.
fn may_have_other_packages(earlier: &Job, packages: Option<&String>) -> bool {
    let Some(now) = packages else { return false };
    let variables = &earlier.spec.extensions.client_env;
    match variables.get(PACKAGES_VARIABLE) {
        Some(before) => before != now || before == UNKNOWN_PACKAGES,
        None => ENVIRONMENTS.iter().any(|name| variables.contains_key(*name)),
    }
}

/// For the copy of a job that runs again: its packages may have changed since it was submitted.
pub fn forget_packages(job: &mut JobExtensions) {
    if let Some(checksum) = job.client_env.get_mut(PACKAGES_VARIABLE) {
        *checksum = UNKNOWN_PACKAGES.into();
    }
}

/// Says what may differ between a job and the earlier one that answers it, although their keys are equal.
fn not_compared(job: &JobExtensions, earlier: &Job) -> Vec<Warning> {
    let ended = text::text_of_time(earlier.finished_wall_ms.unwrap_or_default());
    let used = format!("the job did not run, and has the result of job {} from {ended}", earlier.id);
    let mut warnings = Vec::new();
    if let Some(folder) = &job.workdir {
        let text = format!(
            "{used}; the files in {folder} were not compared. Send them with --input instead of running in that folder, or leave out --cache"
        );
        warnings.push(WarningCode::CacheWorkdir.with(text));
    }
    for name in ENVIRONMENTS {
        let before = earlier.spec.extensions.client_env.get(name);
        if job.packages.is_none() && before != job.client_env.get(name) {
            let text = format!("{used}, which ran with another {name}; --cache=0s runs it again");
            warnings.push(WarningCode::CacheEnvironment.with(text));
            break;
        }
    }
    warnings
}

fn earlier_result(job: &Job) -> Option<EarlierResult> {
    let outcome = Some(Arc::clone(job.result.as_ref()?));
    Some(EarlierResult { job: job.id, finished_wall_ms: job.finished_wall_ms?, outcome })
}

/// The newest results for these keys, as many as have about `limit_bytes`.
pub(crate) async fn find(
    client: &NodeClient,
    view: &NodeView,
    keys: &[CacheKey],
    limit_bytes: u64,
) -> Option<BTreeMap<CacheKey, Arc<Job>>> {
    let history = client.node.handle.history.now()?;
    let mut found = history.answers(keys, limit_bytes).await.ok()?;
    found.retain(|key, job| !view.ledger.has_forgotten(job) && !view.ledger.is_withdrawn(key));
    for (key, job) in found.clone() {
        let files = job.result.as_ref().map(|result| result.stored_files.clone()).unwrap_or_default();
        // The new job names these files too. A result without them answers nobody.
        let is_kept = files.iter().all(|file| view.ledger.keeps_file(&job, &file.name));
        let is_whole = files.is_empty()
            || match client.node.handle.files.now().filter(|_| is_kept) {
                Some(store) => {
                    crate::admission::files::place_all(&store, files, CONFIRM_PATIENCE).await.is_ok()
                }
                None => false,
            };
        if !is_whole {
            found.remove(&key);
        }
    }
    Some(found)
}
