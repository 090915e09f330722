//! Executes attempts: built-in classes inside the node process, programs under one supervisor process each.
//!
//! ```text
//! run(dispatch) ──▶ task ──┬─ echo, sleep, burn, hash ────────────────────────────────────────┐
//!                          └─ supervisor (`pool`), start request ──▶ output, report ──────────┤
//! kill(attempt) ──────────────────▶ TERM, grace period, KILL                                  ▼
//! kill_all() ── supervisors read end of file and KILL at once              ExecutorEvent::Ended
//! ```
//! Reports the end of each attempt once, when its processes and its files are gone. Its slot is taken until then.

pub(crate) mod allocation;
mod builds;
pub(crate) mod builtin;
mod closed_folders;
mod handover;
pub(crate) mod lacks;
mod launchers;
pub(crate) mod load;
mod packages;
pub(crate) mod resource_units;
pub(crate) mod secrets;
mod start;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use protocol::{AttemptEnd, AttemptRef, Dispatch, FailureReason, JobSpec, LossCause, Outcome};
use tokio::runtime::Handle;
use worker::MissingResources;

use crate::executor::resource_units::ResourceUnits;
use crate::os::search::find_program;
use crate::os::usage;
use crate::output::AttemptOutputs;
use crate::plan::command;
use crate::plan::launcher::{Launchers, NOT_LAUNCHED};
use crate::runner::environments::{Environments, without_user_environment};
use crate::runner::no_outcome::{DISK_SPACE, NoOutcome, NotStarted};
use crate::runner::pool::SupervisorPool;
use crate::runner::program::StartedProgram;
use crate::runner::running::{RunningAttempt, StopLevel};
use crate::runner::scratch::ScratchFolders;
use crate::runner::settings::{ExecutorSettings, SCRIPTS};
use crate::runner::shared_inputs;
use crate::runner::shares::Shares;
use crate::supervisor::docker::setup::DockerLink;
pub use handover::ExecutorHandover;
use handover::HandedAttempt;
use lacks::LackState;
use launchers::ImageState;

/// Pause before this node tries again to start an at-most-once attempt, which must not move to another node.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How long such an attempt waits for a folder that does not answer, before it fails.
const HUNG_TIMEOUT: Duration = Duration::from_secs(30);
/// Longest wait for running attempts when the executor stops.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs each attempt until it has ended and all its processes are gone. Dropping the executor kills all attempts without waiting.
pub struct Executor {
    shared: Arc<ExecutorShared>,
}

/// Event that the executor reports to its node.
#[derive(Clone, Debug, PartialEq)]
pub enum ExecutorEvent {
    /// The attempt has ended with this outcome.
    Ended(AttemptRef, Outcome),
    /// The attempt could not start because the node lacks something. A
    /// [`ExecutorEvent::Lacks`] has reported the missing thing before.
    NotStarted(AttemptRef),
    /// The program of the attempt was killed for a reason that is not the job's fault.
    Killed(AttemptRef, LossCause),
    /// The list of what the node lacks to start programs has changed.
    Lacks(MissingResources),
    /// The node has these images now.
    Images(BTreeSet<String>),
    /// Whether the node has uv now. Only after [`Executor::watch_uv`].
    Uv(bool),
}

struct ExecutorShared {
    handle: Handle,
    settings: ExecutorSettings,
    scratch: ScratchFolders,
    supervisors: Arc<SupervisorPool>,
    outputs: AttemptOutputs,
    units: Arc<ResourceUnits>,
    on_event: Box<dyn Fn(ExecutorEvent) + Send + Sync>,
    lacks: Mutex<LackState>,
    shares: Arc<Shares>,
    launchers: Launchers,
    docker: Option<DockerLink>,
    images: Mutex<ImageState>,
    environments: Arc<Environments>,
    builds: Mutex<packages::Builds>,
    state: Mutex<ExecutorState>,
    attempt_ended: Condvar,
    next_serial: AtomicU64,
}

/// The state behind the executor's lock.
#[derive(Debug, Default)]
struct ExecutorState {
    running: BTreeMap<AttemptRef, Arc<RunningAttempt>>,
    /// Calls of `on_event` that are running now.
    running_callbacks: usize,
    /// Builds of environments that may have processes.
    running_builds: usize,
    /// The attempts that have left `running` for a handover.
    handed: Vec<HandedAttempt>,
    stopped: bool,
}

impl ExecutorState {
    fn is_busy(&mut self) -> bool {
        !self.running.is_empty() || self.running_callbacks > 0 || self.running_builds > 0
    }
}

impl Executor {
    /// Kills processes left by an earlier run of this node and empties the scratch folder, or goes on with the attempts of a
    /// `handover`. Blocks until that is done.
    /// The runtime of `handle` must have timers and I/O enabled. `on_event` is called on its threads and must not block.
    ///
    /// # Errors
    /// When the scratch folder cannot be created or emptied.
    pub fn start(
        handle: Handle,
        settings: ExecutorSettings,
        outputs: AttemptOutputs,
        handover: Option<ExecutorHandover>,
        on_event: impl Fn(ExecutorEvent) + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let scratch = ScratchFolders::open(&settings.scratch).and_then(|scratch| match &handover {
            Some(handover) => Ok(scratch.keep(&handover.folders())),
            None => scratch.clear(),
        });
        let scratch = scratch.map_err(|error| {
            io::Error::new(
                error.kind(),
                format!("preparing the scratch folder {}: {error}", settings.scratch.display()),
            )
        })?;
        let supervisors = Arc::new(SupervisorPool::new(
            settings.supervisor.clone(),
            scratch.attempts.clone(),
            scratch.records.clone(),
        ));
        let shared = Arc::new(ExecutorShared {
            handle,
            units: Arc::new(ResourceUnits::new(&settings.resources)),
            environments: Arc::new(Environments::open(&settings.environments, Arc::clone(&supervisors))),
            builds: Mutex::default(),
            supervisors,
            launchers: Launchers::new(&settings.isolation),
            docker: DockerLink::open(settings.docker.as_ref(), &settings.scratch),
            images: Mutex::default(),
            settings,
            scratch,
            outputs,
            on_event: Box::new(on_event),
            lacks: Mutex::default(),
            shares: Arc::default(),
            state: Mutex::default(),
            attempt_ended: Condvar::new(),
            next_serial: AtomicU64::new(0),
        });
        command::remember_own_paths(&shared.settings);
        shared.handle.spawn(lacks::report_hung_folders(Arc::downgrade(&shared), shared.shares.hung()));
        handover.into_iter().for_each(|handover| shared.adopt(handover));
        shared.handle.spawn(measure_programs(Arc::downgrade(&shared)));
        shared.handle.spawn(packages::keep_limit(Arc::downgrade(&shared)));
        if shared.settings.isolation.images.is_some() {
            shared.handle.spawn(launchers::watch_images(Arc::downgrade(&shared)));
        }
        Ok(Self { shared })
    }

    /// Returns the classes that an executor with these settings serves on this machine: the built-in classes, the configured
    /// classes, and the allowed script classes whose interpreter is installed.
    #[must_use]
    pub fn classes(settings: &ExecutorSettings) -> BTreeSet<String> {
        let scripts = SCRIPTS.iter().filter(|(class, interpreter)| {
            settings.allow.contains(*class) && find_program(interpreter).is_some()
        });
        let own = protocol::BUILT_IN_CLASSES
            .iter()
            .copied()
            .chain(scripts.map(|(class, _)| *class))
            .map(String::from);
        let configured = settings.classes.iter().filter(|(_, class)| !class.command.is_empty());
        own.chain(configured.map(|(name, _)| name.clone())).collect()
    }

    /// Returns true if the class is built in, so that every node serves it.
    #[must_use]
    pub fn is_built_in(class: &str) -> bool {
        protocol::BUILT_IN_CLASSES.contains(&class)
    }

    /// Returns the outcome of an attempt that takes no time (class `echo`), so that the caller need not
    /// start it. Returns `None` for other classes.
    #[must_use]
    pub fn immediate_outcome(dispatch: &Dispatch) -> Option<Outcome> {
        let spec = &dispatch.spec;
        crate::executor::builtin::at_once(&spec.class, &spec.payload)
            .map(|outcome| without_files(spec, outcome))
    }

    /// The environments of jobs with packages.
    #[must_use]
    pub fn environments(&self) -> Arc<Environments> {
        Arc::clone(&self.shared.environments)
    }

    /// Reports that the disk is too full to start programs.
    pub fn disk_is_full(&self) {
        self.shared.report_lack(NotStarted::Lacks(DISK_SPACE.to_owned()));
    }

    /// Starts an attempt and never blocks. Its end is reported once, after all its processes are gone. For an attempt that takes
    /// no time, that happens within this call. Does nothing if the attempt is already running.
    pub fn run(&self, dispatch: &Dispatch) {
        let attempt = dispatch.attempt;
        if let Some(outcome) = Self::immediate_outcome(dispatch) {
            self.shared.finish(attempt, ExecutorEvent::Ended(attempt, outcome));
            return;
        }
        self.shared.launch(without_user_environment(dispatch.clone()), RunningAttempt::new(), None);
    }

    /// Stops an attempt with TERM, and with KILL after its grace period. The attempt still reports its end. If the program
    /// ends before it receives the signal, its own outcome counts.
    pub fn kill(&self, attempt: AttemptRef) {
        if let Some(running) = self.shared.state.lock().running.get(&attempt) {
            running.request_stop(StopLevel::Cancel);
        }
    }

    /// The running attempts, each with the time since it began.
    #[must_use]
    pub fn ages(&self) -> Vec<(AttemptRef, Duration)> {
        let state = self.shared.state.lock();
        state.running.iter().map(|(attempt, running)| (*attempt, running.began.elapsed())).collect()
    }

    /// To be called after a handover to an earlier release, which would take the calls of `docker` for commands of its own.
    pub fn bypass_docker_link(&self) {
        if let Some(Err(error)) = self.shared.docker.as_ref().map(DockerLink::bypass) {
            tracing::warn!(%error, "running jobs may be unable to call docker");
        }
    }

    /// Kills all attempts at once and waits up to 5 s until they are gone. Sends no events afterwards. Must not be
    /// called on the only thread of the runtime.
    pub fn kill_all(self) {
        self.shared.stop();
        let mut state = self.shared.state.lock();
        self.shared.attempt_ended.wait_while_for(&mut state, ExecutorState::is_busy, STOP_TIMEOUT);
        if !state.running.is_empty() {
            tracing::warn!(attempts = state.running.len(), "attempts were still there when the node stopped");
        }
    }
}

impl Drop for Executor {
    fn drop(&mut self) {
        self.shared.stop();
    }
}

impl ExecutorShared {
    /// Runs an attempt in a task of its own. `program` is the one that it has already.
    fn launch(
        self: &Arc<Self>,
        dispatch: Dispatch,
        running: RunningAttempt,
        program: Option<StartedProgram>,
    ) {
        let (shared, attempt, running) = (Arc::clone(self), dispatch.attempt, Arc::new(running));
        {
            let mut state = shared.state.lock();
            // One lock for check and insertion: a later stop finds this attempt, an earlier stop keeps it from starting.
            if state.stopped || state.running.contains_key(&attempt) {
                return;
            }
            state.running.insert(attempt, Arc::clone(&running));
        }
        self.handle.spawn(async move {
            let task = tokio::spawn({
                let (shared, dispatch, running) =
                    (Arc::clone(&shared), dispatch.clone(), Arc::clone(&running));
                async move {
                    tokio::select! {
                        biased;
                        ended = shared.attempt(&dispatch, &running, program) => ended,
                        never = shared_inputs::keep(shared.settings.files.as_ref(), &dispatch.spec) => match never {},
                    }
                }
            });
            // A separate task, so that the slot becomes free even if the attempt's code panics.
            let ended = task.await.unwrap_or_else(|error| {
                let text = format!("the attempt's task did not end: {error}");
                Ok(Outcome::failure(FailureReason::Exit, text))
            });
            let has_succeeded = ended.as_ref().is_ok_and(|outcome| outcome.end == AttemptEnd::Success);
            let event = match ended {
                Ok(outcome) => ExecutorEvent::Ended(attempt, chunk::end_round(&dispatch, outcome)),
                Err(NoOutcome::NotStarted(_)) => ExecutorEvent::NotStarted(attempt),
                Err(NoOutcome::Killed(cause)) => ExecutorEvent::Killed(attempt, cause),
                Err(NoOutcome::HandedOver) => return shared.add_to_handover(dispatch, &running),
            };
            shared.outputs.close(attempt, has_succeeded);
            shared.finish(attempt, event);
        });
    }

    fn stop(&self) {
        self.environments.close();
        let mut state = self.state.lock();
        state.stopped = true;
        for attempt in state.running.values() {
            attempt.request_stop(StopLevel::Stop);
        }
        drop(state);
        self.supervisors.close();
    }

    fn has_stopped(&self) -> bool {
        self.state.lock().stopped
    }

    fn finish(&self, attempt: AttemptRef, event: ExecutorEvent) {
        let is_reported = {
            let mut state = self.state.lock();
            // Removed before the event is sent, because the receiver may start the same attempt again.
            state.running.remove(&attempt);
            let is_reported = !state.stopped;
            state.running_callbacks += usize::from(is_reported);
            is_reported
        };
        if is_reported {
            (self.on_event)(event);
            self.state.lock().running_callbacks -= 1;
        }
        self.attempt_ended.notify_all();
    }

    /// Runs an attempt to its end. After an error, another node may run the attempt.
    async fn attempt(
        self: &Arc<Self>,
        dispatch: &Dispatch,
        running: &RunningAttempt,
        mut adopted: Option<StartedProgram>,
    ) -> Result<Outcome, NoOutcome> {
        let spec = &dispatch.spec;
        tokio::select! {
            biased;
            built_in = crate::executor::builtin::run(&spec.class, &spec.payload, spec.timeout_ms, running) => {
                if let Some(outcome) = built_in {
                    return Ok(without_files(spec, outcome));
                }
            }
            () = running.handover() => return Err(NoOutcome::HandedOver),
        }
        // Also while the program runs, so that the node can say why it does not end.
        let paths = self.shares.watch(self.settings.needed_paths(spec));
        let mut hung_since = None;
        loop {
            let ended = match adopted.take() {
                Some(program) => {
                    let begin_storing = || self.begin_storing(running);
                    Box::pin(program.run(&self.supervisors, &self.shares, running, begin_storing)).await
                }
                None => self.program(dispatch, running, &paths).await,
            };
            let missing = match ended {
                Err(NoOutcome::NotStarted(missing)) => missing,
                Ok(outcome)
                    if outcome.error.as_ref().is_some_and(|error| error.starts_with(NOT_LAUNCHED)) =>
                {
                    let found = tokio::select! {
                        found = self.launcher_lack(spec.extensions.image.clone()) => found,
                        folder = paths.hung() => Some(NotStarted::hung(spec, folder)),
                        _ = running.cancelled() => None,
                    };
                    let Some(missing) = found else { return Ok(outcome) };
                    missing
                }
                Ok(mut outcome) => {
                    self.explain_denial(&mut outcome, spec, &paths).await;
                    return Ok(outcome);
                }
                ended => return ended,
            };
            running.set_storing(false);
            self.report_lack(missing.clone());
            if !spec.extensions.at_most_once {
                return Err(NoOutcome::NotStarted(missing));
            }
            // An at-most-once attempt must not move to another node. It fails, or waits until this node can start it.
            if let Some(error) = final_error(spec, &missing, &mut hung_since) {
                return Ok(Outcome::failure(FailureReason::Exit, error));
            }
            tokio::select! {
                ended = running.interrupted() => return ended,
                () = tokio::time::sleep(RETRY_PAUSE) => {}
            }
        }
    }
}

/// The error of an at-most-once attempt that does not wait for what is missing. `hung_since` is when it first met a hung folder.
fn final_error(spec: &JobSpec, missing: &NotStarted, hung_since: &mut Option<Instant>) -> Option<String> {
    match missing {
        NotStarted::Protection(what) => Some(format!("its node lacks {what}")),
        NotStarted::Folder(folder) => Some(format!("its node has no folder {folder}")),
        NotStarted::Closed(_, closed) => Some(closed.advice(spec)),
        NotStarted::OtherFolder(meant) => Some(format!(
            "the folder {} of its node is not that of the machine {}",
            meant.path, meant.id.host
        )),
        NotStarted::Hung { folder, .. } | NotStarted::OwnHung(folder) => {
            if hung_since.get_or_insert_with(Instant::now).elapsed() < HUNG_TIMEOUT {
                return None;
            }
            Some(format!("{folder} does not answer on its node"))
        }
        NotStarted::Slow => Some("its folder or its program does not answer on its node".to_owned()),
        NotStarted::Lacks(_) | NotStarted::File(_) | NotStarted::Secret(..) => None,
    }
}

/// Turns a success into a failure if the job expects output files, because built-in classes create none.
fn without_files(spec: &JobSpec, outcome: Outcome) -> Outcome {
    match spec.extensions.outputs.first() {
        Some(name) if outcome.end == AttemptEnd::Success => {
            let error =
                format!("its output file {name:?} is not there: the class {} makes no files", spec.class);
            Outcome { end: AttemptEnd::Failure(FailureReason::Exit), error: Some(error), ..outcome }
        }
        _ => outcome,
    }
}

/// Measures the programs of an executor until it stops.
async fn measure_programs(executor: Weak<ExecutorShared>) {
    let mut cost = Duration::ZERO;
    loop {
        tokio::time::sleep(usage::PAUSE.max(cost * usage::PAUSE_FACTOR)).await;
        let Some(executor) = executor.upgrade().filter(|executor| !executor.has_stopped()) else { return };
        let captures = executor.outputs.running();
        drop(executor);
        cost = match captures.is_empty() {
            true => Duration::ZERO,
            false => tokio::task::spawn_blocking(move || usage::measure(&captures)).await.unwrap_or_default(),
        };
    }
}
