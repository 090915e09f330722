//! Runs one attempt of a program: its supervisor process, its pipes and its outcome.

mod entries;
mod failed_import;
mod handover;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use file_store::Tree;
use protocol::accounts::home_missing;
use protocol::{AttemptEnd, FailureReason, LossCause, Outcome, Warning, WarningCode};
use serde::{Deserialize, Serialize};
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;
use tokio::time::{Instant, sleep_until, timeout};

use super::Runner;
use super::environments::Environment;
use super::input_files::PreparedFolder;
use super::output_files::{ARCHIVES, ExpectedFiles};
use super::pool::{OutputPipes, Supervisor, SupervisorPool};
use super::run_error::{RunError, without_supervisor};
use super::running::{CANCELLED, RunningAttempt, StopLevel, silence_error, timeout_text};
use super::workdir::{FirstLimit, WatchedWorkdir};
use crate::os::moment::Moment;
use crate::os::remaining::SWEEP_TIMEOUT;
use crate::os::usage::{UsageMeter, is_inherited_peak};
use crate::output::OutputCapture;
use crate::output::captured::CapturedOutput;
use crate::output::output_names::left_behind;
use crate::plan::StartPlan;
use crate::plan::control::{self, ExitReport, MemoryKill, failure, memory_text};
use crate::plan::surroundings::GRACE_PERIOD;
use crate::plan::warnings::processes_killed;
pub(crate) use handover::HandedProgram;

/// Time for a supervisor to report an attempt that must end, in addition to the grace period and the killing of leftovers.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest time to read the pipes after all processes are gone.
const PIPE_TIMEOUT: Duration = Duration::from_secs(1);
/// A timer that fires later than this shows that the node was suspended, not that the program was silent.
const SUSPENDED_AFTER: Duration = Duration::from_millis(200);
/// Most bytes read from a pipe at once.
const PIECE_BYTES: usize = 64 << 10;
/// The same until a read has brought so many. Most programs print little.
const FIRST_PIECE_BYTES: usize = 4 << 10;
const PACKAGES_CHANGED: &str = "packages were installed or removed while the job ran, in an environment that \
    your jobs with the same requirements share; list them in the requirements, or use `pip install --target DIR`";

/// What an attempt keeps until its program has ended.
pub(super) struct Held {
    pub(super) capture: Arc<OutputCapture>,
    pub(super) prepared: Option<PreparedFolder>,
    /// Its own, or after a restart all that it may use.
    pub(super) environments: Vec<Arc<Environment>>,
}

/// A program that is ready to start.
pub(super) struct Prepared {
    pub(super) plan: StartPlan,
    pub(super) limits: ProgramLimits,
    pub(super) files: ExpectedFiles,
    pub(super) held: Held,
}

/// Time limits of a program.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ProgramLimits {
    /// Longest running time.
    pub(crate) timeout_ms: Option<u64>,
    /// Longest time without output.
    pub(crate) quiet_ms: Option<u64>,
}

/// A program that its supervisor has been asked to start.
pub(crate) struct StartedProgram {
    supervisor: Supervisor,
    pipes: OutputPipes,
    times: ProgramTimes,
    files: ExpectedFiles,
    held: Held,
}

/// When a program must end, and whether it has been told to.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct ProgramTimes {
    began: Moment,
    limits: ProgramLimits,
    grace: Duration,
    terminated: Option<(KillReason, Moment)>,
}

/// Why the node stopped the attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum KillReason {
    Timeout,
    Quiet,
    Cancel,
}

impl Runner {
    /// Runs a program to its end. When this returns, all its processes and files are gone, unless it was handed over.
    pub(super) async fn run_program(
        &self,
        prepared: Prepared,
        running: &RunningAttempt,
    ) -> Result<Outcome, RunError> {
        let Prepared { plan, limits, files, held } = prepared;
        let environment = held.environments.first().cloned();
        let message = control::start_message(&plan).map_err(|error| RunError::invalid(error.to_string()))?;
        let started = self.supervisors.start(&message, plan.preload).await;
        drop(message);
        let (supervisor, pipes) = started.map_err(|error| RunError::lacks(without_supervisor(&error)))?;
        let grace = plan.limits.kill_grace.unwrap_or(GRACE_PERIOD);
        let times = ProgramTimes { began: Moment::now(), limits, grace, terminated: None };
        *held.capture.meter.lock() = Some(UsageMeter::new(supervisor.pid(), times.began));
        let started = Box::new(StartedProgram { supervisor, pipes, times, files, held });
        let mut outcome = self.watch(started, running).await?;
        outcome.warnings.extend(plan.warnings);
        if environment.is_some_and(|environment| environment.is_changed()) {
            outcome.warnings.push(WarningCode::PackagesChanged.with(PACKAGES_CHANGED));
        }
        Ok(outcome)
    }

    /// Watches the program until it ends or is handed over, and collects its results.
    pub(super) async fn watch(
        &self,
        mut program: Box<StartedProgram>,
        running: &RunningAttempt,
    ) -> Result<Outcome, RunError> {
        let supervisors = &self.supervisors;
        let workdir = self.watch_workdir(&program);
        let StartedProgram { supervisor, pipes, times, files, held: Held { capture, .. } } = &mut *program;
        running.set_supervisor(supervisor.stop_socket());
        let watched = async {
            watch(supervisor, times, capture, running).await;
            if files.in_workdir().is_some() && supervisor.has_succeeded() {
                workdir.wait_for_answer(running).await;
            }
            // A report that has arrived goes with the handover.
            self.begin_storing(running).then_some(())?;
            let report = supervisor.take_report();
            let exit = report.as_ref().map(|report| &report.exit);
            if matches!(exit, None | Some(ExitReport::Ended { left: true, .. })) {
                supervisor.kill_left_processes(&supervisors.stuck).await;
                supervisors.end_left_containers(supervisor).await;
            }
            Some(report)
        };
        let ended = read_while_running(pipes, capture, running, watched).await;
        running.clear_supervisor();
        times.limits.timeout_ms = running.limit.timeout_ms(times.limits.timeout_ms);
        let Some(report) = ended else {
            let handed = program.hand_over().map_err(|_| RunError::Killed(LossCause::Unsupervised))?;
            return Err(RunError::HandedOver(Some(Box::new(handed))));
        };
        let StartedProgram { supervisor, pipes, times, files, held } = *program;
        drop(pipes);
        let usage = held.capture.meter.lock().take().and_then(|meter| meter.usage()).unwrap_or_default();
        held.capture.end().await;
        let (has_outputs, kill_reason) =
            (!files.names.is_empty(), times.terminated.map(|(reason, _)| reason));
        let is_folder_clean = report.as_ref().is_some_and(|report| report.is_folder_clean);
        let is_reusable = report.as_ref().is_some_and(|report| report.is_reusable);
        let killed = report.as_ref().and_then(|report| report.killed.as_ref()).map(processes_killed);
        let result = match report.map(|report| report.exit) {
            Some(ExitReport::Lacks { what }) => Err(RunError::lacks(what)),
            Some(ExitReport::Ended { memory: Some(MemoryKill::Kernel), .. }) if kill_reason.is_none() => {
                Err(RunError::Killed(LossCause::OutOfMemory))
            }
            None if kill_reason.is_none() => Err(RunError::Killed(LossCause::Unsupervised)),
            mut exit => {
                let launcher_failed = matches!(exit, Some(ExitReport::NotLaunched { .. }));
                if let Some(ExitReport::Ended { memory_peak_bytes, .. }) = &mut exit
                    && usage.memory_peak_bytes > 0
                    && is_inherited_peak(*memory_peak_bytes, supervisor.pid())
                {
                    *memory_peak_bytes = 0;
                }
                let mut outcome =
                    outcome(exit, kill_reason, times.limits, &held.capture, usage.memory_peak_bytes);
                outcome.warnings.extend(killed);
                outcome.warnings.extend(failed_import::warning(&files, supervisor.work(), &outcome).await);
                let home = if is_folder_clean { None } else { MissingHome::of(&files) };
                let work = (supervisor.work(), is_folder_clean);
                let mut outcome = files.add_to(outcome, work, &workdir, running, &held.capture).await;
                outcome.warnings.extend(home.and_then(|home| home.warning(&outcome, &supervisor.work())));
                if launcher_failed { Err(RunError::NotLaunched(Box::new(outcome))) } else { Ok(outcome) }
            }
        };
        if is_reusable {
            reuse(supervisors, supervisor, is_folder_clean, has_outputs).await;
        } else {
            supervisor.end().await;
        }
        result
    }

    fn watch_workdir(&self, program: &StartedProgram) -> WatchedWorkdir {
        let folder = program.files.in_workdir().map(|folder| folder.to_string_lossy().into_owned());
        let limit = FirstLimit { began: program.times.began, timeout_ms: program.times.limits.timeout_ms };
        WatchedWorkdir::new(self.shares.watch(Vec::from_iter(folder)), limit)
    }
}

/// The home folder in whose place a program has its own folder.
struct MissingHome {
    path: String,
    is_in_workdir: bool,
}

impl MissingHome {
    fn of(files: &ExpectedFiles) -> Option<Self> {
        Some(Self { path: files.missing_home.clone()?, is_in_workdir: files.workdir.is_some() })
    }

    /// Only the outcome of a program that ran in its `own` folder names what it has left there.
    fn warning(&self, outcome: &Outcome, own: &Path) -> Option<Warning> {
        let left =
            if self.is_in_workdir { left_behind(&Tree::from(own), &[], &[]) } else { outcome.left_behind() };
        home_missing(&self.path, &left)
    }
}

/// Gives a supervisor back to the pool, or ends it if its folder cannot be emptied.
async fn reuse(
    supervisors: &Arc<SupervisorPool>,
    supervisor: Supervisor,
    is_folder_clean: bool,
    has_outputs: bool,
) {
    // The archives of a result are made in the supervisor's folder.
    let has_archives = has_outputs && supervisor.work().with_file_name(ARCHIVES).exists();
    if (is_folder_clean && !has_archives) || supervisor.remove_left_files().await {
        supervisors.give_back(supervisor).await;
    } else {
        supervisor.end().await;
    }
}

/// Captures what a program prints while `watch` runs, and the rest of its output afterwards. `watch` gives `None` for a handover.
async fn read_while_running<T>(
    pipes: &mut OutputPipes,
    capture: &OutputCapture,
    running: &RunningAttempt,
    watch: impl Future<Output = Option<T>>,
) -> Option<T> {
    let stdout = read_pipe(&mut pipes.stdout, capture, running, false);
    let stderr = read_pipe(&mut pipes.stderr, capture, running, true);
    // If both pipes have something, their order is unknown. Errors mostly come last.
    let reading = async { tokio::join!(biased; stdout, stderr) };
    tokio::pin!(reading, watch);
    let ended = tokio::select! {
        ended = &mut watch => ended,
        _ = &mut reading => return watch.await,
    };
    if ended.is_some() {
        // All writers are gone, so the pipes hold the rest of the output.
        capture.note_end_of_program();
        let _ = timeout(PIPE_TIMEOUT, reading).await;
    } else {
        // What has been read must reach the capture.
        reading.await;
    }
    ended
}

/// Captures what comes through a pipe, to its end or to a handover.
async fn read_pipe(
    pipe: &mut pipe::Receiver,
    capture: &OutputCapture,
    running: &RunningAttempt,
    is_stderr: bool,
) {
    let mut piece = Vec::with_capacity(FIRST_PIECE_BYTES);
    let mut handover = std::pin::pin!(running.handover());
    loop {
        capture.wait_for_room().await;
        tokio::select! {
            biased;
            () = &mut handover => return,
            read = pipe.read_buf(&mut piece) => if !read.is_ok_and(|read| read > 0) { return },
        }
        capture.append(&piece, is_stderr).await;
        let was_full = piece.len() == piece.capacity();
        piece.clear();
        piece.reserve(if was_full { PIECE_BYTES } else { 0 });
    }
}

/// Waits for the report on the program, or for a handover. Ends the program at its time limits or when the node requests it.
async fn watch(
    supervisor: &mut Supervisor,
    times: &mut ProgramTimes,
    capture: &OutputCapture,
    running: &RunningAttempt,
) {
    let ProgramTimes { began, limits, grace, .. } = *times;
    let limit = running.limit.struck(began, limits.timeout_ms);
    let silence = wait_for_silence(limits.quiet_ms, began, capture);
    tokio::pin!(limit, silence);
    let mut stopped_at = None;
    let mut told = None;
    loop {
        let is_running = times.terminated.is_none();
        let overdue_at = times.terminated.map(|(_, at)| {
            // After a handover, the report gets its time again.
            at.after(grace + SWEEP_TIMEOUT) + REPORT_TIMEOUT
        });
        let reason = tokio::select! {
            biased;
            () = supervisor.wait_for_report() => return,
            () = running.handover() => return,
            new = running.limit.next(told), if is_running => {
                told = Some(new);
                supervisor.set_limit(new.of_job).await;
                continue;
            }
            _ = &mut limit, if is_running => KillReason::Timeout,
            () = &mut silence, if is_running => KillReason::Quiet,
            () = running.wait_for_stop(StopLevel::Cancel), if is_running => KillReason::Cancel,
            () = running.wait_for_stop(StopLevel::Stop), if stopped_at.is_none() => {
                // `RunningAttempt::request_stop` has already closed the socket, so the supervisor reads end of file.
                stopped_at = Some(Instant::now() + SWEEP_TIMEOUT);
                continue;
            }
            () = sleep_until_some(overdue_at.into_iter().chain(stopped_at).min()) => return,
        };
        times.terminated = Some((reason, Moment::now()));
        running.limit.strike();
        supervisor.terminate().await;
    }
}

async fn sleep_until_some(at: Option<Instant>) {
    match at {
        Some(at) => sleep_until(at).await,
        None => std::future::pending().await,
    }
}

/// Completes when the program has printed nothing for `quiet_ms`. Never completes if `quiet_ms` is `None`.
async fn wait_for_silence(quiet_ms: Option<u64>, began: Moment, capture: &OutputCapture) {
    let Some(limit) = quiet_ms.map(Duration::from_millis) else { return std::future::pending().await };
    // After a handover, what the program has printed in the meantime is read first.
    let mut wake_at = began.after(limit).max(Instant::now() + SUSPENDED_AFTER.min(limit));
    loop {
        sleep_until(wake_at).await;
        let now = Instant::now();
        let last_output = capture.last_output().max(began);
        wake_at = if now.saturating_duration_since(wake_at) > SUSPENDED_AFTER {
            // The node was suspended. It first reads what the program printed in the meantime.
            now + SUSPENDED_AFTER
        } else if last_output.elapsed() < limit {
            last_output.after(limit)
        } else {
            return;
        };
    }
}

fn outcome(
    exit: Option<ExitReport>,
    kill_reason: Option<KillReason>,
    limits: ProgramLimits,
    capture: &OutputCapture,
    measured_peak_bytes: u64,
) -> Outcome {
    let CapturedOutput { output, output_bytes, truncated, stderr, stderr_runs } = capture.read();
    let mut outcome = Outcome { output_bytes, truncated, stderr, stderr_runs, ..Outcome::success(output) };
    let failed = match exit {
        Some(
            ExitReport::NotStarted { error }
            | ExitReport::NotLaunched { error }
            | ExitReport::Lacks { what: error },
        ) => Some((FailureReason::Exit, error)),
        Some(ExitReport::Ended {
            exit_code, signal, term_sent, cpu_ms, memory_peak_bytes, memory, ..
        }) => {
            outcome.exit_code = exit_code;
            outcome.signal = signal;
            outcome.cpu_ms = Some(cpu_ms);
            // Measurements can miss the moment at which all processes together reach the limit.
            let reached_bytes = if let Some(MemoryKill::Limit { bytes }) = memory { bytes } else { 0 };
            outcome.memory_peak_bytes = Some(memory_peak_bytes.max(measured_peak_bytes).max(reached_bytes));
            // A kill counts only if the supervisor had sent TERM before the program ended.
            match (memory, kill_reason.filter(|_| term_sent)) {
                (Some(memory), _) => Some((FailureReason::Memory, memory_text(memory))),
                (None, Some(reason)) => Some(killed_for(reason, limits)),
                (None, None) => failure(exit_code, signal),
            }
        }
        None => match kill_reason {
            Some(reason) => Some(killed_for(reason, limits)),
            None => Some((FailureReason::Signal, "its keeper was killed".into())),
        },
    };
    let Some((reason, error)) = failed else { return outcome };
    Outcome { end: AttemptEnd::Failure(reason), error: Some(error), ..outcome }
}

fn killed_for(reason: KillReason, limits: ProgramLimits) -> (FailureReason, String) {
    match reason {
        KillReason::Timeout => (FailureReason::Timeout, timeout_text(limits.timeout_ms.unwrap_or(0))),
        KillReason::Quiet => (FailureReason::Quiet, silence_error(limits.quiet_ms.unwrap_or(0))),
        KillReason::Cancel => (FailureReason::Signal, CANCELLED.into()),
    }
}
