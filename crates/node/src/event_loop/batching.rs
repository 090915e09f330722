//! Time limit for a leader's wait for more commands ([`node_core::NodeCore::is_batching`]). The node core has no clock.

use std::time::Duration;

use tokio::time::Instant;

/// Longest time that a leader waits for more commands in a log entry.
const ENTRY_WAIT: Duration = Duration::from_millis(4);

/// Number of the current wait, and its end.
#[derive(Debug, Default)]
pub(crate) struct BatchDeadline(Option<(u64, Instant)>);

impl BatchDeadline {
    /// Returns when the wait with this number ends, or `None` without a wait. The time starts with the first such call.
    pub(crate) fn end_of(&mut self, wait: Option<u64>) -> Option<Instant> {
        let current = self.0.filter(|(known, _)| Some(*known) == wait);
        self.0 = current.or_else(|| Some((wait?, Instant::now() + ENTRY_WAIT)));
        self.0.map(|(_, until)| until)
    }

    /// Returns true if the current wait has ended.
    pub(crate) fn is_over(&self) -> bool {
        self.0.is_some_and(|(_, until)| Instant::now() >= until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_wait_has_its_own_end() {
        let mut deadline = BatchDeadline::default();
        assert_eq!((deadline.end_of(None), deadline.is_over()), (None, false));
        let first = deadline.end_of(Some(1)).unwrap();
        assert!(!deadline.is_over());
        tokio::time::advance(ENTRY_WAIT).await;
        assert_eq!(deadline.end_of(Some(1)), Some(first), "it does not begin anew at each look");
        assert!(deadline.is_over());
        let second = deadline.end_of(Some(2)).unwrap();
        assert!(second > first && deadline.end_of(Some(2)) == Some(second));
        assert_eq!(deadline.end_of(None), None);
    }
}
