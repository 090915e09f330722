//! What a job stores about an evaluation of [ReCodEx](crate::recodex).

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Data of an evaluation besides the payload of the job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Evaluation {
    /// The front end's id of the job.
    pub id: String,
    /// Required headers of the worker, compared by [`crate::recodex::matches_headers`]. A name may occur more than once.
    pub headers: Vec<(String, String)>,
    /// Length of each frame for the worker in bytes. In the payload the frames are separated by line breaks.
    pub frames: Vec<u32>,
    /// Whether the end of the job is reported to the front end.
    pub notify: bool,
}

impl Evaluation {
    /// Splits the payload of the job into the frames for the worker.
    #[must_use]
    pub fn frames_of(&self, payload: &Bytes) -> Vec<Bytes> {
        let mut from = 0_usize;
        let split = self.frames.iter().map(|bytes| {
            let to = from.saturating_add(*bytes as usize).min(payload.len());
            let frame = payload.slice(from.min(to)..to);
            from = to + 1;
            frame
        });
        split.collect()
    }

    /// Approximate size in memory and in the log.
    #[must_use]
    pub(crate) fn weight_bytes(&self) -> usize {
        let headers: usize = self.headers.iter().map(|(name, value)| name.len() + value.len() + 48).sum();
        self.id.len() + headers + self.frames.len() * 4 + 96
    }
}
