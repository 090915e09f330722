//! The nodes on which a job has failed, which its retries avoid.

use alloc::vec::Vec;

use crate::job::states::AttemptState;
use crate::job::{Job, JobSpec};
use crate::{LAB_HEADER, NodeId};

/// The level from which on jobs avoid such nodes, and retries by hand record them ([`crate::level`]).
pub const LEVEL: u16 = 5;
/// Most nodes that a retry by hand records. The earliest are dropped.
pub const RECORDED_NODES: usize = 8;

impl JobSpec {
    /// Whether failures keep the job from a node. Not for evaluations and jobs of the lab: their workers are attached, so that a
    /// failure says nothing about the node.
    #[must_use]
    pub fn avoids_failed_nodes(&self) -> bool {
        self.extensions.recodex.is_none() && !self.requires.contains_key(LAB_HEADER)
    }
}

impl Job {
    /// The nodes on which this job or the jobs that it repeats have failed, each once, the latest failure last. Does not change while
    /// the job is queued.
    #[must_use]
    pub fn failed_nodes(&self) -> Vec<NodeId> {
        let mut nodes = self.spec.extensions.failed_on.clone();
        for attempt in &self.attempts {
            if attempt.state == AttemptState::Failed {
                nodes.retain(|node| *node != attempt.node);
                nodes.push(attempt.node);
            }
        }
        nodes
    }

    /// The value of [`crate::JobExtensions::failed_on`] for a retry of this job.
    #[must_use]
    pub fn failed_nodes_for_retry(&self) -> Vec<NodeId> {
        let mut nodes = self.failed_nodes();
        nodes.split_off(nodes.len().saturating_sub(RECORDED_NODES))
    }
}
