//! Delays proposals of the leader to collect more commands per log entry. An entry costs every node a sync and
//! several wake-ups, however few commands it has. A client or worker that was just answered usually sends its next
//! command at once, while the commands that arrived before are already waiting. Without a delay the two groups would
//! alternate, each in a half-full entry.
//!
//! After an entry with answers, waiting commands are held back until half as many as were answered have arrived, or
//! until there are [`MAX_TARGET`]. Waiting for all of them would fill entries better, but leave the disks idle. The driver
//! limits the duration of a wait. After a wait in vain the next ones are skipped, each time twice as many.
//!
//! Counts only: has no clock.

/// This many waiting commands are always proposed. Larger limits help many parallel clients a little, but slow down few clients.
const MAX_TARGET: usize = 32;
/// Number of waits in vain in a row after which the number of skipped waits stops growing: then 64 are skipped each time.
const MAX_MISSES: u32 = 6;

/// State of the delay.
#[derive(Clone, Debug, Default)]
pub(crate) struct BatchTarget {
    /// Number of waiting commands that ends the delay. `None`: no delay is active.
    target: Option<usize>,
    /// Number of delays so far.
    delays: u64,
    /// Delays in vain in a row.
    misses: u32,
    /// Delays that will still be skipped.
    skips: u32,
}

impl BatchTarget {
    /// An entry that answered `answered` clients and workers was applied, while `waiting` commands wait.
    pub(crate) fn on_answered(&mut self, answered: usize, waiting: usize) {
        let target = (answered.div_ceil(2) + waiting).min(MAX_TARGET);
        // A delay that is already active does not get longer.
        if answered == 0 || target < 2 || self.target.is_some() {
            return;
        }
        if self.skips > 0 {
            self.skips -= 1;
            return;
        }
        self.target = Some(target);
        self.delays += 1;
    }

    /// Whether the waiting commands are to be held back.
    pub(crate) fn holds_back(&mut self, waiting: usize) -> bool {
        let Some(target) = self.target else { return false };
        if waiting >= target {
            self.target = None;
            self.misses = 0;
        }
        waiting < target && waiting > 0
    }

    /// The number of the active delay. `None`: no delay is active.
    pub(crate) fn delay_number(&self) -> Option<u64> {
        self.target.map(|_| self.delays)
    }

    /// The time for the delay is over, with `waiting` commands.
    pub(crate) fn on_timeout(&mut self, waiting: usize) {
        match self.target.take() {
            Some(target) if waiting < target => {
                self.misses = (self.misses + 1).min(MAX_MISSES);
                self.skips = 1 << self.misses;
            }
            Some(_) => self.misses = 0,
            None => {}
        }
    }

    /// Ends the delay for another reason than time, so it does not count as in vain.
    pub(crate) fn cancel(&mut self) {
        self.target = None;
    }

    /// Resets everything but the count for a new term.
    pub(crate) fn reset(&mut self) {
        *self = Self { delays: self.delays, ..Self::default() };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_of_those_who_were_answered_are_waited_for_by_those_who_wait() {
        let mut batch_target = BatchTarget::default();
        batch_target.on_answered(5, 2);
        assert_eq!((batch_target.target, batch_target.delay_number()), (Some(5), Some(1)));
        assert!(batch_target.holds_back(2) && batch_target.holds_back(4));
        assert!(!batch_target.holds_back(5), "enough are there");
        assert!(!batch_target.holds_back(1), "and the wait is over");
        assert_eq!(batch_target.delay_number(), None);
    }

    #[test]
    fn one_alone_never_waits_and_nobody_waits_for_a_crowd() {
        let mut batch_target = BatchTarget::default();
        batch_target.on_answered(1, 0);
        assert_eq!(batch_target.target, None);
        batch_target.on_answered(0, 7);
        assert_eq!(batch_target.target, None, "nobody was answered, so nobody is about to ask");
        batch_target.on_answered(1_000, 1_000);
        assert_eq!(batch_target.target, Some(MAX_TARGET));
        assert!(!batch_target.holds_back(0), "with none there is nothing to hold back");
    }

    #[test]
    fn a_wait_is_not_made_longer_by_the_next_answers_and_ends_well_when_enough_came() {
        let mut batch_target = BatchTarget::default();
        batch_target.on_answered(4, 0);
        batch_target.on_answered(20, 0);
        assert_eq!((batch_target.target, batch_target.delay_number()), (Some(2), Some(1)));
        batch_target.on_timeout(2);
        batch_target.on_answered(4, 0);
        assert_eq!(batch_target.delay_number(), Some(2), "it was not in vain");
        batch_target.reset();
        batch_target.on_answered(4, 0);
        assert_eq!(batch_target.delay_number(), Some(3), "no number comes twice");
    }

    #[test]
    fn after_waiting_in_vain_it_is_tried_ever_more_seldom_and_at_once_again_when_it_was_worth_it() {
        let mut batch_target = BatchTarget::default();
        let mut skipped = Vec::new();
        for _ in 0..8 {
            batch_target.on_timeout(1);
            let tries = (0..).find(|_| {
                batch_target.on_answered(4, 0);
                batch_target.target.is_some()
            });
            skipped.extend(tries);
        }
        assert_eq!(skipped, [0, 2, 4, 8, 16, 32, 64, 64]);
        assert!(!batch_target.holds_back(2));
        batch_target.on_answered(4, 0);
        batch_target.on_timeout(1);
        let tries = (0..).find(|_| {
            batch_target.on_answered(4, 0);
            batch_target.target.is_some()
        });
        assert_eq!(tries, Some(2), "a wait that was worth it forgives the others");
    }
}
