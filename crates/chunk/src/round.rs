//! What a node does before and after an attempt of a chunk, so that its items can move ([`protocol::chunk_rounds`]).

use std::collections::BTreeMap;

use protocol::chunk_rounds::{ItemCounts, ROUND_VARIABLE, RoundEnd};
use protocol::{AttemptEnd, Dispatch, FailureReason, JobSpec, Outcome, StoredFile};

use crate::{EARLIER, EARLIER_OUTPUT, ItemEnd, JobEnd, Plan, Record};

/// The job with what it carries as further inputs, in [`EARLIER`]. `None` if it carries nothing.
#[must_use]
pub fn with_earlier_results(spec: &JobSpec) -> Option<JobSpec> {
    let carried = spec.extensions.carried.as_ref()?;
    let path = |name: &str| format!("{EARLIER}/{name}");
    let mut job = spec.clone();
    let inputs = &mut job.extensions;
    inputs.carried = None;
    inputs.files.insert(path(EARLIER_OUTPUT), carried.output.clone());
    for (name, content) in carried.result_files() {
        inputs.files.insert(path(name), content.clone());
    }
    for file in &carried.stored_files {
        inputs.stored_files.push(StoredFile { name: path(&file.name), ..file.clone() });
    }
    for (name, metadata) in &carried.file_metadata {
        inputs.file_metadata.insert(path(name), *metadata);
    }
    Some(job)
}

/// Adds to a failed attempt of a chunk how its items have fared, and the earlier results if it has lost any of them. Returns other
/// outcomes as they are.
#[must_use]
pub fn end_round(dispatch: &Dispatch, mut outcome: Outcome) -> Outcome {
    let spec = &dispatch.spec;
    let round = spec.env.get(ROUND_VARIABLE).and_then(|number| number.parse::<u32>().ok());
    let Some(round) = round.filter(|_| outcome.end != AttemptEnd::Success) else { return outcome };
    let Some(plan) = Plan::parse(&spec.payload) else { return outcome };
    let records = kept_records(&plan, &outcome);
    let mut counts = ItemCounts { succeeded: 0, failed_in_a_row: 0 };
    let mut has_open_items = false;
    let mut is_complete = true;
    for item in &plan.items {
        let Some(record) = records.get(&item.number) else {
            is_complete = false;
            continue;
        };
        if record.attempt.unwrap_or(1) != dispatch.attempt.attempt {
            continue;
        }
        has_open_items |= record.is_open;
        if record.end == ItemEnd::Succeeded {
            counts.succeeded += 1;
            counts.failed_in_a_row = 0;
        } else {
            counts.failed_in_a_row += 1;
        }
    }
    if round > 1 {
        // A later round gathers the bad inputs, which as jobs would run between good ones.
        counts.failed_in_a_row = counts.failed_in_a_row.min(1);
    }
    if counts.succeeded == 0 {
        counts.failed_in_a_row = counts.failed_in_a_row.max(1);
    }
    let goes_on = has_open_items && is_complete && outcome.end == AttemptEnd::Failure(FailureReason::Exit);
    outcome.round = Some(RoundEnd { counts, retry_pause_ms: goes_on.then(|| plan.retries.pause_ms(round)) });
    match &spec.extensions.carried {
        Some(carried) if !is_complete => with_results_of(carried, outcome),
        _ => outcome,
    }
}

/// The records whose files the attempt has stored.
fn kept_records(plan: &Plan, outcome: &Outcome) -> BTreeMap<u32, Record> {
    Record::of_job(plan, &outcome.output, JobEnd::of(outcome, true))
}

fn with_results_of(earlier: &Outcome, outcome: Outcome) -> Outcome {
    Outcome {
        output: earlier.output.clone(),
        output_bytes: earlier.output_bytes,
        truncated: earlier.truncated,
        stderr_runs: Vec::new(),
        files: earlier.files.clone(),
        stored_files: earlier.stored_files.clone(),
        file_metadata: earlier.file_metadata.clone(),
        lasting_files: earlier.lasting_files.clone(),
        ..outcome
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use protocol::{AttemptRef, JobId, submit};

    use super::*;
    use crate::{Item, Retries};

    /// A letter for each item: `s` has succeeded, `f` has failed, `o` is open, and `-` has no record. Capitals ran in attempt 2.
    fn outcome(items: &str, reason: FailureReason) -> Outcome {
        let mut output = Vec::new();
        for (letter, number) in items.chars().zip(1..).filter(|(letter, _)| *letter != '-') {
            let end = if "sS".contains(letter) { ItemEnd::Succeeded } else { ItemEnd::Failed };
            let attempt = letter.is_uppercase().then_some(2);
            let is_open = "oO".contains(letter);
            output.extend(Record { number, end, attempt, is_open, ..Record::default() }.to_bytes());
        }
        Outcome { output: output.into(), ..Outcome::failure(reason, "failed".into()) }
    }

    fn dispatch(round: u32, carried: Option<Outcome>) -> Dispatch {
        let mut spec = JobSpec { retry_base_ms: 100, ..submit::defaults("sh") };
        let items = (1..=4).map(|number| Item { number, ..Item::default() }).collect();
        spec.payload = Plan { items, retries: Retries::of(&spec), ..Plan::default() }.payload().into();
        spec.env.insert(ROUND_VARIABLE.into(), round.to_string());
        spec.extensions.carried = carried.map(Arc::new);
        Dispatch { attempt: AttemptRef { job: JobId(1), attempt: round }, term: 1, spec: Arc::new(spec) }
    }

    #[test]
    fn a_round_counts_its_own_items_and_goes_on_only_if_all_have_a_record() {
        use FailureReason::{Exit, Timeout};
        for (round, items, reason, succeeded, failed_in_a_row, retry_pause_ms) in [
            (1, "oooo", Exit, 0, 4, Some(100)),
            (1, "fsff", Exit, 1, 2, None),
            (1, "ooos", Exit, 1, 0, Some(100)),
            (1, "soo-", Exit, 1, 2, None),
            (1, "sooo", Timeout, 1, 3, None),
            (1, "----", Exit, 0, 1, None),
            (2, "sOOO", Exit, 0, 1, Some(200)),
            (2, "fSSs", Exit, 2, 0, None),
        ] {
            let ended = end_round(&dispatch(round, None), outcome(items, reason));
            let counts = ItemCounts { succeeded, failed_in_a_row };
            assert_eq!(ended.round, Some(RoundEnd { counts, retry_pause_ms }), "{items}");
        }
    }

    #[test]
    fn an_attempt_that_ends_before_it_has_repeated_the_earlier_records_keeps_them() {
        let earlier = outcome("ssoo", FailureReason::Exit);
        let second = dispatch(2, Some(earlier.clone()));
        let killed = end_round(&second, outcome("s---", FailureReason::Memory));
        assert_eq!((killed.output, killed.end), (earlier.output, AttemptEnd::Failure(FailureReason::Memory)));
        let further = outcome("ssSo", FailureReason::Memory);
        assert_eq!(end_round(&second, further.clone()).output, further.output);
    }
}
