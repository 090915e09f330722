//! What all ways of retrying, and all views of retries, have in common.
//!
//! A job and its retries are *runs* of the same work. Only a retry names the job that it repeats, so the [`Lineage`] is what tells
//! which run is the first and which the newest. [`plan`] decides from it which jobs follow, and what the new jobs wait for.

mod late_result;
mod lineage;
mod planner;
mod reader;

pub use crate::admission::cache::forget_packages;
pub use late_result::{LateResults, wait_for_late_results};
pub use lineage::Lineage;
pub use planner::{Plan, PlanOptions, Selection, is_unmet, plan};
pub use reader::{add_runs, was_forced};
