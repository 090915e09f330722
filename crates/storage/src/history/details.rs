//! Filters for jobs that need the job itself, not only the columns of its row.

use std::collections::BTreeSet;

use protocol::submit::modules;
use protocol::{Job, JobId, JobState, NodeId, Revision};
use sqlx::{QueryBuilder, Sqlite};

use super::filter::{search_text, searched_text, state_number};
use super::limits::EXCERPT_BYTES;
use super::tables::key;

/// A part of a [`crate::JobFilter`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DetailFilter {
    /// The job is one of these. Empty for all.
    pub ids: BTreeSet<JobId>,
    /// The node of its last attempt.
    pub node: Option<NodeId>,
    /// Whether it is held and has not ended.
    pub held: Option<bool>,
    /// Texts in lower case, each of which is in its id, class, submitter, labels or command, or in what it printed when it failed.
    pub search: Vec<String>,
    /// Its last change has this revision or an earlier one.
    pub unchanged_since: Option<Revision>,
}

pub(super) fn is_held(job: &Job) -> bool {
    job.spec.extensions.held && !job.state.is_terminal()
}

impl DetailFilter {
    /// Whether it asks for something that no statement can decide.
    pub(super) fn reads_jobs(&self) -> bool {
        self.node.is_some() || !self.search.is_empty() || self.unchanged_since.is_some()
    }

    /// Whether the job matches, except for [`Self::fits_search`].
    pub(super) fn fits(&self, job: &Job) -> bool {
        (self.ids.is_empty() || self.ids.contains(&job.id))
            && self.node.is_none_or(|node| job.attempts.last().is_some_and(|last| last.node == node))
            && self.held.is_none_or(|held| held == is_held(job))
            && self.unchanged_since.is_none_or(|rev| job.rev <= rev)
    }

    /// Whether the job has all wanted texts. A failed job that is cut for a list may lack some that the complete one has.
    pub(super) fn fits_search(&self, job: &Job) -> bool {
        if self.search.is_empty() {
            return true;
        }
        let payload = String::from_utf8_lossy(&job.spec.payload[..job.spec.payload.len().min(EXCERPT_BYTES)]);
        let mut parts = vec![search_text(job), modules::public_head(&payload).to_lowercase()];
        parts.extend(job.spec.args.iter().map(|arg| arg.to_lowercase()));
        if let Some(result) = job.result.as_ref().filter(|_| job.state == JobState::Failed) {
            let error = result.error.as_deref().unwrap_or_default();
            parts.extend([error.as_bytes(), &result.stderr, &result.output].map(searched_text));
        }
        self.search.iter().all(|text| parts.iter().any(|part| part.contains(text)))
    }

    /// Adds what a statement can check to a query of the table `jobs`. Begins with `AND`.
    pub(super) fn push(&self, query: &mut QueryBuilder<Sqlite>) {
        if !self.ids.is_empty() {
            query.push(" AND id IN (");
            let mut list = query.separated(", ");
            for id in &self.ids {
                list.push_bind(key(*id));
            }
            query.push(")");
        }
        if self.held == Some(true) {
            query.push(" AND FALSE");
        }
        // Texts stand in a head as they are, so most rows need not be decoded. `lower` knows only ASCII. What failed jobs printed may
        // be in their body, or have colours between its words.
        for text in &self.search {
            let ascii = text.split(|c: char| !c.is_ascii()).max_by_key(|part| part.len()).unwrap_or_default();
            query.push(" AND (state = ").push_bind(state_number(JobState::Failed));
            query.push(" OR instr(search, ").push_bind(text.clone()).push(") > 0");
            query
                .push(" OR instr(CAST(lower(head) AS BLOB), ")
                .push_bind(ascii.as_bytes().to_vec())
                .push(") > 0)");
        }
    }
}
