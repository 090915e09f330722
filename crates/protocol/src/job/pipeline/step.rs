//! Steps of a [pipeline](crate::pipeline), as jobs and batches store them. These types must not change.

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::ids::JobId;
use crate::inputs::InputSource;
use crate::job::states::BatchCounts;

/// The place of a job in a pipeline. Other steps are named by their positions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// The batch that is the run, or 0 in a schedule. A copy of the job is not in that batch, but takes its inputs from there.
    pub run: JobId,
    /// From 0.
    pub position: usize,
    /// Unique in the pipeline.
    pub name: String,
    /// The steps whose results the job gets.
    pub needs: Vec<InputSource>,
    /// The steps that it only waits for.
    pub after: Vec<usize>,
    /// The results for each of which the step has a job.
    pub each: Option<InputSource>,
    /// The one of these that this job gets.
    pub item: Option<String>,
}

impl Step {
    /// All steps that must succeed first. One may come twice.
    pub fn parents(&self) -> impl Iterator<Item = usize> + '_ {
        self.each.iter().chain(&self.needs).map(|source| source.position).chain(self.after.iter().copied())
    }

    /// The source of the items, while the job still stands for all of them.
    #[must_use]
    pub fn unexpanded(&self) -> Option<&InputSource> {
        self.each.as_ref().filter(|_| self.item.is_none())
    }
}

/// A step in the record of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepRecord {
    /// The name.
    pub name: String,
    /// The steps that it waits for, sorted.
    pub parents: Vec<usize>,
    /// Whether it has a job for each item.
    pub has_each: bool,
    /// Its newest jobs.
    pub counts: BatchCounts,
    /// Those of them that were answered from the cache.
    pub cached: u32,
}

impl From<&Step> for StepRecord {
    fn from(step: &Step) -> Self {
        let mut parents: Vec<usize> = step.parents().collect();
        parents.sort_unstable();
        parents.dedup();
        let counts = BatchCounts { open: 1, ..BatchCounts::default() };
        Self { name: step.name.clone(), parents, has_each: step.each.is_some(), counts, cached: 0 }
    }
}
