//! Suggestions for names that were mistyped.

use protocol::submit::distance;

/// Most edits between two similar names.
const MAX_EDITS: usize = 2;

/// The most similar name in `known`. Returns `None` if none is similar.
pub fn nearest<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let all = known.into_iter().map(|candidate| (distance(name, candidate), candidate));
    all.min().filter(|(edits, _)| *edits <= MAX_EDITS).map(|(_, candidate)| candidate)
}

/// `did you mean X?`, or a list of the known names.
pub fn hint<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    let known: Vec<&str> = known.into_iter().collect();
    match nearest(name, known.iter().copied()) {
        Some(near) => format!("did you mean {near}?"),
        None => format!("choose from {}", known.join(", ")),
    }
}
