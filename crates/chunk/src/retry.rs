//! The job that repeats a chunk holds only the items that have not succeeded.

use std::collections::BTreeMap;

use protocol::submit::FieldError;
use protocol::{FailureReason, Job, JobSpec, JobState};

use crate::{ItemEnd, JobEnd, LABEL, Plan, Record};

/// Removes from `new`, which repeats `old`, the items that have succeeded. Does nothing if `old` is no chunk. A copy of a chunk
/// that has succeeded keeps all items.
///
/// # Errors
/// `new` has a change that would not reach the items.
pub fn keep_unfinished(old: &Job, new: &mut JobSpec) -> Result<(), FieldError> {
    let Some(mut plan) = Plan::parse(&old.spec.payload) else { return Ok(()) };
    if let Some(field) = fixed_field(&old.spec, new) {
        return Err(FieldError::new(field, "cannot be changed for a chunk; submit its failed items again"));
    }
    if let Some(result) = old.result.as_ref().filter(|_| old.state != JobState::Succeeded) {
        let records = Record::of_job(&plan, &result.output, JobEnd::of(result, false));
        let end_of = |number| records.get(&number).map(|record| record.end);
        plan.items.retain(|item| end_of(item.number) != Some(ItemEnd::Succeeded));
        if matches!(old.reason, Some(FailureReason::Timeout | FailureReason::Memory)) {
            put_interrupted_last(&mut plan, &records);
        }
    }
    set_plan(new, plan);
    Ok(())
}

/// Gives `new`, which repeats a later run of a chunk, all items of its `first` run.
pub fn restore_items(first: &JobSpec, new: &mut JobSpec) {
    if let Some(plan) = Plan::parse(&first.payload) {
        set_plan(new, plan);
    }
}

fn set_plan(new: &mut JobSpec, mut plan: Plan) {
    // The job has the variables and labels of a change, which replace those of the items.
    for item in plan.items.iter_mut().chain(&mut plan.shapes) {
        item.env.retain(|name, _| !new.env.contains_key(name));
        item.labels.retain(|name, _| !new.labels.contains_key(name));
    }
    plan.secrets.clone_from(&new.extensions.secrets);
    new.labels.insert(LABEL.to_string(), plan.items.len().to_string());
    new.payload = plan.payload().into();
    new.extensions.shares_payload = false;
    // A copy can be made of an open job.
    new.extensions.carried = None;
}

/// An item that exceeds a limit each time would otherwise keep those behind it from ever running.
fn put_interrupted_last(plan: &mut Plan, records: &BTreeMap<u32, Record>) {
    let is_stopped = |number| records.get(&number).is_some_and(|record| record.end == ItemEnd::Stopped);
    let stopped = plan.items.iter().position(|item| is_stopped(item.number));
    // A runner that is killed writes no record.
    let unrecorded = plan.items.iter().position(|item| !records.contains_key(&item.number));
    if let Some(index) = stopped.or(unrecorded) {
        plan.items[index..].rotate_left(1);
    }
}

/// The first field that differs, of those that the plan depends on or that mean nothing for a chunk.
fn fixed_field(old: &JobSpec, new: &JobSpec) -> Option<&'static str> {
    let (before, now) = (&old.extensions, &new.extensions);
    let rate = |job: &JobSpec| job.extensions.limits.as_ref().and_then(|limits| limits.rate);
    let pauses = |job: &JobSpec| [job.retry_base_ms, job.retry_max_ms];
    let fields = [
        ("class", old.class == new.class),
        ("payload", old.payload == new.payload),
        ("args", old.args == new.args),
        ("stdin", old.stdin == new.stdin),
        ("outputs", before.outputs == now.outputs),
        ("workdir", before.workdir.is_some() == now.workdir.is_some()),
        ("image", before.image == now.image),
        ("quiet_limit", before.quiet_limit_ms == now.quiet_limit_ms),
        ("limits.rate", rate(old) == rate(new)),
        ("cache", before.cache.is_some() == now.cache.is_some()),
        ("at_most_once", before.at_most_once == now.at_most_once),
        ("max_attempts", old.max_attempts == new.max_attempts),
        ("retry", before.retry == now.retry && pauses(old) == pauses(new)),
    ];
    fields.into_iter().find(|(_, is_same)| !is_same).map(|(name, _)| name)
}
