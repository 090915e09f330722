//! Runs one attempt of a program: its supervisor process, its pipes and its outcome.

use std::sync::Arc;
use std::time::Duration;

use protocol::{AttemptEnd, FailureReason, LossCause, Outcome};
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;
use tokio::time::{Instant, sleep_until, timeout};

use super::builtin::{silence_error, timeout_text};
use super::lacks::{NoOutcome, NotStarted, without_supervisor};
use crate::attempt::{CANCELLED, RunningAttempt, StopLevel};
use crate::captured::CapturedOutput;
use crate::control::{self, AttemptReport, ExitReport, MemoryKill, StartOptions, StartRequest};
use crate::output::OutputCapture;
use crate::output_files::ExpectedFiles;
use crate::pool::{OutputPipes, Supervisor, SupervisorPool};
use crate::supervisor::{GRACE_PERIOD, SWEEP_TIMEOUT};

/// Time for a supervisor to report an attempt that must end, in addition to the grace period and the killing of leftovers.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest time to read the pipes after all processes are gone.
const PIPE_TIMEOUT: Duration = Duration::from_secs(1);
/// A timer that fires later than this shows that the node was suspended, not that the program was silent.
const SUSPENDED_AFTER: Duration = Duration::from_millis(200);
/// Most bytes read from a pipe at once.
const PIECE_BYTES: usize = 64 << 10;

/// Program to run, with the settings of its class.
#[derive(Debug)]
pub(super) struct ProgramSpec {
    pub(super) request: StartRequest,
    pub(super) options: StartOptions,
    pub(super) limits: ProgramLimits,
    /// Output files to include in the result.
    pub(super) outputs: Vec<String>,
    /// Names of the files that come with the job.
    pub(super) given: Vec<String>,
    /// Takes large output files.
    pub(super) store: Option<file_store::FileStore>,
}

/// Time limits of a program.
#[derive(Clone, Copy, Debug)]
pub(super) struct ProgramLimits {
    /// Longest running time.
    pub(super) timeout_ms: Option<u64>,
    /// Longest time without output.
    pub(super) quiet_ms: Option<u64>,
}

/// Runs a program to its end. When this returns, all its processes and files are gone.
pub(super) async fn run(
    pool: &Arc<SupervisorPool>,
    program: ProgramSpec,
    running: &RunningAttempt,
    capture: Arc<OutputCapture>,
) -> Result<Outcome, NoOutcome> {
    let ProgramSpec { request, options, limits, outputs, given, store } = program;
    let message = match control::start_message(&request, &options) {
        Ok(message) => message,
        Err(error) => return Ok(Outcome::failure(FailureReason::Exit, error.to_string())),
    };
    let has_outputs = !outputs.is_empty();
    let files = ExpectedFiles { names: outputs, given, workdir: options.workdir, store };
    drop(request);
    let started = pool.start(&message).await;
    drop(message);
    let lacks = |what| NoOutcome::NotStarted(NotStarted::Lacks(what));
    let (mut supervisor, pipes) = started.map_err(|error| lacks(without_supervisor(&error)))?;
    running.set_socket(supervisor.stop_socket());
    let watched = async {
        let usage = watch(&mut supervisor, limits, &capture, running).await;
        let exit = usage.report.as_ref().map(|report| &report.exit);
        if matches!(exit, None | Some(ExitReport::Ended { left: true, .. })) {
            supervisor.kill_left_processes().await;
        }
        usage
    };
    let AttemptUsage { report, kill_reason } = read_while_running(pipes, &capture, watched).await;
    running.clear_socket();
    capture.end().await;
    let is_folder_clean = report.as_ref().is_some_and(|report| report.is_folder_clean);
    let is_reusable = report.as_ref().is_some_and(|report| report.is_reusable);
    let result = match report.map(|report| report.exit) {
        Some(ExitReport::Lacks { what }) => Err(lacks(what)),
        Some(ExitReport::Ended { memory: Some(MemoryKill::Kernel), .. }) if kill_reason.is_none() => {
            Err(NoOutcome::Killed(LossCause::OutOfMemory))
        }
        None if kill_reason.is_none() => Err(NoOutcome::Killed(LossCause::Unsupervised)),
        exit => {
            let outcome = outcome(exit, kill_reason, limits, &capture);
            Ok(files.add_to(outcome, (supervisor.work(), is_folder_clean), running, &capture).await)
        }
    };
    // The archives of a result are made in the supervisor's folder.
    let has_archives =
        has_outputs && supervisor.work().with_file_name(crate::output_files::ARCHIVES).exists();
    if is_reusable && ((is_folder_clean && !has_archives) || supervisor.remove_left_files().await) {
        pool.give_back(supervisor).await;
    } else {
        supervisor.end().await;
    }
    result
}

/// Captures what a program prints while `watch` runs, and the rest of its output afterwards.
async fn read_while_running(
    pipes: OutputPipes,
    capture: &OutputCapture,
    watch: impl Future<Output = AttemptUsage>,
) -> AttemptUsage {
    let reading = async {
        // If both pipes have something, their order is unknown. Errors mostly come last.
        tokio::join!(biased; read_pipe(pipes.stdout, capture, false), read_pipe(pipes.stderr, capture, true))
    };
    tokio::pin!(reading, watch);
    let usage = tokio::select! {
        usage = &mut watch => usage,
        _ = &mut reading => return watch.await,
    };
    // All writers are gone, so the pipes hold the rest of the output.
    let _ = timeout(PIPE_TIMEOUT, reading).await;
    usage
}

/// Captures what comes through a pipe, to its end.
async fn read_pipe(mut pipe: pipe::Receiver, capture: &OutputCapture, is_stderr: bool) {
    let mut piece = Vec::with_capacity(PIECE_BYTES);
    while pipe.read_buf(&mut piece).await.is_ok_and(|read| read > 0) {
        capture.append(&piece, is_stderr).await;
        piece.clear();
    }
}

/// Why the node stopped the attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum KillReason {
    Timeout,
    Quiet,
    Cancel,
}

/// What the node observed of an attempt.
#[derive(Debug)]
struct AttemptUsage {
    report: Option<AttemptReport>,
    kill_reason: Option<KillReason>,
}

/// Waits for the report on the program. Ends the program at its time limits or when the node requests it.
async fn watch(
    supervisor: &mut Supervisor,
    limits: ProgramLimits,
    capture: &OutputCapture,
    running: &RunningAttempt,
) -> AttemptUsage {
    let mut usage = AttemptUsage { report: None, kill_reason: None };
    let (report, mut program) = supervisor.attempt();
    tokio::pin!(report);
    let never = Instant::now() + Duration::from_millis(protocol::limits::DURATION_MS);
    let limit = limits.timeout_ms.map_or(never, |ms| Instant::now() + Duration::from_millis(ms));
    let silence = wait_for_silence(limits.quiet_ms, capture);
    tokio::pin!(silence);
    let mut give_up_at = never;
    let mut stopping = false;
    loop {
        let reason = tokio::select! {
            report = &mut report => {
                usage.report = report.ok();
                return usage;
            }
            () = sleep_until(limit), if limits.timeout_ms.is_some() && usage.kill_reason.is_none() => KillReason::Timeout,
            () = &mut silence, if usage.kill_reason.is_none() => KillReason::Quiet,
            () = running.wait_for_stop(StopLevel::Cancel), if usage.kill_reason.is_none() => KillReason::Cancel,
            () = running.wait_for_stop(StopLevel::Stop), if !stopping => {
                // `RunningAttempt::request_stop` has already closed the socket, so the supervisor reads end of file.
                stopping = true;
                give_up_at = Instant::now() + SWEEP_TIMEOUT;
                continue;
            }
            () = sleep_until(give_up_at), if give_up_at < never => return usage,
        };
        usage.kill_reason = Some(reason);
        give_up_at = give_up_at.min(Instant::now() + GRACE_PERIOD + SWEEP_TIMEOUT + REPORT_TIMEOUT);
        program.terminate().await;
    }
}

/// Completes when the program has printed nothing for `quiet_ms`. Never completes if `quiet_ms` is `None`.
async fn wait_for_silence(quiet_ms: Option<u64>, capture: &OutputCapture) {
    let Some(limit) = quiet_ms.map(Duration::from_millis) else { return std::future::pending().await };
    let began = Instant::now();
    let mut wake_at = began + limit;
    loop {
        sleep_until(wake_at).await;
        let now = Instant::now();
        let last_output = Instant::from_std(capture.last_output()).max(began);
        wake_at = if now.saturating_duration_since(wake_at) > SUSPENDED_AFTER {
            // The node was suspended. It first reads what the program printed in the meantime.
            now + SUSPENDED_AFTER
        } else if now < last_output + limit {
            last_output + limit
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
            outcome.memory_peak_bytes = Some(memory_peak_bytes);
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
fn ended(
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

fn memory_text(memory: MemoryKill) -> String {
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
