//! Progress lines, which overwrite themselves on a terminal, and the one of a transfer.

use std::io::Write as _;
use std::time::{Duration, Instant};

use crate::terminal::notes;
use crate::terminal::output::{self, safe, size};

/// Time before the line first appears, and between its changes.
const REDRAW: Duration = Duration::from_millis(200);
const BAR_WIDTH: u64 = 10;
/// Most characters of the name, so that the line fits a narrow terminal.
const NAME_CHARS: usize = 30;

/// Replaces the progress line on standard error.
pub fn redraw(line: &str) {
    // Errors are ignored: the line is not essential.
    let _ = write!(std::io::stderr(), "\r{line}\u{1b}[K");
}

/// Dropping it removes the line.
pub(crate) struct Meter {
    name: String,
    bytes: u64,
    /// When the transfer began, and at which offset.
    start: (Instant, u64),
    drawn_at: Option<Instant>,
}

impl Meter {
    pub(crate) fn new(name: &str, bytes: u64, offset: u64) -> Self {
        let skipped = name.chars().count().saturating_sub(NAME_CHARS);
        Self {
            name: safe(&name.chars().skip(skipped).collect::<String>()),
            bytes,
            start: (Instant::now(), offset),
            drawn_at: None,
        }
    }

    pub(crate) fn show(&mut self, done: u64) {
        if self.drawn_at.unwrap_or(self.start.0).elapsed() < REDRAW || !notes::shows_progress() {
            return;
        }
        self.drawn_at = Some(Instant::now());
        let (full, percent) = (done * BAR_WIDTH / self.bytes.max(1), done * 100 / self.bytes.max(1));
        let bar: String = (0..BAR_WIDTH).map(|cell| if cell < full { '#' } else { '.' }).collect();
        let bytes_a_ms =
            (done.saturating_sub(self.start.1) / (self.start.0.elapsed().as_millis() as u64).max(1)).max(1);
        let left =
            output::duration(Duration::from_secs(self.bytes.saturating_sub(done) / bytes_a_ms / 1_000 + 1));
        let line = format!(
            "{}  {}  [{bar}] {percent} %  {}/s  {left} left",
            self.name,
            size(self.bytes),
            size(bytes_a_ms * 1_000)
        );
        redraw(&line);
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        if self.drawn_at.is_some() {
            redraw("");
        }
    }
}
