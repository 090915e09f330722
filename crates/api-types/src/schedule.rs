//! Schedules: jobs at the times of a cron expression.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use crate::is_default;

objects! {
    /// A job that the cluster makes at the times of a cron expression.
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
        /// The job as it is submitted. In lists only with `definitions`.
        #[serde(skip_serializing_if = "is_default")]
        #[cfg_attr(test, schemars(with = "Option<crate::JobFields>"))]
        pub job: Option<Map<String, Value>>,
        /// The pipeline that runs instead of a job. In lists only with `definitions`.
        #[serde(skip_serializing_if = "is_default")]
        #[cfg_attr(test, schemars(with = "Option<crate::PipelineFields>"))]
        pub pipeline: Option<Map<String, Value>>,
        /// When the pause ends by itself. Absent if it does not.
        #[serde(skip_serializing_if = "is_default")]
        pub paused_until: Option<String>,
        /// The times in English, such as `Every day at 02:30`. Absent for rare forms of `cron`.
        #[serde(skip_serializing_if = "is_default")]
        pub description: Option<String>,
        /// The submitter of its jobs, who owns it. Absent if there is none.
        #[serde(skip_serializing_if = "is_default")]
        pub submitter: String,
        /// No token has that name.
        #[serde(skip_serializing_if = "is_default")]
        pub submitter_lacks_token: bool,
        /// That name has the role `own`, so its programs get `isolated`, unless the cluster has accounts.
        #[serde(skip_serializing_if = "is_default")]
        pub submitter_is_isolated: bool,
        /// Why no connected node could run its job. Not in lists.
        #[serde(skip_serializing_if = "is_default")]
        pub warning: Option<String>,
        /// Those of the schedule, and of each job that it makes. In lists, only why it makes no progress.
        #[serde(skip_serializing_if = "is_default")]
        pub warnings: Vec<crate::Warning>,
    }

    /// Schedules with their last runs, sorted by name.
    pub struct ScheduleRunsPage {
        pub items: Vec<ScheduleRuns>,
        /// The parameter `after` of the next page. Null on the last one.
        pub next: Option<String>,
        pub counts: ScheduleCounts,
        pub rev: String,
    }

    /// A schedule with its last runs and its next day.
    pub struct ScheduleRuns {
        /// With `recent`, without `job`.
        pub schedule: Schedule,
        /// Its times in the next 24 hours: the first of each half hour.
        pub next_day: Vec<String>,
    }

    /// Numbers of schedules, over all pages.
    pub struct ScheduleCounts {
        pub all: usize,
        /// Those whose last job has failed.
        pub failed: usize,
        pub paused: usize,
    }

    /// What a cron expression means in a time zone.
    pub struct SchedulePreview {
        /// As a schedule stores it.
        pub cron: String,
        pub timezone: String,
        /// The times in English. Null for rare forms of `cron`.
        pub description: Option<String>,
        pub next: Vec<NextSlot>,
        /// The first of the next 366 times that a change of the clocks concerns.
        pub clock_change: Option<NextSlot>,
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
        /// The run of a pipeline that began with the job. Then state and times are those of the run.
        #[serde(skip_serializing_if = "is_default")]
        pub batch: Option<String>,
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
        /// The run of a pipeline that began with the job. Then state and times are those of the run.
        #[serde(skip_serializing_if = "is_default")]
        pub batch: Option<String>,
        /// Why there is no job, in a word, or `by-hand`.
        pub reason: Option<String>,
        /// The same in a sentence.
        pub text: Option<String>,
        /// The state of the job. Absent without one, or if this node does not know it any more.
        #[serde(skip_serializing_if = "is_default")]
        pub state: Option<String>,
        #[serde(skip_serializing_if = "is_default")]
        pub started_at: Option<String>,
        #[serde(skip_serializing_if = "is_default")]
        pub finished_at: Option<String>,
    }

    /// A schedule that was removed.
    pub struct RemovedSchedule {
        pub removed: bool,
        pub schedule: String,
    }
}

/// The variable in `client_env` of a step with the time at which `pipeline apply` read its inputs.
pub const INPUTS_COPIED_VARIABLE: &str = "INPUTS_COPIED_AT";
/// Most inputs that [`Schedule::inputs_note`] names.
const NAMED_INPUTS: usize = 5;

impl Schedule {
    /// When the inputs of its pipeline were read. Clients before 0.5.0 did not record it.
    #[must_use]
    pub fn inputs_copied_at(&self) -> Option<&str> {
        self.steps().find_map(|step| step["client_env"][INPUTS_COPIED_VARIABLE].as_str())
    }

    /// Says that all runs of its pipeline get the same copy of the inputs. `None` if it has none.
    #[must_use]
    pub fn inputs_note(&self) -> Option<String> {
        let files = self.steps().filter_map(|step| step["files"].as_object());
        let names: BTreeSet<&str> =
            files.flat_map(Map::keys).filter_map(|name| name.split('/').next()).collect();
        let mut listed = names.iter().copied().take(NAMED_INPUTS).collect::<Vec<_>>().join(", ");
        if names.len() > NAMED_INPUTS {
            listed = format!("{listed} and {} more", names.len() - NAMED_INPUTS);
        }
        let time = match self.inputs_copied_at().and_then(|time| time.get(..16)) {
            Some(minute) => format!("{} UTC", minute.replace('T', " ")),
            None => "the last apply".to_string(),
        };
        let note = format!(
            "Every run gets the same copy of its inputs ({listed}), as of {time}. Apply the file again to send changes."
        );
        (!names.is_empty()).then_some(note)
    }

    fn steps(&self) -> impl Iterator<Item = &Value> {
        self.pipeline.iter().filter_map(|pipeline| pipeline.get("steps")?.as_array()).flatten()
    }
}
