//! Filters for the items of chunks. A node knows only their jobs: with `--state succeeded` it would leave out all items of a chunk in
//! which one has failed.

use std::cell::Cell;

use api_types::Job;

use crate::exit::Failure;

/// Which items of the selected chunks are wanted.
#[derive(Debug, Default)]
pub(crate) struct ItemFilter {
    /// Names, separated by commas.
    states: Option<String>,
    reasons: Option<String>,
    /// Each is `NAME=VALUE`.
    labels: Vec<String>,
    /// The node has selected the jobs by such filters, so items may be missing.
    is_inexact: bool,
    has_matched: Cell<bool>,
}

impl ItemFilter {
    pub(crate) fn new(states: Option<String>, reasons: Option<String>, labels: Vec<String>) -> Self {
        Self { states, reasons, labels, ..Self::default() }
    }

    /// For a selection that cannot be applied to items.
    pub(crate) fn inexact() -> Self {
        Self { is_inexact: true, ..Self::default() }
    }

    /// To be called for each chunk.
    pub(crate) fn check_exact(&self) -> Result<(), Failure> {
        if self.is_inexact {
            return Err(Failure::usage(
                "these jobs are chunks of several items: select items by --batch, with --state, --reason, --name or --label",
            ));
        }
        Ok(())
    }

    pub(crate) fn matches(&self, item: &Job) -> bool {
        let is_listed = |list: &Option<String>, name: Option<&String>| {
            list.as_ref().is_none_or(|list| list.split(',').any(|one| Some(one) == name.map(String::as_str)))
        };
        let has_label = |label: &String| match label.split_once('=') {
            Some((name, value)) => item.labels.get(name).is_some_and(|own| own == value),
            None => item.labels.contains_key(label),
        };
        let matches = is_listed(&self.states, Some(&item.state))
            && is_listed(&self.reasons, item.reason.as_ref())
            && self.labels.iter().all(has_label);
        self.has_matched.set(self.has_matched.get() || matches);
        matches
    }

    /// To be called at the end. Fails as a selection of jobs does if it is empty.
    pub(crate) fn check_matched(&self) -> Result<(), Failure> {
        let selects = self.states.is_some() || self.reasons.is_some() || !self.labels.is_empty();
        if selects && !self.has_matched.get() { Err(Failure::error("no item matches")) } else { Ok(()) }
    }
}
