//! Dependencies between jobs: a job can start after others, its *parents*.

use serde::{Deserialize, Serialize};

use crate::ids::JobId;
use crate::job::states::JobState;

/// A job that another one waits for, and how it must end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parent {
    /// The job that must end first.
    pub job: JobId,
    /// How it must end.
    pub on: WantedEnd,
    /// How it ended. `None`: it had not ended when this was written. The gateway fills it in, because apply cannot read the job
    /// history. When the job itself stops waiting, the ledger fills in the rest.
    pub ended: Option<JobState>,
}

/// How a parent must end, so that the job can start. New variants must be added at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WantedEnd {
    /// Successfully.
    Succeeded,
    /// As failed, for any reason.
    Failed,
    /// In any way.
    Ended,
    /// As failed or cancelled. From level 3 on.
    Unsuccessful,
}

impl WantedEnd {
    /// All variants.
    pub const ALL: [Self; 4] = [Self::Succeeded, Self::Failed, Self::Ended, Self::Unsuccessful];

    /// Whether a parent that ended in this state fulfils the condition.
    #[must_use]
    pub fn accepts(self, end: JobState) -> bool {
        match self {
            Self::Succeeded => end == JobState::Succeeded,
            Self::Failed => end == JobState::Failed,
            Self::Ended => end.is_terminal(),
            Self::Unsuccessful => matches!(end, JobState::Failed | JobState::Cancelled),
        }
    }

    /// The name in the public interfaces.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Ended => "ended",
            Self::Unsuccessful => "unsuccessful",
        }
    }

    /// The verb for sentences: what the parent has to do.
    #[must_use]
    pub fn verb(self) -> &'static str {
        match self {
            Self::Succeeded => "succeed",
            Self::Failed => "fail",
            Self::Ended => "end",
            Self::Unsuccessful => "fail or be cancelled",
        }
    }
}

/// What the ends of a job's parents mean for the job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParentsVerdict {
    /// Some have not ended.
    Open,
    /// All have ended as wanted.
    Fulfilled,
    /// One has ended otherwise, so the job never starts.
    Broken,
}

impl ParentsVerdict {
    /// Judges the parents of a job by their ends.
    pub fn of(parents: impl Iterator<Item = Parent>) -> Self {
        let mut verdict = Self::Fulfilled;
        for parent in parents {
            match parent.ended {
                None => verdict = Self::Open,
                Some(end) if parent.on.accepts(end) => {}
                Some(_) => return Self::Broken,
            }
        }
        verdict
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdict(parents: &[(WantedEnd, Option<JobState>)]) -> ParentsVerdict {
        ParentsVerdict::of(parents.iter().map(|(on, ended)| Parent { job: JobId(1), on: *on, ended: *ended }))
    }

    #[test]
    fn each_condition_accepts_its_ends_and_no_open_job() {
        let accepted = |on: WantedEnd| JobState::ALL.map(|state| on.accepts(state));
        assert_eq!(accepted(WantedEnd::Succeeded), [false, false, false, false, true, false, false]);
        assert_eq!(accepted(WantedEnd::Failed), [false, false, false, false, false, true, false]);
        assert_eq!(accepted(WantedEnd::Ended), [false, false, false, false, true, true, true]);
        assert_eq!(accepted(WantedEnd::Unsuccessful), [false, false, false, false, false, true, true]);
    }

    #[test]
    fn one_wrong_end_decides_although_others_are_open() {
        let good = (WantedEnd::Succeeded, Some(JobState::Succeeded));
        let open = (WantedEnd::Ended, None);
        let wrong = (WantedEnd::Failed, Some(JobState::Cancelled));
        assert_eq!((verdict(&[]), verdict(&[good])), (ParentsVerdict::Fulfilled, ParentsVerdict::Fulfilled));
        assert_eq!(
            (verdict(&[open, good]), verdict(&[good, open])),
            (ParentsVerdict::Open, ParentsVerdict::Open)
        );
        assert_eq!(verdict(&[open, wrong, good]), ParentsVerdict::Broken);
    }
}
