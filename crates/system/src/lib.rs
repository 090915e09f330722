//! Small helpers around the operating system that several packages need: threads whose end is noticed, clocks, folders, free
//! space, processes, ids, the limit of open files, name look-up, pauses between retries, and measurements for metrics.

mod backoff;
pub mod child;
pub mod clock;
mod folder_facts;
pub mod folders;
mod free_space;
mod histogram;
mod ids;
pub mod machine;
mod memory_file;
pub mod name_lookup;
pub mod network;
pub mod open_files;
mod process_usage;
pub mod processes;
mod random;
mod step_error;
pub mod threads;
mod waker;

pub use backoff::Backoff;
pub use folder_facts::FolderFacts;
pub use free_space::{FreeSpace, free_space};
pub use histogram::Histogram;
pub use ids::{IdError, IdGenerator};
pub use memory_file::memory_file;
pub use process_usage::ProcessUsage;
pub use random::{random_u64, random_u128};
pub use step_error::StepError;
pub use waker::Waker;
