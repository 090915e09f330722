//! Values of a batch in a template, and its usual form.

use protocol::{BatchEnd, JobState};
use serde_json::{Value, json};
use text::text_of_time;

use super::duration;

/// The batch in the usual body.
pub(super) fn json(batch: &BatchEnd) -> Value {
    json!({
        "id": batch.id.to_string(),
        "name": batch.name,
        "state": batch.state.name(),
        "round": batch.round,
        "total": batch.counts.items(),
        "counts": {
            "succeeded": batch.counts.succeeded, "failed": batch.counts.failed, "cancelled": batch.counts.cancelled,
        },
        "started_at": text_of_time(batch.started_wall_ms),
        "finished_at": text_of_time(batch.finished_wall_ms),
    })
}

/// The value of a name ([`protocol::webhook::template::BATCH_NAMES`]).
pub(super) fn value(batch: &BatchEnd, name: &str) -> String {
    let counts = batch.counts;
    match name {
        "text" => text(batch),
        "log" => {
            format!(
                "{} succeeded, {} failed, {} cancelled",
                counts.succeeded, counts.failed, counts.cancelled
            )
        }
        "batch.id" => batch.id.to_string(),
        "batch.name" => batch.name.clone(),
        "batch.state" => batch.state.name().to_string(),
        "batch.round" => batch.round.to_string(),
        "batch.total" => counts.items().to_string(),
        "batch.succeeded" => counts.succeeded.to_string(),
        "batch.failed" => counts.failed.to_string(),
        "batch.cancelled" => counts.cancelled.to_string(),
        "batch.duration" => duration(batch.started_wall_ms, batch.finished_wall_ms),
        _ => String::new(),
    }
}

/// What happened, in a sentence.
fn text(batch: &BatchEnd) -> String {
    let (name, total) = (if batch.name.is_empty() { "batch" } else { &batch.name }, batch.counts.items());
    match batch.state {
        // Only the final job may have failed.
        JobState::Failed if batch.counts.failed == 0 => {
            format!("{name} failed: its final job did not succeed")
        }
        JobState::Failed => format!("{name} failed: {} of {total} jobs", batch.counts.failed),
        JobState::Cancelled => format!("{name} was cancelled"),
        state => format!("{name} {}: {total} jobs", state.name()),
    }
}
