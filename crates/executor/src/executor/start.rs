//! The steps of an attempt before its program starts. All that looks at the job's paths runs on a thread of its own.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use protocol::hung_folders::named_paths;
use protocol::{AttemptRef, Dispatch, FailureReason, JobSpec, Outcome, WarningCode};

use super::ExecutorShared;
use crate::executor::secrets;
use crate::os::search::is_folder;
use crate::output::OutputCapture;
use crate::plan::command::ProgramSpec;
use crate::plan::launcher::Refusal;
use crate::runner::input_files::{self, PreparedFolder};
use crate::runner::no_outcome::{FREE_THREAD, InputError, MeantFolder, NoOutcome, NotStarted, STUCK_ROOM};
use crate::runner::program::{self, Held};
use crate::runner::running::RunningAttempt;
use crate::runner::shared_inputs;
use crate::runner::shares::very_folder::FolderMatch;
use crate::runner::shares::{Unanswered, WatchedPaths};

const PACKAGES_CHANGED: &str = "packages were installed or removed while the job ran, in an environment that \
    your jobs with the same requirements share; list them in the requirements, or use `pip install --target DIR`";

/// What the node lacks if a path that the job needs has not answered.
pub(super) fn unanswered(spec: &JobSpec, why: Unanswered) -> InputError {
    InputError::Lacks(match why {
        Unanswered::Hung(folder) => NotStarted::hung(spec, folder),
        Unanswered::Slow => NotStarted::Slow,
        Unanswered::NoThread => NotStarted::Lacks(FREE_THREAD.to_owned()),
    })
}

impl ExecutorShared {
    /// Starts the program of an attempt and runs it to its end. `paths` are those that it needs.
    pub(super) async fn program(
        self: &Arc<Self>,
        dispatch: &Dispatch,
        running: &RunningAttempt,
        paths: &WatchedPaths,
    ) -> Result<Outcome, NoOutcome> {
        if self.supervisors.stuck.is_full() {
            return Err(NoOutcome::NotStarted(NotStarted::Lacks(STUCK_ROOM.to_owned())));
        }
        let spec = match secrets::decrypted(&dispatch.spec, self.settings.secrets_key_file.as_deref()) {
            Ok(Cow::Borrowed(_)) => Arc::clone(&dispatch.spec),
            Ok(Cow::Owned(spec)) => Arc::new(spec),
            Err(InputError::Lacks(what)) => return Err(NoOutcome::NotStarted(what)),
            Err(InputError::Invalid(error)) => return Ok(Outcome::failure(FailureReason::Input, error)),
        };
        let spec = chunk::with_earlier_results(&spec).map_or(spec, Arc::new);
        let attempt = dispatch.attempt;
        let units = tokio::select! {
            units = self.units.take(&spec.extensions.resources) => units,
            ended = running.interrupted() => return ended,
        };
        // It is not removed before the program has ended.
        let mut environment = None;
        let prepare = async {
            let mut capture = None;
            if let Some(packages) = &spec.extensions.packages {
                let capture = capture.insert(self.open_capture(attempt, &spec));
                environment = Some(self.environment(attempt, &spec, packages, paths, capture).await?);
            }
            let variables = units.variables(&self.settings.gpus);
            let mut program = self.plan_apart(attempt, &spec, variables, paths).await?;
            if let Some(environment) = &environment {
                environment.activate(&mut program, &spec).map_err(InputError::Invalid)?;
            }
            let capture = capture.unwrap_or_else(|| self.open_capture(attempt, &spec));
            let prepared = self.provide_inputs(&spec, &mut program, &capture).await?;
            Ok::<_, InputError>((program, capture, prepared))
        };
        let (program, capture, prepared) = tokio::select! {
            biased;
            done = prepare => match done {
                Ok(done) => done,
                Err(InputError::Lacks(what)) => return Err(NoOutcome::NotStarted(what)),
                Err(InputError::Invalid(error)) => {
                    // A build that has failed leaves its message there.
                    let stderr = self.outputs.read(attempt).map(|output| output.stderr).unwrap_or_default();
                    return Ok(Outcome { stderr, ..Outcome::failure(FailureReason::Exit, error) });
                }
            },
            ended = running.interrupted() => return ended,
        };
        let held = Held { units, prepared, capture };
        let begin_storing = || self.begin_storing(running);
        let mut outcome =
            program::run(&self.supervisors, &self.shares, program, running, held, begin_storing).await?;
        if environment.is_some_and(|environment| environment.is_changed()) {
            outcome.warnings.push(WarningCode::PackagesChanged.with(PACKAGES_CHANGED));
        }
        Ok(outcome)
    }

    fn open_capture(&self, attempt: AttemptRef, spec: &JobSpec) -> Arc<OutputCapture> {
        let whole = spec.extensions.whole_output.then(|| self.settings.scratch.clone());
        let capture = self.outputs.open(attempt, whole);
        capture.mask_secrets(spec);
        capture
    }

    /// Runs [`Self::plan`] on a thread of its own, unless the job needs only an interpreter of the system.
    pub(super) async fn plan_apart(
        self: &Arc<Self>,
        attempt: AttemptRef,
        spec: &Arc<JobSpec>,
        units: Vec<(String, String)>,
        paths: &WatchedPaths,
    ) -> Result<ProgramSpec, InputError> {
        // That saves most short jobs two switches between threads.
        let is_isolated = self.settings.isolation.enabled || spec.extensions.image.is_some();
        if !is_isolated && named_paths(spec).is_empty() && paths.are_system_programs() {
            return self.plan(attempt, spec, units);
        }
        let executor = Arc::clone(self);
        let own_spec = Arc::clone(spec);
        let began = Instant::now();
        let planned = paths.look(move || executor.plan(attempt, &own_spec, units)).await;
        let program = planned.map_err(|why| unanswered(spec, why))??;
        paths.note_start(began.elapsed());
        Ok(program)
    }

    /// Chooses the sandbox and the program. Blocks while a path of the job does not answer. `units` are the variables that name its
    /// resources.
    fn plan(
        &self,
        attempt: AttemptRef,
        spec: &JobSpec,
        units: Vec<(String, String)>,
    ) -> Result<ProgramSpec, InputError> {
        let sandbox = match self.launchers.sandbox(spec, units.iter().cloned(), &self.settings.gpus) {
            Ok(sandbox) => sandbox,
            Err(Refusal::Invalid(error)) => return Err(InputError::Invalid(error)),
            Err(Refusal::Lacks(what)) => {
                self.update_images(None);
                return Err(InputError::Lacks(NotStarted::Protection(what)));
            }
        };
        let Some(mut program) = self.settings.program_spec(attempt, spec, units.into_iter(), sandbox) else {
            return Err(InputError::Invalid(format!("this node does not serve the class {:?}", spec.class)));
        };
        if let Some(folder) = spec.extensions.workdir.clone().filter(|folder| !is_folder(folder)) {
            return Err(InputError::Lacks(NotStarted::folder(folder)));
        }
        if let Some(link) = &self.docker {
            link.give_to(&mut program, attempt);
        }
        if let (Some(path), Some(id)) = (&spec.extensions.workdir, spec.bound_folder())
            && FolderMatch::of(path, id, &self.settings.node_name) == FolderMatch::Other
        {
            let meant = MeantFolder { path: path.clone(), id: Arc::clone(id) };
            return Err(InputError::Lacks(NotStarted::OtherFolder(meant)));
        }
        if let Some(jobs) = &self.scratch.cgroups {
            // The serial number makes each name unique, even if an attempt is started again and its old cgroup could not be removed.
            let serial = self.next_serial.fetch_add(1, Ordering::Relaxed);
            program.request.cgroup =
                Some((jobs.clone(), format!("{}.{}.{serial}", attempt.job, attempt.attempt)));
        }
        Ok(program)
    }

    /// Returns the folder with the copies of the job's stored inputs, if it needs one.
    async fn provide_inputs(
        &self,
        spec: &JobSpec,
        program: &mut ProgramSpec,
        capture: &OutputCapture,
    ) -> Result<Option<PreparedFolder>, InputError> {
        let store = self.settings.files.as_ref();
        let copied = shared_inputs::provide(store, spec, program).await?;
        if !input_files::needs_preparation(&copied) {
            return Ok(None);
        }
        let serial = self.next_serial.fetch_add(1, Ordering::Relaxed);
        let folder = PreparedFolder(self.scratch.attempts.join(format!("inputs-{serial}")));
        input_files::prepare(store, &folder, &copied, program, capture).await?;
        Ok(Some(folder))
    }
}
