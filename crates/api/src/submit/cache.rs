//! Looks for earlier results that answer submitted jobs (`cache`). They are sent to the leader along with the jobs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use protocol::limits::ANSWER_BYTES;
use protocol::{CacheKey, EarlierResult, Job, JobSpec};

use crate::context::ApiContext;
use crate::limits::{ANSWERS_READ_BYTES, CONFIRM_PATIENCE};

/// Adds earlier results to those of these jobs that accept one. Without a majority or history nothing is added, and the jobs run.
pub(crate) async fn add_answers(context: &ApiContext, specs: &mut [Arc<JobSpec>]) {
    let rules = specs.iter().filter_map(|spec| spec.extensions.lookup_rule());
    let mut keys: Vec<CacheKey> = rules.map(|rule| rule.key).collect();
    if keys.is_empty() {
        return;
    }
    let looked_up = keys.len() as u64;
    let mut seen = BTreeSet::new();
    keys.retain(|key| seen.insert(*key));
    let (found, now_ms) = find(context, &keys).await.unwrap_or_default();
    let (mut hits, mut left_bytes) = (0, ANSWER_BYTES);
    for spec in specs {
        let Some(rule) = spec.extensions.lookup_rule() else { continue };
        let Some(answer) = found.get(&rule.key).and_then(|job| earlier_result(job)) else { continue };
        let bytes = answer.outcome.as_ref().map_or(0, |outcome| outcome.weight_bytes());
        if !rule.accepts_age(answer.finished_wall_ms, now_ms) || bytes > left_bytes {
            continue;
        }
        left_bytes -= bytes;
        hits += 1;
        if let Some(rule) = &mut Arc::make_mut(spec).extensions.cache {
            rule.answer = Some(answer);
        }
    }
    context.cache.hits.fetch_add(hits, Ordering::Relaxed);
    context.cache.misses.fetch_add(looked_up - hits, Ordering::Relaxed);
}

fn earlier_result(job: &Job) -> Option<EarlierResult> {
    let outcome = Some(Arc::clone(job.result.as_ref()?));
    Some(EarlierResult { job: job.id, finished_wall_ms: job.finished_wall_ms?, outcome })
}

/// The newest results for these keys, and the cluster's time. The state of this node is confirmed first, so that a result is found as
/// soon as any client has seen it.
async fn find(context: &ApiContext, keys: &[CacheKey]) -> Option<(BTreeMap<CacheKey, Arc<Job>>, u64)> {
    let view = context.confirmed_view(CONFIRM_PATIENCE).await?;
    let history = context.node.handle.history.now()?;
    let mut found = history.answers(keys, ANSWERS_READ_BYTES).await.ok()?;
    found.retain(|_, job| !view.ledger.has_forgotten(job));
    for (key, job) in found.clone() {
        let files = job.result.as_ref().map(|result| result.stored_files.clone()).unwrap_or_default();
        // The new job names these files too. A result without them answers nobody.
        let is_whole = files.is_empty()
            || match context.node.handle.files.now().filter(|_| view.ledger.keeps_files(&job)) {
                Some(store) => crate::files::inputs::place_all(&store, files, CONFIRM_PATIENCE).await.is_ok(),
                None => false,
            };
        if !is_whole {
            found.remove(&key);
        }
    }
    // This time stands still while nothing happens. Whether a result is too old is decided when the job is accepted.
    Some((found, view.ledger.wall_ms()))
}
