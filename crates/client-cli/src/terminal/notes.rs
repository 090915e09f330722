//! Notes: messages that a successful command can do without, such as the id of the job of `run`. A terminal shows them at once.
//! Elsewhere they are kept, and printed only if the command fails, because cron mails every word. Errors and warnings are no notes.

use std::io::IsTerminal as _;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::terminal::output;

/// Most notes that are kept. The first ones stay, because they name the job.
const MAX_KEPT_NOTES: usize = 100;

/// The notes that wait for a failure. `None` while notes are printed at once.
static KEPT: Mutex<Option<Vec<String>>> = Mutex::new(None);

fn kept() -> MutexGuard<'static, Option<Vec<String>>> {
    KEPT.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Begins to keep notes, if the flags say so or standard error is no terminal.
pub(crate) fn configure(quiet: bool, verbose: bool) {
    let is_quiet = quiet || !(verbose || std::io::stderr().is_terminal());
    *kept() = is_quiet.then(Vec::new);
}

/// Prints a note to standard error, now or when the command fails.
pub fn print(text: &str) {
    if let Some(kept) = kept().as_mut() {
        if kept.len() < MAX_KEPT_NOTES {
            kept.push(text.to_string());
        }
        return;
    }
    output::print_notice(text);
}

/// Prints the notes that were kept, and later ones at once: the command fails.
pub fn print_kept() {
    let kept = kept().take();
    kept.iter().flatten().for_each(|text| output::print_notice(text));
}

/// Returns true if a line may show progress by overwriting itself.
pub(crate) fn shows_progress() -> bool {
    kept().is_none() && std::io::stderr().is_terminal()
}
