//! Pipelines: steps that pass files on. A *run* is a batch that begins with one job for each step. When the items of a step with `each`
//! are known, its job becomes that of the first item, and the batch gets jobs for the others.

pub mod inputs;
pub mod item;
pub mod step;

use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::batch::{Batch, BatchRound, RoundStart};
use crate::ids::JobId;
use crate::job::JobSpec;
use crate::webhook::Webhook;

/// The label that names the step of a job.
pub const LABEL: &str = "step";
/// The ids that a round of a run reserves: that of the batch, and those of all jobs that it may get.
pub const RUN_IDS: usize = crate::limits::BATCH_JOBS + 1;

/// A checked pipeline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pipeline {
    /// The name of its runs. May be empty.
    pub name: String,
    /// The job of each step, with [`crate::JobExtensions::step`]; at least one.
    pub steps: Vec<Arc<JobSpec>>,
    /// Who is told how a run ended.
    pub webhooks: Vec<Arc<Webhook>>,
}

impl Pipeline {
    /// The first round of the run with this id.
    #[must_use]
    pub fn run(self, batch: JobId) -> BatchRound {
        let Self { name, steps: mut specs, webhooks } = self;
        for JobSpec { labels, extensions, .. } in specs.iter_mut().map(Arc::make_mut) {
            extensions.batch = Some(batch);
            if let Some(step) = &mut extensions.step {
                step.run = batch;
                labels.insert(LABEL.to_string(), step.name.clone());
                labels.entry("name".to_string()).or_insert_with(|| step.name.clone());
            }
        }
        let jobs = Batch { first: JobId(batch.0.wrapping_add(1)), specs, key: None, fingerprint: [0; 32] };
        BatchRound { batch, start: RoundStart::First { name, webhooks }, has_final: false, jobs }
    }
}
