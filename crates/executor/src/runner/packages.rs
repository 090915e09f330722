//! Gives an attempt the environment for its packages. Attempts that need the same one wait for one build.
//!
//! A build belongs to no attempt: it goes on while any of them waits, and is stopped when the last one has left.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use protocol::hung_folders::is_within;
use protocol::{FailureReason, JobSpec, Outcome};
use system::free_space;
use tokio::sync::watch;

use super::builds::{Build, BuildError};
use super::checks::MIN_FREE_BYTES;
use super::environments::{Environment, Key, Recipe, Uv};
use super::run_error::{NotStarted, RunError, unanswered};
use super::running::{RunningAttempt, StopLevel};
use super::shares::WatchedPaths;
use super::{Assignment, Runner};
use crate::os::shortage::DISK_SPACE;
use crate::output::OutputCapture;
use crate::plan::launcher::Sandbox;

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

impl Runner {
    /// Returns the environment for a recipe, unless it must be built.
    pub(super) async fn find_environment(
        &self,
        recipe: &Recipe,
        spec: &JobSpec,
    ) -> Result<Option<Arc<Environment>>, RunError> {
        let Some(found) = self.environments.find(&recipe.key) else { return Ok(None) };
        let base = self.shares.watch(vec![found.base().to_owned()]);
        let is_own = is_within(found.base(), &self.environments.folder().to_string_lossy());
        // Other paths may lie on a share that hangs.
        let is_intact = if is_own || base.are_system_programs() {
            found.is_intact()
        } else {
            let found = Arc::clone(&found);
            base.look(move || found.is_intact()).await.map_err(|why| unanswered(spec, why))?
        };
        if !is_intact {
            self.environments.withdraw(&found);
        }
        Ok(is_intact.then_some(found))
    }

    /// `sandbox` is that of the job. May be cancelled.
    pub(super) async fn wait_for_build(
        self: &Arc<Self>,
        job: &Assignment,
        recipe: Recipe,
        sandbox: Option<Sandbox>,
        paths: &WatchedPaths,
        capture: &OutputCapture,
    ) -> Result<Arc<Environment>, RunError> {
        let folder = self.environments.folder();
        if sandbox.is_none() && folder.to_str().is_none_or(|name| name.contains(':')) {
            let error =
                format!("its node cannot install packages: {} cannot be a part of PATH", folder.display());
            return Err(RunError::invalid(error));
        }
        let (runner, own_job) = (Arc::clone(self), job.clone());
        let prepare = move || {
            let program = (runner.settings.environments.find_uv)()?;
            let uv = Uv::new(program, &runner, &own_job.spec, &recipe, sandbox);
            Some(Build { attempt: own_job.attempt, recipe, uv })
        };
        let build = paths.look(prepare).await.map_err(|why| unanswered(&job.spec, why))?;
        // The offer of the node will say so in a moment.
        let build =
            build.ok_or_else(|| RunError::NotStarted(NotStarted::Protection("the program uv".into())))?;
        capture.show(Some((0, INSTALLING.to_owned())));
        let result = tokio::select! {
            result = self.join_build(build) => result,
            folder = paths.hung() => Err(BuildError::Lacks(NotStarted::hung(&job.spec, folder))),
        };
        capture.show(None);
        let message = match result {
            Ok(environment) => return Ok(environment),
            Err(BuildError::Lacks(what)) => return Err(RunError::NotStarted(what)),
            Err(BuildError::FullDisk) => return Err(RunError::lacks(DISK_SPACE)),
            Err(BuildError::NotLaunched(outcome)) => return Err(RunError::NotLaunched(outcome)),
            Err(BuildError::Failed(message)) => message,
        };
        capture.append(message.whole.unwrap_or_default().as_bytes(), true).await;
        capture.end().await;
        let failure = Outcome::failure(FailureReason::Exit, message.error);
        Err(RunError::Failed(Box::new(Outcome { stderr: capture.read().stderr, ..failure })))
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
        let runner = Arc::clone(self);
        let counted = self.count_build();
        tokio::spawn(async move {
            let key = build.recipe.key;
            let result = runner.build(Arc::new(build), &running, counted).await;
            let is_remembered = match &result {
                // With the room of other environments, the next attempt may succeed.
                Err(BuildError::FullDisk) => runner.environments.remove_unused().await == 0,
                Err(BuildError::Failed(_)) => true,
                Ok(_) | Err(BuildError::Lacks(_) | BuildError::NotLaunched(_)) => false,
            };
            let free_bytes = runner.free_bytes();
            // After a stop, another build may have this key.
            if !running.is_stopped() {
                let mut builds = runner.builds.lock();
                builds.remove(&key);
                if let Some(error) = result.as_ref().err().filter(|_| is_remembered).cloned() {
                    builds.insert(key, BuildState::Failed { error, at: Instant::now(), free_bytes });
                }
            }
            // Nobody may wait any more.
            let _ = sender.send(Some(result));
            drop(sender);
            runner.environments.keep_limit().await;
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

/// Removes the environments that were in use when the limit was exceeded, and what earlier runs have left, until the runner stops.
pub(super) async fn keep_limit(runner: Weak<Runner>) {
    while let Some(runner) = runner.upgrade().filter(|runner| !runner.supervisors.is_closed()) {
        runner.environments.keep_limit().await;
        drop(runner);
        tokio::time::sleep(LIMIT_INTERVAL).await;
    }
}
