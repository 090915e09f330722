//! One attempt in the runner of an account: runs it, reports to the node, and follows the node's orders. These go on side by side,
//! so the time limits hold while the node does not read.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::os::fd::OwnedFd;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use parking_lot::Mutex;
use protocol::{LossCause, Outcome};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until};

use crate::output::OutputCapture;
use crate::output::forward::ForwardedPiece;
use crate::runner::process::messages::{self, MessageReader, Order, Report};
use crate::runner::process::shared_copies::HeldCopies;
use crate::runner::process::socket::Socket;
use crate::runner::run_error::{RunError, panicked};
use crate::runner::running::{NewLimit, RunningAttempt, StopLevel};
use crate::runner::store::{NodeStore, OpenRequest, Store};
use crate::runner::{Assignment, Runner};

/// Time between two reports of progress and usage.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);

/// The requests that have been sent and wait for their sockets, oldest first. `None` once the node is gone.
type Unanswered = Mutex<Option<VecDeque<oneshot::Sender<OwnedFd>>>>;

/// `copies` is `None` if the node has no file store.
pub(super) async fn serve(
    runner: &Arc<Runner>,
    mut job: Assignment,
    copies: Option<HeldCopies>,
    orders: MessageReader,
    stopped: watch::Receiver<bool>,
) {
    let (requests, open_requests) = mpsc::channel(1);
    job.store = copies.map(|copies| Store::OfNode(Arc::new(NodeStore { requests, copies })));
    let socket = Arc::clone(&orders.socket);
    let capture = runner.outputs.open_forwarding(job.attempt);
    let running = RunningAttempt::new();
    let unanswered = Mutex::new(Some(VecDeque::new()));
    let (send_end, end) = oneshot::channel();
    let (confirm, limits) = watch::channel(None);
    let run = async {
        let steps = Box::pin(runner.run(&job, None, &running));
        let ended = AssertUnwindSafe(steps).catch_unwind().await.unwrap_or_else(|_| Ok(panicked()));
        // Before the node hears of the end, because it may then start the same attempt again.
        runner.outputs.close(job.attempt, true);
        let _ = send_end.send(last_report(ended));
    };
    let report = send_reports(&socket, &capture, limits, open_requests, &unanswered, end);
    tokio::select! {
        biased;
        _ = async { tokio::join!(biased; run, report) } => {}
        never = follow_orders(orders, &running, &unanswered, confirm, stopped) => match never {},
    }
}

fn last_report(ended: Result<Outcome, RunError>) -> Report {
    let outcome = match ended {
        Ok(outcome) => outcome,
        Err(RunError::Failed(outcome) | RunError::NotLaunched(outcome)) => *outcome,
        Err(RunError::NotStarted(missing)) => return Report::NotStarted(missing),
        Err(RunError::Killed(cause)) => return Report::Killed(cause),
        Err(RunError::HandedOver(_)) => return Report::Killed(LossCause::Unsupervised),
    };
    let (output, stderr) = (Bytes::new(), Bytes::new());
    Report::Ended(Box::new(Outcome { output, stderr, stderr_runs: Vec::new(), ..outcome }))
}

/// Returns after the last report. Without the node it goes on, so that nothing waits for it.
async fn send_reports(
    socket: &Socket,
    capture: &OutputCapture,
    mut limits: watch::Receiver<Option<NewLimit>>,
    mut requests: mpsc::Receiver<OpenRequest>,
    unanswered: &Unanswered,
    mut end: oneshot::Receiver<Report>,
) {
    let mut status_at = Instant::now() + STATUS_INTERVAL;
    loop {
        let mut is_last = false;
        let report = tokio::select! {
            biased;
            last = &mut end => {
                is_last = true;
                last.ok()
            }
            Some(OpenRequest { request, socket }) = requests.recv() => {
                if let Some(waiting) = &mut *unanswered.lock() {
                    waiting.push_back(socket);
                }
                Some(Report::File(request))
            }
            Ok(()) = limits.changed() => limits.borrow_and_update().map(Report::TimeLimit),
            () = sleep_until(status_at) => {
                status_at = Instant::now() + STATUS_INTERVAL;
                Some(Report::Status { progress: capture.progress(), usage: capture.usage() })
            }
            () = capture.wait_for_batch() => None,
        };
        let mut bytes = Vec::new();
        for ForwardedPiece { is_stderr, bytes: piece } in capture.take_forwarded() {
            bytes = messages::append(&Report::Output { is_stderr, bytes: piece }, bytes);
        }
        if let Some(report) = report {
            bytes = messages::append(&report, bytes);
        }
        let _ = messages::write(socket, &bytes, None).await;
        if is_last {
            return;
        }
    }
}

/// Kills the attempt when its socket or the runner's connection ends.
async fn follow_orders(
    mut orders: MessageReader,
    running: &RunningAttempt,
    unanswered: &Unanswered,
    confirm: watch::Sender<Option<NewLimit>>,
    mut stopped: watch::Receiver<bool>,
) -> Infallible {
    loop {
        let order = tokio::select! {
            order = orders.next() => order,
            _ = stopped.wait_for(|is_stopped| *is_stopped) => break,
        };
        match order {
            Ok(Order::Cancel) => running.request_stop(StopLevel::Cancel),
            Ok(Order::FileSocket) => {
                let request = unanswered.lock().as_mut().and_then(VecDeque::pop_front);
                if let (Some(request), Ok(socket)) = (request, orders.take_file()) {
                    // The attempt may not wait any more.
                    let _ = request.send(socket);
                }
            }
            Ok(Order::Enter(entry)) => {
                if let Ok(socket) = orders.take_file() {
                    running.entries.push(entry, socket);
                }
            }
            // Also one that it has already is confirmed, because the node may have restarted.
            Ok(Order::TimeLimit(limit)) if running.limit.set(limit) => _ = confirm.send_replace(Some(limit)),
            Ok(Order::TimeLimit(_)) => {}
            Err(_) => break,
        }
    }
    running.request_stop(StopLevel::Stop);
    *unanswered.lock() = None;
    std::future::pending().await
}
