//! Gives an attempt the environment for its packages. Attempts that need the same one wait for one build.
//!
//! A build belongs to no attempt: it goes on while any of them waits, and is stopped when the last one has left.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use protocol::hung_folders::is_within;
use protocol::packages::Packages;
use protocol::{AttemptRef, JobSpec};
use system::free_space;
use tokio::sync::watch;

use super::ExecutorShared;
use super::builds::{Build, BuildError};
use super::lacks::MIN_FREE_BYTES;
use super::start::unanswered;
use crate::output::OutputCapture;
use crate::plan::launcher::NOT_LAUNCHED;
use crate::runner::environments::{Environment, Key, Recipe, Uv};
use crate::runner::no_outcome::{DISK_SPACE, InputError, NotStarted};
use crate::runner::running::{RunningAttempt, StopLevel};
use crate::runner::shares::WatchedPaths;

/// How long jobs get the error of a build, before the next one tries again.
const FAILURE_REMEMBERED: Duration = Duration::from_secs(60);
/// Time between two checks of the limit of environments.
const LIMIT_INTERVAL: Duration = Duration::from_secs(60);
/// The progress of a waiting attempt. `api_types::Progress::code_of` knows these words.
const INSTALLING: &str = "installing packages";

type BuildResult = Result<Arc<Environment>, BuildError>;

/// The builds that run, and those that have just failed.
pub(super) type Builds = HashMap<Key, BuildState>;

pub(super) enum BuildState {
    Running(Weak<AwaitedBuild>),
    Failed { error: BuildError, at: Instant, free_bytes: u64 },
}

/// What the attempts that wait for a build share. Dropping it stops the build.
pub(super) struct AwaitedBuild {
    running: Arc<RunningAttempt>,
    result: watch::Receiver<Option<BuildResult>>,
}

impl Drop for AwaitedBuild {
    fn drop(&mut self) {
        self.running.request_stop(StopLevel::Stop);
    }
}

impl ExecutorShared {
    /// Returns the environment of a job with packages, after its build if it needs one. May be cancelled.
    pub(super) async fn environment(
        self: &Arc<Self>,
        attempt: AttemptRef,
        spec: &Arc<JobSpec>,
        packages: &Arc<Packages>,
        paths: &WatchedPaths,
        capture: &OutputCapture,
    ) -> Result<Arc<Environment>, InputError> {
        if self.settings.classes.get(&spec.class).is_some_and(|class| !class.command.is_empty()) {
            return Err(InputError::Invalid(format!(
                "the class {:?} runs a command of its node's settings, which cannot have packages; use the class sh or python",
                spec.class
            )));
        }
        let recipe = self.environments.recipe(&self.settings, spec, packages);
        if let Some(found) = self.environments.find(&recipe.key) {
            if self.is_intact(&found, spec).await? {
                return Ok(found);
            }
            self.environments.withdraw(&found);
        }
        // Few attempts get here, and the others need not carry the state of this.
        let built = Box::pin(self.wait_for_build(attempt, spec, recipe, paths, capture)).await;
        capture.show(None);
        built
    }

    async fn is_intact(&self, environment: &Arc<Environment>, spec: &JobSpec) -> Result<bool, InputError> {
        let base = self.shares.watch(vec![environment.base().to_owned()]);
        // Other paths may lie on a share that hangs.
        if base.are_system_programs()
            || is_within(environment.base(), &self.environments.folder().to_string_lossy())
        {
            return Ok(environment.is_intact());
        }
        let environment = Arc::clone(environment);
        base.look(move || environment.is_intact()).await.map_err(|why| unanswered(spec, why))
    }

    async fn wait_for_build(
        self: &Arc<Self>,
        attempt: AttemptRef,
        spec: &Arc<JobSpec>,
        recipe: Recipe,
        paths: &WatchedPaths,
        capture: &OutputCapture,
    ) -> Result<Arc<Environment>, InputError> {
        let build = self.prepare_build(attempt, spec, recipe, paths).await?;
        capture.show(Some((0, INSTALLING.to_owned())));
        let result = tokio::select! {
            result = self.join_build(build) => result,
            folder = paths.hung() => Err(BuildError::Lacks(NotStarted::hung(spec, folder))),
        };
        match result {
            Ok(environment) => Ok(environment),
            Err(BuildError::Lacks(what)) => Err(InputError::Lacks(what)),
            Err(BuildError::FullDisk) => Err(InputError::Lacks(NotStarted::Lacks(DISK_SPACE.to_owned()))),
            Err(BuildError::Failed(message)) => {
                if let Some(whole) = &message.whole {
                    capture.append(whole.as_bytes(), true).await;
                    capture.end().await;
                }
                Err(InputError::Invalid(message.error))
            }
        }
    }

    /// Fails if the job could not run here anyway.
    async fn prepare_build(
        self: &Arc<Self>,
        attempt: AttemptRef,
        spec: &Arc<JobSpec>,
        recipe: Recipe,
        paths: &WatchedPaths,
    ) -> Result<Build, InputError> {
        let sandbox = self.plan_apart(attempt, spec, Vec::new(), paths).await?.options.sandbox;
        let folder = self.environments.folder();
        if sandbox.is_none() && folder.to_str().is_none_or(|name| name.contains(':')) {
            let error =
                format!("its node cannot install packages: {} cannot be a part of PATH", folder.display());
            return Err(InputError::Invalid(error));
        }
        let executor = Arc::clone(self);
        let own_spec = Arc::clone(spec);
        let prepare = move || {
            let program = (executor.settings.environments.find_uv)()?;
            let uv = Uv::new(program, (&executor.settings, &executor.launchers), &own_spec, &recipe, sandbox);
            Some(Build { attempt, recipe, uv })
        };
        let build = paths.look(prepare).await.map_err(|why| unanswered(spec, why))?;
        // The offer of the node will say so in a moment.
        build.ok_or_else(|| InputError::Lacks(NotStarted::Protection("the program uv".to_owned())))
    }

    /// Waits for the build with the same key, and starts `build` if there is none.
    async fn join_build(self: &Arc<Self>, build: Build) -> BuildResult {
        let key = build.recipe.key;
        let free_now = self.free_bytes();
        let awaited = {
            let mut builds = self.builds.lock();
            builds.retain(|_, state| match state {
                BuildState::Running(awaited) => awaited.strong_count() > 0,
                BuildState::Failed { error, at, free_bytes } => {
                    let has_more_room =
                        matches!(error, BuildError::FullDisk) && free_now > *free_bytes + MIN_FREE_BYTES;
                    at.elapsed() < FAILURE_REMEMBERED && !has_more_room
                }
            });
            // A build may have ended since this attempt looked.
            if let Some(found) = self.environments.find(&key) {
                return Ok(found);
            }
            let running = match builds.get(&key) {
                Some(BuildState::Failed { error, .. }) => return Err(remembered(error)),
                Some(BuildState::Running(awaited)) => awaited.upgrade(),
                None => None,
            };
            let awaited = running.unwrap_or_else(|| self.start_build(build));
            builds.insert(key, BuildState::Running(Arc::downgrade(&awaited)));
            awaited
        };
        let mut result = awaited.result.clone();
        let ended = result.wait_for(Option::is_some).await.ok().and_then(|ended| ended.clone());
        ended.unwrap_or_else(|| Err(BuildError::other("the task of the build did not end")))
    }

    fn start_build(self: &Arc<Self>, build: Build) -> Arc<AwaitedBuild> {
        let running = Arc::new(RunningAttempt::new());
        let (sender, result) = watch::channel(None);
        let awaited = Arc::new(AwaitedBuild { running: Arc::clone(&running), result });
        let executor = Arc::clone(self);
        let counted = self.count_build();
        self.handle.spawn(async move {
            let key = build.recipe.key;
            let result = executor.build(Arc::new(build), &running, counted).await;
            let is_remembered = match &result {
                // With the room of other environments, the next attempt may succeed.
                Err(BuildError::FullDisk) => executor.environments.remove_unused().await == 0,
                // The attempt finds out whether the node is to blame.
                Err(BuildError::Failed(message)) => !message.error.starts_with(NOT_LAUNCHED),
                Ok(_) | Err(BuildError::Lacks(_)) => false,
            };
            let free_bytes = executor.free_bytes();
            // After a stop, another build may have this key.
            if !running.is_stopped() {
                let mut builds = executor.builds.lock();
                builds.remove(&key);
                if let Some(error) = result.as_ref().err().filter(|_| is_remembered).cloned() {
                    builds.insert(key, BuildState::Failed { error, at: Instant::now(), free_bytes });
                }
            }
            // Nobody may wait any more.
            let _ = sender.send(Some(result));
            drop(sender);
            executor.environments.keep_limit().await;
        });
        awaited
    }

    pub(super) fn free_bytes(&self) -> u64 {
        free_space(self.environments.folder()).map_or(0, |space| space.free_bytes)
    }
}

/// The user may have repaired the cause since.
fn remembered(error: &BuildError) -> BuildError {
    let mut error = error.clone();
    if let BuildError::Failed(message) = &mut error {
        message.error.push_str(" (from an earlier build; the node tries again after a minute)");
    }
    error
}

/// Removes the environments that were in use when the limit was exceeded, and what earlier runs have left, until the executor stops.
pub(super) async fn keep_limit(executor: Weak<ExecutorShared>) {
    while let Some(executor) = executor.upgrade().filter(|executor| !executor.has_stopped()) {
        executor.environments.keep_limit().await;
        drop(executor);
        tokio::time::sleep(LIMIT_INTERVAL).await;
    }
}
