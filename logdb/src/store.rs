//! The log store process: its port for log lines, the writer and the HTTP server.
//!
//! ```text
//!   containers ══PUSH══▶ Guard ═▶ PullPort (thread) ─batches─▶ StoreWriter (task) ──▶ SQLite ──▶ /logging, /api/v1/logs
//!                          ▲      bounded; senders keep the rest  ▲   ├─▶ --file, console (`i,message`)
//!                     StopSwitch (/stop closes the port)          │   └─▶ readers that follow the log
//!   containers ◀──GET /logging── Fetcher (task) ──what is missing─┘
//! ```
//! Pushing is quick, fetching is complete: a container numbers its lines, so the store knows which ones it lacks, and asks for them.

mod embedded;
mod fetch;
mod held_lines;
pub(crate) mod input;
mod logging;
mod merged;
pub(crate) mod port;
mod routes;
mod search_routes;
pub(crate) mod search_text;
pub(crate) mod tables;
mod writer;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use http_service::{AccessRules, StopSwitch};
use parking_lot::Mutex;
use system::StepError;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use crate::record::{Level, Record, now_ms};
use crate::writer::Console;
use crate::{diagnostics, limits};
pub use embedded::EmbeddedStore;
use fetch::{Directory, Fetcher};
use input::{IncomingRecord, StoreInput};
pub use merged::{MergedLines, MergedSearch, SkippedLines};
use port::{PrivateEndpoint, PullPort};
use routes::StoreReader;
use tables::{LogTables, PartSizes};
use writer::{StoreConsole, StoreHealth, StoreWriter, TextFile};

/// Time limit at shutdown, for the port and for the writer.
const SHUTDOWN_PATIENCE: Duration = Duration::from_secs(2);
/// Pause between attempts to open the port again after a stop.
const BIND_PAUSE: Duration = Duration::from_millis(200);

/// Settings of a log store. The caller has checked them.
#[derive(Clone, Debug)]
pub struct LogStoreSettings {
    /// Name of the container.
    pub name: String,
    /// Host that the HTTP server binds.
    pub listen_host: String,
    /// Port of the HTTP server.
    pub http_port: u16,
    /// Address that receives log lines: `tcp://HOST:PORT`.
    pub pull: String,
    /// Path of the SQLite database.
    pub database: PathBuf,
    /// A file that receives every line as text.
    pub file: Option<PathBuf>,
    /// Whether `/stop` is enabled.
    pub chaos: bool,
    /// Allowed `Host` names in addition to IP addresses, `localhost` and the container's own names.
    pub allowed_hosts: Vec<String>,
    /// Tokens and TLS of the HTTP port, and of calls to the sources.
    pub security: http_service::HttpSecurity,
    /// Containers that are asked for missing lines (`http://HOST:PORT`). The members that nodes among them name are asked too.
    pub sources: Vec<String>,
}

/// Another node, or this one, whose lines are read over HTTP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeAddress {
    /// Its name.
    pub name: String,
    /// `http://HOST:PORT` or `https://HOST:PORT`.
    pub url: String,
    /// Whether the cluster takes it for alive. A stopped node is not, but still shows its lines.
    pub is_alive: bool,
}

/// Runs a log store until SIGTERM or SIGINT.
///
/// # Errors
/// [`StepError`], naming the address or file.
pub fn run(settings: LogStoreSettings) -> Result<(), StepError> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .map_err(|cause| StepError::new("starting the log store", cause))?;
    diagnostics::capture();
    let outcome = runtime.block_on(async {
        let listener =
            http_service::listen(&format!("{}:{}", settings.listen_host, settings.http_port)).await?;
        let store = LogStore::open(&settings, Some(crate::stdout_console())).await?;
        store.record_reports();
        http_service::serve(listener, store.router(), Box::pin(http_service::shutdown_signal())).await;
        store.end().await;
        Ok(())
    });
    // A name lookup cannot be cancelled.
    runtime.shutdown_timeout(SHUTDOWN_PATIENCE);
    outcome
}

/// A running log store without its HTTP port.
#[derive(Debug)]
pub struct LogStore {
    router: http_service::GuardedService,
    pull_address: String,
    tables: LogTables,
    source: Arc<str>,
    /// A weak sender, because the writer ends when no strong sender is left.
    own_lines: mpsc::WeakSender<Vec<StoreInput>>,
    ending: watch::Sender<bool>,
    port_controller: JoinHandle<()>,
    fetcher: Option<JoinHandle<()>>,
    writer: JoinHandle<()>,
}

impl LogStore {
    /// Opens database, file and port, and starts to store lines. Must be called inside a multi-threaded tokio runtime.
    ///
    /// # Errors
    /// [`StepError`], naming the address or file that cannot be used.
    pub async fn open(settings: &LogStoreSettings, console: Option<Console>) -> Result<Self, StepError> {
        let file = settings.file.as_deref().map(text_file).transpose()?;
        let (tables, appender) =
            tables::open(&settings.database, PartSizes::default()).await.map_err(StepError::of)?;
        let (health, stop_switch) = (Arc::new(StoreHealth::default()), Arc::new(StopSwitch::default()));
        let (lines, inbox) = mpsc::channel(limits::PULL_BATCHES);
        let (last, last_receiver) = watch::channel(appender.last());
        let private = PrivateEndpoint::beside(&settings.database).map_err(StepError::of)?;
        let pull = PullPort::bind(&settings.pull, &private, lines.clone(), Arc::clone(&health.dropped))?;
        *health.port.lock() = pull.meter();
        let pull_address = pull.address().to_string();
        let directory = (!settings.sources.is_empty()).then(Arc::<Directory>::default);
        let writer = StoreWriter {
            appender,
            file,
            console: console.map(StoreConsole::new),
            directory: directory.clone(),
            stopped: stop_switch.watch(),
            last,
            health: Arc::clone(&health),
        };
        let fetcher = match &directory {
            Some(directory) => {
                let (lines, stopped) = (lines.downgrade(), stop_switch.watch());
                let fetcher = Fetcher::new(
                    &settings.sources,
                    &settings.security,
                    tables.clone(),
                    lines,
                    Arc::clone(directory),
                );
                Some(tokio::spawn(fetcher.serve(stopped)))
            }
            None => None,
        };
        let reader =
            StoreReader::new(&settings.name, tables.clone(), last_receiver, Arc::clone(&health), directory);
        follow_people(settings, &stop_switch);
        let mut hosts = settings.allowed_hosts.clone();
        hosts.push(settings.listen_host.clone());
        let access = AccessRules::new(&settings.name, hosts, settings.chaos, Arc::clone(&stop_switch));
        let access = access.with_security(settings.security.clone());
        let router = access.guard(reader.router(settings.security.clone()).merge(access.stop_routes()));
        let log =
            StoreLog { source: Arc::from(format!("{}/{:x}", settings.name, now_ms())), last_seq: 0, lines };
        let (source, own_lines) = (Arc::clone(&log.source), log.lines.downgrade());
        let (ending, ending_receiver) = watch::channel(false);
        let port_controller = PortController {
            endpoint: pull_address.clone(),
            private,
            pull: Some(pull),
            log,
            health,
            requested: stop_switch.watch(),
            stop_switch,
        };
        Ok(Self {
            router,
            pull_address,
            tables,
            source,
            own_lines,
            ending,
            port_controller: tokio::spawn(port_controller.serve(ending_receiver)),
            fetcher,
            writer: tokio::spawn(writer.serve(inbox)),
        })
    }

    /// Returns the HTTP service, which also works without a port.
    pub fn router(&self) -> http_service::GuardedService {
        self.router.clone()
    }

    /// Returns the address that receives log lines, with the actual port number.
    #[must_use]
    pub fn pull_address(&self) -> &str {
        &self.pull_address
    }

    /// Stores reports of this process's code as lines with a source, and so a numbering, of their own.
    fn record_reports(&self) {
        let (source, lines) = (Arc::<str>::from(format!("{}-reports", self.source)), self.own_lines.clone());
        let name = self.source.split('/').next().unwrap_or_default().to_owned();
        let last_seq = Mutex::new(0);
        diagnostics::set_sink(move |report| {
            let Some(lines) = lines.upgrade() else { return };
            // Reports never wait. If the queue is full, the report is dropped, without a number.
            let Ok(place) = lines.try_reserve() else { return };
            let mut last_seq = last_seq.lock();
            *last_seq += 1;
            let diagnostics::Report { time_ms, level, event, text } = report;
            let source = Arc::clone(&source);
            let record = Record::new(source, *last_seq, time_ms, level, event, None, &name, &text);
            place.send(vec![IncomingRecord { record, number: None }.into()]);
        });
    }

    /// Closes the port, writes the received lines and closes the database.
    pub async fn end(self) {
        self.ending.send_replace(true);
        if let Some(fetcher) = self.fetcher {
            fetcher.abort();
        }
        // The port controller drops the last sender, which ends the writer.
        let _ = tokio::time::timeout(SHUTDOWN_PATIENCE, self.port_controller).await;
        let _ = tokio::time::timeout(SHUTDOWN_PATIENCE, self.writer).await;
        self.tables.close().await;
    }
}

/// The copy of the people lies beside the database.
fn follow_people(settings: &LogStoreSettings, stop_switch: &StopSwitch) {
    let (security, sources) = (settings.security.clone(), settings.sources.clone());
    security.people.keep_in(settings.database.with_extension(http_service::PEOPLE_FILE));
    tokio::spawn(security.follow_people(move || sources.clone(), stop_switch.watch()));
}

fn text_file(path: &Path) -> Result<TextFile, StepError> {
    TextFile::open(path)
        .map_err(|cause| StepError::new(format!("opening the file of lines {}", path.display()), cause))
}

/// Adds the store's own lines.
struct StoreLog {
    source: Arc<str>,
    last_seq: u64,
    lines: mpsc::Sender<Vec<StoreInput>>,
}

impl StoreLog {
    async fn record(&mut self, level: Level, event: &'static str, time_ms: u64, message: &str) {
        self.last_seq += 1;
        let name = self.source.split('/').next().unwrap_or_default();
        let record =
            Record::new(Arc::clone(&self.source), self.last_seq, time_ms, level, event, None, name, message);
        // Sending fails only when the store is ending.
        let _ = self.lines.send(vec![IncomingRecord { record, number: None }.into()]).await;
    }
}

/// Owns the port for log lines. Closes and opens it as the stop switch requests.
struct PortController {
    endpoint: String,
    private: PrivateEndpoint,
    pull: Option<PullPort>,
    log: StoreLog,
    health: Arc<StoreHealth>,
    requested: watch::Receiver<bool>,
    stop_switch: Arc<StopSwitch>,
}

impl PortController {
    async fn serve(mut self, mut ending: watch::Receiver<bool>) {
        loop {
            tokio::select! {
                _ = ending.wait_for(|end| *end) => break,
                changed = self.requested.changed() => if changed.is_err() { break },
            }
            if !*self.requested.borrow_and_update() {
                self.stop_switch.confirm(false);
                continue;
            }
            let stopped_ms = now_ms();
            self.close().await;
            self.stop_switch.confirm(true);
            tokio::select! {
                _ = ending.wait_for(|end| *end) => break,
                _ = self.requested.wait_for(|stopped| !*stopped) => {}
            }
            tokio::select! {
                _ = ending.wait_for(|end| *end) => break,
                () = self.reopen() => {}
            }
            self.log.record(Level::Warn, "stopped", stopped_ms, "CRASH :(").await;
            self.log.record(Level::Info, "resumed", now_ms(), "RECOVERED :)").await;
            self.stop_switch.confirm(false);
        }
        self.close().await;
    }

    /// Closes the port. The address is free when this returns.
    async fn close(&mut self) {
        let pull = self.pull.take();
        // Dropping the port blocks until its thread ends, and that thread may wait for the writer. So it is dropped outside the
        // async tasks.
        let _ = tokio::task::spawn_blocking(move || drop(pull)).await;
    }

    async fn reopen(&mut self) {
        while self.pull.is_none() {
            let lines = self.log.lines.clone();
            let dropped = Arc::clone(&self.health.dropped);
            match PullPort::bind(&self.endpoint, &self.private, lines, dropped) {
                Ok(pull) => {
                    *self.health.port.lock() = pull.meter();
                    *self.health.trouble.lock() = None;
                    self.pull = Some(pull);
                }
                Err(error) => {
                    *self.health.trouble.lock() = Some(error.to_string());
                    tokio::time::sleep(BIND_PAUSE).await;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
