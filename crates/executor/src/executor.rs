//! The node's part of attempts: which of them run, their secrets and resources, and what the node lacks. Built-in classes run here,
//! and programs go to the [`Runner`].
//!
//! Reports the end of each attempt once, when its processes and its files are gone. Its slot is taken until then.

pub(crate) mod accounts;
pub(crate) mod allocation;
mod builtin;
pub(crate) mod entrance;
mod handover;
mod lacks;
mod launchers;
pub(crate) mod load;
mod resource_units;
pub(crate) mod secrets;
#[cfg(test)]
mod tests;
mod time_limits;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::AtomicU16;
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use parking_lot::{Condvar, Mutex};
use protocol::level::CHANNEL_LEVEL;
use protocol::{AttemptEnd, AttemptRef, Dispatch, FailureReason, JobSpec, LossCause, Outcome};
use tokio::runtime::Handle;
use worker::MissingResources;

use self::accounts::Runners;
use self::accounts::attempt::{HandedRemoteAttempt, RemoteAttempt};
use self::resource_units::{HeldUnits, ResourceUnits};
use crate::os::search::find_program;
use crate::os::shortage::DISK_SPACE;
use crate::output::AttemptOutputs;
use crate::plan::venv::without_user_environment;
use crate::runner::environments::Environments;
use crate::runner::program::StartedProgram;
use crate::runner::run_error::{NotStarted, RunError, panicked};
use crate::runner::running::{RunningAttempt, StopLevel};
use crate::runner::settings::{ExecutorSettings, SCRIPTS};
use crate::runner::{Assignment, Runner};
pub use handover::ExecutorHandover;
use handover::HandedAttempt;
use lacks::{AllLacks, Scope};
use launchers::ImageState;

/// Pause before this node tries again to start an at-most-once attempt, which must not move to another node.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How long such an attempt waits for a folder that does not answer, or for its account, before it fails.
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
    /// With accounts, it only finishes the programs from before them.
    runner: Arc<Runner>,
    runners: Arc<Runners>,
    outputs: AttemptOutputs,
    units: Arc<ResourceUnits>,
    on_event: Box<dyn Fn(ExecutorEvent) + Send + Sync>,
    lacks: Mutex<AllLacks>,
    /// Told when a check has changed what an account lacks.
    account_lacks_changed: Arc<tokio::sync::Notify>,
    images: Mutex<ImageState>,
    state: Mutex<ExecutorState>,
    attempt_ended: Condvar,
    /// Of the cluster.
    level: AtomicU16,
}

/// The state behind the executor's lock.
#[derive(Debug, Default)]
struct ExecutorState {
    running: BTreeMap<AttemptRef, Arc<RunningAttempt>>,
    /// Calls of `on_event` that are running now.
    running_callbacks: usize,
    /// The attempts that have left `running` for a handover.
    handed: Vec<HandedAttempt>,
    /// What those of them have that run in the runner of an account.
    handed_remote: Vec<HandedRemoteAttempt>,
    /// The attempts in `handed` that can be entered.
    handed_enterable: Vec<AttemptRef>,
    stopped: bool,
}

/// What an attempt has from before a restart.
enum Adopted {
    Own(Box<StartedProgram>, HeldUnits),
    Remote(RemoteAttempt, HeldUnits),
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
        let in_use = handover.as_ref().map(ExecutorHandover::folders);
        let runner = Runner::open(settings.clone(), outputs.clone(), in_use).map_err(|error| {
            let folder = settings.scratch.display();
            io::Error::new(error.kind(), format!("preparing the scratch folder {folder}: {error}"))
        })?;
        let _runtime = handle.enter();
        let shared = Arc::new(ExecutorShared {
            handle: handle.clone(),
            units: Arc::new(ResourceUnits::new(&settings.resources)),
            images: Mutex::default(),
            runners: Runners::start(&settings),
            settings,
            runner,
            outputs,
            on_event: Box::new(on_event),
            lacks: Mutex::default(),
            account_lacks_changed: Arc::default(),
            state: Mutex::default(),
            attempt_ended: Condvar::new(),
            level: AtomicU16::new(0),
        });
        lacks::start_tasks(&shared);
        match handover {
            Some(handover) => shared.adopt(handover),
            // A power cut leaves files in the folders of accounts, also of those that run no further job here.
            None => {
                let runners = Arc::clone(&shared.runners);
                tokio::spawn(async move { runners.visit_folders(false).await });
            }
        }
        shared.runner.start_tasks();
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
        builtin::at_once(&spec.class, &spec.payload).map(|outcome| without_files(spec, outcome))
    }

    /// The environments of jobs with packages.
    #[must_use]
    pub fn environments(&self) -> Arc<Environments> {
        Arc::clone(&self.shared.runner.environments)
    }

    /// The runners of accounts.
    #[must_use]
    pub fn runners(&self) -> Arc<Runners> {
        Arc::clone(&self.shared.runners)
    }

    /// Reports that the disk is too full to start programs.
    pub fn disk_is_full(&self) {
        self.shared.report_lack(Scope::Node, NotStarted::Lacks(DISK_SPACE.to_owned()));
    }

    /// Starts an attempt and never blocks. Its end is reported once, after all its processes are gone. For an attempt that takes
    /// no time, that happens within this call. Does nothing if the attempt is already running.
    pub fn run(&self, dispatch: &Dispatch) {
        let attempt = dispatch.attempt;
        if let Some(outcome) = Self::immediate_outcome(dispatch) {
            self.shared.finish(attempt, ExecutorEvent::Ended(attempt, outcome));
            return;
        }
        // A worker may get such a job before it hears the level.
        if dispatch.spec.extensions.interactive {
            self.set_level(CHANNEL_LEVEL);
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

    /// Kills all attempts at once and waits up to 5 s until they are gone. Sends no events afterwards. Must not be
    /// called on the only thread of the runtime.
    pub fn kill_all(self) {
        self.shared.stop();
        self.shared.wait_until_idle(STOP_TIMEOUT);
        let state = self.shared.state.lock();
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
    /// Runs an attempt in a task of its own.
    fn launch(self: &Arc<Self>, dispatch: Dispatch, running: RunningAttempt, adopted: Option<Adopted>) {
        let (shared, attempt, running) = (Arc::clone(self), dispatch.attempt, Arc::new(running));
        running.spec.get_or_init(|| Arc::clone(&dispatch.spec));
        {
            let mut state = shared.state.lock();
            // One lock for check and insertion: a later stop finds this attempt, an earlier stop keeps it from starting.
            if state.stopped || state.running.contains_key(&attempt) {
                return;
            }
            state.running.insert(attempt, Arc::clone(&running));
        }
        self.handle.spawn(async move {
            let steps = Box::pin(shared.attempt(&dispatch, &running, adopted));
            // The slot becomes free even if the attempt's code panics.
            let ended = AssertUnwindSafe(steps).catch_unwind().await.unwrap_or_else(|_| Ok(panicked()));
            let has_succeeded = ended.as_ref().is_ok_and(|outcome| outcome.end == AttemptEnd::Success);
            let with = |outcome| ExecutorEvent::Ended(attempt, chunk::end_round(&dispatch, outcome));
            let event = match ended {
                Ok(outcome) => with(outcome),
                Err(RunError::Failed(outcome) | RunError::NotLaunched(outcome)) => with(*outcome),
                Err(RunError::NotStarted(_)) => ExecutorEvent::NotStarted(attempt),
                Err(RunError::Killed(cause)) => ExecutorEvent::Killed(attempt, cause),
                Err(RunError::HandedOver(program)) => {
                    return shared.add_to_handover(dispatch, &running, program);
                }
            };
            shared.outputs.close(attempt, has_succeeded);
            shared.finish(attempt, event);
        });
    }

    fn stop(&self) {
        self.runner.environments.close();
        let mut state = self.state.lock();
        state.stopped = true;
        for attempt in state.running.values() {
            attempt.request_stop(StopLevel::Stop);
        }
        drop(state);
        self.runner.supervisors.close();
        self.runners.close();
    }

    /// Blocks until no attempt, event or build is left.
    fn wait_until_idle(&self, timeout: Duration) {
        let deadline = Instant::now() + timeout;
        let is_busy = |state: &mut ExecutorState| !state.running.is_empty() || state.running_callbacks > 0;
        self.attempt_ended.wait_while_until(&mut self.state.lock(), is_busy, deadline);
        self.runner.wait_for_builds(deadline);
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

    /// Runs an attempt to its end.
    async fn attempt(
        self: &Arc<Self>,
        dispatch: &Dispatch,
        running: &RunningAttempt,
        mut adopted: Option<Adopted>,
    ) -> Result<Outcome, RunError> {
        let spec = &dispatch.spec;
        tokio::select! {
            biased;
            built_in = builtin::run(&spec.class, &spec.payload, spec.timeout_ms, running) => {
                if let Some(outcome) = built_in {
                    return Ok(without_files(spec, outcome));
                }
            }
            () = running.handover() => return Err(RunError::HandedOver(None)),
        }
        let mut hung_since = None;
        loop {
            let missing = match self.program(dispatch, running, adopted.take()).await {
                Err(RunError::NotStarted(missing)) => missing,
                ended => return ended,
            };
            // Only the node knows its keys.
            let scope = if self.settings.accounts.is_none() || matches!(missing, NotStarted::Secret(..)) {
                self.check_images(&missing).await;
                Scope::Node
            } else {
                Scope::Account(spec.account().to_owned())
            };
            running.set_storing(false);
            if !spec.extensions.at_most_once {
                self.report_lack(scope, missing.clone());
                return Err(RunError::NotStarted(missing));
            }
            self.report_repeated_lack(scope, missing.clone());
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

    /// Decrypts the secrets and waits for the resources of an attempt, and gives it to its runner.
    async fn program(
        self: &Arc<Self>,
        dispatch: &Dispatch,
        running: &RunningAttempt,
        adopted: Option<Adopted>,
    ) -> Result<Outcome, RunError> {
        let (spec, store) = (Arc::clone(&dispatch.spec), self.runner.own_store());
        let mut job = Assignment { attempt: dispatch.attempt, spec, resources: BTreeMap::new(), store };
        match adopted {
            Some(Adopted::Own(program, units)) => {
                // Only channels need these. Without its secrets the job goes on, and they are refused.
                let _ = secrets::decrypt_into(&mut job.spec, self.settings.secrets_key_file.as_deref());
                job.resources = units.variables(&self.settings.gpus).into_iter().collect();
                return self.run_here(&job, Some(program), units, running).await;
            }
            Some(Adopted::Remote(remote, units)) => {
                return Box::pin(self.watch_remote(&job, remote, units, running)).await;
            }
            None => {}
        }
        secrets::decrypt_into(&mut job.spec, self.settings.secrets_key_file.as_deref())?;
        if let Some(spec) = chunk::with_earlier_results(&job.spec) {
            job.spec = Arc::new(spec);
        }
        let units = tokio::select! {
            units = self.units.take(&job.spec.extensions.resources) => units,
            ended = running.interrupted() => return ended,
        };
        job.resources = units.variables(&self.settings.gpus).into_iter().collect();
        if self.settings.accounts.is_none() {
            return self.run_here(&job, None, units, running).await;
        }
        let remote = tokio::select! {
            biased;
            ended = running.interrupted() => return ended,
            remote = Box::pin(self.begin_remote(&job)) => remote?,
        };
        Box::pin(self.watch_remote(&job, remote, units, running)).await
    }

    async fn run_here(
        &self,
        job: &Assignment,
        adopted: Option<Box<StartedProgram>>,
        units: HeldUnits,
        running: &RunningAttempt,
    ) -> Result<Outcome, RunError> {
        let mut ended = self.runner.run(job, adopted, running).await;
        if let Err(RunError::HandedOver(Some(handed))) = &mut ended {
            handed.units = units.hand_over();
        }
        ended
    }
}

/// The error of an at-most-once attempt that does not wait for what is missing. `hung_since` is when it first met a hung folder.
fn final_error(spec: &JobSpec, missing: &NotStarted, hung_since: &mut Option<Instant>) -> Option<String> {
    match missing {
        NotStarted::Protection(what) => Some(format!("its node lacks {what}")),
        NotStarted::Account(what) => {
            // A directory service may be away for a moment.
            let is_over = hung_since.get_or_insert_with(Instant::now).elapsed() >= HUNG_TIMEOUT;
            is_over.then(|| format!("its node lacks {what}"))
        }
        NotStarted::BrokenImage(name) => Some(format!("its node lacks a working image {name}")),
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
        NotStarted::Lacks(_) | NotStarted::File(_) | NotStarted::Secret(..) | NotStarted::Starter => None,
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
