//! Filters for job lists, for jobs in memory and for database rows.

use std::collections::BTreeSet;

use protocol::{FailureReason, Job, JobId, JobState};
use sqlx::{QueryBuilder, Sqlite};

use super::details::DetailFilter;
use super::ends::EndFilter;

/// All fields that are set must match. Of several states, one must match.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobFilter {
    /// States of which the job has one. Empty for all.
    pub states: Vec<JobState>,
    /// Class of the job.
    pub class: Option<String>,
    /// Labels that the job has.
    pub labels: Vec<(String, String)>,
    /// Batch that the job belongs to.
    pub batch: Option<JobId>,
    /// Whose turn the job takes.
    pub submitter: Option<String>,
    /// Who submitted the job. An empty name selects jobs without one.
    pub user: Option<String>,
    /// Texts that the job contains, in lower case.
    pub texts: Vec<String>,
    /// Texts that the job's output, standard error or error contains, in lower case.
    pub printed: Vec<String>,
    /// Reasons for one of which the job has failed. Empty for all jobs.
    pub reasons: Vec<FailureReason>,
    /// The job was accepted at this time or later, in milliseconds since 1970.
    pub from_ms: Option<u64>,
    /// The job was accepted before this time.
    pub to_ms: Option<u64>,
    /// How and when the job ended.
    pub end: EndFilter,
    /// What else it must have.
    pub details: DetailFilter,
    /// The job has one of these numbers. Empty for all.
    pub numbers: BTreeSet<u64>,
    /// The orders of those jobs, which only a ledger knows.
    pub orders: BTreeSet<u64>,
}

impl JobFilter {
    /// Whether the job matches, except for what it printed: see [`Self::fits_printed`].
    pub(crate) fn matches(&self, job: &Job) -> bool {
        let spec = &job.spec;
        (self.states.is_empty() || self.states.contains(&job.state))
            && self.class.as_ref().is_none_or(|class| *class == spec.class)
            && self.batch.is_none_or(|batch| spec.extensions.batch == Some(batch))
            && self.submitter.as_ref().is_none_or(|submitter| *submitter == spec.submitter)
            && self.user.as_ref().is_none_or(|user| *user == spec.extensions.user)
            && self.labels.iter().all(|(name, value)| spec.labels.get(name) == Some(value))
            && self.fits_time(job)
            && self.fits_reason(job)
            && self.details.fits(job)
            && (self.numbers.is_empty() || self.orders.contains(&job.order))
            && (self.texts.is_empty() || {
                let search = search_text(job);
                self.texts.iter().all(|text| search.contains(text))
            })
    }

    /// Whether the job matches. False if that depends on more than the job shows in a list.
    #[must_use]
    pub fn surely_matches(&self, job: &Job) -> bool {
        self.printed.is_empty() && !self.end.is_set() && !self.details.reads_jobs() && self.matches(job)
    }

    /// Whether the filter asks for something that is no column of the tables.
    pub(super) fn reads_results(&self) -> bool {
        !self.printed.is_empty() || !self.reasons.is_empty() || self.end.is_set() || self.details.reads_jobs()
    }

    pub(super) fn fits_reason(&self, job: &Job) -> bool {
        self.reasons.is_empty() || job.reason.is_some_and(|reason| self.reasons.contains(&reason))
    }

    /// Whether the job's result has all wanted texts. The job must be complete, not cut for a list.
    pub(super) fn fits_printed(&self, job: &Job) -> bool {
        if !self.details.fits_search(job) {
            return false;
        }
        self.printed.is_empty()
            || job.result.as_ref().is_some_and(|result| {
                let error = result.error.as_deref().unwrap_or_default();
                let parts = [error.as_bytes(), &result.stderr, &result.output].map(searched_text);
                self.printed.iter().all(|text| parts.iter().any(|part| part.contains(text)))
            })
    }

    /// The bytes that [`Self::fits_printed`] searches.
    pub(super) fn printed_bytes(&self, job: &Job) -> usize {
        let result = job.result.as_ref();
        let searched = if job.state == JobState::Failed { self.details.search.len() } else { 0 };
        result.map_or(0, |result| result.output.len() + result.stderr.len()) * (self.printed.len() + searched)
    }

    /// Whether the job was accepted in the wanted time.
    pub(super) fn fits_time(&self, job: &Job) -> bool {
        self.from_ms.is_none_or(|from_ms| job.submitted_wall_ms >= from_ms)
            && self.to_ms.is_none_or(|to_ms| job.submitted_wall_ms < to_ms)
    }

    /// Whether this job and all that were accepted before it are too old. Jobs that have a start time keep the clock as it was, which
    /// may be slightly behind.
    pub(super) fn is_past(&self, job: &Job) -> bool {
        !job.spec.extensions.has_times() && self.from_ms.is_some_and(|from_ms| job.rising_wall_ms() < from_ms)
    }

    /// Adds the filter to a query of the table `jobs`, for acceptance numbers from `first` to below `end`. Begins with `AND`.
    pub(super) fn push(&self, query: &mut QueryBuilder<Sqlite>, (first, end): (i64, i64)) {
        if !self.states.is_empty() {
            query.push(" AND state IN (");
            let mut list = query.separated(", ");
            for state in &self.states {
                list.push_bind(state_number(*state));
            }
            query.push(")");
        }
        if let Some(class) = &self.class {
            query.push(" AND class = ").push_bind(class.clone());
        }
        if let Some(submitter) = &self.submitter {
            query.push(" AND submitter = ").push_bind(submitter.clone());
        }
        if self.user.as_ref().is_some_and(String::is_empty) {
            query.push(" AND ord NOT IN (SELECT ord FROM labels WHERE name = ").push_bind(USER_LABEL);
            query.push(" AND ord >= ").push_bind(first).push(" AND ord < ").push_bind(end).push(")");
        }
        let batch = self.batch.map(batch_label);
        let user = self.user.as_deref().and_then(user_label);
        for (name, value) in self.labels.iter().chain(&batch).chain(&user) {
            query.push(" AND ord IN (SELECT ord FROM labels WHERE name = ").push_bind(name.clone());
            query.push(" AND value = ").push_bind(value.clone());
            query.push(" AND ord >= ").push_bind(first).push(" AND ord < ").push_bind(end).push(")");
        }
        for text in &self.texts {
            query.push(" AND instr(search, ").push_bind(text.clone()).push(") > 0");
        }
        self.details.push(query);
        if !self.numbers.is_empty() {
            let mut list = query.push(" AND ord IN (").separated(", ");
            for order in &self.orders {
                list.push_bind(super::tables::signed(*order));
            }
            query.push(")");
        }
    }
}

/// Printed bytes in lower case. Colours may stand between words, so a text with them also follows as people see it.
pub(super) fn searched_text(printed: &[u8]) -> String {
    let text = String::from_utf8_lossy(printed);
    let mut searched = text.to_lowercase();
    if text.contains('\u{1b}') {
        searched.push('\n');
        searched.push_str(&text::plain_text(&text).to_lowercase());
    }
    searched
}

/// The row of the table `labels` that stands for the batch of a job. Names of labels have no `=`.
pub(super) fn batch_label(batch: JobId) -> (String, String) {
    ("=batch".to_string(), batch.to_string())
}

/// The name of the row in the table `labels` that stands for the user of a job.
const USER_LABEL: &str = "=user";

/// That row. `None` if the job has no user.
pub(super) fn user_label(user: &str) -> Option<(String, String)> {
    (!user.is_empty()).then(|| (USER_LABEL.to_string(), user.to_string()))
}

/// The row of the table `labels` of a job that was accepted after a clock that was ahead had been corrected, and before the clocks had
/// caught up: its time is earlier than that of some job before it.
pub(super) const CORRECTED_LABEL: (&str, &str) = ("=corrected", "");

/// The text that the parameter `q` searches: id, class, submitter and labels in lower case, one per line.
pub(super) fn search_text(job: &Job) -> String {
    let spec = &job.spec;
    let mut text = format!("{}\n{}\n{}", job.id, spec.class, spec.submitter);
    for (name, value) in &spec.labels {
        text.push('\n');
        text.push_str(name);
        text.push('=');
        text.push_str(value);
    }
    text.to_lowercase()
}

/// The number that represents a state in the database. Never changes.
pub(super) fn state_number(state: JobState) -> i64 {
    match state {
        JobState::Scheduled => 0,
        JobState::Blocked => 1,
        JobState::Queued => 2,
        JobState::Running => 3,
        JobState::Succeeded => 4,
        JobState::Failed => 5,
        JobState::Cancelled => 6,
    }
}
