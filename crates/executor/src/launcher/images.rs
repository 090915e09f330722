//! The images that a node offers: the entries of a folder, without those that have failed to start.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Weak;
use std::time::{Duration, Instant};

use super::IsolationSettings;
use crate::executor::{ExecutorEvent, ExecutorShared};

/// Most images of a node, and the longest name. Each report to the leader lists them.
const MAX_IMAGES: usize = 100;
const NAME_BYTES: usize = 100;
/// Time between two looks at the folder.
const LIST_INTERVAL: Duration = Duration::from_secs(2);
/// How long an image that does not start is not offered.
const WITHDRAWN: Duration = Duration::from_secs(60);

/// What the executor knows of its images.
#[derive(Debug, Default)]
pub(crate) struct ImageState {
    offered: Option<BTreeSet<String>>,
    failed: BTreeMap<String, Instant>,
}

impl IsolationSettings {
    /// The images by their names: folders, and files without their ending `.sif`.
    #[must_use]
    pub fn find_images(&self) -> BTreeMap<String, PathBuf> {
        let entries =
            self.images.iter().flat_map(|folder| super::resolved(folder).read_dir()).flatten().flatten();
        let named = entries.filter_map(|entry| {
            let (file, path) = (entry.file_name().into_string().ok()?, entry.path());
            let name = file.strip_suffix(".sif").or(path.is_dir().then_some(&file))?;
            (!file.starts_with('.') && name.len() <= NAME_BYTES).then(|| (name.to_owned(), path))
        });
        named.take(MAX_IMAGES).collect()
    }
}

impl ExecutorShared {
    /// Tells the node if its images have changed. `failed` names one that does not start.
    pub(crate) fn update_images(&self, failed: Option<&str>) {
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
pub(crate) async fn watch_images(executor: Weak<ExecutorShared>) {
    while let Some(executor) = executor.upgrade().filter(|executor| !executor.has_stopped()) {
        let _ = tokio::task::spawn_blocking(move || executor.update_images(None)).await;
        tokio::time::sleep(LIST_INTERVAL).await;
    }
}
