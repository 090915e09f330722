//! `--cancel-on-interrupt`: a signal that ends `run` or `exec` cancels its job.

use std::time::Duration;

use api_types::{Answer, Job};
use clap::Args;
use clap::builder::FalseyValueParser;
use http_service::ProblemKind;
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::requests::client::{Client, ClientFlags, block_on};
use crate::requests::routes::JOBS;
use crate::terminal::exit::Failure;
use crate::terminal::{interrupt, output};

pub const VARIABLE: &str = "UNDERSTUDY_CANCEL_ON_INTERRUPT";
/// Longest delay of the end. It outlasts an election.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(10);

/// The job of this command. It is locked while a submission is on its way, and for good once a signal has come.
static JOB: Mutex<Option<String>> = Mutex::const_new(None);

/// What becomes of the job if the command is ended.
#[derive(Debug, Args)]
pub(crate) struct InterruptFlags {
    /// Cancel the job if Ctrl-C or SIGTERM ends this command
    #[arg(long, env = VARIABLE, value_parser = FalseyValueParser::new())]
    cancel_on_interrupt: bool,
}

impl InterruptFlags {
    /// Sets up what a signal does. Must be called while there is only one thread.
    pub(crate) fn watch(&self, common: &ClientFlags) {
        let common = common.clone();
        let cancel = move || {
            if let Err(failure) = block_on(cancel(common)) {
                output::print_notice(&format!("understudy: cancelling the job: {}", failure.message));
            }
        };
        interrupt::report_termination(self.cancel_on_interrupt.then(|| Box::new(cancel) as _));
    }
}

/// Sends a submission, unless a signal has come. A signal that comes meanwhile waits for the id.
pub(super) async fn track(
    submission: impl Future<Output = Result<Answer<Job>, Failure>>,
) -> Result<Answer<Job>, Failure> {
    let mut tracked = JOB.lock().await;
    let job = submission.await?;
    *tracked = Some(job.id.clone());
    Ok(job)
}

/// Never returns after a signal, so that the command ends by the signal and not with the exit code of the cancelled job.
pub(crate) async fn finish() {
    JOB.lock().await.take();
}

/// It has a client of its own, because the main thread may be blocked in a write.
async fn cancel(common: ClientFlags) -> Result<(), Failure> {
    let work = async {
        let mut tracked = JOB.lock().await;
        let id = tracked.take();
        std::mem::forget(tracked);
        let Some(id) = id else { return Ok(()) };
        let client = Client::new(common.server, common.token_file, false)?;
        let end = match client.write::<Job>(&format!("{JOBS}/{id}/cancel"), None).await {
            Ok(_) => "was cancelled",
            Err(error) if error.kind() == Some(ProblemKind::Ended) => "has ended",
            Err(error) => return Err(error.into()),
        };
        interrupt::set_advice(Some(format!("{id} {end}")));
        Ok(())
    };
    timeout(CANCEL_TIMEOUT, work)
        .await
        .unwrap_or_else(|_| Err(Failure::error("no node has answered in time")))
}
