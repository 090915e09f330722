//! Changes of a job that waits: it is held, released, or given another priority. A job that runs can be requeued.
//!
//! A hold is a mark on the job ([`crate::JobExtensions::held`]), not a state. So a held job goes on waiting for its time, its parents or
//! its pause, and clients that know only the states read it as before. It gets no attempt until it is released.

use serde::{Deserialize, Serialize};

use crate::job::JobSpec;

/// The level of the cluster from which jobs can be adjusted.
pub const LEVEL: u16 = 2;
/// The level from which jobs can be requeued, and submitted held.
pub const REQUEUE_LEVEL: u16 = 3;

/// A change of an open job. It is stored in the log, so new variants are added at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Adjustment {
    /// The job gets no attempt.
    Hold,
    /// The job may get attempts again.
    Release,
    /// The job has this priority, from 0 to 9.
    Priority(u8),
    /// The attempt with this number is stopped, if it is the current one. The job is queued when that attempt is gone.
    Requeue(u32),
}

impl Adjustment {
    /// Whether a job is as this change would leave it.
    #[must_use]
    pub fn is_met_by(self, spec: &JobSpec) -> bool {
        match self {
            Self::Hold => spec.extensions.held,
            Self::Release => !spec.extensions.held,
            Self::Priority(priority) => spec.priority == priority,
            Self::Requeue(_) => false,
        }
    }

    /// Whether such a job can have this change. The attempt of an evaluation runs again when its worker returns, so a hold could not
    /// be kept.
    #[must_use]
    pub fn suits(self, spec: &JobSpec) -> bool {
        self != Self::Hold || spec.extensions.recodex.is_none()
    }

    /// Changes a job.
    pub fn apply_to(self, spec: &mut JobSpec) {
        match self {
            Self::Hold | Self::Release => spec.extensions.held = self == Self::Hold,
            Self::Priority(priority) => spec.priority = priority,
            Self::Requeue(_) => {}
        }
    }
}
