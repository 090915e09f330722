//! Executes attempts: built-in classes inside the node process, programs under one supervisor process each.
//!
//! ```text
//! run(dispatch) ──▶ task ──┬─ echo, sleep, burn, hash ────────────────────────────────────────┐
//!                          └─ supervisor (`pool`), start request ──▶ output, report ──────────┤
//! kill(attempt) ──────────────────▶ TERM, grace period, KILL                                  ▼
//! kill_all() ── supervisors read end of file and KILL at once              ExecutorEvent::Ended
//! ```
//! Reports the end of each attempt once, when its processes and its files are gone. Its slot is taken until then.

mod handover;
pub(crate) mod lacks;
mod launchers;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use protocol::{AttemptEnd, AttemptRef, Dispatch, FailureReason, JobSpec, LossCause, Outcome};
use tokio::runtime::Handle;
use worker::MissingResources;

use crate::attempt::command::ProgramSpec;
use crate::attempt::no_outcome::{DISK_SPACE, InputError, NoOutcome, NotStarted};
use crate::attempt::program::{Held, StartedProgram};
use crate::attempt::running::{RunningAttempt, StopLevel};
use crate::inputs::input_files::{self, PreparedFolder};
use crate::inputs::shared_inputs;
use crate::launcher::{Launchers, NOT_LAUNCHED, Refusal};
use crate::limits::resource_units::ResourceUnits;
use crate::limits::usage;
use crate::output::{AttemptOutputs, OutputCapture};
use crate::process::pool::SupervisorPool;
use crate::process::scratch::ScratchFolders;
use crate::process::search::{find_program, is_folder};
use crate::settings::{ExecutorSettings, SCRIPTS};
pub use handover::ExecutorHandover;
use handover::HandedAttempt;
use lacks::LackState;
use launchers::ImageState;

/// Pause before this node tries again to start an at-most-once attempt, which must not move to another node.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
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
    launchers: Launchers,
    images: Mutex<ImageState>,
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
    /// The attempts that have left `running` for a handover.
    handed: Vec<HandedAttempt>,
    stopped: bool,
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
        let shared = Arc::new(ExecutorShared {
            handle,
            units: Arc::new(ResourceUnits::new(&settings.resources)),
            supervisors: Arc::new(SupervisorPool::new(
                settings.supervisor.clone(),
                scratch.attempts.clone(),
                scratch.records.clone(),
            )),
            launchers: Launchers::new(&settings.isolation),
            images: Mutex::default(),
            settings,
            scratch,
            outputs,
            on_event: Box::new(on_event),
            lacks: Mutex::default(),
            state: Mutex::default(),
            attempt_ended: Condvar::new(),
            next_serial: AtomicU64::new(0),
        });
        handover.into_iter().for_each(|handover| shared.adopt(handover));
        shared.handle.spawn(measure_programs(Arc::downgrade(&shared)));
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
        crate::attempt::builtin::at_once(&spec.class, &spec.payload)
            .map(|outcome| without_files(spec, outcome))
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
        self.shared.launch(dispatch.clone(), RunningAttempt::new(), None);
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

    /// Kills all attempts at once and waits up to 5 s until they are gone. Sends no events afterwards. Must not be
    /// called on the only thread of the runtime.
    pub fn kill_all(self) {
        self.shared.stop();
        let mut state = self.shared.state.lock();
        let is_busy = |state: &mut ExecutorState| !state.running.is_empty() || state.running_callbacks > 0;
        self.shared.attempt_ended.wait_while_for(&mut state, is_busy, STOP_TIMEOUT);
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
                Ok(outcome) => ExecutorEvent::Ended(attempt, outcome),
                Err(NoOutcome::NotStarted(_)) => ExecutorEvent::NotStarted(attempt),
                Err(NoOutcome::Killed(cause)) => ExecutorEvent::Killed(attempt, cause),
                Err(NoOutcome::HandedOver) => return shared.add_to_handover(dispatch, &running),
            };
            shared.outputs.close(attempt, has_succeeded);
            shared.finish(attempt, event);
        });
    }

    fn stop(&self) {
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
            built_in = crate::attempt::builtin::run(&spec.class, &spec.payload, spec.timeout_ms, running) => {
                if let Some(outcome) = built_in {
                    return Ok(without_files(spec, outcome));
                }
            }
            () = running.handover() => return Err(NoOutcome::HandedOver),
        }
        loop {
            let ended = match adopted.take() {
                Some(program) => {
                    Box::pin(program.run(&self.supervisors, running, || self.begin_storing(running))).await
                }
                None => self.program(dispatch, running).await,
            };
            let missing = match ended {
                Err(NoOutcome::NotStarted(missing)) => missing,
                Ok(outcome)
                    if outcome.error.as_ref().is_some_and(|error| error.starts_with(NOT_LAUNCHED)) =>
                {
                    let Some(missing) = self.launcher_lack(spec.extensions.image.clone()).await else {
                        return Ok(outcome);
                    };
                    missing
                }
                ended => return ended,
            };
            running.set_storing(false);
            self.report_lack(missing.clone());
            if !spec.extensions.at_most_once {
                return Err(NoOutcome::NotStarted(missing));
            }
            // An at-most-once attempt must not move to another node. It fails, or waits until this node can start it.
            if let NotStarted::Protection(what) = missing {
                return Ok(Outcome::failure(FailureReason::Exit, format!("its node lacks {what}")));
            }
            if let NotStarted::Folder(folder) = missing {
                return Ok(Outcome::failure(FailureReason::Exit, format!("its node has no folder {folder}")));
            }
            tokio::select! {
                ended = running.interrupted() => return ended,
                () = tokio::time::sleep(RETRY_PAUSE) => {}
            }
        }
    }

    async fn program(&self, dispatch: &Dispatch, running: &RunningAttempt) -> Result<Outcome, NoOutcome> {
        let spec = match crate::inputs::secrets::decrypted(
            &dispatch.spec,
            self.settings.secrets_key_file.as_deref(),
        ) {
            Ok(spec) => spec,
            Err(InputError::Lacks(what)) => return Err(NoOutcome::NotStarted(what)),
            Err(InputError::Invalid(error)) => return Ok(Outcome::failure(FailureReason::Input, error)),
        };
        let (attempt, spec) = (dispatch.attempt, &*spec);
        let units = tokio::select! {
            units = self.units.take(&spec.extensions.resources) => units,
            ended = running.interrupted() => return ended,
        };
        let sandbox = match self.launchers.sandbox(spec, units.variables()) {
            Ok(sandbox) => sandbox,
            Err(Refusal::Invalid(error)) => return Ok(Outcome::failure(FailureReason::Exit, error)),
            Err(Refusal::Lacks(what)) => {
                self.update_images(None);
                return Err(NoOutcome::NotStarted(NotStarted::Protection(what)));
            }
        };
        let Some(mut program) = self.settings.program_spec(attempt, spec, units.variables(), sandbox) else {
            let text = format!("this node does not serve the class {:?}", spec.class);
            return Ok(Outcome::failure(FailureReason::Exit, text));
        };
        if let Some(folder) = spec.extensions.workdir.clone().filter(|folder| !is_folder(folder)) {
            return Err(NoOutcome::NotStarted(NotStarted::Folder(folder)));
        }
        if let Some(jobs) = &self.scratch.cgroups {
            // The serial number makes each name unique, even if an attempt is started again and its old cgroup could not be removed.
            let serial = self.next_serial.fetch_add(1, Ordering::Relaxed);
            program.request.cgroup =
                Some((jobs.clone(), format!("{}.{}.{serial}", attempt.job, attempt.attempt)));
        }
        let whole = spec.extensions.whole_output.then(|| self.settings.scratch.clone());
        let capture = self.outputs.open(attempt, whole);
        capture.mask_secrets(spec);
        let prepared = tokio::select! {
            biased;
            done = self.provide_inputs(spec, &mut program, &capture) => match done {
                Ok(prepared) => prepared,
                Err(InputError::Lacks(what)) => return Err(NoOutcome::NotStarted(what)),
                Err(InputError::Invalid(error)) => return Ok(Outcome::failure(FailureReason::Exit, error)),
            },
            ended = running.interrupted() => return ended,
        };
        let held = Held { units, prepared, capture };
        crate::attempt::program::run(&self.supervisors, program, running, held, || {
            self.begin_storing(running)
        })
        .await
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
