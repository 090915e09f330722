//! How the failed items of a chunk move to another node. A *round* gives each open item one attempt.
//!
//! ```text
//!   attempt 1, round 1 ──outcome with a pause──▶ ledger: `carried` ──dispatch──▶ attempt 2, round 2 ──▶ the job's result
//! ```
//! The outcome of each attempt includes what it has been given, so the last one is the result of all items.

use alloc::format;
use alloc::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::job::outcome::Outcome;
use crate::job::states::{AttemptEnd, FailureReason};
use crate::job::{Job, JobSpec};

/// The level from which on items move, and count for the health of a node ([`crate::level`]).
pub const LEVEL: u16 = 5;
/// In a dispatch: the number of the attempt's first round, from 1.
pub const ROUND_VARIABLE: &str = "_UNDERSTUDY_CHUNK_ROUND";
/// In a dispatch: set if another node could run the job. The attempt then has one round.
pub const MOVES_VARIABLE: &str = "_UNDERSTUDY_CHUNK_MOVES";

const PAYLOAD_START: &[u8] = b"#!understudy chunk-runner";

/// What a failed attempt says about its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ItemCounts {
    /// The items that have succeeded in it.
    pub succeeded: u32,
    /// The items that have failed after the last of those.
    pub failed_in_a_row: u32,
}

impl ItemCounts {
    /// Those of a job that is no chunk.
    pub const ONE_FAILURE: Self = Self { succeeded: 0, failed_in_a_row: 1 };
}

/// How a failed attempt of a chunk has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoundEnd {
    /// Of this attempt alone.
    pub counts: ItemCounts,
    /// The pause before the next round. `None` if no item is to run again.
    pub retry_pause_ms: Option<u64>,
}

impl JobSpec {
    /// Whether this is a chunk whose only retries are those of its items, so that each of its failures ends a round.
    #[must_use]
    pub fn has_rounds(&self) -> bool {
        self.max_attempts == 1 && self.class == "sh" && self.payload.starts_with(PAYLOAD_START)
    }
}

impl Outcome {
    /// The pause before the items that this attempt has left open run again. `None` if there are none.
    #[must_use]
    pub fn retry_pause_ms(&self) -> Option<u64> {
        self.round?.retry_pause_ms
    }
}

impl Job {
    /// Drops what an ended job has carried. That becomes its result if it has no other.
    pub fn settle_carried(&mut self) {
        if self.spec.extensions.carried.is_none() {
            return;
        }
        let carried = Arc::make_mut(&mut self.spec).extensions.carried.take();
        let Some(carried) = carried.filter(|_| self.result.is_none()) else { return };
        let mut result = Arc::unwrap_or_clone(carried);
        if self.reason != Some(FailureReason::Exit) {
            let end = self.reason.map_or(self.state.name(), FailureReason::name);
            result.end = AttemptEnd::Failure(self.reason.unwrap_or(FailureReason::Signal));
            result.error = Some(format!("it ended as {end} while items were still to be retried"));
            result.exit_code = None;
        }
        self.result = Some(Arc::new(result));
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::{AttemptDetails, JobExtensions, codec};

    #[test]
    fn rounds_have_these_bytes_and_are_left_out_below_their_level() {
        let counts = ItemCounts { succeeded: 7, failed_in_a_row: 3 };
        let plain = Outcome::success(Bytes::new());
        let outcome = Outcome { round: Some(RoundEnd { counts, retry_pause_ms: Some(9) }), ..plain.clone() };
        let bytes = codec::encode(&outcome);
        assert!(bytes.ends_with(&[2, 1, 7, 7, 3, 1, 9]), "{bytes:?}");
        assert_eq!((outcome.level(), codec::decode(&bytes)), (LEVEL, Ok(outcome.clone())));
        assert_eq!(outcome.clone().for_level(LEVEL - 1), plain);

        let details = AttemptDetails { items: Some(counts), ..AttemptDetails::default() };
        assert_eq!(codec::encode(&details), [2, 1, 4, 7, 3]);
        assert_eq!(codec::decode(&[2, 1, 4, 7, 3]), Ok(details));

        let job = JobExtensions { carried: Some(Arc::new(outcome)), ..JobExtensions::default() };
        let bytes = [&[2, 1, 51], &bytes[..]].concat();
        assert_eq!((codec::encode(&job), job.level()), (bytes.clone(), LEVEL));
        assert_eq!(codec::decode(&bytes), Ok(job));
    }
}
