//! A restart in place: the node executes the installed program with the current settings, and running programs go on.
//!
//! ```text
//!   request ─▶ the installed program checks ─▶ event loop: no new attempts, ─▶ record ─▶ exec ─▶ the next run adopts
//!              the settings (`check`)          leadership goes, handover      (`record`)         the attempts
//! ```
//! Requests come over HTTP, or from this machine through a socket ([`local`]).

mod check;
pub mod local;
pub mod memory_keys;
mod record;

use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use executor::Descriptor;
use parking_lot::Mutex;
use protocol::level::RESTART_LEVEL;
use system::open_files;
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

use crate::handle::NodeContext;
use crate::requests::{NodeRequest, NodeView};
pub use check::{CHECK_FLAG, StartPlan};
pub(crate) use record::HandedWork;
use record::HandoverRecord;

/// Time limit for the state of this node.
const VIEW_TIMEOUT: Duration = Duration::from_secs(3);

/// Why a node does not restart. It stays as it is.
#[derive(Debug, thiserror::Error)]
pub enum RestartError {
    /// The cluster cannot adopt attempts yet.
    #[error("{}", protocol::level::RESTART_TOO_EARLY)]
    Level,
    /// No run is active, or it is ending.
    #[error("the node is starting, stopped or shutting down")]
    NotRunning,
    /// The installed program or the settings would not work.
    #[error("{0}")]
    Invalid(String),
}

/// What a restart will execute.
#[derive(Debug)]
pub struct NextProgram {
    /// Where it is installed.
    pub path: PathBuf,
    /// `None` for a release that does not say it.
    pub version: Option<String>,
}

/// The state of restarts in one process.
#[derive(Debug, Default)]
pub struct Restarts {
    /// Where the program is installed.
    program: OnceLock<PathBuf>,
    is_wanted: AtomicBool,
    /// The attempts, between the run that hands them over and the one that takes them.
    work: Mutex<Option<HandedWork>>,
    /// Clients of [`local`] that wait for the end of the restart.
    waiting: Mutex<Vec<UnixStream>>,
    /// The ledger has recorded that this process has taken the attempts over.
    is_adopted: watch::Sender<bool>,
}

impl Restarts {
    /// Takes what the program before this one in the same process has handed over, if there was one.
    pub(crate) fn begin(&self) {
        let Some(record) = HandoverRecord::inherited() else {
            self.program.get_or_init(installed_program);
            open_files::raise_limit(None);
            return;
        };
        self.program.get_or_init(|| record.program);
        open_files::raise_limit(record.open_files);
        *self.work.lock() = Some(record.work);
        *self.waiting.lock() = record.waiting.into_iter().filter_map(|client| client.take().ok()).collect();
    }

    fn program(&self) -> &Path {
        self.program.get_or_init(installed_program)
    }

    fn want(&self) {
        self.is_wanted.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_wanted(&self) -> bool {
        self.is_wanted.load(Ordering::Relaxed)
    }

    pub(crate) fn put_work(&self, work: HandedWork) {
        *self.work.lock() = Some(work);
    }

    pub(crate) fn take_work(&self) -> Option<HandedWork> {
        self.work.lock().take()
    }

    pub(crate) fn confirm_adoption(&self) {
        self.is_adopted.send_replace(true);
    }

    /// Gives up a restart, because the run has ended otherwise. Programs that nobody watches end.
    pub(crate) fn abandon(&self) {
        self.is_wanted.store(false, Ordering::Relaxed);
        self.take_work();
        self.waiting.lock().clear();
    }

    /// Executes the installed program, if the last run has ended for that. Returns only if it has not, or with an error.
    pub(crate) fn execute(&self) -> std::io::Result<()> {
        let Some(work) = self.take_work().filter(|_| self.is_wanted()) else { return Ok(()) };
        let waiting = self.waiting.lock().drain(..).map(Descriptor::new).collect();
        let (program, open_files) = (self.program().to_path_buf(), open_files::limit_at_start());
        memory_keys::hand_over()?;
        Err(HandoverRecord { program, open_files, waiting, work }.execute())
    }
}

/// Returns true if this program was executed by a restart. Ask before the node runs.
#[must_use]
pub fn is_restarted() -> bool {
    HandoverRecord::descriptor().is_some()
}

/// Checks that the installed program would start with the current settings, and begins the restart.
///
/// # Errors
/// [`RestartError`].
pub async fn request(context: &NodeContext) -> Result<NextProgram, RestartError> {
    let next = check(context).await?;
    context.handle.restarts.want();
    Ok(next)
}

/// The same for a node that takes a new address. A worker that has not reached its cluster yet knows no level, and has no attempts
/// that a restart could lose.
pub(crate) async fn request_for_address(context: &NodeContext) -> Result<(), RestartError> {
    match request(context).await {
        Err(RestartError::Level) => check_program(context, RESTART_LEVEL).await?,
        requested => return requested.map(drop),
    };
    context.handle.restarts.want();
    Ok(())
}

async fn check(context: &NodeContext) -> Result<NextProgram, RestartError> {
    let view = view(context).await.filter(|view| !view.leaving).ok_or(RestartError::NotRunning)?;
    let level = view.ledger.level().max(view.summary.as_ref().map_or(0, |summary| summary.cluster.level));
    if level < RESTART_LEVEL {
        return Err(RestartError::Level);
    }
    check_program(context, level).await
}

async fn check_program(context: &NodeContext, level: u16) -> Result<NextProgram, RestartError> {
    let invalid = |why: String| {
        tracing::warn!(name: "restart", "is not restarted: {why}");
        RestartError::Invalid(why)
    };
    let path = context.handle.restarts.program();
    let plan = StartPlan::ask(path).await.map_err(invalid)?;
    plan.may_follow(&context.settings, level).map_err(invalid)?;
    Ok(NextProgram { path: path.into(), version: plan.version })
}

pub(crate) async fn view(context: &NodeContext) -> Option<NodeView> {
    let (reply, view) = oneshot::channel();
    let ask = async {
        context.handle.requests.send(NodeRequest::View { linearizable: false, reply }).await.ok()?;
        view.await.ok()
    };
    timeout(VIEW_TIMEOUT, ask).await.ok()?
}

/// Returns the path by which this program was started. Links are not followed, because an upgrade may change where they lead.
#[must_use]
pub fn installed_program() -> PathBuf {
    let running = std::env::current_exe().unwrap_or_default();
    let typed = PathBuf::from(std::env::args_os().next().unwrap_or_default());
    let candidates: Vec<PathBuf> = match typed.components().count() {
        1 => {
            let search_path = std::env::var_os("PATH").unwrap_or_default();
            std::env::split_paths(&search_path).map(|folder| folder.join(&typed)).collect()
        }
        _ => vec![typed],
    };
    let found = candidates.into_iter().find(|path| path.canonicalize().is_ok_and(|real| real == running));
    found.and_then(|path| std::path::absolute(path).ok()).unwrap_or(running)
}
