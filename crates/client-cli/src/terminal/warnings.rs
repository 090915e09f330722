//! Warnings go to standard error, with or without a terminal. Each has a code by which users silence it.

use std::collections::BTreeSet;
use std::sync::{Mutex, OnceLock, PoisonError};

use api_types::Warning;
use protocol::WarningCode;

use crate::terminal::output::{self, safe};

/// Names the codes that are not printed.
pub const VARIABLE: &str = "UNDERSTUDY_NO_WARN";
/// Most warnings that are remembered, so that none is printed twice.
const REMEMBERED: usize = 1_000;

static SILENCED: OnceLock<Vec<String>> = OnceLock::new();
static PRINTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Silences these codes, beside those of the variable.
pub fn silence(codes: &[String]) {
    SILENCED.get_or_init(|| codes.to_vec());
}

pub fn is_silenced(code: &str) -> bool {
    let of_variable = std::env::var(VARIABLE).unwrap_or_default();
    let of_flag = SILENCED.get().into_iter().flatten().map(String::as_str);
    of_variable.split(',').chain(of_flag).any(|silenced| silenced.trim() == code)
}

/// Prints a warning of this program. Further lines of the text give advice.
pub fn warn(code: WarningCode, text: impl AsRef<str>) {
    print_lines(code.name(), &text.as_ref().lines().collect::<Vec<_>>());
}

/// Prints the warnings of an answer.
pub fn print(warnings: &[Warning]) {
    for warning in warnings {
        print_lines(&warning.code, &[&warning.text]);
    }
}

/// The same for an answer that may come from a node before 0.5.0, which has only the field `warning`.
pub(crate) fn print_with_older(warnings: &[Warning], older: Option<&String>) {
    print(warnings);
    if let Some(text) = older {
        print(&[WarningCode::Unsatisfiable.with(text).into()]);
    }
}

fn print_lines(code: &str, lines: &[&str]) {
    let Some((first, advice)) = lines.split_first().filter(|_| !is_silenced(code)) else { return };
    let line = output::with_commands(&format!("warning: {first} [{code}]"));
    let mut printed = PRINTED.lock().unwrap_or_else(PoisonError::into_inner);
    if printed.contains(&line) {
        return;
    }
    output::print_notice(&line);
    advice.iter().for_each(|line| output::print_notice(&safe(line)));
    if printed.len() < REMEMBERED {
        printed.insert(line);
    }
}
