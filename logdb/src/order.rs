//! The order in which lines of several sources happened.
//!
//! Time decides. A quick job passes several containers within one millisecond, so lines of the same millisecond are merged: each
//! source keeps its own order, and the steps of a job keep theirs.

use std::collections::HashMap;
use std::sync::Arc;

use protocol::JobId;

use crate::record::{CLUSTER, Record};

/// What decides about the place of a line.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LinePlace {
    pub(crate) time_ms: u64,
    /// See [`source_place`].
    pub(crate) source: i64,
    pub(crate) seq: u64,
    pub(crate) job: Option<JobId>,
    /// See [`step_of`].
    pub(crate) step: Option<u8>,
}

/// The position of an event among those that a job goes through, or `None` if it has none.
pub(crate) fn step_of(event: &str, is_fact: bool) -> Option<u8> {
    Some(match (event, is_fact) {
        ("accepted", false) => 0,
        ("forwarded", _) => 1,
        ("relayed" | "lost", _) => 2,
        ("accepted", true) | ("received" | "requeued", _) => 3,
        ("dispatched", _) => 4,
        ("started", _) => 5,
        ("finished", false) => 6,
        ("finished", true) | ("result", _) => 7,
        ("answered", _) => 8,
        ("delivered", _) => 9,
        _ => return None,
    })
}

/// Sorts lines, each of which has a record, into the order in which they happened.
pub fn in_order<T>(lines: Vec<T>, record_of: impl Fn(&T) -> &Record) -> Vec<T> {
    let mut sources: Vec<Arc<str>> = lines.iter().map(|line| Arc::clone(&record_of(line).source)).collect();
    sources.sort_unstable();
    sources.dedup();
    sorted(lines, |line| {
        let Record { source, seq, time_ms, event, job, .. } = record_of(line);
        let is_fact = &**source == CLUSTER;
        let source = source_place(sources.partition_point(|other| other < source) as i64, is_fact);
        LinePlace { time_ms: *time_ms, source, seq: *seq, job: *job, step: step_of(event, is_fact) }
    })
}

/// The place of the source with this number. A fact has the time at which the leader proposed it, so what the leader has logged in that
/// millisecond comes before.
pub(crate) fn source_place(number: i64, is_fact: bool) -> i64 {
    if is_fact { i64::MAX - number } else { number }
}

/// A line that is not placed yet.
type Unplaced<T> = (LinePlace, Option<T>);

/// Sorts lines into the order in which they happened.
pub(crate) fn sorted<T>(lines: Vec<T>, place: impl Fn(&T) -> LinePlace) -> Vec<T> {
    let mut lines: Vec<Unplaced<T>> = lines.into_iter().map(|line| (place(&line), Some(line))).collect();
    // The stable sort is the quick one here: the lines of each source are nearly in order.
    lines.sort_by_key(|(place, _)| (place.time_ms, place.source, place.seq));
    let (mut sorted, mut open_steps) = (Vec::with_capacity(lines.len()), HashMap::new());
    for moment in lines.chunk_by_mut(|a, b| a.0.time_ms == b.0.time_ms) {
        merge(moment, &mut open_steps, &mut sorted);
    }
    sorted
}

/// Merges lines of one millisecond, which are sorted by source. `open_steps` has a bit for each step of a job that is not placed yet.
fn merge<T>(moment: &mut [Unplaced<T>], open_steps: &mut HashMap<JobId, u16>, sorted: &mut Vec<T>) {
    open_steps.clear();
    if moment.first().map(|line| line.0.source) == moment.last().map(|line| line.0.source) {
        sorted.extend(moment.iter_mut().filter_map(|(_, line)| line.take()));
        return;
    }
    for (job, step) in moment.iter().filter_map(|(place, _)| place.job.zip(place.step)) {
        *open_steps.entry(job).or_default() |= 1 << step;
    }
    let sources = moment.chunk_by_mut(|a, b| a.0.source == b.0.source);
    let mut sources: Vec<_> = sources.map(|lines| lines.iter_mut().peekable()).collect();
    // A second attempt within the same millisecond repeats steps, so that no line may be free of earlier ones.
    let mut is_stuck = false;
    while !sources.is_empty() {
        let before = sorted.len();
        sources.retain_mut(|lines| {
            while let Some((place, line)) = lines.peek_mut() {
                let open = place.job.zip(place.step);
                if let Some((open, step)) =
                    open.and_then(|(job, step)| Some((open_steps.get_mut(&job)?, step)))
                {
                    if !is_stuck && *open & ((1 << step) - 1) != 0 {
                        return true;
                    }
                    *open &= !(1 << step);
                }
                is_stuck = false;
                sorted.extend(line.take());
                lines.next();
            }
            false
        });
        is_stuck = sorted.len() == before;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::Level;

    /// Sorts lines that are given as source, time, event and job. Those of a source are numbered in the given order.
    fn order(lines: &[(&str, u64, &'static str, u128)]) -> Vec<String> {
        let records = (1..).zip(lines).map(|(seq, (source, time_ms, event, job))| {
            let text = format!("{event} {job}");
            Arc::new(Record::new(*source, seq, *time_ms, Level::Info, *event, Some(JobId(*job)), "", &text))
        });
        let mut records: Vec<_> = records.collect();
        records.reverse();
        in_order(records, |record| record).iter().map(|record| record.message.clone()).collect()
    }

    #[test]
    fn within_a_millisecond_sources_and_jobs_keep_their_order() {
        let lines = [
            ("a/1", 5, "started", 1),
            ("a/1", 5, "finished", 1),
            ("a/1", 5, "started", 2),
            ("cluster", 5, "accepted", 1),
            ("cluster", 5, "dispatched", 1),
            ("cluster", 5, "finished", 1),
            ("cluster", 5, "dispatched", 2),
            ("web/1", 5, "accepted", 1),
            ("web/1", 5, "forwarded", 1),
            ("web/1", 5, "delivered", 1),
            ("web/1", 4, "accepted", 2),
        ];
        let happened = [
            "accepted 2",
            "accepted 1",
            "forwarded 1",
            "accepted 1",
            "dispatched 1",
            "started 1",
            "finished 1",
            "finished 1",
            "dispatched 2",
            "started 2",
            "delivered 1",
        ];
        assert_eq!(order(&lines), happened);
    }

    #[test]
    fn steps_that_repeat_within_a_millisecond_lose_no_line() {
        let lines = [("a/1", 5, "finished", 1), ("a/1", 5, "started", 1), ("b/1", 5, "answered", 1)];
        assert_eq!(order(&lines), ["finished 1", "started 1", "answered 1"]);
    }
}
