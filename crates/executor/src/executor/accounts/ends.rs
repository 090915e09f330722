//! Checks how a runner says that an attempt has ended. Outcomes go into every ledger, and lacks into every report to the leader.

use std::collections::BTreeSet;
use std::sync::Arc;

use protocol::closed_folders::{ClosedFolder, Denied};
use protocol::file_metadata::MODE_BITS;
use protocol::limits::{RESULT_FILES_BYTES, STORED_FILES};
use protocol::stored_file::TOP_FOLDER;
use protocol::submit::is_file_name;
use protocol::{AttemptEnd, FailureReason, FileKind, FileSum, JobSpec, Outcome};

use crate::output::captured::CapturedOutput;
use crate::runner::checks::{Check, CheckAnswer};
use crate::runner::output_files::lasting;
use crate::runner::run_error::{MeantFolder, NeededFile, NotStarted};

/// A folder among the results is an archive and the list of its modes.
pub(super) const MAX_STORED_FILES: usize = 2 * STORED_FILES + 2;
/// Longest error, warning, and list of the files that were left behind.
const TEXT_BYTES: usize = 32 << 10;
const MAX_WARNINGS: usize = 16;
/// Longest text about what is lacking.
const LACK_BYTES: usize = 512;
const PATH_BYTES: usize = 4_096;
/// The highest processor time and memory. Ledgers add them up, and no real value comes near.
pub(super) const LARGEST_FIGURE: u64 = 1 << 48;

fn cut(mut text: String, bytes: usize) -> String {
    let end = (0..=bytes.min(text.len())).rfind(|end| text.is_char_boundary(*end));
    text.truncate(end.unwrap_or(0));
    text
}

/// Fits a text about what is lacking into one line of a log.
pub(super) fn cut_lack(what: String) -> String {
    cut(what, LACK_BYTES).replace(char::is_control, " ")
}

pub(super) fn is_path(path: &str) -> bool {
    path.starts_with('/') && path.len() <= PATH_BYTES && !path.contains('\0')
}

/// Adds the output that the node has captured. An outcome that no runner of ours would make becomes a failure.
pub(super) fn checked_outcome(
    outcome: Outcome,
    captured: CapturedOutput,
    kept: &BTreeSet<(FileSum, u64)>,
) -> Outcome {
    let mut outcome = match fault(&outcome, kept) {
        Some(fault) => Outcome::failure(FailureReason::Exit, format!("its runner has reported {fault}")),
        None => outcome,
    };
    outcome.error = outcome.error.map(|error| cut(error, TEXT_BYTES));
    outcome.cpu_ms = outcome.cpu_ms.map(|ms| ms.min(LARGEST_FIGURE));
    outcome.memory_peak_bytes = outcome.memory_peak_bytes.map(|bytes| bytes.min(LARGEST_FIGURE));
    outcome.stored_files.sort_by(|one, other| (&one.name, one.kind).cmp(&(&other.name, other.kind)));
    let CapturedOutput { output, output_bytes, truncated, stderr, stderr_runs } = captured;
    Outcome { output, output_bytes, truncated, stderr, stderr_runs, round: None, ..outcome }
}

fn fault(outcome: &Outcome, kept: &BTreeSet<(FileSum, u64)>) -> Option<&'static str> {
    use FailureReason::{Exit, Memory, Quiet, Signal, Timeout};

    let is_name = |name: &str| name == TOP_FOLDER || is_file_name(name);
    if !matches!(
        outcome.end,
        AttemptEnd::Success | AttemptEnd::Failure(Exit | Signal | Timeout | Quiet | Memory)
    ) {
        return Some("an end that no program has");
    }
    let result_bytes: usize = outcome.result_files().map(|(_, content)| content.len()).sum();
    let all_bytes: usize = outcome.files.values().map(|content| content.len()).sum();
    if outcome.files.len() > STORED_FILES
        || result_bytes > RESULT_FILES_BYTES
        || all_bytes > result_bytes + TEXT_BYTES
    {
        return Some("too many or too large files");
    }
    if outcome.stored_files.len() > MAX_STORED_FILES || outcome.file_metadata.len() > MAX_STORED_FILES {
        return Some("too many stored files");
    }
    if !outcome.result_files().all(|(name, _)| is_file_name(name)) {
        return Some("a file with an invalid name");
    }
    for file in &outcome.stored_files {
        use FileKind::{Archive, Executable, Metadata, Plain};
        let is_valid = match file.kind {
            Plain | Executable => is_file_name(&file.name),
            Archive | Metadata => is_name(&file.name),
            _ => false,
        };
        if !is_valid {
            return Some("a stored file with an invalid name or kind");
        }
        if !kept.contains(&(file.sum, file.bytes)) {
            return Some("a file that it has not stored");
        }
    }
    if !outcome.file_metadata.iter().all(|(name, found)| is_name(name) && found.mode & !MODE_BITS == 0) {
        return Some("an invalid mode of a file");
    }
    if !outcome.lasting_files.is_subset(&lasting::names(&outcome.stored_files)) {
        return Some("a lasting file that is none");
    }
    let warnings_bytes = protocol::warning::weight_bytes(&outcome.warnings);
    if outcome.warnings.len() > MAX_WARNINGS || warnings_bytes > 2 * TEXT_BYTES {
        return Some("too many warnings");
    }
    None
}

/// Keeps of a lack only what the job explains. It holds for the job's account alone.
pub(super) fn checked_lack(missing: NotStarted, spec: &JobSpec) -> NotStarted {
    let workdir = spec.extensions.workdir.clone();
    let checked = match missing {
        NotStarted::Lacks(what) => Some(NotStarted::Lacks(cut_lack(what))),
        NotStarted::Protection(what) => Some(NotStarted::Protection(cut_lack(what))),
        NotStarted::BrokenImage(_) => spec.extensions.image.clone().map(NotStarted::BrokenImage),
        NotStarted::Slow => Some(NotStarted::Slow),
        NotStarted::Folder(_) => workdir.map(NotStarted::Folder),
        NotStarted::Closed(_, closed) => workdir
            .zip(checked_closed(*closed))
            .map(|(path, closed)| NotStarted::Closed(path, Box::new(closed))),
        NotStarted::OtherFolder(_) => workdir
            .zip(spec.bound_folder())
            .map(|(path, id)| NotStarted::OtherFolder(MeantFolder { path, id: Arc::clone(id) })),
        NotStarted::File(needed) => {
            let input = spec.extensions.stored_files.iter().find(|file| file.sum == needed.sum);
            input.map(|file| NotStarted::File(NeededFile { name: file.shown_name().to_owned(), ..needed }))
        }
        NotStarted::Hung { folder, .. } | NotStarted::OwnHung(folder) => {
            is_path(&folder).then(|| NotStarted::hung(spec, folder))
        }
        NotStarted::Secret(..) | NotStarted::Account(_) | NotStarted::Starter => None,
    };
    checked.unwrap_or_else(|| NotStarted::Lacks("a runner that works".into()))
}

fn checked_closed(closed: ClosedFolder) -> Option<ClosedFolder> {
    let is_valid = is_path(&closed.real) && is_path(&closed.refuser);
    let account = cut_lack(closed.account.clone());
    is_valid.then_some(ClosedFolder { account, denied: Denied::Enter, is_of_submitter: true, ..closed })
}

/// Keeps of an answer only what was asked.
pub(crate) fn checked_answer(mut answer: CheckAnswer, check: &Check) -> CheckAnswer {
    answer.for_all = answer.for_all.filter(|_| check.for_all).map(cut_lack);
    answer.folders.retain(|folder| check.folders.contains(folder));
    let closed = std::mem::take(&mut answer.closed);
    for (folder, why) in closed {
        if let Some(why) = checked_closed(why).filter(|_| answer.folders.contains(&folder)) {
            answer.closed.insert(folder, why);
        }
    }
    answer
}
