//! Schedules: jobs at the times of a cron text.

use serde_json::{Map, Value};

use crate::is_default;

objects! {
    /// A job that the cluster makes at the times of a cron text.
    pub struct Schedule {
        pub name: String,
        pub cron: String,
        pub timezone: String,
        pub overlap: String,
        pub catch_up: String,
        pub paused: bool,
        /// The next times. None during a pause without an end.
        pub next: Vec<NextSlot>,
        pub last_job: Option<LastJob>,
        /// Number of times that passed without a job because none could be made.
        pub missed: u64,
        /// The last times, newest first. Not in lists.
        #[serde(skip_serializing_if = "is_default")]
        pub recent: Option<Vec<RecentSlot>>,
        /// The job as it is submitted. Not in lists.
        #[serde(skip_serializing_if = "is_default")]
        #[cfg_attr(test, schemars(with = "Option<crate::JobFields>"))]
        pub job: Option<Map<String, Value>>,
        /// When the pause ends by itself. Absent if it does not.
        #[serde(skip_serializing_if = "is_default")]
        pub paused_until: Option<String>,
    }

    /// A time at which a schedule will make a job.
    pub struct NextSlot {
        pub time: String,
        /// The time in the schedule's zone, for people.
        pub local: String,
        /// What a change of the clocks does to it.
        pub note: Option<String>,
    }

    /// The newest job of a schedule.
    pub struct LastJob {
        pub id: String,
        /// Absent if no node knows the job any more.
        #[serde(skip_serializing_if = "is_default")]
        pub state: Option<String>,
        pub finished_at: Option<String>,
    }

    /// A past time of a schedule, and what became of it.
    pub struct RecentSlot {
        pub time: String,
        pub local: String,
        pub job: Option<String>,
        /// Why there is no job, in a word, or `by-hand`.
        pub reason: Option<String>,
        /// The same in a sentence.
        pub text: Option<String>,
    }

    /// A schedule that was removed.
    pub struct RemovedSchedule {
        pub removed: bool,
        pub schedule: String,
    }
}
