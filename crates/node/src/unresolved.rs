//! Tells the HTTP side of the leader's node, which reads history and stored files, which jobs to [resolve](protocol::inputs).

use std::collections::BTreeMap;

use parking_lot::Mutex;
use protocol::JobId;
use tokio::sync::Notify;

/// The groups of [`master::Action::Resolve`], each with its latest time. At most one for each open job.
#[derive(Debug, Default)]
pub struct Unresolved {
    groups: Mutex<BTreeMap<JobId, u64>>,
    added: Notify,
}

impl Unresolved {
    /// Adds a group.
    pub fn add(&self, group: JobId, wall_ms: u64) {
        self.groups
            .lock()
            .entry(group)
            .and_modify(|known_ms| *known_ms = wall_ms.max(*known_ms))
            .or_insert(wall_ms);
        self.added.notify_one();
    }

    /// Removes the oldest group that is wanted, as soon as there is one.
    pub async fn take(&self, is_wanted: impl Fn(JobId) -> bool) -> (JobId, u64) {
        let first = || {
            let mut groups = self.groups.lock();
            let group = groups.keys().copied().find(|group| is_wanted(*group))?;
            groups.remove_entry(&group)
        };
        loop {
            match first() {
                Some(group) => return group,
                None => self.added.notified().await,
            }
        }
    }
}
