//! Limits for bytes that were passed to libzmq and not yet received by the program.
//!
//! The queues of a ROUTER grow with what its peers send while the program is busy: libzmq counts messages instead of
//! bytes, and counts them only when they are complete. Three limits, so that no peer can lock out the others:
//! - all connections together hold at most `unread_bytes`;
//! - one connection holds at most a quarter of it, so that a single sender leaves room for others while the program is slow;
//! - incomplete messages hold at most half of it, so that slow senders leave room for messages that the program can
//!   receive. A peer that waits for this limit can exceed the time for a message, and so can those that hold the
//!   bytes. So these bytes become free again.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use tokio::time::Instant;

use crate::guard::connections::ConnectionId;
use crate::guard::limits;

/// What a connection waits for when it may not be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitCause {
    /// The program has to receive messages.
    Program,
    /// Other peers have to complete their messages.
    Others,
}

#[derive(Debug, Default)]
struct ConnectionBytes {
    held: usize,
    unfinished: usize,
}

#[derive(Debug, Default)]
struct BudgetState {
    held: usize,
    unfinished: usize,
    /// The part of `held` that is reserved and not yet settled.
    reserved: usize,
    connections: HashMap<ConnectionId, ConnectionBytes>,
}

impl BudgetState {
    /// Replaces `gone` bytes of a connection by `bodies`, and sets its number of unfinished bytes. Returns the previous number.
    fn change(&mut self, conn: ConnectionId, gone: usize, bodies: usize, unfinished: usize) -> usize {
        let Some(connection) = self.connections.get_mut(&conn) else { return 0 };
        let before = std::mem::replace(&mut connection.unfinished, unfinished);
        connection.held = (connection.held + bodies).saturating_sub(gone);
        self.held = (self.held + bodies).saturating_sub(gone);
        self.unfinished = (self.unfinished + unfinished).saturating_sub(before);
        before
    }
}

/// The unread bytes of one port.
#[derive(Debug)]
pub(crate) struct ByteBudget {
    max_bytes: usize,
    state: Mutex<BudgetState>,
    changed: Notify,
}

impl ByteBudget {
    pub(crate) fn new(unread_bytes: usize) -> Self {
        Self { max_bytes: unread_bytes, state: Mutex::default(), changed: Notify::new() }
    }

    /// Reserves up to `wanted` bytes, at least one, for the next read. [`ByteBudget::settle`] must follow at once.
    ///
    /// # Errors
    /// A limit is reached. Returns what the connection has to wait for.
    pub(crate) fn reserve(&self, conn: ConnectionId, wanted: usize) -> Result<usize, WaitCause> {
        let mut state = self.state.lock();
        let own = state.connections.get(&conn).map_or(0, |connection| connection.held);
        let available = self.max_bytes.saturating_sub(state.held);
        let available = available.min((self.max_bytes / limits::CONNECTION_SHARE).saturating_sub(own));
        if available == 0 {
            return Err(WaitCause::Program);
        }
        // All reserved bytes may turn out to be unfinished.
        let unfinished = state.unfinished + state.reserved;
        let available = available.min((self.max_bytes / limits::UNFINISHED_SHARE).saturating_sub(unfinished));
        if available == 0 {
            return Err(WaitCause::Others);
        }
        let granted = available.min(wanted);
        state.held += granted;
        state.reserved += granted;
        state.connections.entry(conn).or_default().held += granted;
        Ok(granted)
    }

    /// Settles `reserved` bytes after a read: `bodies` of them were bytes of frame bodies. `unfinished` is the number
    /// of all bytes of the connection that belong to an incomplete message.
    pub(crate) fn settle(&self, conn: ConnectionId, reserved: usize, bodies: usize, unfinished: usize) {
        let mut state = self.state.lock();
        state.reserved = state.reserved.saturating_sub(reserved);
        let before = state.change(conn, reserved, bodies, unfinished);
        drop(state);
        // There is more room than during the reservation, unless all of these bytes became unfinished.
        if reserved > bodies || unfinished < before + reserved {
            self.changed.notify_waiters();
        }
    }

    /// The program has received this many bytes of complete messages.
    pub(crate) fn acknowledge(&self, conn: ConnectionId, bytes: usize) {
        let mut state = self.state.lock();
        let Some(connection) = state.connections.get_mut(&conn) else { return };
        let bytes = bytes.min(connection.held.saturating_sub(connection.unfinished));
        connection.held -= bytes;
        state.held = state.held.saturating_sub(bytes);
        drop(state);
        self.changed.notify_waiters();
    }

    /// The connection's incomplete message will never be completed: libzmq has dropped it.
    pub(crate) fn discard_unfinished(&self, conn: ConnectionId) {
        let mut state = self.state.lock();
        let unfinished = state.connections.get(&conn).map_or(0, |connection| connection.unfinished);
        state.change(conn, unfinished, 0, 0);
        drop(state);
        self.changed.notify_waiters();
    }

    /// Waits until the program has received everything from a closed connection. Gives up after it has received
    /// nothing for `timeout`. Returns the number of bytes given up.
    pub(crate) async fn drained(&self, conn: ConnectionId, timeout: Duration) -> usize {
        let mut left = usize::MAX;
        let mut deadline = Instant::now() + timeout;
        loop {
            // Notifications from here on are not missed.
            let changed = self.changed();
            let held = self.held_by(conn);
            if held < left {
                (left, deadline) = (held, Instant::now() + timeout);
            }
            if left == 0 || tokio::time::timeout_at(deadline, changed).await.is_err() {
                self.close(conn);
                return left;
            }
        }
    }

    /// Removes a connection and releases all its bytes.
    fn close(&self, conn: ConnectionId) {
        let mut state = self.state.lock();
        let Some(connection) = state.connections.remove(&conn) else { return };
        state.held = state.held.saturating_sub(connection.held);
        state.unfinished = state.unfinished.saturating_sub(connection.unfinished);
        drop(state);
        self.changed.notify_waiters();
    }

    /// Completes when there may be more room than before.
    pub(crate) fn changed(&self) -> Notified<'_> {
        self.changed.notified()
    }

    /// Bytes held by all connections.
    pub(crate) fn held_bytes(&self) -> usize {
        self.state.lock().held
    }

    fn held_by(&self, conn: ConnectionId) -> usize {
        self.state.lock().connections.get(&conn).map_or(0, |connection| connection.held)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds a complete message of this many bytes.
    fn whole(budget: &ByteBudget, conn: ConnectionId, bytes: usize) {
        let granted = budget.reserve(conn, bytes).unwrap();
        assert_eq!(granted, bytes);
        budget.settle(conn, granted, bytes, 0);
    }

    /// Adds the beginning of a message.
    fn part(budget: &ByteBudget, conn: ConnectionId, bytes: usize) {
        let granted = budget.reserve(conn, bytes).unwrap();
        budget.settle(conn, granted, granted, granted);
    }

    #[test]
    fn one_connection_holds_a_quarter_and_all_together_the_whole() {
        let budget = ByteBudget::new(400);
        for number in 0..4 {
            whole(&budget, ConnectionId(number), 100);
            assert_eq!(
                budget.reserve(ConnectionId(number), 1),
                Err(WaitCause::Program),
                "its quarter is full"
            );
        }
        assert_eq!(budget.reserve(ConnectionId(9), 1), Err(WaitCause::Program), "all of it is");
        budget.acknowledge(ConnectionId(2), 30);
        assert_eq!(budget.reserve(ConnectionId(9), 50), Ok(30));
    }

    #[test]
    fn slow_senders_leave_half_of_it_to_messages_that_can_be_taken() {
        let budget = ByteBudget::new(400);
        whole(&budget, ConnectionId(1), 50);
        for number in 2..4 {
            part(&budget, ConnectionId(number), 100);
        }
        assert_eq!(budget.reserve(ConnectionId(9), 1), Err(WaitCause::Others));
        budget.settle(ConnectionId(2), 0, 0, 0);
        assert_eq!(budget.reserve(ConnectionId(9), 80), Ok(80), "one message became complete");
    }

    #[test]
    fn what_two_read_at_once_may_all_be_unfinished_and_still_is_no_more_than_half() {
        let budget = ByteBudget::new(400);
        part(&budget, ConnectionId(1), 90);
        let first = budget.reserve(ConnectionId(2), 80).unwrap();
        let second = budget.reserve(ConnectionId(3), 80).unwrap();
        assert_eq!((first, second), (80, 30));
        assert_eq!(budget.reserve(ConnectionId(4), 80), Err(WaitCause::Others));
        budget.settle(ConnectionId(2), first, first, first);
        budget.settle(ConnectionId(3), second, second, second);
        assert_eq!(budget.state.lock().unfinished, 200);
    }

    #[tokio::test(start_paused = true)]
    async fn whoever_waits_hears_of_every_kind_of_room() {
        let budget = ByteBudget::new(400);
        part(&budget, ConnectionId(1), 100);
        let granted = budget.reserve(ConnectionId(2), 100).unwrap();
        assert_eq!(budget.reserve(ConnectionId(3), 1), Err(WaitCause::Others));
        let actions: [(&str, &dyn Fn()); 4] = [
            ("a whole message", &|| budget.settle(ConnectionId(2), granted, granted, 0)),
            ("the end of one", &|| budget.settle(ConnectionId(1), 0, 0, 0)),
            ("some taken", &|| budget.acknowledge(ConnectionId(1), 1)),
            ("an end", &|| budget.close(ConnectionId(2))),
        ];
        for (what, action) in actions {
            let changed = budget.changed();
            tokio::pin!(changed);
            changed.as_mut().enable();
            action();
            assert!(tokio::time::timeout(Duration::from_secs(1), changed).await.is_ok(), "{what}");
        }
    }

    #[test]
    fn bytes_that_were_no_bodies_are_given_back() {
        let budget = ByteBudget::new(400);
        let granted = budget.reserve(ConnectionId(1), 100).unwrap();
        budget.settle(ConnectionId(1), granted, 3, 0);
        assert_eq!(budget.held_bytes(), 3);
    }

    #[test]
    fn nobody_takes_more_than_what_is_complete() {
        let budget = ByteBudget::new(400);
        part(&budget, ConnectionId(1), 40);
        budget.acknowledge(ConnectionId(1), 1_000);
        budget.acknowledge(ConnectionId(7), 1_000);
        assert_eq!(budget.held_bytes(), 40);
        budget.discard_unfinished(ConnectionId(1));
        assert_eq!(budget.held_bytes(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn the_remains_of_a_connection_stay_until_they_are_taken() {
        let budget = std::sync::Arc::new(ByteBudget::new(400));
        whole(&budget, ConnectionId(1), 60);
        part(&budget, ConnectionId(1), 40);
        budget.discard_unfinished(ConnectionId(1));
        let ended = budget.clone();
        let drained =
            tokio::spawn(async move { ended.drained(ConnectionId(1), Duration::from_secs(60)).await });
        for _ in 0..6 {
            tokio::time::sleep(Duration::from_secs(50)).await;
            assert!(!drained.is_finished());
            budget.acknowledge(ConnectionId(1), 10);
        }
        assert_eq!(drained.await.unwrap(), 0);
        assert!(budget.state.lock().connections.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn remains_that_nobody_takes_are_given_up() {
        let budget = ByteBudget::new(400);
        whole(&budget, ConnectionId(1), 60);
        assert_eq!(budget.drained(ConnectionId(1), Duration::from_secs(60)).await, 60);
        assert_eq!(budget.held_bytes(), 0);
    }
}
