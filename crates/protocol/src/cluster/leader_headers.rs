//! Headers that the leader adds to nodes in the roster, so that every replica can explain why a node gets no job.

use alloc::format;
use alloc::string::String;

use crate::{JobId, Offer};

/// The level from which on the roster has these headers. An older program would show them as headers of the node.
pub const LEVEL: u16 = 5;
/// Each value is the id of a batch, a space, and the name of a [`BatchPause`].
const PAUSED: &str = "understudy.paused";
/// The node reports from another run than the one in the ledger.
const NOT_ADMITTED: &str = "understudy.not-admitted";
/// The node's ledger differs from the leader's. From [`crate::level::DIGEST_LEVEL`] on.
const DIVERGED: &str = "understudy.diverged";
/// The names of the headers.
pub const HEADERS: [&str; 3] = [PAUSED, NOT_ADMITTED, DIVERGED];

/// The stage of a node's pause for one batch, whose jobs keep failing there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchPause {
    /// The node gets no job of the batch.
    Paused,
    /// It gets one job as a trial, but not the last attempt of a job that has failed there.
    TrialDue,
    /// It gets any one job, because no other has been found for a long time, or it may have been repaired.
    TrialOverdue,
}

impl BatchPause {
    fn value(self, batch: JobId) -> String {
        let name = match self {
            Self::Paused => "paused",
            Self::TrialDue => "due",
            Self::TrialOverdue => "overdue",
        };
        format!("{batch} {name}")
    }
}

impl Offer {
    /// Records that the node is paused for a batch.
    pub fn add_pause(&mut self, batch: JobId, pause: BatchPause) {
        self.headers.entry(PAUSED.into()).or_default().insert(pause.value(batch));
    }

    /// The node's pause for this batch.
    #[must_use]
    pub fn pause(&self, batch: JobId) -> Option<BatchPause> {
        let values = self.headers.get(PAUSED)?;
        let all = [BatchPause::Paused, BatchPause::TrialDue, BatchPause::TrialOverdue];
        all.into_iter().find(|pause| values.contains(&pause.value(batch)))
    }

    /// Records that the node reports from another run than the one in the ledger.
    pub fn set_not_admitted(&mut self) {
        self.headers.entry(NOT_ADMITTED.into()).or_default();
    }

    /// Whether the leader has recorded that.
    #[must_use]
    pub fn is_not_admitted(&self) -> bool {
        self.headers.contains_key(NOT_ADMITTED)
    }

    /// Records that the node's ledger differs from the leader's.
    pub fn set_diverged(&mut self) {
        self.headers.entry(DIVERGED.into()).or_default();
    }

    /// Whether the leader has recorded that.
    #[must_use]
    pub fn has_diverged(&self) -> bool {
        self.headers.contains_key(DIVERGED)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_headers_of_level_5_stay_as_they_are() {
        let mut offer = Offer::default();
        offer.add_pause(JobId(1), BatchPause::Paused);
        offer.add_pause(JobId(2), BatchPause::TrialDue);
        offer.add_pause(JobId(3), BatchPause::TrialOverdue);
        offer.set_not_admitted();
        let values = ["1 paused", "2 due", "3 overdue"].map(|end| format!("{}{end}", "0".repeat(25)));
        let expected =
            [("understudy.paused".into(), values.into()), ("understudy.not-admitted".into(), [].into())];
        assert_eq!(offer.headers, expected.into());
        assert_eq!([2, 4].map(|batch| offer.pause(JobId(batch))), [Some(BatchPause::TrialDue), None]);
    }
}
