//! Repeats runs in which other virtual machines on the same host took too much processor time. The rule looks only at this loss,
//! never at the result, and is the same for each measured system.

use crate::limits::{QUIET_PERMILLE, QUIET_RUNS_FACTOR};
use crate::machine::Processors;

/// Collects runs until enough of them are undisturbed, and selects those that count.
#[derive(Debug)]
pub(crate) struct QuietRuns<T> {
    wanted: usize,
    /// The runs, each with the thousandths of processor time that it lost.
    runs: Vec<(u64, T)>,
}

impl<T> QuietRuns<T> {
    /// Creates a collection for this number of runs.
    pub(crate) fn new(wanted: usize) -> Self {
        Self { wanted, runs: Vec::new() }
    }

    /// Returns true if another run is needed.
    pub(crate) fn needs_more(&self) -> bool {
        let quiet = self.runs.iter().filter(|(lost, _)| *lost <= QUIET_PERMILLE).count();
        quiet < self.wanted && self.runs.len() < self.wanted * QUIET_RUNS_FACTOR
    }

    /// Adds a run that has just ended. `before` holds the processor times at its start.
    pub(crate) fn add(&mut self, before: Processors, run: T) {
        self.runs.push((before.lost_permille(Processors::now()), run));
    }

    /// Returns the `wanted` runs that lost the least, in their original order, and the largest loss among them in thousandths.
    pub(crate) fn selected(self) -> (Vec<T>, u64) {
        let mut runs: Vec<_> = self.runs.into_iter().enumerate().collect();
        runs.sort_by_key(|(_, (lost, _))| *lost);
        runs.truncate(self.wanted);
        runs.sort_by_key(|(index, _)| *index);
        let max_lost = runs.iter().map(|(_, (lost, _))| *lost).max().unwrap_or(0);
        (runs.into_iter().map(|(_, (_, run))| run).collect(), max_lost)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(losses: &[u64]) -> QuietRuns<usize> {
        QuietRuns { wanted: 3, runs: losses.iter().copied().zip(0..).collect() }
    }

    #[test]
    fn runs_that_lost_too_much_are_made_again_but_not_for_ever() {
        assert!(after(&[0, 4]).needs_more());
        assert!(!after(&[0, 4, QUIET_PERMILLE]).needs_more());
        assert!(after(&[0, 4, QUIET_PERMILLE + 1]).needs_more());
        assert!(!after(&[0, 300, 4, 200, 1]).needs_more());
        assert!(!after(&[300; 3 * QUIET_RUNS_FACTOR]).needs_more());
    }

    #[test]
    fn those_that_lost_least_count_in_their_order() {
        assert_eq!(after(&[0, 300, 4, 200, 1]).selected(), (vec![0, 2, 4], 4));
        assert_eq!(after(&[9, 300, 200, 100]).selected(), (vec![0, 2, 3], 200));
        assert_eq!(after(&[7, 7, 7, 1]).selected(), (vec![0, 1, 3], 7));
        assert_eq!(after(&[]).selected(), (vec![], 0));
    }
}
