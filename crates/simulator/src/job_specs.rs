//! The jobs that simulated clients submit. Which options a job has depends only on its number, so a repeated request is equal.

use protocol::recodex;
use protocol::{FailureReason, JobSpec, KeyLimits, RetryRule, StartTime};

use crate::clients::WantedJob;
use crate::history_digest::HistoryDigest;
use crate::node::LAB_CLASS;
use crate::recodex_workers;
use crate::webhooks::webhooks;

/// Creates job and fingerprint as a gateway does.
pub(crate) fn job_spec(wanted: &WantedJob) -> (JobSpec, [u8; 32]) {
    let payload = wanted.program.payload();
    if wanted.is_evaluation {
        let (id, headers) =
            (format!("e{}", wanted.program.number), recodex_workers::requirements(wanted.program.number));
        return (recodex::job(id, headers, &[payload], true, 3), [0; 32]);
    }
    let number = wanted.program.number;
    let mut fingerprint = [u8::from(wanted.misuse); 32];
    let mut digest = HistoryDigest::new();
    digest.bytes(&payload);
    fingerprint[..8].copy_from_slice(&digest.value().to_le_bytes());
    let mut spec = wanted.program.spec();
    spec.submitter = ["", "anna", "bert"][(number % 3) as usize].to_string();
    if wanted.cpu_milli > 0 {
        // With a time limit, a job may backfill.
        let timeout_ms = (!number.is_multiple_of(4)).then_some(wanted.program.run_ms * (1 + number % 4));
        return (JobSpec { cpu_milli: wanted.cpu_milli, timeout_ms, ..spec }, fingerprint);
    }
    spec.priority = 2 + (number % 5) as u8;
    let extensions = &mut spec.extensions;
    if wanted.is_lab {
        spec.class = LAB_CLASS.to_string();
        extensions.resources.clear();
    } else {
        // Some jobs share one of three keys, which allow one, two or three running jobs.
        let of = (number / 8 % 3) as u32 + 1;
        let limits = || KeyLimits { key: format!("share-{of}"), concurrency: Some(of), rate: None };
        extensions.limits = number.is_multiple_of(8).then(limits);
        (extensions.start, extensions.expires) = start_times(number);
        extensions.webhooks = webhooks(number);
    }
    if number.is_multiple_of(7) {
        extensions.user = "carl".to_string();
    }
    extensions
        .client_env
        .extend(number.is_multiple_of(14).then(|| ("VIRTUAL_ENV".to_string(), format!("/{number}"))));
    // Some jobs have at most one attempt, and others no retry after a failure.
    match number % 10 {
        3 => (extensions.at_most_once, spec.max_attempts, spec.max_lost) = (true, 1, 1),
        6 => {
            extensions.retry =
                Some(RetryRule { on: vec![FailureReason::Timeout], not_exit_codes: Vec::new() })
        }
        _ => {}
    }
    (spec, fingerprint)
}

/// The earliest and the latest time to start. Some jobs start later, some expire unless a slot is free soon, and some do both.
fn start_times(number: u64) -> (Option<StartTime>, Option<StartTime>) {
    let start_ms = 250 * (number % 32);
    match number % 12 {
        1 => (Some(StartTime::After(start_ms)), None),
        5 => (None, Some(StartTime::After(start_ms + 100))),
        7 => (Some(StartTime::After(start_ms)), Some(StartTime::After(start_ms + 400))),
        _ => (None, None),
    }
}
