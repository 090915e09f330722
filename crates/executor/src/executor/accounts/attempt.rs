//! The node's side of one attempt in the runner of an account.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use protocol::{AttemptRef, FileSum, JobSpec, LossCause, Outcome};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::connection::Connection;
use super::{NoRunner, Runners, ends, files};
use crate::executor::resource_units::{HeldUnits, Shares};
use crate::executor::{ExecutorShared, lacks};
use crate::os::descriptors::Descriptor;
use crate::output::OutputCapture;
use crate::plan::surroundings::GRACE_PERIOD;
use crate::runner::Assignment;
use crate::runner::output_files::CANCELLED_PATIENCE;
use crate::runner::process::messages::{self, MessageReader, Order, Report, Task};
use crate::runner::process::socket::Socket;
use crate::runner::run_error::{NotStarted, RunError};
use crate::runner::running::{RunningAttempt, StopLevel};

/// After a cancel or the time limit, a runner is ended that has said nothing for one to two such times.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(15);
/// What a cancelled attempt gets beyond its grace period and the time to store its files, whatever its runner says.
const CANCEL_MARGIN: Duration = Duration::from_secs(60);
/// Most requests for files that one attempt has open. It needs four.
const MAX_REQUESTS: usize = 8;

/// An attempt that a runner has got.
pub(crate) struct RemoteAttempt {
    connection: Arc<Connection>,
    reports: MessageReader,
    /// The results that have reached the store, with their sizes. Its outcome may name no others.
    kept: Mutex<BTreeSet<(FileSum, u64)>>,
}

/// The same in a handover.
#[derive(Debug, Serialize, Deserialize)]
pub struct HandedRemoteAttempt {
    pub(crate) attempt: AttemptRef,
    account: String,
    starter_pid: i32,
    connection: Descriptor,
    socket: Descriptor,
    /// What has arrived of its next reports.
    received: Vec<u8>,
    kept: BTreeSet<(FileSum, u64)>,
    pub(crate) units: BTreeMap<String, Shares>,
}

/// Each attempt in a handover has a copy of its connection. They must share one again, because dropping it ends the runner.
#[derive(Default)]
pub(crate) struct AdoptedConnections(BTreeMap<(String, i32), Arc<Connection>>);

/// Why the node has stopped reading the reports of an attempt.
enum Watched {
    Ended(Box<Outcome>),
    NotStarted(NotStarted),
    Killed(LossCause),
    HandedOver,
}

impl ExecutorShared {
    /// Gives an attempt to the runner of its account. May be cancelled.
    pub(crate) async fn begin_remote(self: &Arc<Self>, job: &Assignment) -> Result<RemoteAttempt, RunError> {
        let task = Task::Run { job: job.clone(), has_store: self.settings.files.is_some() };
        match self.runners.begin(job.spec.account(), &task).await {
            Ok((connection, reports)) => Ok(RemoteAttempt { connection, reports, kept: Mutex::default() }),
            Err(NoRunner::ForAccount(what)) => Err(RunError::NotStarted(NotStarted::Account(what))),
            Err(NoRunner::ForAll(what)) => {
                self.report_lack(lacks::Scope::Node, NotStarted::Lacks(what));
                Err(RunError::NotStarted(NotStarted::Starter))
            }
        }
    }

    /// Follows an attempt until its processes are gone, or it is handed over with its `units`.
    pub(crate) async fn watch_remote(
        &self,
        job: &Assignment,
        mut remote: RemoteAttempt,
        units: HeldUnits,
        running: &RunningAttempt,
    ) -> Result<Outcome, RunError> {
        let whole = job.spec.extensions.whole_output.then(|| self.settings.scratch.clone());
        let capture = self.outputs.open(job.attempt, whole);
        match self.read_reports(&job.spec, &mut remote, &capture, running).await {
            Ok(Watched::Ended(outcome)) => {
                capture.end().await;
                Ok(ends::checked_outcome(*outcome, capture.read(), &remote.kept.lock()))
            }
            Ok(Watched::NotStarted(missing)) => {
                Err(RunError::NotStarted(ends::checked_lack(missing, &job.spec)))
            }
            Ok(Watched::Killed(LossCause::OutOfMemory)) => Err(RunError::Killed(LossCause::OutOfMemory)),
            Ok(Watched::Killed(_)) => Err(RunError::Killed(LossCause::Unsupervised)),
            Ok(Watched::HandedOver) => {
                let handed = remote.hand_over(job.attempt, units);
                let handed = handed.map_err(|_| RunError::Killed(LossCause::Unsupervised))?;
                self.state.lock().handed_remote.push(handed);
                Err(RunError::HandedOver(None))
            }
            Err(error) => {
                let RemoteAttempt { connection, reports, .. } = remote;
                drop(reports);
                tokio::select! {
                    biased;
                    () = running.wait_for_stop(StopLevel::Stop) => {}
                    () = running.handover() => {}
                    () = self.replace_runner(&connection, job.attempt, &error) => {}
                }
                Err(RunError::Killed(LossCause::Unsupervised))
            }
        }
    }

    /// Ends a runner that has lost an attempt. Its successor ends the containers that are left, which may still use the GPUs.
    async fn replace_runner(&self, connection: &Connection, attempt: AttemptRef, error: &io::Error) {
        let account = &connection.account;
        tracing::warn!(name: "accounts", "Ends the runner of {account}, which has lost job {}: {error}", attempt.job);
        connection.end().await;
        // Without a successor there is nothing more to wait for.
        let _ = self.runners.connection(account).await;
    }

    /// After an error the runner is dead, stalls or is broken.
    async fn read_reports(
        &self,
        spec: &JobSpec,
        remote: &mut RemoteAttempt,
        capture: &OutputCapture,
        running: &RunningAttempt,
    ) -> io::Result<Watched> {
        let RemoteAttempt { reports, kept, .. } = remote;
        let socket = Arc::clone(&reports.socket);
        let has_spoken = AtomicBool::new(false);
        let timeout_ms = spec.timeout_ms.or(self.settings.class(&spec.class).timeout_ms);
        let mut overdue = std::pin::pin!(overdue(spec, timeout_ms, running, &has_spoken));
        let mut requests = FuturesUnordered::new();
        let mut next_stop = Some(StopLevel::Cancel);
        let entries = running.entries.listen();
        let mut told = None;
        running.limit.set_remote(None);
        loop {
            // Reports come last, because a runner can send them without end.
            let report = tokio::select! {
                biased;
                () = running.handover() => return Ok(Watched::HandedOver),
                () = running.wait_for_stop(next_stop.unwrap_or_default()), if next_stop.is_some() => {
                    if next_stop.take() == Some(StopLevel::Cancel) {
                        next_stop = Some(StopLevel::Stop);
                        // If the runner is gone or does not read, that shows below.
                        let _ = messages::write_now(&socket, &Order::Cancel, None);
                    } else {
                        socket.hang_up();
                    }
                    continue;
                }
                () = &mut overdue => return Err(io::Error::other("it has not ended the attempt in time")),
                (entry, answer) = entries.next() => {
                    // If the runner does not read, the client gets no verdict, and asks again.
                    let _ = messages::write_now(&socket, &Order::Enter(entry), Some(answer.as_fd()));
                    continue;
                }
                limit = running.limit.next(told) => {
                    told = Some(limit);
                    // If the runner does not read, the limit is not confirmed.
                    let _ = messages::write_now(&socket, &Order::TimeLimit(limit), None);
                    continue;
                }
                Some(()) = requests.next() => continue,
                report = reports.next() => report?,
            };
            has_spoken.store(true, Ordering::Relaxed);
            match report {
                Report::Output { is_stderr, bytes } => capture.append(&bytes, is_stderr).await,
                Report::Status { progress, usage } => capture.set_reported(progress, usage),
                Report::TimeLimit(limit) => running.limit.set_remote(Some(limit)),
                Report::File(_) if next_stop.is_none() => {}
                Report::File(request) => {
                    let (ours, theirs) = Socket::pair()?;
                    match messages::write_now(&socket, &Order::FileSocket, Some(theirs.as_fd())) {
                        // The attempt has ended, and its last report may be waiting.
                        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => continue,
                        sent => sent?,
                    }
                    // Otherwise the socket ends at once, and the runner asks again.
                    if requests.len() < MAX_REQUESTS {
                        requests.push(files::serve(self, request, ours, kept));
                    }
                }
                Report::Ended(outcome) => return Ok(Watched::Ended(outcome)),
                Report::NotStarted(missing) => return Ok(Watched::NotStarted(missing)),
                Report::Killed(cause) => return Ok(Watched::Killed(cause)),
            }
            // Small reports cost no system call, so the runtime would not interrupt them.
            tokio::task::coop::consume_budget().await;
        }
    }
}

/// Completes when an attempt should have ended, and its runner cannot be waited for any longer. A time limit does not count the
/// inputs and results, so after it only silence is a fault.
async fn overdue(spec: &JobSpec, timeout_ms: Option<u64>, running: &RunningAttempt, has_spoken: &AtomicBool) {
    let silence = async {
        tokio::select! {
            _ = running.limit.passed(running.began, timeout_ms) => {}
            () = running.wait_for_stop(StopLevel::Cancel) => {}
        }
        loop {
            sleep(SILENCE_TIMEOUT).await;
            if !has_spoken.swap(false, Ordering::Relaxed) {
                return;
            }
        }
    };
    let ignored_cancel = async {
        running.wait_for_stop(StopLevel::Cancel).await;
        let grace = spec.extensions.kill_grace_ms.map_or(GRACE_PERIOD, Duration::from_millis);
        sleep(grace + CANCELLED_PATIENCE + CANCEL_MARGIN).await;
    };
    tokio::select! {
        () = silence => {}
        () = ignored_cancel => {}
    }
}

impl RemoteAttempt {
    fn hand_over(self, attempt: AttemptRef, units: HeldUnits) -> io::Result<HandedRemoteAttempt> {
        Ok(HandedRemoteAttempt {
            attempt,
            account: self.connection.account.clone(),
            starter_pid: self.connection.starter_pid,
            connection: Descriptor::new(self.connection.hand_over()?),
            socket: Descriptor::new(self.reports.socket.hand_over()?),
            received: self.reports.received.to_vec(),
            kept: self.kept.into_inner(),
            units: units.hand_over(),
        })
    }

    /// After an error the runner reads end of file, and kills the attempt.
    pub(crate) fn adopt(
        handed: HandedRemoteAttempt,
        runners: &Arc<Runners>,
        AdoptedConnections(known): &mut AdoptedConnections,
    ) -> io::Result<Self> {
        let connection = match known.get(&(handed.account.clone(), handed.starter_pid)) {
            Some(connection) => Arc::clone(connection),
            None => {
                Connection::adopt(runners, &handed.account, handed.starter_pid, handed.connection.take()?)?
            }
        };
        known.insert((handed.account, handed.starter_pid), Arc::clone(&connection));
        let mut reports = MessageReader::in_node(Socket::in_node(handed.socket.take::<OwnedFd>()?)?);
        reports.received.extend_from_slice(&handed.received);
        Ok(Self { connection, reports, kept: Mutex::new(handed.kept) })
    }
}
