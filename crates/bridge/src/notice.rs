//! Limits how often a persistent fault is logged.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::LogFn;

/// Shortest time between two lines.
const INTERVAL: Duration = Duration::from_secs(10);

/// Logs a line only if enough time has passed since the last one.
pub(crate) struct RepeatedNotice {
    log: LogFn,
    last_logged: Mutex<Option<Instant>>,
}

impl RepeatedNotice {
    pub(crate) fn new(log: LogFn) -> Self {
        Self { log, last_logged: Mutex::default() }
    }

    pub(crate) fn log(&self, line: &str) {
        let mut last_logged = self.last_logged.lock();
        if last_logged.is_none_or(|at| at.elapsed() >= INTERVAL) {
            *last_logged = Some(Instant::now());
            (self.log)(line);
        }
    }

    /// Marks the fault as over, so that the next one is logged at once.
    pub(crate) fn clear(&self) {
        *self.last_logged.lock() = None;
    }
}
