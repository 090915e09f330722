//! The work of the cluster over time.

use crate::Leader;

objects! {
    /// What the cluster did in a range of time, in equal steps.
    pub struct Series {
        /// When the first step begins.
        pub from: String,
        /// Now. The last step ends here, so it is shorter than the others.
        pub to: String,
        pub step_ms: u64,
        /// The steps, oldest first. Those at the beginning are left out if their jobs are not all known.
        pub items: Vec<SeriesStep>,
        /// Why steps are left out: `retention` has deleted jobs, the node lacks a part of the `history`, or it is still `reading` it.
        pub incomplete: Option<String>,
        /// The median of the waiting times in all steps.
        pub wait_median_ms: Option<u64>,
        /// The nodes that became leader in this time, oldest first: at most the last 20.
        pub leaders: Vec<Leader>,
        /// For the parameter `as_of` of lists, which leaves out the jobs that are not counted here yet.
        pub as_of: String,
    }

    /// One step of a series.
    pub struct SeriesStep {
        /// When it begins.
        pub at: String,
        /// Number of jobs that ended so.
        pub succeeded: u64,
        pub failed: u64,
        pub cancelled: u64,
        /// Number of jobs whose first attempt began.
        pub started: u64,
        /// The median time that those had waited, within 7 %.
        pub wait_median_ms: Option<u64>,
        /// The time that all jobs together waited. Divided by the length of the step, the mean length of the queue.
        pub waiting_ms: u64,
        /// The time that all attempts together ran. Divided by the length of the step, the mean number of slots in use.
        pub running_ms: u64,
    }
}
