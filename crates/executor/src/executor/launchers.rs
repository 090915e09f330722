//! Tells the node which images work, and whether it has uv.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use super::{Executor, ExecutorEvent, ExecutorShared};
use crate::os::search::{find_program, find_uv};
use crate::runner::run_error::NotStarted;
use crate::runner::shares::threads::on_own_thread;

/// Time between two looks for images or uv.
const LIST_INTERVAL: Duration = Duration::from_secs(2);
/// How long an image that does not start is not offered.
const WITHDRAWN: Duration = Duration::from_secs(60);

/// What the executor knows of its images.
#[derive(Debug, Default)]
pub(super) struct ImageState {
    offered: Option<BTreeSet<String>>,
    failed: BTreeMap<String, Instant>,
}

impl ExecutorShared {
    /// Withdraws an image in which an attempt could not start, before the leader sends the next one.
    pub(super) async fn check_images(self: &Arc<Self>, missing: &NotStarted) {
        let failed = match missing {
            NotStarted::BrokenImage(name) => Some(name.clone()),
            NotStarted::Protection(_) if self.settings.isolation.images.is_some() => None,
            _ => return,
        };
        let executor = Arc::clone(self);
        let update = on_own_thread(move || executor.update_images(failed.as_deref()));
        let _ = tokio::time::timeout(LIST_INTERVAL, update).await;
    }

    /// Tells the node if its images have changed. `failed` names one that does not start.
    fn update_images(&self, failed: Option<&str>) {
        let found = self.settings.isolation.find_images();
        let mut state = self.images.lock();
        state.failed.extend(failed.map(|name| (name.to_owned(), Instant::now())));
        state.failed.retain(|name, since| found.contains_key(name) && since.elapsed() < WITHDRAWN);
        let names: BTreeSet<String> =
            found.into_keys().filter(|name| !state.failed.contains_key(name)).collect();
        if state.offered.as_ref() != Some(&names) {
            state.offered = Some(names.clone());
            (self.on_event)(ExecutorEvent::Images(names));
        }
    }
}

/// Notices added and removed images until the executor stops.
pub(super) async fn watch_images(executor: Weak<ExecutorShared>) {
    while let Some(executor) = executor.upgrade().filter(|executor| !executor.has_stopped()) {
        let _ = on_own_thread(move || executor.update_images(None)).await;
        tokio::time::sleep(LIST_INTERVAL).await;
    }
}

impl Executor {
    /// Reports whether the node has uv: at once, and then each change until the executor stops.
    pub fn watch_uv(&self) {
        self.shared
            .handle
            .spawn(report_uv(Arc::downgrade(&self.shared), self.shared.settings.accounts.is_some()));
    }
}

async fn report_uv(executor: Weak<ExecutorShared>, has_accounts: bool) {
    // Other accounts cannot run what is in the node's home folder.
    let find = move || if has_accounts { find_program("uv") } else { find_uv() };
    let mut reported = None;
    loop {
        // A folder in `PATH` may hang. That keeps one thread, and not the executor.
        let found = on_own_thread(move || find().is_some()).await;
        let Some(running) = executor.upgrade().filter(|executor| !executor.has_stopped()) else { return };
        if let Ok(has_uv) = found
            && reported.replace(has_uv) != Some(has_uv)
        {
            (running.on_event)(ExecutorEvent::Uv(has_uv));
        }
        drop(running);
        tokio::time::sleep(LIST_INTERVAL).await;
    }
}
