//! Builds one environment. Each call of uv runs under a supervisor, as the program of a job does, so that it ends with the node.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use protocol::{AttemptEnd, AttemptRef, FailureReason, Outcome};
use tokio::task::spawn_blocking;

use super::Runner;
use super::environments::{BUILD_TIMEOUT, Draft, Environment, Recipe, Uv, UvMessage};
use super::program::{Held, Prepared, ProgramLimits};
use super::run_error::{NotStarted, RunError};
use super::running::{RunningAttempt, StopLevel};
use crate::os::shortage::{DISK_SPACE, has_room, lacking};
use crate::output::OutputCapture;
use crate::plan::StartPlan;
use crate::plan::launcher::Sandbox;

/// Time between two looks at the free disk space while uv runs.
const ROOM_INTERVAL: Duration = Duration::from_millis(100);
/// More than a build can write in that time. With so much room, a message about a full disk means another one.
const AMPLE_BYTES: u64 = 2 << 30;

/// What a build needs.
pub(super) struct Build {
    /// The first one that has asked for it.
    pub(super) attempt: AttemptRef,
    pub(super) recipe: Recipe,
    pub(super) uv: Uv,
}

/// Why there is no environment.
#[derive(Clone, Debug)]
pub(super) enum BuildError {
    /// The jobs fail.
    Failed(UvMessage),
    /// The attempt finds out whether the node is to blame.
    NotLaunched(Box<Outcome>),
    FullDisk,
    Lacks(NotStarted),
}

impl BuildError {
    pub(super) fn other(why: &str) -> Self {
        Self::Failed(UvMessage::new(why, true))
    }
}

impl From<io::Error> for BuildError {
    fn from(error: io::Error) -> Self {
        match lacking(&error) {
            Some(DISK_SPACE) => Self::FullDisk,
            Some(what) => Self::Lacks(NotStarted::Lacks(what.to_owned())),
            None => Self::other(&error.to_string()),
        }
    }
}

/// While it lives, a stop and a handover wait for the processes of a build.
pub(super) struct CountedBuild(Arc<Runner>);

impl Drop for CountedBuild {
    fn drop(&mut self) {
        *self.0.running_builds.lock() -= 1;
        self.0.build_ended.notify_all();
    }
}

impl Runner {
    pub(super) fn count_build(self: &Arc<Self>) -> CountedBuild {
        *self.running_builds.lock() += 1;
        CountedBuild(Arc::clone(self))
    }

    /// Blocks until no build has processes.
    pub(crate) fn wait_for_builds(&self, deadline: Instant) {
        self.build_ended.wait_while_until(&mut self.running_builds.lock(), |count| *count > 0, deadline);
    }

    /// After an error, nothing is left of the environment.
    pub(super) async fn build(
        &self,
        build: Arc<Build>,
        running: &RunningAttempt,
        counted: CountedBuild,
    ) -> Result<Arc<Environment>, BuildError> {
        let began = Instant::now();
        let job = build.attempt.job;
        tracing::info!(name: "packages", "Builds an environment with the packages of job {job}");
        let (environments, own_build) = (Arc::clone(&self.environments), Arc::clone(&build));
        let draft = spawn_blocking(move || environments.begin(&own_build.recipe))
            .await
            .map_err(io::Error::from)??;
        let installed = self.install(&build, &draft, running).await;
        drop(counted);
        let environments = Arc::clone(&self.environments);
        let end = move || {
            let result =
                installed.and_then(|()| Ok(environments.finish(&draft, &build.recipe, &build.uv)?));
            if result.is_err() {
                environments.abandon(&draft, &build.recipe);
            }
            result
        };
        let result = spawn_blocking(end).await.map_err(io::Error::from)?;
        let took = text::exact_duration(began.elapsed().as_secs().max(1) * 1_000);
        match &result {
            Ok(_) => tracing::info!(name: "packages", "Has built the environment of job {job} in {took}"),
            Err(BuildError::FullDisk) => {
                tracing::warn!(name: "packages", "Has no room on its disk for the environment of job {job}");
            }
            Err(_) if running.is_stopped() => {
                tracing::info!(name: "packages", "Has stopped building the environment of job {job}: no job waits for it");
            }
            // uv's message is for those who may see the job.
            Err(_) => tracing::warn!(name: "packages", "Could not build the environment of job {job}"),
        }
        result
    }

    async fn install(
        &self,
        build: &Build,
        draft: &Draft,
        running: &RunningAttempt,
    ) -> Result<(), BuildError> {
        let Build { recipe, uv, .. } = build;
        let mut is_created = false;
        if let Some(program) = uv.create_preferred(draft, recipe) {
            match self.call(program, uv, running).await {
                Ok(()) => is_created = true,
                Err(BuildError::Failed(_)) => {}
                Err(error) => return Err(error),
            }
        }
        if !is_created {
            self.call(uv.create(draft, recipe), uv, running).await?;
        }
        if draft.has_isolated_download() {
            self.call(uv.compile_library(draft), uv, running).await?;
        }
        let installed = self.call(uv.install(draft), uv, running).await;
        // A transient failure must not leave an environment without a client that the index has.
        if let Err(BuildError::Failed(message)) = &installed
            && message.tells_of_no_solution()
            && let Some(program) = uv.install_without_client(draft)
        {
            return self.call(program, uv, running).await;
        }
        installed
    }

    /// Runs one program of a build. Ends it before the disk is so full that the node cannot write its own data.
    async fn call(&self, plan: StartPlan, uv: &Uv, running: &RunningAttempt) -> Result<(), BuildError> {
        let has_room = || has_room(self.environments.folder(), 0);
        if !has_room() {
            return Err(BuildError::FullDisk);
        }
        if running.is_stopped() {
            return Err(BuildError::other("the build was stopped"));
        }
        let left = BUILD_TIMEOUT.saturating_sub(running.began.elapsed());
        let limits = ProgramLimits { timeout_ms: u64::try_from(left.as_millis()).ok(), quiet_ms: None };
        let capture = Arc::new(OutputCapture::new(None));
        capture.mask(uv.passwords());
        let held = Held { capture, prepared: None, environments: Vec::new() };
        let prepared = Prepared { plan, limits, files: Default::default(), held };
        let mut run = std::pin::pin!(self.run_program(prepared, running));
        let mut least_free_bytes = u64::MAX;
        let ended = loop {
            least_free_bytes = least_free_bytes.min(self.free_bytes());
            if let Ok(ended) = tokio::time::timeout(ROOM_INTERVAL, &mut run).await {
                break ended;
            }
            if !has_room() {
                running.request_stop(StopLevel::Cancel);
                let _ = run.await;
                return Err(BuildError::FullDisk);
            }
        };
        let outcome = match ended {
            Ok(outcome) => outcome,
            Err(RunError::Failed(outcome)) => *outcome,
            Err(RunError::NotLaunched(outcome)) => return Err(BuildError::NotLaunched(outcome)),
            Err(RunError::NotStarted(what)) => return Err(BuildError::Lacks(what)),
            Err(_) => {
                return Err(BuildError::other("uv was killed, perhaps because the node had no memory left"));
            }
        };
        let error = outcome.error.unwrap_or_default();
        let printed = String::from_utf8_lossy(&outcome.stderr);
        let message = match outcome.end {
            AttemptEnd::Success => return Ok(()),
            AttemptEnd::Failure(FailureReason::Timeout) => {
                let limit = text::exact_duration(BUILD_TIMEOUT.as_secs() * 1_000);
                UvMessage::new(&format!("uv has not finished within {limit}"), true)
            }
            _ if printed.trim().is_empty() => UvMessage::new(&format!("uv: {error}"), true),
            _ => UvMessage::new(&printed, uv.sandbox().is_none_or(Sandbox::has_network)),
        };
        // uv has removed its temporary files by now, so there may be room again.
        if (message.tells_of_full_disk() && least_free_bytes < AMPLE_BYTES) || !has_room() {
            return Err(BuildError::FullDisk);
        }
        Err(BuildError::Failed(message))
    }
}
