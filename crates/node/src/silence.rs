//! What people are told about attempts whose node is silent.

use master::Ledger;
use protocol::absence::AUTO_AGE_MS;
use protocol::{Attempt, Job};

/// Says that the node of a running job is silent, and how long it is still waited for. `None` unless it is waited for.
#[must_use]
pub fn wait_text(job: &Job, ledger: &Ledger) -> Option<String> {
    let node = job.current()?.node;
    let silence = ledger.silence_of(node)?;
    let wait = ledger.wait_for(job, silence)?;
    let (name, now_ms) = (ledger.name_of(node), ledger.clock_ms());
    let state = match wait.is_restart {
        true => "is restarting".to_string(),
        false => format!("has been silent for {}", duration(now_ms.saturating_sub(silence.since_ms))),
    };
    let left = duration(wait.until_ms.saturating_sub(now_ms));
    Some(format!("runs on {name}, which {state}; the attempt is lost unless it answers within {left}"))
}

/// Names the setting that could have saved an attempt that was lost to silence. `None` if the attempt was short.
#[must_use]
pub fn advice(attempt: &Attempt) -> Option<String> {
    let ran_ms = attempt.finished_wall_ms?.saturating_sub(attempt.started_wall_ms);
    (ran_ms > AUTO_AGE_MS).then(|| {
        format!(
            "attempt {} had run for {}; to wait longer for a silent node, use --lost-after or the setting queue.lost_after",
            attempt.number,
            duration(ran_ms)
        )
    })
}

fn duration(ms: u64) -> String {
    match ms.div_ceil(1_000) {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7_200 => format!("{} min", seconds / 60),
        seconds => format!("{} h {} min", seconds / 3_600, seconds / 60 % 60),
    }
}
