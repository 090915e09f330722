//! Writes what code reports through `tracing`, and panics, to the container's log.
//!
//! | the code says | event of the line | written |
//! | --- | --- | --- |
//! | `warn!(name: "lag", "…")`, also `info!` and `error!` | `lag` | always: operators search for it, and its code limits repeats |
//! | `warn!("…")`, at any level | `diagnostic` | if `RUST_LOG` selects it, and within a rate limit |
//!
//! A process has only one `tracing` subscriber. [`capture`] installs it, and [`send_to`] sets the log.

use std::collections::{HashMap, VecDeque};
use std::fmt::Write as _;
use std::panic;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tracing::callsite::Identifier;
use tracing::field::{Field, Visit};
use tracing::{Event, Metadata, Subscriber};
use tracing_subscriber::filter::{EnvFilter, FilterExt as _, LevelFilter, filter_fn};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};

use crate::limits;
use crate::log::Log;
use crate::rate_limiter::RateLimiter;
use crate::record::{Level, now_ms};

/// The `event` of reports without a name.
const EVENT: &str = "diagnostic";

static SINK: Mutex<Option<Sink>> = Mutex::new(None);

/// Destination of the reports.
enum Sink {
    /// The log is not open yet. The first reports are kept until then.
    Waiting(VecDeque<Report>),
    Open(Arc<dyn Fn(Report) + Send + Sync>),
}

/// A report of the code, or of a panic.
#[derive(Clone, Debug)]
pub(crate) struct Report {
    pub(crate) time_ms: u64,
    pub(crate) level: Level,
    pub(crate) event: &'static str,
    pub(crate) text: String,
}

/// Starts to capture reports: named ones, warnings and errors or what `RUST_LOG` selects, and panics. Further calls do nothing.
pub fn capture() {
    let mut sink = SINK.lock();
    if sink.is_some() {
        return;
    }
    let selected = EnvFilter::builder().with_default_directive(LevelFilter::WARN.into()).from_env_lossy();
    let filter = selected.or(filter_fn(is_named).with_max_level_hint(LevelFilter::INFO));
    let subscriber = tracing_subscriber::registry().with(Reporter::default().with_filter(filter));
    // This fails only if the program has installed its own subscriber, which then receives the reports.
    if tracing::subscriber::set_global_default(subscriber).is_ok() {
        *sink = Some(Sink::Waiting(VecDeque::new()));
        report_panics();
    }
}

/// Sends all reports to this log, starting with those from before it was open.
pub fn send_to(log: &Log) {
    let log = log.clone();
    set_sink(move |report| log.record_at(report.time_ms, report.level, report.event, None, report.text));
}

/// Returns a log in memory that gets all reports from now on. For tests: those of one process share it.
pub fn shared_log() -> &'static Log {
    static LOG: OnceLock<Log> = OnceLock::new();
    LOG.get_or_init(|| {
        let log = Log::in_memory("tests");
        send_to(&log);
        log
    })
}

/// Passes each report to `print` as one line. For programs without a log.
pub fn print_with(print: fn(&str)) {
    set_sink(move |report| print(&format!("{}: {}", report.level.word(), report.text)));
}

pub(crate) fn set_sink(receive: impl Fn(Report) + Send + Sync + 'static) {
    capture();
    let receive = Arc::new(receive);
    let mut sink = SINK.lock();
    let Some(old) = sink.as_mut() else { return };
    let old = std::mem::replace(old, Sink::Open(receive.clone()));
    drop(sink);
    if let Sink::Waiting(reports) = old {
        reports.into_iter().for_each(|report| receive(report));
    }
}

fn deliver(report: Report) {
    let mut sink = SINK.lock();
    match sink.as_mut() {
        Some(Sink::Waiting(reports)) if reports.len() < limits::EARLY_REPORTS => reports.push_back(report),
        Some(Sink::Waiting(_)) | None => {}
        Some(Sink::Open(receive)) => {
            // Called without the lock, because a panic inside `receive` reports again.
            let receive = Arc::clone(receive);
            drop(sink);
            receive(report);
        }
    }
}

/// Reports panics in addition to the usual output on standard error.
fn report_panics() {
    let print = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        print(info);
        let thread = std::thread::current();
        let location = info.location().map(ToString::to_string).unwrap_or_default();
        let payload = info.payload();
        let why = payload.downcast_ref::<&str>().copied();
        let why = why.or_else(|| payload.downcast_ref::<String>().map(String::as_str)).unwrap_or("no text");
        tracing::error!(
            "thread {:?} panicked at {location}: {why}",
            thread.name().unwrap_or("without a name")
        );
    }));
}

/// Returns true if the code has named this event. `tracing` calls the others `event FILE:LINE`.
fn is_named(metadata: &Metadata<'_>) -> bool {
    metadata.is_event() && *metadata.level() <= tracing::Level::INFO && !metadata.name().contains(' ')
}

/// Converts `tracing` events into reports. Each place in the code has its own rate limit, so repeated reports neither fill the
/// log nor suppress others.
#[derive(Default)]
struct Reporter {
    callsites: Mutex<HashMap<Identifier, CallsiteLimit>>,
}

struct CallsiteLimit {
    limiter: RateLimiter,
    omitted: u64,
}

impl Reporter {
    /// Returns how many reports of this place were omitted before this one, or `None` if this one must be omitted too.
    fn pass(&self, callsite: Identifier) -> Option<u64> {
        let mut callsites = self.callsites.lock();
        let callsite_limit = callsites.entry(callsite).or_insert_with(|| CallsiteLimit {
            limiter: RateLimiter::new(limits::REPORTS_A_SECOND, limits::REPORTS_AT_ONCE),
            omitted: 0,
        });
        if callsite_limit.limiter.take() {
            return Some(std::mem::take(&mut callsite_limit.omitted));
        }
        callsite_limit.omitted += 1;
        None
    }
}

impl<S: Subscriber> Layer<S> for Reporter {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let metadata = event.metadata();
        let level = match *metadata.level() {
            tracing::Level::ERROR => Level::Error,
            tracing::Level::WARN => Level::Warn,
            tracing::Level::INFO => Level::Info,
            _ => Level::Debug,
        };
        let name = if is_named(metadata) { metadata.name() } else { EVENT };
        // Lower levels appear only if the operator selects them, and are not limited.
        let omitted =
            if name == EVENT && level >= Level::Warn { self.pass(metadata.callsite()) } else { Some(0) };
        let Some(omitted) = omitted else { return };
        let mut text = Text::default();
        event.record(&mut text);
        let mut text = text.finish();
        if omitted > 0 {
            // Writing to a `String` cannot fail.
            let _ = write!(text, " ({omitted} more of this kind were left out)");
        }
        deliver(Report { time_ms: now_ms(), level, event: name, text });
    }
}

/// Collects the text of an event: the message, then the fields as `name=value`.
#[derive(Default)]
struct Text {
    message: String,
    fields: String,
}

impl Text {
    fn finish(self) -> String {
        match (self.message.is_empty(), self.fields.is_empty()) {
            (_, true) => self.message,
            (true, false) => self.fields.trim_start().to_owned(),
            (false, false) => format!("{}:{}", self.message, self.fields),
        }
    }
}

impl Visit for Text {
    fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
        // Writing to a `String` cannot fail.
        let _ = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            name => write!(self.fields, " {name}={value:?}"),
        };
    }
}
