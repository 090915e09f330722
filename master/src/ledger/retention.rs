//! Which part of the job history is forgotten.

use protocol::Job;
use protocol::limits::FORGET_JOBS;
use serde::{Deserialize, Serialize};

use crate::ledger::Ledger;

/// The end of the forgotten history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetentionFloor {
    /// Number of the last forgotten end, or 0 if there is none.
    pub upto: u64,
    /// Approximate wall time of that end, in milliseconds since 1970, or 0 if there is none.
    pub wall_ms: u64,
}

impl Ledger {
    /// Returns true if the job's history is forgotten. Its data may still exist: here until the next entry, in other
    /// stores a little longer.
    #[must_use]
    pub fn has_forgotten(&self, job: &Job) -> bool {
        job.ending.is_some_and(|ending| ending.number <= self.retention_floor.upto)
    }

    /// Forgets history. Returns false, without effect, if the command's expectation does not hold.
    pub(crate) fn forget(&mut self, after: u64, upto: u64) -> bool {
        let fits = after == self.retention_floor.upto
            && upto > after
            && upto - after <= FORGET_JOBS
            && upto <= self.last_end();
        if fits {
            let mark = self.end_times.newest(|mark| mark.number <= upto);
            let wall_ms = mark.map_or(self.retention_floor.wall_ms, |mark| mark.wall_ms);
            self.retention_floor = RetentionFloor { upto, wall_ms };
            self.end_times.forget(upto);
            self.keys.forget(upto);
        }
        fits
    }
}
