//! The Python environments of jobs with `packages`. The program uv builds them, and they stay in the node's data folder.
//!
//! ```text
//! job ──▶ Recipe ──find──▶ Environment ──add_to────▶ the job's surroundings
//!           └─none─▶ Draft ──uv──▶ finish ──┘          unused, beyond the limit ──▶ removed
//! ```
//! This module knows what is there and what is in use. `builds.rs` runs uv, and lets jobs wait for it.

mod folders;
mod lock;
mod message;
mod recipe;
mod removal;
mod uv;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use parking_lot::Mutex;
use protocol::JobSpec;
use protocol::packages::Packages;

pub(crate) use self::folders::{Draft, Environment};
use self::lock::RunnersLock;
pub(crate) use self::message::UvMessage;
use self::recipe::Summaries;
pub(crate) use self::recipe::{Key, Recipe};
pub(crate) use self::uv::{BUILD_TIMEOUT, Uv, variables_for_runner};
use crate::plan::Surroundings;
use crate::plan::launcher::{ENVIRONMENT_INSIDE, resolved};
use crate::plan::venv::Venv;
use crate::runner::pool::SupervisorPool;
use crate::runner::settings::ExecutorSettings;

/// The name of the folder of environments in a node's data folder.
pub const ENVIRONMENTS_FOLDER: &str = "environments";

/// Where a node keeps environments, and what builds them.
#[derive(Clone, Debug)]
pub struct EnvironmentSettings {
    /// It is created when the first job needs it.
    pub folder: PathBuf,
    /// Beyond this size, unused environments and caches are removed.
    pub limit_bytes: u64,
    /// Returns the path of uv.
    pub find_uv: fn() -> Option<String>,
}

/// What the environments of a node take.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EnvironmentUsage {
    /// Without those that are being built.
    pub count: u64,
    /// With uv's caches and the Pythons that it has downloaded.
    pub bytes: u64,
}

/// The environments of a node.
#[derive(Debug)]
pub struct Environments {
    folder: PathBuf,
    limit_bytes: u64,
    supervisors: Arc<SupervisorPool>,
    summaries: Summaries,
    state: Mutex<State>,
    /// By the names of their folders. Held while such a folder is moved, so only threads that may block take it, and before `state`.
    owners: Mutex<BTreeMap<String, Owner>>,
    /// Held by the one removal that runs.
    removal: Mutex<()>,
    runners: RunnersLock,
}

#[derive(Debug, Default)]
struct State {
    entries: Vec<Entry>,
    /// The next executor is responsible, and may have programs that this one does not know of.
    is_closed: bool,
}

#[derive(Debug)]
struct Entry {
    /// It is in use while somebody else has this pointer.
    environment: Arc<Environment>,
    /// False if it only waits for its removal.
    is_offered: bool,
    used_at: SystemTime,
    /// Whether the disk knows `used_at`.
    is_use_saved: bool,
}

/// What the environments of one submitter with one kind of isolation share.
#[derive(Debug)]
struct Owner {
    /// Those that run now.
    builds: usize,
    /// When the last one began.
    built_at: SystemTime,
    cache_bytes: u64,
    pythons_bytes: u64,
    is_measured: bool,
}

impl Environment {
    pub(super) fn add_to(&self, around: &mut Surroundings, spec: &JobSpec) {
        let mut folder = self.venv().to_string_lossy().into_owned();
        if let Some(sandbox) = &mut around.sandbox {
            sandbox.mount(self.venv(), ENVIRONMENT_INSIDE, false);
            sandbox.mount(self.pythons(), folders::PYTHONS_INSIDE, false);
            folder = ENVIRONMENT_INSIDE.to_owned();
        }
        let precedes_pythonpath = !spec.env.contains_key("PYTHONPATH");
        around.venv = Some(Venv { folder, python: self.marker.python.clone(), precedes_pythonpath });
    }
}

impl Entry {
    fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.environment) > 1
    }

    fn note_use(&mut self) {
        self.used_at = SystemTime::now();
        self.is_use_saved = false;
    }
}

impl Owner {
    fn new(built_at: SystemTime) -> Self {
        Self { builds: 0, built_at, cache_bytes: 0, pythons_bytes: 0, is_measured: false }
    }
}

impl State {
    /// Adds an environment, in the place of an earlier one with its key.
    fn add(&mut self, environment: Arc<Environment>, used_at: SystemTime) {
        for earlier in &mut self.entries {
            earlier.is_offered &= earlier.environment.marker.key != environment.marker.key;
        }
        let is_offered = environment.is_complete();
        self.entries.push(Entry { environment, is_offered, used_at, is_use_saved: true });
    }
}

impl Environments {
    /// Reads what earlier runs of the node have built. Blocks.
    pub(crate) fn open(settings: &ExecutorSettings, supervisors: Arc<SupervisorPool>) -> Self {
        let folder = resolved(&settings.environments.folder);
        let runners =
            if settings.is_of_account { RunnersLock::join(&folder) } else { RunnersLock::NotShared };
        let alone = runners.try_exclusive();
        let mut state = State::default();
        let mut owners = BTreeMap::new();
        for name in folders::owner_names(&folder) {
            let owner = folder.join(&name);
            for environment in folders::read_environments(&owner) {
                if !environment.is_complete() {
                    // After a power cut, files that this build has put into the cache may be empty.
                    if alone.is_some() {
                        folders::discard(&folder, &owner.join(folders::CACHE));
                    }
                } else if let Err(error) = folders::add_pip(&environment.venv(), &environment.marker.python) {
                    // Those of 0.6.0 lack it, and a new build could give their jobs other versions.
                    tracing::warn!(%error, folder = %environment.folder.display(), "cannot add pip to an environment");
                }
                let used_at = environment.saved_use();
                state.add(Arc::new(environment), used_at);
            }
            owners.insert(name, Owner::new(folders::modified(&owner)));
        }
        drop(alone);
        Self {
            folder,
            limit_bytes: settings.environments.limit_bytes,
            supervisors,
            summaries: Summaries::default(),
            state: Mutex::new(state),
            owners: Mutex::new(owners),
            removal: Mutex::default(),
            runners,
        }
    }

    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }

    /// Returns the environment with this key. It is not removed while the caller holds it.
    pub(crate) fn find(&self, key: &Key) -> Option<Arc<Environment>> {
        let mut state = self.state.lock();
        let mut offered = state.entries.iter_mut().filter(|entry| entry.is_offered);
        let entry = offered.find(|entry| entry.environment.marker.key == *key)?;
        entry.note_use();
        Some(Arc::clone(&entry.environment))
    }

    /// Returns all environments that a program of an earlier executor may use, if its job has these packages.
    pub(crate) fn find_all(&self, packages: &Arc<Packages>) -> Vec<Arc<Environment>> {
        let prefix = self.summaries.of(packages).prefix();
        let state = self.state.lock();
        let all = state.entries.iter().map(|entry| &entry.environment);
        all.filter(|environment| environment.has_prefix(&prefix)).cloned().collect()
    }

    /// Gives an environment to no further job.
    pub(crate) fn withdraw(&self, environment: &Arc<Environment>) {
        for entry in &mut self.state.lock().entries {
            entry.is_offered &= !Arc::ptr_eq(&entry.environment, environment);
        }
    }

    /// Removes nothing from now on.
    pub(crate) fn close(&self) {
        self.state.lock().is_closed = true;
    }

    /// Creates the folders for a build, which [`Self::finish`] or [`Self::abandon`] must end. Blocks.
    pub(crate) fn begin(&self, recipe: &Recipe) -> io::Result<Draft> {
        let mut owners = self.owners.lock();
        let owner = owners.entry(recipe.owner.clone()).or_insert_with(|| Owner::new(SystemTime::now()));
        let draft = Draft::create(&self.folder.join(&recipe.owner), &recipe.prefix)?;
        owner.builds += 1;
        owner.built_at = SystemTime::now();
        Ok(draft)
    }

    /// Makes what uv has built durable, and offers it to jobs. Blocks.
    pub(crate) fn finish(&self, draft: &Draft, recipe: &Recipe, uv: &Uv) -> io::Result<Arc<Environment>> {
        let environment = Arc::new(draft.seal(recipe.key, uv.sandbox())?);
        self.state.lock().add(Arc::clone(&environment), SystemTime::now());
        self.end_build(recipe);
        Ok(environment)
    }

    /// Removes what a build has left. Blocks.
    pub(crate) fn abandon(&self, draft: &Draft, recipe: &Recipe) {
        draft.remove();
        self.end_build(recipe);
    }

    fn end_build(&self, recipe: &Recipe) {
        if let Some(owner) = self.owners.lock().get_mut(&recipe.owner) {
            owner.builds -= 1;
            owner.is_measured = false;
        }
    }

    /// Blocks.
    #[must_use]
    pub fn usage(&self) -> EnvironmentUsage {
        let owners = self.owners.lock();
        let state = self.state.lock();
        let shared: u64 = owners.values().map(|owner| owner.cache_bytes + owner.pythons_bytes).sum();
        let own: u64 = state.entries.iter().map(|entry| entry.environment.marker.bytes).sum();
        let complete = state.entries.iter().filter(|entry| entry.environment.is_complete());
        EnvironmentUsage { count: complete.count() as u64, bytes: shared + own }
    }
}
