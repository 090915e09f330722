//! Lines that wait for their number. Those of different containers arrive at different times, and facts are fetched after the lines
//! around them. So each line is held for a moment, and is then written together with all that happened before it.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::limits;
use crate::store::input::StoreInput;

/// How often the time up to which lines are taken may rise, for sources whose lines are not in the order of time.
const ROUNDS: usize = 4;

/// The held lines, in the order of arrival.
#[derive(Debug, Default)]
pub(super) struct HeldLines {
    inputs: Vec<(Instant, StoreInput)>,
    bytes: usize,
}

impl HeldLines {
    pub(super) fn add(&mut self, input: StoreInput, now: Instant) {
        self.bytes += input.weight_bytes();
        self.inputs.push((now + Duration::from_millis(limits::HOLD_MS), input));
    }

    /// When the oldest lines have been held long enough.
    pub(super) fn due(&self) -> Option<Instant> {
        self.inputs.first().map(|(due, _)| *due)
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= limits::HOLD_BYTES
    }

    pub(super) fn take_all(&mut self) -> Vec<StoreInput> {
        std::mem::take(self).inputs.into_iter().map(|(_, input)| input).collect()
    }

    /// Takes the lines that are due, and all that are not later than these. Of each source they are the first ones, so that its
    /// numbers get no gap.
    pub(super) fn take_due(&mut self, now: Instant) -> Vec<StoreInput> {
        let due = self.inputs.partition_point(|(due, _)| *due <= now);
        let mut taken: Vec<StoreInput> = self.inputs.drain(..due).map(|(_, input)| input).collect();
        let mut upto_ms = None;
        for _ in 0..ROUNDS {
            let latest_ms = taken.iter().flat_map(|input| &input.lines).map(|line| line.time_ms).max();
            let Some(latest_ms) = latest_ms.filter(|_| latest_ms > upto_ms) else { break };
            upto_ms = Some(latest_ms);
            self.take_upto(latest_ms, &mut taken);
        }
        self.bytes = self.inputs.iter().map(|(_, input)| input.weight_bytes()).sum();
        taken
    }

    fn take_upto(&mut self, time_ms: u64, taken: &mut Vec<StoreInput>) {
        // For each source: the input with its last line up to this time, and the number of lines that are taken of that input.
        let mut ends: HashMap<Arc<str>, (usize, usize)> = HashMap::new();
        for (index, (_, input)) in self.inputs.iter().enumerate() {
            if let Some(last) = input.lines.iter().rposition(|line| line.time_ms <= time_ms) {
                ends.insert(Arc::clone(&input.key), (index, last + 1));
            }
        }
        for (index, (due, mut input)) in std::mem::take(&mut self.inputs).into_iter().enumerate() {
            match ends.get(&input.key).filter(|(last, _)| index <= *last) {
                Some(&(last, lines)) if index == last && lines < input.lines.len() => {
                    // What is lost is known only after the last line.
                    let (lines, lost) = (input.lines.split_off(lines), std::mem::take(&mut input.lost));
                    self.inputs.push((due, StoreInput { key: Arc::clone(&input.key), lines, lost, ..input }));
                    taken.push(input);
                }
                Some(_) => taken.push(input),
                None => self.inputs.push((due, input)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::line::{Line, LineKind};

    fn input(key: &str, times_ms: &[u64]) -> StoreInput {
        let kind = Arc::new(LineKind::step("test", "n", "", ""));
        let line = |time_ms: &u64| Line { seq: 1, time_ms: *time_ms, job: None, kind: Arc::clone(&kind) };
        StoreInput {
            key: Arc::from(key),
            lines: times_ms.iter().map(line).collect(),
            ..StoreInput::default()
        }
    }

    #[test]
    fn a_line_that_is_due_takes_along_what_happened_before_it() {
        let (mut held, began, step) = (HeldLines::default(), Instant::now(), Duration::from_millis(1));
        held.add(input("worker/1", &[10]), began);
        held.add(input("cluster#1", &[9, 12, 13]), began + step);
        held.add(input("web/1", &[12, 8, 14]), began + step);
        held.add(input("worker/1", &[15]), began + step);
        let due = held.due().unwrap();
        assert_eq!(held.take_due(due - step), []);
        let taken = [
            input("worker/1", &[10]),
            input("cluster#1", &[9]),
            input("web/1", &[12, 8]),
            input("cluster#1", &[12]),
        ];
        assert_eq!(held.take_due(due), taken);
        let rest = [input("cluster#1", &[13]), input("web/1", &[14]), input("worker/1", &[15])];
        assert_eq!((held.take_due(due + step), held.due(), held.bytes), (rest.to_vec(), None, 0));
    }
}
