//! A filter as the text that goes into the fingerprint of a call. A call can be repeated through nodes of several versions, so these
//! bytes must stay. They look like `Debug` output because they began as that.

use std::fmt::Write as _;

use storage::{DetailFilter, EndFilter, JobFilter};

/// Leaves out times, which may be counted from now, and what is added to the filter later. A new field must add nothing unless it is set.
pub(super) fn of(filter: &JobFilter) -> String {
    // Destructured, so that a new field cannot be forgotten here.
    let JobFilter {
        states,
        class,
        labels,
        batch,
        submitter,
        user,
        texts,
        printed,
        reasons,
        end,
        details,
        numbers,
        from_ms: _,
        to_ms: _,
        orders: _,
    } = filter;
    let EndFilter { cause, retried, as_of, from_ms: _, own_retries: _ } = end;
    let DetailFilter { ids, held, search, unchanged_since, node: _ } = details;
    let mut text = format!(
        "JobFilter {{ states: {states:?}, class: {class:?}, labels: {labels:?}, batch: {batch:?}, submitter: {submitter:?}"
    );
    if let Some(user) = user {
        let _ = write!(text, ", user: {user:?}");
    }
    if !printed.is_empty() || !reasons.is_empty() {
        let _ = write!(text, ", printed: {printed:?}, reasons: {reasons:?}");
    }
    if cause.is_some() || retried.is_some() || as_of.is_some() {
        let _ = write!(
            text,
            ", end: EndFilter {{ cause: {cause:?}, retried: {retried:?}, from_ms: None, as_of: {as_of:?}, own_retries: None }}"
        );
    }
    if !numbers.is_empty() {
        let _ = write!(text, ", numbers: {numbers:?}");
    }
    if !ids.is_empty() || held.is_some() || !search.is_empty() || unchanged_since.is_some() {
        let _ = write!(
            text,
            ", details: DetailFilter {{ ids: {ids:?}, node: None, held: {held:?}, search: {search:?}, \
             unchanged_since: {unchanged_since:?} }}"
        );
    }
    let _ = write!(text, ", texts: {texts:?}, from_ms: None, to_ms: None }}");
    text
}
