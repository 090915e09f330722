//! Runs one node: opens the data folder and HTTP, then runs the event loop until a signal ends the process.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use http_service::GuardedService;
use storage::{DataDir, DiskError};
use system::threads;
use tokio::sync::{mpsc, oneshot, watch};

use crate::error::NodeError;
use crate::handle::{NodeContext, NodeHandle, REQUESTS};
use crate::lifecycle::restart::Restarts;
use crate::lifecycle::{Lifecycle, StartState};
use crate::settings::Settings;
use crate::signals::{NodeSignals, Shutdown};

/// A thread for blocking work ends after this time without work.
const IDLE_THREAD: Duration = Duration::from_secs(10);
/// How long open streams may delay the exit of the process.
const EXIT_TIMEOUT: Duration = Duration::from_millis(500);

/// Why a node could not start or ended by itself.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The node would listen beyond loopback without the protection that this needs, and `--insecure` is not set.
    #[error("listening on {host}, which is beyond loopback: {}; --insecure allows it", missing.join("; "))]
    Exposed {
        /// The host to listen on.
        host: String,
        /// What is missing.
        missing: Vec<&'static str>,
    },
    /// The HTTP port could not be opened, or log lines cannot be sent to the log store.
    #[error(transparent)]
    Step(#[from] system::StepError),
    /// The process could not be set up.
    #[error("starting the node: {0}")]
    Start(std::io::Error),
    /// The node's own log could not be opened.
    #[error("opening the node's log: {0}")]
    Log(#[from] logdb::OpenError),
    /// The data folder cannot be used.
    #[error(transparent)]
    Disk(DiskError),
    /// The data folder has lost or changed data that was durable.
    #[error(
        "{cause}. This node must not use its memory any more: it has confirmed more to the others than it holds. While a majority \
         of the other voters lives nothing is lost: `understudy repair --data {} --yes` sets the folder aside, and with --join \
         the node then joins as a new one",
        .data.display()
    )]
    Damaged {
        /// The data folder.
        data: PathBuf,
        /// The damaged file, the offset and the error.
        cause: DiskError,
    },
    /// The event loop ended with an error.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// The thread of the event loop panicked. Standard error has the details.
    #[error("running the node: its event loop ended by a broken invariant")]
    Broken,
    /// A thread that the node cannot work without has failed.
    #[error("running the node: its thread \"{0}\" ended by a fault, which an earlier line names")]
    Thread(&'static str),
}

/// Runs a node until SIGTERM or SIGINT, its idle timeout or its time limit. A leader first hands over leadership. Child processes end with the node, unless it
/// [restarts](crate::lifecycle::restart): then this function does not return. `service` makes the HTTP interface.
///
/// # Errors
/// [`RunError`], with the address, file or setting.
pub fn run(
    settings: Settings,
    service: impl FnOnce(NodeContext) -> GuardedService + Send + 'static,
) -> Result<(), RunError> {
    refuse_exposed(&settings)?;
    let threads = std::thread::available_parallelism().map_or(2, usize::from).clamp(2, 8);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(threads)
        .thread_keep_alive(IDLE_THREAD)
        .enable_all()
        .build()
        .map_err(RunError::Start)?;
    let outcome = runtime.block_on(async {
        let (restarts, signal) = (Arc::<Restarts>::default(), tokio::spawn(http_service::shutdown_signal()));
        serve(Arc::new(settings), Arc::clone(&restarts), service).await?;
        // The next program would not know of a signal that has come during the handover.
        if signal.is_finished() { Ok(()) } else { restarts.execute().map_err(RunError::Start) }
    });
    runtime.shutdown_timeout(EXIT_TIMEOUT);
    outcome
}

/// Refuses settings with which the node would listen beyond loopback without protection.
pub(crate) fn refuse_exposed(settings: &Settings) -> Result<(), RunError> {
    let missing = settings.missing_beyond_loopback();
    if settings.insecure || missing.is_empty() {
        return Ok(());
    }
    let host = settings.beyond_loopback().map_or("", |(_, host)| host).to_string();
    Err(RunError::Exposed { host, missing })
}

async fn serve(
    settings: Arc<Settings>,
    restarts: Arc<Restarts>,
    service: impl FnOnce(NodeContext) -> GuardedService,
) -> Result<(), RunError> {
    tokio::spawn(keep_a_thread());
    let listener = http_service::listen(&format!("{}:{}", settings.listen_host, settings.http_port)).await?;
    logdb::diagnostics::capture();
    restarts.begin();
    for missing in settings.missing_beyond_loopback() {
        tracing::warn!(name: "insecure", "--insecure: {missing}");
    }
    for warning in settings.recodex_warnings() {
        tracing::warn!(name: "recodex", "{warning}");
    }
    let folder = DataDir::lock(&settings.data).map_err(RunError::Disk)?;
    let start = StartState::read(folder, None).map_err(|error| unusable(&settings.data, error))?;
    let log = open_log(&settings)?;
    logdb::diagnostics::send_to(&log);
    let (requests, receiver) = mpsc::channel(REQUESTS);
    let handle = NodeHandle { restarts, ..NodeHandle::new(requests) };
    handle.routing.set(start.first_route());
    // The shipper watches the stop switch too: a stopped node sends nothing.
    let ship = |endpoint: &String| {
        logdb::Shipper::start(&log, endpoint, logdb::OtherLogger::at(endpoint), handle.stop_switch.watch())
    };
    let shipper = settings.logger.as_ref().map(ship).transpose()?;
    let log_file = settings.recodex.as_ref().and_then(|recodex| copy_lines(&log, recodex.logger.as_ref()?));
    let log_file = log_file.transpose().map_err(RunError::Start)?;
    let (shutdown, shutdown_receiver) = watch::channel(Shutdown::No);
    let (close, mut closing) = watch::channel(false);
    let data = settings.data.clone();
    let context = NodeContext { handle, settings, log: log.clone() };
    tokio::select! {
        biased;
        () = prepare_security(&context) => {}
        () = http_service::shutdown_signal() => return Ok(()),
    }
    let http = tokio::spawn(http_service::serve(
        listener,
        service(context.clone()),
        Box::pin(async move {
            // An error means that the sender is dropped. The server closes then too.
            let _ = closing.wait_for(|closed| *closed).await;
        }),
    ));
    tokio::spawn(crate::host_names::watch(context.clone()));
    tokio::spawn(crate::own_address::watch(context.clone()));
    tokio::spawn(crate::lifecycle::restart::local::serve(context.clone()));
    tokio::spawn(crate::account_login::serve(context.clone()));
    let stopping = context.handle.stop_switch.watch();
    let signals = NodeSignals { requests: receiver, shutdown: shutdown_receiver, stopping };
    let mut event_loop = spawn_event_loop(Lifecycle::new(context.clone(), signals), start)?;
    let outcome = until_ended(&mut event_loop, &shutdown, context).await;
    close.send_replace(true);
    let _ = tokio::time::timeout(EXIT_TIMEOUT, http).await;
    let outcome = outcome.map_err(|error| match error {
        RunError::Node(NodeError::Disk(error)) => unusable(&data, error),
        error => error,
    });
    if let Err(error) = &outcome {
        tracing::error!(name: "ended", "{error}");
    }
    if let Some(shipper) = shipper {
        shipper.end(EXIT_TIMEOUT);
    }
    if let Some(file) = log_file {
        file.end(EXIT_TIMEOUT);
    }
    log.flush(EXIT_TIMEOUT);
    log.close();
    outcome
}

/// Reads the copy of the people. A node that cannot sign its own certificate waits for one, and has it renewed from then on.
async fn prepare_security(context: &NodeContext) {
    let (security, routing) = (context.settings.security.clone(), context.handle.routing.clone());
    security.people.keep_in(context.settings.data.join(http_service::PEOPLE_FILE));
    if security.renewal.as_ref().is_some_and(|renewal| renewal.authority.is_none()) {
        let join = context.settings.join.clone();
        let signers = move || [routing.now().replicas, join.clone()].concat();
        security.obtain_certificate(&signers).await;
        tokio::spawn(security.renew_certificate(signers));
    }
}

/// Keeps one thread for blocking work alive. If the system cannot create another thread, work waits for this one. Without any
/// thread, tokio panics.
async fn keep_a_thread() {
    loop {
        // The empty task only keeps the thread from ending.
        let _ = tokio::task::spawn_blocking(|| ()).await;
        tokio::time::sleep(IDLE_THREAD / 2).await;
    }
}

/// Waits for the event loop. Tells it to end on a signal, when the node's time is over, or when a thread has failed.
async fn until_ended(
    event_loop: &mut oneshot::Receiver<Result<(), NodeError>>,
    shutdown: &watch::Sender<Shutdown>,
    context: NodeContext,
) -> Result<(), RunError> {
    let signal = async {
        // The first signal is not a second one, even if the node is leaving already.
        let time_over = async {
            crate::lifetime::until_over(&context.settings, &context.handle.activity).await;
            shutdown.send_replace(Shutdown::InOrder);
            std::future::pending().await
        };
        tokio::select! {
            () = http_service::shutdown_signal() => {}
            () = time_over => {}
        }
    };
    let (outcome, failed_thread) = tokio::select! {
        outcome = &mut *event_loop => (outcome, None),
        name = threads::failed() => {
            shutdown.send_replace(Shutdown::AtOnce);
            (event_loop.await, Some(name))
        }
        () = signal => {
            shutdown.send_replace(Shutdown::InOrder);
            // A second signal ends the process at once, without handing over leadership.
            tokio::select! {
                outcome = &mut *event_loop => (outcome, None),
                () = http_service::shutdown_signal() => {
                    shutdown.send_replace(Shutdown::AtOnce);
                    (event_loop.await, None)
                }
            }
        }
    };
    outcome.map_err(|_| RunError::Broken)??;
    failed_thread.map_or(Ok(()), |name| Err(RunError::Thread(name)))
}

/// Converts the error. For a damaged folder, the new error says what to do.
fn unusable(data: &Path, cause: DiskError) -> RunError {
    match cause {
        DiskError::Damaged { .. } => RunError::Damaged { data: data.to_path_buf(), cause },
        cause => RunError::Disk(cause),
    }
}

/// Copies the log into the file that a ReCodEx broker would write. Returns `None` if no line reaches the file's level.
fn copy_lines(
    log: &logdb::Log,
    file: &crate::settings::BrokerLogFile,
) -> Option<std::io::Result<logdb::LogFile>> {
    let settings = logdb::LogFileSettings {
        stem: file.file.clone(),
        least: file.least?,
        max_bytes: file.max_bytes,
        rotations: file.rotations,
    };
    Some(logdb::LogFile::start(log, settings))
}

/// Opens the log. If its files cannot be used, lines stay in memory, because jobs must not depend on the log.
fn open_log(settings: &Settings) -> Result<logdb::Log, logdb::OpenError> {
    let folder = settings.data.join(logdb::LOG_FOLDER);
    match logdb::Log::open(&settings.name, Some(&folder), Some(logdb::stdout_console())) {
        Err(error @ logdb::OpenError::Folder { .. }) => {
            tracing::warn!(name: "log", "{error}; lines stay in memory only");
            logdb::Log::open(&settings.name, None, Some(logdb::stdout_console()))
        }
        opened => opened,
    }
}

/// Starts the event loop on its own thread, so that nothing else can delay it.
fn spawn_event_loop(
    lifecycle: Lifecycle,
    start: StartState,
) -> Result<oneshot::Receiver<Result<(), NodeError>>, RunError> {
    let handle = tokio::runtime::Handle::current();
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(RunError::Start)?;
    let (sender, outcome) = oneshot::channel();
    std::thread::Builder::new()
        .name("event-loop".to_string())
        .spawn(move || {
            // An error means that the whole process is ending.
            let _ = sender.send(runtime.block_on(lifecycle.serve(handle, start)));
        })
        .map_err(RunError::Start)?;
    Ok(outcome)
}
