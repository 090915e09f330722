//! Runs one attempt of a program: its supervisor process, its pipes and its outcome.

mod handover;

use std::sync::Arc;
use std::time::Duration;

use protocol::{AttemptEnd, FailureReason, LossCause, Outcome};
use serde::{Deserialize, Serialize};
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;
use tokio::time::{Instant, sleep_until, timeout};

use crate::executor::builtin::{silence_error, timeout_text};
use crate::executor::resource_units::HeldUnits;
use crate::os::moment::Moment;
use crate::os::remaining::SWEEP_TIMEOUT;
use crate::os::search::OWN_PROGRAM;
use crate::os::usage::{UsageMeter, is_inherited_peak};
use crate::output::OutputCapture;
use crate::output::captured::CapturedOutput;
use crate::plan::command::{ProgramLimits, ProgramSpec};
use crate::plan::control::{self, ExitReport, MemoryKill};
use crate::plan::warnings::processes_killed;
use crate::runner::input_files::PreparedFolder;
use crate::runner::lasting;
use crate::runner::no_outcome::{NoOutcome, NotStarted, without_supervisor};
use crate::runner::output_files::{ARCHIVES, ExpectedFiles};
use crate::runner::pool::{OutputPipes, Supervisor, SupervisorPool};
use crate::runner::running::{CANCELLED, RunningAttempt, StopLevel};
use crate::runner::shares::Shares;
use crate::runner::workdir::{TimeLimit, WatchedWorkdir};
use crate::supervisor::GRACE_PERIOD;
pub(crate) use handover::HandedProgram;

/// Time for a supervisor to report an attempt that must end, in addition to the grace period and the killing of leftovers.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest time to read the pipes after all processes are gone.
const PIPE_TIMEOUT: Duration = Duration::from_secs(1);
/// A timer that fires later than this shows that the node was suspended, not that the program was silent.
const SUSPENDED_AFTER: Duration = Duration::from_millis(200);
/// Most bytes read from a pipe at once.
const PIECE_BYTES: usize = 64 << 10;

/// What an attempt keeps until its program has ended.
pub(crate) struct Held {
    pub(crate) units: HeldUnits,
    pub(crate) prepared: Option<PreparedFolder>,
    pub(crate) capture: Arc<OutputCapture>,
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
pub(crate) enum KillReason {
    Timeout,
    Quiet,
    Cancel,
}

/// Runs a program to its end. When this returns, all its processes and files are gone, unless it was handed over.
pub(crate) async fn run(
    supervisors: &Arc<SupervisorPool>,
    shares: &Arc<Shares>,
    program: ProgramSpec,
    running: &RunningAttempt,
    held: Held,
    begin_storing: impl FnOnce() -> bool,
) -> Result<Outcome, NoOutcome> {
    let ProgramSpec { request, options, limits, outputs, given, matched_inputs, store, warnings } = program;
    let message = match control::start_message(&request, &options) {
        Ok(message) => message,
        Err(error) => return Ok(Outcome::failure(FailureReason::Exit, error.to_string())),
    };
    let grace = options.kill_grace_ms.map_or(GRACE_PERIOD, Duration::from_millis);
    // The runner of a chunk collects the results of its items in the job's own folder, wherever they run.
    let is_chunk =
        request.program == OWN_PROGRAM && options.interpreter_arg.as_deref() == Some(chunk::RUNNER);
    let workdir = options.workdir.filter(|_| !is_chunk);
    let has_items = request.script.as_deref().is_some_and(lasting::is_chunk);
    let files = ExpectedFiles { names: outputs, given, matched_inputs, workdir, store, is_chunk: has_items };
    drop(request);
    let started = supervisors.start(&message, options.preload).await;
    drop(message);
    let (supervisor, pipes) = started.map_err(|error| lacks(without_supervisor(&error)))?;
    let times = ProgramTimes { began: Moment::now(), limits, grace, terminated: None };
    *held.capture.meter.lock() = Some(UsageMeter::new(supervisor.pid(), times.began));
    let started = StartedProgram { supervisor, pipes, times, files, held };
    let mut outcome = started.run(supervisors, shares, running, begin_storing).await?;
    outcome.warnings.extend(warnings);
    Ok(outcome)
}

fn lacks(what: String) -> NoOutcome {
    NoOutcome::NotStarted(NotStarted::Lacks(what))
}

impl StartedProgram {
    /// Watches the program until it ends or is handed over. `begin_storing` returns false once a handover has begun.
    pub(crate) async fn run(
        mut self,
        supervisors: &Arc<SupervisorPool>,
        shares: &Arc<Shares>,
        running: &RunningAttempt,
        begin_storing: impl FnOnce() -> bool,
    ) -> Result<Outcome, NoOutcome> {
        let workdir = self.watch_workdir(shares);
        let Self { supervisor, pipes, times, files, held: Held { capture, .. } } = &mut self;
        running.set_supervisor(supervisor.stop_socket());
        let watched = async {
            watch(supervisor, times, capture, running).await;
            if files.in_workdir().is_some() && supervisor.has_succeeded() {
                workdir.wait_for_answer(running).await;
            }
            // A report that has arrived goes with the handover.
            begin_storing().then_some(())?;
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
        let Some(report) = ended else {
            let handed = self.hand_over().map_err(|_| NoOutcome::Killed(LossCause::Unsupervised))?;
            *running.handed_program.lock() = Some(handed);
            return Err(NoOutcome::HandedOver);
        };
        let Self { supervisor, pipes, times, files, held } = self;
        drop(pipes);
        let usage = held.capture.meter.lock().take().and_then(|meter| meter.usage()).unwrap_or_default();
        held.capture.end().await;
        let (has_outputs, kill_reason) =
            (!files.names.is_empty(), times.terminated.map(|(reason, _)| reason));
        let is_folder_clean = report.as_ref().is_some_and(|report| report.is_folder_clean);
        let is_reusable = report.as_ref().is_some_and(|report| report.is_reusable);
        let killed = report.as_ref().and_then(|report| report.killed.as_ref()).map(processes_killed);
        let result = match report.map(|report| report.exit) {
            Some(ExitReport::Lacks { what }) => Err(lacks(what)),
            Some(ExitReport::Ended { memory: Some(MemoryKill::Kernel), .. }) if kill_reason.is_none() => {
                Err(NoOutcome::Killed(LossCause::OutOfMemory))
            }
            None if kill_reason.is_none() => Err(NoOutcome::Killed(LossCause::Unsupervised)),
            mut exit => {
                if let Some(ExitReport::Ended { memory_peak_bytes, .. }) = &mut exit
                    && usage.memory_peak_bytes > 0
                    && is_inherited_peak(*memory_peak_bytes, supervisor.pid())
                {
                    *memory_peak_bytes = 0;
                }
                let mut outcome =
                    outcome(exit, kill_reason, times.limits, &held.capture, usage.memory_peak_bytes);
                outcome.warnings.extend(killed);
                let work = (supervisor.work(), is_folder_clean);
                Ok(files.add_to(outcome, work, &workdir, running, &held.capture).await)
            }
        };
        if is_reusable {
            reuse(supervisors, supervisor, is_folder_clean, has_outputs).await;
        } else {
            supervisor.end().await;
        }
        result
    }

    fn watch_workdir(&self, shares: &Arc<Shares>) -> WatchedWorkdir {
        let folder = self.files.in_workdir().map(|folder| folder.to_string_lossy().into_owned());
        let limit = self.times.limits.timeout_ms.map(|timeout_ms| TimeLimit {
            timeout_ms,
            ends_at: self.times.began.after(Duration::from_millis(timeout_ms)),
        });
        WatchedWorkdir::new(shares.watch(Vec::from_iter(folder)), limit)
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
    let mut piece = Vec::with_capacity(PIECE_BYTES);
    let mut handover = std::pin::pin!(running.handover());
    loop {
        tokio::select! {
            biased;
            () = &mut handover => return,
            read = pipe.read_buf(&mut piece) => if !read.is_ok_and(|read| read > 0) { return },
        }
        capture.append(&piece, is_stderr).await;
        piece.clear();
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
    let limit = limits.timeout_ms.map(|ms| began.after(Duration::from_millis(ms)));
    let silence = wait_for_silence(limits.quiet_ms, began, capture);
    tokio::pin!(silence);
    let mut stopped_at = None;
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
            () = sleep_until_some(limit), if is_running => KillReason::Timeout,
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
    let (end, error) = match exit {
        Some(ExitReport::NotStarted { error } | ExitReport::Lacks { what: error }) => {
            (AttemptEnd::Failure(FailureReason::Exit), Some(error))
        }
        Some(ExitReport::Ended {
            exit_code, signal, term_sent, cpu_ms, memory_peak_bytes, memory, ..
        }) => {
            outcome.exit_code = exit_code;
            outcome.signal = signal;
            outcome.cpu_ms = Some(cpu_ms);
            // Measurements can miss the moment at which all processes together reach the limit.
            let reached_bytes = if let Some(MemoryKill::Limit { bytes }) = memory { bytes } else { 0 };
            outcome.memory_peak_bytes = Some(memory_peak_bytes.max(measured_peak_bytes).max(reached_bytes));
            match memory {
                Some(memory) => (AttemptEnd::Failure(FailureReason::Memory), Some(memory_text(memory))),
                None => ended(exit_code, signal, kill_reason.filter(|_| term_sent), limits),
            }
        }
        None => match kill_reason {
            Some(reason) => ended(None, None, Some(reason), limits),
            None => (AttemptEnd::Failure(FailureReason::Signal), Some("its keeper was killed".into())),
        },
    };
    Outcome { end, error, ..outcome }
}

/// Returns how a started program ended. `kill_reason` counts only if the supervisor had sent TERM before the program ended.
pub(crate) fn ended(
    exit_code: Option<i32>,
    signal: Option<i32>,
    kill_reason: Option<KillReason>,
    limits: ProgramLimits,
) -> (AttemptEnd, Option<String>) {
    let (reason, error) = match (kill_reason, exit_code, signal) {
        (Some(KillReason::Timeout), _, _) => {
            (FailureReason::Timeout, timeout_text(limits.timeout_ms.unwrap_or(0)))
        }
        (Some(KillReason::Quiet), _, _) => {
            (FailureReason::Quiet, silence_error(limits.quiet_ms.unwrap_or(0)))
        }
        (Some(KillReason::Cancel), _, _) => (FailureReason::Signal, CANCELLED.into()),
        (None, Some(0), _) => return (AttemptEnd::Success, None),
        (None, Some(code), _) => (FailureReason::Exit, format!("exit code {code}")),
        (None, None, Some(signal)) => (FailureReason::Signal, signal_text(signal)),
        (None, None, None) => (FailureReason::Signal, "it ended in a way unknown here".into()),
    };
    (AttemptEnd::Failure(reason), Some(error))
}

pub(crate) fn memory_text(memory: MemoryKill) -> String {
    match memory {
        MemoryKill::Limit { bytes } => format!("killed: it took more than its memory limit of {bytes} bytes"),
        MemoryKill::Kernel => {
            "killed by the kernel: no memory was left for it in its node's container".into()
        }
    }
}

fn signal_text(signal: i32) -> String {
    match nix::sys::signal::Signal::try_from(signal) {
        Ok(name) => format!("ended by signal {signal} ({name})"),
        Err(_) => format!("ended by signal {signal}"),
    }
}
