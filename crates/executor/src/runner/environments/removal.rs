//! Removes unused environments and caches, those first that were used longest ago.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::SystemTime;

use super::folders::{self, CACHE, PYTHONS};
use super::{Entry, Environments, Owner, State};

/// Most environments that a node keeps, however small they are.
const MAX_ENVIRONMENTS: usize = 1_000;

/// How much is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Extent {
    BeyondLimit,
    AllUnused,
}

/// Something that nobody uses.
enum Unused {
    /// Its place among the entries.
    Environment(usize),
    /// That of this owner.
    Cache(String),
    /// The cache and the Pythons of an owner without environments.
    Owner(String),
}

impl Environments {
    /// Removes all environments, caches and Pythons that no job uses now. Returns the number of such environments.
    pub async fn remove_unused(self: &Arc<Self>) -> usize {
        self.remove(Extent::AllUnused).await
    }

    /// Removes what is beyond the limits, and what no job will use again.
    pub(crate) async fn keep_limit(self: &Arc<Self>) {
        self.remove(Extent::BeyondLimit).await;
    }

    async fn remove(self: &Arc<Self>, extent: Extent) -> usize {
        let environments = Arc::clone(self);
        let removal = tokio::task::spawn_blocking(move || environments.remove_now(extent));
        let removed = removal.await.unwrap_or_default();
        if removed > 0 {
            let count = text::counted(removed as u64, "unused environment");
            tracing::info!(name: "packages", "Has removed {count}");
            // Their fork servers may have come from one of them.
            self.supervisors.end_idle().await;
        }
        removed
    }

    fn remove_now(&self, extent: Extent) -> usize {
        let _removal = self.removal.lock();
        self.save_uses();
        let Some(_alone) = self.runners.try_exclusive() else { return 0 };
        self.measure_owners();
        let mut removed = 0;
        loop {
            let is_beyond = extent == Extent::AllUnused || self.usage().bytes > self.limit_bytes;
            let mut owners = self.owners.lock();
            let mut state = self.state.lock();
            if state.is_closed {
                return removed;
            }
            let unused = match state.entries.iter().position(|entry| !entry.is_offered && !entry.is_in_use())
            {
                Some(place) => Some(Unused::Environment(place)),
                None if is_beyond || state.entries.len() > MAX_ENVIRONMENTS => {
                    self.oldest_unused(&state, &owners, extent)
                }
                None => None,
            };
            match unused {
                Some(Unused::Environment(place)) => {
                    let entry = state.entries.swap_remove(place);
                    drop(state);
                    entry.environment.discard(&self.folder);
                    removed += usize::from(entry.environment.is_complete());
                }
                Some(Unused::Cache(name)) => {
                    drop(state);
                    folders::discard(&self.folder, &self.folder.join(&name).join(CACHE));
                    owners.entry(name).and_modify(|owner| owner.cache_bytes = 0);
                }
                Some(Unused::Owner(name)) => {
                    drop(state);
                    folders::discard(&self.folder, &self.folder.join(&name));
                    owners.remove(&name);
                }
                None => break,
            }
        }
        folders::remove_discarded(&self.folder);
        removed
    }

    fn oldest_unused(
        &self,
        state: &State,
        owners: &BTreeMap<String, Owner>,
        extent: Extent,
    ) -> Option<Unused> {
        let mut found: Vec<(SystemTime, Unused)> = Vec::new();
        // An environment that is larger than the limit would otherwise be built again for each job.
        let last_use = state.entries.iter().map(|entry| entry.used_at).max();
        for (place, entry) in state.entries.iter().enumerate() {
            let is_spared = extent == Extent::BeyondLimit && Some(entry.used_at) == last_use;
            if !entry.is_in_use() && !is_spared {
                found.push((entry.used_at, Unused::Environment(place)));
            }
        }
        for (name, owner) in owners.iter().filter(|(_, owner)| owner.builds == 0) {
            let folder = self.folder.join(name);
            let is_own = |entry: &Entry| entry.environment.folder.starts_with(&folder);
            if !state.entries.iter().any(is_own) {
                found.push((owner.built_at, Unused::Owner(name.clone())));
            } else if owner.cache_bytes > 0 {
                found.push((owner.built_at, Unused::Cache(name.clone())));
            }
        }
        found.into_iter().min_by_key(|(used_at, _)| *used_at).map(|(_, unused)| unused)
    }

    /// Here and not at the start of a job, which must not wait for the disk.
    fn save_uses(&self) {
        let mut unsaved = Vec::new();
        for entry in &mut self.state.lock().entries {
            if entry.is_in_use() {
                entry.note_use();
            }
            if !std::mem::replace(&mut entry.is_use_saved, true) {
                unsaved.push((Arc::clone(&entry.environment), entry.used_at));
            }
        }
        for (environment, used_at) in unsaved {
            environment.save_use(used_at);
        }
    }

    fn measure_owners(&self) {
        let mut changed = Vec::new();
        for (name, owner) in self.owners.lock().iter_mut() {
            if !std::mem::replace(&mut owner.is_measured, true) {
                changed.push(name.clone());
            }
        }
        for name in changed {
            let folder = self.folder.join(&name);
            let cache_bytes = folders::tree_bytes(&folder.join(CACHE));
            let pythons_bytes = folders::tree_bytes(&folder.join(PYTHONS));
            if let Some(owner) = self.owners.lock().get_mut(&name) {
                owner.cache_bytes = cache_bytes;
                owner.pythons_bytes = pythons_bytes;
            }
        }
    }
}
