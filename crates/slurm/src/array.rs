//! The tasks of a job array.

use std::collections::BTreeSet;

use crate::options::split;

/// Most tasks of an array, which is one batch.
pub const MAX_TASKS: usize = protocol::limits::BATCH_JOBS;

/// Reads `1,4-6,10-20:2`.
pub(crate) fn tasks(text: &str) -> Option<BTreeSet<u32>> {
    let mut tasks = BTreeSet::new();
    for part in text.trim_start_matches('[').trim_end_matches(']').split(',') {
        let (range, step) = split(part, ':');
        let (first, last) = split(range, '-');
        let (first, last): (u32, u32) = (first.parse().ok()?, last.unwrap_or(first).parse().ok()?);
        let step = step.unwrap_or("1").parse().ok().filter(|step| *step > 0)?;
        tasks.extend((first..=last).step_by(step).take(MAX_TASKS + 1));
        if first > last || tasks.len() > MAX_TASKS {
            return None;
        }
    }
    Some(tasks)
}

/// Writes rising numbers as `1,4-6`.
pub(crate) fn ranges(tasks: &[u32]) -> String {
    let range = |run: &[u32]| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run[0].to_string(),
    };
    tasks.chunk_by(|a, b| a.checked_add(1) == Some(*b)).map(range).collect::<Vec<_>>().join(",")
}

/// The distance between rising numbers if it is always the same, else 1.
pub(crate) fn step(tasks: &[u32]) -> u32 {
    let mut steps = tasks.windows(2).map(|pair| pair[1] - pair[0]);
    steps.next().filter(|first| steps.all(|step| step == *first)).unwrap_or(1)
}
