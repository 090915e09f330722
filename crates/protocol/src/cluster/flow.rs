//! Flow control between nodes, so that a slow link only delays work (`docs/adr/0026-slow-links.md`).

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::limits::{TRANSFER_WAIT_MS, WRITE_TIMEOUT_MS};

/// From this level on, long messages of the broker link travel in parts, and nodes tell each other what is still on its way.
pub const LEVEL: u16 = 5;
/// Smaller messages do not wait for a window.
pub const LARGE_BYTES: usize = 4 << 10;
/// No large message follows while so many bytes of its kind are unconfirmed.
pub const WINDOW_BYTES: usize = 2 << 20;
/// The most that is sent before the receiver has shown that it accepts messages.
const FIRST_BYTES: usize = 64 << 10;
/// Least time between two reports of a link that data is arriving.
pub const ARRIVING_MS: u64 = 50;
/// A transfer counts as going on for so long after its last sign.
pub const TRANSFER_PAUSE_MS: u64 = 1_000;

/// Limits the large messages of one session that are sent and not confirmed. The others wait, and keep their order.
#[derive(Clone, Debug)]
pub struct SendWindow<Key> {
    messages: BTreeMap<Key, WindowEntry>,
    /// Waiting messages by their turn.
    waiting: BTreeMap<u64, Key>,
    last_turn: u64,
    sent_bytes: usize,
    is_open: bool,
}

#[derive(Clone, Copy, Debug)]
struct WindowEntry {
    bytes: usize,
    turn: u64,
}

impl<Key> Default for SendWindow<Key> {
    fn default() -> Self {
        Self {
            messages: BTreeMap::new(),
            waiting: BTreeMap::new(),
            last_turn: 0,
            sent_bytes: 0,
            is_open: false,
        }
    }
}

impl<Key: Copy + Ord> SendWindow<Key> {
    /// Gives the window its full size, because the receiver has shown that it accepts messages.
    pub fn open(&mut self) {
        self.is_open = true;
    }

    /// Whether a message may be sent now, or sent again. If not, [`SendWindow::next_admitted`] returns it later.
    pub fn admit(&mut self, key: Key, bytes: usize) -> bool {
        if self.messages.contains_key(&key) {
            return !self.is_waiting(key);
        }
        if bytes < LARGE_BYTES {
            return true;
        }
        self.last_turn += 1;
        self.messages.insert(key, WindowEntry { bytes, turn: self.last_turn });
        if self.waiting.is_empty() && self.has_room(bytes) {
            self.sent_bytes += bytes;
            return true;
        }
        self.waiting.insert(self.last_turn, key);
        false
    }

    /// Admits the message that has waited longest, if there is room for it.
    pub fn next_admitted(&mut self) -> Option<Key> {
        let key = *self.waiting.values().next()?;
        let bytes = self.messages.get(&key)?.bytes;
        if !self.has_room(bytes) {
            return None;
        }
        self.waiting.pop_first();
        self.sent_bytes += bytes;
        Some(key)
    }

    /// Counts a waiting message as sent, because the receiver has it from an earlier session.
    pub fn mark_sent(&mut self, key: Key) {
        let Some(entry) = self.messages.get(&key) else { return };
        if self.waiting.remove(&entry.turn).is_some() {
            self.sent_bytes += entry.bytes;
        }
    }

    /// Whether a message waits for room.
    pub fn is_waiting(&self, key: Key) -> bool {
        self.messages.get(&key).is_some_and(|entry| self.waiting.contains_key(&entry.turn))
    }

    /// Forgets a message that is confirmed or no longer needed.
    pub fn remove(&mut self, key: Key) {
        let Some(entry) = self.messages.remove(&key) else { return };
        if self.waiting.remove(&entry.turn).is_none() {
            self.sent_bytes -= entry.bytes;
        }
    }

    /// The large messages that are sent or wait.
    #[must_use]
    pub fn keys(&self) -> Vec<Key> {
        self.messages.keys().copied().collect()
    }

    fn has_room(&self, bytes: usize) -> bool {
        if self.is_open { self.sent_bytes < WINDOW_BYTES } else { self.sent_bytes + bytes <= FIRST_BYTES }
    }
}

/// How long a request has waited. Time in which data travels between the nodes has a limit of its own.
#[derive(Clone, Copy, Debug, Default)]
pub struct RequestTimer {
    idle_ms: u64,
    transfer_ms: u64,
}

impl RequestTimer {
    /// Counts time that has passed.
    pub fn advance(&mut self, elapsed_ms: u64, is_transferring: bool) {
        let counted_ms = if is_transferring { &mut self.transfer_ms } else { &mut self.idle_ms };
        *counted_ms = counted_ms.saturating_add(elapsed_ms);
    }

    /// Whether the request has waited too long.
    #[must_use]
    pub fn is_over(self) -> bool {
        self.idle_ms >= WRITE_TIMEOUT_MS || self.transfer_ms >= TRANSFER_WAIT_MS
    }

    /// Whether the request has used half of its time outside transfers.
    #[must_use]
    pub fn is_late(self) -> bool {
        self.idle_ms >= WRITE_TIMEOUT_MS / 2
    }

    /// The time that it has waited during transfers.
    #[must_use]
    pub fn transfer_ms(self) -> u64 {
        self.transfer_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_messages_wait_in_the_order_of_their_arrival_and_small_ones_pass() {
        let mut window = SendWindow::default();
        assert!(window.admit(1, FIRST_BYTES));
        assert!(!window.admit(9, 4 * WINDOW_BYTES));
        assert_eq!(window.next_admitted(), None);
        window.open();
        assert_eq!(window.next_admitted(), Some(9));
        for key in [7, 5, 3, 7] {
            assert!(!window.admit(key, LARGE_BYTES));
        }
        assert!(window.admit(2, LARGE_BYTES - 1));
        assert!(window.admit(9, 4 * WINDOW_BYTES), "a repetition keeps its place");
        window.remove(5);
        assert_eq!(window.next_admitted(), None);
        window.remove(9);
        assert_eq!([(); 3].map(|()| window.next_admitted()), [Some(7), Some(3), None]);
    }

    #[test]
    fn a_message_that_the_receiver_has_already_takes_its_room_once_and_is_not_admitted() {
        let mut window = SendWindow::default();
        assert!(!window.admit(1, WINDOW_BYTES));
        assert!(!window.admit(2, LARGE_BYTES));
        window.mark_sent(1);
        window.mark_sent(1);
        window.open();
        assert_eq!(window.next_admitted(), None);
        window.remove(1);
        assert_eq!(window.next_admitted(), Some(2));
    }

    #[test]
    fn a_request_has_one_limit_for_transfers_and_one_for_other_time() {
        let mut timer = RequestTimer::default();
        timer.advance(WRITE_TIMEOUT_MS - 1, false);
        timer.advance(TRANSFER_WAIT_MS - 1, true);
        assert!(!timer.is_over());
        for is_transferring in [false, true] {
            let mut later = timer;
            later.advance(1, is_transferring);
            assert!(later.is_over());
        }
    }
}
