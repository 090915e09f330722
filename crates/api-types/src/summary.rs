//! The jobs of a filter at a glance.

use std::collections::BTreeMap;

use crate::Job;

objects! {
    /// How many jobs match a filter, and those that changed last. All of it is of one moment.
    pub struct JobSummary {
        /// Jobs by state, whatever `state` names.
        pub counts: BTreeMap<String, u64>,
        /// Jobs that match the whole filter.
        pub total: u64,
        /// Failed jobs without a retry, whatever `state` names.
        pub unretried: u64,
        /// How many of `total` are held.
        pub held: u64,
        /// The groups that have the wanted states. `failed` is there only without `state`.
        pub groups: Vec<JobGroup>,
        /// False if the numbers are too low, because the time ran out or the node lacks a part of the history.
        pub complete: bool,
        /// If the time ran out: the parameter `after` with which the list of jobs goes on.
        pub unread: Option<String>,
        /// As parameter `after` of the list or a bulk call, leaves out the jobs that are accepted later.
        pub start: String,
        pub rev: String,
    }

    /// Jobs in similar states.
    pub struct JobGroup {
        /// `failed` (and not retried), `running`, `waiting` or `ended`, which has those of `failed` too.
        pub name: String,
        pub count: u64,
        /// Last change first.
        pub items: Vec<Job>,
        /// The parameter `after` of the next page, for a call whose `state` names only this group.
        pub next: Option<String>,
    }
}
