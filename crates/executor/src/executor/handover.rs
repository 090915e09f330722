//! Hands the running attempts over to the program that the node executes next, and takes them over there.
//!
//! ```text
//!   the attempt               what is handed over                                the next program
//!   has no program yet ─────▶ its dispatch ────────────────────────────────────▶ begins it
//!   has a program ──────────▶ also its supervisor, pipes, output, times, units ─▶ watches it
//!   is in a runner process ─▶ its sockets, output, units, stored results ───────▶ reads its reports
//!   stores its results ─────▶ nothing: the handover waits
//! ```
//! The process stays the same, so the supervisors remain its children and their sockets stay open. They notice nothing.
//!
//! Compatibility: later releases read [`ExecutorHandover`] and all types in it, and speak with the supervisors that it names. A change
//! of either needs a new version of the node's handover record.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use protocol::{AttemptRef, Dispatch, LossCause};
use serde::{Deserialize, Serialize};

use super::accounts::attempt::{AdoptedConnections, HandedRemoteAttempt, RemoteAttempt};
use super::entrance::{BEFORE_ACCOUNTS, TOO_EARLY};
use super::{Adopted, Executor, ExecutorEvent, ExecutorShared};
use crate::os::moment::Moment;
use crate::output::HandedOutputs;
use crate::runner::program::HandedProgram;
use crate::runner::running::{RunningAttempt, StopLevel};

/// Longest wait for the attempts to reach a point at which they can be handed over. A start of a program takes the longest.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(15);

/// The attempts of an executor. Dropping it ends their programs.
#[derive(Debug, Serialize, Deserialize)]
pub struct ExecutorHandover {
    attempts: Vec<HandedAttempt>,
    outputs: HandedOutputs,
    /// The next numbers for names of folders and cgroups.
    next_folder: u64,
    next_serial: u64,
    /// The attempts among these that run in the runners of accounts. The node's record has them behind all else.
    #[serde(skip)]
    pub remote: Vec<HandedRemoteAttempt>,
    /// The attempts whose processes know the messages of level 7. Older processes would kill the job at such a message. The record has
    /// them last.
    #[serde(skip)]
    pub enterable: Vec<AttemptRef>,
}

/// One attempt in a handover.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct HandedAttempt {
    dispatch: Dispatch,
    began: Moment,
    is_cancelled: bool,
    program: Option<Box<HandedProgram>>,
}

impl ExecutorHandover {
    /// The attempts whose end the next executor reports.
    pub fn attempts(&self) -> impl Iterator<Item = AttemptRef> + '_ {
        self.attempts.iter().map(|handed| handed.dispatch.attempt)
    }

    pub(super) fn folders(&self) -> Vec<&Path> {
        self.attempts
            .iter()
            .flat_map(|handed| handed.program.as_deref())
            .flat_map(HandedProgram::folders)
            .collect()
    }
}

impl Executor {
    /// Whether the program of an attempt has ended, and its results are being stored.
    #[must_use]
    pub fn is_storing(&self) -> bool {
        self.shared.state.lock().running.values().any(|running| running.is_storing())
    }

    /// Stops watching the attempts, and returns them. Their programs go on. Attempts that ended before have been reported, and no
    /// event follows. Returns `None` and changes nothing while an attempt stores its results.
    pub async fn hand_over(&self) -> Option<ExecutorHandover> {
        let runner = &self.shared.runner;
        if !runner.begin_handover(&Vec::from_iter(self.shared.state.lock().running.values())) {
            return None;
        }
        let shared = Arc::clone(&self.shared);
        let _ = self.shared.handle.spawn_blocking(move || shared.wait_until_idle(HANDOVER_TIMEOUT)).await;
        // An idle supervisor would run the next programs with the code of this one.
        let supervisors = Arc::clone(&runner.supervisors);
        let _ = self.shared.handle.spawn(async move { supervisors.end_idle().await }).await;
        self.shared.stop();
        let attempts = std::mem::take(&mut self.shared.state.lock().handed);
        let remote = std::mem::take(&mut self.shared.state.lock().handed_remote);
        let with_program = attempts.iter().filter(|handed| handed.program.is_some());
        let with_output = with_program.map(|handed| handed.dispatch.attempt);
        Some(ExecutorHandover {
            outputs: self
                .shared
                .outputs
                .hand_over(with_output.chain(remote.iter().map(|handed| handed.attempt))),
            attempts,
            remote,
            enterable: std::mem::take(&mut self.shared.state.lock().handed_enterable),
            next_folder: runner.supervisors.next_folder.load(Ordering::Relaxed),
            next_serial: runner.next_serial.load(Ordering::Relaxed),
        })
    }
}

impl ExecutorShared {
    pub(super) fn add_to_handover(
        &self,
        mut dispatch: Dispatch,
        running: &RunningAttempt,
        program: Option<Box<HandedProgram>>,
    ) {
        if let Some(limit) = running.limit.latest() {
            limit.of_job.apply_to(Arc::make_mut(&mut dispatch.spec));
        }
        let is_cancelled = running.is_cancelled();
        let mut state = self.state.lock();
        state.running.remove(&dispatch.attempt);
        if running.closed_because.is_none() && self.allows_channels() {
            state.handed_enterable.push(dispatch.attempt);
        }
        state.handed.push(HandedAttempt { dispatch, began: running.began, is_cancelled, program });
        self.attempt_ended.notify_all();
    }

    /// Goes on with the attempts of the executor before this one.
    pub(super) fn adopt(self: &Arc<Self>, handover: ExecutorHandover) {
        self.runner.supervisors.next_folder.store(handover.next_folder, Ordering::Relaxed);
        self.runner.next_serial.store(handover.next_serial, Ordering::Relaxed);
        self.outputs.adopt(handover.outputs, &self.settings.scratch);
        if !handover.enterable.is_empty() {
            self.level.fetch_max(protocol::level::CHANNEL_LEVEL, Ordering::Relaxed);
        }
        let mut remote: BTreeMap<_, _> =
            handover.remote.into_iter().map(|handed| (handed.attempt, handed)).collect();
        let mut connections = AdoptedConnections::default();
        // All programs have their units before another attempt can take any.
        let adopt = |HandedAttempt { dispatch, began, is_cancelled, program }| {
            let mut running = RunningAttempt::adopted(began);
            let has_processes = program.is_some() || remote.contains_key(&dispatch.attempt);
            if program.is_some() && self.settings.accounts.is_some() {
                running.closed_because = Some(BEFORE_ACCOUNTS);
            } else if has_processes && !handover.enterable.contains(&dispatch.attempt) {
                running.closed_because = Some(TOO_EARLY);
            }
            if is_cancelled {
                running.request_stop(StopLevel::Cancel);
            }
            if program.as_deref().is_some_and(HandedProgram::is_terminated) {
                running.limit.strike();
            }
            if remote.contains_key(&dispatch.attempt) {
                running.limit.set_remote(None);
            }
            let mut program = program.map(|handed| {
                let units = self.units.adopt(handed.units.clone());
                self.runner.adopt(*handed, &dispatch).map(|program| Adopted::Own(program, units))
            });
            if let Some(handed) = remote.remove(&dispatch.attempt) {
                let units = self.units.adopt(handed.units.clone());
                program = Some(
                    RemoteAttempt::adopt(handed, &self.runners, &mut connections)
                        .map(|remote| Adopted::Remote(remote, units)),
                );
            }
            (dispatch, running, program.transpose())
        };
        for (dispatch, running, program) in handover.attempts.into_iter().map(adopt).collect::<Vec<_>>() {
            let attempt = dispatch.attempt;
            match program {
                Ok(program) => self.launch(dispatch, running, program),
                Err(error) => {
                    tracing::warn!(%error, job = %attempt.job, "cannot take over a running program");
                    self.outputs.close(attempt, false);
                    self.finish(attempt, ExecutorEvent::Killed(attempt, LossCause::Unsupervised));
                }
            }
        }
    }
}
