//! A chunk is a job that runs several items of `submit --each`, one after another. To the ledger it is an ordinary job of the class `sh`.
//!
//! ```text
//!   command line ──Plan, as the payload──▶ the node's runner ──a Record for each item, as the output──▶ items of the batch
//! ```
//!
//! **Decides:** both formats, which items have a result, whether another round follows, and which of them a retry repeats.
//! **May not touch:** files, processes, clocks.

pub mod compact;
mod overflow;
mod plan;
mod record;
mod retry;
mod round;

pub use overflow::record_ranges;
pub use plan::{Item, Plan, Retries};
pub use record::{ItemEnd, JobEnd, Record};
pub use retry::{keep_unfinished, restore_items};
pub use round::{end_round, with_earlier_results};

/// The level from which all nodes have the runner.
pub const LEVEL: u16 = 4;
/// The label of a chunk. Its value is the number of items.
pub const LABEL: &str = "understudy.chunk";
/// The first argument with which the node's program runs a chunk.
pub const RUNNER: &str = "chunk-runner";
/// How the payload of a chunk begins.
pub const FIRST_LINE: &str = "#!understudy chunk-runner\n";
/// Most items of one chunk.
pub const MAX_ITEMS: usize = 1_000;
/// Most items of a list that is submitted in chunks.
pub const LIST_ITEMS: usize = 250_000;
/// The variable with the number of an item.
pub const ITEM_VARIABLE: &str = "UNDERSTUDY_CHUNK_ITEM";
/// The folder of the job with the inputs that differ from item to item, each [below its own name](item_folder).
pub const INPUTS: &str = ".chunk-inputs";
/// The same for result files.
pub const RESULTS: &str = "chunk-results";
/// The result file with the records for which the job's output has no room. It is the one output that a job need not write.
pub const OVERFLOW: &str = ".understudy-result";
/// The folder of a later attempt with the result files of the one before.
pub const EARLIER: &str = ".chunk-earlier";
/// The file there with its output.
pub const EARLIER_OUTPUT: &str = "output";

/// The name of an item's folder in [`INPUTS`] and [`RESULTS`].
#[must_use]
pub fn item_folder(number: u32) -> String {
    format!("{number:04}")
}
