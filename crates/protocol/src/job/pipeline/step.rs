//! Steps of a [pipeline](crate::pipeline), as jobs and batches store them. These types must not change.

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::ids::JobId;
use crate::inputs::InputSource;
use crate::job::states::BatchCounts;

/// From this level of the cluster on, a step can list its items and have `create_folders` ([`crate::level`]).
pub const LISTED_LEVEL: u16 = 4;

/// An item that a step lists.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedItem {
    /// A value, or the name of a file or folder.
    pub name: String,
    /// Whether the step's stored files with this name, and those below it, go only to the job of this item.
    pub is_file: bool,
}

impl ListedItem {
    /// The item as its job gets it.
    #[must_use]
    pub fn text(&self) -> String {
        if self.is_file { crate::item::of_file(&self.name) } else { self.name.clone() }
    }
}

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
    /// The results for each of which the step has a job. Without a pattern it names the step itself, which [lists](ListedItem) its items.
    pub each: Option<InputSource>,
    /// The one of these that this job gets.
    pub item: Option<String>,
}

impl Step {
    /// All steps that must succeed first. One may come twice.
    pub fn parents(&self) -> impl Iterator<Item = usize> + '_ {
        let sources = self.item_source().into_iter().chain(&self.needs);
        sources.map(|source| source.position).chain(self.after.iter().copied())
    }

    /// The results of another step that are the items of this one.
    #[must_use]
    pub fn item_source(&self) -> Option<&InputSource> {
        self.each.as_ref().filter(|source| source.pattern.is_some())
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
